//! Named consumers over HTTP and on the command line, and the cursors between operations.

use std::io::BufRead;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use twostep_engine::Cursor;

use crate::clients::{administer, keygen};
use crate::order_batches::{batch, lines_of};
use crate::order_http::{append, gateway, open, request};
use crate::support::{Ended, Testnet, base_port, eventually, run, twostep};
use crate::{order, producer_command};

pub const SMALL: &str = "--window 16 --checkpoint-every 8";

pub fn consumers(testnet: &Testnet, client: &str, words: &str) -> Ended {
    let folder = testnet.dir.path().join(client);
    run(twostep(&format!(
        "consumers {words} --cluster {}",
        folder.display()
    )))
}

fn ask(port: u16, line: &str, body: &str) -> (u16, Value) {
    let (status, text) = request(port, line, "", body.as_bytes()).unwrap();
    (status, text.parse().unwrap())
}

fn commit(port: u16, name: &str, cursor: &Value) -> (u16, Value) {
    ask(
        port,
        &format!("PUT /order/consumers/{name}"),
        &json!({"cursor": cursor}).to_string(),
    )
}

fn list(port: u16) -> Value {
    ask(port, "GET /order/consumers", "").1["consumers"].take()
}

fn ends(port: u16) -> Value {
    let (status, ends) = ask(port, "GET /order/end", "");
    assert_eq!(status, 200, "{ends}");
    ends
}

fn wait_for_healthy_status(testnet: &Testnet, words: &str) {
    eventually(words, || {
        let shown = run(twostep(&format!(
            "status --dir {}",
            testnet.dir.path().display()
        )));
        (shown.status.success() && shown.stdout.contains(words)).then_some(())
    });
}

#[test]
fn consumers_move_forwards_and_replicas_are_compared() {
    let mut testnet = Testnet::running(4, "--order --clients 2");
    let (_, port) = gateway(&mut testnet);
    let empty = ends(port);
    assert_eq!(empty["oldest"], empty["newest"]);
    assert_eq!(commit(port, "db", &empty["oldest"]).0, 200);
    let places = batch(port, "a", &lines_of(&["YQ==", "Yg=="])).1;
    let last = places["last"].as_str().unwrap();
    assert!(list(port)[0]["lag_decrees"].as_u64() > Some(0));
    let good = json!({"cursor": last, "digest": "good"}).to_string();
    assert_eq!(ask(port, "PUT /order/consumers/db", &good).0, 200);
    assert_eq!(
        ends(port),
        json!({"oldest": empty["oldest"], "newest": last})
    );

    let (status, behind) = commit(port, "db", &places["first"]);
    assert_eq!((status, &behind["cursor"]), (409, &places["last"]));
    for (body, status) in [
        (
            json!({"cursor": format!("{}-{}.{}", &last[..8], u64::MAX, u32::MAX)}),
            409,
        ),
        (json!({"cursor": "00000000-1.0"}), 409),
        (json!({"cursor": "oldest"}), 400),
        (json!({"cursor": last, "digest": ""}), 400),
        (json!({"cursor": last, "digets": "a"}), 400),
    ] {
        assert_eq!(
            ask(port, "PUT /order/consumers/db", &body.to_string()).0,
            status,
            "{body}"
        );
    }
    assert_eq!(commit(port, "a%0Ab", &places["last"]).0, 400);
    assert_eq!(list(port)[0]["lag_decrees"], 0);

    let (_, keys) = keygen(&testnet);
    administer(
        &testnet,
        0,
        &format!("clients add {keys} --read-only --yes"),
    )
    .ok();
    consumers(&testnet, "client-1", "set db newest --digest good").ok();
    consumers(&testnet, "new", &format!("set db {last} --digest bad")).ok();
    let all = list(port);
    let diverged = Vec::from_iter(
        all.as_array()
            .unwrap()
            .iter()
            .filter(|one| one["is_diverged"] == true),
    );
    assert!(
        diverged.len() == 1 && diverged[0]["digest"] == "bad",
        "{all}"
    );
    wait_for_healthy_status(&testnet, "Consumer diverged");

    let delete = format!(
        "delete db --client {}",
        diverged[0]["client"].as_str().unwrap()
    );
    consumers(&testnet, "client-1", &delete).refused("admin");
    consumers(&testnet, "admin-0", &delete).ok();
    assert_eq!(ask(port, "DELETE /order/consumers/db", "").0, 200);
    assert_eq!(
        ask(port, "DELETE /order/consumers/db", "").1["reason"],
        "absent"
    );
    assert_eq!(
        json!([consumers(&testnet, "new", "--json").json()]),
        list(port)
    );
}

