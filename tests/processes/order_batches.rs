//! Batches of appends: over HTTP, from the command line, and in proofs.

use std::fs::{self, File};

use serde_json::Value;

use crate::order::{follow, lines};
use crate::order_http::{gateway, request};
use crate::support::{Testnet, run, twostep};

pub fn batch(port: u16, key: &str, body: &str) -> (u16, Value) {
    let key = format!("idempotency-key: {key}\r\n");
    let (status, text) = request(port, "POST /order/batch", &key, body.as_bytes()).unwrap();
    (status, text.parse().unwrap())
}

pub fn lines_of(operations: &[&str]) -> String {
    let line = |one| format!("{{\"operation_base64\":\"{one}\"}}\n");
    operations.iter().map(line).collect()
}

#[test]
fn a_batch_is_appended_whole_and_once_or_not_at_all() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let clean = lines_of(&["b25l", "", "dGhyZWU="]);
    let (status, first) = batch(port, "a", &clean);
    assert_eq!(
        (status, &first["count"], &first["repeat"]),
        (200, &3.into(), &false.into())
    );
    let (_, again) = batch(
        port,
        "a",
        &format!("\u{feff}{}", clean.replace('\n', "\r\n\r\n")),
    );
    assert!(
        again["repeat"] == true
            && again["first"] == first["first"]
            && again["last"] == first["last"]
    );

    // With its 25 bytes, this operation fills a batch.
    let longest = "AAAA".repeat((262_144 - 33 - 25) / 3);
    for (key, body, status, words) in [
        ("a", lines_of(&["b25l"]), 422, "used for other bytes"),
        ("b", format!("{clean}\ntea\n"), 400, "line 5: "),
        ("b", "\r\n".to_owned(), 400, "at least one"),
        (
            "b",
            lines_of(&[""; 10_485]),
            413,
            "at most 65,536 operations",
        ),
        (
            "b",
            lines_of(&[&(longest.clone() + "AA==")]),
            413,
            "262111 bytes",
        ),
        ("b", "x".repeat(30 << 20), 413, "262111 bytes"),
    ] {
        let answer = batch(port, key, &body);
        assert!(
            answer.0 == status && answer.1["error"].as_str().unwrap().contains(words),
            "{answer:?}"
        );
    }
    let (_, stream) = request(port, "GET /order?from=oldest&until=newest", "", b"").unwrap();
    let stream: Vec<Value> = stream.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(
        Vec::from_iter(stream.iter().map(|one| &one["operation_base64"])),
        ["b25l", "", "dGhyZWU="]
    );
    assert_eq!(
        [&stream[0]["cursor"], &stream[2]["cursor"]],
        [&first["first"], &first["last"]]
    );
    assert_eq!(stream[2]["index"], stream[0]["index"].as_u64().unwrap() + 2);

    assert_eq!(batch(port, "b", &lines_of(&[&longest])).0, 200);
    assert_eq!(
        batch(port, "c", &lines_of(&[""; 10_000])).1["count"],
        10_000
    );
    assert_eq!(testnet.wait_equal(1)["operations"], 10_004);
}

#[test]
fn the_command_appends_lines_and_a_proof_lists_them() {
    let testnet = Testnet::running(4, "--state-machine null");
    let (client, path) = (testnet.client(0), testnet.dir.path());
    let append = |flags: &str, input: &str| {
        fs::write(path.join("input"), input).unwrap();
        let mut command = twostep(&format!(
            "client append --json --cluster {} {flags}",
            client.display()
        ));
        command.stdin(File::open(path.join("input")).unwrap());
        run(command)
    };
    assert_eq!(
        append("--key k", "\u{feff}tea\r\n\r\nmilk").ok().json()["count"],
        2
    );
    assert_eq!(append("--key k", "tea\nmilk\n").ok().json()["repeat"], true);
    append("--key k", "tea\n").refused("used for other bytes");
    append("", "\n").refused("no line");
    append("", &format!("a\n{}\n", "x".repeat(300_000))).refused("line 2 has more than");

    let proof = path.join("proof").display().to_string();
    testnet
        .call(&client, &format!("follow --proof {proof}"))
        .ok();
    let id = testnet.wait_status(0)["cluster"]
        .as_str()
        .unwrap()
        .to_owned();
    let listed = run(twostep(&format!("check {proof} --id {id} --list")));
    let executed = listed
        .ok()
        .stdout
        .lines()
        .filter(|line| !line.contains("NOT EXECUTED"));
    assert_eq!(
        executed
            .filter(|line| line.ends_with("tea") || line.ends_with("milk"))
            .count(),
        2,
        "{}",
        listed.stdout
    );

    let many: String = (0..25_000).map(|number| format!("{number}\n")).collect();
    let batches = lines(&append("", &many));
    assert_eq!(
        batches
            .iter()
            .map(|one| one["count"].as_u64().unwrap())
            .sum::<u64>(),
        25_000
    );
    let until = testnet.wait_equal(1)["executed"].clone();
    let followed = lines(&follow(&testnet, &format!("--from oldest --until {until}")));
    let followed = followed
        .iter()
        .map(|one| hex::decode(one["operation"].as_str().unwrap()).unwrap());
    assert!(followed.skip(2).eq(many.lines().map(str::as_bytes)));
}
