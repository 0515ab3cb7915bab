//! Checks what nodes send: only what rests on durable records (protocol.md section 5.5), and one
//! value per regency and decree. It also checks that every delivered value has a quorum of durable
//! votes.

use std::collections::{BTreeMap, VecDeque};

use twostep_engine::configuration::Roles;
use twostep_engine::machine::Record;
use twostep_engine::message::{Message, SignedCheckpoint, Snapshot};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId, NodeSet, RecordSeq, Regency, Value};

use super::anchor::{Electorate, Votes};
use super::endings::EndingChecker;
use super::{Finding, Property, found};
use crate::membership::Membership;
use crate::topology::{Classes, PerNode, node_id};

#[derive(Clone, Debug, Default)]
struct NodeState {
    roles: Roles,
    lost_disk: bool,
    epoch: usize,
    /// Records that are not durable yet.
    pending: VecDeque<(RecordSeq, Record)>,
    /// The newest regencies with a durable `Lead`, and with a durable `NewRegency`.
    led: Option<Regency>,
    shown: Regency,
    /// All proposals that it has sent, also before it lost its disk.
    ever_proposed: BTreeMap<(Regency, Decree), Value>,
    votes: BTreeMap<(Regency, Decree), Value>,
    /// All decrees up to this one are durably learned.
    learned: Decree,
    learned_above: VecDeque<Decree>,
    low: Decree,
}

#[derive(Debug)]
pub struct StatementChecker {
    nodes: PerNode<NodeState>,
    window: u64,
    byzantine: NodeSet,
    /// Nodes that may send a second value, because their disks have lost the first one.
    forgetful: NodeSet,
    /// By epoch.
    electorates: Vec<Electorate>,
    /// By epoch: whether new leaders show vouchers.
    vouches: Vec<bool>,
    /// The first epoch in which tentative answers name chains.
    chains_from: usize,
    /// By epoch and node.
    roles: Vec<Vec<Roles>>,
    pub endings: EndingChecker,
    /// Each with the epoch of the first vote.
    votes: BTreeMap<Decree, (usize, Votes)>,
    /// Nodes whose state is corrupt. Their results prove nothing.
    corrupt: NodeSet,
    /// The results that corrupt nodes signed. A restarted node finds them in its records and sends
    /// them again.
    corrupt_results: BTreeMap<(NodeId, Decree), Digest>,
    /// The first snapshot that a learner signed at each decree, by epoch.
    snapshots: BTreeMap<(usize, Decree), (NodeId, Snapshot)>,
    /// The chain and the results of the first checkpoint that a learner signed at each decree.
    checkpoints: BTreeMap<Decree, (NodeId, Digest, Digest)>,
}

impl StatementChecker {
    /// The `byzantine` nodes may send anything.
    pub fn new(
        first: &Membership,
        nodes: usize,
        window: u64,
        byzantine: NodeSet,
    ) -> StatementChecker {
        let mut checker = StatementChecker {
            nodes: PerNode(vec![NodeState::default(); nodes]),
            window,
            byzantine,
            forgetful: NodeSet::EMPTY,
            electorates: Vec::new(),
            vouches: Vec::new(),
            chains_from: usize::MAX,
            roles: Vec::new(),
            endings: EndingChecker::default(),
            votes: BTreeMap::new(),
            corrupt: NodeSet::EMPTY,
            corrupt_results: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            checkpoints: BTreeMap::new(),
        };
        checker.add_epoch(first);
        for node in first.nodes().iter() {
            checker.joined(node, 0, Decree::NONE);
        }
        checker
    }

    pub(crate) fn nodes(&self) -> usize {
        self.nodes.0.len()
    }

    /// The newest epoch has this protocol version.
    pub(crate) fn set_version(&mut self, version: u32) {
        if version >= 3 {
            self.chains_from = self.chains_from.min(self.roles.len() - 1);
        }
    }

    /// Each epoch has its own acceptors and its own quorum.
    pub fn add_epoch(&mut self, members: &Membership) {
        let roles = &members.roles;
        let nodes = (0..roles.len()).filter(|node| roles[*node].acceptor);
        let (liars, correct): (Vec<NodeId>, Vec<NodeId>) = nodes
            .map(node_id)
            .partition(|node| self.byzantine.contains(*node));
        self.electorates.push(Electorate {
            promised: correct.into_iter().map(|node| (node, Regency(0))).collect(),
            byzantine: liars.len(),
            learn: Classes::of(members.model, members.f).learn,
        });
        self.roles.push(roles.clone());
        self.vouches.push(members.model != FaultModel::Crash);
    }

