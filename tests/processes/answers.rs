//! No answer says "never" of an operation that ran, ran in part, or may still run.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use rustix::process::Signal;
use twostep_engine::store::key_value::transaction::{self, Action, Expiry, Step};
use twostep_engine::store::recipes::KeyRange;
use twostep_engine::{CallError, Client, ClientFolder, Seq, SessionPool};

use crate::order_http::{append, gateway, gateway_of, request};
use crate::recipes::{block_on, connect};
use crate::support::{PATIENCE, Testnet, base_port, client, eventually, run, twostep};

#[test]
fn an_encoded_body_is_refused() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (port, ops) = (gateway(&mut testnet).1, base_port(1));
    let mirror = format!(
        "mirror --cluster {} --dir {}/mirror --ops 127.0.0.1:{ops}",
        testnet.client(0).display(),
        testnet.dir.path().display()
    );
    testnet.adopt(twostep(&mirror).spawn().unwrap());
    let body = br#"{"operation_base64":""}"#;
    for (port, path) in [(port, "/order"), (port, "/order/batch"), (ops, "/query")] {
        for coding in ["gzip", "identity, br", "UTF-8\r\ncontent-encoding: X-Gzip"] {
            let header = format!("content-encoding: {coding}\r\n");
            let post = || request(port, &format!("POST {path}"), &header, body);
            assert_eq!(eventually("an answer", post).0, 415, "{path} {coding}");
        }
    }
    for (coding, status) in [
        ("gzip, chunked", " 415 "),
        ("chunked", " 200 "),
        ("identity, chunked", " 200 "),
    ] {
        let rest = format!("transfer-encoding: {coding}\r\n\r\n3\r\ntea\r\n0\r\n\r\n");
        let line = first_line(begin_post(port, &rest));
        assert!(line.contains(status), "{coding}: {line}");
    }
    for path in ["/order", "/order/batch"] {
        for value in ["Identity", "UTF-8", "é"] {
            let header = format!("content-encoding: {value}\r\n");
            let (status, text) = request(port, &format!("POST {path}"), &header, body).unwrap();
            assert_eq!(status, 200, "{path} {value}: {text}");
        }
    }
    assert_eq!(appended(port), 8);
}

#[test]
fn a_refusal_says_that_it_does_not_cover_the_key() {
    let mut testnet = Testnet::new(4, "--state-machine null");
    let folder = testnet.client(0);
    let (_, port) = gateway_of(&mut testnet, &folder, "--timeout 100ms");
    for header in ["", "idempotency-key: a\r\n"] {
        let (status, text) = request(port, "POST /order", header, b"tea").unwrap();
        assert_eq!(status, 503);
        assert_eq!(
            text.contains("earlier request"),
            !header.is_empty(),
            "{text}"
        );
    }
}

#[test]
fn a_gateway_without_memory_does_not_refuse_what_it_has_passed_on() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let folder = testnet.client(0);
    let (_, port) = gateway_of(&mut testnet, &folder, "--memory 1");
    append(port, "opens a session", b"");
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    let mut stream = begin_post(port, "idempotency-key: a\r\ncontent-length: 3\r\n\r\ntea");
    let next = format!(
        "POST /order HTTP/1.1\r\ncontent-length: 6000\r\n\r\n{:6000}",
        ""
    );
    stream.write_all(next.as_bytes()).unwrap();
    assert_eq!(first_line(stream), "");
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    append(port, "a", b"tea");
    assert_eq!(appended(port), 2);
}

#[test]
fn metrics_count_the_status_that_the_sender_got() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let folder = testnet.client(0);
    let (_, port) = gateway_of(&mut testnet, &folder, "--memory 1");
    let mut large = begin_post(port, "content-length: 9000\r\n\r\n");
    large.write_all(&[0; 6000]).unwrap();
    assert!(first_line(large).contains(" 503 "));
    let cut = begin_post(port, "content-length: 9\r\n\r\ntea");
    cut.shutdown(Shutdown::Write).unwrap();
    let answer = first_line(cut);

    let (_, metrics) = request(port, "GET /metrics", "", b"").unwrap();
    let prefix = r#"twostep_gateway_requests_total{route="append",status=""#;
    let mut counts = Vec::from_iter(metrics.lines().filter_map(|line| line.strip_prefix(prefix)));
    counts.sort_unstable();
    // The wait for the gateway's start got the 405.
    assert_eq!(counts, [r#"405"} 1"#, r#"408"} 1"#, r#"503"} 1"#]);
    assert!(answer.contains(" 408 "), "{answer}");
}

#[test]
fn a_closed_connection_ends_its_append() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    // The append waits for a new session.
    let stream = begin_post(port, "content-length: 3\r\n\r\ntea");
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(first_line(stream), "");
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    append(port, "later", b"");
    assert_eq!(appended(port), 1);
}

