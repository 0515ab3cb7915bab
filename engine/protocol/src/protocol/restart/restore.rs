//! A replica as its journal describes it, and its first step after a restart.
//!
//! | role | from the records | in the first step |
//! |---|---|---|
//! | acceptor | its promise with the proof, its report, its votes with their bodies | it sends the report and all votes above low again. It lacks the plan of a regency above 0, and its `Status` asks for it |
//! | proposer | its vote for a regency | it retransmits the vote until the regency is entered |
//! | leader that still gathered | `Lead(r)` without a voucher | it begins to gather again |
//! | any other leader | | it may have proposed what it forgot. So it proposes nothing in r, votes for r + 1, and hands over |
//! | leader in mode `crash` | | it takes a new regency |
//! | learner | the log, which the host executes again while the node reads it | it counts its node's votes, and sends its newest checkpoint again |
//! | all | the newest certified checkpoint | |
//!
//! All promises that the node sent are in the records. It cannot know which of them it did send, so it
//! sends all of that again. It verifies proofs, reports, vouchers and certificates once, because a
//! file may be damaged.
//!
//! Cost: that of reading and executing the log, and at most the signatures of two vouchers.

use crate::machine::{Event, Refusal};
use crate::message::batch::Batch;
use crate::message::record::Record;
use crate::message::{Checkpoint, Ending, NewRegency};
use crate::protocol::member::Member;
use crate::protocol::ordering::acceptor::Acceptor;
use crate::protocol::ordering::rules::{Rules, Standard};
use crate::protocol::plan::Plan;
use crate::protocol::regency_change::Suspicion;
use crate::protocol::regency_change::new_leader::{Gathering, Stage};
use crate::protocol::restart::replay::{Contradiction, JournalReplay, RestoreError};
use crate::protocol::restart::{Execute, RestartActions};
use crate::protocol::turn::Turn;
use crate::protocol::{DiskHistory, Replica, Setup, SubProtocols};
use crate::timing::retransmission::Resend;
use crate::types::{Decree, Digest, Regency};

impl Replica {
    /// A replica that goes on where its journal ends. If the host's executor does not start empty,
    /// `base` is its certified snapshot. `execute` gets the learned decrees above it, in order. The
    /// records of this run are numbered from 1 again.
    pub fn restore(
        setup: Setup,
        base: Option<&Checkpoint>,
        records: impl IntoIterator<Item = Record>,
        execute: Execute<'_>,
    ) -> Result<Replica, RestoreError> {
        Replica::restore_with_rules(setup, Standard, base, records, execute)
    }
}

impl Replica {
    /// [`Replica::restore`] with other rules, for tests that show why the right ones are needed.
    pub fn restore_with_rules(
        setup: Setup,
        rules: impl Rules + Send + 'static,
        base: Option<&Checkpoint>,
        records: impl IntoIterator<Item = Record>,
        execute: Execute<'_>,
    ) -> Result<Replica, RestoreError> {
        let lost = setup.disk_history == DiskHistory::LostDisk;
        let mut replay = JournalReplay::new(&setup.configuration, setup.me, lost);
        let mut replica = Replica::with_rules(setup, rules)?;
        let mut actions = RestartActions::default();
        if let Some(base) = base {
            replica.begin_at(base);
            actions.base = base.decree;
            actions.unsigned.push_back(*base);
        }
        for (record, place) in records.into_iter().zip(1..) {
            let taken = replay.take(record).and_then(|learned| {
                if let Some((decree, batch)) = learned {
                    let checkpoint = replica.relearn(decree, batch, execute)?;
                    actions.unsigned.extend(checkpoint);
                    let low = replay.base();
                    actions
                        .unsigned
                        .retain(|checkpoint| checkpoint.decree >= low);
                }
                Ok(())
            });
            taken.map_err(|why| RestoreError::Contradiction { place, why })?;
        }
        replica
            .protocols
            .take_over(replay, actions, &replica.member)?;
        Ok(replica)
    }

    /// The learner goes on above a snapshot that the host has installed.
    fn begin_at(&mut self, base: &Checkpoint) {
        let ordering = &mut self.protocols.ordering;
        if let Some(learner) = &mut ordering.learner {
            learner.resume(base.decree, base.chain);
            ordering.execution.restart_at(base.decree);
        }
    }

