//! The links of a simulated host. The checkers see here all that its machine hears, sends, stores and
//! delivers.

use twostep_engine::__private::host::{
    Beginning, Links, NextEpoch, NodeExecutor, PeerMessage, Restoration, Simulator,
};
use twostep_engine::machine::{
    ArchiveAnswer, Asker, Event, Input, JournalState, Machine, Question, Record, Refusal,
    SnapshotOutcome, To,
};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::{Message, wire};
use twostep_engine::protocol::{DiskHistory, RestoreError};
use twostep_engine::types::{ClientId, Decree, NodeId, RecordSeq};
use twostep_net::pool::Body;

use super::{Observation, Observed, World};
use crate::checkers::{Finding, Property, found};
use crate::describe;
use crate::network::End;
use crate::scale_model::ClientPart;
use crate::trace::TraceEvent;

pub(super) struct Watcher<'w, 'f> {
    world: &'w mut World<'f>,
    node: NodeId,
    /// The first one. Nothing is checked after it.
    pub finding: Option<Finding>,
    /// What has last changed the state.
    change: Option<StateChange>,
    /// What the node knows of its promises in the epoch that it begins, and whether it lacks the state.
    next: Option<(DiskHistory, bool)>,
}

#[derive(Clone, Copy)]
pub(super) enum StateChange {
    Executed { decree: Decree, imaged: bool },
    Installed(Decree),
}

impl<'w, 'f> Watcher<'w, 'f> {
    pub fn new(world: &'w mut World<'f>, node: NodeId) -> Self {
        Watcher {
            world,
            node,
            finding: None,
            change: None,
            next: None,
        }
    }

    fn check(&mut self, check: impl FnOnce(&mut World<'f>, NodeId) -> Result<(), Finding>) {
        if self.finding.is_none() {
            self.finding = check(self.world, self.node).err();
        }
    }

    fn line(&mut self, text: impl FnOnce() -> String) {
        let id = self.node.0;
        self.world.trace.line(|| format!("n{id} {}", text()));
    }

    fn encode(&mut self, to: To, message: &Message<'_>) -> Body {
        self.check(|world, node| world.statements.sent(node, message));
        self.line(|| {
            let to = match to {
                To::Nodes(nodes) => describe::nodes(nodes),
                To::Client(_) => "its client".to_owned(),
            };
            format!("sends to {to}: {}", describe::message(message))
        });
        self.world.scratch.clear();
        wire::encode(message, &mut self.world.scratch);
        self.world.pool.copy(&self.world.scratch)
    }
}

impl Links for Watcher<'_, '_> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        let bytes = self.encode(to, message);
        let part = ClientPart::of(message).without_path(message, self.world.statements.nodes());
        self.check(|world, node| world.send_from(node, to, &bytes, part));
    }

    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>) {
        let bytes = self.encode(To::Client(client), message);
        self.world.send_to_asker(self.node, client, asker, &bytes);
    }

    fn send_about_order(&mut self, message: PeerMessage) {
        self.world.send_about_order(self.node, &message);
    }

    fn clients(&self) -> Vec<ClientId> {
        self.world.client_places.keys().copied().collect()
    }

    fn enter(&mut self, _: NextEpoch<'_>) {
        let (history, lacks_state) = self.next.take().expect("the epoch has a machine");
        self.check(|world, node| world.on_entered(node, history, lacks_state));
    }

    fn simulator(&mut self) -> Option<&mut dyn Simulator> {
        Some(self)
    }
}

impl Simulator for Watcher<'_, '_> {
    fn begin(&mut self, beginning: Beginning) -> Box<dyn Machine> {
        let learns = beginning.setup.configuration.learners().contains(self.node);
        let lacks_state = learns && beginning.lacks_state;
        self.next = Some((beginning.setup.disk_history, lacks_state));
        let machine = self.world.next_machine(Beginning {
            lacks_state,
            ..beginning
        });
        self.world.charged(self.node, machine)
    }

