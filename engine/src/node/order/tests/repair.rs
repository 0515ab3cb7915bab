//! Which decrees a repair fetches, and from which learners.

use std::ops::Range;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{join, join_all};

use super::network::{Dripper, Network};
use super::scene::{Learner, SECOND, SMALL, Scene, TURN};
use crate::node::order::retention::Retention;
use crate::node::order::{census, repair};
use crate::types::NodeId;

/// A learner that has all decrees but those of `gap`.
fn lacking(scene: &Scene, node: u8, gap: Range<u64>) -> Learner {
    scene.store(node, 1..gap.start);
    let learner = scene.holding_from(node, gap.end);
    learner.upkeep.shelf.lock().add_gap(gap);
    learner
}

/// The node's floor is 10, and no learner has the decrees from `lost_from` to 12.
#[test]
fn a_repair_continues_below_decrees_that_no_learner_has() {
    for lost_from in [10, 7] {
        let scene = Scene::new(20, SMALL);
        let peers = [1, 2, 3].map(|node| lacking(&scene, node, lost_from..13));
        let learner = scene.holding_from(0, 13);
        let upkeep = &learner.upkeep;
        upkeep.shelf.lock().lower_floor(10);
        learner.hear(&peers.each_ref());

        let retention = Mutex::new(Retention::new(&upkeep.order, &scene.options));
        let jobs = pin!(join(census::run(upkeep), repair::run(upkeep, &retention)));
        let all = [&learner, &peers[0], &peers[1], &peers[2]];
        scene.run(2 * SECOND, &all, jobs);
        assert_eq!(scene.missing_at(&learner), Vec::from_iter(lost_from..13));
    }
}

/// The liar answers one question, and is silent afterwards. The repair then still needs either
/// more summaries, or only the decrees. A question times out after three seconds.
#[test]
fn a_liar_that_speaks_first_is_not_the_only_source_of_a_repair() {
    for liar_holds_from in [15, 1] {
        let scene = Scene::new(20, SMALL);
        let liar = scene.holding_from(1, liar_holds_from);
        let correct = [2, 3].map(|node| scene.holding_from(node, 1));
        let learner = scene.holding_from(0, 20);
        let upkeep = &learner.upkeep;
        upkeep.shelf.lock().lower_floor(1);

        let retention = Mutex::new(Retention::new(&upkeep.order, &scene.options));
        let mut jobs = pin!(repair::run(upkeep, &retention));
        learner.hear(&[&liar]);
        let messages = scene.run(TURN, &[&learner, &liar], jobs.as_mut());
        assert_eq!(messages, 2, "the repair has begun with the liar alone");

        learner.hear(&correct.each_ref());
        scene.run(2 * SECOND, &[&learner, &correct[0], &correct[1]], jobs);
        assert_eq!(scene.missing_at(&learner), [0; 0], "{liar_holds_from}");
    }
}

/// Only the liar claims the decrees from 10 to 12, and it answers nothing. A question times out after three seconds.
#[test]
fn a_silent_liar_does_not_hold_up_what_correct_learners_can_send() {
    let scene = Scene::new(20, SMALL);
    let liar = scene.holding_from(1, 1);
    let correct = [2, 3].map(|node| lacking(&scene, node, 10..13));
    let learner = scene.holding_from(0, 13);
    let upkeep = &learner.upkeep;
    upkeep.shelf.lock().lower_floor(1);
    learner.hear(&[&liar, &correct[0], &correct[1]]);

    let retention = Mutex::new(Retention::new(&upkeep.order, &scene.options));
    let jobs = pin!(repair::run(upkeep, &retention));
    scene.run(2 * SECOND, &[&learner, &correct[0], &correct[1]], jobs);
    assert_eq!(scene.missing_at(&learner), [10, 11, 12]);
}

