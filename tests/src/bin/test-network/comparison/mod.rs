//! Clusters of three nodes of etcd and NATS JetStream, under the load of `twostep bench --keys`.
//!
//! ```text
//! apt-get install protobuf-compiler libprotobuf-dev      # for the crate `etcd-client`
//! cargo run --release -p twostep-tests --features comparison --bin test-network -- \
//!     --compare --twostep target/dist/twostep --delay-ms 10 --mbit 20 --rounds 5 -- \
//!     --keys 1000 --clients 64 --pipeline 64 --op-bytes 1024 --for 8s
//! ```
//!
//! All systems get the same keys and values, and all clients call the leader.
//!
//! | | etcd | NATS JetStream |
//! |---|---|---|
//! | an operation | a put | a publish to a stream with 3 replicas in files; the key is its subject |
//! | the pipeline of a client | transactions of up to 128 puts | asynchronous publishes |
//! | acknowledged when two of three nodes | have synced it to disk | have written it to a file. A second cluster syncs it, too |
//!
//! etcd sends heartbeats once per round trip, but at most every 100 ms. Its election time-out is ten
//! round trips with full queues.
//!
//! Both tolerate crashes only, as `twostep` does with `--testnet "--mode crash"`. Their sockets have
//! the default congestion control of the kernel, and those of `twostep` have `bbr`. So set the `sysctl`
//! `net.ipv4.tcp_congestion_control` to `bbr` first.

mod etcd;
mod load;
mod nats;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::{Args, Parser};
use twostep_tests::test_network::TestNetwork;

use self::etcd::Etcd;
use self::load::Load;
use self::nats::Nats;
use crate::system::{Result, System};

const NODES: usize = 3;

#[derive(Args, Clone, Debug)]
pub struct Comparison {
    /// Also measure etcd and NATS JetStream, alternating with twostep. `twostep bench` can then
    /// have only the options `--keys`, which it needs, `--clients`, `--pipeline`, `--op-bytes` and `--for`
    #[arg(long)]
    compare: bool,
    /// The etcd program
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    etcd: PathBuf,
    /// The NATS program
    #[arg(long, value_name = "FILE", default_value = "nats-server")]
    nats_server: PathBuf,
}

impl Comparison {
    /// The systems to measure under the load that `bench` describes. `delay` is from host to host.
    pub fn systems(
        &self,
        bench: &[String],
        delay: impl Fn(usize, usize) -> Duration,
    ) -> Result<Vec<Box<dyn System>>> {
        if !self.compare {
            return Ok(Vec::new());
        }
        let load = Load::parse_from(bench);
        let pairs = (0..NODES).flat_map(|one| (0..one).map(move |other| (one, other)));
        let longest = pairs.map(|(one, other)| delay(one, other)).max();
        let round_trip = 2 * longest.unwrap_or_default();
        let etcd = Etcd::new(&self.etcd, round_trip, load.clone())?;
        let nats = |syncs| Nats::new(&self.nats_server, syncs, load.clone()).map(Box::new);
        Ok(vec![Box::new(etcd), nats(false)?, nats(true)?])
    }
}

/// What the program says of its version. `install` is the advice if there is no such program.
fn version(program: &Path, install: &str) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|why| {
        let program = program.display();
        format!("cannot run `{program}` ({why}). {install}")
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().next().and_then(|line| line.rsplit(' ').next());
    Ok(version.unwrap_or_default().to_owned())
}

fn create_folders(folder: &Path) -> Result<usize> {
    for node in 0..NODES {
        fs::create_dir_all(folder.join(format!("node-{node}")))?;
    }
    Ok(NODES)
}

/// The addresses of all nodes.
fn urls(scheme: &str, port: u16) -> Vec<String> {
    (0..NODES).map(|node| url(scheme, node, port)).collect()
}

fn url(scheme: &str, node: usize, port: u16) -> String {
    format!("{scheme}://{}:{port}", TestNetwork::address(node))
}
