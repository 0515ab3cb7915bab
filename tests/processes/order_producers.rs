//! Named producers at the gateway.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};
use std::{fs, thread};

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::clients::{administer, keygen};
use crate::order_http::{gateway, gateway_of, request};
use crate::support::{Testnet, eventually};

const NULL: &str = "--state-machine null";

/// The holder of the name `p`, at one gateway.
struct Holder {
    port: u16,
    generation: String,
}

impl Holder {
    #[track_caller]
    fn open(port: u16, next: u64) -> Holder {
        let opened = ask(port, "POST /p", "");
        has(&opened, &json!({"status": 200, "next": next}));
        Holder {
            port,
            generation: opened["generation"].as_str().unwrap().to_owned(),
        }
    }

    fn at(&self, port: u16) -> Holder {
        Holder {
            port,
            generation: self.generation.clone(),
        }
    }

    fn line(&self, route: &str, sequence: u64) -> String {
        format!(
            "POST /p/{route}?generation={}&sequence={sequence}",
            self.generation
        )
    }

    fn append(&self, sequence: u64, operation: &str) -> Value {
        ask(self.port, &self.line("append", sequence), operation)
    }

    fn batch(&self, sequence: u64, operations: &[&str]) -> Value {
        let line = |one| {
            format!(
                "{}\n",
                json!({"operation_base64": BASE64_STANDARD.encode(one)})
            )
        };
        ask(
            self.port,
            &self.line("batch", sequence),
            &String::from_iter(operations.iter().map(line)),
        )
    }

    /// Returns once the cluster has ordered the append, which has a gap before it. The gateway must
    /// have an idle session, and no other request.
    fn append_early(&self, testnet: &Testnet, sequence: u64) -> thread::JoinHandle<Value> {
        let (before, holder) = (decrees(testnet), self.at(self.port));
        let early = thread::spawn(move || holder.append(sequence, "early"));
        eventually("the append is ordered", || {
            (decrees(testnet) > before).then_some(())
        });
        early
    }
}

fn ask(port: u16, line: &str, body: &str) -> Value {
    ask_with(port, line, "", body)
}

/// The path in `line` is relative to `/order/producers`. The answer gets the field `status`.
fn ask_with(port: u16, line: &str, headers: &str, body: &str) -> Value {
    let line = line.replacen(' ', " /order/producers", 1);
    let (status, text) = request(port, &line, headers, body.as_bytes()).unwrap();
    let mut answer: Value = text.parse().expect(&line);
    assert!(
        status == 200 || answer["status"] == status,
        "{line}: {text}"
    );
    answer["status"] = status.into();
    answer
}

#[track_caller]
fn has(answer: &Value, fields: &Value) {
    for (field, value) in fields.as_object().unwrap() {
        assert_eq!(answer.get(field), Some(value), "{field} of {answer}");
    }
}

#[track_caller]
fn refused(answer: &Value, status: u16, words: &str) {
    let has_words = answer["error"]
        .as_str()
        .is_some_and(|error| error.contains(words));
    assert!(
        answer["status"] == status && has_words,
        "expected {status} and {words:?}: {answer}"
    );
}

