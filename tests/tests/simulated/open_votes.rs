//! Votes that no decision has followed (protocol.md section 4, "Open votes"). All time-outs are the
//! defaults of a LAN.

use std::time::Duration;

use twostep_engine::configuration::Tuning;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{nodes, open_sessions};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

const SECOND: Duration = Duration::from_secs(1);
const WINDOW: u64 = 32;
const WITH_LIARS: [FaultModel; 2] = [FaultModel::Lean, FaultModel::Fab];

fn lan(model: FaultModel, topology: Topology) -> Scenario {
    let mut scenario = Scenario::unit(model, 1, topology, 1_000_000);
    scenario.tuning = Tuning::default();
    (scenario.limits.window, scenario.limits.checkpoint_every) = (WINDOW, WINDOW / 2);
    scenario
}

fn liar(node: u16, strategy: &'static str) -> ByzantineNodes {
    ByzantineNodes::new(vec![ByzantineNode::new(node, &[strategy])], 1)
}

/// The client never retries, as if it had died with the leader.
#[test]
fn the_only_vote_for_the_last_proposal_of_a_dead_leader_is_decided() {
    for model in [FaultModel::Lean, FaultModel::Fab, FaultModel::Crash] {
        let mut scenario = lan(model, Topology::Shared);
        (scenario.clients.retry, scenario.clients.retry_max) = (SECOND * 100, SECOND * 100);
        // With three nodes, the votes of the leader and of one other node would decide.
        scenario.f = 1 + usize::from(model == FaultModel::Crash);
        let mut world = World::new(scenario, 1, &Honest, false);
        open_sessions(&mut world);
        world.run(SECOND, |_| false).expect("clean");
        let open = world.decrees().next();
        let missed = world.configuration().nodes().minus(nodes([0, 1]));
        world.cut(nodes([0]), missed, SECOND);
        world.ask(0, 1);
        world.run(SECOND / 50, |_| false).expect("clean");
        world.stop(NodeId(0)).expect("clean");
        assert!(world.decrees() < open, "{model}: the vote is open");
        let decided = world.run(SECOND * 4, |world| world.delivered_by(NodeId(1)) >= open);
        assert_eq!(decided, Ok(true), "{model}");
    }
}

#[test]
fn an_idle_cluster_closes_the_gap_that_its_leader_left() {
    for model in WITH_LIARS {
        for strategy in ["gap-leaver", "lone-gap-leaver"] {
            let liars = liar(0, strategy);
            let mut world = World::new(lan(model, Topology::Shared), 1, &liars, false);
            open_sessions(&mut world);
            let closed = world.run(SECOND * 3, |world| world.decrees().0 >= WINDOW);
            assert_eq!(closed, Ok(true), "{model}, {strategy}");
            assert_eq!(world.regency_changes(), 1, "{model}, {strategy}");
        }
    }
}

/// Calls restart the timers all the time, and the gap never closes.
#[test]
fn a_leader_that_serves_calls_below_a_gap_is_replaced_and_reads_continue() {
    for model in WITH_LIARS {
        let mut scenario = lan(model, Topology::Shared);
        (scenario.limits.window, scenario.limits.checkpoint_every) = (256, 128);
        let clients = &mut scenario.clients;
        (clients.count, clients.rest_max_ns) = (4, 200_000_000);
        (clients.retry, clients.read_per_mille) = (SECOND / 5, 500);
        let liars = liar(0, "gap-leaver");
        let mut world = World::new(scenario, 1, &liars, false);
        let replaced = world.run(SECOND * 3, |world| world.regency_changes() > 0);
        assert_eq!(replaced, Ok(true), "{model}");
        world.run(SECOND, |_| false).expect("clean");
        let [answered, ordered] = world.reads();
        world.run(SECOND * 3, |_| false).expect("clean");
        let later = [world.reads()[0] - answered, world.reads()[1] - ordered];
        assert!(later[0] > 10 * later[1].max(3), "{model}: {later:?}");
    }
}

#[test]
fn a_liar_that_hides_its_claim_from_the_leader_deposes_nobody() {
    for (model, topology) in [
        (FaultModel::Lean, Topology::Shared),
        (FaultModel::Fab, Topology::Shared),
        (FaultModel::Fab, Topology::Separate),
    ] {
        let scenario = lan(model, topology);
        let last = scenario.roles().iter().rposition(|roles| roles.acceptor);
        let last = u16::try_from(last.expect("an acceptor")).expect("few nodes");
        let liars = liar(last, "vote-claimer");
        let mut world = World::new(scenario, 1, &liars, false);
        open_sessions(&mut world);
        world.run(SECOND * 8, |_| false).expect("clean");
        let case = format!("{model}, {topology:?}: {}", world.decrees());
        assert_eq!(world.regency_changes(), 0, "{case}");
        let most = WINDOW * 16;
        assert!((2 * WINDOW..=most).contains(&world.decrees().0), "{case}");
    }
}
