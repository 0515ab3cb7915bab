//! `testnet --separate-learners`: some processes agree, and others execute.

use std::fs::{self, File};

use twostep_engine::__private::order::newest_decree;
use twostep_engine::types::Decree;
use twostep_engine::{Client, ClientFolder};

use crate::members::change;
use crate::order::{follow, lines};
use crate::support::{PATIENCE, Testnet, base_port, run, twostep};

/// The learners are the first nodes.
struct Apart {
    testnet: Testnet,
    learners: usize,
    nodes: usize,
}

impl Apart {
    fn start(flags: &str, learners: usize, acceptors: usize) -> Apart {
        let (dir, port) = (tempfile::tempdir().unwrap(), base_port(10));
        let mut command = twostep(&format!(
            "testnet --separate-learners {flags} --base-port {port} --t0-ms 200 --dir"
        ));
        command.arg(dir.path());
        let (made, nodes) = (run(command), learners + acceptors);
        let line = format!("nodes {learners} to {} the acceptors", nodes - 1);
        assert!(made.ok().stdout.contains(&line), "{made:?}");
        let mut testnet = Testnet::open(dir, nodes);
        testnet.restart(0..nodes);
        for node in 0..nodes {
            let status = testnet.wait_status(node);
            let has = |role| status["roles"].as_str().unwrap().contains(role);
            let expected = (node < learners, node >= learners);
            assert_eq!((has("learner"), has("acceptor")), expected, "{status}");
        }
        Apart {
            testnet,
            learners,
            nodes,
        }
    }

    fn leader(&self) -> usize {
        let leader = self.testnet.wait_status(self.nodes - 1)["leader"].as_u64();
        usize::try_from(leader.unwrap()).unwrap()
    }

    /// This asks the acceptors, and has no ordered call to fall back on.
    fn newest_decree(&self) -> Decree {
        let folder = ClientFolder::load(&self.testnet.client(0)).unwrap();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().build().unwrap().block_on(async {
            let client = Client::connect(folder.options().unwrap()).await.unwrap();
            let read = tokio::time::timeout(PATIENCE, newest_decree(&client)).await;
            read.expect("enough acceptors answer").unwrap()
        })
    }

    /// Kills and restarts an acceptor, the leader, a learner, and then one of each role at once.
    /// `write` and a fresh read must succeed while they are down.
    fn survive_faults(&mut self, write: impl Fn(&Testnet, u8)) {
        // Clients link to the first acceptors only.
        let acceptor = self.learners;
        write(&self.testnet, 0);
        for round in 1..=4 {
            let leader = self.leader();
            let learner = (leader + 1) % self.learners;
            let victims = match round {
                1 => vec![acceptor],
                2 => vec![leader],
                3 => vec![learner],
                _ => vec![acceptor, learner],
            };
            victims.iter().for_each(|node| self.testnet.kill(*node));
            write(&self.testnet, round);
            assert!(self.newest_decree() >= Decree(round.into()));
            victims
                .iter()
                .for_each(|node| self.testnet.start(*node, ""));
            self.testnet.wait_ready();
        }
        for learner in 1..self.learners {
            self.testnet.wait_equal(learner);
        }
        assert_eq!(self.testnet.wait_status(acceptor)["operations"], 0);
        self.testnet.wait_shown("", |shown| shown.status.success());
        for node in [0, acceptor] {
            let mut doctor = twostep("doctor --dir");
            doctor.arg(self.testnet.node(node));
            run(doctor).ok();
        }
    }

    fn keep_the_store(mut self) {
        self.survive_faults(|testnet, round| {
            testnet.answer(&format!("put key-{round} value-{round}"));
        });
        for round in 0..5 {
            let value = self.testnet.answer(&format!("get key-{round}"));
            assert_eq!(value, format!("value-{round}\n"));
        }
    }
}

#[test]
fn six_acceptors_order_for_four_learners_through_faults_of_each_role() {
    let mut apart = Apart::start("--order --mode fab", 4, 6);
    apart.survive_faults(|testnet, round| {
        let input = testnet.dir.path().join("input");
        fs::write(&input, format!("item-{round}\n")).unwrap();
        let mut append = twostep("client append --timeout 20s --cluster");
        append.arg(testnet.client(0));
        append.stdin(File::open(input).unwrap());
        run(append).ok();
    });
    let until = &apart.testnet.wait_status(0)["executed"];
    let followed = lines(&follow(
        &apart.testnet,
        &format!("--from oldest --until {until}"),
    ));
    let followed = Vec::from_iter(followed.iter().map(|line| line["operation"].clone()));
    let appended = [0, 1, 2, 3, 4].map(|round| hex::encode(format!("item-{round}")));
    assert_eq!(followed, appended);
}

#[test]
fn the_store_runs_on_separate_learners_in_mode_crash() {
    Apart::start("--mode crash", 3, 3).keep_the_store();
}

#[test]
#[ignore = "in .ci/run"]
fn three_learners_run_the_store_for_six_acceptors() {
    Apart::start("--mode fab --learners 3 --transport udp", 3, 6).keep_the_store();
}

/// No client calls meanwhile, so the leader itself must fill the order up to the end of each epoch.
#[test]
#[ignore = "in .ci/run"]
fn an_idle_cluster_replaces_a_learner_and_an_acceptor_and_keeps_its_roles() {
    for (mode, learners, acceptors) in [("crash", 3, 3), ("fab", 4, 6)] {
        let flags = format!("--mode {mode} --window 32 --checkpoint-every 8");
        let Apart {
            mut testnet, nodes, ..
        } = Apart::start(&flags, learners, acceptors);
        testnet.answer("put tea green");
        for (old, roles) in [(1, "proposer, learner"), (nodes - 1, "acceptor")] {
            testnet.kill(old);
            let (new, member) = testnet.newcomer();
            change(&testnet, &format!("replace {old} {member}"));
            let status = testnet.wait_until(new, "is ready", |status| status["ready"] == true);
            assert_eq!(status["roles"], roles, "mode {mode}");
        }
        testnet.wait_equal(nodes);
        assert_eq!(testnet.answer("get tea"), "green\n");
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_learner_votes_in_place_of_a_removed_acceptor_until_a_node_is_added() {
    let flags = "--mode fab --window 32 --checkpoint-every 8";
    let Apart { mut testnet, .. } = Apart::start(flags, 4, 6);
    let has_roles = |testnet: &Testnet, node, roles: &str| {
        testnet.wait_until(node, roles, |status| status["roles"] == roles);
    };
    change(&testnet, "remove 9");
    has_roles(&testnet, 0, "proposer, acceptor, learner");
    has_roles(&testnet, 1, "proposer, learner");
    has_roles(&testnet, 4, "acceptor");
    let (new, member) = testnet.newcomer();
    change(&testnet, &format!("add {member}"));
    has_roles(&testnet, new, "acceptor");
    has_roles(&testnet, 0, "proposer, learner");
    assert_eq!(testnet.answer("incr n"), "1\n");
}

#[test]
fn what_needs_learners_that_vote_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let create = |flags: &str| {
        let mut command = twostep(&format!("testnet --separate-learners {flags} --dir"));
        command.arg(dir.path());
        run(command)
    };
    create("").refused("its leader must be an acceptor");
    create("--mode fab --tentative").refused("separate learners do not vote");
    create("--mode fab --f 25").refused("128");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    create("--mode fab").ok();
    let client = ClientFolder::load(&dir.path().join("client-0"));
    assert!(!client.unwrap().cluster.tentative);
}
