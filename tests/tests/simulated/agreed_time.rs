//! Agreed time in whole clusters (protocol.md section 11), and the wrong rules that they do not survive.

use std::time::Duration;

use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::{Context, StateMachine};
use twostep_engine::machine::Machine;
use twostep_engine::message::Message;
use twostep_engine::message::batch::{Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::protocol::{RestoreError, Setup};
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::{KeyValue, Operation};
use twostep_engine::types::{ClientId, Decree, NodeId, Seq, SessionId, Timestamp};
use twostep_net::pool::Body;
use twostep_sim::__private::{jump_timers, vote_ahead};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::{NodeFactory, Restart, with_rules};
use twostep_sim::rules::{
    CLOCK_UNDER_MUST, KEEPS_OWN_CLOCK, LARGEST_CLOCK, ONE_LATE_LEARNER, RIGHT, RuleSet,
    SMALLEST_CLOCK,
};
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT, UNIT_NS, nodes, open_sessions};
use twostep_sim::topology::Topology;
use twostep_sim::world::{CLOCKS_BEGIN, World};

const MODELS: [FaultModel; 3] = [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash];
const T0: Duration = Duration::from_millis(100);
const HOUR_NS: i64 = 3600 * 1_000_000_000;
const YEAR_NS: i64 = 365 * 24 * HOUR_NS;
/// The key lives for this long.
const TTL: Duration = Duration::from_secs(5);

/// D is a second.
fn scenario(model: FaultModel) -> Scenario {
    let mut scenario = Scenario::unit(model, 1, Topology::Shared, UNIT_NS);
    scenario.tuning.t0 = T0;
    (scenario.clients.retry, scenario.clients.retry_max) = (T0 * 2, T0 * 16);
    scenario
}

/// Correct nodes with these rules. Their stores begin with a key that runs out.
struct Nodes(RuleSet);

impl NodeFactory for Nodes {
    fn machine(&self, setup: Setup) -> Box<dyn Machine> {
        with_rules(setup, self.0)
    }

    fn restored(&self, restart: Restart<'_>) -> Result<Box<dyn Machine>, RestoreError> {
        restart.with_rules(self.0)
    }

    fn executor(&self, configuration: &Configuration) -> Executor<Box<dyn StateMachine>> {
        let context = Context {
            decree: Decree::NONE,
            time: CLOCKS_BEGIN,
            client: ClientId([0; 16]),
            session: SessionId::NONE,
            seq: Seq(0),
            reply_bytes_max: usize::MAX,
            release: 0,
        };
        let (mut store, mut put) = (KeyValue::new(), Vec::new());
        let (key, value) = (b"lease", b"");
        Operation::Put { key, value }.encode_for(TTL, &mut put);
        store.execute(&context, &put, &mut Vec::new());
        Executor::new(configuration, Box::new(store))
    }
}

/// Whether the agreed time is close to the clock of the first node.
fn follows_clocks(world: &World<'_>) -> bool {
    let (agreed, clock) = (world.agreed_time(), world.wall_clock(NodeId(0)));
    agreed.is_some_and(|agreed| agreed.0.abs_diff(clock.0) < 1_000_000_000)
}

/// Whether the first leader goes on, and the agreed time is right, although one clock is wrong.
fn bears_clock(model: FaultModel, rules: RuleSet, offset_ns: i64) -> bool {
    let mut scenario = scenario(model);
    scenario.clocks = vec![0; scenario.roles().len() - 1];
    scenario.clocks.push(offset_ns);
    let nodes = Nodes(rules);
    let mut world = World::new(scenario, 1, &nodes, false);
    let ran = world.run(T0 * 40, |_| false);
    ran == Ok(false) && world.regency_changes() == 0 && follows_clocks(&world)
}

#[test]
#[ignore = "in .ci/run"]
fn one_wrong_clock_does_nothing() {
    for model in MODELS {
        for offset_ns in [YEAR_NS, -YEAR_NS, 2_000_000_000, -2_000_000_000] {
            assert!(bears_clock(model, RIGHT, offset_ns), "{model} {offset_ns}");
        }
    }
    assert!(!bears_clock(FaultModel::Fab, SMALLEST_CLOCK, -YEAR_NS));
    assert!(!bears_clock(FaultModel::Fab, LARGEST_CLOCK, YEAR_NS));
}