    /// A node takes its roles in the epoch that begins after `base`.
    pub fn joined(&mut self, node: NodeId, epoch: usize, base: Decree) {
        let state = &mut self.nodes[node];
        let roles = self.roles[epoch].get(usize::from(node.0));
        state.roles = roles.copied().unwrap_or_default();
        if state.epoch != epoch {
            (state.led, state.shown) = (None, Regency(0));
            // A leader of the epoch before may have proposed above its end.
            state.ever_proposed.retain(|(_, decree), _| *decree <= base);
        }
        (state.epoch, state.low) = (epoch, base);
        // The birth proves the order up to there.
        state.learned = state.learned.max(base);
        state.learned_above.retain(|above| *above > base);
    }

    pub fn stored(&mut self, node: NodeId, seq: RecordSeq, record: &Record) {
        if let Record::Checkpoint(signed) = record
            && self.corrupt.contains(node)
        {
            // It may be sent only after the state was repaired.
            let checkpoint = signed.checkpoint;
            let place = (node, checkpoint.decree);
            self.corrupt_results.insert(place, checkpoint.results);
        }
        let pending = &mut self.nodes[node].pending;
        pending.push_back((seq, record.clone()));
    }

    /// The records of a node up to `seq` become durable.
    /// Fails if a vote among them is a second one, or breaks I3′.
    pub fn durable(&mut self, node: NodeId, seq: RecordSeq) -> Result<(), Finding> {
        loop {
            let state = &mut self.nodes[node];
            let Some((_, record)) = state.pending.pop_front_if(|(pending, _)| *pending <= seq)
            else {
                return Ok(());
            };
            match record {
                Record::Lead(regency) => state.led = Some(regency),
                Record::NewRegency(shown) => state.shown = shown.regency,
                Record::Vote {
                    regency,
                    decree,
                    batch,
                    ..
                } => self.vote(node, regency, decree, batch.value())?,
                Record::Learned { decree, .. } => state.learn(decree),
                Record::Low(certificate) => state.low = state.low.max(certificate.decree),
                Record::Promise { report, .. } => self.promise(node, report.content.regency),
                Record::WentBack => state.lost_disk = true,
                Record::Rejoined { .. } => state.lost_disk = false,
                _ => {}
            }
        }
    }

    /// A node stops. Its disk keeps the records up to `left`.
    pub fn crashed(&mut self, node: NodeId, left: RecordSeq) -> Result<(), Finding> {
        self.durable(node, left)?;
        self.nodes[node].pending.clear();
        Ok(())
    }

    /// A node restarts after `base` with these records. Fails if its disk has lost what was durable.
    /// Rot may take learned decrees, but no vote that still matters.
    pub(crate) fn restarted(
        &mut self,
        node: NodeId,
        (base, has_rot): (Decree, bool),
        records: &[Record],
    ) -> Result<(), Finding> {
        let has_vote = |place: (Regency, Decree)| {
            let is_it = |record: &Record| matches!(record, Record::Vote { regency, decree, .. } if (*regency, *decree) == place);
            records.iter().any(is_it)
        };
        let learned = records.iter().filter_map(|record| match record {
            Record::Learned { decree, .. } => Some(*decree),
            _ => None,
        });
        let learned = learned.fold(base, Decree::max);
        // The node had not heard of these, and the disk may have kept them.
        self.nodes[node].pending.retain(|(_, record)| match record {
            Record::Vote {
                regency, decree, ..
            } => has_vote((*regency, *decree)),
            Record::Learned { decree, .. } => *decree <= learned,
            record => records.contains(record),
        });
        self.crashed(node, RecordSeq(u64::MAX))?;
        self.restarted_from(node, base);
        let (state, id) = (&self.nodes[node], node.0);
        let mut open = state.votes.keys().filter(|(_, decree)| *decree > state.low);
        let what = match open.find(|place| !has_vote(**place)) {
            _ if self.byzantine.contains(node) => return Ok(()),
            Some((regency, decree)) => {
                format!("n{id} has lost its vote for decree {decree} in regency {regency}")
            }
            None if learned < state.learned && !has_rot => format!(
                "n{id} had durably learned up to decree {}, and restarts with {learned}",
                state.learned
            ),
            None => return Ok(()),
        };
        found(Property::Durability, what)
    }

    /// A node restarts without its disk. Its earlier votes and proposals still count.
    pub fn lost_disk(&mut self, node: NodeId) {
        let state = &mut self.nodes[node];
        *state = NodeState {
            ever_proposed: std::mem::take(&mut state.ever_proposed),
            lost_disk: true,
            ..NodeState::default()
        };
    }

