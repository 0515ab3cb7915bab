//! Directed tests of situations that a judge must not take for a fault.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use twostep_crypto::Signature;
use twostep_engine::__private::host::NodeExecutor;
use twostep_engine::__private::record_marks;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::null::Null;
use twostep_engine::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine, StateTrouble, TroubleKind,
};
use twostep_engine::machine::Record;
use twostep_engine::message::{Message, SignedCheckpoint};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId, RecordSeq, Timestamp};

use super::World;
use super::watching::StateChange;
use crate::checkers::Property;
use crate::client::ClientAction;
use crate::disk::DiskFate;
use crate::factory::Honest;
use crate::membership::Membership;
use crate::random::Random;
use crate::scenario::{Fault, FaultKind, Scenario};
use crate::testing::{UNIT, UNIT_NS, checkpoint, limits, nodes};
use crate::topology::Topology;

const NODE: NodeId = NodeId(1);

/// T0 and the clients' retries are a few message delays.
fn scenario(unit_ns: u64) -> Scenario {
    let mut scenario = Scenario::unit(FaultModel::Crash, 1, Topology::Shared, unit_ns);
    scenario.tuning.t0 = Duration::from_nanos(8 * unit_ns);
    scenario.clients.retry = scenario.tuning.t0 * 2;
    scenario.clients.retry_max = scenario.tuning.t0 * 2;
    scenario
}

/// Orders at least this many decrees, and stops the load. The live learners have executed them all.
fn order(world: &mut World<'_>, decrees: u64) {
    let limit = world.scenario.tuning.t0 * 10_000;
    let has_enough = |world: &World<'_>| world.decrees().0 >= decrees;
    assert_eq!(world.run(limit, has_enough), Ok(true));
    world.set_clients_busy(false);
    assert_eq!(world.run(limit, is_at_rest), Ok(true));
}

fn is_at_rest(world: &World<'_>) -> bool {
    let mut up = world.progress().filter(|(_, far)| far.is_some());
    world.unresolved() == 0 && up.all(|(node, _)| world.executed_by(node) == world.decrees())
}

/// A state whose digest differs from that of [`Null`].
struct Database {
    reports_rot: bool,
}

impl StateMachine for Database {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Vec<u8>) {}

    fn digest(&self) -> Digest {
        Digest([1; 32])
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Null)
    }

    fn restore(&mut self, _: &mut dyn ChunkSource) -> io::Result<()> {
        Ok(())
    }

    fn trouble(&self) -> Option<StateTrouble> {
        self.reports_rot.then(|| StateTrouble {
            kind: TroubleKind::Damaged,
            what: "cannot read the database".to_owned(),
            why: "a page has the wrong checksum".to_owned(),
        })
    }
}

#[test]
fn a_database_that_reports_its_rot_has_not_diverged() {
    let mut world = World::new(scenario(UNIT_NS), 1, &Honest, false);
    let mut judge = |has_rot, machine: Box<dyn StateMachine>| {
        world.nodes[NODE].has_rot = has_rot;
        let mut executor: NodeExecutor = Executor::new(&world.configuration, machine);
        let judged = world.check_state(NODE, StateChange::Installed(Decree::NONE), &mut executor);
        judged.map_err(|(property, _)| property)
    };
    let database = |reports_rot| Box::new(Database { reports_rot });
    assert_eq!(judge(false, Box::new(Null)), Ok(()));
    assert_eq!(judge(true, database(true)), Ok(()));
    // Neither rot that the node has missed, nor a report without rot excuses another state.
    assert_eq!(judge(true, database(false)), Err(Property::Divergence));
    assert_eq!(judge(false, database(true)), Err(Property::Divergence));
}

#[test]
fn the_copy_of_a_diverged_learner_is_judged_while_it_executes_again() {
    let mut world = World::new(scenario(UNIT_NS), 1, &Honest, false);
    order(&mut world, 10);
    // The node syncs its order once a second.
    world.run(UNIT * 1500, |_| false).unwrap();
    // After a divergence, execution goes back to a snapshot. The files keep the later decrees.
    world.nodes[NODE].stream.as_ref().unwrap().lock().executed = 4;
    assert_eq!(world.nodes[NODE].holdings().end, 5);
    let mut notes = BTreeMap::new();
    assert_eq!(world.read_copy(NODE, &mut notes), Ok(()));
    assert!(notes.contains_key(&10), "it serves more than it claims");
}

#[test]
fn the_order_of_version_1_need_not_be_on_disk() {
    let owed_from = |version| {
        let mut scenario = scenario(UNIT_NS);
        scenario.version = version;
        let mut world = World::new(scenario, 1, &Honest, false);
        order(&mut world, 10);
        // No retention allows this learner to give up the first decrees.
        world.nodes[NODE].kill();
        world.nodes[NODE].last_holdings.floor = 5;
        world.owed_by_all_from()
    };
    assert_eq!([owed_from(1), owed_from(2)], [5, 1]);
}

