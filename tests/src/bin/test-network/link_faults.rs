//! Tries each single fault of a link, between two nodes or between a node and the load.
//!
//! Each fault gets a new cluster. Its nodes must have exactly the links that the fault allows, and must keep
//! them. The load must get all its answers. The speed is printed, and not judged.

mod addressing;

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use twostep_bench::__private::{Process, log_to, run_node};
use twostep_tests::test_network::{Links, TestNetwork};

use self::addressing::{Addressing, HostAddress, Listen, use_names, write_hosts};
use crate::system::{Result, System};
use crate::twostep::{PORT, Twostep};

/// How long the name servers of Kubernetes may give the old address of a pod.
const OLD_ADDRESS_FOR: Duration = Duration::from_secs(30);
/// Shorter than that, so that the links do not come from the corrected name.
const LINKED_WITHIN: Duration = Duration::from_secs(20);
/// Two dials that cross cost one link, and both beside a node before release 0.4.0.
const LINKS_LOST_MAX: u64 = 2;
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// No packet passes between two hosts
    Missing,
    /// Packets pass in one direction only
    OneWay,
    /// One node cannot dial another one, which can dial it
    Firewall,
    /// The name of a node leads to an unused address for 30 s
    OldAddress,
    /// Each name has an IPv4 and an IPv6 address, and loads know only one of them
    TwoFamilies,
    /// The nodes listen at 0.0.0.0, and each name leads to a second address of its host
    SecondAddress,
    /// The nodes listen at `[::]` with `bindv6only` set, and each name has second addresses of both families
    DualStack,
    /// Packets to the first addresses of each name vanish
    DeadAddress,
    /// A path drops large packets, and tells nobody
    Narrow,
}

impl Kind {
    fn addressing(self) -> Addressing {
        match self {
            Kind::TwoFamilies => Addressing::TWO_FAMILIES,
            Kind::SecondAddress => Addressing::SECOND_ADDRESS,
            Kind::DualStack => Addressing::DUAL_STACK,
            Kind::DeadAddress => Addressing::DEAD_ADDRESSES,
            _ => Addressing::PLAIN,
        }
    }
}

/// The hosts have the numbers of their nodes. The last one has the load.
#[derive(Clone, Copy, Debug)]
struct Fault {
    kind: Kind,
    from: usize,
    to: usize,
}

impl Fault {
    fn all(kind: Kind, nodes: usize) -> impl Iterator<Item = Fault> {
        let pairs = (0..=nodes).flat_map(move |from| (0..=nodes).map(move |to| (from, to)));
        let pairs = pairs.filter(move |&(from, to)| match kind {
            Kind::Missing => from < to,
            Kind::OneWay => from != to,
            Kind::Firewall => from != to && from.max(to) < nodes,
            Kind::OldAddress => from == to && to < nodes,
            // These concern all nodes at once.
            Kind::TwoFamilies | Kind::SecondAddress | Kind::DualStack | Kind::DeadAddress => {
                (from, to) == (0, 0)
            }
            Kind::Narrow => false,
        });
        pairs.map(move |(from, to)| Fault { kind, from, to })
    }

    fn apply(self, links: &mut Links) {
        let Fault { kind, from, to } = self;
        match kind {
            Kind::Missing => {
                links.block(from, to, None);
                links.block(to, from, None);
            }
            Kind::OneWay => links.block(from, to, None),
            Kind::Firewall => links.block(from, to, Some(PORT)),
            _ => {}
        }
    }

    fn allows_link(self, one: usize, other: usize) -> bool {
        !matches!(self.kind, Kind::Missing | Kind::OneWay)
            || ![(one, other), (other, one)].contains(&(self.from, self.to))
    }

    fn in_words(self, nodes: usize) -> String {
        let [from, to] = [self.from, self.to].map(|host| {
            if host < nodes {
                format!("node {host}")
            } else {
                "the load".to_owned()
            }
        });
        match self.kind {
            Kind::Missing => format!("no link between {from} and {to}"),
            Kind::OneWay => format!("no packet from {from} to {to}"),
            Kind::Firewall => format!("{from} cannot dial {to}"),
            Kind::OldAddress => format!("the name of {to} leads to an old address"),
            Kind::TwoFamilies => "names with both families".to_owned(),
            Kind::SecondAddress => "second addresses behind 0.0.0.0".to_owned(),
            Kind::DualStack => "second addresses of both families behind [::]".to_owned(),
            Kind::DeadAddress => "names with dead addresses".to_owned(),
            Kind::Narrow => unreachable!("`narrow_paths` tries it"),
        }
    }
}

pub struct Trials<'a> {
    pub twostep: &'a Twostep,
    /// The links without a fault, for this number of nodes.
    pub links: &'a dyn Fn(usize) -> Links,
    pub folder: PathBuf,
    pub keeps: bool,
}