fn stream(port: u16) -> Vec<Value> {
    let (_, lines) = request(port, "GET /order?from=oldest&until=newest", "", b"").unwrap();
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

fn operations(port: u16) -> Vec<String> {
    let bytes = |line: &Value| {
        BASE64_STANDARD
            .decode(line["operation_base64"].as_str().unwrap())
            .unwrap()
    };
    stream(port)
        .iter()
        .map(|line| String::from_utf8(bytes(line)).unwrap())
        .collect()
}

fn decrees(testnet: &Testnet) -> u64 {
    testnet.wait_learners_equal()["executed"].as_u64().unwrap()
}

fn gateway_with(testnet: &mut Testnet, flags: &str) -> (usize, u16) {
    let client = testnet.client(0);
    gateway_of(testnet, &client, flags)
}

#[test]
fn each_sequence_appends_once_and_a_new_holder_fences_the_old_one() {
    let mut testnet = Testnet::running(4, NULL);
    let [port, other] = [(); 2].map(|()| gateway(&mut testnet).1);
    let old = Holder::open(port, 0);
    has(
        &ask(other, "GET /p", ""),
        &json!({"name": "p", "generation": old.generation, "next": 0, "cursor": null}),
    );
    let (one, two) = (old.append(0, "a"), old.batch(1, &["b", "c"]));
    let lines = stream(port);
    let [a, b, c] = [0, 1, 2].map(|line| &lines[line]["cursor"]);
    has(
        &one,
        &json!({"cursor": a, "decree": lines[0]["decree"], "index": lines[0]["index"]}),
    );
    has(
        &one,
        &json!({"reply_base64": "", "repeat": false, "next": 1}),
    );
    has(
        &two,
        &json!({"count": 2, "first": b, "last": c, "repeat": false, "next": 3}),
    );
    let state = json!({"name": "p", "generation": old.generation, "next": 3, "cursor": c});
    has(&ask(other, "GET ", ""), &json!({"producers": [state]}));

    let old = old.at(other);
    has(
        &old.append(0, "a"),
        &json!({"cursor": a, "reply_base64": "", "repeat": true, "next": 3}),
    );
    has(
        &old.append(0, "x"),
        &json!({"status": 422, "reason": "reused", "next": 3}),
    );
    has(
        &old.append(2, "c"),
        &json!({"status": 409, "reason": "taken", "next": 3}),
    );
    (3..18).for_each(|sequence| drop(old.append(sequence, "d")));
    has(
        &old.batch(1, &["b", "c"]),
        &json!({"first": b, "last": c, "repeat": true}),
    );
    has(
        &old.append(0, "a"),
        &json!({"status": 409, "reason": "taken", "next": 18}),
    );

    let fenced = json!({"status": 412, "reason": "fenced"});
    let new = Holder::open(port, 18);
    for sequence in [17, 18, u64::MAX] {
        has(&old.append(sequence, "d"), &fenced);
    }
    let mut statuses = thread::scope(|scope| {
        let rival = scope.spawn(|| new.at(other).append(18, "e"));
        [new.append(18, "f"), rival.join().unwrap()].map(|answer| answer["status"].as_u64())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [Some(200), Some(422)]);

    has(
        &ask(other, "DELETE /p", ""),
        &json!({"status": 200, "generation": new.generation, "next": 19}),
    );
    for line in ["GET /p", "DELETE /p"] {
        has(
            &ask(port, line, ""),
            &json!({"status": 404, "reason": "absent"}),
        );
    }
    has(&ask(port, "GET ", ""), &json!({"producers": []}));
    has(&new.append(19, "x"), &fenced);
    Holder::open(port, 0);
    has(&new.append(0, "x"), &fenced);
    assert_eq!(stream(port).len(), 19);

    let (_, metrics) = request(other, "GET /metrics", "", b"").unwrap();
    for (route, status, count) in [
        ("append", 409, 2),
        ("batch", 200, 1),
        ("delete", 200, 1),
        ("read", 200, 2),
    ] {
        let line = format!("{{route=\"producer_{route}\",status=\"{status}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
}

#[test]
fn a_wait_ends_with_the_missing_append_a_fence_or_the_gateway() {
    let mut testnet = Testnet::running(4, NULL);
    let (process, port) = gateway_with(&mut testnet, "--timeout 600s");
    let other = gateway(&mut testnet).1;
    let holder = Holder::open(port, 0);
    for (sequence, through) in [(0, port), (2, other)] {
        let early = holder.append_early(&testnet, sequence + 1);
        holder.at(through).append(sequence, "late");
        has(
            &early.join().unwrap(),
            &json!({"repeat": false, "next": sequence + 2}),
        );
    }
    let early = holder.append_early(&testnet, 5);
    holder.at(other).batch(4, &["a", "b"]);
    has(
        &early.join().unwrap(),
        &json!({"reason": "taken", "next": 6}),
    );
    for change in ["POST /p", "DELETE /p"] {
        let early = Holder::open(port, 6).append_early(&testnet, 7);
        ask(other, change, "");
        has(
            &early.join().unwrap(),
            &json!({"status": 412, "reason": "fenced"}),
        );
    }
    let holder = Holder::open(port, 0);
    let early = holder.append_early(&testnet, 1);
    testnet.signal(process, Signal::TERM);
    refused(
        &early.join().unwrap(),
        503,
        "earlier request with its sequence",
    );
    holder.at(other).append(0, "c");
    assert_eq!(
        operations(other),
        ["late", "early", "late", "early", "a", "b", "c"]
    );
}

#[test]
fn an_append_takes_over_the_wait_of_a_user_who_hangs_up() {
    let mut testnet = Testnet::running(4, NULL);
    let port = gateway_with(&mut testnet, "--timeout 600s").1;
    let other = gateway(&mut testnet).1;
    let holder = Holder::open(port, 0);
    let early = holder.append_early(&testnet, 2);
    let line = holder
        .line("append", 1)
        .replacen(' ', " /order/producers", 1);
    let mut impatient = TcpStream::connect(("127.0.0.1", port)).unwrap();
    impatient
        .write_all(format!("{line} HTTP/1.0\r\ncontent-length: 0\r\n\r\n").as_bytes())
        .unwrap();
    has(&ask(port, "GET /p", ""), &json!({"next": 0}));
    drop(impatient);
    holder.at(other).batch(0, &["a", "b"]);
    has(&early.join().unwrap(), &json!({"status": 200, "next": 3}));
}

#[test]
fn a_gap_is_refused_after_the_timeout_and_its_wait_orders_nothing() {
    let mut testnet = Testnet::running(4, NULL);
    let holder = Holder::open(gateway_with(&mut testnet, "--timeout 2s").1, 0);
    let (before, began) = (decrees(&testnet), Instant::now());
    let early = holder.append_early(&testnet, 1);
    for answer in [holder.append(u64::MAX, "far"), early.join().unwrap()] {
        has(&answer, &json!({"status": 412, "reason": "gap", "next": 0}));
    }
    assert!(began.elapsed() >= Duration::from_secs(2));
    // Each append is ordered once, and the second one may open a session.
    assert!(decrees(&testnet) <= before + 3);
    holder.append(0, "a");
    assert_eq!(operations(holder.port), ["a"]);
}

#[test]
#[ignore = "in .ci/run"]
fn an_open_settles_an_append_without_an_answer() {
    let mut testnet = Testnet::running(4, NULL);
    let other = gateway(&mut testnet).1;
    let holder = Holder::open(gateway_with(&mut testnet, "--timeout 2s").1, 0);
    (2..4).for_each(|node| testnet.signal(node, Signal::STOP));
    refused(&holder.append(0, "a"), 504, "may have been executed");
    (2..4).for_each(|node| testnet.signal(node, Signal::CONT));
    let next = eventually("the name opens", || {
        ask(other, "POST /p", "")["next"].as_u64()
    });
    has(
        &holder.at(other).append(0, "a"),
        &json!({"reason": "fenced"}),
    );
    assert_eq!(stream(other).len() as u64, next);
}

#[test]
fn bad_input_names_its_cause_and_changes_nothing() {
    let mut testnet = Testnet::running(4, NULL);
    let port = gateway(&mut testnet).1;
    let holder = Holder::open(port, 0);
    let good = format!("generation={}", holder.generation);
    for name in [
        "",
        "%ff",
        "a%0Ab",
        "%00",
        "50%",
        "%zz",
        &"%C3%A9".repeat(65),
        &"n".repeat(129),
    ] {
        for method in ["GET", "POST", "DELETE"] {
            refused(&ask(port, &format!("{method} /{name}"), ""), 400, "name");
        }
        refused(
            &ask(port, &format!("POST /{name}/append?{good}&sequence=0"), ""),
            400,
            "name",
        );
    }
    for (query, words) in [
        ("sequence=0", "`generation` is missing"),
        ("G", "`sequence` is missing"),
        ("G0&sequence=0", "generation: "),
        ("generation=&sequence=0", "generation: "),
        ("G&sequence=", "sequence: "),
        ("G&sequence=-1", "sequence: "),
        ("G&sequence=%2B0", "sequence: "),
        ("G&sequence=0.0", "sequence: "),
        ("G&sequence=18446744073709551616", "sequence: "),
        ("G&sequence=0&sequence=0", "`sequence` is repeated"),
        ("G&G&sequence=0", "`generation` is repeated"),
        ("G&sequence=0&seq=0", "unknown parameter `seq`"),
    ] {
        for route in ["append", "batch"] {
            refused(
                &ask(
                    port,
                    &format!("POST /p/{route}?{}", query.replace('G', &good)),
                    "",
                ),
                400,
                words,
            );
        }
    }
    for line in ["GET ?a", "GET /p?a", "POST /p?a", "DELETE /p?a"] {
        refused(&ask(port, line, ""), 400, "unknown parameter `a`");
    }
    for line in ["POST ", "PUT /p", "GET /p/append", "GET /p/batch"] {
        refused(&ask(port, line, ""), 405, "takes");
    }
    let writes = [
        "POST /p",
        "DELETE /p",
        &holder.line("append", 0),
        &holder.line("batch", 0),
    ];
    for line in writes {
        refused(
            &ask_with(port, line, "origin: null\r\n", ""),
            403,
            "web pages",
        );
        refused(
            &ask_with(port, line, "idempotency-key: a\r\n", ""),
            400,
            "Idempotency-Key",
        );
        has(
            &ask_with(port, line, "content-encoding: gzip\r\n", ""),
            &json!({"status": 415}),
        );
    }
    refused(&ask(port, "POST /p", "tea"), 400, "no body");
    refused(&ask(port, &holder.line("batch", 0), "tea"), 400, "line 1");
    refused(&holder.batch(0, &[]), 400, "at least one");
    refused(&holder.batch(0, &vec![""; 10_485]), 413, "25 for each");
    let large = "x".repeat(262_072);
    refused(&holder.append(0, &large), 413, "262071 bytes");
    refused(&holder.batch(0, &[&large]), 413, "262096 bytes");

    let token = testnet.dir.path().join("token");
    fs::write(&token, "s3cret").unwrap();
    let guarded = gateway_with(
        &mut testnet,
        &format!("--http-token-file {}", token.display()),
    )
    .1;
    let (folder, keys) = keygen(&testnet);
    administer(&testnet, 0, &format!("clients add {keys} --read-only")).ok();
    let reader = gateway_of(&mut testnet, &folder, "").1;
    for line in writes {
        let body = if line.contains('?') {
            r#"{"operation_base64":""}"#
        } else {
            ""
        };
        has(&ask(guarded, line, body), &json!({"status": 401}));
        refused(&ask(reader, line, body), 403, "read-only");
    }
    has(&ask(guarded, "GET ", ""), &json!({"status": 401}));
    has(&ask(reader, "GET ", ""), &json!({"producers": []}));

    has(
        &holder.append(0, &large[1..]),
        &json!({"next": 1, "repeat": false}),
    );
    has(
        &holder.batch(1, &[&large[1..]]),
        &json!({"next": 2, "repeat": false}),
    );
    assert_eq!(stream(port).len(), 2);
    let longest = "n".repeat(128);
    for (encoded, name) in [("a%2Fb%20%C3%A9+%25", "a/b é+%"), (&longest, &longest)] {
        ask(port, &format!("POST /{encoded}"), "{}");
        has(
            &ask(port, &format!("GET /{encoded}"), ""),
            &json!({"name": name}),
        );
    }
}

/// Does the work for each number below `count`, for several numbers at a time.
fn in_parallel(count: u64, in_flight: usize, work: impl Fn(u64) + Sync) {
    let next = AtomicU64::new(0);
    let numbers = || {
        std::iter::repeat_with(|| next.fetch_add(1, SeqCst)).take_while(|number| *number < count)
    };
    thread::scope(|scope| {
        for _ in 0..in_flight {
            scope.spawn(|| numbers().for_each(&work));
        }
    });
}

#[test]
#[ignore = "in .ci/run"]
fn a_name_beyond_the_bound_is_refused_until_one_is_deleted() {
    let mut testnet = Testnet::running(4, NULL);
    let port = gateway(&mut testnet).1;
    in_parallel(4096, 64, |name| {
        has(
            &ask(port, &format!("POST /{name}"), ""),
            &json!({"next": 0}),
        );
    });
    has(
        &ask(port, "POST /p", ""),
        &json!({"status": 422, "reason": "too_many_names"}),
    );
    assert_eq!(
        ask(port, "GET ", "")["producers"].as_array().unwrap().len(),
        4096
    );
    for line in ["POST /7", "DELETE /7", "POST /p"] {
        has(&ask(port, line, ""), &json!({"status": 200}));
    }
}

/// Makes `count` appends with five and with sixteen in flight, through one gateway and through two.
fn check_no_inversion(count: u64) {
    let mut testnet = Testnet::running(4, NULL);
    let [port, other] = [(); 2].map(|()| gateway(&mut testnet).1);
    let mut next = 0;
    for (in_flight, odd_port) in [(5, port), (16, port), (5, other), (16, other)] {
        let even = Holder::open(port, next);
        let odd = even.at(odd_port);
        in_parallel(count, in_flight, |number| {
            let holder = if number % 2 == 0 { &even } else { &odd };
            let sequence = next + number;
            has(
                &holder.append(sequence, &sequence.to_string()),
                &json!({"repeat": false, "next": sequence + 1}),
            );
        });
        next += count;
    }
    assert_eq!(
        operations(port),
        Vec::from_iter((0..next).map(|sequence| sequence.to_string()))
    );
}

#[test]
fn appends_in_flight_keep_their_order() {
    check_no_inversion(40);
}

#[test]
#[ignore = "slow"]
fn thousands_of_appends_in_flight_keep_their_order() {
    check_no_inversion(2000);
}