    /// Learns and executes a decree again. Returns the checkpoint if there is one at this decree.
    fn relearn(
        &mut self,
        decree: Decree,
        batch: Batch,
        execute: Execute<'_>,
    ) -> Result<Option<Checkpoint>, Contradiction> {
        let limits = *self.member.configuration.limits();
        let ordering = &mut self.protocols.ordering;
        let learner = ordering
            .learner
            .as_mut()
            .expect("the record needs the role");
        let expected = learner.learned().next();
        if decree < expected {
            return Ok(None);
        }
        if decree > expected {
            let found = decree;
            return Err(Contradiction::Gap { found, expected });
        }
        let (results, imaged) = execute(decree, &batch);
        learner.relearn(decree, batch);
        learner.log.release(decree);
        ordering.execution.restart_at(decree);
        let checkpoint = Checkpoint {
            decree,
            chain: learner.chain(),
            // The host says where the epoch ends before the first step.
            ending: Ending::OPEN,
            results,
        };
        if imaged {
            self.protocols.transfer.snapshots.on_imaging(&checkpoint);
        }
        Ok(decree
            .0
            .is_multiple_of(limits.checkpoint_every)
            .then_some(checkpoint))
    }
}

impl SubProtocols {
    fn take_over(
        &mut self,
        mut replay: JournalReplay,
        mut actions: RestartActions,
        member: &Member,
    ) -> Result<(), RestoreError> {
        let shown = replay.shown();
        let ordering = &mut self.ordering;
        let learned = ordering.learned();
        ordering.acks.take(member.me, learned);
        ordering.execution.recorded = learned;
        if member.is_lean() {
            let voted = replay.votes.values().map(|vote| vote.batch.time());
            let seen = voted.fold(ordering.time(), Ord::max);
            ordering.agreed_time.clocks.restore(seen);
        }
        if let Some(certificate) = replay.low.take() {
            let checkpoints = &mut ordering.checkpoints;
            let taken = checkpoints.certified.certificate(certificate.clone());
            taken.map_err(unproven("checkpoint certificate"))?;
            let low = certificate.decree;
            checkpoints.advance(certificate);
            ordering.advance(low);
            self.auth.advance(low);
            self.dispersal.advance(low);
        }
        self.restore_checkpoints(&replay, &mut actions);
        self.ordering
            .witness
            .restore(std::mem::take(&mut replay.seen_votes));
        if replay.abstains {
            self.abstain(member);
            self.ordering.went_back = replay.went_back;
        } else if replay.rejoined {
            // It rejoined in an earlier run. If it rejoined again, it would forget its votes since
            // then.
            self.ordering.disk_history = DiskHistory::Rejoined;
            self.take_part(member);
        }
        if !replay.abstains {
            self.restore_regency(&mut replay, member)?;
            let plan = match shown {
                Some(shown) => Some(self.restore_voucher(*shown)?),
                None => None,
            };
            let bound = plan.as_ref().filter(|_| member.is_lean());
            actions.endorses = bound.map(|plan| plan.bound(self.ordering.regency));
            let has_shown = plan.is_some();
            self.restore_promises(&mut replay, plan, member)?;
            actions.steps_back = self.restore_lead(&replay, has_shown, member);
        }
        self.restart.actions = Some(Box::new(actions));
        Ok(())
    }

    fn restore_regency(
        &mut self,
        replay: &mut JournalReplay,
        member: &Member,
    ) -> Result<(), RestoreError> {
        let regency = replay.regency;
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        ordering.regency = regency;
        change.recorded = regency;
        change.proof = std::mem::take(&mut replay.proof);
        if regency > Regency(0) && !member.crash_only() {
            let proved = change.verifier.proof(&change.proof);
            let proved = proved.and_then(|proved| {
                let enough = proved >= regency;
                enough.then_some(()).ok_or(Refusal::BadProof)
            });
            proved.map_err(unproven("proof of leadership"))?;
        }
        change.report = replay.report.take();
        if let Some(report) = &change.report {
            let certified = &ordering.checkpoints.certified;
            let checked = change
                .verifier
                .report((**report).clone(), regency, certified);
            checked.map_err(unproven("report"))?;
        }
        Ok(())
    }

    /// The plan that follows from the voucher that this node showed as a leader.
    fn restore_voucher(&mut self, shown: NewRegency) -> Result<Plan, RestoreError> {
        let (ordering, change) = (&self.ordering, &mut self.regency_change);
        let certified = &ordering.checkpoints.certified;
        let plan = change
            .verifier
            .new_regency(&*ordering.rules, &shown, certified);
        let plan = plan.map_err(unproven("voucher"))?;
        change.shown = Some(shown.into());
        Ok(plan)
    }

