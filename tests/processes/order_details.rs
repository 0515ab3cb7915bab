//! What a replica needs of `/order`: details, pages, a start by time, and the end of the order.

use std::collections::BTreeSet;
use std::io::BufRead;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::clients::administer;
use crate::order_batches::{batch, lines_of};
use crate::order_http::{append, gateway, open, request};
use crate::order_limits::sessions;
use crate::recipes::block_on;
use crate::support::{Testnet, eventually};

fn ask(port: u16, line: &str, body: &str) -> Value {
    let headers = "content-type: application/json\r\n";
    let (_, text) = request(port, line, headers, body.as_bytes()).unwrap();
    text.parse().unwrap()
}

fn page(port: u16, query: &str) -> Value {
    ask(port, &format!("GET /order/page?{query}"), "")
}

fn stream(port: u16, query: &str) -> impl Iterator<Item = Value> + use<> {
    let line = format!("GET /order?{query}");
    let (_, stream) = open(port, &line, "accept: application/json\r\n", b"").unwrap();
    stream.lines().map(|line| line.unwrap().parse().unwrap())
}

fn from_time(ns: u64) -> String {
    let time = humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(ns));
    format!("from={time}").replace('Z', "+00:00")
}

#[test]
fn details_are_the_same_in_the_tail_in_history_and_in_pages() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (_, port) = gateway(&mut testnet);
    let (current, plain) = (stream(port, "details=1&limit=17"), stream(port, "limit=17"));
    let name = "POST /order/producers/a%22%5C%C3%A9";
    let opened = ask(port, name, "");
    let generation = opened["generation"].as_str().unwrap();
    let document = json!({"operations": vec![json!({"operation_base64": "YQ=="}); 2]});
    for (route, sequence, body) in [
        ("batch", 0, format!("{document:#}")),
        ("batch", 0, lines_of(&["YQ=="; 2])),
        ("append", 2, "b".to_owned()),
    ] {
        let line = format!("{name}/{route}?generation={generation}&sequence={sequence}");
        assert!(ask(port, &line, &body)["error"].is_null());
    }
    assert_eq!(batch(port, "a", &document.to_string()).1["count"], 2);
    // These share decrees. The last ones are repeats.
    let pool = sessions(&testnet);
    let keys = [b"1", b"2", b"3", b"4", b"1", b"2"];
    let batches = keys.map(|key| pool.append_batch(&[b"x"; 3], Some(key)));
    assert!(block_on(join_all(batches)).iter().all(Result::is_ok));

    let all = Vec::from_iter(current);
    assert_eq!(all.len(), 17);
    for (at, (one, plain)) in all.iter().zip(plain).enumerate() {
        let mut expected = plain;
        assert_eq!(expected.as_object().unwrap().len(), 6);
        expected["ends_batch"] = [1, 2, 4, 7, 10, 13, 16].contains(&at).into();
        expected["offset"] = at.to_string().into();
        let next = all.get(at + 1);
        expected["ends_decree"] = next.is_none_or(|it| it["decree"] != one["decree"]).into();
        if at < 3 {
            expected["producer"] = "a\"\\é".into();
            expected["sequence"] = at.into();
        }
        assert_eq!(*one, expected);
    }
    let (_, port) = gateway(&mut testnet);
    assert_eq!(page(port, "details=1&until=9999")["operations"], json!(all));
    let mut from = "oldest".to_owned();
    for some in all.chunks(3) {
        let page = page(port, &format!("details=1&limit=3&from={from}"));
        assert_eq!(page["operations"], json!(some));
        assert_eq!(page["caught_up"], some.len() < 3);
        from = page["cursor"].as_str().unwrap().to_owned();
    }
    assert_eq!(page(port, &format!("from={from}"))["operations"], json!([]));
    for query in ["details=yes", "progress=1", "from=2026-12-24"] {
        assert_eq!(page(port, query)["status"], 400, "{query}");
    }
}

