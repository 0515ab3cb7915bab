//! Producers and consumers.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use super::wire::{Body, FETCH, PLAIN, PRODUCE, produce};
use super::{Gateway, ORDER};
use crate::clients::{administer, keygen};
use crate::order_http::{append, request};
use crate::support::{Testnet, base_port, eventually, run, twostep};

const OUT_OF_RANGE: i16 = 1;
const UNKNOWN_PARTITION: i16 = 3;
const NOT_LEADER: i16 = 6;
const TIMED_OUT: i16 = 7;
const TOO_LARGE: i16 = 10;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const TOPIC_FORBIDDEN: i16 = 29;
const OUT_OF_ORDER: i16 = 45;
const OLD_EPOCH: i16 = 47;

#[test]
fn a_repeat_gets_its_first_offset_and_time_at_any_gateway_and_a_new_epoch_fences_the_old() {
    let mut testnet = Testnet::running(4, ORDER);
    let [first, second] = [0, 1].map(|_| Gateway::start(&mut testnet, ""));
    let mut wire = first.connect();
    let mut other = second.connect();
    let id = wire.new_id();
    let [tried, repeated] = [&mut wire, &mut other].map(|wire| {
        for sequence in 0..5 {
            wire.send_batch((id, 0, 2 * sequence), &["a", "b"], 20_000);
        }
        Vec::from_iter((0..5).map(|_| wire.produced()))
    });
    assert_eq!(tried, repeated);
    let stored = other.fetch(0).records;
    for (&(error, offset, time), expected) in tried.iter().zip([0, 2, 4, 6, 8]) {
        assert_eq!((error, offset), (0, expected));
        assert!(stored.iter().all(|it| it.0 != offset || it.1 == time));
    }
    assert_eq!(
        wire.send_batch((id, 0, 12), &["gap"], 2000).produced(),
        (OUT_OF_ORDER, -1, -1)
    );
    assert_eq!(other.produce((id, 1, 0), &["c"]), (0, 10));
    assert_eq!(wire.produce((id, 0, 10), &["old"]), (OLD_EPOCH, -1));
    for (sequence, offset) in [(i32::MAX, 11), (1, 13)] {
        assert_eq!(wire.produce((7, 0, sequence), &["d", "e"]), (0, offset));
    }
    assert_eq!(wire.values_from(0).concat(), "abababababcdede");
}

#[test]
fn merged_batches_keep_their_order_and_offsets_and_one_that_is_too_large_fails_alone() {
    let mut testnet = Testnet::running(4, ORDER);
    administer(&testnet, 0, "set operation_bytes_max=2000").ok();
    let gateway = Gateway::start(&mut testnet, "");
    let mut wire = gateway.connect();
    let values =
        Vec::from_iter((0..100).map(|it| format!("{it},").repeat(if it == 50 { 1000 } else { 1 })));
    for value in &values {
        wire.send_batch(PLAIN, &[value, "+"], 20_000);
    }
    for number in 0..100 {
        let (error, offset, _) = wire.produced();
        match number {
            50 => assert_eq!((error, offset), (TOO_LARGE, -1)),
            _ => assert_eq!((error, offset), (0, 2 * (number - i64::from(number > 50)))),
        }
    }
    let mut unanswered = gateway.connect();
    for value in ["x", "y"] {
        unanswered.send(PRODUCE, 3, &produce(PLAIN, &[value], 0, 20_000));
    }
    drop(unanswered);
    eventually("both arrive", || {
        (wire.offset_at(-1).0 == 200).then_some(())
    });
    let kept = values
        .iter()
        .filter(|it| it.len() < 10)
        .map(|it| format!("{it}+"));
    assert_eq!(wire.values_from(0).concat(), String::from_iter(kept) + "xy");
}

