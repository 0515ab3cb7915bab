//! Directed tests of starts that replay the journal of an ended epoch.

use std::path::Path;

use twostep_engine::__private::{FileSystem, record_marks};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;

use super::World;
use super::lives::FOLDER;
use crate::disk::DiskFate;
use crate::factory::Honest;
use crate::membership::Membership;
use crate::scenario::Scenario;
use crate::testing::{UNIT, UNIT_NS, limits};
use crate::topology::Topology;

const NODE: NodeId = NodeId(1);

/// The node has passed checkpoints in the first epoch, and has stopped as soon as it entered the
/// second one. It has no snapshot of either.
fn stopped_in_a_new_epoch() -> World<'static> {
    twostep_crypto::remember_signatures();
    let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, UNIT_NS);
    scenario.limits = limits(4, 2, 64);
    scenario.spares = 1;
    scenario.tuning.t0 = UNIT * 20;
    scenario.clients.retry = UNIT * 40;
    scenario.clients.retry_max = UNIT * 80;
    let mut world = World::new(scenario, 1, &Honest, false);
    run_until(&mut world, |world| world.committed >= 5);
    world.reconfigure(&Membership::of(world.configuration()));
    run_until(&mut world, |world| world.nodes[NODE].epoch == 1);
    world.crash(NODE, DiskFate::TailLost);
    for folder in ["snapshots", "epoch-1/snapshots"] {
        let disk = &world.nodes[NODE].computer.disk;
        let files = disk.files(&Path::new(FOLDER).join(folder));
        assert!(files.is_empty(), "{files:?}");
    }
    world
}

#[track_caller]
fn run_until(world: &mut World<'_>, done: impl FnMut(&World<'_>) -> bool) {
    assert_eq!(world.run(UNIT * 4000, done), Ok(true));
}

#[track_caller]
fn assert_catches_up(world: &mut World<'_>) {
    let later = world.decrees().plus(10);
    run_until(world, |world| world.executed_by(NODE) >= later);
    world.set_clients_busy(false);
    run_until(world, |world| {
        world.unresolved() == 0 && world.executed_by(NODE) == world.decrees()
    });
    world.compare_states().unwrap();
}

/// A power cut during the removal leaves such a journal. The start needs it if the snapshot that
/// replaced it has rotted.
#[test]
fn a_half_removed_journal_of_an_old_epoch_prevents_no_start() {
    let mut world = stopped_in_a_new_epoch();
    let manifest = Path::new(FOLDER).join("journal/manifest");
    let disk = &world.nodes[NODE].computer.disk;
    disk.remove_file(&manifest).unwrap();
    let (started, marks) = record_marks(|| world.start(NODE));
    assert_eq!(started, Ok(()));
    assert_eq!(marks.times("start skips a half-removed journal"), 1);
    assert_catches_up(&mut world);
}

/// Nobody compares the results of an ended epoch, so its checkpoints prove no program right.
#[test]
fn a_start_by_mistake_in_a_new_epoch_binds_nobody() {
    let mut world = stopped_in_a_new_epoch();
    let disk = world.nodes[NODE].computer.disk.clone();
    // The folders of release 0.2.0 have no such record.
    let record = Path::new(FOLDER).join("state-machine.toml");
    disk.remove_file(&record).unwrap();
    let entered = world.enter(NODE);
    world.run_null(NODE, None).unwrap();
    drop(entered);
    disk.crash(DiskFate::Kept);
    assert!(disk.metadata(&record).is_ok(), "it has recorded itself");
    assert_eq!(world.start(NODE), Ok(()));
    assert_catches_up(&mut world);
}
