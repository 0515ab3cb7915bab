//! Epochs in a world: nodes go on, join and leave, while all other faults strike.
//!
//! Each message belongs to the epoch of its sender. If its receiver is in another one, the one of them that is behind
//! gets the births that it missed.

use std::collections::BTreeMap;
use std::sync::Arc;

use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::snapshot::SnapshotManager;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::machine::{EpochEnd, JournalState};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::wire::Bounds;
use twostep_engine::message::{Birth, Message, wire};
use twostep_engine::protocol::DiskHistory;
use twostep_engine::types::{Decree, NodeId, NodeSet};
use twostep_net::pool::{Body, Pool};

use super::World;
use crate::checkers::{Finding, Property, found};
use crate::membership::Membership;
use crate::network::End;
use crate::scale_model::ClientPart;
use crate::snapshot_disk::SnapshotDisk;
use crate::trace::TraceEvent;

/// What a world remembers of its epochs.
pub(super) struct Epochs {
    /// By epoch.
    pub clusters: Vec<Arc<Configuration>>,
    /// By epoch: how it ended.
    births: Vec<(Birth, Body)>,
    /// The members of all epochs so far.
    pub members: NodeSet,
    /// New members that have not heard of their epoch yet.
    pub waiting: NodeSet,
    /// The order from decree 1 on, for nodes that restart in a later epoch.
    pub log: Vec<Batch>,
}

impl Epochs {
    pub fn new(first: &Arc<Configuration>) -> Epochs {
        Epochs {
            clusters: vec![Arc::clone(first)],
            births: Vec::new(),
            members: first.nodes(),
            waiting: NodeSet::EMPTY,
            log: Vec::new(),
        }
    }

    /// The epoch in which a node became a member.
    pub fn first_of(&self, node: NodeId) -> usize {
        let first = self
            .clusters
            .iter()
            .position(|one| one.nodes().contains(node));
        first.expect("only members run")
    }

    /// Whether these bytes are the end of another epoch than this one.
    pub fn is_other_birth(&self, epoch: usize, bytes: &Body, pool: &Pool) -> bool {
        self.clusters.iter().any(|cluster| {
            let message = wire::decode(bytes, pool, &Bounds::of(cluster));
            matches!(message, Ok(Message::Birth(birth)) if birth.epoch.0 as usize != epoch)
        })
    }
}

