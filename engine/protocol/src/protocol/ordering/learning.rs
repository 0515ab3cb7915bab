//! From votes to executed decrees: what a learner delivers, replies and compares.

use std::collections::{BTreeMap, VecDeque};

use crate::machine::{Event, Lie, Record, Refusal, Replies, To};
use crate::marks::mark_if;
use crate::message::batch::Batch;
use crate::message::{
    Certificate, Checkpoint, DroppedEnd, Ending, EpochDecision, Message, NextEpoch,
    SignedCheckpoint, SnapshotCertificate,
};
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::checkpoint::Agreement;
use crate::protocol::ordering::execution_pace::ExecutionPace;
use crate::protocol::ordering::few_replies::{
    CLIENTS_MIN, SHORT_BYTES_MAX, has_turn, others_reply,
};
use crate::protocol::ordering::learner::{Learner, chain};
use crate::protocol::ordering::reply_routes::ALL_REPLIES;
use crate::protocol::turn::Turn;
use crate::protocol::vote::Vote;
use crate::types::{ClientId, Decree, Digest, NodeId};

#[derive(Debug)]
pub(crate) struct Execution {
    pub executed: Decree,
    /// What the host got. Only an older snapshot that was installed brings it below what is
    /// learned.
    pub delivered: Decree,
    /// The chain at `delivered`, while that is below what is learned.
    chain: Digest,
    /// Bodies above `delivered` that the log had dropped, and that this node has fetched again.
    pub refetched: BTreeMap<Decree, Batch>,
    /// The journal has every learned decree up to here.
    pub recorded: Decree,
    /// These records are synced. It moves only while no record waits for a sync.
    pub durable: Decree,
    /// The node's own checkpoints up to here may be about a state that a snapshot has replaced.
    pub superseded: Decree,
    /// The chain at multiples of K that are learned, and not yet executed or signed. At most W/K + 1 entries.
    chains: VecDeque<(Decree, Digest)>,
    /// The checkpoint at which this learner's results differed from those of the others.
    pub diverged: Option<Decree>,
    /// The end of the epoch, if the order up to `executed` decided one.
    pub next: Option<NextEpoch>,
    /// Ends that were dropped before the last restart.
    dropped: Vec<DroppedEnd>,
    pub(crate) pace: ExecutionPace,
}

impl Execution {
    /// The epoch begins above `base`.
    pub fn new(base: Decree) -> Execution {
        Execution {
            executed: base,
            delivered: base,
            chain: Digest::ZERO,
            refetched: BTreeMap::new(),
            recorded: base,
            durable: base,
            superseded: Decree::NONE,
            chains: VecDeque::new(),
            diverged: None,
            next: None,
            dropped: Vec::new(),
            pace: ExecutionPace::default(),
        }
    }

    pub(crate) fn observe_pace(&mut self, turn: &Turn<'_>) {
        // A learner without a state executes nothing.
        let delivered = self.diverged.map_or(self.delivered, |_| Decree::NONE);
        self.pace
            .observe((self.executed, delivered), turn.member.t0(), turn.now);
    }

    /// An admin's change decides whether the epoch ends.
    pub fn decide(&mut self, decision: EpochDecision) {
        self.next = match decision {
            EpochDecision::Ends(next) => Some(next),
            EpochDecision::GoesOn => None,
            EpochDecision::Revised { dropped, next } => {
                self.dropped = dropped;
                next
            }
        };
    }

    /// A checkpoint of this order.
    fn checkpoint(&self, decree: Decree, chain: Digest, results: Digest) -> Checkpoint {
        self.with_ending(Checkpoint {
            decree,
            chain,
            ending: Ending::OPEN,
            results,
        })
    }

    /// The same with the end of the epoch, if an earlier decree decided one.
    fn with_ending(&self, checkpoint: Checkpoint) -> Checkpoint {
        let decree = checkpoint.decree;
        let dropped = self
            .dropped
            .iter()
            .find(|end| end.decrees.contains(&decree));
        let planned = NextEpoch::ending_at(decree, self.next.as_ref());
        Checkpoint {
            ending: dropped.map_or(planned, |end| end.ending),
            ..checkpoint
        }
    }

    /// The host's state is now that after `decree`.
    pub fn restart_at(&mut self, decree: Decree) {
        (self.executed, self.delivered) = (decree, decree);
    }
}

