//! Groups, and the lease of their coordinator.

use std::net::TcpStream;

use rustix::process::Signal;
use twostep_engine::Cursor;

use super::wire::{Body, Fields, PLAIN, Wire};
use super::{Gateway, ORDER};
use crate::clients::administer;
use crate::order::executed;
use crate::order_http::request;
use crate::support::{Testnet, eventually, run, twostep};

const NOT_COORDINATOR: i16 = 16;
const INVALID_GROUP: i16 = 24;
const UNKNOWN_MEMBER: i16 = 25;
const NOT_EMPTY: i16 = 68;
const NOT_FOUND: i16 = 69;

/// A generation and a member's id.
type Member = (i32, String);

fn nobody() -> Member {
    (-1, String::new())
}

fn as_member(group: &str, member: &Member) -> Body {
    Body::default().text(group).i32(member.0).text(&member.1)
}

fn ask_to_join(wire: &mut Wire, wish: &[u8]) -> Fields {
    let head = Body::default()
        .text("g")
        .i32(60_000)
        .text("")
        .text("consumer");
    wire.ask(11, 0, &head.i32(1).text("range").bytes(wish))
}

fn join(wire: &mut Wire) -> Member {
    join_with(wire, b"wish")
}

/// Joins the group `g` alone, and takes its assignment.
fn join_with(wire: &mut Wire, wish: &[u8]) -> Member {
    let mut answer = ask_to_join(wire, wish);
    assert_eq!(answer.i16(), 0);
    let generation = answer.i32();
    let _protocol = answer.text();
    let leader = answer.text();
    let member = (generation, leader);
    let mut answer = wire.ask(
        14,
        0,
        &as_member("g", &member).i32(1).text(&member.1).bytes(b"all"),
    );
    assert_eq!((answer.i16(), answer.bytes()), (0, b"all".to_vec()));
    member
}

fn send_commit<'a>(wire: &'a mut Wire, group: &str, member: &Member, offset: i64) -> &'a mut Wire {
    wire.send(
        8,
        2,
        &as_member(group, member)
            .i64(-1)
            .partition()
            .i64(offset)
            .text("note"),
    )
}

fn commit(wire: &mut Wire, group: &str, member: &Member, offset: i64) -> i16 {
    send_commit(wire, group, member, offset)
        .answer()
        .partition()
        .i16()
}

fn committed(wire: &mut Wire) -> (i64, String) {
    let mut answer = wire.ask(9, 1, &Body::default().text("g").partition());
    (answer.partition().i64(), answer.text())
}

fn delete(wire: &mut Wire) -> i16 {
    let mut answer = wire.ask(42, 0, &Body::default().i32(1).text("g"));
    assert_eq!(answer.skip(4 + 4).text(), "g");
    answer.i16()
}

#[test]
fn a_group_is_a_named_consumer_that_may_stand_at_any_offset() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "");
    let mut wire = gateway.connect();
    wire.produce(PLAIN, &["a", "b", "c"]);
    let listed = || {
        let (_, text) = request(gateway.http, "GET /order/consumers", "", b"").unwrap();
        let all: serde_json::Value = text.parse().unwrap();
        (
            all["consumers"][0]["name"].clone(),
            all["consumers"][0]["lag_operations"].as_u64(),
        )
    };
    assert_eq!((committed(&mut wire).0, delete(&mut wire)), (-1, NOT_FOUND));
    for (offset, lag) in [(2, 1), (1 << 40, 0), (0, 3)] {
        assert_eq!(commit(&mut wire, "g", &nobody(), offset), 0);
        assert_eq!(committed(&mut wire), (offset, "note".to_owned()));
        assert_eq!(listed(), ("g".into(), Some(lag)));
    }
    assert_eq!(
        commit(&mut wire, &"g".repeat(129), &nobody(), 0),
        INVALID_GROUP
    );
    let member = join(&mut wire);
    assert_eq!(commit(&mut wire, "g", &nobody(), 1), UNKNOWN_MEMBER);
    assert_eq!(
        (commit(&mut wire, "g", &member, 1), delete(&mut wire)),
        (0, NOT_EMPTY)
    );
    assert_eq!(
        wire.ask(13, 0, &Body::default().text("g").text(&member.1))
            .i16(),
        0
    );
    assert_eq!((delete(&mut wire), committed(&mut wire).0), (0, -1));
    assert!(listed().0.is_null());
}

#[test]
fn a_group_at_the_earliest_offset_holds_it_after_decrees_without_operations_have_expired() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "");
    let get = |route: &str| -> serde_json::Value {
        let (_, text) = request(gateway.http, &format!("GET {route}"), "", b"").unwrap();
        text.parse().unwrap()
    };
    let mut wire = gateway.connect();
    let large = "x".repeat(1 << 20);
    assert_eq!(wire.produce((7, 0, 0), &[&large]), (0, 0));
    wire.values_from(0);
    let appended = executed(&testnet, 0);
    // Repeats fill decrees, and have no operations.
    (0..10).for_each(|_| assert_eq!(wire.produce((7, 0, 0), &[&large]), (0, 0)));
    administer(&testnet, 0, "set retention=1s --yes").ok();
    eventually("some repeats expire", || {
        let oldest: Cursor = get("/order/end")["oldest"].as_str()?.parse().unwrap();
        (oldest.decree.0 > appended).then_some(())
    });
    assert_eq!(commit(&mut wire, "g", &nobody(), 1), 0);
    assert_eq!(wire.produce(PLAIN, &["held"]), (0, 1));
    eventually("only the group keeps that record", || {
        (get("/order/consumers")["consumers"][0]["held_bytes"].as_u64() > Some(0)).then_some(())
    });
    assert_eq!(commit(&mut wire, "g", &nobody(), 1), 0);
    assert_eq!(get("/order/consumers")["consumers"][0]["is_overrun"], false);
    assert_eq!(commit(&mut wire, "g", &nobody(), 0), 0);
    assert_eq!(get("/order/consumers")["consumers"][0]["is_overrun"], true);
}