#[test]
fn commits_share_decrees_and_each_gets_its_own_answer() {
    const CONSUMERS: u32 = 256;
    const ROUNDS: u32 = 3;
    let mut testnet = Testnet::running(4, "--order");
    let (_, port) = gateway(&mut testnet);
    let [early, late] = ["a", "b"].map(|key| append(port, key, b"tea"));
    let consume = |number: u32| {
        let second = Duration::from_secs(1);
        thread::sleep(second * number / CONSUMERS);
        for round in 0..ROUNDS {
            let goes_back = round > 0 && number.is_multiple_of(3);
            let place = if goes_back { &early } else { &late };
            let (status, answer) = commit(port, &number.to_string(), &place["cursor"]);
            assert_eq!(status, if goes_back { 409 } else { 200 }, "{answer}");
            assert_eq!(answer["cursor"], late["cursor"]);
            thread::sleep(second);
        }
    };
    thread::scope(|scope| {
        for number in 0..CONSUMERS {
            scope.spawn(move || consume(number));
        }
    });
    let decree = |place: &Value| place["decree"].as_u64().unwrap();
    let decrees = decree(&append(port, "c", b"tea")) - decree(&late);
    assert!(decrees <= (CONSUMERS * ROUNDS / 8).into(), "{decrees}");
    assert_eq!(list(port).as_array().unwrap().len(), CONSUMERS as usize);
}

#[test]
fn metrics_warn_at_half_the_hold_and_have_few_names() {
    let ops = base_port(4);
    let mut testnet = Testnet::running(4, &format!("--order {SMALL} --ops 127.0.0.1:{ops}"));
    administer(&testnet, 0, "set retention=1kB consumer_hold=50kB --yes").ok();
    let (_, port) = gateway(&mut testnet);
    let oldest = ends(port)["oldest"].take();
    for name in 0..40 {
        assert_eq!(commit(port, &format!("%22{name}"), &oldest).0, 200);
    }
    assert_eq!(list(port).as_array().unwrap().len(), 40);
    for (keys, metric, status) in [(0..4, "at_risk", 200), (4..10, "overrun", 410)] {
        keys.for_each(|key| drop(append(port, &key.to_string(), &[7; 10_000])));
        let text = eventually(metric, || {
            let (_, text) = request(ops, "GET /metrics", "", b"")?;
            text.contains(&format!("twostep_consumers_{metric} 40"))
                .then_some(text)
        });
        assert_eq!(text.matches("lag_seconds{consumer=\"%22").count(), 20);
        assert_eq!(commit(port, "%220", &oldest).0, status);
    }
    wait_for_healthy_status(&testnet, "Consumer behind");
    assert_eq!(request(ops, "GET /readyz", "", b"").unwrap().0, 200);
}

#[test]
fn the_own_options_of_nodes_overrun_a_consumer() {
    let mut testnet = Testnet::running(4, "--state-machine null --order-age-s 1");
    let (_, port) = gateway(&mut testnet);
    let oldest = ends(port)["oldest"].take();
    assert_eq!(commit(port, "slow", &oldest).0, 200);
    let last = append(port, "a", b"tea")["cursor"].take();
    assert_eq!(commit(port, "current", &last).0, 200);
    wait_for_healthy_status(&testnet, "has overrun: 1.");
    eventually("the learners refuse it", || {
        (commit(port, "slow", &oldest).0 == 410).then_some(())
    });
    let all = list(port);
    assert!(
        all[0]["is_overrun"] == false && all[1]["is_overrun"] == true,
        "{all}"
    );
    assert_eq!(commit(port, "slow", &ends(port)["oldest"]).0, 200);
}

