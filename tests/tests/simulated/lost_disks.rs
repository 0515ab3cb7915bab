//! Nodes that lose their disks take part again by themselves, also in an idle cluster. If more than
//! f lose them at once, they stay out (protocol.md section 5.5).

use std::cell::Cell;
use std::time::Duration;

use twostep_engine::machine::{Event, Machine};
use twostep_engine::message::{Message, SeenVotes};
use twostep_engine::protocol::ordering::rules::Rules;
use twostep_engine::protocol::restart::lost_disk::RejoinPoint;
use twostep_engine::protocol::{RestoreError, Setup};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, Regency};
use twostep_sim::checkers::{Property, Violation};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::{Honest, NodeFactory, Restart, with_rules};
use twostep_sim::network::End;
use twostep_sim::scenario::{Fault, FaultKind, Scenario};
use twostep_sim::testing::{UNIT, UNIT_NS, limits, nodes};
use twostep_sim::topology::Topology;
use twostep_sim::world::{Intercept, Observation, World};

/// Twenty message delays.
const T0: Duration = Duration::from_millis(20);

fn scenario(model: FaultModel, faults: Vec<Fault>) -> Scenario {
    let mut scenario = Scenario::unit(model, 1, Topology::Shared, UNIT_NS);
    scenario.limits = limits(16, 4, 4);
    scenario.tuning.t0 = T0;
    scenario.clients.retry = T0 * 2;
    scenario.clients.retry_max = T0 * 4;
    scenario.faults = faults;
    scenario
}

fn loss(at: u64, node: u16) -> Fault {
    let (node, after) = (NodeId(node), UNIT);
    let what = FaultKind::Loss { node, after };
    Fault { at, what }
}

/// An observed world in which nobody lies.
fn observed_world(scenario: Scenario, seed: u64) -> World<'static> {
    let mut world = World::new(scenario, seed, &Honest, false);
    world.keep_observed();
    world
}

/// Runs until `committed` calls are committed, then lets the idle cluster heal. Returns the nodes
/// that rejoined.
fn heal(world: &mut World<'_>, committed: u64, within: Duration) -> NodeSet {
    let enough = |world: &World<'_>| world.committed >= committed;
    let done = world.run(within, enough);
    assert!(done.unwrap(), "the disks are lost before");
    world.set_clients_busy(false);
    world.run(world.rest_bound() + T0 * 8, |_| false).unwrap();
    world.compare_states().unwrap();
    rejoined(world)
}

/// The nodes that rejoined since the last call.
fn rejoined(world: &mut World<'_>) -> NodeSet {
    let observed = world.take_observed().into_iter();
    let rejoined = observed.filter_map(|seen| match seen.what {
        Observation::Event(node, Event::Rejoined { .. }) => Some(node),
        _ => None,
    });
    rejoined.collect()
}

/// One link comes up late, so the last answer names a checkpoint at the end of the leader's NOOPs.
#[test]
fn an_idle_cluster_heals_soon_if_the_last_answer_comes_late() {
    let mut world = observed_world(scenario(FaultModel::Lean, Vec::new()), 7);
    twostep_sim::testing::open_sessions(&mut world);
    let (lost, late) = (NodeSet::one(NodeId(3)), NodeSet::one(NodeId(2)));
    world.cut(lost, late, T0 * 4);
    world.restart(NodeId(3), DiskFate::AllLost, UNIT).unwrap();
    world.run(T0 * 4, |_| false).unwrap();
    assert!(world.certified.0 >= 3 * 16 && rejoined(&mut world).is_empty());
    world.run(T0 * 12, |_| false).unwrap();
    assert_eq!(rejoined(&mut world), lost);
}

#[test]
fn an_idle_cluster_heals() {
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        for node in 0..3 {
            let mut world = observed_world(scenario(model, vec![loss(30, node)]), 7);
            let found = heal(&mut world, 30, T0 * 1000);
            assert_eq!(found, nodes([node]), "{model:?} n{node}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_node_may_lose_its_disk_in_turn() {
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        let count = u16::try_from(model.acceptors(1)).expect("few");
        let losses = (0..count).map(|node| loss(40 + 400 * u64::from(node), node));
        let mut world = observed_world(scenario(model, losses.collect()), 9);
        let found = heal(&mut world, 400 * (u64::from(count) + 1), T0 * 20_000);
        assert_eq!(found, nodes(0..count), "{model:?}");
    }
}

/// Else a second learner may lose its disk while it alone holds the state of the newest checkpoint.
#[test]
fn a_learner_counts_as_faulty_while_its_old_signatures_matter() {
    for model in [FaultModel::Fab, FaultModel::Crash] {
        let mut scenario = scenario(model, Vec::new());
        scenario.topology = Topology::Separate;
        let window = scenario.limits.window;
        let mut world = observed_world(scenario, 7);
        world.run(T0 * 100, |world| world.committed >= 30).unwrap();
        let learner = world.correct_learners().iter().last().unwrap();
        let signed = world.certified;
        world.restart(learner, DiskFate::AllLost, UNIT).unwrap();
        let is_back = |world: &World<'_>| world.correct_learners().contains(learner);
        assert!(world.run(T0 * 1000, is_back).unwrap(), "{model:?}");
        assert!(world.certified > signed.plus(window), "{model:?}");
    }
}

#[test]
fn more_than_f_at_once_stay_out() {
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        let lost = |node| Fault {
            at: 30,
            what: FaultKind::Crash {
                node: NodeId(node),
                fate: DiskFate::AllLost,
                rejoin_after: Some(UNIT),
            },
        };
        let mut world = observed_world(scenario(model, vec![lost(1), lost(2)]), 7);
        world.run(T0 * 400, |_| false).unwrap();
        let rejoined = rejoined(&mut world);
        assert_eq!(rejoined, NodeSet::EMPTY, "{model:?}: nobody knows enough");
        assert!(world.committed < 60, "{model:?}: and nothing goes on");
    }
}

