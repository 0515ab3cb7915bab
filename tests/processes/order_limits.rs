//! The limits of a gateway hold together: connections, calls, streams, sizes and memory.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::Value;
use twostep_engine::node::raise_descriptor_limit;
use twostep_engine::{Client, ClientFolder, SessionPool};

use crate::order_batches::lines_of;
use crate::order_http::{append, gateway_of, open, request};
use crate::recipes::block_on;
use crate::support::{PATIENCE, Testnet};

const MIB: usize = 1 << 20;
const OPERATION_BYTES_MAX: usize = 262_127;

pub fn sessions(testnet: &Testnet) -> SessionPool {
    let folder = ClientFolder::load(&testnet.client(0)).unwrap();
    let client = block_on(Client::connect(folder.options().unwrap())).unwrap();
    SessionPool::new(client, 4 * PATIENCE)
}

fn gateway_with(testnet: &mut Testnet, memory: usize) -> (usize, u16) {
    let client = testnet.client(0);
    gateway_of(
        testnet,
        &client,
        &format!("--memory {memory} --timeout 30s"),
    )
}

/// A connection that stays open between its requests.
struct Pooled(BufReader<TcpStream>);

impl Pooled {
    fn new(port: u16) -> Pooled {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Pooled(BufReader::new(stream))
    }

    fn send(&mut self, line: &str, body: &[u8]) -> &mut Pooled {
        let head = format!("{line} HTTP/1.1\r\ncontent-length: {}\r\n\r\n", body.len());
        let request = [head.as_bytes(), body].concat();
        self.0.get_mut().write_all(&request).unwrap();
        self
    }

    /// Returns the head of the answer, and its body.
    #[track_caller]
    fn expect(&mut self, status: &str) -> (Vec<String>, String) {
        let lines = self.0.by_ref().lines().map(Result::unwrap);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let length = head
            .iter()
            .find_map(|it| it.strip_prefix("content-length: "));
        let body = self.0.by_ref().take(length.unwrap().parse().unwrap());
        let body = std::io::read_to_string(body).unwrap();
        assert!(head[0].contains(status), "{head:?} {body}");
        (head, body)
    }

    fn resident_bytes(&mut self) -> f64 {
        let (_, text) = self.send("GET /metrics", b"").expect("200");
        let name = "twostep_gateway_resident_memory_bytes ";
        let bytes = text.lines().find_map(|line| line.strip_prefix(name));
        bytes.unwrap().parse().unwrap()
    }
}

fn stream(port: u16, query: &str, headers: &str) -> BufReader<TcpStream> {
    let (status, stream) = open(port, &format!("GET /order?{query}"), headers, b"").unwrap();
    assert_eq!(status, 200);
    stream
        .get_ref()
        .set_read_timeout(Some(4 * PATIENCE))
        .unwrap();
    stream
}

