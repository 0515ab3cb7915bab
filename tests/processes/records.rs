//! Offsets, keys, headers, marks and compression, in Rust and over HTTP.

use std::fs;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use twostep_engine::{
    BatchError, Follower, OffsetError, OrderedRecord, ProducerError, Record, SessionPool,
    StreamStart, proof,
};

use crate::clients::administer;
use crate::formats::{restored, restored_from, unpack};
use crate::lasting::wait_copies;
use crate::members::change;
use crate::order::{Running, SMALL};
use crate::order_http::{gateway, request};
use crate::producer_state::{connect, snapshot};
use crate::proofs::{id, prove};
use crate::recipes::block_on;
use crate::salvages::survive;
use crate::support::{PATIENCE, Testnet, eventually};

fn within<T>(work: impl Future<Output = T>) -> T {
    block_on(async { tokio::time::timeout(PATIENCE, work).await }).unwrap()
}

fn event(number: u64) -> Record {
    let plain = Record::new(format!("event {number} ").repeat(40));
    match number % 4 {
        0 => plain,
        1 => plain.with_key(format!("key {number}")),
        2 => Record::null().with_key(""),
        _ => plain.with_header("a\"é", "1").with_header("a\"é", ""),
    }
}

/// Returns the offset of the first one.
fn append(pool: &SessionPool, numbers: std::ops::Range<u64>) -> u64 {
    let records = Vec::from_iter(numbers.map(event));
    let appended = within(pool.append_records(&records, None)).unwrap();
    appended.offset.unwrap()
}

fn take(follower: &mut Follower<'_>, count: usize) -> Vec<OrderedRecord> {
    let mut all = Vec::new();
    while all.len() < count {
        all.extend(within(follower.next_records()).unwrap());
    }
    all.truncate(count);
    all
}

/// The offsets and the records from this offset on.
fn read(pool: &SessionPool, offset: u64, count: usize) -> Vec<(u64, Record)> {
    let mut follower = within(pool.client().follow_from_offset(offset)).unwrap();
    let all = take(&mut follower, count).into_iter();
    all.map(|one| (one.offset.unwrap(), one.record)).collect()
}

fn refusal(pool: &SessionPool, offset: u64) -> OffsetError {
    within(pool.client().follow_from_offset(offset)).unwrap_err()
}

fn ask(port: u16, line: &str, body: &str) -> (u16, Value) {
    let (status, text) = request(port, line, "", body.as_bytes()).unwrap();
    (status, text.parse().unwrap())
}

#[test]
fn records_keep_their_offsets_through_a_repair_a_mirror_and_a_proof() {
    let mut testnet = Testnet::running(4, &format!("{SMALL} --compression"));
    let pool = connect(&testnet.client(0));
    let producer = within(pool.client().producer("p")).unwrap();
    let mut last = None;
    for number in 0..3000_u64 {
        let (record, mark) = (event(number), number.to_be_bytes());
        last = Some(within(producer.send_marked(&record, &mark)).unwrap());
    }
    let mut last = last.unwrap();
    within(&mut last).unwrap();
    assert_eq!(last.offset(), Some(2999));
    for first in (3000..3200).step_by(10) {
        assert_eq!(append(&pool, first..first + 10), first);
    }
    let expected = Vec::from_iter((0..3200).map(|number| (number, event(number))));

    // Two nodes lose their order, and then they alone answer.
    (0..2).for_each(|_| _ = snapshot(&testnet));
    for node in [2, 3] {
        testnet.kill(node);
        fs::remove_dir_all(testnet.node(node).join("order")).unwrap();
        testnet.start(node, "");
        wait_copies(&testnet, node, 4);
    }
    let reopened = within(pool.client().producer("p")).unwrap();
    assert_eq!(reopened.mark(), Some(&2999_u64.to_be_bytes()[..]));
    assert_eq!(
        refusal(&pool, 3201),
        OffsetError::Beyond {
            wanted: 3201,
            next: 3200
        }
    );
    Running::start(&testnet).wait_equal(&testnet, 0);
    let (proof, mut proven) = (prove(&testnet, "--from 1"), Vec::new());
    assert!(proof.len() < 400_000, "{} bytes", proof.len());
    proof::check(&proof[..], id(&testnet), |one| {
        proven.extend(one.offset.map(|offset| (offset, one.record())));
    })
    .unwrap();
    assert_eq!(proven, expected);
    (0..2).for_each(|node| testnet.kill(node));
    assert_eq!(read(&pool, 0, 3200), expected);
    for offset in [1, 1500, 2999, 3000, 3105, 3199] {
        assert_eq!(read(&pool, offset, 1), [(offset, event(offset))]);
    }
}

