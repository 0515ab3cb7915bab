//! What the keeper saves while the start may still refuse the program.

use super::disk::damage;
use super::scene::{SECOND, SMALL, Scene};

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