#[test]
fn a_java_client_from_the_description_of_0_4_0_gets_no_later_field() {
    let mut testnet = Testnet::running(4, "--order");
    let (_, port) = gateway(&mut testnet);
    let ask_old = |line: &str, body: &str| -> Value {
        let agent = "user-agent: OpenAPI-Generator/0.4.0/java\r\n";
        let (status, text) = request(port, line, agent, body.as_bytes()).unwrap();
        assert_eq!(status, 200, "{line}: {text}");
        text.parse().unwrap()
    };
    let has_only = |answer: &Value, names: &str| {
        let found = answer.as_object().unwrap().keys().map(String::as_str);
        assert_eq!(BTreeSet::from_iter(found), names.split(' ').collect());
    };
    let record = r#"{"key_base64":"aw==","is_null":true,"operation_base64":"","record_headers":[{"name":"h","value_base64":null}]}"#;
    let single = "decree index cursor reply_base64 repeat";
    let batch = "count first last repeat";
    let name = "POST /order/producers/till";
    let opened = ask_old(name, "");
    let generation = opened["generation"].as_str().unwrap();
    for (route, sequence, fields) in [("batch", 0, batch), ("append", 1, single)] {
        let query = format!("generation={generation}&sequence={sequence}&mark_base64=bQ");
        let answer = ask_old(&format!("{name}/{route}?{query}"), record);
        has_only(&answer, &format!("{fields} next"));
    }
    has_only(&ask_old(name, ""), "generation next");
    assert_eq!(ask(port, name, "")["mark_base64"], "bQ==");
    has_only(&ask_old("POST /order", "a"), single);
    has_only(&ask_old("POST /order/batch", record), batch);

    let plain = "cursor decree index client time_ns operation_base64";
    has_only(&ask_old("GET /order/page", "")["operations"][0], plain);
    has_only(
        &ask_old("GET /order/page?details=1", "")["operations"][0],
        &format!("{plain} ends_batch ends_decree producer sequence"),
    );
    ask_old("PUT /order/consumers/billing", r#"{"cursor":"offset:1"}"#);
    has_only(
        &ask_old("GET /order/consumers", "")["consumers"][0],
        "client name cursor lag_decrees lag_seconds held_bytes is_overrun is_diverged digest digest_cursor",
    );
}

/// Otherwise a generated client for Java would throw at a field of a later release.
#[test]
fn the_description_allows_further_fields_wherever_it_does_not_forbid_them() {
    fn undecided<'a>(name: &'a str, schema: &'a Value) -> Vec<&'a str> {
        let is_undecided =
            schema["type"] == "object" && schema.get("additionalProperties").is_none();
        let inner = schema.as_object().into_iter().flatten();
        let inner = inner.flat_map(|(name, value)| undecided(name, value));
        inner.chain(is_undecided.then_some(name)).collect()
    }
    let description = include_str!("../../adapters/src/order/openapi.json");
    let description: Value = description.parse().unwrap();
    let only_in_requests = ["Batch", "BatchOperation"];
    assert_eq!(undecided("", &description), only_in_requests);
}

#[test]
fn a_start_by_time_omits_nothing_or_fails() {
    let mut testnet = Testnet::running(4, "--order --window 16 --checkpoint-every 8");
    let (_, port) = gateway(&mut testnet);
    let fill = |keys: std::ops::Range<u32>| {
        keys.for_each(|key| drop(append(port, &key.to_string(), &[7; 1000])));
    };
    fill(0..20);
    let all = Vec::from_iter(stream(port, "from=1&until=newest"));
    let time_of = |one: &Value| one["time_ns"].as_u64().unwrap();
    let since = |ns| page(port, &from_time(ns))["operations"].take();
    assert_eq!(since(0), json!(all));
    for at in [0, 9, 19] {
        assert_eq!(since(time_of(&all[at])), json!(all[at..]));
        assert_eq!(since(time_of(&all[at]) + 1), json!(all[at + 1..]));
    }

    let mut future = stream(port, "from=2999-01-01T00:00:00Z");
    administer(&testnet, 0, "set retention=5kB --yes").ok();
    let next = append(port, "next", b"")["cursor"].take();
    assert_eq!(future.next().unwrap()["cursor"], next);
    fill(20..30);
    eventually("the first operation expires", || {
        (page(port, &from_time(time_of(&all[0])))["status"] == 410).then_some(())
    });
    let last = stream(port, "from=oldest&until=newest").last().unwrap();
    assert_eq!(since(time_of(&last) - 1), json!([last]));
}

#[test]
fn each_current_stream_reaches_the_end_of_the_order() {
    let place = |cursor: &Value| {
        let cursor: twostep_engine::Cursor = cursor.as_str().unwrap().parse().unwrap();
        (cursor.decree, cursor.index)
    };
    let mut testnet = Testnet::running(4, "--order");
    let (_, port) = gateway(&mut testnet);
    let mut early = stream(port, "progress=1");
    for key in ["a", "b", "b"] {
        let last = batch(port, key, &lines_of(&["YQ=="; 2])).1["last"].take();
        assert_eq!(ask(port, "GET /order/end", "")["newest"], last);
        let late = place(&stream(port, "progress=1").next().unwrap()["cursor"]);
        assert!(late > place(&last));
        assert!(
            early
                .by_ref()
                .take(8)
                .any(|one| place(&one["cursor"]) >= late)
        );
    }
}
