//! A learner receives and installs a certified snapshot, if no log helps it or if it diverged.
//!
//! The certificate proves itself, so one offer is enough. The learner drops the transfer if a pull
//! brings it forward meanwhile. After a snapshot at s it pulls the decrees above s as usual.

use twostep_net::pool::Body;

use crate::machine::{Event, Question, Refusal, Retransmission, SnapshotOutcome, SnapshotTask};
use crate::message::{Message, SnapshotCertificate};
use crate::protocol::in_flight::Payload;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::learner::Learner;
use crate::protocol::peers::chunk_rate;
use crate::protocol::state_transfer::StateTransfer;
use crate::protocol::state_transfer::snapshots::Snapshots;
use crate::protocol::state_transfer::transfer::{Offer, STALLED_T0, Transfer, assumed_time};
use crate::protocol::turn::Turn;
use crate::snapshot::chunk_bytes;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// An application in another process may take a snapshot only after a person has deleted its data. So
/// its node tries pulls for this long before it takes an offer. In T0.
const EXTERNAL_PATIENCE_T0: u32 = 8;

impl Snapshots {
    pub fn on_offer(
        &mut self,
        from: NodeId,
        certificate: SnapshotCertificate,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if ordering.learner.is_none() {
            return Err(Refusal::Role);
        }
        let before = self.certification.decree();
        if self.certification.certificate(&certificate)? {
            self.on_certified(before, ordering, turn);
        } else {
            self.certification.prove(&certificate)?;
        }
        let decree = certificate.snapshot.decree;
        if decree < self.certification.decree() {
            self.tell_certificate(from, ordering, turn);
        }
        if !needs(decree, ordering) {
            return Ok(());
        }
        if let Some(transfer) = &mut self.transfer {
            let stalled = turn.now.since(transfer.moved_at()) >= turn.member.t0() * STALLED_T0;
            if transfer.certificate().snapshot == certificate.snapshot {
                transfer.add_holder(from);
            }
            if decree > transfer.decree() && !transfer.is_installing() {
                let (member, quorums) = (turn.member, turn.member.quorums());
                let others = member.learners().minus(NodeSet::one(member.me));
                let has_turn = !quorums.pulls_suffice()
                    && transfer.in_turn(others, turn.now, member.t0()) == Some(from);
                let better = transfer.on_newer(from, decree, quorums.pull, has_turn);
                if let Some(holders) = better.or(stalled.then_some(NodeSet::one(from))) {
                    self.receive(certificate, holders, turn);
                }
            }
            return Ok(());
        }
        let offer = self.offer.get_or_insert_with(|| Offer {
            certificate: certificate.clone(),
            holders: NodeSet::EMPTY,
            learned: ordering.learned(),
            idle_since: turn.now,
        });
        if offer.certificate.snapshot.decree > decree {
            return Ok(());
        }
        if offer.certificate.snapshot != certificate.snapshot {
            (offer.certificate, offer.holders) = (certificate.clone(), NodeSet::EMPTY);
        }
        offer.holders.insert(from);
        // This learner may have learned more since the first offer. Compared with that, no later pull
        // would bring nothing.
        if std::mem::replace(&mut offer.learned, ordering.learned()) != offer.learned {
            offer.idle_since = turn.now;
        }
        let (holders, member) = (offer.holders, turn.member);
        // The logs of f+1 learners have dropped the next decree, and one of them is correct.
        let gone = holders.len() >= member.quorums().pull && !member.tuning.snapshots_may_differ;
        if gone || ordering.execution.diverged.is_some() {
            self.receive(certificate, holders, turn);
        }
        Ok(())
    }

    fn receive(&mut self, certificate: SnapshotCertificate, holders: NodeSet, turn: &mut Turn<'_>) {
        let decree = certificate.snapshot.decree;
        self.offer = None;
        self.ask_at = Some(turn.now + turn.member.t0());
        turn.observe(Event::TransferBegun { decree });
        let task = SnapshotTask::Receive(Box::new(certificate.clone()));
        turn.ask(Question::Snapshot(task));
        let mut transfer = Transfer::new(certificate, holders, turn.now);
        let bytes = chunk_bytes(turn.member.configuration.limits());
        match &self.transfer {
            Some(earlier) => transfer.began = earlier.began,
            // If each transfer waited this long, a liar could withhold a chunk until the next snapshot.
            None => transfer.first_patience = assumed_time(bytes),
        }
        transfer.rate = Some(chunk_rate(bytes, turn.member.interval()));
        self.transfer = Some(transfer);
    }

