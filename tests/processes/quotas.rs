//! `cluster clients add --quota`, and what a client at its quota sees.

use std::fs;
use std::path::Path;

use futures_util::future::join_all;
use serde_json::Value;
use twostep_engine::{BatchError, ClientFolder, ProducerError};

use crate::clients::{administer, keygen};
use crate::formats::{restored, unpack};
use crate::members::change;
use crate::order::SMALL;
use crate::order_consumers::consumers;
use crate::order_http::{gateway_of, request};
use crate::producer_command::{RESUME, append, assert_fails, numbers, order};
use crate::producer_state::{connect, snapshot};
use crate::recipes::block_on;
use crate::support::{Ended, Testnet, base_port, edit, eventually, run, twostep};

fn keys_of(client: &Path) -> String {
    let folder = ClientFolder::load(client).unwrap();
    folder.identity.public().to_string()
}

fn set_quota(testnet: &Testnet, keys: &str, quota: &str) -> Ended {
    administer(testnet, 0, &format!("clients add {keys} --quota {quota}"))
}

/// The client's line of `clients list --json`.
fn listed(testnet: &Testnet, keys: &str) -> Option<Value> {
    let all = administer(testnet, 0, "clients list --json");
    let line = all.ok().stdout.lines().find(|line| line.contains(keys))?;
    Some(line.parse().unwrap())
}

fn post(port: u16, path: &str, body: &[u8]) -> (u16, Value) {
    let (status, text) = request(port, &format!("POST {path}"), "", body).unwrap();
    (status, text.parse().unwrap())
}