#[test]
fn without_a_quorum_batches_time_out_and_consumers_still_read() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "");
    let mut wire = gateway.connect();
    let mut plain = gateway.connect();
    let id = wire.new_id();
    assert_eq!(wire.produce((id, 0, 0), &["a"]), (0, 0));
    testnet.wait_learners_equal();
    [2, 3]
        .into_iter()
        .for_each(|node| testnet.signal(node, Signal::STOP));
    wire.send_batch((id, 0, 1), &["b"], 300)
        .send_batch((id, 0, 2), &["c"], 300);
    assert_eq!(plain.send_batch(PLAIN, &[""], 300).produced().0, TIMED_OUT);
    assert_eq!([wire.produced().0, wire.produced().0], [TIMED_OUT; 2]);
    let mut reader = gateway.connect();
    assert_eq!(
        (reader.brokers().1, reader.offset_at(-2).0),
        (gateway.port, 0)
    );
    assert_eq!(reader.values_from(0), ["a"]);
    [2, 3]
        .into_iter()
        .for_each(|node| testnet.signal(node, Signal::CONT));
    for (sequence, value) in [(1, "b"), (2, "c")] {
        assert_eq!(wire.produce((id, 0, sequence), &[value]).0, 0);
    }
    assert_eq!(gateway.connect().values_from(0).concat(), "abc");
}

#[test]
fn a_batch_that_arrives_after_a_failure_neither_sees_a_gap_nor_creates_the_id_above_it() {
    let mut testnet = Testnet::running(4, ORDER);
    let (folder, keys) = keygen(&testnet);
    let grant = |testnet: &Testnet, quota| {
        administer(testnet, 0, &format!("clients add {keys} --quota {quota}")).ok();
    };
    grant(&testnet, 1000);
    let gateway = Gateway::of(&mut testnet, &folder, "--timeout 2s");
    let mut known = gateway.connect();
    let mut unknown = gateway.connect();
    let large = "a".repeat(1000);
    assert_eq!(known.produce((7, 0, 0), &[&large]), (0, 0));
    assert_eq!(known.produce((7, 0, 1), &["b"]).0, NOT_ENOUGH_REPLICAS);
    grant(&testnet, 1_000_000);
    assert_eq!(known.produce((7, 0, 2), &["c"]).0, NOT_ENOUGH_REPLICAS);

    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    assert_ne!(unknown.produce((8, 0, 5), &["x"]).0, 0);
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    assert_eq!(unknown.produce((8, 0, 6), &["y"]).0, NOT_ENOUGH_REPLICAS);

    for (wire, id, first, values) in [
        (&mut known, 7, 1, ["b", "c"]),
        (&mut unknown, 8, 5, ["x", "y"]),
    ] {
        for (sequence, value) in (first..).zip(values) {
            eventually("it is appended", || {
                (wire.produce((id, 0, sequence), &[value]).0 == 0).then_some(())
            });
        }
    }
    assert_eq!(known.values_from(1).concat(), "bcxy");
    assert_eq!(known.produce((7, 0, 9), &["gap"]).0, OUT_OF_ORDER);
}

#[test]
fn a_connection_goes_on_after_its_failed_batch_has_succeeded_at_another_gateway() {
    let mut testnet = Testnet::running(4, ORDER);
    let [first, second] = [0, 1].map(|_| Gateway::start(&mut testnet, ""));
    let mut wire = first.connect();
    let mut other = second.connect();
    let id = other.new_id();
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    assert_eq!(
        wire.send_batch((id, 0, 0), &["a"], 300).produced().0,
        TIMED_OUT
    );
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    eventually("the other gateway appends it", || {
        (other.produce((id, 0, 0), &["a"]).0 == 0).then_some(())
    });
    assert_eq!(wire.produce((id, 0, 1), &["b"]), (0, 1));
}

#[test]
fn without_a_quorum_a_new_consumer_finds_its_offset_despite_a_short_timeout() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "--timeout 2s");
    let mut wire = gateway.connect();
    for (sequence, value) in (0..).zip(["a", "b", "c"]) {
        assert_eq!(wire.produce((7, 0, sequence), &[value]).0, 0);
    }
    testnet.wait_learners_equal();
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    let fetched = eventually("it reads", || {
        Some(wire.fetch(2)).filter(|it| it.error == 0)
    });
    assert_eq!(fetched.records[0].2, "c");
}