    fn restore(&mut self, from: Restoration<'_>) -> Result<Box<dyn Machine>, RestoreError> {
        let machine = self
            .world
            .restored_machine(self.node, from, &mut self.finding)?;
        Ok(self.world.charged(self.node, machine))
    }

    fn on_input(&mut self, input: &Input<'_>) {
        let (world, node) = (&mut *self.world, self.node);
        match *input {
            Input::Stored(seq) => {
                world
                    .trace
                    .event(TraceEvent::Stored, node, &seq.0.to_le_bytes());
                self.line(|| format!("has #{} on its disk", seq.0));
                self.check(|world, node| world.statements.durable(node, seq));
            }
            Input::Executed { decree, .. } if decree == world.cluster_of(node).base() => {
                world.reached.note("snapshot at the base of an epoch");
            }
            Input::Executed {
                decree,
                results,
                imaged,
                ..
            } => {
                world
                    .trace
                    .event(TraceEvent::Executed, node, &decree.0.to_le_bytes());
                world.nodes[node].backlog.pop_front();
                self.change = Some(StateChange::Executed { decree, imaged });
                if world.is_sound(node) {
                    self.check(|world, node| world.history.executed(node, decree, results));
                }
                self.line(|| format!("executes d{decree}"));
            }
            Input::Snapshot(SnapshotOutcome::Installed(ref certificate)) => {
                let decree = certificate.snapshot.decree;
                world.on_installed(node, decree);
                self.change = Some(StateChange::Installed(decree));
            }
            Input::Snapshot(SnapshotOutcome::Failed { decree })
                if decree == world.cluster_of(node).base() =>
            {
                world.reached.note("snapshot at the base not written");
            }
            Input::Snapshot(SnapshotOutcome::Held(_)) => {
                world.nodes[node].held_snapshot_in = world.nodes[node].epoch;
            }
            Input::Snapshot(SnapshotOutcome::NotInstalled { .. }) => {
                world.reached.note("snapshot not installed");
            }
            Input::Archive(ref answer) if world.scenario.archives => {
                world.archived += 1;
                if matches!(answer, ArchiveAnswer::Body { asker, .. } if *asker == node) {
                    world.reached.note("snapshot below the log");
                }
            }
            Input::Settled { ref names, .. } if !world.byzantine.contains(node) => {
                let waited = world.retried.settled(names);
                world
                    .reached
                    .note_times("retry settled without an order", waited);
            }
            Input::Journal(state) => {
                world.nodes[node].journal = state;
                self.line(|| format!("hears that its journal is {state:?}"));
            }
            _ => {}
        }
    }

    fn on_state(&mut self, executor: &mut NodeExecutor) {
        self.world.note_state(self.node, executor);
        if let Some(change) = self.change.take() {
            self.check(|world, node| world.check_state(node, change, executor));
        }
    }

    fn on_store(&mut self, seq: RecordSeq, record: &Record) {
        self.line(|| format!("stores #{}: {}", seq.0, describe::record(record)));
        self.check(|world, node| world.store(node, seq, record));
    }

    fn on_deliver(&mut self, decree: Decree, batch: &Batch) {
        self.check(|world, node| world.deliver(node, decree, batch));
    }

    fn on_question(&mut self, question: &Question) {
        match question {
            Question::Succeed(ended) => {
                self.check(|world, node| world.on_birth(node, &ended.birth));
            }
            Question::Tentative { decree, batch } => {
                self.world.nodes[self.node]
                    .tentative
                    .insert(*decree, batch.clone());
                self.world.reached.note("tentative execution");
                if *decree > self.world.nodes[self.node].executed.next() {
                    self.world.reached.note("tentative chain");
                }
            }
            _ => {}
        }
    }

    fn on_event(&mut self, event: Event) {
        self.line(|| describe::event(&event));
        if !self.world.byzantine.contains(self.node) {
            self.check(|world, node| world.observe(node, event));
        }
    }
}

