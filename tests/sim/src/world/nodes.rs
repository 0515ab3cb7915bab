//! Nodes in a world: the inputs of their machines, and what the world does with the effects.

use std::sync::Arc;

use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::machine::{Event, Input, JournalState, Question, Refusal, To};
use twostep_engine::message::batch::{Batch, Bundle};
use twostep_engine::message::record::Record;
use twostep_engine::message::wire::Bounds;
use twostep_engine::message::{Message, wire};
use twostep_engine::protocol::{DiskHistory, Setup};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, Party, RecordSeq, Time};
use twostep_net::pool::{Body, Pool};

use super::queue::NodeEvent;
use super::{Observation, Observed, TICKS_AT_ONCE_MAX, World};
use crate::checkers::{Finding, Property, found};
use crate::describe;
use crate::network::End;
use crate::node::{Effect, EffectCollector};
use crate::scale_model::ClientPart;
use crate::topology::{node_identity, verifier};
use crate::trace::TraceEvent;

impl World<'_> {
    pub(super) fn setup(&self, node: NodeId, epoch: usize, disk_history: DiskHistory) -> Setup {
        let cluster = &self.epochs.clusters[epoch];
        let mut tuning = self.scenario.tuning;
        if epoch > 0 {
            tuning.tentative &= cluster.model() != FaultModel::Crash;
            tuning
                .read_lease
                .take_if(|_| cluster.model() != FaultModel::Crash);
        }
        Setup {
            configuration: Arc::clone(cluster),
            me: node,
            identity: node_identity(usize::from(node.0)),
            verifier: verifier(cluster, node),
            tuning,
            pool: self.pool.clone(),
            disk_history,
        }
    }

    pub(super) fn schedule_tick(&mut self, node: NodeId, at: Time) {
        let tick_at = &mut self.nodes[node].tick_at;
        if tick_at.is_none_or(|tick_at| at < tick_at) {
            *tick_at = Some(at);
            self.schedule(node, at, NodeEvent::Tick);
        }
    }

    /// Decodes a message that arrives. None if a Byzantine node sent other bytes, which a link
    /// drops.
    pub(super) fn decode<'a>(
        &self,
        from: End,
        to: End,
        bytes: &'a Body,
        pool: &Pool,
    ) -> Result<Option<Message<'a>>, Finding> {
        let epoch = self.epoch_of(to);
        match wire::decode(bytes, pool, &Bounds::of(&self.epochs.clusters[epoch])) {
            Ok(message) => Ok(Some(message)),
            // The birth of another epoch may have more signers than this one has learners.
            Err(_) if self.epochs.is_other_birth(epoch, bytes, pool) => Ok(None),
            Err(_) if matches!(from, End::Node(node) if self.byzantine.contains(node)) => Ok(None),
            Err(error) => {
                let what = format!("{from} sent {to} bytes that are no message: {error}");
                found(Property::Conduct, what)
            }
        }
    }

    pub(super) fn arrive_at_node(
        &mut self,
        from: End,
        node: NodeId,
        bytes: &Body,
    ) -> Result<(), Finding> {
        if self.nodes[node].machine.is_none() {
            return Ok(());
        }
        self.trace.event(TraceEvent::Arrived, node, bytes);
        let pool = self.pool.clone();
        let Some(message) = self.decode(from, End::Node(node), bytes, &pool)? else {
            return Ok(());
        };
        self.check_signatures(node, message.signatures());
        self.note_message(from, &message);
        let party = match from {
            End::Node(from) => Party::Node(from),
            End::Client(client) => Party::Client(self.clients[client].id()),
        };
        if !self.byzantine.contains(node) {
            match from {
                End::Client(client) => self.clients[client].arrived(bytes),
                End::Node(from) if self.byzantine.contains(from) => {
                    self.factory.arrived(from, bytes);
                }
                End::Node(_) => {}
            }
        }
        let mut retry = None;
        if let Message::Submit {
            retry: true,
            bundle,
            ..
        } = &message
            && self.correct_proposers().contains(node)
            && !matches!(from, End::Client(client) if client >= self.scenario.clients.count || self.clients[client].revoked)
        {
            let cluster = self.cluster_of(node);
            let (scope, limits) = (cluster.scope(), cluster.limits());
            retry = Bundle::parse(pool.copy(bundle), &scope, limits).ok();
        }
        self.trace
            .line(|| format!("{from} → n{}: {}", node.0, describe::message(&message)));
        self.note_asker(from);
        let from = party;
        self.retried.is_early = false;
        self.step_machine(node, Input::Message { from, message })?;
        if let Some(bundle) = retry.filter(|_| !self.retried.is_early) {
            self.retried.received(node, &bundle.view());
        }
        Ok(())
    }

    pub(super) fn stored(&mut self, node: NodeId, seq: RecordSeq) -> Result<(), Finding> {
        let durable = self.nodes[node].disk.durable(self.now);
        self.trace
            .event(TraceEvent::Stored, node, &seq.0.to_le_bytes());
        self.trace
            .line(|| format!("n{} has #{} on its disk", node.0, seq.0));
        self.statements.durable(node, durable)?;
        self.step_machine(node, Input::Stored(seq))
    }

    pub(super) fn tick(&mut self, node: NodeId) -> Result<(), Finding> {
        // An earlier tick replaces a later one, which is then void.
        if self.nodes[node].tick_at != Some(self.now) {
            return Ok(());
        }
        self.nodes[node].tick_at = None;
        self.ticks_at_once += 1;
        if self.ticks_at_once > TICKS_AT_ONCE_MAX * self.nodes.0.len() {
            return found(Property::Conduct, format!("n{} never rests", node.0));
        }
        self.tell_time(node)?;
        self.trace.event(TraceEvent::Tick, node, &[]);
        self.step_machine(node, Input::Tick)
    }

    /// Gives a machine one input, applies the effects, and schedules the next tick.
    pub(super) fn step_machine(&mut self, node: NodeId, input: Input<'_>) -> Result<(), Finding> {
        let Some(machine) = self.nodes[node].machine.as_mut() else {
            return Ok(());
        };
        let needs_tick = !matches!(input, Input::Tick);
        let mut finding = None;
        let mut lines = self.trace.keeps_lines().then(Vec::new);
        let mut effects = std::mem::take(&mut self.effects);
        let collector = &mut EffectCollector {
            node,
            asker: self.asker,
            effects: &mut effects,
            statements: &mut self.statements,
            finding: &mut finding,
            pool: &self.pool,
            scratch: &mut self.scratch,
            lines: lines.as_mut(),
        };
        machine.step(self.now, input, collector);
        let deadline = machine.deadline();
        for line in lines.into_iter().flatten() {
            self.trace.line(|| line);
        }
        if let Some(finding) = finding {
            return Err(finding);
        }
        for effect in effects.drain(..) {
            self.apply(node, effect)?;
        }
        self.effects = effects;
        if needs_tick {
            self.schedule_tick(node, self.turn_ends(node));
        }
        if let Some(deadline) = deadline {
            self.schedule_tick(node, deadline.max(self.now));
        }
        Ok(())
    }

    fn apply(&mut self, node: NodeId, effect: Effect) -> Result<(), Finding> {
        match effect {
            Effect::Send { to, bytes, part } => self.send_from(node, to, &bytes, part),
            Effect::Answer {
                client,
                asker,
                bytes,
            } => {
                self.send_to_asker(node, client, asker, &bytes);
                Ok(())
            }
            Effect::Store(seq, group) => self.store(node, seq, group),
            Effect::Deliver(decree, batch) => self.deliver(node, decree, batch),
            Effect::Ask(question) => {
                self.schedule(node, self.now, NodeEvent::Question(question));
                Ok(())
            }
            Effect::Observe(_) if self.byzantine.contains(node) => Ok(()),
            Effect::Observe(event) => self.observe(node, event),
        }
    }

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

    fn store(&mut self, node: NodeId, seq: RecordSeq, group: Vec<Record>) -> Result<(), Finding> {
        // A full journal still has room for the vote of a leader that steps back.
        let full = !matches!(
            self.nodes[node].journal,
            JournalState::Ok | JournalState::Slow
        );
        let vote = |record: &Record| matches!(record, Record::RegencyVote(_));
        if full && !group.iter().all(vote) && !self.byzantine.contains(node) {
            let what = format!("n{} stores {group:?} in a full journal", node.0);
            return found(Property::Conduct, what);
        }
        if let Some(at) = self.nodes[node].disk.write(self.now, seq, group) {
            self.schedule(node, at, NodeEvent::Stored(seq));
        }
        if self.scenario.scale.is_some() {
            // No node restarts, and large clusters fill the memory.
            self.nodes[node].disk.records.clear();
        }
        Ok(())
    }

    fn deliver(&mut self, node: NodeId, decree: Decree, batch: Batch) -> Result<(), Finding> {
        if !self.byzantine.contains(node) {
            self.statements.delivered(node, decree, batch.value())?;
            if self.order.deliver(node, decree, &batch)? {
                self.on_ordered(decree, &batch)?;
            }
        }
        let backlog = &mut self.nodes[node].backlog;
        let idle = backlog.is_empty();
        backlog.push_back((decree, batch));
        if idle {
            self.schedule_execution(node);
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
            Event::Low { decree } => {
                self.certified = self.certified.max(decree);
                host.low = host.low.max(decree);
            }
            Event::Learned { decree, .. } if !self.byzantine.contains(node) => {
                self.learned = self.learned.max(decree);
            }
            Event::SnapshotCertified { decree } => self.snapshot = self.snapshot.max(decree),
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

    pub(super) fn executor(&self, node: NodeId) -> &Executor<Box<dyn StateMachine>> {
        let executor = self.nodes[node].executor.as_ref();
        executor.expect("an executor is back after each execution")
    }

    /// Takes the executor out for one execution: its replies borrow it while the machine handles
    /// them.
    pub(super) fn take_executor(&mut self, node: NodeId) -> Executor<Box<dyn StateMachine>> {
        let executor = self.nodes[node].executor.take();
        executor.expect("an executor is back after each execution")
    }

    fn schedule_execution(&mut self, node: NodeId) {
        let delay = self
            .execution_random
            .below(self.scenario.execution_max_ns + 1);
        let executed_at = self.executed_at(node);
        self.schedule(node, Time(executed_at.0 + delay), NodeEvent::Execute);
    }

    pub(super) fn execute(&mut self, node: NodeId) -> Result<(), Finding> {
        let next = self.nodes[node].backlog.pop_front();
        let (decree, batch) = next.expect("an execution is scheduled only for a delivered decree");
        let more = !self.nodes[node].backlog.is_empty();
        self.trace
            .event(TraceEvent::Executed, node, &decree.0.to_le_bytes());
        self.trace
            .line(|| format!("n{} executes d{decree}", node.0));
        let mut executor = self.take_executor(node);
        let executed = executor.execute(decree, &batch);
        let sound = !self.byzantine.contains(node) && !self.nodes[node].corrupt;
        if sound {
            self.history.executed(node, decree, executed.results)?;
        }
        let mut inputs = Vec::new();
        executed.feed(decree, |input| inputs.push(input));
        for input in inputs {
            self.step_machine(node, input)?;
        }
        if sound {
            self.check_agreed_time(node, decree, executor.time())?;
        }
        self.take_image(node, decree, &mut executor)?;
        self.nodes[node].executor = Some(executor);
        if more {
            self.schedule_execution(node);
        }
        Ok(())
    }

    pub(super) fn answer(&mut self, node: NodeId, question: Question) -> Result<(), Finding> {
        self.trace.event(TraceEvent::Question, node, &[]);
        match question {
            Question::Snapshot(task) => return self.perform_snapshot_task(node, task),
            Question::Archive(task) => return self.ask_archive(node, task),
            Question::Succeed(ended) => return self.succeed(node, *ended),
            Question::Tentative { .. } => self.reached.note("tentative execution"),
            Question::Retried(_)
            | Question::OldestSnapshot(_)
            | Question::Settled { .. }
            | Question::Query { .. } => {}
        }
        let mut executor = self.take_executor(node);
        if let Some(answer) = executor.answer(&question) {
            if let Input::Settled { names, .. } = &answer
                && !self.byzantine.contains(node)
            {
                let waited = self.retried.settled(names);
                self.reached
                    .note_times("retry settled without an order", waited);
            }
            self.step_machine(node, answer)?;
        }
        self.nodes[node].executor = Some(executor);
        Ok(())
    }
}