#[test]
fn appends_continue_while_admins_turn_compression_on_and_off_and_lower_the_limit() {
    let testnet = Testnet::running(4, "--order");
    let pool = connect(&testnet.client(0));
    let usage = || {
        // Other nodes may have answered the last append before node 0 has executed it.
        let newest = within(pool.order_ends()).unwrap().newest().decree.0;
        testnet.wait_until(0, "is current", |it| {
            it["executed"].as_u64() >= Some(newest)
        });
        let shown = testnet.wait_status(0)["counters"].clone();
        let all = shown.as_object().unwrap().iter();
        let own = all.filter(|(name, _)| name.ends_with(".appended_bytes"));
        own.map(|(_, bytes)| bytes.as_u64().unwrap()).sum::<u64>()
    };
    let producer = within(pool.client().producer("p")).unwrap();
    let mut next = 0;
    let mut round = || {
        let before = usage();
        for number in next..next + 200 {
            within(producer.send_record(&event(number))).unwrap();
        }
        within(producer.flush()).unwrap();
        assert_eq!(append(&pool, next + 200..next + 400), next + 200);
        next += 400;
        usage() - before
    };
    let plain = round();
    administer(&testnet, 0, "set compression=on").ok();
    // The answers of this round tell the client.
    round();
    assert!(round() < plain / 2);
    administer(&testnet, 0, "set compression=off").ok();
    assert!(round() >= plain);
    let expected = Vec::from_iter((0..1600).map(|number| (number, event(number))));
    assert_eq!(read(&pool, 0, 1600), expected);

    administer(&testnet, 0, "set operation_bytes_max=1000").ok();
    let long = Record::new(vec![0; 990]).with_key([0; 10]);
    let refused = within(pool.append_records(std::slice::from_ref(&long), None));
    assert_eq!(refused, Err(BatchError::OperationTooLarge(1000)));
    let too_large = ProducerError::OperationTooLarge(1000);
    let delivery = within(producer.send_record(&long)).unwrap();
    assert_eq!(within(delivery), Err(too_large.clone()));
    let producer = within(pool.client().producer("p")).unwrap();
    assert_eq!(within(producer.send_record(&long)).err(), Some(too_large));
    within(within(producer.send(vec![0; 1000])).unwrap()).unwrap();
}

#[test]
#[ignore = "in .ci/run"]
fn offsets_begin_with_version_5_and_no_restore_gives_one_out_twice() {
    let mut old = restored(&unpack("0.4.0", "store").path().join("backup"));
    let pool = connect(&old.client(0));
    let mut follower = within(pool.client().follow(StreamStart::Newest)).unwrap();
    let before = within(pool.append_batch(&["before"], None)).unwrap();
    assert_eq!(
        (before.offset, take(&mut follower, 1)[0].offset),
        (None, None)
    );
    let refused = within(pool.append_records(&[event(1)], None));
    assert_eq!(refused, Err(BatchError::RecordsUnsupported));
    assert_eq!(refusal(&pool, 0), OffsetError::Unsupported);
    change(&old, "set version=5");
    administer(&old, 0, "set compression=on").ok();
    // The cluster of the backup may have switched, too, and given out the offsets from 0 on.
    let ends = within(pool.order_ends()).unwrap();
    let first = append(&pool, 0..20);
    assert_eq!([ends.oldest_offset(), ends.next_offset()], [Some(first); 2]);
    assert!(first > 1 << 54);
    assert_eq!(take(&mut follower, 1)[0].offset, Some(first));
    // The backups of f+1 nodes of a stopped cluster hold each acknowledged operation.
    survive(&mut old, 4, [0, 1]);
    old.restart(0..4);
    let saved = format!("{0}/saved-0 {0}/saved-1", old.dir.path().display());
    let mut highest = append(&pool, 20..40) + 19;
    for _ in 0..2 {
        let new = restored_from(&saved);
        let pool = connect(&new.client(0));
        let start = append(&pool, 100..120);
        assert!(start > highest);
        let across = [(first + 19, event(19)), (start, event(100))];
        assert_eq!(read(&pool, first + 19, 2), across);
        assert_eq!(read(&pool, first + 20, 1), across[1..]);
        assert!(matches!(refusal(&pool, highest), OffsetError::Lost { next, .. } if next == start));
        let cursor = within(pool.client().cursor_before(first + 15)).unwrap();
        within(pool.commit_consumer("c", cursor, None)).unwrap();
        let listed = within(pool.consumers()).unwrap();
        let own = listed.iter().find(|one| one.name() == "c").unwrap();
        assert_eq!(
            (own.offset(), own.lag_operations()),
            (Some(first + 15), Some(25))
        );
        highest = start + 19;
    }
}

