//! Clients whose tags some acceptors cannot verify, and leaders that spoil the tags of honest
//! clients (protocol.md section 5.1). A bad tag for at most f correct acceptors costs no leader
//! change. Bad tags for more of them cost at most one per client. Honest clients are served all the
//! time.

use std::time::Duration;

use twostep_engine::machine::Event;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::Time;
use twostep_sim::byzantine::clients::ByzantineClient;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT, UNIT_NS};
use twostep_sim::topology::{Topology, node_id};
use twostep_sim::world::{Observation, Observed, World};

const T0: Duration = Duration::from_millis(40);
const RETRY: Duration = Duration::from_millis(40);

/// Virtual time of a run.
const LASTING: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Outcome {
    regency_changes: u64,
    /// The longest time in which no honest client was answered.
    longest_pause: Duration,
    put_on_signatures: usize,
    for_good: usize,
    lies_received: u64,
}

/// A calm world with T0 of forty message delays and three honest clients beside those that lie.
fn scenario(f: usize, topology: Topology, liars: &[&'static str]) -> Scenario {
    let mut scenario = Scenario::unit(FaultModel::Fab, f, topology, UNIT_NS);
    scenario.tuning.t0 = T0;
    scenario.clients.count = 3 + liars.len();
    scenario.clients.pipeline = 2;
    scenario.clients.retry = RETRY;
    scenario.clients.retry_max = T0 * 16;
    scenario.clients.rest_max_ns = 4 * UNIT_NS;
    let place = |(place, strategy): (usize, &&'static str)| ByzantineClient {
        client: 3 + place,
        strategy,
    };
    scenario.byzantine_clients = liars.iter().enumerate().map(place).collect();
    scenario
}

/// Runs for [`LASTING`], then lets every honest call end.
fn run(name: &str, scenario: Scenario, byzantine: Vec<ByzantineNode>) -> Outcome {
    let lying_clients = scenario.byzantine_clients.clone();
    let liars = ByzantineNodes::new(byzantine, 1);
    let mut world = World::new(scenario, 1, &liars, false);
    world.keep_observed();
    world.run(LASTING, |_| false).expect("clean");
    let observed = world.take_observed();
    world.set_clients_busy(false);
    let idle = world.run(T0 * 100, |world| world.unresolved() == 0);
    assert!(idle.expect("clean"), "honest calls end");

    let honest = |client: &usize| !lying_clients.iter().any(|actor| actor.client == *client);
    let mut answered: Vec<Time> = vec![Time(0)];
    let mut outcome = Outcome {
        regency_changes: world.regency_changes(),
        longest_pause: Duration::ZERO,
        put_on_signatures: 0,
        for_good: 0,
        lies_received: world.lies().values().map(|lies| lies.received).sum(),
    };
    for Observed { at, what } in observed {
        match what {
            Observation::Committed { client, .. } if honest(&client) => answered.push(at),
            Observation::Event(_, Event::OnSignatures { for_good: true, .. }) => {
                outcome.for_good += 1;
            }
            Observation::Event(_, Event::OnSignatures { .. }) => outcome.put_on_signatures += 1,
            _ => {}
        }
    }
    answered.push(Time(0) + LASTING);
    let pauses = answered.windows(2).map(|pair| pair[1].since(pair[0]));
    outcome.longest_pause = pauses.max().expect("there is an end");
    eprintln!("{name}: {outcome:?}");
    outcome
}

const TOPOLOGIES: [Topology; 2] = [Topology::Shared, Topology::Separate];

/// Checks runs in which one client plays the strategy.
fn one_liar(strategy: &'static str, check: impl Fn(&Outcome)) {
    for f in [1, 2] {
        for topology in TOPOLOGIES {
            let name = format!("{f} {topology:?} {strategy}");
            check(&run(&name, scenario(f, topology, &[strategy]), Vec::new()));
        }
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_bad_tag_for_one_acceptor_costs_nobody_anything() {
    for strategy in ["bad-tag-one", "bad-tag-one-mute"] {
        one_liar(strategy, |outcome| {
            assert!(outcome.lies_received > 50, "{}", outcome.lies_received);
            assert_eq!(outcome.regency_changes, 0);
            assert_eq!(outcome.put_on_signatures, 0, "fewer than f+1 never do");
            assert!(outcome.longest_pause <= UNIT * 12);
        });
    }
}

#[test]
fn many_clients_with_one_bad_tag_each_cannot_stop_a_decree_together() {
    // Each spoils the tag of another acceptor, and all their bundles are in one batch. No acceptor
    // can verify all of it, but each can attest to most of it.
    let liars = ["bad-tag-one-mute"; 6];
    for topology in TOPOLOGIES {
        let mut scenario = scenario(1, topology, &liars);
        scenario.tuning.in_flight_max = 1;
        let outcome = run("six clients", scenario, Vec::new());
        assert_eq!(outcome.regency_changes, 0);
        assert!(outcome.longest_pause <= UNIT * 12);
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_client_that_signs_when_asked_costs_no_leader_change() {
    for strategy in ["bad-tags-f1", "bad-tags-all-but-leader"] {
        one_liar(strategy, |outcome| {
            assert!(outcome.lies_received > 0);
            assert!(outcome.put_on_signatures > 0);
            assert_eq!((outcome.regency_changes, outcome.for_good), (0, 0));
            assert!(outcome.longest_pause <= UNIT * 12);
        });
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_client_that_never_signs_costs_at_most_one_leader_change() {
    for (strategy, changes) in [("bad-tags-f1-mute", 0), ("bad-tags-all-but-leader-mute", 1)] {
        one_liar(strategy, |outcome| {
            assert!(outcome.lies_received > 10, "it goes on trying");
            assert_eq!(outcome.regency_changes, changes, "{strategy}");
            // Retry, time-out, leader change, and the retry of what the old leader had.
            assert!(outcome.longest_pause <= RETRY + T0 * 2 + UNIT * 12);
        });
    }
}

#[test]
fn three_clients_that_never_sign_cost_at_most_three() {
    for topology in TOPOLOGIES {
        let liars = ["bad-tags-all-but-leader-mute"; 3];
        let outcome = run("three mutes", scenario(1, topology, &liars), Vec::new());
        assert!((1..=3).contains(&outcome.regency_changes));
    }
}

#[test]
fn clients_whose_tags_a_leader_spoils_are_served_after_it() {
    for topology in TOPOLOGIES {
        let spoiler = ByzantineNode::new(0, &["tag-spoiler"]);
        let outcome = run("tag-spoiler", scenario(1, topology, &[]), vec![spoiler]);
        assert!(outcome.lies_received > 0);
        assert_eq!(outcome.regency_changes, 1, "the next leader does not lie");
        assert!(outcome.longest_pause <= RETRY + T0 * 2 + UNIT * 12);
    }
}

#[test]
fn acceptors_that_doubt_everything_put_nobody_on_signatures() {
    for f in [1, 2] {
        for topology in TOPOLOGIES {
            let scenario = scenario(f, topology, &[]);
            let acceptors = match topology {
                Topology::Shared => 5 * f + 1,
                Topology::Separate => 3 * f + 1 + 5 * f + 1,
            };
            let doubters = (acceptors - f..acceptors)
                .map(|node| ByzantineNode::new(node_id(node).0, &["false-doubter"]));
            let outcome = run("false-doubter", scenario, doubters.collect());
            assert!(outcome.lies_received > 100);
            assert_eq!((outcome.regency_changes, outcome.put_on_signatures), (0, 0));
            assert!(outcome.longest_pause <= UNIT * 12);
        }
    }
}

#[test]
fn numbers_used_twice_count_once() {
    for topology in TOPOLOGIES {
        let scenario = scenario(1, topology, &["seq-reuser"; 2]);
        let outcome = run("seq-reuser", scenario, Vec::new());
        assert!(outcome.lies_received > 50);
        assert_eq!(outcome.regency_changes, 0);
    }
}
