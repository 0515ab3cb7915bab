//! Reading the order while only f+1 learners run.

use std::io::BufRead;

use serde_json::Value;

use crate::clients::administer;
use crate::order::{Running, executed, follow, lines};
use crate::order_http::{append, gateway, gateway_of, open, request};
use crate::support::{Testnet, eventually};

#[test]
fn survivors_serve_the_order_and_claim_nothing_about_its_end() {
    let mut testnet = Testnet::running(4, "--state-machine null --window 16 --checkpoint-every 8");
    // The client's directory does not know this epoch.
    administer(&testnet, 0, "set sessions_per_client_max=100 --yes").ok();
    let admin = testnet.dir.path().join("admin-0");
    let (_, port) = gateway_of(&mut testnet, &admin, "--timeout 3s");
    let places = Vec::from_iter((0..21).map(|key| append(port, &key.to_string(), b"tea")));
    let (first, last) = (places[0]["cursor"].as_str().unwrap(), &places[20]["decree"]);
    let newest = executed(&testnet, 1);
    testnet.wait_learners_equal();
    (0..2).for_each(|node| testnet.kill(node));

    for (from, count) in [("oldest", 21), ("1", 21), (first, 20)] {
        let read = follow(&testnet, &format!("--from {from} --until {last}"));
        assert_eq!(lines(&read).len(), count, "{from}");
    }
    let beyond = format!("GET /order?from={}", newest + 100);
    assert_eq!(request(port, &beyond, "", b"").unwrap().0, 503);
    let proof = testnet.dir.path().join("proof");
    let prove = format!(
        "follow --proof {} --until {}",
        proof.display(),
        places[1]["decree"]
    );
    testnet.call(&testnet.client(0), &prove).ok();

    for node in 2..4 {
        testnet.kill(node);
        testnet.start(node, "");
    }
    let (_, port) = gateway(&mut testnet);
    let stream = |query: &str| {
        let line = format!("GET /order?from={first}&progress=1{query}");
        let (_, events) = open(port, &line, "accept: text/event-stream\r\n", b"").unwrap();
        let lines = events.lines().map(Result::unwrap);
        lines.filter_map(|line| line.strip_prefix("data: ")?.parse::<Value>().ok())
    };
    let all = Vec::from_iter(stream("&limit=20"));
    assert_eq!(
        all.iter()
            .filter(|one| one["operation_base64"] == "dGVh")
            .count(),
        20,
        "{all:?}"
    );
    assert!(all.iter().all(|one| one["caught_up"] != true), "{all:?}");
    let mirror = Running::start(&testnet);
    eventually("a new mirror has the order", || {
        (mirror.get("/digest")?["decree"].as_u64() >= last.as_u64()).then_some(())
    });

    let mut waiting = stream("");
    (0..2).for_each(|node| testnet.start(node, ""));
    assert!(waiting.any(|one| one["caught_up"] == true));
}
