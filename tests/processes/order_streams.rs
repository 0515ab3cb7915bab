//! Where a stream of `/order` begins and ends, and what it tells of itself.

use std::io::BufRead;

use rustix::process::Signal;
use serde_json::Value;

use crate::order_batches::{batch, lines_of};
use crate::order_http::{append, gateway, gateway_of, open, request};
use crate::support::{Testnet, base_port};

const EVENTS: &str = "accept: text/event-stream\r\n";

fn lines(port: u16, query: &str, headers: &str) -> impl Iterator<Item = String> + use<> {
    let (status, stream) = open(port, &format!("GET /order?{query}"), headers, b"").unwrap();
    assert_eq!(status, 200);
    stream.lines().map(Result::unwrap)
}

fn json(line: Option<String>) -> Value {
    line.unwrap().trim_start_matches("data: ").parse().unwrap()
}

#[test]
fn a_stream_ends_where_it_is_told_to() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let operations = |query: &str| {
        Vec::from_iter(
            lines(port, query, "").map(|line| json(Some(line))["operation_base64"].clone()),
        )
    };
    assert!(operations("from=oldest&until=newest").is_empty());
    let mut waiting = lines(port, "limit=2", "");
    let places = batch(port, "a", &lines_of(&["YQ==", "Yg==", "Yw=="])).1;
    let (first, last) = (
        places["first"].as_str().unwrap(),
        places["last"].as_str().unwrap(),
    );
    assert_eq!(json(waiting.next())["cursor"], first);
    assert_eq!(waiting.count(), 1);
    let decree = append(port, "b", b"d")["decree"].as_u64().unwrap();

    assert_eq!(operations("from=oldest&until=newest").len(), 4);
    assert_eq!(operations(&format!("from=1&until={first}")), ["YQ=="]);
    assert_eq!(
        operations(&format!("from={first}&until={}", decree - 1)),
        ["Yg==", "Yw=="]
    );
    assert_eq!(operations(&format!("from={last}&limit=1")), ["ZA=="]);
    assert!(operations(&format!("from={last}&until={first}")).is_empty());

    let progress: Vec<Value> = lines(port, "from=1&limit=2&progress=1", "")
        .map(|line| json(Some(line)))
        .collect();
    let [begin, _, second, end] = &progress[..] else {
        panic!("{progress:?}")
    };
    assert!(
        begin["caught_up"] == false && begin["newest_decree"] == decree,
        "{begin}"
    );
    assert!(
        end["caught_up"] == false && end["cursor"] == second["cursor"],
        "{end}"
    );
    let from_begin = format!(
        "from={}&until=newest&progress=1",
        begin["cursor"].as_str().unwrap()
    );
    let end = json(lines(port, &from_begin, "").last());
    assert_eq!(end["caught_up"], true);
    assert!(
        operations(&format!(
            "from={}&until=newest",
            end["cursor"].as_str().unwrap()
        ))
        .is_empty()
    );

    let resumed = format!("{EVENTS}last-event-id: {last}\r\n");
    assert_eq!(
        request(port, &format!("GET /order?until={last}"), &resumed, b"")
            .unwrap()
            .0,
        204
    );
    let whole = format!("from=1&until={decree}");
    let id = lines(port, &whole, EVENTS)
        .filter(|line| line.starts_with("id: "))
        .last()
        .unwrap();
    assert_eq!(
        request(
            port,
            &format!("GET /order?{whole}"),
            &format!("{EVENTS}last-event-{id}\r\n"),
            b""
        )
        .unwrap()
        .0,
        204
    );
    for (query, status) in [
        ("limit=0", 400),
        ("until=oldest", 400),
        ("progress=yes", 400),
        ("limit=1&limit=1", 400),
        ("until=00000000-1.0", 409),
    ] {
        assert_eq!(
            request(port, &format!("GET /order?{query}"), EVENTS, b"")
                .unwrap()
                .0,
            status,
            "{query}"
        );
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_client_of_events_has_an_id_at_once_and_is_never_told_to_give_up() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let client = testnet.client(0);
    let (process, port) = gateway(&mut testnet);
    let (_, other) = gateway_of(&mut testnet, &client, "--timeout 2s");
    let mut events = lines(port, "", EVENTS);
    let id = events
        .find_map(|line| Some(line.strip_prefix("id: ")?.to_owned()))
        .unwrap();
    testnet.signal(process, Signal::TERM);
    assert!(events.any(|line| line.contains("this gateway ends")));
    let place = append(other, "a", b"meanwhile");
    let mut events = lines(other, "", &format!("{EVENTS}last-event-id: {id}\r\n"));
    assert_eq!(json(events.nth(1))["cursor"], place["cursor"]);

    let (mut plain, mut told) = (lines(other, "", ""), lines(other, "progress=1", ""));
    assert_eq!(
        [told.next(), told.next()].map(|line| json(line)["caught_up"].clone()),
        [true, true]
    );
    assert!(
        events.any(|line| line == ":"),
        "an idle stream shows that it lives"
    );
    (0..4).for_each(|node| testnet.kill(node));
    assert_eq!(json(plain.next())["status"], 503);
    assert!(plain.next().is_none() && events.any(|line| line == "event: error"));
    assert!(lines(other, "", EVENTS).any(|line| line == "retry: 1000"));
    assert_eq!(request(other, "GET /order", "", b"").unwrap().0, 503);
}