impl World<'_> {
    fn send_from(
        &mut self,
        node: NodeId,
        to: To,
        bytes: &Body,
        part: ClientPart,
    ) -> Result<(), Finding> {
        match to {
            To::Nodes(nodes) if nodes.contains(node) => {
                let what = format!("n{} sends to itself over a link", node.0);
                return found(Property::Conduct, what);
            }
            To::Nodes(nodes) => {
                for to in nodes.iter() {
                    self.send(End::Node(node), End::Node(to), bytes, part);
                }
            }
            To::Client(client) => self.send_to_processes(node, client, bytes, part),
        }
        Ok(())
    }

    fn store(&mut self, node: NodeId, seq: RecordSeq, record: &Record) -> Result<(), Finding> {
        self.statements.stored(node, seq, record);
        self.nodes[node].records += 1;
        if let Record::Vote { batch, .. } | Record::Learned { batch, .. } = record {
            // No client sends more than its keys, a signature, and a tag for each node.
            let most = 64 + 64 + 16 * self.cluster_of(node).nodes().len();
            let uncovered = batch.body().len() - batch.len_without_authenticators();
            if uncovered > most * batch.len() as usize && !self.byzantine.contains(node) {
                let what = format!("n{} stores {uncovered} bytes that no digest covers", node.0);
                return found(Property::Conduct, what);
            }
        }
        // A full journal still has room for the vote of a leader that steps back.
        let full = matches!(
            self.nodes[node].journal,
            JournalState::Full | JournalState::Failed
        );
        if full && !matches!(record, Record::RegencyVote(_)) && !self.byzantine.contains(node) {
            let what = format!("n{} stores {record:?} in a full journal", node.0);
            return found(Property::Conduct, what);
        }
        Ok(())
    }

    fn deliver(&mut self, node: NodeId, decree: Decree, batch: &Batch) -> Result<(), Finding> {
        self.nodes[node].backlog.push_back(batch.len());
        self.note_false_chain(node, decree, batch.value());
        if self
            .decree_bytes()
            .is_some_and(|share| batch.bundles_len() >= 2 * share)
        {
            self.reached.note("body beyond its share of memory");
        }
        if self.byzantine.contains(node) {
            return Ok(());
        }
        self.statements.delivered(node, decree, batch.value())?;
        if self.order.deliver(node, decree, batch)? {
            self.on_ordered(decree, batch)?;
        }
        Ok(())
    }

    fn observe(&mut self, node: NodeId, event: Event) -> Result<(), Finding> {
        let host = &mut self.nodes[node];
        match event {
            Event::Regency { regency } => {
                self.regencies.insert(regency);
            }
            Event::Timeout { timeout } => host.timeout = timeout,
            Event::Rejoined { .. } => host.faulty = false,
            Event::Refused {
                why: Refusal::EarlyTime,
                ..
            } => self.retried.is_early = true,
            Event::Refused {
                why: Refusal::Share,
                ..
            } => self.retried.is_over_share = true,
            Event::Low { decree } => {
                self.certified = self.certified.max(decree);
                host.low = host.low.max(decree);
            }
            Event::Learned { decree, .. } if !self.byzantine.contains(node) => {
                self.learned = self.learned.max(decree);
            }
            Event::SnapshotCertified { decree } => {
                self.snapshot = self.snapshot.max(decree);
            }
            Event::Lied { node: liar, lie }
                if !self.byzantine.contains(node)
                    && !self.byzantine.contains(liar)
                    && !self.forged.contains(liar) =>
            {
                return found(
                    Property::Conduct,
                    format!("n{} says of the correct n{}: {lie}", node.0, liar.0),
                );
            }
            Event::Diverged { .. } if self.corrupted.contains(node) => {
                // After a restart it may find its signature of the corrupt state among its records.
                (host.corrupt, host.faulty) = (true, true);
                self.statements.corrupted(node);
            }
            Event::Diverged { decree } => {
                let what = format!("n{} reports that it diverged at {decree}", node.0);
                return found(Property::Divergence, what);
            }
            _ => {}
        }
        if self.keeps_observed {
            self.observed.push(Observed {
                at: self.now,
                what: Observation::Event(node, event),
            });
        }
        Ok(())
    }
}