#[test]
fn a_full_quota_refuses_all_appends_and_outlasts_restarts_and_a_restore() {
    let mut testnet = Testnet::running(4, &format!("--order {SMALL}"));
    let client = testnet.client(0);
    let keys = keys_of(&client);
    let set = set_quota(&testnet, &keys, "100B");
    assert!(!set.ok().stderr.contains("WARNING"), "{set:?}");
    append(&client, RESUME, numbers(0..6)).ok();
    assert_fails(&append(&client, RESUME, numbers(0..9)), 65, "quota is full");
    assert_fails(&append(&client, "", "x\n"), 65, "quota is full");
    assert_fails(&append(&client, "--key k", "x\n"), 65, "quota is full");
    consumers(&testnet, "client-0", "set reader oldest").ok();

    let decree = snapshot(&testnet);
    (0..4).for_each(|node| testnet.kill(node));
    testnet.restart(0..4);
    assert_fails(&append(&client, "--key k", "x\n"), 65, "quota is full");

    let (_, port) = gateway_of(&mut testnet, &client, "");
    let generation = post(port, "/order/producers/q", b"").1["generation"].clone();
    let named = format!("generation={}&sequence=0", generation.as_str().unwrap());
    let paths = [
        format!("/order/producers/q/append?{named}"),
        format!("/order/producers/q/batch?{named}"),
        "/order".to_owned(),
        "/order/batch".to_owned(),
    ];
    for path in &paths {
        let (status, answer) = post(port, path, br#"{"operation_base64":"eA=="}"#);
        assert_eq!(
            (status, &answer["reason"]),
            (403, &"quota".into()),
            "{path}: {answer}"
        );
    }

    let usage = listed(&testnet, &keys).unwrap();
    assert_eq!(
        [&usage["appended_bytes"], &usage["quota_bytes"]],
        [102, 100]
    );
    let from = testnet.dir.path().display();
    let line = format!(
        "client {}: appended 102 of 100 bytes, QUOTA FULL",
        usage["client"].as_str().unwrap()
    );
    eventually("status names the client", || {
        let status = run(twostep(&format!("status --dir {from}")));
        status.stdout.contains(&line).then_some(())
    });
    run(twostep(&format!(
        "backup {from}/saved --dir {from}/node-1 --decree {decree}"
    )))
    .ok();

    set_quota(&testnet, &keys, "none").ok();
    append(&client, RESUME, numbers(0..9)).ok();
    assert_eq!(order(&testnet), numbers(0..9));
    assert!(
        set_quota(&testnet, &keys, "1B")
            .ok()
            .stderr
            .contains("Nothing is deleted")
    );
    assert_eq!(order(&testnet), numbers(0..9));
    set_quota(&testnet, &keys, "1MB").ok();
    eventually("the gateway appends again", || {
        (post(port, &paths[0], b"x").0 == 200).then_some(())
    });

    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let to = new.dir.path().display();
    let port = base_port(4);
    run(twostep(&format!(
        "restore {from}/saved --dir {to} --base-port {port} --t0-ms 200"
    )))
    .ok();
    new.restart(0..4);
    fs::copy(
        new.client(0).join("cluster.toml"),
        client.join("cluster.toml"),
    )
    .unwrap();
    assert_fails(&append(&client, "--key k", "x\n"), 65, "quota is full");
}

#[test]
fn the_library_withholds_appends_until_the_retention_frees_the_quota() {
    let testnet = Testnet::running(4, "--order");
    let keys = keys_of(&testnet.client(0));
    set_quota(&testnet, &keys, "100kB").ok();
    let sessions = connect(&testnet.client(0));
    let client = sessions.client();
    let operations = [[7; 9984]];
    let flood = join_all((0..300).map(|_| sessions.append_batch(&operations, None)));
    let mut ended = block_on(flood);
    ended.retain(|it| *it != Err(BatchError::Quota));
    assert!(ended.iter().all(Result::is_ok), "{ended:?}");
    let before = listed(&testnet, &keys).unwrap();
    assert_eq!(before["appended_bytes"], 10_000 * ended.len());

    assert!(block_on(client.is_quota_full()));
    for _ in 0..20 {
        assert_eq!(
            block_on(sessions.append_batch(&operations, None)),
            Err(BatchError::Quota)
        );
        for refusal in [
            block_on(sessions.append(&operations[0], None))
                .unwrap_err()
                .to_string(),
            block_on(sessions.call(&operations[0]))
                .unwrap_err()
                .to_string(),
        ] {
            assert!(refusal.contains("quota is full"), "{refusal}");
        }
    }
    let producer = block_on(client.producer("p")).unwrap();
    assert_eq!(
        block_on(producer.send(operations[0])).unwrap_err(),
        ProducerError::Quota
    );
    let other_bytes = |usage: &Value| usage["other_bytes"].as_u64().unwrap();
    let ordered = other_bytes(&listed(&testnet, &keys).unwrap()) - other_bytes(&before);
    assert!(ordered < 9984, "{ordered} bytes were ordered");

    administer(&testnet, 0, "set retention=1s --yes").ok();
    eventually("room returns", || {
        block_on(sessions.append(b"x", None)).ok()
    });
}

#[test]
fn a_producer_that_runs_into_its_quota_knows_its_prefix() {
    let testnet = Testnet::running(4, "--order");
    set_quota(&testnet, &keys_of(&testnet.client(0)), "100kB").ok();
    let sessions = connect(&testnet.client(0));
    let fates = block_on(async {
        let producer = sessions.client().producer("p").await.unwrap();
        let mut deliveries = Vec::new();
        while let Ok(delivery) = producer.send([7; 10_000]).await {
            deliveries.push(delivery);
        }
        assert_eq!(producer.flush().await, Err(ProducerError::Quota));
        join_all(deliveries).await
    });
    let appended = fates.iter().take_while(|fate| fate.is_ok()).count();
    assert!(
        fates[appended..]
            .iter()
            .all(|it| *it == Err(ProducerError::Quota)),
        "{fates:?}"
    );
    let resumed = block_on(sessions.client().producer("p")).unwrap();
    assert_eq!(resumed.next_sequence(), appended as u64);
}

#[test]
fn an_admin_is_warned_of_rights_that_a_quota_would_grant_and_of_a_retention_that_never_frees_it() {
    let testnet = Testnet::running(4, "--order");
    let keys = keys_of(&testnet.client(0));
    administer(
        &testnet,
        0,
        &format!("clients add {keys} --read-only --no-order"),
    )
    .ok();
    let warnings = || {
        set_quota(&testnet, &keys, "1MiB")
            .ok()
            .stderr
            .matches("To keep that")
            .count()
    };
    assert_eq!([warnings(), warnings()], [2, 0]);
    let forever = administer(&testnet, 0, "set retention=forever");
    assert!(forever.ok().stderr.contains("a full quota may never free"));
}

#[test]
fn several_admins_sign_a_new_client_with_its_quota() {
    let testnet = Testnet::running(4, "--admins 2 --admins-needed 2");
    let (folder, keys) = keygen(&testnet);
    for (quota, why) in [
        ("0", "allow nothing"),
        ("1d", "expected a size"),
        ("99999EiB", "expected a size"),
    ] {
        assert_fails(&set_quota(&testnet, &keys, quota), 2, why);
    }
    assert_fails(&set_quota(&testnet, &keys, "1B"), 65, "2 admins must sign");
    let file = testnet.dir.path().join("change.toml");
    let on_file = |words: &str| administer(&testnet, 1, &format!("{words} {}", file.display()));
    let written = set_quota(&testnet, &keys, &format!("1B --out {}", file.display()));
    assert!(
        written.ok().stderr.contains("may never free"),
        "{written:?}"
    );
    on_file("submit").refused("1 of 2 signatures");
    assert!(on_file("sign").ok().stderr.contains("may append 1B"));
    edit(&file, "bytes = 1", "bytes = 9");
    on_file("submit").refused("does not verify");
    assert_eq!(listed(&testnet, &keys), None);
    edit(&file, "bytes = 9", "bytes = 1");
    on_file("submit").ok();
    assert!(on_file("submit").ok().stderr.contains("already"));
    testnet.call(&folder, "put a 1").ok();
    assert_fails(&testnet.call(&folder, "put a 2"), 65, "quota is full");
    assert_eq!(testnet.call(&folder, "get a").ok().stdout, "1\n");
}

#[test]
fn an_older_cluster_refuses_a_quota_until_its_switch() {
    let testnet = restored(&unpack("0.4.0", "store").path().join("backup"));
    let (_, keys) = keygen(&testnet);
    assert_fails(
        &set_quota(&testnet, &keys, "1MB"),
        65,
        "cluster set version=5",
    );
    assert_eq!(listed(&testnet, &keys), None);
    change(&testnet, "set version=5");
    set_quota(&testnet, &keys, "1MB").ok();
    assert_eq!(listed(&testnet, &keys).unwrap()["quota_bytes"], 1_000_000);
}
