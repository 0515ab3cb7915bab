//! Full disks under load: clients get clear errors, nothing is lost, and service is back once there
//! is room again. `simulated/pauses.rs` bounds how soon.

use std::thread;
use std::time::Duration;

use crate::support::{
    Ended, PATIENCE, Testnet, assert_clean, client, end_of, eventually, run, twostep,
};

/// A call of another client with one second of patience.
fn call(testnet: &Testnet) -> Ended {
    client(&testnet.client(1), "1s", "incr n")
}

fn set_full(testnet: &Testnet, nodes: &[usize], full: bool) {
    let request = format!(r#"{{"request":"disk-fault","lose_unsynced":true,"full":{full}}}"#);
    testnet.control(nodes.iter().copied(), &request);
}

fn without_room(full: &[usize], goes_on: bool) {
    let lossy = "--faults true --disk-faults lose-unsynced";
    let mut testnet = Testnet::running(6, &format!("{lossy} --clients 2"));
    let history = testnet.dir.path().join("history");
    let (history, client) = (history.display(), testnet.client(0));
    let load = "bench --json --for 8s --rate 300 --clients 4";
    let files = format!("--cluster {} --history {history}", client.display());
    let bench = twostep(&format!("{load} {files}")).spawn().unwrap();
    let mut acknowledged: u64 = 0;
    let mut acknowledge = |ended: &Ended| {
        let told = ended.stdout.trim().parse().unwrap();
        assert!(told > acknowledged, "{told} after {acknowledged}");
        acknowledged = told;
    };
    let patient_call = || testnet.call(&testnet.client(1), "incr n");
    acknowledge(patient_call().ok());
    thread::sleep(Duration::from_millis(500));

    set_full(&testnet, full, true);
    for node in full {
        testnet.wait_journal(*node, "full");
    }
    let orders = if goes_on {
        "orders: yes, 5 of 6 acceptors, 5 needed: one more failure stops it".to_owned()
    } else {
        let why = "its journal takes no records: check its disk";
        format!(
            "orders: NO, 4 of 6 acceptors, 5 needed; node {}: {why}",
            full[0]
        )
    };
    testnet.wait_shown("", |shown| {
        shown.stdout.starts_with(&orders) && shown.status.success() == goes_on
    });
    for _ in 0..3 {
        if goes_on {
            acknowledge(patient_call().ok());
        } else {
            call(&testnet).refused("twostep: no session: ");
        }
    }
    // The first leader tells its callers at once that it is busy.
    if full.contains(&0) {
        testnet.wait_refused(0, "full");
    }

    set_full(&testnet, full, false);
    eventually("service is back", || {
        let ended = call(&testnet);
        ended.status.success().then(|| acknowledge(&ended))
    });

    assert_clean(&end_of(bench, PATIENCE).json());
    run(twostep(&format!("check {history} --json"))).ok();
    // All lose power: acknowledged calls were synced.
    (0..6).for_each(|node| testnet.kill(node));
    testnet.restart(0..6);
    let found = testnet.answer("get n");
    assert_eq!(found, format!("{acknowledged}\n"));
}

#[test]
#[ignore = "slow"]
fn one_full_disk_is_not_noticed() {
    without_room(&[0], true);
    without_room(&[5], true);
}

#[test]
#[ignore = "slow"]
fn clients_learn_of_more_than_f_full_disks_and_service_comes_back() {
    // Acceptors alone, then the leader and another learner.
    without_room(&[4, 5], false);
    without_room(&[0, 1], false);
}
