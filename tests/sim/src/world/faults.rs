//! Faults in a world: nodes that stop and restart, cut links, and messages that are lost, doubled
//! or forged.

use std::sync::Arc;
use std::time::Duration;

use twostep_engine::machine::{Input, JournalState};
use twostep_engine::message::batch::{Batch, Bundle};
use twostep_engine::message::record::Record;
use twostep_engine::message::{Message, wire};
use twostep_engine::protocol::DiskHistory;
use twostep_engine::types::{Decree, Digest, NodeId, NodeSet, Party, Time};
use twostep_net::pool::Body;

use super::queue::{NodeEvent, ScheduledEvent};
use super::{Intercept, World};
use crate::checkers::{Finding, Property, Violation};
use crate::describe;
use crate::disk::DiskFate;
use crate::factory::Restart;
use crate::membership::Membership;
use crate::network::{Cut, End, Slow};
use crate::scale_model::ClientPart;
use crate::scenario::{FaultKind, LeaderFault};
use crate::topology::node_id;
use crate::trace::TraceEvent;

impl World<'_> {
    /// Ends all faults of links and disks. Returns when the last sync ends that hangs already:
    /// until then more than f nodes may be silent.
    pub fn heal(&mut self) -> Time {
        self.trace.event_of(TraceEvent::Fault, 0, b"heal");
        self.trace
            .line(|| "the links and the disks heal".to_owned());
        self.network.heal();
        let settled = self.nodes.0.iter_mut().map(|node| {
            node.disk.heal();
            node.disk.settled_at(self.now)
        });
        settled.max().unwrap_or(self.now)
    }

    pub fn add_intercept(&mut self, intercept: Intercept) {
        self.intercepts.push(intercept);
    }

    /// Loses the next messages of one kind from these nodes to another one.
    pub fn lose(&mut self, from: &[u16], to: u16, kind: &str, times: u32) {
        self.add_intercept(Intercept {
            from: from.iter().map(|node| End::Node(NodeId(*node))).collect(),
            to: vec![End::Node(NodeId(to))],
            kind: kind.to_owned(),
            times,
            copies: 0,
        });
    }

    pub fn clear_intercepts(&mut self) {
        self.intercepts.clear();
    }

    pub fn cut(&mut self, from: NodeSet, to: NodeSet, lasting: Duration) {
        let until = self.now + lasting;
        self.network.cuts.push(Cut { from, to, until });
    }

    /// Stops a node for good.
    pub fn stop(&mut self, node: NodeId) -> Result<(), Violation> {
        self.crash(node, DiskFate::TailLost)
            .map_err(|finding| self.violation(finding))
    }

    /// Stops a node, which restarts after a while.
    pub fn restart(
        &mut self,
        node: NodeId,
        fate: DiskFate,
        after: Duration,
    ) -> Result<(), Violation> {
        self.crash_and_restart(node, fate, Some(after))
            .map_err(|finding| self.violation(finding))
    }

    /// Tells the checkers that a client made this bundle, although it did not send it in this
    /// world.
    pub fn allow(&mut self, bundle: &[u8]) {
        let (scope, limits) = (self.configuration.scope(), self.configuration.limits());
        let bundle = Bundle::parse(self.pool.copy(bundle), &scope, limits).expect("a bundle");
        self.order.submitted(&bundle.view());
    }

    /// Sends a message in the name of a node.
    pub fn forge(&mut self, from: NodeId, to: NodeSet, message: &Message<'_>) {
        self.forged.insert(from);
        self.scratch.clear();
        wire::encode(message, &mut self.scratch);
        let bytes = self.pool.copy(&self.scratch);
        for to in to.iter() {
            self.send(End::Node(from), End::Node(to), &bytes, ClientPart::None);
        }
    }

    /// How many copies of a message an intercept lets through. None if there is no intercept for
    /// it.
    pub(super) fn intercept(&mut self, from: End, to: End, bytes: &Body) -> Option<usize> {
        if self.intercepts.is_empty() {
            return None;
        }
        let message = wire::decode(bytes, &self.pool, &self.bounds).ok()?;
        let kind = describe::kind(&message);
        let intercept = self.intercepts.iter_mut().find(|intercept| {
            let path = intercept.from.contains(&from) && intercept.to.contains(&to);
            path && intercept.kind == kind && intercept.times > 0
        })?;
        intercept.times -= 1;
        Some(intercept.copies)
    }

    /// Injects the faults whose number of committed operations is reached.
    pub(super) fn inject_faults(&mut self) -> Result<(), Finding> {
        while let Some(fault) = self.faults.first().copied()
            && fault.at <= self.committed
            && !self.must_wait(fault.what)
        {
            self.faults.remove(0);
            match fault.what {
                FaultKind::Renew => self.renew(),
                FaultKind::Reconfigure => self.draw_change(),
                FaultKind::Crash {
                    node,
                    fate,
                    rejoin_after,
                } => {
                    self.crash_and_restart(node, fate, rejoin_after)?;
                }
                FaultKind::Journal {
                    node,
                    state,
                    lasting,
                } => {
                    self.stick_journal(node, state, lasting)?;
                }
                FaultKind::Loss { node, after } => {
                    if self.tolerates_one_more(node) {
                        self.crash_and_restart(node, DiskFate::AllLost, Some(after))?;
                    }
                }
                FaultKind::Blackout { fate, after } => {
                    for node in self.epochs.members.minus(self.byzantine).iter() {
                        self.crash_and_restart(node, fate, Some(after))?;
                    }
                }
                FaultKind::Corrupt { node } => {
                    self.trace.event(TraceEvent::Fault, node, b"corrupt");
                    self.trace
                        .line(|| format!("the state of n{} is corrupt", node.0));
                    self.corrupt(node);
                }
                FaultKind::Cut { from, to, lasting } => {
                    self.trace.event_of(TraceEvent::Fault, 0, b"cut");
                    self.trace
                        .line(|| format!("cut from {from:?} to {to:?} for {lasting:?}"));
                    self.cut(from, to, lasting);
                }
                FaultKind::Clocks { by_ns } => {
                    self.reached.note("all clocks were set");
                    let all: NodeSet = (0..self.nodes.0.len()).map(node_id).collect();
                    for node in all.minus(self.byzantine).iter() {
                        self.set_clock(node, by_ns);
                    }
                }
                FaultKind::Slips(slips) => self.slip(slips),
                FaultKind::HandOver { to } => {
                    self.step_machine(self.leader(), Input::HandOver(to))?;
                }
                FaultKind::Leader { fault, lasting } => self.disturb_leader(fault, lasting),
            }
        }
        Ok(())
    }

    /// The leader of the newest regency.
    pub fn leader(&self) -> NodeId {
        let regency = self.regencies.last().copied().unwrap_or_default();
        self.configuration.leader(regency)
    }

    /// The operator asks the leader to let another node lead.
    pub fn hand_over(&mut self, to: NodeId) -> Result<(), Violation> {
        self.step_machine(self.leader(), Input::HandOver(to))
            .map_err(|finding| self.violation(finding))
    }

    fn disturb_leader(&mut self, fault: LeaderFault, lasting: Duration) {
        let regency = self.regencies.last().copied().unwrap_or_default();
        let leader = self.leader();
        self.trace.event(TraceEvent::Fault, leader, b"leader");
        self.trace.line(|| {
            let id = leader.0;
            format!("n{id} leads {regency} and is {fault:?} for {lasting:?}")
        });
        let one = NodeSet::one(leader);
        let others = self.configuration.nodes().minus(one);
        if matches!(fault, LeaderFault::Mute | LeaderFault::Alone) {
            self.cut(one, others, lasting);
        }
        if matches!(fault, LeaderFault::Deaf | LeaderFault::Alone) {
            self.cut(others, one, lasting);
        }
        if let LeaderFault::Slow(by_ns) = fault {
            self.network.slows.push(Slow {
                from: leader,
                by_ns,
                until: self.now + lasting,
            });
        }
    }

    /// The journal of a node stores nothing for a while.
    fn stick_journal(
        &mut self,
        node: NodeId,
        state: JournalState,
        lasting: Duration,
    ) -> Result<(), Finding> {
        let host = &mut self.nodes[node];
        if host.machine.is_none() || host.journal != JournalState::Ok {
            return Ok(());
        }
        host.disk.stuck = true;
        host.journal = state;
        self.stuck_journals += 1;
        let run = host.run();
        let recovery = ScheduledEvent::JournalRecovers { node, run };
        self.queue.push(self.now + lasting, recovery);
        self.trace.event(TraceEvent::Fault, node, b"journal");
        self.trace
            .line(|| format!("the journal of n{} is {state:?}", node.0));
        match state {
            // A slow journal hangs and reports nothing.
            JournalState::Ok | JournalState::Slow => Ok(()),
            JournalState::Full | JournalState::Failed => {
                self.step_machine(node, Input::Journal(state))
            }
        }
    }

    pub(super) fn recover_journal(
        &mut self,
        node: NodeId,
        run: (u32, usize),
    ) -> Result<(), Finding> {
        self.stuck_journals -= 1;
        let host = &mut self.nodes[node];
        if host.run() != run {
            return Ok(());
        }
        let reported = matches!(host.journal, JournalState::Full | JournalState::Failed);
        host.journal = JournalState::Ok;
        let seq = host.disk.release(self.now);
        let at = host.disk.settled_at(self.now);
        self.schedule(node, at, NodeEvent::Stored(seq));
        self.trace
            .line(|| format!("the journal of n{} stores records again", node.0));
        if reported {
            return self.step_machine(node, Input::Journal(JournalState::Ok));
        }
        Ok(())
    }

    /// Whether fewer than f other nodes are faulty now. During a change that must hold for both
    /// epochs, and f+1 other correct learners must bring the state into the next one.
    fn tolerates_one_more(&self, node: NodeId) -> bool {
        let correct = |nodes: NodeSet| {
            nodes
                .iter()
                .filter(|other| *other != node && self.is_correct(*other))
                .count()
        };
        let bears = |one: &Membership| one.nodes().len() - correct(one.nodes()) <= one.f;
        match &self.admin.between[..] {
            [before, after] if self.changes() => {
                let new = after.learners().minus(before.learners());
                bears(before) && bears(after) && correct(after.learners().minus(new)) > after.f
            }
            _ => bears(&Membership::of(&self.configuration)),
        }
    }

    /// Stops a node, unless it is down already.
    fn crash_and_restart(
        &mut self,
        node: NodeId,
        fate: DiskFate,
        restart_after: Option<Duration>,
    ) -> Result<(), Finding> {
        if self.nodes[node].machine.is_none() {
            return Ok(());
        }
        self.trace.event(TraceEvent::Fault, node, b"crash");
        self.trace.line(|| format!("n{} stops ({fate:?})", node.0));
        self.crash(node, fate)?;
        if let Some(after) = restart_after {
            self.restarting += 1;
            self.queue
                .push(self.now + after, ScheduledEvent::Restart(node));
        }
        Ok(())
    }

    fn crash(&mut self, node: NodeId, fate: DiskFate) -> Result<(), Finding> {
        self.retried.forget(node);
        let host = &mut self.nodes[node];
        host.journal = JournalState::Ok;
        let left = host.disk.crash(self.now, fate);
        if fate == DiskFate::AllLost {
            host.disk_history = DiskHistory::LostDisk;
            // It finds the cluster file with which it began, and nothing of later epochs.
            host.epoch = self.epochs.first_of(node);
            let learns = self.epochs.clusters[host.epoch].learners().contains(node);
            host.lacks_state = learns && host.epoch > 0;
        }
        host.machine = None;
        host.backlog.clear();
        host.tick_at = None;
        host.run += 1;
        host.faulty = true;
        host.snapshot_disk.crash(fate);
        self.statements.crashed(node, left)
    }

    /// Restarts a node with the records on its disk. It executes again what it had learned.
    pub(super) fn rejoin(&mut self, node: NodeId) -> Result<(), Finding> {
        self.restarting -= 1;
        self.trace.event(TraceEvent::Fault, node, b"rejoin");
        let host = &self.nodes[node];
        let (disk_history, records) = (host.disk_history, host.disk.records.clone());
        let sound = !host.corrupt && !self.byzantine.contains(node);
        self.trace.line(|| {
            let count = records.len();
            format!(
                "n{} restarts with {count} records, {disk_history:?}",
                node.0
            )
        });
        let first = self.epochs.first_of(node);
        if disk_history == DiskHistory::LostDisk && records.is_empty() && host.epoch == first {
            self.statements.lost_disk(node);
            self.statements
                .joined(node, first, self.epochs.clusters[first].base());
        }
        self.order.restarted(node);
        let lacks_state = host.lacks_state;
        let mut executor = self.new_executor();
        self.replay_epochs(node, &mut executor);
        let (mut snapshots, base) = self.restart_snapshots(node, &mut executor);
        let setup = self.setup(node, self.nodes[node].epoch, disk_history);
        let verifier = Arc::clone(&setup.verifier);
        let rejoined = |record: &Record| matches!(record, Record::Rejoined { .. });
        let faulty = disk_history == DiskHistory::LostDisk && !records.iter().any(rejoined);
        let (factory, mut finding) = (self.factory, None);
        let execute = &mut |decree: Decree, batch: &Batch| {
            if decree != executor.executed().next() {
                // The node entered the epoch without a state.
                return (Digest::ZERO, false);
            }
            let executed = executor.execute(decree, batch);
            let (results, imaged) = (executed.results, executed.imaged);
            if let Some(image) = executor.take_image() {
                snapshots.image(image);
                while snapshots.has_work() {
                    snapshots.work();
                }
                // This node is the first with that state if all stopped before they executed the
                // decree.
                let digest = executor.state_digest();
                if sound && *self.states.entry(decree).or_insert(digest) != digest {
                    let what = format!("n{} has another state at {decree} than before", node.0);
                    finding.get_or_insert((Property::Divergence, what));
                }
            }
            let delivered = self.order.deliver(node, decree, batch).and_then(|first| {
                // The same holds if all stopped between storing the decree and delivering it.
                if first {
                    self.on_ordered(decree, batch)?;
                }
                self.history.executed(node, decree, results)
            });
            finding = finding.take().or(delivered.err());
            (results, imaged)
        };
        let restored = factory.restored(Restart {
            setup,
            base,
            records,
            execute,
            lacks_state: lacks_state && base.is_none(),
        });
        if let Some(finding) = finding {
            return Err(finding);
        }
        let machine = restored.map_err(|error| {
            let what = format!("n{} cannot restart: {error}", node.0);
            (Property::Durability, what)
        })?;
        executor.inform(verifier);
        let epoch = executor.epoch_decision();
        let host = &mut self.nodes[node];
        host.machine = Some(machine);
        host.executor = Some(executor);
        host.faulty = faulty || host.corrupt;
        host.snapshots = snapshots;
        host.low = Decree::NONE;
        self.clocks.restart(node);
        self.step_machine(node, Input::Epoch(epoch))?;
        self.schedule_tick(node, self.now);
        for client in 0..self.clients.len() {
            let client = self.clients[client].id();
            self.step_machine(node, Input::Link(Party::Client(client)))?;
        }
        self.take_snapshot_outcomes(node)
    }
}