    fn restore_promises(
        &mut self,
        replay: &mut JournalReplay,
        plan: Option<Plan>,
        member: &Member,
    ) -> Result<(), RestoreError> {
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        let open = ordering.regency == Regency(0) || member.crash_only();
        if let Some(acceptor) = &mut ordering.acceptor {
            let votes = std::mem::take(&mut replay.votes).into_values();
            // In mode `lean`, a voucher is not enough: others must endorse the plan.
            let plan = plan.filter(|_| !member.is_lean());
            *acceptor = Acceptor::restore(
                member.window(),
                ordering.checkpoints.low,
                ordering.regency,
                open.then(Plan::open).or(plan),
                votes,
            );
            let (low, end) = (ordering.checkpoints.low, ordering.checkpoints.ending().end);
            acceptor.advance(low, end);
            acceptor.has_voted(replay.highest_vote);
            if let Some(endorsed) = replay.plan.take() {
                change
                    .endorsements
                    .restore((*endorsed).clone(), ordering.regency);
                acceptor.restore_endorsed(*endorsed);
            }
        }
        if let (Some(vote), Some(suspicion)) = (replay.regency_vote.take(), &mut change.suspicion) {
            let vote = change.verifier.vote(vote);
            suspicion.restore(vote.map_err(unproven("vote for a regency"))?);
        }
        Ok(())
    }

    /// Returns whether the node must vote for the next regency.
    fn restore_lead(&mut self, replay: &JournalReplay, has_shown: bool, member: &Member) -> bool {
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        ordering.led = replay.led;
        let regency = ordering.regency;
        let first_start = !replay.any && ordering.disk_history == DiskHistory::Fresh;
        if ordering.proposer.is_none() || first_start {
            return false;
        }
        change.stage = Stage::Following;
        if !member.leads(regency) {
            // It stopped before it stored the vote with which a proposer rejoins.
            let voted = change.suspicion.as_ref().map(Suspicion::voted);
            let rejoined = ordering.disk_history == DiskHistory::Rejoined;
            return rejoined && !member.crash_only() && voted == Some(Regency(0));
        }
        // It proposes nothing before its voucher is durable.
        let gathered = regency > Regency(0) && replay.led == Some(regency) && !has_shown;
        if member.crash_only() || !gathered {
            return true;
        }
        change.stage = Stage::Gathering(Box::new(Gathering::new(regency, Resend::overdue())));
        false
    }

    /// Compares the newest checkpoint that this node signed with the one that it executed again.
    /// Different results mean that its state machine is not deterministic, none that it had
    /// diverged.
    fn restore_checkpoints(&mut self, replay: &JournalReplay, actions: &mut RestartActions) {
        let Some(signed) = replay.signed else { return };
        let before = signed.checkpoint;
        let mut unsigned = actions.unsigned.iter();
        let now = unsigned.find(|now| now.decree == before.decree);
        let differs = now.is_some_and(|now| now.results != before.results);
        // A checkpoint up to the installed snapshot is about another state.
        if before.decree > actions.base && (differs || before.results == Digest::ZERO) {
            self.ordering.execution.diverged = Some(before.decree);
            for checkpoint in &mut actions.unsigned {
                checkpoint.results = Digest::ZERO;
            }
        }
        actions.unsigned.retain(|now| now.decree > before.decree);
        self.ordering.checkpoints.restore(signed);
    }

    pub(in crate::protocol) fn on_restart(&mut self, actions: RestartActions, turn: &mut Turn<'_>) {
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        let (regency, low) = (ordering.regency, ordering.checkpoints.low);
        if regency > Regency(0) {
            turn.observe(Event::Regency { regency });
        }
        if low > Decree::NONE {
            turn.observe(Event::Low { decree: low });
        }
        // The learner counts the votes of its own node. Otherwise it would lack one vote for ever.
        let acceptor = ordering.acceptor.as_ref();
        let votes: Vec<_> = acceptor.map_or_else(Vec::new, |acceptor| acceptor.votes().collect());
        for vote in votes {
            ordering.count_own_vote(vote, turn);
        }
        turn.agenda.learn = true;
        ordering.count_own_checkpoint(turn);
        ordering.sign_again(actions.unsigned, turn);
        if let Some(report) = change.report.clone() {
            change.send_report(report, ordering, turn);
        }
        if let Some(plan) = actions.endorses {
            change.endorse(plan, ordering, turn);
        }
        if actions.steps_back {
            turn.agenda.suspect = true;
            if !turn.member.crash_only() {
                let next = turn.member.configuration.leader(Regency(regency.0 + 1));
                change.ask_hand_over(next, ordering, turn);
            }
        }
    }
}

fn unproven(what: &'static str) -> impl FnOnce(Refusal) -> RestoreError {
    move |why| RestoreError::Unproven { what, why }
}

#[cfg(test)]
#[path = "restore_tests.rs"]
mod tests;