#[test]
fn a_gateway_that_cannot_read_sends_its_clients_to_another() {
    let mut testnet = Testnet::running(4, ORDER);
    let [first, second] = [0, 1].map(|_| Gateway::start(&mut testnet, "--timeout 1s"));
    let mut wire = first.connect();
    eventually("it knows both", || {
        (wire.brokers().0.len() == 2).then_some(())
    });
    assert_eq!((wire.brokers().1, wire.fetch(0).error), (first.port, 0));
    (0..4).for_each(|node| testnet.signal(node, Signal::STOP));
    first.wait_log("cannot reach the cluster");
    assert_eq!(wire.brokers().1, second.port);
    assert_eq!(wire.fetch(0).error, NOT_LEADER);
    assert_eq!(wire.produce(PLAIN, &["a"]).0, NOT_LEADER);
    (0..2).for_each(|node| testnet.signal(node, Signal::CONT));
    first.wait_log("reaches the cluster again");
    assert_eq!((wire.brokers().1, wire.fetch(0).error), (first.port, 0));
}

#[test]
fn the_earliest_offset_can_be_fetched_while_the_retention_moves() {
    let mut testnet = Testnet::running(4, ORDER);
    administer(&testnet, 0, "set retention=1MiB --yes").ok();
    let gateway = Gateway::start(&mut testnet, "");
    let mut wire = gateway.connect();
    let value = "x".repeat(50_000);
    let mut fetched = BTreeSet::new();
    eventually("three beginnings were fetched", || {
        let (_, offset) = wire.produce(PLAIN, &[&value, "last"]);
        wire.values_from(offset);
        let (earliest, _) = wire.offset_at(-2);
        match gateway.connect().fetch(earliest).error {
            0 => drop(fetched.insert(earliest)),
            _ => assert_ne!(wire.offset_at(-2).0, earliest),
        }
        (fetched.len() == 3).then_some(())
    });
}

#[test]
fn the_earliest_offset_keeps_up_with_the_retention_while_a_node_is_frozen() {
    let mut testnet = Testnet::running(4, ORDER);
    administer(&testnet, 0, "set retention=2s --yes").ok();
    let gateway = Gateway::start(&mut testnet, "");
    // Each learner applies the retention once a second. This spreads those moments over the second.
    (0..4).for_each(|node| testnet.signal(node, Signal::STOP));
    thread::sleep(Duration::from_secs(1));
    for node in [0, 2, 3] {
        testnet.signal(node, Signal::CONT);
        thread::sleep(Duration::from_millis(333));
    }
    let mut producer = gateway.connect();
    let mut wire = gateway.connect();
    let mut found = BTreeSet::new();
    thread::scope(|scope| {
        let asker = scope.spawn(|| {
            eventually("it has moved twenty times", || {
                found.insert(wire.offset_at(-2).0);
                (found.len() > 20).then_some(())
            });
        });
        while !asker.is_finished() {
            assert_eq!(producer.produce(PLAIN, &["a"]).0, 0);
        }
    });
}

#[test]
fn a_fetch_waits_for_any_interface_and_gives_one_record_above_its_limit_and_the_budget() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "");
    let small = Gateway::start(&mut testnet, "--memory 1MiB");
    let mut wire = small.connect();
    assert_eq!(wire.fetch(1).error, OUT_OF_RANGE);
    wire.send_fetch(0, 60_000, 1 << 20);
    append(gateway.http, "1", b"by http");
    let first = wire.fetched().records.remove(0);
    assert_eq!((first.0, &*first.2), (0, "by http"));
    let large = "x".repeat(900_000);
    let (_, _, time) = (gateway
        .connect()
        .send_batch(PLAIN, &[&large, "after"], 20_000))
    .produced();
    let fetched = wire.send_fetch(1, 60_000, 100).fetched();
    assert_eq!(
        (fetched.records, fetched.high_watermark),
        (vec![(1, time, large)], 3)
    );
    assert_eq!(wire.values_from(2), ["after"]);
    let found = [0, first.1 + 1, time + 1].map(|time| wire.offset_at(time));
    assert_eq!(found, [(0, first.1), (1, time), (-1, -1)]);
    let (_, metrics) = request(small.http, "GET /metrics", "", b"").unwrap();
    let line = r#"twostep_gateway_kafka_requests_total{api="Fetch",error="OFFSET_OUT_OF_RANGE"} 1"#;
    assert!(metrics.contains(line), "{metrics}");
}