    /// A node begins the next epoch, after this decree. Its records up to `durable` were stored.
    /// Fails if it relies on a state that a power cut would take from it.
    pub fn entered(
        &mut self,
        node: NodeId,
        durable: RecordSeq,
        base: Decree,
        has_state: bool,
        lost_disk: bool,
    ) -> Result<(), Finding> {
        self.crashed(node, durable)?;
        let state = &mut self.nodes[node];
        if has_state
            && state.roles.learner
            && state.learned < base
            && !self.byzantine.contains(node)
        {
            let what = format!(
                "n{} goes on after decree {base} with decrees durably learned up to {} only",
                node.0, state.learned
            );
            return found(Property::Durability, what);
        }
        let before = state.epoch;
        state.lost_disk = lost_disk;
        self.joined(node, before + 1, base);
        // It votes no more in the old one.
        self.promise_in(before, node, Regency(u64::MAX));
        Ok(())
    }

    /// The disk of a node has lost its whole last write, so the node counts among the f (docs/disks.md).
    pub(crate) fn may_forget(&mut self, node: NodeId) {
        self.forgetful.insert(node);
    }

    pub fn corrupted(&mut self, node: NodeId) {
        self.corrupt.insert(node);
    }

    /// A node installs a snapshot. It stands for all decrees up to this one.
    pub fn installed(&mut self, node: NodeId, decree: Decree) {
        self.corrupt.remove(node);
        self.restarted_from(node, decree);
    }

    /// A node restarts from a snapshot. If it was corrupt, it may send its old results again.
    pub fn restarted_from(&mut self, node: NodeId, decree: Decree) {
        let state = &mut self.nodes[node];
        state.learned = state.learned.max(decree);
        state.learned_above.retain(|above| *above > decree);
    }

    fn names_chain(&self, sender: &NodeState, message: &Message<'_>) -> bool {
        matches!(message, Message::Tentative { .. }) && sender.epoch >= self.chains_from
    }

    pub fn sent(&mut self, node: NodeId, message: &Message<'_>) -> Result<(), Finding> {
        if self.byzantine.contains(node) {
            return Ok(());
        }
        let (sender, id, window) = (&self.nodes[node], node.0, self.window);
        let what = match message {
            Message::Propose {
                regency,
                decree,
                value,
                ..
            } if sender.roles.proposer && self.may_propose(sender, *regency) => {
                return self.propose(node, *regency, *decree, *value);
            }
            Message::Propose {
                regency, decree, ..
            } => format!(
                "n{id} proposed for decree {decree} in regency {regency} without a durable record that it leads"
            ),
            Message::Accepted {
                regency,
                decree,
                value,
            }
            | Message::Tentative {
                regency,
                decree,
                value,
                ..
            } if !sender.votes.get(&(*regency, *decree)).is_some_and(|voted| {
                // The history of the clients judges a chain.
                voted == value || self.names_chain(sender, message)
            }) || sender.lost_disk
                || !sender.roles.acceptor =>
            {
                format!(
                    "n{id} sent a vote of {value} for decree {decree} in regency {regency} without a durable vote"
                )
            }
            Message::Accepted { decree, .. } if decree.0 > sender.low.0 + window => {
                let low = sender.low;
                format!(
                    "n{id} voted for decree {decree} above its durable low {low} and W = {window}"
                )
            }
            Message::Report(_) if sender.lost_disk => {
                format!("n{id} reported after it lost its disk")
            }
            Message::Report(report) => {
                self.promise(node, report.content.regency);
                return Ok(());
            }
            Message::Checkpoint(signed) if signed.learner == node => {
                return self.checkpoint(node, signed);
            }
            Message::Snapshot(signed) if signed.learner == node => {
                return self.snapshot(node, &signed.snapshot);
            }
            _ => return Ok(()),
        };
        found(Property::Durability, what)
    }

    /// A learner delivers a value.
    /// Fails if there is no learn quorum of durable votes for it.
    pub fn delivered(&self, node: NodeId, decree: Decree, value: Value) -> Result<(), Finding> {
        let votes = self.votes.get(&decree);
        if votes
            .is_some_and(|(epoch, votes)| votes.can_be_learned(value, &self.electorates[*epoch]))
        {
            return Ok(());
        }
        let what = format!(
            "n{} delivered {value} as decree {decree} without a learn quorum of durable votes",
            node.0
        );
        found(Property::Chosen, what)
    }

    /// Whether the node would know after a restart that it may have proposed in this regency.
    fn may_propose(&self, sender: &NodeState, regency: Regency) -> bool {
        sender.led >= Some(regency) && (sender.shown >= regency || !self.vouches[sender.epoch])
    }

