//! The agreed time, while clocks are wrong.

use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::members::{change, under_load};
use crate::recipes::{block_on, connect};
use crate::support::{Testnet, eventually};

#[test]
#[ignore = "slow"]
fn a_key_runs_out_although_one_clock_is_a_day_behind() {
    for lanes in [1, 2] {
        let mut testnet = Testnet::new(4, "");
        let flags = format!("--first-start --lanes {lanes}");
        (0..3).for_each(|node| testnet.start(node, &flags));
        let wrong = format!("{flags} --faults true --clock-offset-ms -86400000");
        testnet.start(3, &wrong);
        testnet.wait_ready();
        testnet.answer("put lease me --ttl 1s");
        testnet.answer("put kept me --ttl 10m");
        eventually("the key runs out", || {
            let got = testnet.call(&testnet.client(0), "get lease");
            got.stderr.contains("the key has no value").then_some(())
        });
        assert_eq!(testnet.answer("get kept"), "me\n");
        testnet.wait_equal(3);
        testnet.wait_until(3, "knows that its clock is wrong", |status| {
            status["clock_offset_ms"].as_i64() < Some(-86_000_000)
        });
        testnet.wait_shown("", |shown| {
            let words = &shown.stdout;
            words.matches("ITS CLOCK IS WRONG").count() == 1 && words.contains("3: ITS CLOCK")
        });
    }
}

#[test]
#[ignore = "slow"]
fn no_call_fails_if_the_leader_is_a_day_ahead_and_then_all_clocks_go_back() {
    let mut testnet = Testnet::new(4, "");
    (0..4).for_each(|node| testnet.start(node, "--first-start --faults true"));
    testnet.wait_ready();
    under_load(&mut testnet, |testnet| {
        for (nodes, ms) in [(0..1, 86_400_000), (0..4, -3_600_000)] {
            testnet.control(nodes, &format!(r#"{{"request":"clock-offset","ms":{ms}}}"#));
            thread::sleep(Duration::from_millis(1500));
        }
    });
}

const HOUR_MS: i64 = 3_600_000;

fn with_settable_clocks() -> Testnet {
    let mut testnet = Testnet::new(4, "");
    (0..4).for_each(|node| testnet.start(node, "--first-start --faults true"));
    testnet.wait_ready();
    testnet
}

/// Sets clocks, and waits until the first of these nodes goes by that.
fn set_clocks(testnet: &Testnet, nodes: std::ops::Range<usize>, ms: i64) {
    let first = nodes.start;
    testnet.control(nodes, &format!(r#"{{"request":"clock-offset","ms":{ms}}}"#));
    testnet.wait_until(first, "has read its clock", |status| {
        let shown = status["clock_s"].as_f64().unwrap_or(0.0) - wall_clock_s();
        (shown > 1800.0) == (ms > 0)
    });
}

fn wall_clock_s() -> f64 {
    let now = std::time::UNIX_EPOCH.elapsed();
    now.expect("it is after 1970").as_secs_f64()
}

#[test]
#[ignore = "slow"]
fn two_clocks_that_slip_one_after_the_other_move_no_time() {
    let testnet = with_settable_clocks();
    testnet.answer("put token valid --ttl 30m");
    for node in [1, 2] {
        for ms in [HOUR_MS, 0] {
            set_clocks(&testnet, node..node + 1, ms);
            // Two intervals, in which the others hear of it.
            thread::sleep(Duration::from_secs(1));
        }
    }
    testnet.answer("put later on");
    assert_eq!(testnet.answer("get token"), "valid\n");
    testnet.wait_shown("", |shown| !shown.stdout.contains("CLOCK"));
}

#[test]
fn a_key_that_is_set_after_a_pause_lasts_its_time_to_live() {
    let testnet = Testnet::running(4, "");
    testnet.answer("put warm up");
    let store = connect(&testnet, 0);
    block_on(store.lease(Duration::from_secs(20))).unwrap();
    (1..4).for_each(|node| testnet.signal(node, Signal::STOP));
    thread::sleep(Duration::from_secs(4));
    let sent_s = wall_clock_s();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(Duration::from_millis(100));
            (1..4).for_each(|node| testnet.signal(node, Signal::CONT));
        });
        // Its holder stops 2·D early. At the time of the last decree, it would last 14 s.
        let lease = block_on(store.lease(Duration::from_secs(20))).unwrap();
        assert!(lease.is_valid_for(Duration::from_secs_f64(sent_s + 15.5 - wall_clock_s())));
    });
}

#[test]
fn admins_set_a_time_back_that_ran_ahead() {
    let testnet = with_settable_clocks();
    set_clocks(&testnet, 0..4, HOUR_MS);
    let is_ahead = || {
        testnet.answer("put tick tock");
        let agreed_s = testnet.wait_status(0)["agreed_time_s"].as_f64();
        agreed_s.expect("a number") > wall_clock_s() + 1800.0
    };
    eventually("the time runs ahead", || is_ahead().then_some(()));
    let (store, ttl) = (connect(&testnet, 0), Duration::from_secs(30));
    block_on(async {
        let lease = store.lease(ttl).await.unwrap();
        assert!(lease.is_valid() && !lease.is_valid_for(ttl));
    });
    set_clocks(&testnet, 0..4, 0);
    testnet.wait_shown("", |shown| {
        let words = &shown.stdout;
        words.contains("cluster set time=now") && !words.contains("ITS CLOCK IS WRONG")
    });
    assert!(is_ahead());
    change(&testnet, "set time=now");
    assert!(!is_ahead());
    testnet.answer("put brief life --ttl 1s");
    eventually("the key runs out", || {
        let got = testnet.call(&testnet.client(0), "get brief");
        got.stderr.contains("the key has no value").then_some(())
    });
    testnet.wait_shown("", |shown| !shown.stdout.contains("AHEAD"));
    testnet.wait_learners_equal();
}
