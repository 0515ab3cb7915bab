//! Where the retention puts the floor, and when it truncates a file.

use std::pin::pin;
use std::sync::Mutex;

use super::scene::{LARGE, Learner, SMALL, Scene, TURN};
use crate::disk::file_system::{self, Access};
use crate::disk::lock;
use crate::execution::retention::weight::Weight;
use crate::execution::snapshot::folder_store::FileKind;
use crate::journal::segment::file_name;
use crate::node::order::part::bodies_path;
use crate::node::order::retention::{self, Retention};
use crate::node::setup::cluster::JOURNAL_FOLDER;
use crate::node::setup::epochs::epoch_folder;
use crate::types::{Decree, Timestamp};

/// Runs one turn of the retention, and returns the floor.
fn retain(scene: &Scene, learner: &Learner) -> u64 {
    let upkeep = &learner.upkeep;
    let retention = Mutex::new(Retention::new(&upkeep.order, &scene.options));
    // The retention needs a few polls to measure all parts.
    let job = pin!(retention::run(upkeep, &retention));
    scene.run(5 * TURN, &[learner], job);
    upkeep.order.holdings().floor
}

/// A new learner has the floor 1 before it has any decree. If that floor counted, the others would
/// miss decrees that their retention has removed.
#[test]
fn a_learner_without_decrees_lowers_no_floor() {
    let scene = Scene::new(20, SMALL);
    let learner = scene.holding_from(0, 10);
    let old = scene.holding_from(1, 5);
    let new = [2, 3].map(|node| scene.resumed(node));
    assert_eq!(new[0].upkeep.order.holdings().floor, 1);
    learner.hear(&[&old, &new[0], &new[1]]);
    assert_eq!(retain(&scene, &learner), 10);

    // With f+1 holders, a repair can fetch the older decrees.
    scene.store(2, 5..21);
    learner.hear(&[&scene.resumed(2)]);
    assert_eq!(retain(&scene, &learner), 5);
}

/// Each decree counts 100 bytes. It takes five times as much on disk, but the estimate of the waste
/// is zero.
#[test]
fn an_estimate_of_waste_does_not_shorten_order_bytes() {
    let mut scene = Scene::new(30, SMALL);
    scene.options.order_bytes = 1500;
    for first in (1..30).step_by(5) {
        scene.store(0, first..first + 5);
    }
    let learner = scene.resumed(0);
    let order = &learner.upkeep.order;
    scene.add_journal(&learner);
    // Only decrees that a snapshot covers may go.
    let name = FileKind::Chunks.name(Decree(30));
    let snapshot = order.files().unwrap().snapshots.join(name);
    file_system::open(&snapshot, Access::CreateNew).unwrap();
    let weight = Weight {
        counted: 100,
        ..Weight::default()
    };
    for decree in (1..=30).map(Decree) {
        let mut table = order.recent.retention();
        table.on_decree(decree, Timestamp::NONE, weight);
    }
    // Decrees 16 to 30 fill the limit. The part with the mark before them stays, too.
    assert_eq!(retain(&scene, &learner), 11);
    assert_eq!(learner.parts(), [11, 16, 21, 26]);
}

/// Otherwise a power cut would give the journal of the ended epoch a truncated segment back.
#[test]
fn the_removal_of_an_ended_journal_is_durable_before_its_segment_is_truncated() {
    for is_whole_journal_removed in [false, true] {
        let scene = Scene::new(3, LARGE);
        let learner = scene.sharing_a_segment(0);
        let order = &learner.upkeep.order;
        let ended = order.files().unwrap();
        // The node enters the next epoch, whose journal has a directory of its own.
        let next = epoch_folder(&scene.folder(0), 1).join(JOURNAL_FOLDER);
        file_system::create_folder_all(&next).unwrap();
        order.attach(&scene.configuration, next, ended.snapshots, ended.index);
        scene
            .disk
            .remove_without_sync(&if is_whole_journal_removed {
                ended.journal
            } else {
                ended.journal.join(file_name(1))
            });

        let bodies = bodies_path(&learner.upkeep.shelf.folder, 1);
        let length = || file_system::metadata(&bodies).unwrap().bytes;
        let before = length();
        retain(&scene, &learner);
        assert!(length() < before / 2, "the unused end is gone");
        assert_eq!(scene.missing_at(&learner), [0; 0]);
        let too_early = lock(&scene.disk.changed_too_early);
        assert!(too_early.is_empty(), "{too_early:?}");
    }
}
