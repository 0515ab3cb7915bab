//! Tries paths that drop large frames without a report, over both transports.
//!
//! Each path gets a new cluster, which must store and return a large value. `doctor` must name just the
//! nodes behind such a path, and none once its advice is followed.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use serde::Deserialize;
use twostep_bench::__private::{Process, log_to};
use twostep_tests::test_network::TestNetwork;

use crate::link_faults::Trials;
use crate::system::{Result, System};
use crate::twostep::Twostep;

/// What an overlay network leaves of 1,500 bytes.
const CARRIED_BYTES: usize = 1400;
const VALUE_BYTES: usize = 5000;

/// Which frames pass a narrow path. The first half of the nodes and the load stand at one site.
#[derive(Clone, Copy, Debug)]
enum Narrow {
    BetweenSites,
    FromFirstSite,
    ToFirstSite,
    FromLoad,
    ToLoad,
}

impl Narrow {
    const ALL: [(Narrow, &str); 5] = [
        (Narrow::BetweenSites, "between two sites"),
        (Narrow::FromFirstSite, "from the leader's site"),
        (Narrow::ToFirstSite, "to the leader's site"),
        (Narrow::FromLoad, "from the load"),
        (Narrow::ToLoad, "to the load"),
    ];

    /// The hosts have the numbers of their nodes. The last one has the load.
    fn applies(self, from: usize, to: usize, nodes: usize) -> bool {
        let is_first = |host| host < nodes / 2 || host == nodes;
        match self {
            Narrow::BetweenSites => is_first(from) != is_first(to),
            Narrow::FromFirstSite => is_first(from) && !is_first(to),
            Narrow::ToFirstSite => !is_first(from) && is_first(to),
            Narrow::FromLoad => from == nodes,
            Narrow::ToLoad => to == nodes,
        }
    }
}

/// Prints a line for each path. Returns how many of them failed.
pub fn run(trials: &Trials<'_>, out: &mut impl Write) -> Result<usize> {
    let mut failed = 0;
    for transport in ["tcp", "udp"] {
        let twostep = trials.twostep.over(transport);
        for (narrow, words) in Narrow::ALL {
            let folder = trials
                .folder
                .with_extension(format!("{transport}-{narrow:?}"));
            let outcome = try_path(trials, &twostep, narrow, &folder);
            failed += usize::from(outcome.is_err());
            let line = outcome.unwrap_or_else(|why| format!("FAILED: {why}"));
            writeln!(out, "no large packet {words}, over {transport}: {line}")?;
            if !trials.keeps {
                fs::remove_dir_all(&folder)?;
            }
        }
    }
    Ok(failed)
}

fn try_path(
    trials: &Trials<'_>,
    twostep: &Twostep,
    narrow: Narrow,
    folder: &Path,
) -> Result<String> {
    let nodes = twostep.create(folder)?;
    let mut links = (trials.links)(nodes);
    for (from, to) in (0..=nodes).flat_map(|from| (0..=nodes).map(move |to| (from, to))) {
        if narrow.applies(from, to, nodes) {
            links.drop_above(from, to, CARRIED_BYTES);
        }
    }
    let network = TestNetwork::start(links)?;
    let cluster = Cluster {
        twostep,
        network,
        folder,
        nodes,
    };
    let running = cluster.start()?;
    let took = cluster.store_and_read("x")?;

    let is_behind =
        |node: &usize| narrow.applies(0, *node, nodes) || narrow.applies(*node, 0, nodes);
    let (named, advice) = cluster.doctor()?;
    if named != Vec::from_iter((1..nodes).filter(is_behind)) {
        return Err(format!("doctor names the paths to nodes {named:?}").into());
    }
    if !named.is_empty() {
        drop(running);
        cluster.follow(&advice)?;
        let _running = cluster.start()?;
        cluster.store_and_read("y")?;
        if let (_, advice) = cluster.doctor()?
            && !advice.is_empty()
        {
            return Err(format!("after its advice, doctor says: {advice}").into());
        }
    }
    Ok(format!("{took}; doctor names nodes {named:?}"))
}

struct Cluster<'a> {
    twostep: &'a Twostep,
    network: TestNetwork,
    folder: &'a Path,
    nodes: usize,
}

impl Cluster<'_> {
    fn start(&self) -> Result<Vec<Process>> {
        let start = |node| {
            let mut command = self.twostep.node(&self.network, self.folder, node);
            log_to(&mut command, &self.folder.join(format!("node-{node}/log")))?;
            Ok(Process::spawn(command.stdin(Stdio::null()))?)
        };
        (0..self.nodes).map(start).collect()
    }

    /// The links come up with a short call. Each call has a new client, so none knows the path.
    fn store_and_read(&self, fill: &str) -> Result<String> {
        self.call(&["put", "short", fill])?;
        let (value, began) = (fill.repeat(VALUE_BYTES), Instant::now());
        self.call(&["put", "long", &value])?;
        let stored = began.elapsed();
        if self.call(&["get", "long"])?.trim_end() != value {
            return Err("another value came back".into());
        }
        let read = began.elapsed().saturating_sub(stored);
        Ok(format!("stored in {stored:.1?}, read in {read:.1?}"))
    }

    fn call(&self, words: &[&str]) -> Result<String> {
        let mut command = self.network.command(self.nodes, &self.twostep.twostep);
        command.args(["client", "--timeout", "30s", "--cluster"]);
        output_of(command.arg(self.folder.join("client-0")).args(words))
    }

    /// The nodes to which node 0 finds that large packets are dropped, and what it says of the last.
    fn doctor(&self) -> Result<(Vec<usize>, String)> {
        let mut command = self.network.command(0, &self.twostep.twostep);
        command.args(["doctor", "--json", "--dir"]);
        let (mut named, mut advice) = (Vec::new(), String::new());
        for line in output_of(command.arg(self.folder.join("node-0")))?.lines() {
            let Check {
                check,
                outcome,
                text,
            } = serde_json::from_str(line)?;
            let Some(node) = check.strip_prefix("node ").filter(|_| outcome != "ok") else {
                continue;
            };
            if !text.contains("drops large packets") {
                return Err(format!("doctor says of {check}: {text}").into());
            }
            named.push(node.parse()?);
            advice = text;
        }
        Ok((named, advice))
    }

    fn follow(&self, advice: &str) -> Result<()> {
        if advice.ends_with("Set mtu = 1200 in all cluster files") {
            for member in fs::read_dir(self.folder)? {
                let file = member?.path().join("cluster.toml");
                let text = fs::read_to_string(&file)?;
                fs::write(file, text.replace("mtu = 1472", "mtu = 1200"))?;
            }
        } else if advice.contains("Lower the MTU of the interfaces") {
            for host in 0..=self.nodes {
                let mut ip = self.network.command(host, Path::new("ip"));
                output_of(ip.args(["link", "set", "eth0", "mtu", "1280"]))?;
            }
        }
        Ok(())
    }
}

/// A line of `twostep doctor --json`.
#[derive(Deserialize)]
struct Check {
    check: String,
    outcome: String,
    text: String,
}

fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let [said, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if !output.status.success() {
        return Err(format!("{}: {said}{errors}", output.status).into());
    }
    Ok(said.into_owned())
}
