//! What a client and its neighbours see when many of its requests append nothing.

use serde_json::Value;

use crate::clients::{administer, keygen};
use crate::order_http::{append, gateway, gateway_of, request};
use crate::support::Testnet;

const MIB: u64 = 1 << 20;

fn counter(status: &Value, name: &str) -> u64 {
    status["counters"][name].as_u64().unwrap()
}

fn assert_no_suspicion(testnet: &Testnet) {
    for node in 0..4 {
        let status = testnet.wait_status(node);
        assert_eq!(counter(&status, "storage.wasteful_leaders"), 0);
    }
}

#[test]
fn refused_appends_are_throttled_while_commits_and_other_clients_continue() {
    let mut testnet = Testnet::running(4, "--order");
    let (reader, keys) = keygen(&testnet);
    administer(&testnet, 0, &format!("clients add {keys} --read-only")).ok();
    let (_, writing) = gateway(&mut testnet);
    let (_, flooding) = gateway_of(&mut testnet, &reader, "--timeout 1s");
    let (_, committing) = gateway_of(&mut testnet, &reader, "");
    let operation = vec![0; 250_000];
    let throttled = (0..100).find(|_| {
        let (status, text) = request(flooding, "POST /order", "", &operation).unwrap();
        assert!(matches!(status, 403 | 503 | 504), "{text}");
        text.parse::<Value>().unwrap()["reason"] == "throttled"
    });
    assert!(throttled.is_some());
    let cursor = &append(writing, "new", b"a payment")["cursor"];
    let commit = format!(r#"{{"cursor":{cursor}}}"#);
    let committed = request(committing, "PUT /order/consumers/a", "", commit.as_bytes());
    assert_eq!(committed.unwrap().0, 200);
    let leader = testnet.wait_status(0)["leader"].as_u64().unwrap();
    testnet.wait_log(usize::try_from(leader).unwrap(), "is rationed");
    assert_no_suspicion(&testnet);
}

#[test]
fn a_job_that_repeats_its_keys_orders_only_the_first_repeats() {
    let mut testnet = Testnet::running(4, "--order");
    let (_, port) = gateway(&mut testnet);
    let operation = vec![0; 250_000];
    let first = append(port, "import", &operation);
    for round in 0..100 {
        let again = append(port, "import", &operation);
        assert!(again["repeat"] == true && again["cursor"] == first["cursor"]);
        assert_eq!(append(port, &round.to_string(), b"new")["repeat"], false);
    }
    let reused = request(port, "POST /order", "idempotency-key: import\r\n", b"other");
    assert_eq!(reused.unwrap().0, 422);
    let wasted = counter(&testnet.wait_equal(1), "storage.wasted_bytes");
    assert!((MIB / 2..5 * MIB).contains(&wasted), "{wasted}");
    assert_no_suspicion(&testnet);
}
