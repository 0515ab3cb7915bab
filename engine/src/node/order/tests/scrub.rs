//! The scrub of files that the journal or the keeper also uses.

use std::pin::pin;

use futures_util::future::join;
use twostep_protocol::__private::record_marks;

use super::disk::{damage, damage_at};
use super::scene::{LARGE, Learner, SECOND, Scene};
use crate::journal::segment::file_name;
use crate::node::order::part::notes_path;
use crate::node::order::scrub;
use crate::types::Decree;

fn damage_in_segment(scene: &Scene, learner: &Learner, decree: u64) {
    let files = learner.upkeep.order.files().unwrap();
    let value = scene.note(decree).value();
    let entry = files.index.find(Decree(decree), value).unwrap();
    let segment = files.journal.join(file_name(entry.segment));
    damage_at(&segment, (entry.offset + entry.bytes / 2) as u64);
}

fn damaged_files(learner: &Learner) -> u64 {
    learner.upkeep.order.storage().unwrap().damaged_files
}

/// The regular pass over the order does not run here. On a large disk it may take days.
#[test]
fn damage_in_a_segment_is_sought_in_the_order_that_shares_it() {
    let scene = Scene::new(3, LARGE);
    let learner = scene.sharing_a_segment(0);
    damage_in_segment(&scene, &learner, 2);
    let upkeep = &learner.upkeep;
    let jobs = pin!(join(scrub::state(upkeep), scrub::suspects(upkeep)));
    scene.run(SECOND, &[&learner], jobs);
    assert_eq!(learner.gaps(), [2], "the repair knows what to fetch");
}

#[test]
fn damage_in_a_shared_file_counts_until_the_journal_is_scrubbed() {
    for is_journal_damaged in [true, false] {
        let scene = Scene::new(3, LARGE);
        let learner = scene.sharing_a_segment(0);
        let upkeep = &learner.upkeep;
        if is_journal_damaged {
            damage_in_segment(&scene, &learner, 2);
        } else {
            damage(&notes_path(&upkeep.shelf.folder, 1), 50);
        }
        scene.run(SECOND, &[&learner], pin!(scrub::order(upkeep)));
        assert_eq!(learner.gaps(), [2]);
        assert!(!upkeep.order.health.has_damage_in(&upkeep.shelf.folder));
        assert_eq!(damaged_files(&learner), 1, "the journal is unchecked");

        scene.run(SECOND, &[&learner], pin!(scrub::state(upkeep)));
        assert_eq!(damaged_files(&learner), u64::from(is_journal_damaged));
    }
}

/// While the scrub reads a torn part, the keeper replaces the part's end with a new part. A copy of
/// the old end would hide what the keeper adds to that new part.
#[test]
fn the_scrub_hides_no_part_that_the_keeper_writes() {
    let scene = Scene::new(12, LARGE);
    let [_, bodies] = scene.store(0, 1..11);
    damage(&bodies, 45);
    let learner = scene.starting(0);
    scene.add_journal(&learner);
    learner.upkeep.order.on_started();
    scene.execute(&learner, 1..11);
    let job = pin!(scrub::suspects(&learner.upkeep));
    let (_, marks) = record_marks(|| scene.run(SECOND, &[&learner], job));
    scene.execute(&learner, 11..13);
    scene.wait(SECOND);
    assert_eq!(scene.missing_at(&learner), [0; 0]);
    assert_eq!(learner.parts(), [1, 5]);
    assert_eq!(marks.times("scrub spares a part that has changed"), 1);
}