    fn propose(
        &mut self,
        node: NodeId,
        regency: Regency,
        decree: Decree,
        value: Value,
    ) -> Result<(), Finding> {
        let (state, place) = (&mut self.nodes[node], (regency, decree));
        let before = state.ever_proposed.insert(place, value);
        if before.is_some_and(|before| before != value) && !self.forgetful.contains(node) {
            let what = format!(
                "n{} sent two proposals for decree {decree} in regency {regency}",
                node.0
            );
            return found(Property::OneValue, what);
        }
        Ok(())
    }

    fn vote(
        &mut self,
        node: NodeId,
        regency: Regency,
        decree: Decree,
        value: Value,
    ) -> Result<(), Finding> {
        self.nodes[node].votes.insert((regency, decree), value);
        if self.byzantine.contains(node) {
            return Ok(());
        }
        self.promise(node, regency);
        let (epoch, id) = (self.nodes[node].epoch, node.0);
        let first = || (epoch, Votes::default());
        let (first, votes) = self.votes.entry(decree).or_insert_with(first);
        if *first != epoch {
            let what = format!(
                "n{id} voted for decree {decree} in epoch {epoch}, others did so in epoch {first}"
            );
            return found(Property::OneValue, what);
        }
        let electorate = &self.electorates[epoch];
        if !votes.insert(node, regency, value) && !self.forgetful.contains(node) {
            let what =
                format!("n{id} voted for two values of decree {decree} in regency {regency}");
            return found(Property::OneValue, what);
        }
        let vote = format_args!("n{id} voted {value} for decree {decree} in regency {regency}");
        if let Some(rival) = votes.rival(regency, value, electorate) {
            let what = format!("{vote} while another value is choosable in regency {rival}");
            return found(Property::Anchoring, what);
        }
        if let Some(higher) = votes.broken(regency, value, electorate) {
            let what = format!(
                "{vote}, where it can now be chosen, after a vote for another value in regency {higher}"
            );
            return found(Property::Anchoring, what);
        }
        Ok(())
    }

    fn promise(&mut self, node: NodeId, regency: Regency) {
        self.promise_in(self.nodes[node].epoch, node, regency);
    }

    fn promise_in(&mut self, epoch: usize, node: NodeId, regency: Regency) {
        if let Some(promised) = self.electorates[epoch].promised.get_mut(&node) {
            *promised = (*promised).max(regency);
        }
    }

    /// Checks that a node has durably learned all decrees up to that of a checkpoint or snapshot.
    fn check_learned(&self, node: NodeId, name: &str, decree: Decree) -> Result<(), Finding> {
        let learned = self.nodes[node].learned;
        if decree <= learned {
            return Ok(());
        }
        let what = format!(
            "n{} sent {name}({decree}) with decrees durably learned up to {learned} only",
            node.0
        );
        found(Property::Durability, what)
    }

    fn checkpoint(&mut self, node: NodeId, signed: &SignedCheckpoint) -> Result<(), Finding> {
        let checkpoint = &signed.checkpoint;
        let (decree, results) = (checkpoint.decree, checkpoint.results);
        self.check_learned(node, "Checkpoint", decree)?;
        self.endings.signed(node, checkpoint)?;
        // A node that knows that it diverged signs no results.
        if results == Digest::ZERO {
            return Ok(());
        }
        if self.corrupt_results.get(&(node, decree)) == Some(&results) {
            return Ok(());
        }
        let own = (node, checkpoint.chain, results);
        let (first, chain, first_results) = *self.checkpoints.entry(decree).or_insert(own);
        let (property, differing) = if chain != checkpoint.chain {
            (Property::Agreement, "chains")
        } else if first_results != results {
            (Property::Divergence, "results")
        } else {
            return Ok(());
        };
        let what = format!(
            "n{} and n{} signed different {differing} at checkpoint {decree}",
            node.0, first.0
        );
        found(property, what)
    }

    fn snapshot(&mut self, node: NodeId, snapshot: &Snapshot) -> Result<(), Finding> {
        let decree = snapshot.decree;
        self.check_learned(node, "Snapshot", decree)?;
        if self.corrupt.contains(node) {
            return Ok(());
        }
        let place = (self.nodes[node].epoch, decree);
        let (first, other) = *self.snapshots.entry(place).or_insert((node, *snapshot));
        if other == *snapshot {
            return Ok(());
        }
        let what = format!(
            "n{} and n{} signed different snapshots of {decree}",
            node.0, first.0
        );
        found(Property::Divergence, what)
    }
}

impl NodeState {
    fn learn(&mut self, decree: Decree) {
        if decree > self.learned {
            self.learned_above.push_back(decree);
        }
        while let Some(place) = self
            .learned_above
            .iter()
            .position(|above| *above == self.learned.next())
        {
            self.learned_above.remove(place);
            self.learned = self.learned.next();
        }
    }
}
