//! How many bytes a learner receives for each one that it needs. Nobody lies, unless a test says so.

use std::time::Duration;

use super::scene::{MS, Scene, Setting};
use super::{FAR, NEAR};

/// The bar: a learner receives at most this many bytes for each one that it needs.
const COPIES_MAX: f64 = 1.5;
const MBITS: [u64; 5] = [1000, 100, 20, 10, 5];
/// Bytes per second.
const MBIT: u64 = 125_000;

/// The links of the ordinary day.
const REGION: Setting = Setting {
    one_way: Duration::from_millis(10),
    ..NEAR
};

fn on_link(setting: Setting, mbit: u64, body_bytes: usize) -> Scene {
    Scene::new(Setting {
        rate: mbit * MBIT,
        body_bytes,
        ..setting
    })
}

fn time_for(bytes: u64, rate: u64) -> Duration {
    Duration::from_micros(bytes * 1_000_000 / rate)
}

#[test]
fn a_learner_receives_each_missing_body_about_once() {
    let (decrees, body_bytes) = (100, 1 << 17);
    let needed = decrees * body_bytes as u64;
    for mbit in MBITS {
        let mut scene = on_link(NEAR, mbit, body_bytes);
        scene.order(decrees, 0);
        let took = scene.run(|world| world.executed.0 == decrees);
        let copies = scene.world.received_bytes as f64 / needed as f64;
        // The learner hears of the gap after 50 ms, and waits a quarter interval for votes.
        let least = time_for(needed, mbit * MBIT) + 125 * MS;
        println!("{mbit} Mbit/s: {copies:.2} copies, {took:.2?} of at least {least:.2?}");
        assert!(copies <= COPIES_MAX && took <= least * 3 / 2);
    }
}

/// The load takes 40 % of the link. The longer gap exceeds the window, so proposals arrive above it.
#[test]
fn a_learner_that_returns_under_load_receives_each_body_about_once() {
    let gaps = [(50, 1 << 17), (1000, 1 << 14)];
    for (setting, (missed, body_bytes)) in [NEAR, REGION]
        .into_iter()
        .flat_map(|it| gaps.map(|gap| (it, gap)))
    {
        for mbit in MBITS {
            let (rate, bytes) = (mbit * MBIT, body_bytes as u64);
            let per_second = (rate * 2 / 5).div_ceil(bytes);
            let mut scene = on_link(setting, mbit, body_bytes);
            scene.order(missed, per_second);
            scene.propose_to_learner();
            let lag_max = 2 + per_second / 20;
            let took = scene.run(|world| world.newest().since(world.executed) <= lag_max);
            let needed = scene.world.newest().0 * bytes;
            let copies = scene.world.received_bytes as f64 / needed as f64;
            let least = time_for(missed * bytes, rate - per_second * bytes);
            let case = format!(
                "{missed} decrees, {:?} away, {mbit} Mbit/s",
                setting.one_way
            );
            println!("{case}: {copies:.2} copies, {took:.2?} of at least {least:.2?}");
            assert!(
                copies <= COPIES_MAX && took <= least * 2 + 5000 * MS,
                "{case}"
            );
            assert!(
                scene.world.fetched_up_to.0 <= missed,
                "{case}: it fetched a live body"
            );
        }
    }
}

/// With TCP, the connections to the sources can starve the leader's one for seconds.
#[test]
fn a_learner_that_fills_its_link_does_not_take_a_silent_leader_for_gone() {
    let mut scene = on_link(NEAR, 5, 1 << 17);
    scene.order(50, 2);
    scene.propose_to_learner();
    scene.run(|world| world.executed.0 >= 2);
    scene.world.leader_sends_no_status = true;
    scene.run(|world| world.executed.0 >= 30);
    scene.world.leader_sends_no_status = false;
    scene.run(|world| world.newest().since(world.executed) <= 2);
    assert_eq!(scene.world.fetched_up_to.0, 50);
}

/// Votes overtake each proposal, so each decree opens a gap.
#[test]
fn a_learner_on_a_slow_link_does_not_fetch_what_the_leader_is_sending() {
    let mut scene = on_link(NEAR, 5, 1 << 17);
    scene.order(0, 2);
    scene.propose_to_learner();
    scene.run(|world| world.executed.0 == 20);
    assert_eq!(scene.world.executed.0, 20);
    // Only the first late pong shows that the link is slow.
    let fetched_up_to = scene.world.fetched_up_to;
    assert!(fetched_up_to.0 <= 2, "{fetched_up_to:?}");
}