/// Two clocks are an hour ahead, one after the other. Returns whether the agreed time stays right.
fn bears_two_slips(model: FaultModel, rules: RuleSet) -> bool {
    let nodes = Nodes(rules);
    let mut world = World::new(scenario(model), 1, &nodes, false);
    let steps = [(1, HOUR_NS), (1, -HOUR_NS), (2, HOUR_NS), (2, -HOUR_NS)];
    let clean = steps.into_iter().all(|(node, by_ns)| {
        world.shift_clock(NodeId(node), by_ns);
        world.run(T0 * 3, |_| false) == Ok(false)
    });
    clean && world.regency_changes() == 0 && follows_clocks(&world)
}

#[test]
fn a_repaired_clock_is_not_a_fault() {
    for model in MODELS {
        assert!(bears_two_slips(model, RIGHT), "{model}");
    }
    assert!(!bears_two_slips(FaultModel::Lean, KEEPS_OWN_CLOCK));
}

/// The leader hears only the wrong clock and its own one.
#[test]
fn in_mode_crash_a_wrong_clock_does_nothing_while_another_node_is_silent() {
    for by_ns in [HOUR_NS, -HOUR_NS] {
        let factory = Nodes(RIGHT);
        let mut world = World::new(scenario(FaultModel::Crash), 1, &factory, false);
        assert_eq!(world.run(T0 * 2, |_| false), Ok(false));
        world.cut(nodes([2]), nodes([0]), T0 * 100);
        world.shift_clock(NodeId(1), by_ns);
        assert_eq!(world.run(T0 * 20, |_| false), Ok(false));
        assert!(follows_clocks(&world), "{by_ns}");
    }
}

/// An idle leader has not heard the others for a while, and gets a call just before they are back.
/// Without the protocol's dates, too, it must not order the call at the time of the last decree.
#[test]
fn a_call_after_a_pause_runs_at_the_current_time() {
    for model in MODELS {
        let factory = Nodes(RIGHT);
        let mut world = World::new(scenario(model), 1, &factory, false);
        open_sessions(&mut world);
        assert_eq!(world.run(TTL * 2, |_| false), Ok(false));
        let (idle, all) = (world.decrees(), world.configuration().nodes());
        world.cut(all.minus(nodes([0])), nodes([0]), T0 * 30);
        assert_eq!(world.run(T0 * 30 - UNIT * 5, |_| false), Ok(false));
        world.ask(0, 1);
        assert_eq!(world.run(T0 * 20, |world| world.decrees() > idle), Ok(true));
        let executed = world.run(UNIT * 5, follows_clocks);
        assert_eq!(
            (executed, world.decrees()),
            (Ok(true), idle.next()),
            "{model}"
        );
    }
}

/// Its dates are an hour ahead of all nodes.
#[test]
fn a_client_with_a_wrong_clock_is_served_and_deposes_nobody() {
    for model in MODELS {
        let mut scenario = scenario(model);
        scenario.clocks = vec![-HOUR_NS; scenario.roles().len()];
        let factory = Nodes(RIGHT);
        let mut world = World::new(scenario, 1, &factory, false);
        // So the world knows that the clients' clocks are wrong.
        world.set_clock(NodeId(0), -1);
        let served = world.run(T0 * 10, |world| world.committed >= 100);
        assert_eq!((served, world.regency_changes()), (Ok(true), 0), "{model}");
    }
}

/// The proposers track a retry that no decree has reached, and then all clocks go back.
#[test]
fn a_tracked_retry_does_not_outlast_clocks_that_go_back() {
    let factory = Nodes(RIGHT);
    let mut world = World::new(scenario(FaultModel::Fab), 1, &factory, false);
    open_sessions(&mut world);
    assert_eq!(world.run(TTL * 2, |_| false), Ok(false));
    let all = world.configuration().nodes();
    world.cut(all, all, T0 * 30);
    assert_eq!(world.run(T0 * 20, |_| false), Ok(false));
    world.ask(0, 1);
    assert_eq!(world.run(T0 * 5, |_| false), Ok(false));
    all.iter().for_each(|node| world.set_clock(node, -HOUR_NS));
    assert_eq!(world.run(T0 * 200, |world| world.committed > 0), Ok(true));
}

