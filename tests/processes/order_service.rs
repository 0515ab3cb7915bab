//! The gateway as a service: probes, the token, its start and its end.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::order_http::{append, gateway, gateway_of, request};
use crate::support::{PATIENCE, Testnet, base_port, end_of, eventually, run, twostep};

fn status(port: u16, line: &str, headers: &str) -> Option<u16> {
    request(port, line, headers, b"").map(|answer| answer.0)
}

#[test]
#[ignore = "in .ci/run"]
fn it_starts_during_an_outage_and_tells_whether_it_is_ready() {
    let mut testnet = Testnet::new(4, "--state-machine null");
    let client = testnet.client(0);
    let (_, port) = gateway_of(&mut testnet, &client, "--timeout 3s");
    let statuses = [
        "GET /healthz",
        "GET /readyz",
        "GET /openapi.json",
        "POST /order",
    ];
    assert_eq!(
        statuses.map(|line| status(port, line, "").unwrap()),
        [200, 503, 200, 503]
    );
    assert_eq!(
        status(port, "POST /order", "accept: text/event-stream\r\n"),
        Some(503)
    );
    (0..4).for_each(|node| testnet.start(node, ""));
    let becomes = |wanted| {
        eventually("readiness changes", || {
            status(port, "GET /readyz", "").filter(|it| *it == wanted)
        })
    };
    becomes(200);
    for line in [
        "POST /orders",
        "POST /order/",
        "GET /order/batch/1",
        "GET /nothing",
    ] {
        assert_eq!(status(port, line, ""), Some(404), "{line}");
    }
    eventually("an append", || {
        request(port, "POST /order", "idempotency-key: a\r\n", b"").filter(|it| it.0 == 200)
    });
    let (_, metrics) = request(port, "GET /metrics", "", b"").unwrap();
    for line in [
        "ready 1",
        r#"requests_total{route="append",status="200"} 1"#,
        "streams 0",
    ] {
        assert!(
            metrics.contains(&format!("\ntwostep_gateway_{line}\n")),
            "{line}: {metrics}"
        );
    }
    (0..4).for_each(|node| testnet.kill(node));
    becomes(503);
}

#[test]
#[ignore = "in .ci/run"]
fn gateways_and_mirrors_are_not_ready_while_the_nodes_hang() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (port, ops) = (gateway(&mut testnet).1, base_port(1));
    let mirror = format!(
        "mirror --cluster {} --dir {}/mirror --ops 127.0.0.1:{ops}",
        testnet.client(0).display(),
        testnet.dir.path().display()
    );
    testnet.adopt(twostep(&mirror).spawn().unwrap());
    let becomes = |port, wanted| {
        eventually("readiness changes", || {
            status(port, "GET /readyz", "").filter(|it| *it == wanted)
        });
    };
    becomes(port, 200);
    becomes(ops, 200);
    let stopped = Instant::now();
    (1..4).for_each(|node| testnet.signal(node, Signal::STOP));
    becomes(port, 503);
    assert!(stopped.elapsed() >= Duration::from_secs(3));
    eventually("the mirror is not ready", || {
        let (_, text) = request(ops, "GET /status", "", b"")?;
        let status: serde_json::Value = serde_json::from_str(&text).unwrap();
        let is_late = status["behind_s"].as_f64() > Some(5.0);
        assert_eq!(status["not_ready"].is_string(), is_late, "{status}");
        is_late.then_some(())
    });
    becomes(ops, 503);
    (1..4).for_each(|node| testnet.signal(node, Signal::CONT));
    becomes(port, 200);
    becomes(ops, 200);
}

#[test]
fn it_answers_what_it_has_passed_on_before_it_ends() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (process, port) = gateway(&mut testnet);
    let produce = || {
        (0..)
            .take_while(|_| request(port, "POST /order", "", b"tea").is_some_and(|it| it.0 == 200))
            .count()
    };
    let answered: usize = thread::scope(|scope| {
        let producers: Vec<_> = (0..8).map(|_| scope.spawn(produce)).collect();
        testnet.wait_until(1, "appends come", |status| {
            status["operations"].as_u64() > Some(20)
        });
        testnet.signal(process, Signal::TERM);
        producers.into_iter().map(|one| one.join().unwrap()).sum()
    });
    end_of(testnet.take(process), PATIENCE).ok();
    // What was passed on comes before this one.
    append(gateway(&mut testnet).1, "last", b"");
    assert_eq!(testnet.wait_equal(1)["operations"], answered + 1);
}