#[test]
fn a_group_commits_in_the_expired_records_that_the_options_of_the_nodes_keep() {
    let mut testnet = Testnet::running(4, &format!("{ORDER} --order-bytes 0"));
    administer(&testnet, 0, "set retention=1s --yes").ok();
    let gateway = Gateway::start(&mut testnet, "");
    let mut wire = gateway.connect();
    eventually("the second record expires", || {
        assert_eq!(wire.produce(PLAIN, &["a"]).0, 0);
        let (_, text) = request(gateway.http, "GET /order/end?details=1", "", b"").unwrap();
        let ends: serde_json::Value = text.parse().unwrap();
        (ends["oldest_offset"].as_str()?.parse::<u64>().unwrap() > 2).then_some(())
    });
    assert_eq!(wire.fetch(0).error, 0);
    assert_eq!(commit(&mut wire, "g", &nobody(), 1), 0);
    assert_eq!(committed(&mut wire).0, 1);
}

#[test]
fn the_name_of_another_consumer_fails_before_a_member_joins() {
    let mut testnet = Testnet::running(4, ORDER);
    let client = testnet.client(0);
    run(twostep(&format!(
        "consumers set g oldest --cluster {}",
        client.display()
    )))
    .ok();
    let gateway = Gateway::start(&mut testnet, "");
    assert_eq!(
        ask_to_join(&mut gateway.connect(), b"").i16(),
        INVALID_GROUP
    );
    gateway.wait_log("choose another group.id");
}

#[test]
fn large_answers_do_not_pile_up_while_they_wait_for_memory() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "--memory 64MiB --timeout 300s");
    let mut member = gateway.connect();
    join_with(&mut member, &vec![0; 6 << 20]);
    let _unread = Vec::from_iter((0..20).map(|_| {
        let mut wire = gateway.connect();
        wire.send(15, 0, &Body::default().i32(1).text("g"));
        wire
    }));
    gateway.wait_log("memory for clients is used up");
}

#[test]
fn an_orderly_stop_answers_the_commit_in_flight() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "--timeout 30s");
    let mut wire = gateway.connect();
    wire.produce(PLAIN, &["a", "b"]);
    wire.values_from(0);
    assert_eq!(commit(&mut wire, "g", &nobody(), 1), 0);
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    send_commit(&mut wire, "g", &nobody(), 2);
    gateway.connect().brokers();
    testnet.signal(gateway.process, Signal::TERM);
    eventually("it stops listening", || {
        TcpStream::connect(("127.0.0.1", gateway.port)).err()
    });
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    assert_eq!(wire.answer().partition().i16(), 0);
}

#[test]
fn waiting_commits_merge_into_the_newest_and_none_outlives_its_connection() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "");
    let mut wire = gateway.connect();
    wire.produce(PLAIN, &["x"; 200]);
    wire.values_from(0);
    let before = executed(&testnet, 0);
    for offset in 1..=200 {
        send_commit(&mut wire, "g", &nobody(), offset);
    }
    (0..200).for_each(|_| assert_eq!(wire.answer().partition().i16(), 0));
    assert_eq!(committed(&mut wire).0, 200);
    assert!(executed(&testnet, 0) < before + 100);

    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    let mut abandoned = gateway.connect();
    for (group, offset) in [("other", 1), ("g", 5)] {
        send_commit(&mut abandoned, group, &nobody(), offset);
    }
    assert!(abandoned.hang_up().is_closed());
    send_commit(&mut wire, "g", &nobody(), 9);
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    assert_eq!(wire.answer().partition().i16(), 0);
    assert_eq!(committed(&mut wire).0, 9);
}

#[test]
fn a_coordinator_that_was_frozen_beyond_its_lease_moves_nothing_and_an_orderly_stop_hands_over() {
    let mut testnet = Testnet::running(4, ORDER);
    let [first, second] = [0, 1].map(|_| Gateway::start(&mut testnet, ""));
    let mut old = first.connect();
    let mut new = second.connect();
    let mut both = vec![first.port, second.port];
    both.sort_unstable();
    assert_eq!(new.brokers(), (both, first.port));
    assert_eq!(commit(&mut new, "g", &nobody(), 0), NOT_COORDINATOR);
    let frozen = join(&mut old);
    assert_eq!(commit(&mut old, "g", &frozen, 0), 0);

    testnet.signal(first.process, Signal::STOP);
    send_commit(&mut old, "g", &frozen, 1);
    eventually("the lease lapses", || {
        (new.brokers() == (vec![second.port], second.port)).then_some(())
    });
    let member = join(&mut new);
    assert_eq!(commit(&mut new, "g", &member, 2), 0);
    testnet.signal(first.process, Signal::CONT);
    assert_eq!(old.answer().partition().i16(), NOT_COORDINATOR);
    assert_eq!(committed(&mut old).0, 2);

    testnet.signal(second.process, Signal::TERM);
    assert!(testnet.take(second.process).wait().unwrap().success());
    first.wait_log("no longer coordinates");
    eventually("it takes over", || {
        (commit(&mut old, "g", &nobody(), 3) == 0).then_some(())
    });
    assert_eq!(commit(&mut old, "g", &frozen, 1), UNKNOWN_MEMBER);
}
