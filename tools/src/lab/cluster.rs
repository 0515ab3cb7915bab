//! A cluster of child processes on this machine, in a temporary folder.
//!
//! Nothing outlives it. Children end when their standard input closes, even if this process is
//! killed. When the value is dropped, the children end or are killed, and then the folder is
//! removed.

mod change;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use tempfile::TempDir;
use twostep_bench::__private::{end_all, free_ports};
use twostep_engine::__private::{Heritage, create_at};
use twostep_engine::configuration::{Configuration, Limits, PROTOCOL_VERSION};
use twostep_engine::node::control::{self, Fault, Request};
use twostep_engine::node::status::{MissingNode, NodeStatus};
use twostep_engine::node::testnet::{self, TestnetPlan};
use twostep_engine::node::tunables::{Durability, NodeOptions};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_net::{Address, Carrier};

use self::change::ChangeUnderWay;
pub use self::change::NodeChange;
use super::drivers::Drivers;
use super::process::LocalNode;
use super::process_fault::ProcessFault;
use crate::interrupt::Interrupt;
use twostep_engine::node::orders::missing_in_words;
use twostep_engine::node::program::EXIT_ADDRESS_IN_USE;

/// How often a start is repeated with other ports, if another process takes one meanwhile.
const PORT_TRIES: usize = 5;
/// Below the ports that the system gives to outgoing connections.
pub const PORTS: std::ops::Range<u16> = 18_000..32_000;
const START_WITHIN: Duration = Duration::from_secs(20);
/// How long the nodes may take to reach each other.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// How long children may take to end before they are killed.
const END_WITHIN: Duration = Duration::from_millis(1500);
/// The same for nodes that will start again: they may have much to write.
const ORDERLY_END_WITHIN: Duration = Duration::from_secs(8);
/// How often the user hears which nodes are missing.
const REPORT_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct LocalClusterConfig {
    pub model: FaultModel,
    /// How many clients, the first ones, the nodes trust not to lie. In mode lean this saves signatures.
    pub trusted_clients: usize,
    pub f: usize,
    pub learners: usize,
    pub clients: usize,
    pub options: NodeOptions,
    pub carrier: Carrier,
    pub limits: Limits,
    /// Whether nodes execute decrees before they are decided.
    pub tentative: bool,
    /// Whether nodes and clients accept orders to lie.
    pub misbehaviour: bool,
    /// Whether producers may compress their batches from the first decree on.
    pub has_compression: bool,
}

pub struct LocalCluster {
    config: LocalClusterConfig,
    configuration: Configuration,
    /// Ascending by number.
    nodes: Vec<LocalNode>,
    change: Option<ChangeUnderWay>,
    /// How many nodes were added so far.
    newcomers: usize,
    /// CPU seconds of the nodes that are no members any more.
    cpu_gone_s: f64,
    interrupt: Interrupt,
    // Dropped last: the children's files are in it.
    folder: TempDir,
}

impl LocalCluster {
    /// Makes keys and folders, and starts every node.
    pub fn start(config: &LocalClusterConfig, interrupt: &Interrupt) -> Result<LocalCluster> {
        for _ in 0..PORT_TRIES {
            if let Some(cluster) = LocalCluster::try_start(config, interrupt)? {
                return Ok(cluster);
            }
            if interrupt.is_raised() {
                bail!("interrupted");
            }
        }
        bail!("no free ports on 127.0.0.1 after {PORT_TRIES} tries with other ones each time")
    }

