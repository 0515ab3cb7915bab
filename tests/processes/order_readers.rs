//! A gateway keeps its slow readers until another caller needs their room.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::Value;
use twostep_engine::__private::producers::Names;

use crate::order_http::{append, gateway, gateway_of, open, request};
use crate::order_limits::sessions;
use crate::recipes::block_on;
use crate::support::{PATIENCE, Testnet, base_port, end_of, eventually, twostep};

/// The manual calls a reader stalled after 30 s.
const LONG_PAUSE: Duration = Duration::from_secs(40);
/// Together they exceed the kernel's buffers.
const OPERATIONS: usize = 60;

fn fill_order(port: u16) {
    (0..OPERATIONS).for_each(|key| drop(append(port, &key.to_string(), &vec![7; 250_000])));
}

fn send(port: u16, requests: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(requests).unwrap();
    stream
}

fn is_reset(mut stream: impl Read) -> bool {
    let read = stream.read_to_end(&mut Vec::new());
    read.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

/// Ends the gateway, and returns the lines of its log about evictions.
fn evictions(testnet: &mut Testnet, process: usize) -> Vec<String> {
    testnet.signal(process, Signal::TERM);
    let log = end_of(testnet.take(process), 3 * PATIENCE).stderr;
    let lines = log.lines().filter(|line| line.contains("evicted"));
    lines.map(str::to_owned).collect()
}

#[test]
#[ignore = "slow"]
fn only_the_longest_stalled_reader_loses_its_stream_and_only_to_another_caller() {
    let mut testnet = Testnet::running(4, "--order");
    let (process, port) = gateway(&mut testnet);
    fill_order(port);
    let stream = |query: &str| open(port, &format!("GET /order?{query}"), "", b"").unwrap();
    let idle: Vec<_> = (0..62).map(|_| stream("from=newest")).collect();
    let [mut second, first] = [(); 2].map(|()| stream("from=1&until=newest").1);
    sleep(Duration::from_secs(5));
    assert_eq!(stream("").0, 503, "nobody is stalled yet");
    let mut begun = Vec::new();
    second
        .by_ref()
        .take(2 << 20)
        .read_to_end(&mut begun)
        .unwrap();
    sleep(LONG_PAUSE);

    let newcomer = stream("");
    assert_eq!(newcomer.0, 200);
    let address = first.get_ref().local_addr().unwrap().to_string();
    assert!(is_reset(first));
    let lines = begun.chain(second).lines().map(Result::unwrap);
    assert_eq!(lines.count(), OPERATIONS);
    drop((idle, newcomer));
    let [line] = &evictions(&mut testnet, process)[..] else {
        panic!("expected one eviction");
    };
    assert!(line.contains(&address) && line.contains("stream"), "{line}");
}

#[test]
#[ignore = "slow"]
fn a_redis_client_may_pause_unless_it_blocks_its_own_pipeline() {
    let mut testnet = Testnet::running(4, "");
    let (client, redis) = (testnet.client(0), base_port(1));
    let (process, _) = gateway_of(&mut testnet, &client, &format!("--redis 127.0.0.1:{redis}"));
    let value = "v".repeat(200_000);
    let set = format!("*3\r\n$3\r\nset\r\n$1\r\na\r\n$200000\r\n{value}\r\n");
    send(redis, set.as_bytes()).read_exact(&mut [0; 5]).unwrap();
    let gets = "get a\r\n".repeat(100);
    let paused = send(redis, format!("{gets}quit\r\n").as_bytes());

    let mut blocked = send(redis, gets.as_bytes());
    blocked.set_write_timeout(Some(4 * PATIENCE)).unwrap();
    let error = std::iter::repeat_with(|| blocked.write_all(gets.as_bytes())).find_map(Result::err);
    assert_ne!(error.unwrap().kind(), ErrorKind::WouldBlock);
    sleep(Duration::from_secs(10));
    let lines = BufReader::new(paused).lines().map(Result::unwrap);
    assert_eq!(lines.filter(|line| *line == value).count(), 100);
    assert_eq!(evictions(&mut testnet, process).len(), 1);
}

#[test]
#[ignore = "slow"]
fn stalled_redis_clients_yield_their_memory_to_a_long_pipeline() {
    let mut testnet = Testnet::running(4, "");
    let client = testnet.client(0);
    let redis = base_port(1);
    let flags = format!("--memory 32MiB --redis 127.0.0.1:{redis}");
    let (process, _) = gateway_of(&mut testnet, &client, &flags);
    let value = "v".repeat(200_000);
    let set = format!("*3\r\n$3\r\nset\r\n$1\r\na\r\n$200000\r\n{value}\r\n");
    send(redis, set.as_bytes()).read_exact(&mut [0; 5]).unwrap();
    let gets = "get a\r\n".repeat(100);
    let stalled = [(); 3].map(|()| send(redis, gets.as_bytes()));
    sleep(LONG_PAUSE);

    let pipeline = format!("{}{}quit\r\n", "get a\r\n".repeat(35), set.repeat(100));
    let lines = BufReader::new(send(redis, pipeline.as_bytes())).lines();
    assert_eq!(
        lines.map(Result::unwrap).filter(|it| *it == value).count(),
        35
    );
    let evicted = evictions(&mut testnet, process);
    assert!(!evicted.is_empty() && evicted.iter().all(|line| line.contains("memory")));
    drop(stalled);
}

#[test]
#[ignore = "slow"]
fn unread_lists_stay_within_the_budget_and_yield_it_to_a_caller_that_reads() {
    const MEMORY: usize = 16 << 20;
    const NAMES: usize = 4096;
    let mut testnet = Testnet::running(4, "--order");
    let pool = sessions(&testnet);
    let names = Vec::from_iter((0..NAMES).map(|number| format!("{number:\"<128}")));
    let opened = names.iter().map(|name| Names::of(&pool).open(name));
    assert!(block_on(join_all(opened)).iter().all(Result::is_ok));
    let (port, log) = (base_port(1), testnet.dir.path().join("gateway.log"));
    let mut command = twostep(&format!(
        "gateway --cluster {} --http 127.0.0.1:{port} --memory {MEMORY} --timeout 30s",
        testnet.client(0).display()
    ));
    testnet.adopt(command.stderr(File::create(&log).unwrap()).spawn().unwrap());
    eventually("it answers", || request(port, "PUT /order", "", b""));
    let resident_bytes = || {
        let (_, text) = request(port, "GET /metrics", "", b"").unwrap();
        let name = "twostep_gateway_resident_memory_bytes ";
        let bytes = text.lines().find_map(|line| line.strip_prefix(name));
        bytes.unwrap().parse::<f64>().unwrap()
    };
    let list = || request(port, "GET /order/producers", "", b"").unwrap();
    let before = resident_bytes();

    // The kernel's buffers take the first few lists of a connection.
    let requests = "GET /order/producers HTTP/1.1\r\n\r\n".repeat(8);
    let mut unread = Vec::from_iter((0..64).map(|_| send(port, requests.as_bytes())));
    let (mut most, until) = (before, Instant::now() + 6 * PATIENCE);
    for round in 1_u32.. {
        most = most.max(resident_bytes());
        assert!(most - before < 4.0 * MEMORY as f64, "{before} to {most}");
        if fs::read_to_string(&log)
            .unwrap()
            .contains("needs its memory")
        {
            break;
        }
        assert!(Instant::now() < until, "nobody was evicted");
        if round.is_multiple_of(10) {
            unread.push(send(port, requests.as_bytes()));
        }
        sleep(Duration::from_millis(200));
    }
    append(port, "a", &vec![7; 250_000]);

    sleep(LONG_PAUSE);
    let (_, text) = eventually("a list fits", || Some(list()).filter(|it| it.0 == 200));
    let listed: Value = text.parse().unwrap();
    assert_eq!(listed["producers"].as_array().unwrap().len(), NAMES);
}