impl Trials<'_> {
    pub fn run(&self, kinds: &[Kind], out: &mut impl Write) -> Result<()> {
        let nodes = self.twostep.create(&self.folder)?;
        fs::remove_dir_all(&self.folder)?;
        let mut failed = 0;
        let faults = kinds.iter().flat_map(|kind| Fault::all(*kind, nodes));
        for (number, fault) in faults.enumerate() {
            let folder = self.folder.with_extension(number.to_string());
            let outcome = self.try_fault(fault, &folder);
            failed += usize::from(outcome.is_err());
            let line = outcome.unwrap_or_else(|why| format!("FAILED: {why}"));
            writeln!(out, "{}: {line}", fault.in_words(nodes))?;
            if !self.keeps {
                fs::remove_dir_all(&folder)?;
            }
        }
        if kinds.contains(&Kind::Narrow) {
            failed += crate::narrow_paths::run(self, out)?;
        }
        if failed > 0 {
            return Err(format!("the cluster did not tolerate {failed} of the faults").into());
        }
        Ok(())
    }

    fn try_fault(&self, fault: Fault, folder: &Path) -> Result<String> {
        let nodes = self.twostep.create(folder)?;
        use_names(folder, nodes)?;
        let moved = (fault.kind == Kind::OldAddress).then_some(fault.to);
        let addressing = fault.kind.addressing();
        write_hosts(folder, nodes, addressing.names, moved)?;
        let mut links = (self.links)(nodes);
        fault.apply(&mut links);
        let (network, began) = (TestNetwork::start(links)?, Instant::now());
        addressing.apply(&network, nodes + 1)?;
        let started =
            (0..nodes).map(|node| self.start_node(&network, folder, node, addressing.listen));
        let _running = started.collect::<Result<Vec<_>>>()?;

        // Links that crossed have settled once two looks agree.
        let mut lost = None;
        loop {
            thread::sleep(LOOK_EVERY);
            match self.links_lost(fault, folder, nodes) {
                Ok(count) if lost == Some(count) => break,
                Ok(_) if began.elapsed() > LINKED_WITHIN => return Err("links flap".into()),
                Err(why) if began.elapsed() > LINKED_WITHIN => return Err(why),
                found => lost = found.ok(),
            }
        }
        let line = self.load(&network, folder, nodes)?;
        if lost != Some(self.links_lost(fault, folder, nodes)?) {
            return Err(format!("a link ended under load; {line}").into());
        }
        if addressing != Addressing::PLAIN {
            self.check_doctor(&network, folder, true)?;
        }
        for address in addressing.lone {
            write_hosts(folder, nodes, &[*address], None)?;
            let loaded = self.load(&network, folder, nodes);
            loaded.map_err(|why| format!("a load that knows only {address:?}: {why}"))?;
        }
        if addressing.listen == Listen::ByName {
            // The name gets an address after the start.
            write_hosts(
                folder,
                nodes,
                &[HostAddress::V4, HostAddress::SecondV4],
                None,
            )?;
            self.check_doctor(&network, folder, false)?;
        }
        if moved.is_some() {
            thread::sleep(OLD_ADDRESS_FOR.saturating_sub(began.elapsed()));
            write_hosts(folder, nodes, addressing.names, None)?;
            self.load(&network, folder, nodes)?;
            self.links_lost(fault, folder, nodes)?;
        }
        Ok(line)
    }

    fn load(&self, network: &TestNetwork, folder: &Path, host: usize) -> Result<String> {
        let (measured, unknown) = self
            .twostep
            .bench(self.program(network, folder, host), folder)?;
        let line = format!("{}, {}", measured.speed, measured.failures);
        if measured.operations == 0 || unknown > 0 {
            return Err(line.into());
        }
        Ok(line)
    }

    /// `doctor` on node 0 must reach all peers, and tell whether the node serves its whole name.
    fn check_doctor(&self, network: &TestNetwork, folder: &Path, serves: bool) -> Result<()> {
        let mut doctor = self.program(network, folder, 0);
        doctor.args(["doctor", "--dir"]).arg(folder.join("node-0"));
        let said = String::from_utf8(doctor.output()?.stdout)?;
        let reaches_all = said.contains(" answers in ") && !said.contains("FAIL  node");
        if !reaches_all || said.contains(" own name ") == serves {
            return Err(format!("doctor says:\n{said}").into());
        }
        Ok(())
    }

    /// How many links between nodes have ended so far. Fails unless just the expected ones are up.
    fn links_lost(&self, fault: Fault, folder: &Path, nodes: usize) -> Result<u64> {
        let statuses = self.twostep.statuses(folder)?;
        if statuses.len() < nodes {
            return Err(format!("only {} nodes answer", statuses.len()).into());
        }
        let mut lost = 0;
        for status in &statuses {
            for peer in &status.peers {
                let (one, other) = (status.node, peer.node);
                if peer.up != fault.allows_link(one.into(), other.into()) {
                    let why = peer.why.as_deref().unwrap_or("it is up despite the fault");
                    return Err(format!("the link of node {one} to node {other}: {why}").into());
                }
                if peer.links_lost > LINKS_LOST_MAX {
                    return Err(format!("the link of node {one} to node {other} flaps").into());
                }
                lost += peer.links_lost;
            }
        }
        Ok(lost)
    }

    fn start_node(
        &self,
        network: &TestNetwork,
        folder: &Path,
        node: usize,
        listen: Listen,
    ) -> Result<Process> {
        let (mut command, own) = (
            self.program(network, folder, node),
            folder.join(format!("node-{node}")),
        );
        run_node(&mut command, &own);
        let listen = listen.ip(node).map(|ip| SocketAddr::new(ip, PORT));
        command.args(listen.map(|at| format!("--listen={at}")));
        command.args(self.twostep.is_in_memory().then_some("--first-start"));
        log_to(&mut command, &own.join("log"))?;
        Ok(Process::spawn(command.stdin(Stdio::null()))?)
    }

    /// `twostep` on a host, in a mount namespace that has the names of this cluster.
    fn program(&self, network: &TestNetwork, folder: &Path, host: usize) -> Command {
        let mut command = network.command(host, Path::new("unshare"));
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        command.args(["--mount", "sh", "-c", script]);
        command.arg(folder.join("hosts")).arg(&self.twostep.twostep);
        command
    }
}
