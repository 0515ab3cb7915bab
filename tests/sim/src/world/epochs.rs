//! Epochs in a world: nodes go on, join and leave, while all other faults strike.
//!
//! Each message belongs to the epoch of its sender. If its receiver is in another one, the one of them that is behind
//! gets the births that it missed.

use std::collections::BTreeMap;
use std::sync::Arc;

use twostep_engine::__private::mark_if;
use twostep_engine::configuration::Configuration;
use twostep_engine::machine::JournalState;
use twostep_engine::message::wire::Bounds;
use twostep_engine::message::{Birth, Message, wire};
use twostep_engine::node::ClusterFile;
use twostep_engine::protocol::DiskHistory;
use twostep_engine::types::{Decree, NodeId, NodeSet, RecordSeq};
use twostep_net::pool::{Body, Pool};
use twostep_net::{Address, Carrier};

use super::World;
use crate::checkers::{Finding, Property, found};
use crate::computer::instant;
use crate::membership::Membership;
use crate::network::End;
use crate::scale_model::ClientPart;
use crate::trace::TraceEvent;

/// What a world remembers of its epochs.
pub(super) struct Epochs {
    /// By epoch.
    pub clusters: Vec<Arc<Configuration>>,
    /// By epoch: how it ended.
    pub births: Vec<(Birth, Body)>,
    /// The members of all epochs so far.
    pub members: NodeSet,
    /// New members that have not heard of their epoch yet.
    pub waiting: NodeSet,
    /// The cluster file of all nodes.
    pub first: ClusterFile,
}

impl Epochs {
    pub fn new(first: &Arc<Configuration>) -> Epochs {
        Epochs {
            clusters: vec![Arc::clone(first)],
            births: Vec::new(),
            members: first.nodes(),
            waiting: NodeSet::EMPTY,
            first: ClusterFile {
                path: "cluster.toml".into(),
                configuration: Arc::clone(first),
                addresses: vec![Address::Socket(([127, 0, 0, 1], 1).into()); first.members().len()],
                carrier: Carrier::default(),
                tentative: false,
                read_lease: false,
                misbehaviour: false,
                backup: None,
            },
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
        host.is_up.then_some((host.epoch, host.records))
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
        if matches!(to, End::Node(node) if !self.nodes[node].is_up) {
            // A node that is down neither shows its epoch nor sends a birth.
            return false;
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
        // A dead node never learns that admins have replaced it.
        let is_replaced =
            |other| !self.is_correct(other) && !self.configuration.nodes().contains(other);
        let is_stranded = self.nodes[node].is_up
            && known
                .iter()
                .all(|other| has_left(other) || is_replaced(other));
        mark_if("operator helps past a dead and replaced peer", || {
            is_stranded && !known.iter().all(has_left)
        });
        is_stranded
    }

    /// Whether a birth makes `node` read pages that show a certified state after its epoch. Liars show one at once.
    pub(super) fn shows_safe_state(&self, from: End, node: NodeId, bytes: &Body) -> bool {
        let own = self.nodes[node].epoch;
        let (End::Node(from), Some(next)) = (from, self.epochs.clusters.get(own + 1)) else {
            return false;
        };
        let holds = |learner: &NodeId| {
            let other = &self.nodes[*learner];
            let is_held = other.held_snapshot_in > own && !other.lacks_state;
            other.is_up && other.epoch > own && (is_held || self.byzantine.contains(*learner))
        };
        wire::shows_birth(bytes)
            && (self.nodes[from].epoch > own + 1
                || next.learners().iter().filter(holds).count() > next.f())
    }

    pub(super) fn on_state_safe(&mut self, node: NodeId) -> Result<(), Finding> {
        let now = instant(self.now);
        self.call_before_turn(node, |host, links| {
            host.on_state_safe(links, host.time(now));
        })
    }

    /// Its operator brings it the next birth, as `twostep join --from` does.
    pub(super) fn bring_birth(&mut self, node: NodeId) -> Result<(), Finding> {
        self.reached.note("operator named a member");
        let birth = self.epochs.births[self.nodes[node].epoch].0.clone();
        self.call_before_turn(node, |host, _| host.follow(birth))
    }

    /// The machine of a node has reached the end of its epoch.
    pub(super) fn on_birth(&mut self, node: NodeId, birth: &Birth) -> Result<(), Finding> {
        let before = self.nodes[node].epoch;
        let Some((first, _)) = self.epochs.births.get(before) else {
            return self.add_epoch(birth.clone());
        };
        if (first.origin(), &first.successor) != (birth.origin(), &birth.successor) {
            let what = format!("n{} ends epoch {before} in another way than others", node.0);
            return found(Property::Agreement, what);
        }
        Ok(())
    }

    /// A node has stored the birth of its next epoch, and has a new machine and a new journal.
    pub(super) fn on_entered(
        &mut self,
        node: NodeId,
        history: DiskHistory,
        lacks_state: bool,
    ) -> Result<(), Finding> {
        let next = self.nodes[node].epoch + 1;
        let (cluster, host) = (&self.epochs.clusters[next], &mut self.nodes[node]);
        let (base, learns) = (cluster.base(), cluster.learners().contains(node));
        self.trace.event(TraceEvent::Question, node, b"birth");
        self.trace
            .line(|| format!("n{} begins epoch {next} after d{base}", node.0));
        (host.epoch, host.records, host.low) = (next, 0, base);
        (host.disk_history, host.lacks_state) = (history, learns && lacks_state);
        host.journal = JournalState::Ok;
        host.backlog.clear();
        self.retried.forget(node);
        // Only what its machine has heard of counts as durable.
        let (has_state, lost_disk) = (learns && !lacks_state, history == DiskHistory::LostDisk);
        self.statements
            .entered(node, RecordSeq(0), base, has_state, lost_disk)
    }

    /// A new node hears that its epoch has begun.
    pub(super) fn join(&mut self, node: NodeId) -> Result<(), Finding> {
        let epoch = self.epochs.first_of(node);
        self.trace
            .line(|| format!("n{} joins epoch {epoch}", node.0));
        self.epochs.waiting.remove(node);
        let base = self.epochs.clusters[epoch].base();
        (self.nodes[node].epoch, self.nodes[node].low) = (epoch, base);
        self.statements.joined(node, epoch, base);
        self.found(node, true);
        self.start(node)
    }

    fn add_epoch(&mut self, birth: Birth) -> Result<(), Finding> {
        self.statements.endings.born(&birth)?;
        let now = &self.configuration;
        let next = now.succeed(&birth.successor, birth.origin(), Arc::clone(now.clients()));
        let next = Arc::new(next.expect("the admin asks for consistent epochs"));
        self.judging.enter(&next);
        self.statements.add_epoch(&Membership::of(&next));
        self.statements.set_version(next.version());
        self.forfeit(next.learners());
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
}
