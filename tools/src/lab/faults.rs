//! The faults that `dev` and `chaos` inject into a local cluster, and their end.
//!
//! `dev` takes them from flags and keys, `chaos` draws them from a seed. Both use this runner,
//! which also follows the leader and checks that no node ends by itself.

use std::fmt;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use twostep_bench::__private::Process;
use twostep_engine::disk::faults::DiskFaults;
use twostep_engine::node::control::{Fault, FaultDirection, Request};
use twostep_engine::node::status::NodeStatus;
use twostep_engine::node::testnet::node_folder;
use twostep_engine::types::NodeId;

use super::cluster::{LocalCluster, NodeChange};
use super::old_copy;
use super::process_fault::ProcessFault;
use super::second_client;
use crate::interrupt::Interrupt;

/// How often [`FaultRunner::wait`] checks the cluster.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The node that a fault is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Node(NodeId),
    /// The node that leads when the fault is injected.
    Leader,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FaultAction {
    /// SIGKILL.
    Kill(Vec<Target>),
    /// SIGKILL for all nodes, after a time with slow syncs. Where a sync takes a tenth of a
    /// millisecond, records are durable before any answer arrives, so a node that answers too early
    /// is not found: 0 of 8 cuts with fast disks lost anything then, 5 of 5 with slow ones.
    PowerCut {
        /// How much longer syncs take. Milliseconds.
        slow_ms: u64,
        /// How long syncs are slow before the cut.
        slow_for: Duration,
    },
    /// An orderly end; the nodes start again when the cluster is healed.
    Restart(Vec<NodeId>),
    /// SIGKILL for a node that stays down for this many further rounds of `chaos`.
    StayDown(NodeId, u64),
    /// These nodes and the others lose their links to each other.
    Partition(Vec<NodeId>),
    /// The node loses its messages from, or to, all other nodes.
    OneWay(NodeId, FaultDirection),
    /// Every message is late.
    Delay {
        /// The longest delay. Microseconds.
        us_max: u64,
        /// How many of a million messages are lost, and as many doubled.
        loss_ppm: u32,
    },
    Disk(Vec<NodeId>, DiskFaults),
    /// By how many milliseconds the clocks of these nodes jump.
    Clock(Vec<(NodeId, i64)>),
    /// These nodes lie, each by its strategy.
    Misbehave(Vec<(Target, String)>),
    /// The second client runs `bench` with these flags until the cluster is healed.
    Client(String),
    /// SIGKILL. When the cluster is healed, these nodes start again with these faults, and keep
    /// them until their next start.
    Restricted(Vec<(NodeId, ProcessFault)>),
    /// SIGKILL for these nodes. Their data are replaced by copies that are as old as this.
    OldCopy(Vec<NodeId>, Duration),
    /// An admin changes the nodes: this one, if the change is about one. The next faults wait for its end.
    Change(NodeChange, NodeId),
    /// The end of all faults.
    Heal,
}

/// The leader, as truthful nodes report it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderTracker {
    /// Regencies begin anew in each epoch.
    epoch: u32,
    pub regency: u64,
    /// How often the regency rose.
    pub changes: u64,
    pub leader: Option<NodeId>,
}

impl LeaderTracker {
    /// Whether this is a new regency.
    fn update(&mut self, epoch: u32, regency: u64, leader: NodeId) -> bool {
        if epoch > self.epoch {
            (self.epoch, self.regency) = (epoch, 0);
        } else if epoch < self.epoch {
            return false;
        }
        let changed = regency > self.regency;
        if regency >= self.regency {
            self.leader = Some(leader);
        }
        if changed {
            self.regency = regency;
            self.changes += 1;
        }
        changed
    }
}

pub struct FaultRunner {
    pub cluster: LocalCluster,
    pub interrupt: Interrupt,
    pub leader: LeaderTracker,
    pub kills: u64,
    /// The faults that all disks have all the time.
    disk_faults: DiskFaults,
    second_client: Option<Process>,
}

impl FaultRunner {
    pub fn new(
        cluster: LocalCluster,
        interrupt: Interrupt,
        disk_faults: DiskFaults,
    ) -> FaultRunner {
        FaultRunner {
            cluster,
            interrupt,
            leader: LeaderTracker::default(),
            kills: 0,
            disk_faults,
            second_client: None,
        }
    }

    /// The status of every node, and whether another regency has begun.
    pub fn observe(&mut self) -> (Vec<Option<NodeStatus>>, bool) {
        let statuses = self.cluster.statuses(false);
        let liars = self.cluster.liars();
        let truthful = |node: &NodeId| liars.iter().all(|(liar, _)| liar != node);
        let known = statuses.iter().filter(|(node, _)| truthful(node));
        let newest = known
            .filter_map(|(_, status)| status.as_ref())
            .max_by_key(|status| (status.epoch, status.regency));
        let changed = newest.is_some_and(|status| {
            let leader = NodeId(status.leader);
            self.leader.update(status.epoch, status.regency, leader)
        });
        let statuses = statuses.into_iter().map(|(_, status)| status);
        (statuses.collect(), changed)
    }