/// The other learners delete most of a span after they have sent its summaries.
#[test]
fn a_repair_does_not_ask_for_each_decree_that_has_expired() {
    let scene = Scene::new(300, SMALL);
    let peers = [1, 2, 3].map(|node| scene.holding_from(node, 1));
    let learner = scene.holding_from(0, 300);
    let upkeep = &learner.upkeep;
    upkeep.shelf.lock().lower_floor(1);
    learner.hear(&peers.each_ref());

    let retention = Mutex::new(Retention::new(&upkeep.order, &scene.options));
    let mut jobs = pin!(repair::run(upkeep, &retention));
    scene.run(
        TURN,
        &[&learner, &peers[0], &peers[1], &peers[2]],
        jobs.as_mut(),
    );
    drop(peers);
    let peers = [1, 2, 3].map(|node| {
        std::fs::remove_dir_all(scene.folder(node)).unwrap();
        scene.holding_from(node, 290)
    });
    learner.hear(&peers.each_ref());
    let messages = scene.run(
        2 * SECOND,
        &[&learner, &peers[0], &peers[1], &peers[2]],
        jobs,
    );
    assert_eq!(scene.missing_at(&learner), Vec::from_iter(1..290));
    assert!(messages < 100, "{messages} messages");
}

/// Repairs all decrees of `all[0]` for this long, while the others send bulletins.
fn repair_beside(scene: &Scene, dripper: Dripper, all: &[&Learner], time: Duration) {
    let upkeep = &all[0].upkeep;
    upkeep.shelf.lock().lower_floor(1);
    all[0].hear(&all[1..]);
    let retention = Mutex::new(Retention::new(&upkeep.order, &scene.options));
    let bulletins = join_all(all[1..].iter().map(|peer| census::run(&peer.upkeep)));
    let jobs = pin!(join(bulletins, repair::run(upkeep, &retention)));
    scene.run_over(&mut Network::with(dripper), time, all, jobs);
}

/// Just within the time-out of a question.
const LATE: Dripper = Dripper {
    node: NodeId(1),
    delay: Duration::from_millis(2900),
    shortens_rows: false,
};

/// Only the liar has the decrees from 10 to 3,989.
#[test]
fn a_liar_that_drips_true_decrees_does_not_hold_up_what_correct_learners_can_send() {
    let short_rows = Dripper {
        delay: Duration::ZERO,
        shortens_rows: true,
        ..LATE
    };
    for dripper in [LATE, short_rows] {
        let scene = Scene::new(4000, SMALL);
        let liar = scene.holding_from(1, 1);
        let correct = [2, 3].map(|node| lacking(&scene, node, 10..3990));
        let learner = scene.holding_from(0, 4000);
        let all = [&learner, &liar, &correct[0], &correct[1]];
        repair_beside(&scene, dripper, &all, 20 * SECOND);
        let mut missing = scene.missing_at(&learner);
        missing.retain(|decree| !(10..3990).contains(decree));
        assert_eq!(missing, [0; 0], "{dripper:?}");
    }
}

#[test]
fn a_slow_learner_with_the_last_copy_is_not_interrupted() {
    let scene = Scene::new(20, SMALL);
    let learner = scene.holding_from(0, 20);
    let slow = scene.holding_from(1, 1);
    repair_beside(&scene, LATE, &[&learner, &slow], 70 * SECOND);
    assert_eq!(scene.missing_at(&learner), [0; 0]);
    assert_eq!(learner.parts(), [1, 20]);
}

/// The liar claims the decrees from 1 to 9, which nobody has.
#[test]
fn a_false_claim_does_not_starve_a_slow_learner_with_the_last_copy() {
    let scene = Scene::new(30, SMALL);
    let learner = scene.holding_from(0, 30);
    let slow = scene.holding_from(1, 10);
    let liar = scene.holding_from(2, 30);
    let mut contents = liar.upkeep.shelf.lock();
    contents.lower_floor(1);
    contents.add_part(1..10, None);
    drop(contents);
    repair_beside(&scene, LATE, &[&learner, &slow, &liar], 90 * SECOND);
    assert_eq!(scene.missing_at(&learner), Vec::from_iter(1..10));
}

/// The liar sends the summaries of the decrees from 1 to 9, but not their bodies.
#[test]
fn a_liar_that_withholds_older_bodies_does_not_hold_up_the_last_copy() {
    let scene = Scene::new(30, SMALL);
    let learner = scene.holding_from(0, 30);
    let correct = scene.holding_from(2, 10);
    let liar = scene.holding_from(1, 1);
    liar.upkeep.shelf.lock().add_gap(10..30);
    let withholds = Dripper {
        delay: 1000 * SECOND,
        ..LATE
    };
    repair_beside(&scene, withholds, &[&learner, &liar, &correct], 30 * SECOND);
    assert_eq!(scene.missing_at(&learner), Vec::from_iter(1..10));
}
