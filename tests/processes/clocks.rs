//! The agreed time, while clocks are wrong.

use std::thread;
use std::time::Duration;

use crate::members::under_load;
use crate::support::{Testnet, eventually};

#[test]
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
