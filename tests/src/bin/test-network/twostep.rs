//! A cluster of `twostep`, with `twostep bench` as its load.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use serde::Deserialize;
use twostep_bench::__private::run_node;
use twostep_engine::node::status::NodeStatus;
use twostep_tests::test_network::TestNetwork;

use crate::system::{Measured, Result, Speed, System, percent};

pub const PORT: u16 = 27_100;

#[derive(Args, Clone, Debug)]
pub struct Twostep {
    /// The program to measure
    #[arg(long, value_name = "FILE")]
    pub twostep: PathBuf,
    /// Options of `twostep testnet`, such as `--mode crash`
    #[arg(
        long,
        value_name = "OPTIONS",
        default_value = "",
        allow_hyphen_values = true
    )]
    testnet: String,
    /// Options of `twostep bench`
    #[arg(last = true)]
    pub bench: Vec<String>,
}

/// What `twostep bench --json` prints, and more.
#[derive(Deserialize)]
struct Report {
    operations: u64,
    ops_per_s: f64,
    p50_us: u64,
    p99_us: u64,
    longest_pause_us: u64,
    bundles: u64,
    retries: u64,
    busy: u64,
    unknown: u64,
}

impl Twostep {
    pub fn is_in_memory(&self) -> bool {
        self.testnet.contains("memory")
    }

    /// The same cluster over this transport, with its default size of packets.
    pub fn over(&self, transport: &str) -> Twostep {
        let mut testnet = format!("--transport {transport}");
        let mut words = self.testnet.split_whitespace();
        while let Some(word) = words.next() {
            match word.split('=').next() {
                Some("--transport" | "--mtu") if word.contains('=') => {}
                Some("--transport" | "--mtu") => drop(words.next()),
                _ => testnet.extend([" ", word]),
            }
        }
        Twostep {
            testnet,
            ..self.clone()
        }
    }

    /// The status of each node that runs.
    pub fn statuses(&self, folder: &Path) -> Result<Vec<NodeStatus>> {
        let output = Command::new(&self.twostep)
            .args(["status", "--json", "--dir"])
            .arg(folder)
            .output()?;
        let all: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout)?;
        let running = all.into_iter().filter(|one| one.get("error").is_none());
        Ok(running
            .map(serde_json::from_value)
            .collect::<serde_json::Result<_>>()?)
    }
}

/// What went wrong, in words. A body is sent twice if a leader repeats it, or if a node fetches it.
fn failures(report: &Report, nodes: &[NodeStatus]) -> String {
    let most = |figure: fn(&NodeStatus) -> u64| nodes.iter().map(figure).max().unwrap_or(0);
    let sum = |name| -> u64 { nodes.iter().filter_map(|one| one.counters.get(name)).sum() };
    let bodies = sum("retransmitted.propose") + sum("retransmitted.fetch");
    format!(
        "{} busy, {} unknown, {} leader changes, longest stall {} ms; sent twice: {} of bundles, {} of decrees",
        report.busy,
        report.unknown,
        most(|node| node.regency),
        report.longest_pause_us / 1000,
        percent(report.retries, report.bundles),
        percent(bodies, most(|node| node.learned)),
    )
}

impl System for Twostep {
    fn name(&self) -> &'static str {
        "twostep"
    }

    fn durability(&self) -> &'static str {
        if self.is_in_memory() {
            return "a quorum of nodes has it in memory";
        }
        "a quorum of nodes has synced it to disk"
    }

    /// The nodes have the addresses of the hosts.
    fn create(&self, folder: &Path) -> Result<usize> {
        let made = Command::new(&self.twostep)
            .args(["testnet", "--clients", "1", "--dir"])
            .arg(folder)
            .args(self.testnet.split_whitespace())
            .stdout(Stdio::null())
            .status()?;
        if !made.success() {
            return Err("`twostep testnet` failed".into());
        }
        let mut nodes = 0;
        while folder.join(format!("node-{nodes}")).exists() {
            nodes += 1;
        }
        for member in fs::read_dir(folder)? {
            let file = member?.path().join("cluster.toml");
            let mut text = fs::read_to_string(&file)?;
            for node in 0..nodes {
                let local = format!("127.0.0.1:{}\"", usize::from(PORT) + node);
                let address = format!("{}:{PORT}\"", TestNetwork::address(node));
                text = text.replace(&local, &address);
            }
            fs::write(file, text)?;
        }
        Ok(nodes)
    }

    fn node(&self, network: &TestNetwork, folder: &Path, node: usize) -> Command {
        let mut command = network.command(node, &self.twostep);
        run_node(&mut command, &folder.join(format!("node-{node}")));
        if self.is_in_memory() {
            command.arg("--first-start");
        }
        command
    }

    fn load(&self, network: &TestNetwork, folder: &Path, host: usize) -> Result<Measured> {
        Ok(self.bench(network.command(host, &self.twostep), folder)?.0)
    }
}

impl Twostep {
    /// Makes the load with this `program`. Also returns how many calls ended without a known outcome.
    pub fn bench(&self, mut program: Command, folder: &Path) -> Result<(Measured, u64)> {
        let output = program
            .args(["bench", "--json", "--cluster"])
            .arg(folder.join("client-0"))
            .args(&self.bench)
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let Some(json) = text.lines().rfind(|line| line.starts_with('{')) else {
            return Err(format!("bench: {text}{}", String::from_utf8_lossy(&output.stderr)).into());
        };
        let report: Report = serde_json::from_str(json)?;
        let ms = |us: u64| us as f64 / 1000.0;
        let measured = Measured {
            operations: report.operations,
            speed: Speed {
                ops_per_s: report.ops_per_s,
                p50_ms: ms(report.p50_us),
                p99_ms: ms(report.p99_us),
            },
            failures: failures(&report, &self.statuses(folder)?),
        };
        Ok((measured, report.unknown))
    }
}