#[test]
fn an_external_state_gets_the_time_to_replay_a_long_order() {
    let mut scenario = scenario(UNIT_NS);
    scenario.limits = limits(4, 2, 64);
    scenario.archives = true;
    scenario.tuning.snapshots_may_differ = true;
    let mut world = World::new(scenario, 1, &Honest, false);
    assert_eq!(world.run(UNIT * 100, |world| world.committed > 0), Ok(true));
    world.crash(NODE, DiskFate::Kept);
    order(&mut world, 420);
    world.start(NODE).unwrap();
    let replay_bound = world.replay_bound();
    assert_eq!(world.run(world.rest_bound(), is_at_rest), Ok(false));
    assert_eq!(world.run(replay_bound, is_at_rest), Ok(true));
    assert_eq!(world.snapshots_installed, 0);
    assert_eq!(world.replay_bound(), Duration::ZERO);
}

/// T0 is so short that the journal's pause before a lazy write outlasts five seconds of the upkeep.
#[test]
fn survivors_serve_their_last_decree_once_their_journals_have_written_it() {
    let mut world = World::new(scenario(UNIT_NS / 100), 1, &Honest, false);
    for node in &world.nodes.0 {
        node.computer.second.set(world.second());
        node.stream.as_ref().unwrap().lock().keep_bytes(0);
    }
    order(&mut world, 10);
    let read = || world.read_from_survivors(nodes([0, 1]), &mut Random::new(1));
    let (read, marks) = record_marks(read);
    assert!(read.is_ok(), "a new follower lacks a decree");
    assert_eq!(marks.times("judge waits for the journal of a survivor"), 1);
}

#[test]
fn a_read_may_name_a_decree_that_only_tentative_replies_have_proved() {
    let mut world = World::new(scenario(UNIT_NS), 1, &Honest, false);
    order(&mut world, 3);
    let proved = world.decrees().next();
    let read = |world: &mut World<'_>, decree| {
        let judged = world.apply_action(0, ClientAction::Read(decree));
        judged.map_err(|(property, _)| property)
    };
    assert_eq!(read(&mut world, proved), Err(Property::Validity));
    // A client has its answer, and no learner has the decree yet.
    world.answered = proved;
    assert_eq!(read(&mut world, proved), Ok(()));
    assert_eq!(read(&mut world, proved.next()), Err(Property::Validity));
}

#[test]
fn a_decree_may_carry_a_time_that_a_clock_showed_before_it_was_set_back() {
    const DAY_NS: i64 = 86_400_000_000_000;
    let mut world = World::new(scenario(UNIT_NS), 1, &Honest, false);
    world.set_clock(NODE, DAY_NS);
    let shown = world.wall_clock(NODE);
    world.set_clock(NODE, -DAY_NS);
    assert_eq!(world.check_agreed_time(NODE, Decree(1), shown), Ok(()));
    let never_shown = Timestamp(shown.0.saturating_add_signed(DAY_NS));
    let judged = world.check_agreed_time(NODE, Decree(2), never_shown);
    assert_eq!(judged.unwrap_err().0, Property::AgreedTime);
}

#[test]
fn a_repaired_node_may_repeat_the_results_that_it_recorded_while_it_was_corrupt() {
    let signed = |learner, results| SignedCheckpoint {
        checkpoint: checkpoint(4, Digest::ZERO, Digest([results; 32])),
        learner,
        signature: Signature([0; 64]),
    };
    let mut judge = World::new(scenario(UNIT_NS), 1, &Honest, false).statements;
    judge.corrupted(NODE);
    judge.stored(NODE, RecordSeq(1), &Record::Checkpoint(signed(NODE, 2)));
    let mut send = |node, results| {
        judge.installed(node, Decree(4));
        let judged = judge.sent(node, &Message::Checkpoint(signed(node, results)));
        judged.map_err(|(property, _)| property)
    };
    assert_eq!(send(NodeId(0), 1), Ok(()));
    assert_eq!(send(NODE, 2), Ok(()));
    assert_eq!(send(NODE, 3), Err(Property::Divergence));
}

/// That mode does not bear a corrupt state.
#[test]
fn no_epoch_in_mode_crash_keeps_a_node_whose_state_will_be_corrupt() {
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    scenario.faults.push(Fault {
        at: u64::MAX,
        what: FaultKind::Corrupt { node: NODE },
    });
    let world = World::new(scenario, 1, &Honest, false);
    let (members, mut random) = (Membership::of(&world.configuration), Random::new(1));
    let drawn = (0..200).map(|_| members.draw_next(&world.candidates(), &mut random));
    let crash = Vec::from_iter(drawn.filter(|next| next.model == FaultModel::Crash));
    assert!(!crash.is_empty());
    assert!(crash.iter().all(|next| !next.nodes().contains(NODE)));
}
