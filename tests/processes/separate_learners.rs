//! `testnet --separate-learners`: some processes agree, and others execute.

use std::fs::{self, File};
use std::ops::Range;

use serde_json::Value;

use crate::members::change;
use crate::order::{follow, lines};
use crate::support::{Testnet, base_port, eventually, run, twostep};

fn start(flags: &str, nodes: usize) -> Testnet {
    let (dir, port) = (tempfile::tempdir().unwrap(), base_port(10));
    let mut command = twostep(&format!(
        "testnet --separate-learners {flags} --base-port {port} --t0-ms 200 --dir"
    ));
    command.arg(dir.path());
    let made = run(command);
    assert!(
        made.ok().stdout.contains(&format!(" {nodes} nodes")),
        "{made:?}"
    );
    let mut testnet = Testnet::open(dir, nodes);
    testnet.restart(0..nodes);
    testnet
}

fn wait_one_state(testnet: &Testnet, learners: Range<usize>) {
    eventually("the learners have one state", || {
        let digests = |node| Some(testnet.status(node)?["digests"].clone());
        let all: Vec<Value> = learners.clone().map(digests).collect::<Option<_>>()?;
        (all[0].is_object() && all.iter().all(|one| *one == all[0])).then_some(())
    });
}

/// An acceptor, the leader and a learner fail in turn. `write` must succeed each time.
fn survives_each_role(testnet: &mut Testnet, learners: Range<usize>, write: impl Fn(&Testnet, u8)) {
    for node in 0..learners.end {
        let status = testnet.wait_status(node);
        let roles = status["roles"].as_str().unwrap();
        assert_eq!(roles == "learner", learners.contains(&node), "{roles}");
        assert_eq!(roles.contains("learner"), !roles.contains("acceptor"));
    }
    let leader = |testnet: &Testnet| {
        let leader = testnet.wait_status(learners.end - 1)["leader"].as_u64();
        usize::try_from(leader.unwrap()).unwrap()
    };
    write(testnet, 0);
    for round in 1..=3 {
        let victim = match round {
            1 => (leader(testnet) + learners.start - 1) % learners.start,
            2 => leader(testnet),
            _ => learners.start,
        };
        testnet.kill(victim);
        write(testnet, round);
        testnet.restart(victim..victim + 1);
    }
    // Each role tolerates f faults of its own.
    testnet.kill(0);
    testnet.kill(learners.end - 1);
    write(testnet, 4);
    testnet.start(0, "");
    testnet.restart(learners.end - 1..learners.end);

    wait_one_state(testnet, learners.clone());
    testnet.wait_shown("", |shown| shown.status.success());
    for node in [0, learners.start - 1, learners.start] {
        let mut doctor = twostep("doctor --dir");
        doctor.arg(testnet.node(node));
        run(doctor).ok();
    }
    assert_eq!(testnet.wait_status(0)["operations"], 0);
}

fn the_store_survives(flags: &str, learners: Range<usize>) {
    let mut testnet = start(flags, learners.end);
    survives_each_role(&mut testnet, learners, |testnet, round| {
        testnet.answer(&format!("put key-{round} value-{round}"));
    });
    for round in 0..5 {
        assert_eq!(
            testnet.answer(&format!("get key-{round}")),
            format!("value-{round}\n")
        );
    }
}

#[test]
fn six_acceptors_order_for_four_learners_through_faults_of_each_role() {
    let mut testnet = start("--order --mode fab", 10);
    survives_each_role(&mut testnet, 6..10, |testnet, round| {
        let input = testnet.dir.path().join("input");
        fs::write(&input, format!("item-{round}\n")).unwrap();
        let mut append = twostep("client append --timeout 20s --cluster");
        append.arg(testnet.client(0));
        append.stdin(File::open(input).unwrap());
        run(append).ok();
    });
    let until = &testnet.wait_status(6)["executed"];
    let followed = lines(&follow(&testnet, &format!("--from oldest --until {until}")));
    let followed = Vec::from_iter(followed.iter().map(|line| line["operation"].clone()));
    let appended = [0, 1, 2, 3, 4].map(|round| hex::encode(format!("item-{round}")));
    assert_eq!(followed, appended);
}

#[test]
fn three_learners_run_the_store_for_six_acceptors() {
    the_store_survives("--mode fab --learners 3 --transport udp", 6..9);
}

#[test]
#[ignore = "in .ci/run"]
fn the_other_modes_separate_their_learners_too() {
    the_store_survives("--mode lean", 4..8);
    the_store_survives("--mode crash", 3..6);
}

#[test]
#[ignore = "in .ci/run"]
fn a_replacement_keeps_the_roles_apart() {
    for (mode, learners) in [("crash", 3..6), ("fab", 6..10)] {
        let mut testnet = start(&format!("--mode {mode}"), learners.end);
        testnet.answer("put tea green");
        testnet.kill(learners.start);
        let (new, member) = testnet.newcomer();
        change(&testnet, &format!("replace {} {member}", learners.start));
        let stayed = learners.start + 1..learners.end;
        for node in stayed.chain([new]) {
            let status = testnet.wait_until(node, "is in epoch 1", |status| status["epoch"] == 1);
            assert_eq!(status["roles"], "learner", "mode {mode}");
        }
        wait_one_state(&testnet, learners.start + 1..new + 1);
        assert_eq!(testnet.answer("get tea"), "green\n");
    }
}

#[test]
fn learners_that_do_not_vote_cannot_execute_tentatively() {
    let dir = tempfile::tempdir().unwrap();
    let create = |flags: &str| {
        let mut command = twostep(&format!("testnet --separate-learners {flags} --dir"));
        command.arg(dir.path());
        run(command)
    };
    create("--tentative").refused("separate learners do not vote");
    create("--mode fab --f 25").refused("128");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    create("").ok();
    let client = twostep_engine::ClientFolder::load(&dir.path().join("client-0"));
    assert!(!client.unwrap().cluster.tentative);
}