    fn resolve(&mut self, target: Target) -> NodeId {
        match target {
            Target::Node(node) => node,
            Target::Leader => {
                self.observe();
                self.leader.leader.unwrap_or(NodeId(0))
            }
        }
    }

    /// Injects a fault; nodes that are down do not get it.
    pub fn inject(&mut self, action: &FaultAction) -> Result<()> {
        match action {
            FaultAction::Kill(targets) => {
                let nodes: Vec<NodeId> = targets.iter().map(|one| self.resolve(*one)).collect();
                self.kill(&nodes);
                Ok(())
            }
            FaultAction::PowerCut { slow_ms, slow_for } => {
                if *slow_ms > 0 {
                    let mut slow = self.disk_faults;
                    slow.slow_ms = *slow_ms;
                    self.request_all(&Request::DiskFault(slow))?;
                    self.wait(*slow_for, || false)?;
                }
                self.kill(&self.cluster.live());
                Ok(())
            }
            FaultAction::Restart(nodes) => {
                self.kills += self.cluster.stop(nodes);
                Ok(())
            }
            FaultAction::StayDown(node, _) => {
                self.kill(&[*node]);
                Ok(())
            }
            FaultAction::Partition(side) => self.cluster.partition(side),
            FaultAction::OneWay(node, direction) => {
                let nodes = self.cluster.configuration().nodes();
                for peer in nodes.iter().filter(|peer| peer != node) {
                    let fault = Fault {
                        peer: Some(peer.0),
                        direction: Some(*direction),
                        cut: true,
                        ..Fault::default()
                    };
                    self.request(&[*node], &Request::Fault(fault))?;
                }
                Ok(())
            }
            FaultAction::Delay { us_max, loss_ppm } => self.request_all(&Request::Fault(Fault {
                loss_ppm: *loss_ppm,
                duplicate_ppm: *loss_ppm,
                delay_max_us: *us_max,
                ..Fault::default()
            })),
            FaultAction::Disk(nodes, faults) => {
                let faults = combined(*faults, self.disk_faults);
                self.request(nodes, &Request::DiskFault(faults))
            }
            FaultAction::Clock(jumps) => jumps.iter().try_for_each(|(node, ms)| {
                self.request(&[*node], &Request::ClockOffset { ms: *ms })
            }),
            FaultAction::Misbehave(lies) => {
                for (target, strategy) in lies {
                    let node = self.resolve(*target);
                    if self.cluster.live().contains(&node) {
                        self.cluster.misbehave(node, strategy)?;
                    }
                }
                Ok(())
            }
            FaultAction::Client(flags) => {
                let folder = self.cluster.client(1);
                let client = second_client::start(&folder, flags)?;
                self.second_client = Some(client);
                Ok(())
            }
            FaultAction::Restricted(faults) => {
                let nodes: Vec<NodeId> = faults.iter().map(|(node, _)| *node).collect();
                self.kill(&nodes);
                let faults = faults.iter();
                faults
                    .copied()
                    .try_for_each(|(node, fault)| self.cluster.restrict(node, fault))
            }
            FaultAction::OldCopy(nodes, age) => self.put_old_copies_back(nodes, *age),
            FaultAction::Change(change, node) => self.cluster.begin_change(*change, *node),
            FaultAction::Heal => self.heal(&self.cluster.down()),
        }
    }

    fn put_old_copies_back(&mut self, nodes: &[NodeId], age: Duration) -> Result<()> {
        let folder = self.cluster.folder().to_owned();
        let mut running = self.cluster.processes();
        running.retain(|(node, ..)| nodes.contains(node));
        for (node, process, _) in &running {
            old_copy::take(&node_folder(&folder, *node), *process)?;
        }
        self.wait(age, || false)?;
        for (node, ..) in &running {
            self.kill(&[*node]);
            old_copy::put_back(&node_folder(&folder, *node))?;
        }
        Ok(())
    }

    /// Ends all faults, and starts those of `nodes` that are down. A change of the nodes ends, too.
    pub fn heal(&mut self, nodes: &[NodeId]) -> Result<()> {
        self.second_client = None;
        if self.cluster.has_journals() {
            self.request_all(&Request::DiskFault(self.disk_faults))?;
        }
        self.request_all(&Request::ClockOffset { ms: 0 })?;
        self.cluster.heal()?;
        for node in self.cluster.down() {
            if nodes.contains(&node) && !self.cluster.leaves(node) {
                self.cluster.restart(node)?;
            }
        }
        while self.cluster.changes() && !self.interrupt.is_raised() {
            self.cluster.finish_change()?;
            self.wait(CHECK_EVERY, || false)?;
        }
        Ok(())
    }