impl World<'_> {
    /// How often each kind of change happened.
    pub fn change_counts(&self) -> BTreeMap<String, u64> {
        let endings = &self.statements.endings;
        let mut counts = BTreeMap::from([
            ("replaced".to_owned(), endings.replaced),
            ("withdrawn".to_owned(), endings.withdrawn),
        ]);
        for pair in self.epochs.clusters.windows(2) {
            let (old, new) = (Membership::of(&pair[0]), Membership::of(&pair[1]));
            for kind in old.differences(&new, self.byzantine) {
                *counts.entry(kind).or_default() += 1;
            }
        }
        counts.retain(|_, count| *count > 0);
        counts
    }

    /// The last decree of this epoch, once the order has decided it.
    pub fn end(&self) -> Option<Decree> {
        self.statements.endings.plan.as_ref()?.end
    }

    /// The epoch of a node, and the number of records in its journal there. None if it is down.
    pub fn journal_of(&self, node: NodeId) -> Option<(usize, usize)> {
        let host = &self.nodes[node];
        host.machine
            .as_ref()
            .map(|_| (host.epoch, host.disk.records.len()))
    }

    pub(super) fn cluster_of(&self, node: NodeId) -> &Arc<Configuration> {
        &self.epochs.clusters[self.nodes[node].epoch]
    }

    pub(super) fn epoch_of(&self, end: End) -> usize {
        match end {
            End::Node(node) => self.nodes[node].epoch,
            End::Client(client) => self.clients[client].epoch(),
        }
    }

    /// Whether a change is under way, or a correct node has not followed the last one.
    pub fn changes(&self) -> bool {
        self.admin.is_busy() || self.statements.endings.plan.is_some() || !self.behind().is_empty()
    }

    /// The correct nodes that are in an older epoch, or lack their state.
    pub fn behind(&self) -> NodeSet {
        let behind = |node: &NodeId| self.is_correct(*node) && self.is_behind(*node);
        self.epochs.members.iter().filter(behind).collect()
    }

    pub(super) fn is_behind(&self, node: NodeId) -> bool {
        let host = &self.nodes[node];
        let runs =
            self.epochs.waiting.contains(node) || self.cluster_of(node).nodes().contains(node);
        runs && (host.epoch < self.epochs.births.len() || host.lacks_state)
    }

    /// Whether a message belongs to the epoch of its receiver. If not, the one that is behind gets the births.
    pub(super) fn is_of_epoch(&mut self, from: End, to: End, epoch: usize, bytes: &Body) -> bool {
        let present = self.epoch_of(to);
        let members = self.epochs.clusters[present].nodes();
        let is_there = |end| match end {
            End::Node(node) => members.contains(node),
            End::Client(client) => !self.clients[client].gone,
        };
        if !is_there(to) {
            return false;
        }
        if epoch == present || wire::shows_birth(bytes) {
            return matches!(from, End::Client(_)) || is_there(from);
        }
        let (behind, ahead, since) = if epoch < present {
            (from, to, epoch)
        } else {
            (to, from, present)
        };
        if matches!(ahead, End::Client(_)) {
            // Nodes learn it from nodes.
            return false;
        }
        let births = self.epochs.births[since..epoch.max(present)].iter();
        let births: Vec<Body> = births.map(|(_, bytes)| bytes.clone()).collect();
        for birth in births {
            self.send(ahead, behind, &birth, ClientPart::None);
        }
        false
    }

    /// Whether a node runs in an epoch that all its other members have left. No address that it knows
    /// leads to the cluster.
    pub(super) fn knows_no_member(&self, node: NodeId) -> bool {
        let known = self.cluster_of(node).nodes().minus(NodeSet::one(node));
        let has_left = |other| {
            self.epoch_of(End::Node(other)) > self.nodes[node].epoch
                && !self.cluster_of(other).nodes().contains(other)
        };
        self.nodes[node].machine.is_some() && known.iter().all(has_left)
    }

    /// Its operator brings it the next birth, as `twostep join --from` does.
    pub(super) fn bring_birth(&mut self, node: NodeId) -> Result<(), Finding> {
        let birth = self.epochs.births[self.nodes[node].epoch].0.clone();
        self.succeed(
            node,
            EpochEnd {
                birth,
                has_state: false,
            },
        )
    }

    /// A node has reached the end of its epoch, and begins the next one.
    pub(super) fn succeed(&mut self, node: NodeId, ended: EpochEnd) -> Result<(), Finding> {
        let EpochEnd { birth, has_state } = ended;
        let (before, next) = (self.nodes[node].epoch, self.nodes[node].epoch + 1);
        self.trace.event(TraceEvent::Question, node, b"birth");
        self.trace.line(|| {
            let end = birth.certificate.decree;
            format!("n{} begins epoch {next} after d{end}", node.0)
        });
        match self.epochs.births.get(before) {
            Some((first, _))
                if (first.origin(), &first.successor) != (birth.origin(), &birth.successor) =>
            {
                let what = format!("n{} ends epoch {before} in another way than others", node.0);
                return found(Property::Agreement, what);
            }
            Some(_) => {}
            None => self.add_epoch(birth)?,
        }
        let bytes = self.epochs.births[before].1.clone();
        for other in self
            .cluster_of(node)
            .nodes()
            .minus(NodeSet::one(node))
            .iter()
        {
            self.send(End::Node(node), End::Node(other), &bytes, ClientPart::None);
        }
        for client in 0..self.clients.len() {
            self.send(
                End::Node(node),
                End::Client(client),
                &bytes,
                ClientPart::None,
            );
        }
        self.nodes[node].epoch = next;
        let (cluster, now) = (Arc::clone(self.cluster_of(node)), self.now);
        let durable = self.nodes[node].disk.durable(now);
        let history = match self.nodes[node].disk_history {
            DiskHistory::LostDisk if self.nodes[node].faulty => DiskHistory::LostDisk,
            _ => DiskHistory::Fresh,
        };
        let learns = cluster.learners().contains(node);
        let lacks_state = learns && !has_state;
        self.statements.entered(
            node,
            durable,
            cluster.base(),
            learns && has_state,
            history == DiskHistory::LostDisk,
        )?;
        if cluster.nodes().contains(node) {
            self.begin_epoch(node, history, lacks_state);
        } else {
            self.trace
                .line(|| format!("n{} is no member any more", node.0));
            self.nodes[node].machine = None;
        }
        Ok(())
    }

    /// A new node hears that its epoch has begun.
    pub(super) fn join(&mut self, node: NodeId) {
        let epoch = self.epochs.first_of(node);
        self.trace
            .line(|| format!("n{} joins epoch {epoch}", node.0));
        self.epochs.waiting.remove(node);
        self.nodes[node].epoch = epoch;
        let cluster = &self.epochs.clusters[epoch];
        self.statements.joined(node, epoch, cluster.base());
        self.begin_epoch(node, DiskHistory::Fresh, cluster.learners().contains(node));
    }

    fn add_epoch(&mut self, birth: Birth) -> Result<(), Finding> {
        self.statements.endings.born(&birth)?;
        let now = &self.configuration;
        let next = now.succeed(&birth.successor, birth.origin(), Arc::clone(now.clients()));
        let next = Arc::new(next.expect("the admin asks for consistent epochs"));
        self.statements.add_epoch(&Membership::of(&next));
        self.scenario.members = Some(next.nodes().len());
        self.regencies.clear();
        self.scratch.clear();
        wire::encode(&Message::Birth(Box::new(birth.clone())), &mut self.scratch);
        let epochs = &mut self.epochs;
        epochs.births.push((birth, self.pool.copy(&self.scratch)));
        epochs.waiting = epochs.waiting.union(next.nodes().minus(epochs.members));
        epochs.members = epochs.members.union(next.nodes());
        epochs.clusters.push(Arc::clone(&next));
        (self.bounds, self.configuration) = (Bounds::of(&next), next);
        Ok(())
    }

    /// Gives a node a new machine, a new journal and room for new snapshots.
    fn begin_epoch(&mut self, node: NodeId, history: DiskHistory, lacks_state: bool) {
        let cluster = Arc::clone(self.cluster_of(node));
        self.clocks.restart(node);
        self.retried.forget(node);
        let setup = self.setup(node, self.nodes[node].epoch, history);
        let mut executor = self.take_executor(node);
        executor.enter(&cluster, Some(Arc::clone(&setup.verifier)));
        let machine = if lacks_state {
            self.factory.without_state(setup)
        } else {
            self.factory.machine(setup)
        };
        let host = &mut self.nodes[node];
        (host.machine, host.executor) = (Some(machine), Some(executor));
        (host.disk_history, host.lacks_state) = (history, lacks_state);
        host.disk.begin_anew();
        host.journal = JournalState::Ok;
        host.snapshot_disk = SnapshotDisk::default();
        host.snapshots = SnapshotManager::new(&cluster, Box::new(host.snapshot_disk.clone()));
        host.held_snapshots.clear();
        host.backlog.clear();
        (host.tick_at, host.low) = (None, cluster.base());
        self.schedule_tick(node, self.now);
    }

    /// Brings the executor of a node that restarts to the beginning of its epoch, if it had a state then.
    pub(super) fn replay_epochs(
        &mut self,
        node: NodeId,
        executor: &mut Executor<Box<dyn StateMachine>>,
    ) {
        let (epoch, lacks_state) = (self.nodes[node].epoch, self.nodes[node].lacks_state);
        for cluster in &self.epochs.clusters[1..=epoch] {
            let decrees = executor.executed().next().0..=cluster.base().0;
            for decree in decrees.filter(|_| !lacks_state).map(Decree) {
                let place = usize::try_from(decree.0 - 1).expect("a run has few decrees");
                executor.execute(decree, &self.epochs.log[place]);
            }
            executor.take_image();
            executor.enter(cluster, None);
        }
        self.order
            .installed(node, self.epochs.clusters[epoch].base());
    }
}