#[test]
fn gateways_and_mirrors_demand_their_token() {
    let mut testnet = Testnet::running(4, "");
    let (client, dir) = (testnet.client(0), testnet.dir.path().display().to_string());
    fs::write(format!("{dir}/token"), "\u{feff}s3cret\r\n").unwrap();
    fs::write(format!("{dir}/empty"), "\n").unwrap();
    let flag = format!("--http-token-file {dir}/token");
    let (_, port) = gateway_of(&mut testnet, &client, &flag);
    for headers in [
        "",
        "authorization: Bearer s3cre\r\n",
        "authorization: Basic s3cret\r\n",
    ] {
        let lines = [
            "POST /order",
            "POST /order/batch",
            "GET /order",
            "GET /status",
        ];
        assert_eq!(
            lines.map(|line| status(port, line, headers).unwrap()),
            [401; 4]
        );
    }
    assert_eq!(
        request(port, "POST /order", "", &vec![0; 20 << 20])
            .unwrap()
            .0,
        401
    );
    assert_eq!(testnet.wait_equal(0)["operations"], 0);
    assert_eq!(
        status(port, "POST /order", "authorization: bearer s3cret\r\n"),
        Some(200)
    );
    assert_eq!(
        ["GET /readyz", "GET /metrics"].map(|line| status(port, line, "").unwrap()),
        [200; 2]
    );
    run(twostep(&format!(
        "gateway --http 127.0.0.1:0 --http-token-file {dir}/empty"
    )))
    .refused("expected one token");

    testnet.answer("put salary 4711");
    let ops = base_port(1);
    let mirror = format!(
        "mirror --cluster {} --dir {dir}/mirror --ops 127.0.0.1:{ops} {flag}",
        client.display()
    );
    testnet.adopt(twostep(&mirror).spawn().unwrap());
    eventually("the mirror is ready", || {
        status(ops, "GET /readyz", "").filter(|it| *it == 200)
    });
    let get = format!("client get salary --mirror 127.0.0.1:{ops}");
    run(twostep(&get)).refused("401");
    assert_eq!(run(twostep(&format!("{get} {flag}"))).ok().stdout, "4711\n");
}

#[test]
fn a_client_with_few_sessions_is_not_taken_for_one_that_may_not_write() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let dir = testnet.dir.path().to_owned();
    for (name, flags, expected) in [("few", "--sessions 2", 200), ("reader", "--read-only", 403)] {
        let (folder, admin) = (dir.join(name), dir.join("admin-0").display().to_string());
        let keys = run(twostep(&format!(
            "keygen {} --cluster {admin}/cluster.toml",
            folder.display()
        )));
        run(twostep(&format!(
            "cluster clients add {} {flags} --cluster {admin}",
            keys.ok().stdout.trim()
        )))
        .ok();
        let (_, port) = gateway_of(&mut testnet, &folder, "--timeout 25s");
        let produce = || {
            assert_eq!(
                [(); 3].map(|()| status(port, "POST /order", "").unwrap()),
                [expected; 3]
            );
        };
        thread::scope(|scope| (0..12).for_each(|_| drop(scope.spawn(produce))));
    }
}

#[test]
#[ignore = "slow"]
fn it_serves_4096_connections() {
    twostep_engine::node::raise_descriptor_limit();
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let serves = |mut stream: &TcpStream| {
        let mut status = [0; 12];
        let answer = stream
            .write_all(b"GET /healthz HTTP/1.1\r\n\r\n")
            .and_then(|()| stream.read_exact(&mut status));
        answer.is_ok() && status.ends_with(b"200")
    };
    let connect = || TcpStream::connect(("127.0.0.1", port)).ok().filter(serves);
    let open: Vec<_> = (0..4096)
        .map(|_| eventually("a connection", connect))
        .collect();
    assert!(connect().is_none());
    drop(open);
    eventually("connections that ended make room", connect);
}

#[test]
#[ignore = "slow"]
fn stalled_senders_are_dropped_after_half_a_minute() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let stalled = [
        "POST /order HTTP/1.1\r\ncontent-length: 9\r\n\r\ntea",
        "GET /ord",
    ];
    let [mut sender, mut idle] = stalled.map(|request| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(2 * PATIENCE)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream
    });
    let mut answer = String::new();
    sender.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
    idle.read_to_end(&mut Vec::new()).unwrap();
}
