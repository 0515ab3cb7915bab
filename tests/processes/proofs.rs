//! Proofs of the order: written from a running cluster, and verified without it.

use std::fs;

use twostep_crypto::ClusterId;
use twostep_engine::{ClientFolder, proof};
use twostep_sim::random::Random;

use crate::clients::administer;
use crate::members::change;
use crate::order::{SMALL, executed};
use crate::order_http::{append, gateway};
use crate::support::{Testnet, run, twostep};

pub fn id(testnet: &Testnet) -> ClusterId {
    let folder = ClientFolder::load(&testnet.client(0)).unwrap();
    folder.cluster.configuration.shared_scope().cluster()
}

pub fn prove(testnet: &Testnet, arguments: &str) -> Vec<u8> {
    let file = testnet.dir.path().join("proof");
    testnet.answer(&format!("follow --proof {} {arguments}", file.display()));
    fs::read(file).unwrap()
}

/// Where each frame begins, and the end.
fn frames(proof: &[u8]) -> Vec<usize> {
    let next = |at: &usize| {
        Some(at + 5 + u32::from_le_bytes(*proof.get(at + 1..)?.first_chunk()?) as usize)
    };
    std::iter::successors(Some(16), next).collect()
}

#[test]
#[ignore = "in .ci/run"]
fn a_proof_of_three_epochs_verifies_offline_and_no_altered_one_does() {
    alter_a_proof(37);
}

#[test]
#[ignore = "slow"]
fn no_proof_with_any_altered_byte_verifies() {
    alter_a_proof(1);
}

/// Alters each frame, and one byte in every `step`.
fn alter_a_proof(step: usize) {
    let mut testnet = Testnet::running(4, SMALL);
    for epoch in 0..3 {
        testnet.answer(&format!("put epoch number-{epoch}"));
        if epoch < 2 {
            change(
                &testnet,
                &format!("set sessions_per_client_max={}", 100 + epoch),
            );
        }
    }
    let (id, last) = (id(&testnet), executed(&testnet, 1));
    let range = prove(&testnet, &format!("--from 11 --until {}", last - 1));
    let whole = prove(&testnet, "");
    (0..4).for_each(|node| testnet.kill(node));

    let file = testnet.dir.path().join("proof");
    let check = |arguments: &str| run(twostep(&format!("check {} {arguments}", file.display())));
    let listed = check(&format!("--id {id} --list"));
    assert!((0..3).all(|epoch| listed.ok().stdout.contains(&format!("number-{epoch}"))));
    assert!(
        listed.stdout.contains("epochs: 3; operations: 3"),
        "{}",
        listed.stdout
    );
    check("").refused("--id");
    check(&format!("--id {}", ClusterId([1; 32]))).refused("not to the one with the given id");
    let proven = proof::check(&range[..], id, |_| {}).unwrap();
    assert_eq!((proven.first.0, proven.last.0), (11, last - 1));

    let is_caught = |altered: &[u8]| proof::check(altered, id, |_| {}).is_err();
    let (mut random, starts) = (Random::new(1), frames(&whole));
    for place in (0..whole.len()).step_by(step) {
        let mut altered = whole.clone();
        altered[place] ^= 1 << random.below(8);
        assert!(is_caught(&altered), "byte {place}");
    }
    assert!(is_caught(&[&whole[..], &[0]].concat()));
    for frame in starts.windows(3) {
        let [before, one, two, after] = [
            0..frame[0],
            frame[0]..frame[1],
            frame[1]..frame[2],
            frame[2]..whole.len(),
        ]
        .map(|range| &whole[range]);
        let cut = &whole[..random.count(frame[0], frame[2] - 1)];
        for altered in [
            [before, two, after].concat(),
            [before, one, one, two, after].concat(),
            [before, two, one, after].concat(),
            cut.to_vec(),
        ] {
            assert!(
                altered == whole || is_caught(&altered),
                "the frame at {}",
                frame[0]
            );
        }
    }
}

#[test]
fn in_mode_crash_a_proof_reaches_to_the_end_of_an_epoch() {
    let testnet = Testnet::running(3, &format!("--mode crash {SMALL}"));
    testnet.answer("put key value");
    let file = testnet.dir.path().join("proof");
    testnet
        .call(
            &testnet.client(0),
            &format!("follow --proof {}", file.display()),
        )
        .refused("mode crash");
    assert!(!file.exists());
    let other = testnet.client(0).join("cluster.toml");
    testnet
        .call(
            &testnet.client(0),
            &format!("follow --proof {}", other.display()),
        )
        .refused("is not a proof");
    change(&testnet, "set sessions_per_client_max=100");
    let proven = proof::check(&prove(&testnet, "--until 5")[..], id(&testnet), |_| {}).unwrap();
    assert_eq!((proven.last.0, proven.operations), (5, 1));
}

#[test]
fn a_proof_marks_a_repeat_and_an_anchor_refuses_one_that_ends_before_it() {
    let mut testnet = Testnet::running(4, &format!("{SMALL} --state-machine null"));
    let (_, port) = gateway(&mut testnet);
    (0..2).for_each(|_| drop(append(port, "key", b"once")));
    let early = prove(&testnet, "");
    change(&testnet, "set sessions_per_client_max=100");
    let shown = administer(&testnet, 0, "show --json").ok().json();
    let anchor = shown["anchor"].as_str().unwrap();
    prove(&testnet, "");
    let file = testnet.dir.path().join("proof");
    let listed = run(twostep(&format!(
        "check {} --id {anchor} --list",
        file.display()
    )));
    let copies = listed
        .ok()
        .stdout
        .lines()
        .filter(|line| line.contains("once"));
    let marks = Vec::from_iter(copies.map(|line| line.contains("NOT EXECUTED")));
    assert_eq!(marks, [false, true]);
    assert!(proof::check(&early[..], id(&testnet), |_| {}).is_ok());
    assert!(proof::check(&early[..], anchor.parse().unwrap(), |_| {}).is_err());
}