#[test]
fn fetched_records_stand_between_the_errors_of_other_partitions() {
    let mut testnet = Testnet::running(4, ORDER);
    let mut wire = Gateway::start(&mut testnet, "").connect();
    assert_eq!(wire.produce(PLAIN, &["ours"]), (0, 0));
    let head = Body::default().i32(-1).i32(0).i32(1).i32(1 << 20).raw(&[0]);
    let mut request = head.i32(1).text("order").i32(3);
    for partition in [1, 0, 2] {
        request = request.i32(partition).i64(0).i32(1 << 20);
    }
    let mut answer = wire.ask(FETCH, 4, &request);
    assert_eq!(answer.skip(8).text(), "order");
    assert_eq!(answer.i32(), 3);
    for expected in [
        (1, UNKNOWN_PARTITION, false),
        (0, 0, true),
        (2, UNKNOWN_PARTITION, false),
    ] {
        let partition = answer.i32();
        let error = answer.i16();
        let records = answer.skip(8 + 8 + 4).bytes();
        let has_ours = records.windows(4).any(|it| it == b"ours");
        assert_eq!((partition, error, has_ours), expected);
    }
}

#[test]
fn a_missing_right_fails_for_good_and_a_full_quota_invites_a_retry() {
    let mut testnet = Testnet::running(4, ORDER);
    let (folder, keys) = keygen(&testnet);
    let grant = |testnet: &Testnet, flags| {
        administer(testnet, 0, &format!("clients add {keys} {flags}")).ok();
    };
    grant(&testnet, "--read-only");
    let mut wire = Gateway::of(&mut testnet, &folder, "").connect();
    for identity in [PLAIN, (7, 0, 0)] {
        assert_eq!(wire.produce(identity, &["a"]), (TOPIC_FORBIDDEN, -1));
    }
    grant(&testnet, "--no-order --quota 1000");
    assert_eq!(wire.produce((7, 0, 0), &[&"a".repeat(1000)]), (0, 0));
    for identity in [PLAIN, (7, 0, 1)] {
        assert_eq!(wire.produce(identity, &["b"]), (NOT_ENOUGH_REPLICAS, -1));
    }
    assert_eq!(wire.fetch(0).error, TOPIC_FORBIDDEN);
}

#[test]
fn an_expired_offset_is_out_of_range_also_at_the_gateway_that_has_served_it() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "");
    let mut wire = gateway.connect();
    let large = "x".repeat(500_000);
    assert_eq!(wire.produce(PLAIN, &["a", "b"]), (0, 0));
    assert_eq!(wire.values_from(0), ["a", "b"]);
    administer(&testnet, 0, "set retention=1MiB --yes").ok();
    (0..6).for_each(|_| assert_eq!(wire.produce(PLAIN, &[&large]).0, 0));
    let oldest = eventually("it expires", || {
        Some(wire.offset_at(-2).0).filter(|it| *it > 3)
    });
    assert_eq!(gateway.connect().fetch(1).error, OUT_OF_RANGE);
    assert!(wire.offset_at(0).0 >= oldest);
}

#[test]
fn the_end_of_a_backup_leads_across_the_gap_of_a_restore_and_lost_offsets_are_out_of_range() {
    let mut old = Testnet::running(4, ORDER);
    let mut wire = Gateway::start(&mut old, "").connect();
    assert_eq!(wire.produce((7, 0, 0), &["kept"]), (0, 0));
    let decree = administer(&old, 0, "snapshot").ok().stdout.clone();
    let backup = old.dir.path().join("saved");
    let node = old.node(1);
    let backup = backup.display();
    let node = node.display();
    run(twostep(&format!(
        "backup {backup} --dir {node} --decree {decree}"
    )))
    .ok();

    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let dir = new.dir.path().display();
    let port = base_port(4);
    run(twostep(&format!(
        "restore {backup} --dir {dir} --base-port {port} --t0-ms 200"
    )))
    .ok();
    new.restart(0..4);
    let mut wire = Gateway::start(&mut new, "").connect();
    let (next, _) = wire.offset_at(-1);
    let across = wire.fetch(1);
    assert!(next > 1 << 53 && across.records.is_empty() && across.next == next);
    assert_eq!(wire.fetch(2).error, OUT_OF_RANGE);
    assert_eq!(wire.produce(PLAIN, &["new"]), (0, next));
    assert_eq!(wire.values_from(0), ["kept", "new"]);
}