/// The first leader stops while some acceptors have voted for its last proposal, and all clocks are set
/// back. Returns whether the next leader recovers that.
fn recovers_after_clocks_went_back(model: FaultModel, rules: RuleSet) -> bool {
    let factory = Nodes(rules);
    let mut world = World::new(scenario(model), 1, &factory, false);
    let begun = world.run(T0 * 20, |world| world.decrees() >= Decree(20));
    assert_eq!(begun, Ok(true));
    let all = world.configuration().acceptors();
    let last = all.iter().last().expect("there are acceptors").0;
    world.cut(nodes([0]), nodes([last - 1, last]), T0 * 100);
    assert_eq!(world.run(UNIT * 20, |_| false), Ok(false));
    let top = world.decrees();
    assert_eq!(world.stop(NodeId(0)), Ok(()));
    for node in all.iter() {
        world.set_clock(node, -HOUR_NS);
    }
    let goes_on = world.run(T0 * 200, |world| world.decrees() > top.plus(20));
    goes_on == Ok(true)
}

#[test]
fn clocks_that_go_back_during_a_leader_change_do_not_block_it() {
    for model in MODELS {
        assert!(recovers_after_clocks_went_back(model, RIGHT), "{model}");
    }
    let model = FaultModel::Fab;
    assert!(!recovers_after_clocks_went_back(model, CLOCK_UNDER_MUST));
}

const JUMP: Duration = Duration::from_secs(100);
const JUMP_NS: i64 = 100_000_000_000;

/// An idle cluster, between two statuses.
fn idle(model: FaultModel) -> World<'static> {
    let mut world = World::new(scenario(model), 1, &twostep_sim::factory::Honest, false);
    open_sessions(&mut world);
    assert_eq!(world.run(T0 * 10, |_| false), Ok(false));
    world
}

fn serves_within(world: &mut World<'_>, time: Duration) -> bool {
    let served = world.run(time, |world| world.committed > 0);
    served.expect("no property is violated")
}

/// A call wakes the leader after its timers have jumped. It must not take that time for the time of all.
#[test]
fn a_jump_of_the_leaders_timers_dates_no_batch() {
    for model in MODELS {
        let mut world = idle(model);
        jump_timers(&mut world, NodeId(0), JUMP);
        world.ask(0, 1);
        assert!(serves_within(&mut world, T0 * 20), "{model}");
        world.shift_clock(NodeId(0), -JUMP_NS);
        assert!(follows_clocks(&world), "{model}");
    }
}

/// With two clocks, this is round 7 of `twostep chaos --seed 157236432`.
#[test]
fn three_nodes_continue_after_timers_jumped_and_the_clocks_came_back() {
    for jumps in [&[(0, 112)][..], &[(0, 112), (2, 87)]] {
        let mut world = idle(FaultModel::Lean);
        assert_eq!(world.stop(NodeId(3)), Ok(()));
        for &(node, seconds) in jumps {
            jump_timers(&mut world, NodeId(node), Duration::from_secs(seconds));
            if jumps.len() > 1 && node != 0 {
                // The agreed time may follow the second of two clocks.
                world.set_clock(NodeId(node), 0);
            }
        }
        world.ask(0, 1);
        assert_eq!(world.run(T0 * 20, |_| false), Ok(false));
        for &(node, seconds) in jumps {
            world.shift_clock(NodeId(node), seconds.cast_signed() * -1_000_000_000);
        }
        assert!(serves_within(&mut world, T0 * 100), "{jumps:?}");
    }
}

/// Node 3 is away for this long. The clocks of nodes 0 and 2 jump, and only the leader hears of both. Its
/// next batch gets its own vote, and that of node 2 if `both_vote`. Then the clocks are right again.
fn with_votes_ahead(both_vote: bool, absence: Duration) -> World<'static> {
    let mut world = idle(FaultModel::Lean);
    world.cut(nodes([3]), nodes([0, 1, 2]), absence);
    world.cut(nodes([0, 1, 2]), nodes([3]), absence);
    assert_eq!(world.run(T0 * 5, |_| false), Ok(false));
    for (jumping, deaf) in [(0, 1), (2, 2)] {
        world.lose(&[0], deaf, "Status", u32::MAX);
        world.set_clock(NodeId(jumping), JUMP_NS);
    }
    assert_eq!(world.run(T0 * 2, |_| false), Ok(false));
    if !both_vote {
        world.lose(&[0], 2, "Propose", u32::MAX);
    }
    world.ask(0, 1);
    assert!(!serves_within(&mut world, UNIT * 10));
    for node in [0, 2] {
        world.shift_clock(NodeId(node), -JUMP_NS);
    }
    assert!(!serves_within(&mut world, T0 * 2));
    world.clear_intercepts();
    world
}

#[test]
fn all_accept_a_future_time_for_which_two_nodes_voted() {
    let mut world = with_votes_ahead(true, JUMP * 2);
    assert!(serves_within(&mut world, T0 * 100));
}