#[test]
fn a_leader_that_answers_no_pings_hardly_holds_up_a_learner() {
    let took = [false, true].map(|lies| {
        let mut scene = Scene::new(NEAR);
        scene.world.leader_ignores_pings = lies;
        scene.order(1000, 0);
        scene.run(|world| world.executed.0 == 1000)
    });
    assert!(took[1] <= took[0] + 150 * MS, "{took:?}");
}

#[test]
fn a_leader_that_sends_wrong_bodies_does_not_hold_up_a_learner() {
    let took = [false, true].map(|lies| {
        let mut scene = on_link(FAR, 1000, 1000);
        scene.order(3000, 200);
        scene.propose_to_learner();
        scene.world.proposes_wrong_bodies = lies;
        scene.run(|world| world.executed.0 >= 3300)
    });
    assert!(took[1] <= took[0] * 2, "{took:?}");
}

#[test]
fn a_learner_receives_each_chunk_about_once() {
    let chunks = 32;
    for mbit in MBITS {
        let mut scene = on_link(NEAR, mbit, 100);
        scene.lose_state([256; 2], chunks);
        let took = scene.run(|world| world.is_installed);
        let copies = scene.world.received_bytes as f64 / (chunks << 20) as f64;
        println!("{mbit} Mbit/s: {copies:.2} copies of a snapshot, {took:.2?}");
        assert!(scene.world.is_installed && copies <= COPIES_MAX);
    }
}

/// The manifest and a short last chunk come quickly, and say nothing about the time for a full chunk.
#[test]
fn a_learner_receives_a_snapshot_of_few_chunks_about_once() {
    let sizes = [(1, 135_000), (1, 1 << 20), (2, 1000), (3, 1000), (4, 1000)];
    let mut excessive = Vec::new();
    for (chunks, last_chunk_bytes) in sizes {
        for mbit in MBITS {
            let mut scene = on_link(REGION, mbit, 100);
            scene.world.last_chunk_bytes = last_chunk_bytes;
            scene.lose_state([256; 2], chunks);
            scene.run(|world| world.is_installed);
            assert!(scene.world.is_installed);
            let needed = ((chunks - 1) << 20) + last_chunk_bytes;
            let copies = scene.world.received_bytes as f64 / needed as f64;
            if copies > COPIES_MAX {
                excessive.push(format!("{needed} bytes, {mbit} Mbit/s: {copies:.2}"));
            }
        }
    }
    assert!(excessive.is_empty(), "{excessive:#?}");
}

#[test]
fn the_crashed_source_of_the_only_chunk_costs_about_two_seconds() {
    let mut scene = Scene::new(REGION);
    scene.world.first_source_crashes = true;
    scene.lose_state([256; 2], 1);
    let took = scene.run(|world| world.is_installed);
    assert!(took <= 2200 * MS, "{took:?}");
}

#[test]
fn a_learner_receives_each_body_above_its_snapshot_about_once() {
    let (decrees, body_bytes) = (228, 1 << 16);
    for mbit in MBITS {
        let mut scene = on_link(NEAR, mbit, body_bytes);
        scene.order(decrees, 0);
        scene.run(|world| world.executed.0 == decrees);
        scene.lose_state([128; 2], 1);
        scene.run(|world| world.is_installed);
        scene.world.received_bytes = 0;
        let took = scene.run(|world| world.executed.0 == decrees);
        let copies = scene.world.received_bytes as f64 / (100 * body_bytes) as f64;
        println!("{mbit} Mbit/s: {copies:.2} copies above a snapshot, {took:.2?}");
        assert!(scene.world.executed.0 == decrees && copies <= COPIES_MAX);
    }
}

/// The values of a range take longer than the learner waits for them.
#[test]
fn repeated_pulls_do_not_pile_up_on_a_slow_link() {
    let decrees = 1000;
    for setting in [NEAR, REGION] {
        let mut scene = Scene::new(Setting {
            rate: MBIT / 4,
            body_bytes: 100,
            ..setting
        });
        scene.order(decrees, 0);
        scene.run(|world| world.executed.0 == decrees);
        let copies = scene.world.pulled_values as f64 / (3 * decrees) as f64;
        assert!(copies <= 3.0, "{copies:.2} copies at {:?}", setting.one_way);
    }
}