#[test]
#[ignore = "in .ci/run"]
fn a_stream_continues_whichever_learner_is_silent() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let mut stream = lines(port, "", "");
    for node in 0..4 {
        testnet.signal(node, Signal::STOP);
        let place = append(port, &node.to_string(), b"tea");
        assert_eq!(json(stream.next())["cursor"], place["cursor"]);
        testnet.signal(node, Signal::CONT);
        testnet.wait_equal(1);
    }
}

#[test]
fn a_reader_that_lags_leaves_the_shared_follower_comes_back_and_learns_of_the_end() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (process, port) = gateway(&mut testnet);
    let (mut slow, mut stalled) = (lines(port, "", ""), lines(port, "", ""));
    // The shared follower would wait if all its streams lagged.
    let fast = lines(port, "limit=92", "");
    let fast = std::thread::spawn(|| fast.count());
    let append_all = |keys: std::ops::Range<u32>| {
        Vec::from_iter(keys.map(|key| append(port, &key.to_string(), &vec![7; 250_000])))
    };
    for keys in [0..90, 90..92] {
        for place in append_all(keys) {
            assert!(
                slow.next()
                    .unwrap()
                    .starts_with(&format!("{{\"cursor\":{},", place["cursor"]))
            );
        }
    }
    assert_eq!(fast.join().unwrap(), 92);
    testnet.signal(process, Signal::TERM);
    assert!(stalled.any(|line| line.contains("this gateway ends")));
}

#[test]
fn a_reader_that_holds_up_the_shared_follower_holds_up_no_other_caller() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let lagging = lines(port, "limit=60", "");
    let places = (0..60).map(|key| append(port, &key.to_string(), &vec![7; 250_000]));
    let cursors = Vec::from_iter(places.map(|place| place["cursor"].clone()));
    let last = lines(
        port,
        &format!("from={}&limit=1", cursors[58].as_str().unwrap()),
        "",
    );
    let cursor_of = |line| json(Some(line))["cursor"].clone();
    assert_eq!(Vec::from_iter(last.map(cursor_of)), cursors[59..]);
    assert_eq!(Vec::from_iter(lagging.map(cursor_of)), cursors);
}

#[test]
fn streams_that_resume_at_a_new_gateway_fetch_their_backlog_once() {
    let copies = copies_of_backlog(5, 0);
    assert!((1.0..10.0).contains(&copies), "{copies} copies");
}

/// Each of them needs three operations that the shared tail lacks, which makes 2.4 copies in all.
#[test]
fn streams_that_resume_just_before_the_shared_tail_fetch_only_what_it_lacks() {
    let copies = copies_of_backlog(40, 3);
    assert!((1.0..5.0).contains(&copies), "{copies} copies");
}

/// How often the nodes send a backlog to a new gateway with 20 streams. The first one resumes `ahead`
/// operations after the others.
fn copies_of_backlog(operations: usize, ahead: usize) -> f64 {
    const BYTES: usize = 100_000;
    let ops = base_port(4);
    let mut testnet = Testnet::running(4, &format!("--order --ops 127.0.0.1:{ops}"));
    let (_, port) = gateway(&mut testnet);
    let mut cursors = vec![append(port, "first", b"")["cursor"].take()];
    for key in 0..operations {
        cursors.push(append(port, &key.to_string(), &vec![7; BYTES])["cursor"].take());
    }
    let sent_by_nodes = || -> f64 {
        std::thread::sleep(twostep_engine::node::ops::FRESH_FOR);
        let of_node = |port| {
            let (_, text) = request(port, "GET /metrics", "", b"").unwrap();
            let name = r#"twostep_network_bytes_total{direction="out"} "#;
            let bytes = text.lines().find_map(|line| line.strip_prefix(name));
            bytes.expect(&text).parse::<f64>().unwrap()
        };
        (ops..ops + 4).map(of_node).sum()
    };
    let (_, port) = gateway(&mut testnet);
    let before = sent_by_nodes();
    let resume = |number| {
        let passed = if number == 0 { ahead } else { 0 };
        let mut stream = lines(
            port,
            &format!("from={}", cursors[passed].as_str().unwrap()),
            "",
        );
        let left = operations - passed;
        assert_eq!(stream.by_ref().take(left).count(), left);
        stream
    };
    let _streams = Vec::from_iter((0..20).map(resume));
    (sent_by_nodes() - before) / (operations * BYTES) as f64
}