#[test]
fn a_lone_vote_for_a_future_time_waits_for_the_fourth_node_or_as_long_as_it_says() {
    let patience = T0 * 100;
    for absence in [patience * 2, JUMP * 2] {
        let mut world = with_votes_ahead(false, absence);
        assert!(!serves_within(&mut world, patience));
        let waits = [0, 1, 2].map(|node| vote_ahead(&world, NodeId(node)));
        let [Some(wait), None, None] = waits else {
            panic!("{waits:?}")
        };
        assert_eq!(wait.as_secs(), 88);
        let until_end = wait.min(absence - patience);
        assert!(
            serves_within(&mut world, until_end + patience),
            "{absence:?}"
        );
        assert_eq!(world.run(T0 * 5, |_| false), Ok(false));
        assert_eq!(vote_ahead(&world, NodeId(0)), None);
    }
}

/// One learner says all the time that it learned new decrees with an old time. Returns how often the
/// leader was replaced.
fn changes_with_one_liar(rules: RuleSet) -> u64 {
    let nodes = Nodes(rules);
    let mut world = World::new(scenario(FaultModel::Fab), 1, &nodes, false);
    for lie in 0..100 {
        assert_eq!(world.run(T0 / 2, |_| false), Ok(false));
        let (learned, time) = (Decree((1 << 40) + lie), Timestamp(1));
        let others = world.configuration().nodes();
        world.forge(NodeId(3), others, &Message::Ack { learned, time });
    }
    world.regency_changes()
}

#[test]
fn one_learner_cannot_depose_a_leader_for_its_times() {
    assert_eq!(changes_with_one_liar(RIGHT), 0);
    assert!(changes_with_one_liar(ONE_LATE_LEARNER) > 0);
}

#[test]
fn a_leader_that_holds_back_the_time_runs_no_call_and_is_replaced() {
    for model in [FaultModel::Fab, FaultModel::Lean] {
        let liar = vec![ByzantineNode::new(0, &["backdating-leader"])];
        let mut scenario = scenario(model);
        scenario.byzantine_nodes.clone_from(&liar);
        let liar = ByzantineNodes::new(liar, 1);
        let mut world = World::new(scenario, 1, &liar, false);
        assert_eq!(world.run(T0, |_| false), Ok(false));
        assert!(world.decrees() > Decree::NONE && !follows_clocks(&world));
        assert_eq!(world.committed, 0);
        let replaced = world.run(T0 * 30, follows_clocks);
        assert_eq!(
            (replaced, world.regency_changes()),
            (Ok(true), 1),
            "{model}"
        );
    }
}

#[test]
fn a_key_runs_out_although_no_client_calls() {
    for model in MODELS {
        let nodes = Nodes(RIGHT);
        let mut world = World::new(scenario(model), 1, &nodes, false);
        open_sessions(&mut world);
        assert_eq!(world.run(TTL - T0 * 2, |_| false), Ok(false));
        let idle = world.decrees();
        let woken = world.run(T0 * 4, |world| world.decrees() > idle);
        assert_eq!(woken, Ok(true), "{model}");
        assert_eq!(world.run(T0 * 50, |_| false), Ok(false));
        assert_eq!(
            world.decrees(),
            idle.next(),
            "{model}: one decree is enough"
        );
        assert_eq!(world.regency_changes(), 0);
    }
}

#[test]
fn the_bytes_of_a_least_time_are_pinned() {
    let scenario = scenario(FaultModel::Crash);
    let world = World::new(scenario, 1, &twostep_sim::factory::Honest, false);
    let (scope, limits) = (
        world.configuration().scope(),
        world.configuration().limits(),
    );
    let mut writer = BundleWriter::new(ClientId([7; 16]));
    writer.begin_dated(Timestamp(0x0102));
    let request = Request {
        kind: RequestKind::Close,
        session: SessionId::NONE,
        seq: Seq(0),
        operation: b"",
    };
    assert!(writer.push(&request));
    let bytes = writer.finish_bare(&scope).to_vec();
    // Behind the header and the client: no count, the time, the count, and the kind of the request.
    assert_eq!(hex::encode(&bytes[23..36]), "00000201000000000000010002");
    let bundle = Bundle::parse(Body::from_vec(bytes), &scope, limits).expect("it is well-formed");
    assert_eq!(bundle.view().least_time(), Some(Timestamp(0x0102)));
    assert!(bundle.view().requests().eq([request]));
}
