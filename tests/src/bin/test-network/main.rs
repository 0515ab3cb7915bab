//! Measures a cluster on links with a delay and a rate (Linux, as root):
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p twostep-tests --features network --bin test-network -- \
//!     --twostep target/dist/twostep --delay-ms 10 --mbit 20 -- --clients 64 --pipeline 64 --for 8s
//! ```
//!
//! Each node has a host of its own, and so has the load. What follows `--` goes to `twostep bench`.
//!
//! With the feature `comparison` and the flag `--compare`, it measures etcd and NATS JetStream on the
//! same network as well. `comparison/mod.rs` says what that needs.

#[cfg(feature = "comparison")]
mod comparison;
mod link_faults;
mod narrow_paths;
mod system;
mod twostep;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use clap::Parser;
use twostep_bench::__private::{Process, log_to};
use twostep_sim::regions;
use twostep_tests::test_network::{Detour, Links, Route, TestNetwork};

use crate::link_faults::{Kind, Trials};
use crate::system::{Result, Speed, System, percent};
use crate::twostep::Twostep;

/// Measure a cluster on links with a delay and a rate
#[derive(Debug, Parser)]
struct Args {
    #[command(flatten)]
    twostep: Twostep,
    #[cfg(feature = "comparison")]
    #[command(flatten)]
    comparison: comparison::Comparison,
    /// How long a message takes from host to host. Milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10.0)]
    delay_ms: f64,
    /// Spread the hosts over five regions, 31 to 128 ms apart
    #[arg(long, conflicts_with = "delay_ms")]
    regions: bool,
    /// Put all hosts on one loopback device, without a switch
    #[arg(long, conflicts_with_all = ["delay_ms", "regions", "jitter_ms", "mbit", "loss_per_mille", "detour_ms"])]
    loopback: bool,
    /// How much longer a message may take. Milliseconds
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    jitter_ms: f64,
    /// How much each host can send. Megabits per second [default: no limit]
    #[arg(long, value_name = "N")]
    mbit: Option<u64>,
    /// How many of 1000 packets are lost
    #[arg(long, value_name = "N", default_value_t = 0)]
    loss_per_mille: u64,
    /// How much longer each message takes once the detour has begun. Milliseconds
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    detour_ms: f64,
    /// Begin the detour this long after the start. Milliseconds
    #[arg(long, value_name = "MS", default_value_t = 3000.0)]
    detour_at_ms: f64,
    /// Kill node 0, the first leader of `twostep`, this long after the start. Milliseconds
    #[arg(long, value_name = "MS")]
    kill_leader_at_ms: Option<u64>,
    /// Try each single fault of these kinds on a new cluster, and fail unless it serves [default: all kinds]
    #[arg(long, value_name = "KINDS", num_args = 0..=1, value_delimiter = ',', default_missing_value = "missing,one-way,firewall,old-address,two-families,second-address,dual-stack,dead-address,narrow", conflicts_with_all = ["loopback", "kill_leader_at_ms", "rounds"])]
    link_faults: Vec<Kind>,
    /// Do not start this node. Node 0 is the first leader of `twostep`
    #[arg(long, value_name = "NODE", conflicts_with_all = ["kill_leader_at_ms", "link_faults"])]
    down: Option<usize>,
    /// The number of measurements, each with a new cluster
    #[arg(long, value_name = "N", default_value_t = 1)]
    rounds: u32,
    /// Keep the directories of the clusters here, with the logs of the nodes
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

impl Args {
    /// Bytes per second.
    fn rate(&self) -> Option<u64> {
        self.mbit.map(|mbit| mbit * 1_000_000 / 8)
    }

    /// Between the hosts of these nodes, and that of the load.
    fn links(&self, nodes: usize) -> Links {
        let mut links = Links::even(nodes + 1, Route::default());
        for (one, other) in (0..=nodes).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let route = Route {
                delay: self.delay(one, other),
                jitter: milliseconds(self.jitter_ms),
                loss_per_mille: self.loss_per_mille,
                detour: Detour {
                    at: milliseconds(self.detour_at_ms),
                    extra: milliseconds(self.detour_ms),
                },
            };
            links.set_route(one, other, route);
        }
        let rate = self.rate();
        for host in 0..=nodes {
            rate.into_iter()
                .for_each(|rate| links.limit(host, rate, Duration::from_millis(100)));
        }
        links
    }

    /// From host to host.
    fn delay(&self, one: usize, other: usize) -> Duration {
        if self.regions {
            return regions::delay(one, other);
        }
        milliseconds(if self.loopback { 0.0 } else { self.delay_ms })
    }
}

fn milliseconds(ms: f64) -> Duration {
    Duration::from_secs_f64(ms / 1000.0)
}

