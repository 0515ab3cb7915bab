//! The start of the port, its versions and its guards.

use std::fs;
use std::io::Write;

use rustix::process::Signal;

use super::wire::{
    Body, FETCH, LIST_OFFSETS, METADATA, PLAIN, PRODUCE, Wire, produce, produce_stored,
};
use super::{Gateway, ORDER};
use crate::clients::administer;
use crate::support::{PATIENCE, Testnet, end_of, eventually, run, twostep};

const API_VERSIONS: i16 = 18;
const INVALID_RECORD: i16 = 87;

/// A request for the group `g`, or for our partition.
fn body_of(api: i16, version: i16) -> Body {
    let body = Body::default();
    let since = |first: i16| version >= first;
    let flag = |it: Body| it.raw(&[0]);
    match api {
        PRODUCE => produce(PLAIN, &["a"], 1, 20_000),
        FETCH => (flag(body.i32(-1).i32(0).i32(0).i32(999)).when(since(7), |it| it.i32(0).i32(-1)))
            .partition()
            .when(since(9), |it| it.i32(-1))
            .i64(0)
            .when(since(5), |it| it.i64(-1))
            .i32(999)
            .when(since(7), |it| it.i32(0))
            .when(since(11), |it| it.text("")),
        LIST_OFFSETS => (body.i32(-1).when(since(2), flag).partition())
            .when(since(4), |it| it.i32(-1))
            .i64(0),
        METADATA => (body.i32(2).text("order").text("other").when(since(4), flag))
            .when(since(8), |it| it.raw(&[1, 1])),
        8 => (body
            .text("g")
            .i32(-1)
            .text("")
            .when(!since(5), |it| it.i64(-1)))
        .partition()
        .i64(0)
        .when(since(6), |it| it.i32(-1))
        .i16(-1),
        9 => body.text("g").partition(),
        10 => body
            .text("g")
            .when(since(1), |it| it.raw(&[version.to_le_bytes()[0] - 1])),
        11 => (body
            .text(&format!("g{version}"))
            .i32(6000)
            .when(since(1), |it| it.i32(0)))
        .text("")
        .text("consumer")
        .i32(1)
        .text("range")
        .bytes(b""),
        12 => body.text("g").i32(1).text("nobody"),
        13 => body.text("g").text("nobody"),
        14 => body.text("g").i32(1).text("nobody").i32(0),
        15 => body
            .i32(2)
            .text("g")
            .text("g0")
            .when(since(3), |it| it.raw(&[1])),
        16 | API_VERSIONS => body,
        17 => body.text("PLAIN"),
        19 => flag(body.i32(1).text("other").i32(1).i16(1).i32(0).i32(0).i32(0)),
        22 => body.i16(-1).i32(0),
        32 => flag(body.i32(1).raw(&[2]).text("order").i32(-1)),
        36 => body.bytes(b""),
        42 => body.i32(1).text("g"),
        other => panic!("API {other} has no request here"),
    }
}

/// A batch of about this size, without a record. Each five bytes are four empty blocks, and the decoder
/// builds its tables for each of them.
fn slow_gzip(bytes: usize) -> Body {
    const GZIP: i16 = 1;
    let head = Body::default().raw(&[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff]);
    let stored = head.raw(&[0x02, 0x08, 0x20, 0x80, 0x00].repeat(bytes / 5));
    produce_stored(PLAIN, (GZIP, 1, &stored.0), 1, 0)
}

#[test]
fn each_advertised_version_gets_an_answer() {
    let mut testnet = Testnet::running(4, ORDER);
    let mut wire = Gateway::start(&mut testnet, "").connect();
    let mut answer = wire.ask(API_VERSIONS, 99, &Body::default());
    assert_eq!((answer.i16(), answer.i32()), (35, 20));
    for _ in 0..20 {
        let api = answer.i16();
        let first = answer.i16();
        let last = answer.i16();
        for version in (first..=last).filter(|it| api != PRODUCE || *it >= 3) {
            wire.ask(api, version, &body_of(api, version));
        }
    }
    assert_eq!(wire.values_from(0), ["a"; 6]);
}

#[test]
fn a_malformed_frame_ends_only_its_connection_and_a_false_length_takes_no_memory() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "--memory 32MiB");
    let claim = |length: u32| {
        let mut wire = gateway.connect();
        wire.stream
            .write_all(&Body::default().i32(length.cast_signed()).i16(0).0)
            .unwrap();
        wire
    };
    let _waiting = [16 << 20, 8 << 20, 4 << 20, 2 << 20, 1 << 20, 1 << 20].map(claim);
    assert!(claim((16 << 20) + 1).is_closed() && claim(2).is_closed());
    gateway.wait_log("its request claims 16777217 bytes");
    let many = Body::default().i32(100_000).raw(&vec![0; 200_000]);
    for (api, version, body) in [(999, 0, &many), (PRODUCE, 2, &many), (METADATA, 1, &many)] {
        let mut wire = gateway.connect();
        wire.send_batch(PLAIN, &["before"], 20_000)
            .send(api, version, body);
        assert!(wire.produced().0 == 0 && wire.is_closed());
    }
    assert_eq!(
        gateway.connect().produce(PLAIN, &[&"x".repeat(1 << 20)]),
        (0, 3)
    );
}