impl Ordering {
    pub fn on_accepted(
        &mut self,
        from: NodeId,
        vote: Vote,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (decree, value) = (vote.decree, vote.value);
        let learner = self.learner.as_mut().ok_or(Refusal::Role)?;
        let open = learner.is_open(decree);
        if open || decree <= learner.learned() {
            self.witness.see(from, vote.regency, decree);
        }
        if !open {
            // A vote beyond the learn quorum arrives after the decision. That is no fault.
            let late = decree <= learner.learned();
            return late.then_some(()).ok_or(Refusal::OutsideWindow);
        }
        if let Some(lie) = learner.lie_in(from, vote, turn.member.configuration.f()) {
            let node = match lie {
                Lie::TwoProposals => turn.member.configuration.leader(vote.regency),
                Lie::TwoVotes => from,
            };
            turn.observe(Event::Lied { node, lie });
        }
        if learner.count_vote(&*self.rules, from, vote) {
            if learner.holds_another_body(decree, value) {
                // The leader sent this learner another body, so it must ask for the right one.
                turn.send_to(from, &Message::Fetch { decree, value });
            }
            turn.agenda.learn = true;
        }
        Ok(())
    }

    pub fn keep_body(&mut self, decree: Decree, batch: Batch, turn: &mut Turn<'_>) {
        if let Some(learner) = &mut self.learner {
            learner.keep(self.regency, decree, batch);
            turn.agenda.learn = true;
        }
    }

    /// Learns and delivers decrees, at most a window ahead of execution and of the journal.
    pub fn learn(&mut self, turn: &mut Turn<'_>) {
        let limits = *turn.member.configuration.limits();
        while self.deliver_again(turn) {
            let Some(learner) = &mut self.learner else {
                return;
            };
            let behind = self.execution.executed.min(self.execution.recorded);
            if learner.learned().since(behind) >= limits.window {
                return;
            }
            let Some(learned) = learner.advance() else {
                if self.take_own_body() {
                    continue;
                }
                return;
            };
            let (decree, value) = (learned.decree, learned.batch.value());
            let chain = learner.chain();
            self.record_learned(turn);
            turn.observe(Event::Learned {
                decree,
                value,
                path: learned.path,
            });
            self.acks.take(turn.member.me, decree);
            self.ack_progress
                .on_learned(decree, learned.batch.body().len());
            self.learned_bytes.add(learned.batch.bundles_len());
            let checkpoint = decree.0.is_multiple_of(limits.checkpoint_every);
            if self.execution.diverged.is_some() {
                self.skip_execution(decree, checkpoint.then_some(chain), turn);
                continue;
            }
            if checkpoint {
                self.execution.chains.push_back((decree, chain));
            }
            self.execution.delivered = decree;
            self.vote_chain.on_decided(decree, value);
            turn.fx.deliver(decree, &learned.batch);
        }
    }

    /// After an older snapshot: delivers what was learned above it, at most a window ahead of
    /// execution. Returns whether everything learned is delivered.
    fn deliver_again(&mut self, turn: &mut Turn<'_>) -> bool {
        let limits = turn.member.configuration.limits();
        let Some(learner) = &self.learner else {
            return false;
        };
        let execution = &mut self.execution;
        while execution.delivered < learner.learned() {
            if execution.delivered.since(execution.executed) >= limits.window {
                return false;
            }
            let decree = execution.delivered.next();
            let refetched = execution.refetched.remove(&decree);
            let Some(batch) = learner.log.get(decree).or(refetched.as_ref()) else {
                return false;
            };
            execution.chain = chain(&turn.member.scope, execution.chain, decree, batch.value());
            if decree.0.is_multiple_of(limits.checkpoint_every) {
                execution.chains.push_back((decree, execution.chain));
            }
            execution.delivered = decree;
            self.vote_chain.on_decided(decree, batch.value());
            turn.fx.deliver(decree, batch);
        }
        true
    }

    /// Takes the body that the learner waits for from another role. Returns whether one had it.
    fn take_own_body(&mut self) -> bool {
        let waits = self.learner.as_ref().and_then(Learner::waits_for_body);
        let held =
            waits.and_then(|(decree, value)| Some((decree, self.body(decree, value)?.clone())));
        if let (Some(learner), Some((decree, batch))) = (&mut self.learner, held) {
            learner.keep(self.regency, decree, batch);
            return true;
        }
        false
    }

    /// Records what was learned, if the journal works.
    pub fn record_learned(&mut self, turn: &mut Turn<'_>) {
        let Some(learner) = self.learner.as_mut().filter(|_| turn.outbox.is_working()) else {
            return;
        };
        let recorded = self.execution.recorded.max(learner.log.base());
        for decree in (recorded.0 + 1..=learner.learned().0).map(Decree) {
            let batch = learner.log.get(decree);
            let batch = batch.expect("kept until it is recorded").clone();
            mark_if("decree recorded while promises wait", || {
                !turn.outbox.is_writable()
            });
            turn.store(&Record::Learned { decree, batch });
        }
        self.execution.recorded = learner.learned();
        self.release_log();
    }

