//! One greedy client beside a good one. `tests/interop/measure_speeds.py` measures what the good
//! one keeps of its throughput and latency.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use twostep_sim::byzantine::greedy::{GREEDY_CLIENTS, GreedyEntry};

use crate::support::{Testnet, assert_clean, twostep};

/// A busy machine may depose a leader, too. Each change doubles the timeout, so that ends.
const ROUNDS: usize = 5;

/// A client that takes what it can get, until it is dropped.
struct GreedyClient(Child);

impl GreedyClient {
    /// Returns when it has been greedy for a second.
    fn start(testnet: &Testnet, strategy: &str) -> GreedyClient {
        let folder = testnet.client(1);
        let folder = folder.display();
        let load = "--for 60s --clients 2 --pipeline 2";
        let flags = format!("bench --cluster {folder} {load} --misbehave {strategy}");
        let mut command = twostep(&flags);
        let mut child = command.stderr(Stdio::null()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().expect("it is piped"));
        let mut first = String::new();
        lines.read_line(&mut first).unwrap();
        assert!(!first.is_empty(), "{strategy}: it ended early");
        GreedyClient(child)
    }

    fn still_runs(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }
}

impl Drop for GreedyClient {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn a_good_client_is_served_beside_any_greedy_one_which_deposes_no_leader() {
    let testnet = Testnet::running(6, "--allow-misbehaviour --clients 2");
    let regency = || testnet.wait_status(1)["regency"].clone();
    for GreedyEntry { name, .. } in &GREEDY_CLIENTS {
        let keeps_leader = |_| {
            let before = regency();
            let mut greedy = GreedyClient::start(&testnet, name);
            for load in ["--for 1s", "--for 1s --clients 1 --pipeline 1"] {
                assert_clean(&testnet.bench(load).ok().json());
            }
            assert!(greedy.still_runs(), "{name}");
            regency() == before
        };
        assert!((0..ROUNDS).any(keeps_leader), "{name} deposes each leader");
    }
}