/// The Base64 of each operation. Any other line fails.
fn operations(stream: impl BufRead) -> impl Iterator<Item = String> {
    stream.lines().map(Result::unwrap).map(|line| {
        let split = line.split_once(r#""operation_base64":""#);
        let operation = split.and_then(|(_, rest)| rest.strip_suffix("\"}"));
        operation
            .unwrap_or_else(|| panic!("{line:.200}"))
            .to_owned()
    })
}

/// An operation of nearly this length, and its Base64. Its period divides no slice.
fn long_operation(bytes: usize) -> (Vec<u8>, String) {
    let count = bytes / 15;
    (
        b"one tea, or two".repeat(count),
        "b25lIHRlYSwgb3IgdHdv".repeat(count),
    )
}

struct Limits {
    memory: usize,
    connections: usize,
    calls: usize,
    streams: usize,
    /// Each has 10,000 empty operations. Four fill a decree.
    full_batches: usize,
}

/// Each has sent more than a read takes, and the first ones as much as a full batch.
fn used_connections(port: u16, count: usize) -> Vec<Pooled> {
    let mut all = Vec::<Pooled>::new();
    for number in 1..=count {
        // The gateway reads all of it, and the cluster gets nothing.
        let malformed = vec![0xff; if number < 500 { 350_000 } else { 40_000 }];
        let one = all.push_mut(Pooled::new(port));
        one.send("POST /order/batch", &malformed).expect("400");
        // The gateway closes a connection that is idle for 30 s.
        if (count - number).is_multiple_of(1500) {
            for one in &mut all {
                one.send("GET /healthz", b"");
            }
            for one in &mut all {
                one.expect("200");
            }
        }
    }
    all
}

/// Returns by how many bytes the gateway has grown.
fn reach_at_once(limits: &Limits) -> f64 {
    let mut testnet = Testnet::running(4, "--order");
    let (pool, empty) = (sessions(&testnet), vec![b""; 10_000]);
    let batches = (0..limits.full_batches).map(|_| pool.append_batch(&empty, None));
    assert!(block_on(join_all(batches)).iter().all(Result::is_ok));
    let (_, port) = gateway_with(&mut testnet, limits.memory);
    let before = Pooled::new(port).resident_bytes();

    let mut pooled = used_connections(port, limits.connections - limits.streams);
    let count = 10_000 * limits.full_batches + limits.calls + 481;
    let query = format!("from=1&details=1&limit={count}");
    let mut stalled = thread::scope(|scope| {
        let opening = (0..limits.streams).map(|_| scope.spawn(|| stream(port, &query, "")));
        Vec::from_iter(
            Vec::from_iter(opening)
                .into_iter()
                .map(|one| one.join().unwrap()),
        )
    });
    let reader = stalled.pop().unwrap();
    let reader = thread::spawn(|| operations(reader).count());

    for one in &mut pooled[..limits.calls] {
        one.send("POST /order", b"tea");
    }
    for one in &mut pooled[..limits.calls] {
        one.expect("200");
    }
    let full = lines_of(&[&"AAAA".repeat(170)[..]; 480]);
    let first = &mut pooled[0];
    first
        .send("POST /order/batch", full.as_bytes())
        .expect("200");
    first
        .send("POST /order", &vec![7; OPERATION_BYTES_MAX])
        .expect("200");
    let mut most = first.resident_bytes();
    while !reader.is_finished() {
        thread::sleep(Duration::from_millis(50));
        most = most.max(first.resident_bytes());
    }
    assert_eq!(reader.join().unwrap(), count);
    most - before
}

#[test]
fn idle_connections_and_stalled_readers_leave_room_for_appends_and_streams() {
    reach_at_once(&Limits {
        memory: 4 * MIB,
        connections: 64,
        calls: 32,
        streams: 3,
        full_batches: 1,
    });
}

#[test]
#[ignore = "slow"]
fn all_stated_limits_hold_at_once() {
    raise_descriptor_limit();
    let memory = 128 * MIB;
    let grown = reach_at_once(&Limits {
        memory,
        connections: 4096,
        calls: 1024,
        streams: 64,
        full_batches: 8,
    });
    println!("it grew by {grown} bytes");
    assert!(grown < 4.0 * memory as f64);
}

#[test]
fn a_long_line_is_whole_in_each_format_and_a_long_head_leaves_no_buffer() {
    let mut testnet = Testnet::running(4, "--order");
    let (_, port) = gateway_with(&mut testnet, 4 * MIB);
    let events = stream(port, "limit=1", "accept: text/event-stream\r\n");
    let (bytes, text) = long_operation(540_000);
    block_on(sessions(&testnet).call(&bytes)).unwrap();
    let (_, line) = request(port, "GET /order?from=1&limit=1", "", b"").unwrap();
    let one: Value = line.parse().unwrap();
    assert!(one["operation_base64"] == text);
    let event = format!(
        "\n\nid: {}\ndata: {line}\n",
        one["cursor"].as_str().unwrap()
    );
    assert!(std::io::read_to_string(events).unwrap().contains(&event));
    let (_, page) = request(port, "GET /order/page", "", b"").unwrap();
    assert!(page.parse::<Value>().unwrap()["operations"][0] == one);

    let long = format!("GET /healthz?{}", "a".repeat(65_000));
    let (head, _) = Pooled::new(port).send(&long, b"").expect("200");
    assert!(head.iter().any(|it| it == "connection: close"), "{head:?}");
}

#[test]
#[ignore = "slow"]
fn readers_that_stall_within_a_line_take_turns_and_get_all_of_it() {
    let mut testnet = Testnet::running(4, "--order");
    let (bytes, text) = long_operation(6 * MIB);
    let decree = block_on(sessions(&testnet).call(&bytes)).unwrap().decree;
    let (process, port) = gateway_with(&mut testnet, 1);
    // Each needs all memory, so the second begins only when the first has given it up.
    let [first, second] = [(); 2].map(|()| {
        let mut one = stream(port, &format!("from={decree}"), "");
        assert!(!one.fill_buf().unwrap().is_empty());
        one
    });
    append(port, "a", b"tea");
    assert!(operations(first).take(2).eq([&text, "dGVh"]));
    testnet.signal(process, Signal::TERM);
    let rest = std::io::read_to_string(second).unwrap();
    assert!(operations(rest.as_bytes()).next() == Some(text));
    assert!(rest.lines().last().unwrap().contains("this gateway ends"));
}

#[test]
#[ignore = "slow"]
fn the_largest_operation_and_the_fullest_decree_flow_with_the_least_memory() {
    let mut testnet = Testnet::running(4, "--order");
    let (pool, empty) = (sessions(&testnet), vec![b""; 10_000]);
    let batches = (0..8).map(|_| pool.append_batch(&empty, None));
    assert!(block_on(join_all(batches)).iter().all(Result::is_ok));
    let (bytes, text) = long_operation(128 * MIB);
    block_on(pool.call(&bytes)).unwrap();
    let (_, port) = gateway_with(&mut testnet, 1);
    let all = operations(stream(port, "from=oldest&until=newest", ""));
    assert!(all.eq(std::iter::repeat_n("", 80_000).chain([&text[..]])));
}