/// How many nodes noticed that their journals are old, and how many rejoined, since the last call.
fn went_back(world: &mut World<'_>) -> (usize, usize) {
    let (mut noticed, mut rejoined) = (0, 0);
    for seen in world.take_observed() {
        match seen.what {
            Observation::Event(_, Event::WentBack { .. }) => noticed += 1,
            Observation::Event(_, Event::Rejoined { .. }) => rejoined += 1,
            _ => {}
        }
    }
    (noticed, rejoined)
}

/// The node restarts with the first part of its journal. The checkers find a second vote.
#[test]
#[ignore = "in .ci/run"]
fn a_node_with_an_old_copy_of_its_journal_does_not_vote_twice() {
    restart_with_old_copies(1);
}

#[test]
#[ignore = "slow"]
fn a_node_with_an_old_copy_of_its_journal_does_not_vote_twice_at_length() {
    restart_with_old_copies(12);
}

fn restart_with_old_copies(seeds: u64) {
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        let mut noticed = 0;
        for seed in 0..seeds {
            let mut world = observed_world(scenario(model, Vec::new()), seed);
            world.run(T0 * 100, |world| world.committed >= 60).unwrap();
            let node = NodeId(u16::try_from(seed % 3).unwrap());
            world.restart(node, DiskFate::SyncedLost, UNIT).unwrap();
            world.run(T0 * 100, |_| false).unwrap();
            world.set_clients_busy(false);
            world.run(world.rest_bound() + T0 * 8, |_| false).unwrap();
            world.compare_states().unwrap();
            let (old, rejoined) = went_back(&mut world);
            assert_eq!(old, rejoined, "{model:?} {seed}");
            noticed += old;
        }
        assert!(
            noticed as u64 > seeds / 2,
            "{model:?}: {noticed} of {seeds} old copies were noticed"
        );
    }
}

#[test]
fn f_liars_switch_off_no_healthy_node() {
    let mut world = observed_world(scenario(FaultModel::Fab, Vec::new()), 7);
    let seen = SeenVotes {
        regency: Regency(9),
        decree: Decree(1_000_000),
    };
    for committed in [30, 60, 90] {
        world
            .run(T0 * 100, |world| world.committed >= committed)
            .unwrap();
        world.forge(NodeId(2), nodes(0..6), &Message::SeenVotes(seen));
        world.restart(NodeId(1), DiskFate::TailLost, UNIT).unwrap();
    }
    world.run(T0 * 10, |_| false).unwrap();
    assert_eq!(went_back(&mut world), (0, 0));
    world.forge(NodeId(3), nodes([4]), &Message::SeenVotes(seen));
    world.run(T0 * 100, |_| false).unwrap();
    assert_eq!(
        went_back(&mut world),
        (1, 1),
        "two learners are one too many"
    );
}

/// Proposer 3 hears two learners too late and votes against a leader that serves all others. Then
/// `lost` loses its disk. Returns the nodes that rejoin.
fn rejoins_beside_a_lone_vote(lost: u16) -> NodeSet {
    let mut world = observed_world(scenario(FaultModel::Fab, Vec::new()), 7);
    world.run(T0 * 100, |world| world.committed >= 30).unwrap();
    for kind in ["Ack", "Status"] {
        world.add_intercept(Intercept {
            from: [1, 2].map(|node| End::Node(NodeId(node))).to_vec(),
            to: vec![End::Node(NodeId(3))],
            kind: kind.to_owned(),
            times: u32::MAX,
            copies: 0,
        });
    }
    world.run(T0 * 5 / 4, |_| false).unwrap();
    world.clear_intercepts();
    world.run(T0 * 10, |_| false).unwrap();
    let voters = world.take_observed().into_iter().filter_map(|seen| {
        let suspected = matches!(seen.what, Observation::Event(_, Event::Suspected { .. }));
        suspected.then_some(seen.what)
    });
    let voters: Vec<Observation> = voters.collect();
    assert!(
        matches!(voters[..], [Observation::Event(NodeId(3), _)]),
        "{voters:?}"
    );
    world
        .restart(NodeId(lost), DiskFate::AllLost, UNIT)
        .unwrap();
    world.run(T0 * 100, |_| false).unwrap();
    rejoined(&mut world)
}

