//! The node processes of the development server. A developer may kill any number of them, to see
//! how an application copes with an outage.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use twostep_bench::__private::end_all;
use twostep_engine::node::overview::Overview;
use twostep_engine::node::status::NodeStatus;
use twostep_engine::types::NodeId;

use crate::interrupt::Interrupt;
use crate::lab::faults::list;
use crate::lab::process::LocalNode;

/// A node replays its journal before it answers.
const READY_WITHIN: Duration = Duration::from_secs(120);
const STOP_WITHIN: Duration = Duration::from_secs(8);

pub struct Nodes(Vec<LocalNode>);

impl Nodes {
    pub fn start(directories: Vec<(u16, PathBuf)>) -> Result<Nodes> {
        let node = |(number, path)| LocalNode::new(NodeId(number), String::new(), path);
        let mut nodes = Nodes(directories.into_iter().map(node).collect());
        nodes.restart()?;
        Ok(nodes)
    }

    /// Waits until the cluster orders, or for an interrupt. One node may fail to start.
    pub fn wait_ready(&mut self, interrupt: &Interrupt) -> Result<()> {
        let began = Instant::now();
        while !interrupt.is_raised() {
            for exit in self.reap()? {
                if self.down().len() > 1 {
                    return Err(exit);
                }
                print_notice!("twostep: {exit}");
            }
            let statuses = self.statuses();
            let ordering = statuses.iter().filter(|status| status.orders).count();
            if ordering > 0 && ordering + self.down().len() == self.0.len() {
                break;
            }
            ensure!(
                began.elapsed() < READY_WITHIN,
                "the cluster is not ready after {} s: {}",
                READY_WITHIN.as_secs(),
                Overview::of(&Vec::from_iter(&statuses), self.0.len()).headline
            );
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// One line that changes only when a node or the leader does.
    pub fn summary(&mut self) -> Result<String> {
        self.reap()?;
        let (all, down) = (self.0.len(), self.down());
        let leader = match self.leader() {
            Some(leader) => format!("node {leader} leads"),
            None => "no leader, so appends wait".to_owned(),
        };
        let line = format!("{} of {all} nodes run; {leader}", all - down.len());
        Ok(match down[..] {
            [] => line,
            _ => format!("{line}; down: {}", list(&down)),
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
        for node in self.0.iter_mut().filter(|node| node.child.is_none()) {
            node.start(false)?;
        }
        Ok("All nodes are started.".to_owned())
    }

    fn kill(&mut self, fits: impl Fn(NodeId) -> bool) -> Option<String> {
        let mut running = self.0.iter_mut().filter(|node| node.child.is_some());
        let node = running.rfind(|node| fits(node.id))?;
        node.child = None;
        Some(format!("Killed node {}.", node.id))
    }

    /// The directory's number of the leader. None while the cluster does not order.
    fn leader(&mut self) -> Option<NodeId> {
        let leading = self.0.iter_mut().filter_map(|node| {
            let status = node.query(false)?;
            let leads = status.orders && status.leader == status.node;
            leads.then_some((status.epoch, status.regency, node.id))
        });
        leading.max().map(|(.., node)| node)
    }

    fn statuses(&mut self) -> Vec<NodeStatus> {
        let nodes = self.0.iter_mut();
        nodes.filter_map(|node| node.query(false)).collect()
    }

    fn down(&self) -> Vec<NodeId> {
        let down = self.0.iter().filter(|node| node.child.is_none());
        down.map(|node| node.id).collect()
    }

    /// Marks the nodes that have exited as down, and returns the ends of their logs.
    fn reap(&mut self) -> Result<Vec<anyhow::Error>> {
        let mut exits = Vec::new();
        for node in &mut self.0 {
            if let Some(status) = node.ended()? {
                node.child = None;
                exits.push(node.death(status));
            }
        }
        Ok(exits)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        let running = self.0.iter_mut().filter_map(|node| node.child.take());
        end_all(running, STOP_WITHIN);
    }
}
