//! What a start does with the last part, and what the keeper saves while the start may still refuse
//! the program.

use std::path::Path;

use super::disk::damage;
use super::scene::{LARGE, Learner, SECOND, SMALL, Scene};
use crate::disk::aside::former_name;
use crate::disk::file_system::{self, Access};
use crate::node::order::part_writer::paths;

fn truncate(path: &Path) {
    let file = file_system::open(path, Access::Write).unwrap();
    file.set_len(0).unwrap();
}

/// The names of the files that a start has set aside.
fn set_aside(learner: &Learner) -> Vec<String> {
    let mut names = file_system::list(&learner.upkeep.shelf.folder).unwrap();
    names.retain(|name| former_name(name).is_some());
    names
}

#[test]
fn a_part_that_a_killed_node_has_only_begun_is_not_damage() {
    let scene = Scene::new(5, SMALL);
    scene.store(0, 1..4);
    let begun = scene.store(0, 4..4);
    begun.iter().for_each(|path| truncate(path));
    let learner = scene.starting(0);
    assert_eq!(set_aside(&learner), [""; 0]);
    assert!(!begun.iter().any(|path| file_system::exists(path)));

    scene.add_journal(&learner);
    scene.execute(&learner, 1..6);
    learner.upkeep.order.on_started();
    scene.wait(2 * SECOND);
    assert_eq!(scene.missing_at(&learner), [0; 0]);
}

#[test]
fn a_last_part_with_only_corrupt_notes_is_set_aside() {
    let scene = Scene::new(5, SMALL);
    scene.store(0, 1..4);
    let [notes, _] = scene.store(0, 4..5);
    damage(&notes, 50);
    assert_eq!(set_aside(&scene.starting(0)).len(), 2);
}

#[test]
fn bodies_whose_notes_were_lost_are_set_aside_unless_another_name_keeps_them() {
    let scene = Scene::new(5, SMALL);
    let [notes, _] = scene.store(0, 1..6);
    truncate(&notes);
    assert_eq!(set_aside(&scene.starting(0)).len(), 2);

    let [notes, bodies] = scene.store(1, 1..6);
    truncate(&notes);
    file_system::link(&bodies, &scene.folder(1).join("segment")).unwrap();
    assert_eq!(set_aside(&scene.starting(1)), [""; 0]);
    assert!(!file_system::exists(&bodies));
}

#[test]
fn no_results_reach_the_order_before_the_start_has_succeeded() {
    let scene = Scene::new(5, SMALL);
    let learner = scene.starting(0);
    scene.add_journal(&learner);
    scene.execute(&learner, 1..6);
    scene.wait(2 * SECOND);
    assert_eq!(scene.missing_at(&learner), [1, 2, 3, 4, 5]);

    learner.upkeep.order.on_started();
    scene.wait(2 * SECOND);
    assert_eq!(scene.missing_at(&learner), [0; 0]);
}

#[test]
fn no_results_fill_a_hole_before_the_start_has_succeeded() {
    let scene = Scene::new(5, SMALL);
    let [_, bodies] = scene.store(0, 1..6);
    damage(&bodies, 55);
    let learner = scene.starting(0);
    scene.add_journal(&learner);
    scene.execute(&learner, 1..6);
    scene.wait(2 * SECOND);
    assert_eq!(scene.missing_at(&learner), [3]);

    learner.upkeep.order.on_started();
    scene.wait(2 * SECOND);
    assert_eq!(scene.missing_at(&learner), [0; 0]);
}

/// An interrupted start must not leave a database ahead of notes that only an execution makes.
#[test]
fn the_notes_of_a_state_on_disk_do_not_wait_for_the_start() {
    let mut scene = Scene::new(5, SMALL);
    scene.is_state_kept = true;
    let learner = scene.starting(0);
    scene.add_journal(&learner);
    scene.execute(&learner, 1..6);
    scene.wait(2 * SECOND);
    assert_eq!(scene.missing_at(&learner), [0; 0]);
}

/// Lanes check proposals side by side, so the vote for decree 4 may come before that for decree 3.
#[test]
fn a_vote_out_of_order_does_not_make_the_keeper_copy_the_next_segment() {
    let scene = Scene::new(10, LARGE);
    let learner = scene.starting(0);
    scene.add_journal_with_votes(&learner, &[&[1, 2, 4], &[3, 5, 6, 7, 8, 9, 10]]);
    learner.upkeep.order.on_started();
    scene.execute(&learner, 1..11);
    scene.wait(2 * SECOND);
    assert_eq!(scene.missing_at(&learner), [0; 0]);
    let links = |first| {
        let [_, bodies] = paths(&learner.upkeep.shelf.folder, first);
        Some((first, file_system::metadata(&bodies).ok()?.links))
    };
    assert_eq!(
        Vec::from_iter((1..11).filter_map(links)),
        [(1, 2), (3, 1), (5, 2)]
    );
}