#[test]
fn a_lone_vote_keeps_no_node_out() {
    lose_disks_beside_a_lone_vote(&[1]);
}

#[test]
#[ignore = "slow"]
fn a_lone_vote_keeps_no_node_out_at_length() {
    lose_disks_beside_a_lone_vote(&[2, 4, 5]);
}

fn lose_disks_beside_a_lone_vote(losers: &[u16]) {
    for &lost in losers {
        let rejoined = rejoins_beside_a_lone_vote(lost);
        assert_eq!(rejoined, nodes([lost]), "n{lost}");
    }
}

/// Nodes that follow the printed rule: "ignore until d + α".
struct Literal;

impl NodeFactory for Literal {
    fn machine(&self, setup: Setup) -> Box<dyn Machine> {
        with_rules(setup, S12Literal::default())
    }

    fn restored(&self, restart: Restart<'_>) -> Result<Box<dyn Machine>, RestoreError> {
        restart.with_rules(S12Literal::default())
    }
}

/// S12: an acceptor that lost its disk abstains for one window above the first checkpoint that it
/// receives.
#[derive(Default)]
struct S12Literal(Cell<Option<Decree>>);

impl Rules for S12Literal {
    fn rejoin_point(
        &self,
        _found: Option<RejoinPoint>,
        low: Decree,
        window: u64,
    ) -> Option<RejoinPoint> {
        if self.0.get().is_none() && low > Decree::NONE {
            self.0.set(Some(low));
        }
        Some(RejoinPoint {
            regency: Regency(0),
            decree: self.0.get()?.plus(window),
        })
    }
}

/// Acceptors 3 and 4 decide while 5 is more than a window behind, and only learner 6 learns the
/// last decree. Then 4 loses its disk. It hears from 5 first, and those that know more are cut off.
/// Returns the nodes that rejoin.
fn behind_and_forgetful(cast: &dyn NodeFactory) -> Result<NodeSet, Violation> {
    let mut scenario = scenario(FaultModel::Crash, Vec::new());
    scenario.topology = Topology::Separate;
    let long = T0 * 1000;
    let (all, behind, forgetful) = (nodes(0..9), nodes([5]), nodes([4]));
    let mut world = World::new(scenario, 7, cast, false);
    world.keep_observed();
    world.run(long, |world| world.committed >= 30)?;
    let mut last: Option<Decree> = None;
    while last.is_none_or(|last| world.delivered_by(NodeId(6)) < last) {
        world.cut(all.minus(behind), behind, T0 / 2);
        world.run(T0 / 4, |_| false)?;
        // Learners 7 and 8 stop at a checkpoint. The next leader sends no proposal for a decree that
        // two learners have.
        if world.committed >= 98 && last.is_none() {
            world.cut(nodes([3, 4]), nodes([7, 8]), long);
            last = Some(world.decrees().plus(2));
        }
    }
    let knowing = nodes([0, 3, 6]);
    world.cut(knowing, all.minus(knowing), long);
    world.cut(all.minus(behind).minus(forgetful), nodes([4, 5]), T0 * 4);
    world.restart(NodeId(4), DiskFate::AllLost, UNIT)?;
    world.run(T0 * 100, |_| false)?;
    Ok(rejoined(&mut world))
}

#[test]
fn a_window_is_not_enough_for_what_was_forgotten() {
    // protocol.md section 6, S12.
    let found = behind_and_forgetful(&Literal).expect_err("it votes twice");
    assert_eq!(found.property, Property::Anchoring, "{found}");
    let back = behind_and_forgetful(&Honest).expect("it does not vote");
    assert_eq!(back, NodeSet::EMPTY, "those that know are cut off");
}

/// A proposal of its earlier run may still wait in a queue of an acceptor that has answered it.
/// Nobody voted for its regencies in mode `crash`, so it could lead the same one again.
#[test]
fn in_mode_crash_a_proposer_returns_above_all_its_old_proposals() {
    let mut scenario = scenario(FaultModel::Crash, Vec::new());
    scenario.topology = Topology::Separate;
    let window = scenario.limits.window;
    let mut world = World::new(scenario, 7, &Honest, false);
    world.keep_observed();
    world.run(T0 * 100, |world| world.committed >= 30).unwrap();
    let certified = world.certified;
    world.restart(NodeId(1), DiskFate::AllLost, UNIT).unwrap();
    let mut back = NodeSet::EMPTY;
    while back == NodeSet::EMPTY && world.certified < certified.plus(4 * window) {
        world.run(UNIT, |_| false).unwrap();
        back = rejoined(&mut world);
    }
    assert_eq!(back, nodes([1]));
    assert!(world.certified >= certified.plus(2 * window), "too early");
}