    /// Waits for this time, or until `done` or an interrupt, and returns `done`. Fails if a node
    /// has ended by itself.
    pub fn wait(&mut self, time: Duration, done: impl Fn() -> bool) -> Result<bool> {
        let until = Instant::now() + time;
        while Instant::now() < until && !self.interrupt.is_raised() {
            if done() {
                return Ok(true);
            }
            self.cluster.check_children()?;
            thread::sleep(CHECK_EVERY.min(until.saturating_duration_since(Instant::now())));
        }
        Ok(done())
    }

    fn kill(&mut self, nodes: &[NodeId]) {
        self.kills += self.cluster.kill(nodes);
    }

    /// Sends a request to those of the nodes that run.
    fn request(&mut self, nodes: &[NodeId], request: &Request) -> Result<()> {
        let live = self.cluster.live().into_iter();
        live.filter(|node| nodes.contains(node))
            .try_for_each(|node| self.cluster.request(node, request))
    }

    fn request_all(&mut self, request: &Request) -> Result<()> {
        self.request(&self.cluster.live(), request)
    }
}

/// All faults of both.
fn combined(mut faults: DiskFaults, mut others: DiskFaults) -> DiskFaults {
    for (_, switch) in DiskFaults::SWITCHES {
        *switch(&mut faults) |= *switch(&mut others);
    }
    faults.slow_ms = faults.slow_ms.max(others.slow_ms);
    faults
}

/// Node numbers with commas between them.
pub fn list<T: fmt::Display>(nodes: &[T]) -> String {
    let nodes: Vec<String> = nodes.iter().map(T::to_string).collect();
    nodes.join(", ")
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Node(node) => write!(f, "node {node}"),
            Target::Leader => write!(f, "the leader"),
        }
    }
}

impl fmt::Display for FaultAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FaultAction::Kill(targets) => write!(f, "{}", list(targets)),
            FaultAction::PowerCut { slow_ms: 0, .. } => write!(f, "with fast disks"),
            FaultAction::PowerCut { slow_ms, slow_for } => {
                let slow_for = slow_for.as_millis();
                write!(
                    f,
                    "after {slow_for} ms with syncs that take {slow_ms} ms longer"
                )
            }
            FaultAction::Disk(nodes, faults) if faults.slow_ms > 0 => {
                write!(f, "nodes {}, by {} ms", list(nodes), faults.slow_ms)
            }
            FaultAction::Restart(nodes) | FaultAction::Disk(nodes, _) => {
                write!(f, "nodes {}", list(nodes))
            }
            FaultAction::StayDown(node, rounds) => {
                write!(f, "node {node}, for {rounds} more rounds")
            }
            FaultAction::Partition(side) => write!(f, "nodes {} from the others", list(side)),
            FaultAction::OneWay(node, FaultDirection::In) => {
                write!(f, "node {node} receives nothing")
            }
            FaultAction::OneWay(node, FaultDirection::Out) => {
                write!(f, "node {node} sends nothing")
            }
            FaultAction::Delay { us_max, loss_ppm } => {
                write!(f, "up to {us_max} µs, {loss_ppm} of a million lost")
            }
            FaultAction::Clock(jumps) => {
                let jump = |(node, ms): &(NodeId, i64)| format!("node {node} by {ms} ms");
                write!(f, "{}", list(&jumps.iter().map(jump).collect::<Vec<_>>()))
            }
            FaultAction::Misbehave(lies) => {
                let lie = |(target, strategy): &(Target, String)| format!("{target}: {strategy}");
                write!(f, "{}", list(&lies.iter().map(lie).collect::<Vec<_>>()))
            }
            FaultAction::Client(flags) => write!(f, "bench {flags}"),
            FaultAction::Restricted(faults) => {
                let fault =
                    |(node, fault): &(NodeId, ProcessFault)| format!("node {node}: {fault}");
                write!(f, "{}", list(&faults.iter().map(fault).collect::<Vec<_>>()))
            }
            FaultAction::OldCopy(nodes, age) => {
                write!(f, "nodes {}, {} ms old", list(nodes), age.as_millis())
            }
            FaultAction::Change(change, node) => write!(f, "{}, node {node}", change.name()),
            FaultAction::Heal => write!(f, "everything"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_regency_is_a_change_and_a_lower_one_is_old() {
        let mut tracker = LeaderTracker::default();
        assert!(!tracker.update(0, 0, NodeId(0)));
        assert_eq!((tracker.changes, tracker.leader), (0, Some(NodeId(0))));
        assert!(tracker.update(0, 2, NodeId(2)));
        assert!(!tracker.update(0, 1, NodeId(1)));
        assert_eq!((tracker.regency, tracker.changes), (2, 1));
        assert_eq!(tracker.leader, Some(NodeId(2)));
        assert!(!tracker.update(1, 0, NodeId(1)), "a new epoch");
        assert!(!tracker.update(0, 3, NodeId(2)), "an old one");
        assert_eq!((tracker.regency, tracker.leader), (0, Some(NodeId(1))));
    }
}