    /// A pull is due. If the last one brought nothing, receives an offered snapshot instead.
    pub(super) fn receive_instead(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (learned, member) = (ordering.learned(), turn.member);
        let executes = ordering.execution.executed < ordering.execution.delivered;
        let unmoved = |offer: &mut Offer| {
            if executes {
                offer.idle_since = turn.now;
            }
            let has_waited = turn.now.since(offer.idle_since) >= member.t0() * EXTERNAL_PATIENCE_T0;
            (has_waited || !member.tuning.snapshots_may_differ)
                && offer.learned == learned
                && offer.certificate.snapshot.decree > learned
        };
        if let Some(offer) = self.offer.take_if(unmoved)
            && self.transfer.is_none()
        {
            self.receive(offer.certificate, offer.holders, turn);
        }
    }

    /// Asks for chunks, newer snapshots and more holders, and installs what is complete.
    pub fn continue_transfer(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let learned = ordering.learned();
        self.offer.take_if(|offer| {
            offer.learned < learned && offer.certificate.snapshot.decree <= learned
        });
        let transfer = self.transfer.as_ref();
        let idle = transfer.filter(|transfer| !transfer.is_installing());
        if let Some(decree) = idle.map(Transfer::decree)
            && !needs(decree, ordering)
        {
            // Pulls brought the learner forward, or its log does not lead on from the snapshot.
            self.discard(decree, turn);
        }
        self.ask(ordering, turn);
        let (now, member) = (turn.now, turn.member);
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        let decree = transfer.decree();
        if leads_on(decree, ordering) && transfer.completes() {
            turn.ask(Question::Snapshot(SnapshotTask::Install { decree }));
            return;
        }
        let others = member.learners().minus(NodeSet::one(member.me));
        for (node, place) in transfer.next_requests(others, now, member.t0()) {
            turn.send_to(node, &Message::FetchChunk { decree, place });
        }
        turn.ping(transfer.sources.take_pings());
    }

    pub(super) fn on_pong(&mut self, from: NodeId, pinged_at: Time) {
        if let Some(transfer) = &mut self.transfer {
            transfer.sources.on_pong(from, pinged_at);
        }
    }

    fn ask(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let now = turn.now;
        if ordering.execution.diverged.is_none() && self.transfer.is_none() {
            self.ask_at = None;
            return;
        }
        if *self.ask_at.get_or_insert(now) > now {
            return;
        }
        self.ask_at = Some(now + turn.member.t0());
        if self.is_installing() {
            return;
        }
        let received = self.transfer.as_ref().map(Transfer::decree);
        let learner = ordering.learner.as_ref();
        let base = learner.map(|learner| learner.log.values_base());
        // This includes the snapshot that is received: more nodes may hold it by now.
        let above = Decree(received.or(base).unwrap_or_default().0.saturating_sub(1));
        turn.send(turn.member.learners(), &Message::AskSnapshot { above });
        turn.retransmitted(Retransmission::AskSnapshot);
    }

    /// A chunk came. The host checks and stores it.
    pub fn on_chunk(
        &mut self,
        from: NodeId,
        decree: Decree,
        place: u32,
        bytes: Body,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let transfer = self.receiving(decree).ok_or(Refusal::Unasked)?;
        if !transfer.on_answer(from, place, turn.now) {
            return Err(Refusal::Unasked);
        }
        if !transfer.begin_storing(from, place) {
            return Ok(());
        }
        turn.ask(Question::Snapshot(SnapshotTask::Keep {
            from,
            decree,
            place,
            bytes,
        }));
        Ok(())
    }

    fn receiving(&mut self, decree: Decree) -> Option<&mut Transfer> {
        let transfer = self.transfer.as_mut();
        transfer.filter(|transfer| transfer.decree() == decree)
    }