    /// The log in memory may drop what is executed and recorded, and nothing else.
    fn release_log(&mut self) {
        if let Some(learner) = &mut self.learner {
            learner
                .log
                .release(self.execution.executed.min(self.execution.recorded));
        }
    }

    /// A learner that diverged executes no more. It still learns, acknowledges, and
    /// [signs](Self::sign_without_results) checkpoints.
    fn skip_execution(&mut self, decree: Decree, chain: Option<Digest>, turn: &mut Turn<'_>) {
        self.execution.restart_at(decree);
        self.release_log();
        if let Some(chain) = chain {
            self.execution.chains.push_back((decree, chain));
            self.sign_without_results(turn);
        }
    }

    /// After a restart: signs the checkpoints that it had learned, and not signed.
    pub fn sign_again(
        &mut self,
        unsigned: impl IntoIterator<Item = Checkpoint>,
        turn: &mut Turn<'_>,
    ) {
        for checkpoint in unsigned {
            if self.execution.diverged.is_some() {
                let Checkpoint { decree, chain, .. } = checkpoint;
                self.execution.chains.push_back((decree, chain));
            } else {
                let checkpoint = self.execution.with_ending(checkpoint);
                self.checkpoints.sign(checkpoint, turn);
            }
        }
        if self.execution.diverged.is_some() {
            self.sign_without_results(turn);
        }
    }

    /// A learner that executes nothing does not know whether the epoch ends. So it first waits
    /// until f+1 others (mode `crash`: one) signed the same checkpoint. One of them knows. Then it
    /// signs, too, without results (protocol.md section 5.4).
    fn sign_without_results(&mut self, turn: &mut Turn<'_>) {
        let low = self.checkpoints.certified.low();
        let chains = &mut self.execution.chains;
        chains.retain(|(decree, _)| *decree > low);
        let needed = turn.member.quorums().vouch;
        let known = |(decree, chain): &(Decree, Digest)| {
            let certified = &self.checkpoints.certified;
            let ending = certified.ending(*decree, *chain, needed)?;
            Some(Checkpoint {
                decree: *decree,
                chain: *chain,
                ending,
                results: Digest::ZERO,
            })
        };
        if let Some(newest) = chains.iter().rev().find_map(known) {
            chains.retain(|(decree, _)| *decree > newest.decree);
            self.checkpoints.sign(newest, turn);
        }
    }

    /// The host executed a decree. Returns the checkpoint if there is one at this decree.
    pub fn on_executed(
        &mut self,
        decree: Decree,
        replies: &Replies,
        results: Digest,
        turn: &mut Turn<'_>,
    ) -> Option<Checkpoint> {
        assert_eq!(
            decree,
            self.execution.executed.next(),
            "the host executes in order, each decree once"
        );
        self.execution.executed = decree;
        self.execution.pace.empty += u64::from(replies.groups().next().is_none());
        self.release_log();
        self.reply(decree, replies, turn);
        turn.agenda.learn = true;
        let chain = self.execution.chains.pop_front_if(|(at, _)| *at == decree);
        let execution = &self.execution;
        let checkpoint = chain.map(|(_, chain)| execution.checkpoint(decree, chain, results));
        if let Some(checkpoint) = checkpoint {
            self.checkpoints.sign(checkpoint, turn);
        }
        checkpoint
    }

    /// Replies to clients: with a digest if that is shorter and enough others reply in full.
    fn reply(&mut self, decree: Decree, replies: &Replies, turn: &mut Turn<'_>) {
        let (regency, member) = (self.regency, turn.member);
        let full = member.quorums().full_replies;
        let in_full = has_turn(member.learners(), member.me, decree, full);
        let is_spare = self.is_near
            && replies.groups().nth(CLIENTS_MIN - 1).is_some()
            && others_reply(member, &self.witness, decree);
        for (client, entries, digest) in replies.sealed() {
            if is_spare
                && entries.bytes().len() <= SHORT_BYTES_MAX
                && !self.retrying.has(client, turn.now)
            {
                continue;
            }
            let message = if in_full || entries.bytes().len() <= digest.0.len() {
                Message::Replies { regency, entries }
            } else {
                Message::RepliesDigest { regency, digest }
            };
            self.routes.send((client, entries), &message, turn);
        }
    }