/// The agreed table begins with the setting, and knows nothing of earlier deletions.
#[test]
#[ignore = "in .ci/run"]
fn a_consumer_stays_overrun_after_admins_agree_on_a_retention() {
    let options = format!("{} --state-machine null --order-bytes 1", order::SMALL);
    let mut testnet = Testnet::running(4, &options);
    let (_, port) = gateway(&mut testnet);
    assert_eq!(commit(port, "slow", &ends(port)["oldest"]).0, 200);
    // If one learner kept the first decree, the others could fetch it again.
    let has_deleted = |node| {
        let status = testnet.status(node);
        status.is_some_and(|status| status["oldest_decree"].as_u64() > Some(8))
    };
    let mut keys = 0..;
    eventually("all nodes have deleted the first decrees", || {
        for key in keys.by_ref().take(8) {
            append(port, &key.to_string(), &vec![7; 100_000]);
        }
        (0..4).all(has_deleted).then_some(())
    });

    administer(&testnet, 0, "set retention=30d --yes").ok();
    for node in 0..4 {
        let status = testnet.wait_until(node, "has the setting", |status| {
            status["counters"]["keeping.consumer_hold"].is_u64()
        });
        assert_eq!(status["counters"]["keeping.consumers_overrun"], 1);
    }
    assert_eq!(list(port)[0]["is_overrun"], true);
}

#[test]
fn the_gateway_and_the_library_tell_the_same_end_of_an_expired_order() {
    let mut testnet = Testnet::running(4, "--order");
    administer(&testnet, 0, "set retention=1s --yes").ok();
    let (_, port) = gateway(&mut testnet);
    // Each command is a new process, which orders its repeat. A gateway would look the key up.
    let line = "x".repeat(200 << 10);
    let send = || producer_command::append(&testnet.client(0), "--key large", &line);
    send().ok();
    let decree = append(port, "a", b"tea")["decree"].as_u64().unwrap();
    // A repeat is no operation. Such decrees expire only beyond 8 MiB.
    for _ in 0..50 {
        send().ok();
    }
    let last_operation = |cursor: &str| {
        let cursor: Cursor = cursor.trim().parse().unwrap();
        let empty = u64::from(u32::MAX - cursor.index);
        (cursor.decree.0 > decree).then(|| cursor.decree.0 - empty)
    };
    let told = eventually("the repeats expire", || {
        last_operation(ends(port)["newest"].as_str().unwrap())
    });
    assert_eq!(told, decree);
    let told = eventually("the library sees that", || {
        last_operation(&consumers(&testnet, "client-0", "set db newest").ok().stdout)
    });
    assert_eq!(told, decree);
}

#[test]
fn told_cursors_pass_decrees_without_operations_and_count_them() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let place = append(port, "a", b"tea");
    // A repeat takes a decree, and is no operation.
    append(port, "a", b"tea");
    let (cluster, _) = place["cursor"].as_str().unwrap().split_once('-').unwrap();
    let newest = crate::order::executed(&testnet, 1);
    let empty = newest - place["decree"].as_u64().unwrap();
    let end = format!("{cluster}-{newest}.{}", u64::from(u32::MAX) - empty);
    assert!(empty > 0);
    let events = "accept: text/event-stream\r\n";
    for from in ["oldest", "newest"] {
        for (progress, headers) in [(1, ""), (0, events)] {
            let line = format!("GET /order?from={from}&until=newest&progress={progress}");
            let lines = open(port, &line, headers, b"").unwrap().1.lines();
            let last = lines
                .map(Result::unwrap)
                .filter(|line| !line.is_empty())
                .last()
                .unwrap();
            assert!(last.contains(&end), "{line}: {last}");
        }
    }
    let resumed = format!("{events}last-event-id: {end}\r\n");
    assert_eq!(
        request(port, "GET /order?until=newest", &resumed, b"")
            .unwrap()
            .0,
        204
    );
    assert_eq!(commit(port, "db", &json!(end)).0, 200);
}