#[test]
fn a_pool_sends_no_call_after_its_deadline() {
    const DEADLINE: Duration = Duration::from_secs(1);
    let testnet = Testnet::running(4, "--state-machine null");
    let folder = ClientFolder::load(&testnet.client(0)).unwrap();
    let mut options = folder.options().unwrap();
    options.setup.tuning.deadline = DEADLINE;
    let pool = SessionPool::new(block_on(Client::connect(options)).unwrap(), DEADLINE);
    // The program is suspended while its session opens.
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    let mut late = Box::pin(pool.append(b"tea", Some(b"a")));
    assert_eq!((&mut late).now_or_never(), None);
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    thread::sleep(DEADLINE);
    block_on(late).unwrap_err();
    let repeat = block_on(connect(&testnet, 0).0.append(b"tea", Some(b"a")));
    assert!(!repeat.unwrap().is_repeat);

    // The time in the queue of a pool does not count.
    let mut queued = Vec::from_iter((0..=1024).map(|_| Box::pin(pool.call(b"tea"))));
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    for call in &mut queued {
        assert_eq!(call.now_or_never(), None);
    }
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    thread::sleep(DEADLINE);
    let mut last = queued.pop().unwrap();
    assert_eq!((&mut last).now_or_never(), None);
}

#[test]
fn the_repeat_of_an_executed_call_stays_unknown_in_a_dropped_session() {
    let testnet = Testnet::running(4, "--state-machine null");
    let folder = ClientFolder::load(&testnet.client(0)).unwrap();
    run(twostep(&format!(
        "cluster clients add {} --sessions 1 --cluster {}/admin-0",
        folder.identity.public(),
        testnet.dir.path().display()
    )))
    .ok();
    block_on(async {
        let client = Client::connect(folder.options().unwrap()).await.unwrap();
        let session = client.session().await.unwrap();
        session.call("pay").await.unwrap();
        let _displaces_it = client.session().await.unwrap();
        session.call("finds it dropped").await.unwrap_err();
        assert_eq!(
            session.call_again(Seq(1), "pay").await,
            Err(CallError::Stopped)
        );
    });
}

#[test]
fn an_input_that_is_appended_in_part_is_not_called_refused() {
    let testnet = Testnet::running(4, "--state-machine null");
    let (folder, input) = (testnet.client(0), testnet.dir.path().join("input"));
    for (lines, status, batches) in [(5, 65, 0), (10_001, 74, 1)] {
        fs::write(&input, "a\n".repeat(lines) + &"x".repeat(300_000) + "\n").unwrap();
        let mut command = twostep(&format!("client append --cluster {}", folder.display()));
        command.stdin(File::open(&input).unwrap());
        let ended = run(command);
        ended.refused(&format!("line {} has more than", lines + 1));
        assert_eq!(ended.stdout.lines().count(), batches);
        assert_eq!(ended.status.code(), Some(status), "{ended:?}");
    }
}

#[test]
#[ignore = "in .ci/run"]
fn keys_that_are_removed_in_part_are_not_called_unchanged() {
    let mut testnet = Testnet::running(4, "");
    let (store, folder, port) = (connect(&testnet, 0), testnet.client(0), base_port(1));
    let command = format!(
        "gateway --cluster {} --redis 127.0.0.1:{port} --timeout 3s",
        folder.display()
    );
    testnet.adopt(twostep(&command).spawn().unwrap());
    let mut fill = transaction::begin(false);
    for number in 0..transaction::steps_max(usize::MAX) {
        let key = format!("k{number}");
        Step::new(key.as_bytes(), Action::Put(b"", Expiry::Never)).encode(&mut fill);
    }
    // Nothing runs the holder of this cache, so the last key cannot be removed.
    block_on(store.put(b"kz", b"")).unwrap();
    let mut cache = store.cache(KeyRange::Key(b"kz".into()), Duration::from_secs(60));
    block_on(cache.get(b"kz")).unwrap();

    block_on(store.call(&fill)).unwrap();
    let ended = client(&folder, "3s", "del k --prefix");
    assert_eq!(block_on(store.get(b"k0")), Ok(None));

    block_on(store.call(&fill)).unwrap();
    let mut redis = eventually("it listens", || {
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    redis.write_all(b"FLUSHDB\r\n").unwrap();
    let reply = first_line(redis);
    assert_eq!(block_on(store.get(b"k0")), Ok(None));
    assert!(
        ended.status.code() == Some(74) && reply.starts_with("-ERR done in part"),
        "{ended:?} {reply}"
    );
}

/// Sends `POST /order` and what follows its first line, and waits until the gateway has read that.
fn begin_post(port: u16, rest: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let text = format!("POST /order HTTP/1.1\r\n{rest}");
    stream.write_all(text.as_bytes()).unwrap();
    // One thread serves all connections in turn.
    for _ in 0..2 {
        request(port, "GET /healthz", "", b"").unwrap();
    }
    stream
}

/// Empty if the connection ends without an answer.
fn first_line(stream: TcpStream) -> String {
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut line = String::new();
    BufReader::new(stream.take(4096))
        .read_line(&mut line)
        .unwrap();
    line
}

fn appended(port: u16) -> usize {
    let (_, stream) = request(port, "GET /order?from=oldest&until=newest", "", b"").unwrap();
    stream.lines().count()
}