    /// Takes a client's claim of its sessions, or its wish for all replies. Returns false for any other question.
    pub fn on_claim(&mut self, client: ClientId, question: &[u8], turn: &Turn<'_>) -> bool {
        if question == ALL_REPLIES {
            self.retrying.add(client, turn.now);
        }
        let limits = turn.member.configuration.limits();
        self.routes
            .on_question((client, turn.fx.asker()), question, limits)
    }

    /// Answers a client's retry with what the session table holds of it.
    pub fn answer_retry(&mut self, found: &Replies, turn: &mut Turn<'_>) {
        let regency = self.regency;
        for (client, entries) in found.groups().filter(|_| self.execution.diverged.is_none()) {
            self.retrying.add(client, turn.now);
            turn.fx
                .send(To::Client(client), &Message::Found { regency, entries });
        }
    }

    pub fn on_checkpoint(
        &mut self,
        signed: SignedCheckpoint,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        self.checkpoints.on_signed(signed, turn)?;
        if self.execution.diverged.is_some() {
            self.sign_without_results(turn);
        }
        self.compare_results(signed.checkpoint.decree, turn);
        Ok(())
    }

    pub fn on_certificate(
        &mut self,
        certificate: Certificate,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let decree = certificate.decree;
        if self.checkpoints.on_certificate(certificate, turn)? {
            self.compare_results(decree, turn);
        }
        Ok(())
    }

    /// The node's checkpoint is durable: sends it to all nodes, and counts it here.
    pub fn send_checkpoint(&mut self, signed: SignedCheckpoint, turn: &mut Turn<'_>) {
        self.checkpoints.send(signed, turn);
        self.count_own_checkpoint(turn);
    }

    pub fn count_own_checkpoint(&mut self, turn: &mut Turn<'_>) {
        if let Some(own) = self.checkpoints.own() {
            // A refusal means that a newer certificate came first.
            let _ = self.on_checkpoint(own, turn);
        }
    }

    fn compare_results(&mut self, decree: Decree, turn: &mut Turn<'_>) {
        let me = turn.member.me;
        let current = decree > self.execution.superseded;
        if current && self.checkpoints.certified.agreement(me, decree) == Agreement::Diverged {
            self.diverge(decree, turn);
        }
    }

    /// This learner's state differs from the others'. It stops executing and needs a snapshot.
    pub fn diverge(&mut self, decree: Decree, turn: &mut Turn<'_>) {
        if self.execution.diverged.is_some() {
            return;
        }
        turn.observe(Event::Diverged { decree });
        self.give_up_state(decree, turn);
    }

    /// This learner stops executing and needs a snapshot.
    pub fn give_up_state(&mut self, decree: Decree, turn: &mut Turn<'_>) {
        self.execution.diverged = Some(decree);
        self.skip_execution(self.learned(), None, turn);
        self.sign_without_results(turn);
        turn.agenda.learn = true;
    }

    /// The host installed a certified snapshot. Returns whether the learner can go on above it.
    pub fn install(&mut self, certificate: &SnapshotCertificate, turn: &mut Turn<'_>) -> bool {
        let snapshot = certificate.snapshot;
        let decree = snapshot.decree;
        let learner = self.learner.as_mut().expect("only a learner installs");
        let learned = learner.learned();
        if decree < learner.log.values_base() {
            // While the chunks came, the log forgot the decrees that come next.
            return false;
        }
        // The node signs no checkpoint again, so it still repeats what it signed about its old state.
        // The window may need that signature, and certificates do not compare results.
        self.execution.superseded = self.checkpoints.signed.max(learned);
        self.checkpoints.forget_postponed();
        self.execution.restart_at(decree);
        self.execution.chain = snapshot.chain;
        self.execution.chains.clear();
        self.execution.diverged = None;
        turn.observe(Event::Installed { decree });
        if decree > learned {
            learner.resume(decree, snapshot.chain);
            self.acks.take(turn.member.me, decree);
            self.execution.recorded = self.execution.recorded.max(decree);
        }
        mark_if("checkpoint of an installed snapshot signed", || {
            decree > learned && decree > self.checkpoints.low
        });
        // The certificate of this decree may lack just this node's signature.
        let checkpoint = self
            .execution
            .checkpoint(decree, snapshot.chain, snapshot.results);
        self.checkpoints.sign(checkpoint, turn);
        self.release_log();
        turn.agenda.learn = true;
        true
    }
}

#[cfg(test)]
#[path = "learning_tests.rs"]
mod tests;
