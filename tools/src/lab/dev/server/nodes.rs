//! The node processes of the development server. A developer may kill any number of them, to see
//! how an application copes with an outage.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use twostep_bench::__private::end_all;
use twostep_engine::node::ClusterFile;
use twostep_engine::node::overview::Overview;
use twostep_engine::node::status::NodeStatus;
use twostep_engine::types::NodeId;

use super::directory::Directory;
use super::options::Options;
use super::shape::{self, Shape};
use crate::interrupt::Interrupt;
use crate::lab::drivers::Drivers;
use crate::lab::faults::list;
use crate::lab::process::LocalNode;

/// A node replays its journal before it answers.
const READY_WITHIN: Duration = Duration::from_secs(120);
/// The server waits this long for the last f nodes.
const ALL_READY_WITHIN: Duration = Duration::from_secs(10);
const STOP_WITHIN: Duration = Duration::from_secs(8);

pub struct Nodes {
    all: Vec<LocalNode>,
    /// The newest epoch that a node knew at the start. None if no node has usable files.
    cluster: Option<ClusterFile>,
    /// The last node that exited although no key had killed it.
    exited: Option<NodeId>,
}

impl Nodes {
    /// Starts no node unless the flags fit the cluster.
    pub fn start(directory: &Directory, shape: &Shape, options: &Options) -> Result<Nodes> {
        let (mut all, mut known) = (Vec::new(), Vec::new());
        for (number, path) in directory.members("node")? {
            let mut node = LocalNode::new(NodeId(number), String::new(), path);
            if let Some(config) = options.load(&node.folder)? {
                node.flags = options.flags_of(&config);
                known.push(config.cluster);
            }
            all.push(node);
        }
        let cluster = known
            .into_iter()
            .max_by_key(|one| one.configuration.epoch());
        if let Some(cluster) = &cluster {
            shape.check(cluster)?;
        }
        let mut nodes = Nodes {
            all,
            cluster,
            exited: None,
        };
        nodes.restart()?;
        Ok(nodes)
    }

    /// Waits until the cluster orders, or for an interrupt. Up to f nodes may fail to start.
    pub fn wait_ready(&mut self, interrupt: &Interrupt) -> Result<()> {
        let f = self.cluster.as_ref().map_or(1, |one| one.configuration.f());
        let began = Instant::now();
        while !interrupt.is_raised() {
            for exit in self.reap()? {
                if self.down().len() > f {
                    return Err(exit);
                }
                print_notice!("twostep: {exit}");
            }
            let statuses = self.statuses();
            let ordering = statuses.iter().filter(|status| status.orders).count();
            let may_lack = match began.elapsed() > ALL_READY_WITHIN {
                true => f,
                false => self.down().len(),
            };
            if ordering > 0 && ordering + may_lack >= self.all.len() {
                break;
            }
            ensure!(
                began.elapsed() < READY_WITHIN,
                "the cluster is not ready after {} s: {}",
                READY_WITHIN.as_secs(),
                Overview::of(&Vec::from_iter(&statuses), self.all.len()).headline
            );
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// The mode, the transport, and the drivers that the nodes have reported.
    pub fn in_words(&self) -> Option<String> {
        let drivers = Drivers::of(self.all.iter().filter_map(|node| node.last_status.as_ref()));
        Some(shape::in_words(self.cluster.as_ref()?, &drivers))
    }

    /// One line that changes only when a node or the leader does.
    pub fn summary(&mut self) -> Result<String> {
        self.reap()?;
        let down = self.down();
        let leader = match self.leader() {
            Some(leader) => format!("node {leader} leads"),
            // The nodes replace a dead leader only when a request waits for it.
            None if self.statuses().iter().any(|status| status.orders) => {
                "the next append elects a leader".to_owned()
            }
            None => "no quorum, so appends wait".to_owned(),
        };
        // The directory of a member may be missing.
        let known = self.all.iter().filter_map(|node| node.last_status.as_ref());
        let newest = known.max_by_key(|status| status.epoch);
        let members = newest.map_or(self.all.len(), |status| status.peers.len() + 1);
        let running = self.all.len() - down.len();
        let line = format!("{running} of {members} nodes run; {leader}");
        Ok(match self.exited {
            Some(node) => format!("{line}; node {node} exited, see node-{node}/log"),
            None if down.is_empty() => line,
            None => format!("{line}; down: {}", list(&down)),
        })
    }

    pub fn kill_leader(&mut self) -> String {
        let leader = self.leader();
        self.kill(|node| Some(node) == leader)
            .unwrap_or_else(|| "No node leads now.".to_owned())
    }

    pub fn kill_other(&mut self) -> String {
        let leader = self.leader();
        self.kill(|node| Some(node) != leader)
            .unwrap_or_else(|| "No other node runs.".to_owned())
    }

    /// Starts each node that is down.
    pub fn restart(&mut self) -> Result<String> {
        self.reap()?;
        self.exited = None;
        for node in self.all.iter_mut().filter(|node| node.child.is_none()) {
            node.start(false)?;
        }
        Ok("Starting the nodes that were down.".to_owned())
    }

    fn kill(&mut self, fits: impl Fn(NodeId) -> bool) -> Option<String> {
        let mut running = self.all.iter_mut().filter(|node| node.child.is_some());
        let node = running.rfind(|node| fits(node.id))?;
        node.child = None;
        Some(format!("Killed node {}.", node.id))
    }

    /// The directory's number of the leader. None while the cluster does not order.
    fn leader(&mut self) -> Option<NodeId> {
        let leading = self.all.iter_mut().filter_map(|node| {
            let status = node.query(false)?;
            let leads = status.orders && status.leader == status.node;
            leads.then_some((status.epoch, status.regency, node.id))
        });
        leading.max().map(|(.., node)| node)
    }

    fn statuses(&mut self) -> Vec<NodeStatus> {
        let nodes = self.all.iter_mut();
        nodes.filter_map(|node| node.query(false)).collect()
    }

    fn down(&self) -> Vec<NodeId> {
        let down = self.all.iter().filter(|node| node.child.is_none());
        down.map(|node| node.id).collect()
    }

    /// Marks the nodes that have exited as down, and returns the ends of their logs.
    fn reap(&mut self) -> Result<Vec<anyhow::Error>> {
        let mut exits = Vec::new();
        for node in &mut self.all {
            if let Some(status) = node.ended()? {
                node.child = None;
                self.exited = Some(node.id);
                exits.push(node.death(status));
            }
        }
        Ok(exits)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let running = self.all.iter_mut().filter_map(|node| node.child.take());
        end_all(running, STOP_WITHIN);
    }
}
