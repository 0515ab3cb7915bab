//! Faults in a world: nodes that stop and restart, cut links, and messages that are lost, doubled
//! or forged.

use std::io::ErrorKind;
use std::time::Duration;

use twostep_engine::journal::writer::RETRY;
use twostep_engine::machine::{Input, JournalState};
use twostep_engine::message::batch::Bundle;
use twostep_engine::message::{Message, wire};
use twostep_engine::types::{NodeId, NodeSet, Time};
use twostep_net::pool::Body;

use super::queue::ScheduledEvent;
use super::{Intercept, World};
use crate::checkers::{Finding, Violation};
use crate::describe;
use crate::disk::DiskFate;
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
        (0..self.clients.len()).for_each(|client| self.set_unreached(client, None));
        let settled = self.nodes.0.iter_mut().map(|node| {
            node.syncs.hang_per_mille = 0;
            node.settled_at.max(self.now)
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
        self.crash(node, DiskFate::TailLost);
        Ok(())
    }

    /// Stops a node, which restarts after a while.
    pub fn restart(
        &mut self,
        node: NodeId,
        fate: DiskFate,
        after: Duration,
    ) -> Result<(), Violation> {
        self.crash_and_restart(node, fate, Some(after));
        Ok(())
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
                    self.crash_and_restart(node, fate, rejoin_after);
                }
                FaultKind::Journal {
                    node,
                    state,
                    lasting,
                } => {
                    self.stick_journal(node, state, lasting);
                }
                FaultKind::Loss { node, after } => {
                    if self.tolerates_one_more(node) {
                        self.crash_and_restart(node, DiskFate::AllLost, Some(after));
                    }
                }
                FaultKind::Blackout { fate, after } => {
                    for node in self.epochs.members.minus(self.byzantine).iter() {
                        self.crash_and_restart(node, fate, Some(after));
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
            self.slow_down(leader, by_ns, lasting);
        }
    }

    /// All that this node sends takes this much longer.
    pub(crate) fn slow_down(&mut self, from: NodeId, by_ns: u64, lasting: Duration) {
        let until = self.now + lasting;
        self.network.slows.push(Slow { from, by_ns, until });
    }

    /// The journal of a node stores nothing for a while.
    pub(crate) fn stick_journal(&mut self, node: NodeId, state: JournalState, lasting: Duration) {
        let host = &mut self.nodes[node];
        if !host.is_up || std::mem::replace(&mut host.has_disk_fault, true) {
            return;
        }
        match state {
            // A slow journal hangs and reports nothing.
            JournalState::Ok | JournalState::Slow => host.computer.is_stuck.set(true),
            JournalState::Full => host.computer.disk.set_failing(Some(ErrorKind::StorageFull)),
            JournalState::Failed => host.computer.disk.set_failing(Some(ErrorKind::Other)),
        }
        self.stuck_journals += 1;
        let run = host.run;
        let recovery = ScheduledEvent::JournalRecovers { node, run };
        self.queue.push(self.now + lasting, recovery);
        self.trace.event(TraceEvent::Fault, node, b"journal");
        self.trace
            .line(|| format!("the journal of n{} is {state:?}", node.0));
    }

    pub(super) fn recover_journal(&mut self, node: NodeId, run: u32) {
        self.stuck_journals -= 1;
        let host = &mut self.nodes[node];
        if host.run != run {
            return;
        }
        host.has_disk_fault = false;
        self.unwritten = self.unwritten.max(host.executed);
        // A journal that only hung continues at once.
        if !host.computer.is_stuck.get() {
            self.disks_retried_at = self.now + RETRY;
            host.failed_at = Some(host.executed);
        }
        host.computer.disk.set_failing(None);
        host.computer.release();
        self.schedule_woken(node);
        self.trace
            .line(|| format!("the journal of n{} stores records again", node.0));
    }

    /// Whether fewer than f other nodes are faulty now. During a change that must hold for both
    /// epochs, and f+1 other correct learners must bring the state into the next one.
    pub(super) fn tolerates_one_more(&self, node: NodeId) -> bool {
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
}