    fn discard(&mut self, decree: Decree, turn: &mut Turn<'_>) {
        self.transfer = None;
        turn.ask(Question::Snapshot(SnapshotTask::Discard { decree }));
    }
}

impl StateTransfer {
    pub fn on_snapshot_outcome(
        &mut self,
        outcome: SnapshotOutcome,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        let snapshots = &mut self.snapshots;
        match outcome {
            SnapshotOutcome::Imaged { decree, root } => {
                snapshots.sign(decree, root, ordering, turn);
            }
            SnapshotOutcome::Failed { decree } => {
                snapshots.on_failed(decree);
                turn.observe(Event::SnapshotFailed { decree });
            }
            SnapshotOutcome::Held(certificate) => snapshots.on_held(*certificate, ordering, turn),
            SnapshotOutcome::Dropped { decree } => snapshots.on_dropped(decree),
            SnapshotOutcome::Chunk {
                asker,
                decree,
                place,
                bytes,
            } => {
                let length = bytes.len();
                let message = Message::Chunk {
                    decree,
                    place,
                    bytes,
                };
                turn.send_copy(
                    NodeSet::one(asker),
                    Payload::chunk(decree, place),
                    length,
                    &message,
                );
            }
            SnapshotOutcome::Receiving { decree, held } => {
                if let Some(transfer) = snapshots.receiving(decree) {
                    transfer.on_ready(held, turn.now);
                    snapshots.continue_transfer(ordering, turn);
                }
            }
            SnapshotOutcome::Kept {
                from,
                decree,
                place,
                good,
            } => {
                if let Some(transfer) = snapshots.receiving(decree) {
                    transfer.on_stored(from, place, good, turn.now, turn.member.t0());
                    if !good {
                        turn.refuse(from, Refusal::WrongChunk);
                    }
                    snapshots.continue_transfer(ordering, turn);
                }
            }
            SnapshotOutcome::Installed(certificate) => {
                self.on_installed(&certificate, ordering, turn);
            }
            SnapshotOutcome::NotInstalled { decree } => {
                self.on_not_installed(decree, ordering, turn);
            }
        }
    }

    /// The host installed a certified snapshot: state and sessions are replaced.
    fn on_installed(
        &mut self,
        certificate: &SnapshotCertificate,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        let learned = ordering.learned();
        self.snapshots.transfer = None;
        if ordering.install(certificate, turn) {
            self.snapshots.ask_at = None;
            self.snapshots.forget_own();
            if certificate.snapshot.decree > learned {
                self.snapshots.skipped_to = certificate.snapshot.decree;
                self.forget_pull();
            }
        } else {
            // Only a newer snapshot helps this node.
            self.snapshots.ask_at = Some(turn.now + turn.member.t0());
        }
    }

    /// The host could not install the snapshot. This node receives one again, from the beginning.
    fn on_not_installed(&mut self, decree: Decree, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let began = self.snapshots.is_installing();
        if self.snapshots.receiving(decree).is_none() {
            return;
        }
        self.snapshots.discard(decree, turn);
        if began && ordering.execution.diverged.is_none() {
            // The state may be half replaced. That is no divergence: the disk may just be full.
            ordering.give_up_state(decree, turn);
        }
        self.snapshots.ask_at = Some(turn.now + turn.member.t0());
    }
}

/// Whether a snapshot at `decree` helps this learner: it is above what is learned, or the state
/// diverged and the log knows the values above it.
fn needs(decree: Decree, ordering: &Ordering) -> bool {
    ordering.learner.as_ref().is_some_and(|learner| {
        let continued =
            ordering.execution.diverged.is_some() && decree >= learner.log.values_base();
        decree > learner.learned() || continued
    })
}

/// Whether the learner could go on after a snapshot at `decree`. If some log or journal has the next body, it has
/// the later ones too.
fn leads_on(decree: Decree, ordering: &Ordering) -> bool {
    let logged = |learner: &Learner| decree >= learner.log.base();
    ordering.learner.as_ref().is_some_and(logged)
        || ordering.execution.refetched.contains_key(&decree.next())
}

#[cfg(test)]
mod tests;