fn main() -> Result<()> {
    let (args, mut out) = (Args::parse(), io::stdout());
    if !args.link_faults.is_empty() {
        let parent = args.keep.clone().unwrap_or_else(std::env::temp_dir);
        let trials = Trials {
            twostep: &args.twostep,
            links: &|nodes| args.links(nodes),
            folder: parent.join(format!("test-network-{}", std::process::id())),
            keeps: args.keep.is_some(),
        };
        return trials.run(&args.link_faults, &mut out);
    }
    let twostep = Box::new(args.twostep.clone());
    let mut systems: Vec<(Box<dyn System>, Vec<Speed>)> = vec![(twostep, Vec::new())];
    #[cfg(feature = "comparison")]
    for system in args
        .comparison
        .systems(&args.twostep.bench, |one, other| args.delay(one, other))?
    {
        systems.push((system, Vec::new()));
    }
    for round in 1..=args.rounds {
        for (system, speeds) in &mut systems {
            let name = system.name();
            let folder = format!("test-network-{}-{round}-{name}", std::process::id());
            let parent = args.keep.clone().unwrap_or_else(std::env::temp_dir);
            let folder = parent.join(folder);
            let measured = measure(&args, system.as_ref(), &folder);
            if args.keep.is_none() {
                fs::remove_dir_all(&folder)?;
            }
            let (speed, line) = measured?;
            writeln!(out, "round {round}: {name}: {line}")?;
            speeds.push(speed);
        }
    }
    for (system, speeds) in &systems {
        writeln!(out, "median: {}: {}", system.name(), Speed::median(speeds))?;
    }
    for (system, _) in &systems {
        writeln!(
            out,
            "an operation that {} acknowledged: {}",
            system.name(),
            system.durability()
        )?;
    }
    Ok(())
}

/// Measures a new cluster on a new network. Returns its speed, and a line with all figures.
fn measure(args: &Args, system: &dyn System, folder: &Path) -> Result<(Speed, String)> {
    let nodes = system.create(folder)?;
    if let Some(down) = args.down.filter(|down| *down >= nodes) {
        return Err(format!(
            "--down {down}: the cluster has the nodes 0 to {}",
            nodes - 1
        )
        .into());
    }
    let (links, rate) = (args.links(nodes), args.rate());
    let network = if args.loopback {
        TestNetwork::loopback()?
    } else {
        TestNetwork::start(links)?
    };
    let up = (0..nodes).filter(|node| args.down != Some(*node));
    let started = up.map(|node| start_node(system, folder, &network, node));
    let mut running = started.collect::<Result<Vec<_>>>()?;
    let sent = |host| network.sent_bytes(host);
    let before: Vec<u64> = (0..=nodes).map(sent).collect();
    let measured = thread::scope(|scope| {
        if let Some(ms) = args.kill_leader_at_ms {
            let leader = running.remove(0);
            scope.spawn(move || {
                thread::sleep(Duration::from_millis(ms));
                drop(leader);
            });
        }
        system.load(&network, folder, nodes)
    })?;
    let sent = (0..=nodes).map(|host| (sent(host) - before[host]) / measured.operations.max(1));
    let (speed, failures) = (measured.speed, &measured.failures);
    if args.loopback {
        return Ok((speed, format!("{speed}, {failures}")));
    }
    let links = describe_links(speed, &sent.collect::<Vec<_>>(), rate);
    let (segments, again) = network.tcp_segments()?;
    let again = percent(again, segments);
    let line = format!("{speed}, {failures}; TCP repeated {again} of its segments; {links}");
    Ok((speed, line))
}

/// `sent`: how many bytes each node, and then the load, sent for each operation.
fn describe_links(speed: Speed, sent: &[u64], rate: Option<u64>) -> String {
    let (load, nodes) = sent.split_last().expect("the load has a host");
    let busiest = nodes.iter().max().expect("there are nodes");
    let mut line =
        format!("the busiest node sent {busiest} bytes per operation, and the load {load}");
    if let Some(rate) = rate {
        let most = rate as f64 / *busiest.max(load) as f64;
        let part = speed.ops_per_s / most * 100.0;
        line += &format!(", so the links can carry {most:.0} ops/s: {part:.0} % used");
    }
    line
}

/// Starts a node. The load waits until enough of them are up.
fn start_node(
    system: &dyn System,
    folder: &Path,
    network: &TestNetwork,
    node: usize,
) -> Result<Process> {
    let mut command = system.node(network, folder, node);
    log_to(&mut command, &folder.join(format!("node-{node}/log")))?;
    Ok(Process::spawn(command.stdin(Stdio::null()))?)
}
