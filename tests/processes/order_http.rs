//! `/order` at the gateway.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;

use serde_json::Value;

use crate::support::{PATIENCE, Testnet, base_port, eventually, twostep};

/// HTTP/1.0 has no chunks. Returns the status, and the connection at the body.
pub fn open(
    port: u16,
    line: &str,
    headers: &str,
    body: &[u8],
) -> Option<(u16, BufReader<TcpStream>)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    let length = if headers.contains("length") {
        String::new()
    } else {
        format!("content-length: {}\r\n", body.len())
    };
    stream
        .write_all(
            &[
                format!("{line} HTTP/1.0\r\n{length}{headers}\r\n").as_bytes(),
                body,
            ]
            .concat(),
        )
        .ok()?;
    let mut answer = BufReader::new(stream);
    let head: Vec<String> = (&mut answer)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    Some((head.first()?.split(' ').nth(1)?.parse().ok()?, answer))
}

pub fn request(port: u16, line: &str, headers: &str, body: &[u8]) -> Option<(u16, String)> {
    let ((status, mut answer), mut text) = (open(port, line, headers, body)?, String::new());
    answer.read_to_string(&mut text).ok()?;
    Some((status, text))
}

/// Returns the number of its process in the testnet, and its port.
pub fn gateway(testnet: &mut Testnet) -> (usize, u16) {
    let client = testnet.client(0);
    gateway_of(testnet, &client, "")
}

pub fn gateway_of(testnet: &mut Testnet, client: &Path, flags: &str) -> (usize, u16) {
    let port = base_port(1);
    let command = format!(
        "gateway --cluster {} --http 127.0.0.1:{port} {flags}",
        client.display()
    );
    let process = testnet.adopt(twostep(&command).spawn().unwrap());
    eventually("the gateway answers", || {
        request(port, "PUT /order", "", b"")
    });
    (process, port)
}

pub fn append(port: u16, key: &str, body: &[u8]) -> Value {
    let (status, text) = request(
        port,
        "POST /order",
        &format!("idempotency-key: {key}\r\n"),
        body,
    )
    .unwrap();
    assert_eq!(status, 200, "{text}");
    text.parse().unwrap()
}

#[test]
fn a_repeat_appends_nothing_also_after_the_gateway_and_the_nodes_were_killed() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (process, port) = gateway(&mut testnet);
    let first = append(port, "a", b"one");
    testnet.kill(process);
    (0..4).for_each(|node| testnet.kill(node));
    testnet.restart(0..4);
    let (_, port) = gateway(&mut testnet);
    let (again, second) = (append(port, "\"a\"", b"one"), append(port, "b", b"\0\xff"));
    assert!(
        first["repeat"] == false && again["repeat"] == true && again["cursor"] == first["cursor"]
    );

    let (_, stream) = open(port, "GET /order?from=oldest", "", b"").unwrap();
    let mut lines = stream
        .lines()
        .map(|line| line.unwrap().parse::<Value>().unwrap());
    let third = append(port, "c", b"");
    for (place, bytes) in [(&first, "b25l"), (&second, "AP8="), (&third, "")] {
        let line = lines.next().unwrap();
        assert!(
            ["cursor", "decree", "index"]
                .iter()
                .all(|field| line[field] == place[field]),
            "{line}"
        );
        assert_eq!(line["operation_base64"], bytes);
    }
    let headers = format!(
        "accept: text/event-stream\r\nlast-event-id: {}\r\n",
        first["cursor"].as_str().unwrap()
    );
    let (_, events) = open(port, "GET /order?from=oldest", &headers, b"").unwrap();
    let event: Vec<String> = events.lines().take(3).map(Result::unwrap).collect();
    assert_eq!(
        event[0],
        format!("id: {}", second["cursor"].as_str().unwrap())
    );
    assert!(
        event[1].starts_with("data: {") && event[2].is_empty(),
        "{event:?}"
    );
}

#[test]
fn bad_requests_append_nothing_and_stalled_readers_hold_up_nobody() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let cursor = append(port, "a", b"one")["cursor"]
        .as_str()
        .unwrap()
        .to_owned();
    let beyond = format!("GET /order?from={}-99999.0", &cursor[..8]);
    for (line, headers, status, words) in [
        (
            "POST /order",
            "idempotency-key: a\r\n",
            422,
            "used for other bytes",
        ),
        (
            "POST /order",
            "idempotency-key: \r\n",
            400,
            "Idempotency-Key",
        ),
        (
            "POST /order",
            "content-length: 99999999999\r\n",
            413,
            "at most 262127 bytes",
        ),
        ("POST /order", "origin: null\r\n", 403, "web pages"),
        ("GET /order?from=-1", "", 400, "expected a cursor"),
        ("GET /order?form=1", "", 400, "`from`"),
        ("GET /order", "last-event-id: 7\r\n", 400, "Last-Event-ID"),
        ("GET /order?from=00000000-1.0", "", 409, "another cluster"),
        (&beyond, "", 409, "beyond the end"),
    ] {
        let answer = request(port, line, headers, b"").unwrap();
        assert!(
            answer.0 == status && answer.1.contains(words),
            "{line} {headers}: {answer:?}"
        );
    }
    assert_eq!(testnet.wait_equal(1)["operations"], 1);
    for (bytes, status) in [(256, 422), (257, 400)] {
        let key = format!("idempotency-key: {}\r\n", "k".repeat(bytes));
        let [_, second] =
            [b"a", b"b"].map(|body| request(port, "POST /order", &key, body).unwrap().0);
        assert_eq!(second, status);
    }

    let (_, stalled) = open(port, "GET /order?from=oldest", "", b"").unwrap();
    (0..60).for_each(|key| drop(append(port, &key.to_string(), &vec![7; 262_127])));
    assert_eq!(stalled.lines().take(61).map(Result::unwrap).count(), 61);
    let streams = std::iter::repeat_with(|| open(port, "GET /order", "", b"").unwrap());
    let streams: Vec<_> = streams.take(65).collect();
    assert_eq!((streams[0].0, streams[64].0), (200, 503));
    drop(streams);
    eventually("streams that ended make room", || {
        open(port, "GET /order", "", b"").filter(|one| one.0 == 200)
    });
}