#[test]
fn a_request_that_stops_halfway_loses_its_memory_to_one_that_waits() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "--memory 32MiB");
    let mut stopped = gateway.connect();
    let beginning = Body::default().i32(16 << 20).raw(&[0; 9000]);
    stopped.stream.write_all(&beginning.0).unwrap();
    let value = "x".repeat(200_000);
    eventually("a batch needs that memory", || {
        assert_eq!(gateway.connect().produce(PLAIN, &[&value]).0, 0);
        gateway
            .has_logged("other requests need its memory")
            .then_some(())
    });
    assert!(stopped.is_closed());
}

#[test]
fn a_batch_that_is_slow_to_decompress_delays_no_other_connection() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "");
    let mut slow = gateway.connect();
    let mut other = gateway.connect();
    slow.send(PRODUCE, 8, &slow_gzip(100_000));
    for _ in 0..10 {
        assert_eq!(other.ask(API_VERSIONS, 0, &Body::default()).i16(), 0);
    }
    assert!(!slow.has_answer());
    assert_eq!(slow.produced().0, INVALID_RECORD);
}

#[test]
fn connections_that_are_full_leave_the_threads_for_decompressing_to_others() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "--memory 512MiB");
    // A connection holds 16 MiB, so the request after this one fills it.
    let too_large = slow_gzip((16 << 20) - 12_000);
    let _full = [(); 4].map(|()| {
        let mut wire = gateway.connect();
        wire.send_fetch(0, 300_000, 1);
        wire.send(PRODUCE, 8, &too_large)
            .send(PRODUCE, 8, &slow_gzip(20_000));
        wire
    });
    let mut other = gateway.connect();
    for _ in 0..100 {
        assert_eq!(
            other.send(PRODUCE, 8, &slow_gzip(0)).produced().0,
            INVALID_RECORD
        );
    }
}

#[test]
fn a_consumer_that_does_not_read_does_not_delay_an_orderly_stop() {
    let mut testnet = Testnet::running(4, ORDER);
    let gateway = Gateway::start(&mut testnet, "--timeout 300s");
    let mut wire = gateway.connect();
    assert_eq!(wire.produce(PLAIN, &[&"x".repeat(1 << 20)]), (0, 0));
    for _ in 0..20 {
        wire.send_fetch(0, 0, 1);
    }
    eventually("the first answer arrives", || {
        wire.has_answer().then_some(())
    });
    for _ in 0..20 {
        gateway.connect().fetch(0);
    }
    testnet.signal(gateway.process, Signal::TERM);
    assert!(
        end_of(testnet.take(gateway.process), PATIENCE)
            .status
            .success()
    );
}

#[test]
fn only_a_password_that_holds_opens_the_port() {
    let mut testnet = Testnet::running(4, ORDER);
    let file = testnet.dir.path().join("password");
    fs::write(&file, "\u{feff}two teas\r\n").unwrap();
    let gateway = Gateway::start(
        &mut testnet,
        &format!("--kafka-password-file {}", file.display()),
    );
    let show = |password: &str| -> (Wire, i16) {
        let mut wire = gateway.connect();
        assert_eq!(wire.ask(API_VERSIONS, 0, &Body::default()).i16(), 0);
        assert_eq!(wire.ask(17, 1, &Body::default().text("PLAIN")).i16(), 0);
        let token = Body::default().bytes(format!("\0anybody\0{password}").as_bytes());
        let error = wire.ask(36, 1, &token).i16();
        (wire, error)
    };
    assert!(
        gateway
            .connect()
            .send_batch(PLAIN, &["a"], 1000)
            .is_closed()
    );
    assert_eq!(
        gateway
            .connect()
            .ask(17, 1, &Body::default().text("GSSAPI"))
            .i16(),
        33
    );
    let (mut refused, error) = show("two tea");
    assert!(error == 58 && refused.is_closed());
    let (mut admitted, error) = show("two teas");
    assert_eq!((error, admitted.produce(PLAIN, &["b"])), (0, (0, 0)));
    fs::write(&file, "coffee\n").unwrap();
    assert!(admitted.is_closed());
    assert_eq!(show("coffee").1, 0);
}

#[test]
fn a_start_that_cannot_work_says_what_to_change() {
    let mut testnet = Testnet::running(4, "--order");
    let client = testnet.client(0);
    let start = |flags: &str| {
        run(twostep(&format!(
            "gateway --cluster {} {flags}",
            client.display()
        )))
    };
    let file = client.join("cluster.toml");
    let tls = format!("--kafka-tls-cert {0} --kafka-tls-key {0}", file.display());
    start("--kafka 0.0.0.0:0").refused("add --kafka-advertise HOST:PORT");
    start("--kafka 0.0.0.0:0 --kafka-advertise 0.0.0.0:1").refused("clients cannot connect");
    start("--kafka 127.0.0.1:0 --kafka-topic a/b").refused("letters, digits");
    start(&format!("--kafka 127.0.0.1:0 {tls}")).refused("expected certificates in PEM format");
    let advice = "set request_bytes_max=2097152";
    let refused = start("--kafka 127.0.0.1:0 --http 127.0.0.1:0");
    refused.refused(&format!("`twostep cluster {advice}`"));
    assert!(!refused.stdout.contains("READY"));
    administer(&testnet, 0, &format!("{advice} --yes")).ok();
    let gateway = Gateway::start(&mut testnet, "");
    gateway.wait_log("`twostep cluster set operation_bytes_max=8388608`");
    assert_eq!(gateway.connect().produce(PLAIN, &vec!["t"; 50_000]), (0, 0));
}