#[test]
fn http_gives_back_the_records_that_it_took_with_their_offsets() {
    let mut testnet = Testnet::running(4, "--order --compression");
    let (_, port) = gateway(&mut testnet);
    for body in ["hello", r#"{"jsonrpc":"2.0","id":1,"method":"pay"}"#] {
        assert_eq!(ask(port, "POST /", body).0, 404);
        assert_eq!(ask(port, "POST /orders", body).0, 404);
    }
    let long = "tea ".repeat(10_000);
    let (_, single) = ask(port, "POST /order", &long);
    assert_eq!(
        (&single["offset"], &single["reply_base64"]),
        (&json!("0"), &json!(""))
    );
    let headers =
        json!([{"name": "a\"\n", "value_base64": "MQ=="}, {"name": "a\"\n", "value_base64": null}]);
    let line = json!({"key_base64": "", "record_headers": headers, "is_null": true, "operation_base64": ""});
    let (_, opened) = ask(port, "POST /order/producers/p", "");
    let generation = opened["generation"].as_str().unwrap();
    let named = format!(
        "POST /order/producers/p/batch?generation={generation}&sequence=0&mark_base64=++8="
    );
    for (route, first, last) in [("POST /order/batch", "1", "99"), (&named, "100", "198")] {
        let (_, places) = ask(port, route, &format!("{line}\n").repeat(99));
        assert_eq!(
            [&places["first_offset"], &places["last_offset"]],
            [first, last]
        );
    }
    assert_eq!(
        ask(port, "POST /order/producers/p", "").1["mark_base64"],
        "++8="
    );

    let (_, page) = ask(port, "GET /order/page?from=offset:98&details=1&limit=3", "");
    for (got, offset) in page["operations"].as_array().unwrap().iter().zip(98..) {
        assert_eq!(got["offset"], offset.to_string());
        assert_eq!(got["ends_batch"], offset == 99);
        assert!(
            line.as_object()
                .unwrap()
                .iter()
                .all(|(name, it)| got[name] == *it),
            "{got}"
        );
    }
    assert_eq!(page["operations"][2]["producer"], "p");
    assert_eq!(ask(port, "GET /order/page?from=offset:200", "").0, 409);
    assert_eq!(ask(port, "GET /order/page?from=offset:-1", "").0, 400);
    let (_, ends) = ask(port, "GET /order/end?details=1", "");
    assert_eq!([&ends["oldest_offset"], &ends["next_offset"]], ["0", "199"]);
    assert_eq!(
        ask(port, "PUT /order/consumers/c", r#"{"cursor":"offset:150"}"#).0,
        200
    );
    let consumer = ask(port, "GET /order/consumers", "").1["consumers"][0].take();
    assert_eq!(
        (&consumer["offset"], &consumer["lag_operations"]),
        (&json!("150"), &json!(49))
    );
    testnet.wait_shown("", |shown| {
        shown.stdout.contains("about 49 operations wait")
    });

    ask(port, "DELETE /order/consumers/c", "");
    administer(&testnet, 0, "set retention=1s --yes").ok();
    eventually("the offset has expired", || {
        (ask(port, "GET /order/page?from=offset:150", "").0 == 410).then_some(())
    });
    let (_, page) = ask(port, "GET /order/page?from=offset:199", "");
    assert_eq!(page["operations"], json!([]), "{page}");
}

#[test]
#[ignore = "in .ci/run"]
fn only_compression_carries_the_last_four_operations_of_the_largest_batch() {
    let testnet = Testnet::running(4, &format!("--order {SMALL}"));
    change(&testnet, "set request_bytes_max=2097152");
    let pool = connect(&testnet.client(0));
    within(pool.order_ends()).unwrap();
    let all = vec!["x"; 65_537];
    let append = |count| within(pool.append_batch(&all[..count], None)).map(|it| it.offset);
    assert_eq!(append(65_532), Ok(Some(0)));
    assert_eq!(append(65_533), Err(BatchError::NeedsCompression));
    administer(&testnet, 0, "set compression=on").ok();
    assert_eq!(append(65_536), Ok(Some(65_532)));
    assert!(matches!(append(65_537), Err(BatchError::TooLarge(_))));
    assert_eq!(read(&pool, 131_067, 1), [(131_067, Record::new("x"))]);
}

#[test]
fn the_end_of_the_order_is_behind_all_batches_of_its_last_decree() {
    let mut testnet = Testnet::running(4, "--order --compression");
    let (_, port) = gateway(&mut testnet);
    let pool = connect(&testnet.client(0));
    let batch = vec![[0; 1000]; 250];
    // Their 16 kB each wait for one decree, and unpack to more than one read of a follower.
    eventually("the last decree has six batches", || {
        let appends = (0..32).map(|_| pool.append_batch(&batch, None));
        let all = within(try_join_all(appends)).unwrap();
        let last = all.iter().max_by_key(|one| one.offset).unwrap();
        let (_, ends) = ask(port, "GET /order/end?details=1", "");
        assert_eq!(ends["newest"], last.last.to_string());
        assert_eq!(
            ends["next_offset"],
            (last.offset.unwrap() + 250).to_string()
        );
        let largest = all
            .iter()
            .filter(|one| one.last.decree == last.last.decree)
            .count();
        (largest >= 6).then_some(())
    });
}

#[test]
fn a_follower_gets_its_offsets_although_each_of_its_futures_is_dropped() {
    let testnet = Testnet::running(4, "--order");
    let pool = connect(&testnet.client(0));
    append(&pool, 0..3);
    let mut follower = within(pool.client().follow(StreamStart::Oldest)).unwrap();
    let got = eventually("the follower delivers", || {
        follower.next_records().now_or_never()
    });
    assert_eq!(got.unwrap()[2].offset, Some(2));
}