    /// None if another process took one of the ports meanwhile.
    fn try_start(
        config: &LocalClusterConfig,
        interrupt: &Interrupt,
    ) -> Result<Option<LocalCluster>> {
        let count = testnet::nodes_of(config.model, config.f);
        let ports = free_ports(PORTS, count, config.carrier.transport)?;
        let folder = tempfile::Builder::new()
            .prefix("twostep-")
            .tempdir()
            .context("cannot make a temporary directory")?;
        interrupt.add_folder(folder.path());
        let address = |port: u16| Address::Socket((Ipv4Addr::LOCALHOST, port).into());
        let plan = TestnetPlan {
            mode: config.model,
            f: config.f,
            learners: config.learners,
            admission: None,
            addresses: ports.map(address).collect(),
            clients: config.clients,
            trusted_clients: config.trusted_clients,
            admins: (1, 1),
            limits: config.limits,
            options: config.options.clone(),
            carrier: config.carrier,
            tentative: config.tentative,
            misbehaviour: config.misbehaviour,
            backup: None,
        };
        let mut heritage = Heritage::at_version(PROTOCOL_VERSION);
        heritage.founding.has_compression = config.has_compression;
        let configuration = create_at(folder.path(), &plan, &heritage)?;
        let ids = configuration.nodes();
        let nodes = ids.iter().zip(&plan.addresses).map(|(id, address)| {
            let folder = testnet::node_folder(folder.path(), id);
            LocalNode::new(id, address.to_string(), folder)
        });
        let mut cluster = LocalCluster {
            nodes: nodes.collect(),
            configuration,
            config: config.clone(),
            change: None,
            newcomers: 0,
            cpu_gone_s: 0.0,
            interrupt: interrupt.clone(),
            folder,
        };
        for node in &mut cluster.nodes {
            node.start(true)?;
        }
        // A node listens before it does anything else, so a port that is taken shows at once.
        let start_by = Instant::now() + START_WITHIN;
        while !interrupt.is_raised() {
            let mut waiting = false;
            for node in &mut cluster.nodes {
                match node.ended()? {
                    Some(status) if status.code() == Some(i32::from(EXIT_ADDRESS_IN_USE)) => {
                        return Ok(None);
                    }
                    Some(status) => return Err(node.death(status)),
                    None => waiting |= !node.folder.join(control::SOCKET_FILE).exists(),
                }
            }
            if !waiting {
                return Ok(Some(cluster));
            }
            if Instant::now() > start_by {
                bail!(
                    "the nodes did not start within {} s",
                    START_WITHIN.as_secs()
                );
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(None)
    }

    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Every running node with its process and address.
    pub fn processes(&self) -> Vec<(NodeId, u32, String)> {
        let process = |node: &LocalNode| {
            let pid = node.child.as_ref()?.id();
            Some((node.id, pid, node.address.clone()))
        };
        self.nodes.iter().filter_map(process).collect()
    }

    pub fn client(&self, client: usize) -> PathBuf {
        testnet::client_folder(self.folder.path(), client)
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Leaves the folder behind when the cluster ends; where it is.
    pub fn keep_folder(&mut self) -> &Path {
        self.folder.disable_cleanup(true);
        self.interrupt.keep_folder(self.folder.path());
        self.folder.path()
    }

    pub fn start_ready(config: &LocalClusterConfig, interrupt: &Interrupt) -> Result<LocalCluster> {
        let mut cluster = LocalCluster::start(config, interrupt)?;
        cluster.wait_ready(|_| {})?;
        Ok(cluster)
    }

    /// Waits until every node reports that it reaches every quorum. `on_missing` gets the missing
    /// nodes once a second. Fails after [`READY_WITHIN`], and on an interrupt.
    pub fn wait_ready(&mut self, mut on_missing: impl FnMut(&[MissingNode])) -> Result<()> {
        let until = Instant::now() + READY_WITHIN;
        let mut report_at = Instant::now() + REPORT_EVERY;
        loop {
            if self.interrupt.is_raised() {
                bail!("interrupted before the cluster was ready");
            }
            self.check_children()?;
            let missing = self.missing();
            if missing.is_empty() {
                return Ok(());
            }
            if Instant::now() > until {
                let (seconds, missing) = (READY_WITHIN.as_secs(), missing_in_words(&missing));
                bail!("the cluster is not ready after {seconds} s: {missing}");
            }
            if Instant::now() > report_at {
                report_at += REPORT_EVERY;
                on_missing(&missing);
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// The nodes that the first running node misses, if it is not ready; none once all are ready.
    pub fn missing(&mut self) -> Vec<MissingNode> {
        let faults: Vec<_> = self.nodes.iter().filter_map(|node| node.fault).collect();
        for node in self.nodes.iter_mut().filter(|node| node.child.is_some()) {
            match node.query(false) {
                Some(status) if status.ready => {}
                // After a restart, a liar takes its false votes for signs of an old journal. Then it needs all its links.
                Some(status)
                    if node.misbehaved.is_some()
                        && status.abstaining.is_some()
                        && faults.contains(&ProcessFault::MissingName(node.id)) => {}
                Some(status) => return status.missing,
                None => {
                    let why = "it does not answer on its control socket".to_owned();
                    return vec![MissingNode {
                        node: node.id.0,
                        why,
                    }];
                }
            }
        }
        Vec::new()
    }

    /// Fails if a node has ended by itself.
    pub fn check_children(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if let Some(status) = node.ended()? {
                node.child = None;
                let leaves = self
                    .change
                    .as_ref()
                    .is_some_and(|change| change.lets_go(node.id));
                if !leaves || !status.success() {
                    return Err(node.death(status));
                }
            }
        }
        Ok(())
    }

    /// The status of every node; none for those that do not answer.
    pub fn statuses(&mut self, digests: bool) -> Vec<(NodeId, Option<NodeStatus>)> {
        let nodes = self.nodes.iter_mut();
        nodes.map(|node| (node.id, node.query(digests))).collect()
    }

    /// The status of one node without digests; none if it does not answer.
    pub fn status(&mut self, id: NodeId) -> Option<NodeStatus> {
        self.node(id).ok()?.query(false)
    }

    /// CPU seconds of all node processes, as of their last statuses.
    pub fn cpu_s(&self) -> f64 {
        let nodes = self.nodes.iter().map(LocalNode::cpu_s);
        self.cpu_gone_s + nodes.sum::<f64>()
    }

    fn ids(&self, filter: impl Fn(&LocalNode) -> bool) -> Vec<NodeId> {
        let nodes = self.nodes.iter().filter(|node| filter(node));
        nodes.map(|node| node.id).collect()
    }

    pub fn live(&self) -> Vec<NodeId> {
        self.ids(|node| node.child.is_some())
    }

    /// Unlike [`live`](Self::live), this notices a process that has exited by itself.
    pub fn is_running(&mut self, id: NodeId) -> bool {
        self.node(id)
            .is_ok_and(|node| node.child.is_some() && matches!(node.ended(), Ok(None)))
    }

    pub fn down(&self) -> Vec<NodeId> {
        self.ids(|node| node.child.is_none())
    }

    /// The nodes that count among f: those that are down, that abstain after a restart, or that
    /// lied.
    pub fn faulty(&self) -> Vec<NodeId> {
        self.ids(|node| node.child.is_none() || node.restarted || node.misbehaved.is_some())
    }

    /// The nodes that were ordered to lie, and their strategies.
    pub fn liars(&self) -> Vec<(NodeId, &str)> {
        let nodes = self.nodes.iter();
        nodes
            .filter_map(|node| Some((node.id, node.misbehaved.as_deref()?)))
            .collect()
    }

    pub fn last_statuses(&self) -> impl Iterator<Item = (NodeId, Option<&NodeStatus>)> {
        let nodes = self.nodes.iter();
        nodes.map(|node| (node.id, node.last_status.as_ref()))
    }

    /// As of the last statuses. A cluster that is ready has one of each node.
    pub fn drivers(&self) -> Drivers {
        Drivers::of(self.last_statuses().filter_map(|(_, status)| status))
    }

    pub fn misbehave(&mut self, id: NodeId, strategy: &str) -> Result<()> {
        let lie = Some(strategy.to_owned());
        self.request(id, &Request::Misbehave { strategy: lie })?;
        let node = self.node(id)?;
        node.misbehaved = Some(match node.misbehaved.take() {
            Some(before) if before != strategy => format!("{before}, then {strategy}"),
            _ => strategy.to_owned(),
        });
        Ok(())
    }

    /// Cuts every link between these nodes and the others, both ways; clients keep theirs.
    pub fn partition(&mut self, side: &[NodeId]) -> Result<()> {
        for node in self.live() {
            for peer in self.ids(|peer| side.contains(&peer.id) != side.contains(&node)) {
                let cut = Fault {
                    peer: Some(peer.0),
                    cut: true,
                    ..Fault::default()
                };
                self.request(node, &Request::Fault(cut))?;
            }
        }
        Ok(())
    }

    /// Ends all faults of links and all lies.
    pub fn heal(&mut self) -> Result<()> {
        for node in self.live() {
            self.request(node, &Request::Heal {})?;
            if self.node(node)?.misbehaved.is_some() {
                self.request(node, &Request::Misbehave { strategy: None })?;
            }
        }
        Ok(())
    }

    /// Sends a request to the control socket of a node. One that leaves need not answer, for it may end at
    /// any moment. [`check_children`](Self::check_children) judges how it ends.
    pub fn request(&mut self, id: NodeId, request: &Request) -> Result<()> {
        let answer = self.node(id)?.request(request);
        if self.leaves(id) { Ok(()) } else { answer }
    }

    /// Ends nodes with SIGKILL, as close together as possible; how many of them ran.
    pub fn kill(&mut self, ids: &[NodeId]) -> u64 {
        self.end(ids, Duration::ZERO)
    }

    /// Ends nodes in order; kills those that do not end within some seconds, as with a hung disk.
    /// How many of them ran.
    pub fn stop(&mut self, ids: &[NodeId]) -> u64 {
        self.end(ids, ORDERLY_END_WITHIN)
    }

    fn end(&mut self, ids: &[NodeId], patience: Duration) -> u64 {
        let nodes = self.nodes.iter_mut().filter(|node| ids.contains(&node.id));
        end_all(nodes.filter_map(|node| node.child.take()), patience) as u64
    }

    /// Whether nodes have journals, and so keep their promises across a restart.
    pub fn has_journals(&self) -> bool {
        self.config.options.durability == Durability::Sync
    }

    /// Starts a node that is down. Without a journal it has lost its disk, so it only learns.
    pub fn restart(&mut self, id: NodeId) -> Result<()> {
        let has_journals = self.has_journals();
        let node = self.node(id)?;
        if node.child.is_some() {
            bail!("node {id} runs");
        }
        node.cpu_before_s += node.last_status.take().map_or(0.0, |last| last.cpu_s);
        node.restarted = !has_journals;
        node.start(false)
    }

    /// Gives the next process of a node a fault.
    pub fn restrict(&mut self, id: NodeId, fault: ProcessFault) -> Result<()> {
        self.node(id)?.next_fault = Some(fault);
        Ok(())
    }

    fn node(&mut self, id: NodeId) -> Result<&mut LocalNode> {
        let nodes = self.nodes.len();
        let node = self.nodes.iter_mut().find(|node| node.id == id);
        node.ok_or_else(|| anyhow!("there is no node {id}, only 0 to {}", nodes - 1))
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        let children = self.nodes.iter_mut().filter_map(|node| node.child.take());
        let changing = self
            .change
            .take()
            .into_iter()
            .flat_map(ChangeUnderWay::into_children);
        end_all(children.chain(changing), END_WITHIN);
        self.interrupt.delete_folder(self.folder.path());
    }
}
