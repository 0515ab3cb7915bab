//! One greedy client beside a good one: what the good one keeps of its throughput and latency, under
//! the same leader.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use twostep_sim::byzantine::greedy::{GREEDY_CLIENTS, GreedyEntry};

use crate::support::{Testnet, assert_clean, positive, twostep};

/// How often to measure, because the machine may be busy with something else.
const ROUNDS: usize = 5;
/// The least part of its throughput that the good client keeps.
const PART: f64 = 1.0 / 3.0;
/// The most that a lone call may take beside a greedy client, as a median. On a machine that is too
/// busy for that, it may take three times as long as alone.
const LONE_US: f64 = 10_000.0;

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

/// Operations per second under load, and the median time of a lone call in microseconds.
fn measure(testnet: &Testnet) -> (f64, f64) {
    let bench = |load: &str| {
        let report = testnet.bench(load).ok().json();
        assert_clean(&report);
        report
    };
    let load = positive(&bench("--for 1s"), "/ops_per_s");
    let lone = bench("--for 1s --clients 1 --pipeline 1");
    (load, positive(&lone, "/p50_us"))
}

#[test]
#[ignore = "slow"]
fn a_good_client_keeps_its_share_beside_any_greedy_one() {
    let testnet = Testnet::running(6, "--allow-misbehaviour --clients 2");
    let regency = || testnet.wait_status(1)["regency"].clone();
    for GreedyEntry { name, .. } in &GREEDY_CLIENTS {
        let is_fair = |_| {
            let before = regency();
            let (alone, lone_before) = measure(&testnet);
            let mut greedy = GreedyClient::start(&testnet, name);
            let (beside, lone_us) = measure(&testnet);
            assert!(greedy.still_runs(), "{name}");
            eprintln!("{name}: {beside:.0} of {alone:.0} ops/s; a lone call: {lone_us} µs");
            let quick = lone_us < LONE_US.max(lone_before / PART);
            beside >= PART * alone && quick && regency() == before
        };
        assert!((0..ROUNDS).any(is_fair), "{name} is never fair");
    }
}
