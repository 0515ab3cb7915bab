//! Pulls and fetches: a learner with a gap asks for values and bodies, and other nodes answer.

use std::time::Duration;

use twostep_net::pool::Body;

use crate::machine::{ArchiveAnswer, ArchiveTask, Question, Refusal, Retransmission};
use crate::message::batch::Batch;
use crate::message::{Message, Values};
use crate::protocol::in_flight::Payload;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::learner::Learner;
use crate::protocol::state_transfer::StateTransfer;
use crate::protocol::state_transfer::certified_values::CertifiedValues;
use crate::protocol::state_transfer::pull::{PULL_MAX, Pull, has_ended, known, pull, range_max};
use crate::protocol::turn::Turn;
use crate::protocol::vote::ReceivedProposal;
use crate::types::{Decree, NodeId, NodeSet, Time, Value};

impl StateTransfer {
    pub fn on_pull(
        &mut self,
        from: NodeId,
        first: Decree,
        count: u32,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let learner = ordering.learner.as_ref().ok_or(Refusal::Role)?;
        let count = u64::from(count).min(PULL_MAX);
        let bytes = usize::try_from(count)
            .unwrap_or(usize::MAX)
            .saturating_mul(32);
        if !turn.may_serve(from, bytes) {
            return Err(Refusal::Share);
        }
        // Without a journal that works, it can learn only one window, and must not pin this log for that.
        let status = turn.peers.status(from);
        let is_stuck = status.is_some_and(|(status, _)| status.journal_stuck);
        if is_stuck && first <= self.snapshots.held() && !turn.member.tuning.snapshots_may_differ {
            self.snapshots.offer(from, first, turn);
            return Ok(());
        }
        // A learner that reads ahead still needs all that it has not acknowledged.
        let needs_above = Decree(first.0.saturating_sub(1)).min(ordering.acks.of(from));
        self.snapshots.on_pull(from, first, needs_above, turn);
        if first <= learner.log.base() {
            // The log has dropped this decree. It is in a snapshot or in the journal, which begins
            // below the newest snapshot and below those that others receive.
            let prefers_decrees = turn.member.tuning.snapshots_may_differ
                || self.snapshots.goes_on_above(from, first);
            if first <= self.snapshots.held() && !prefers_decrees {
                self.snapshots.offer(from, first, turn);
            } else {
                turn.ask(Question::Archive(ArchiveTask::Values {
                    asker: from,
                    first,
                    count,
                }));
            }
            return Ok(());
        }
        turn.peers.needs_above(from, needs_above, turn.now);
        self.values.clear();
        let batches = (0..count).map_while(|place| learner.log.get(first.plus(place)));
        self.values
            .extend(batches.flat_map(|batch| batch.value().0.0));
        send_values(from, first, &self.values, turn);
        Ok(())
    }

    /// A learner answers a pull. f+1 equal answers decide a value. So do the values of one learner, if they
    /// end in the certified chain.
    pub fn on_pulled(
        &mut self,
        from: NodeId,
        first: Decree,
        values: Values<'_>,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let learner = ordering.learner.as_mut().ok_or(Refusal::Role)?;
        let mut decree = first;
        for value in values.iter() {
            learner.count_answer(from, decree, value);
            if let Some(backlog) = &mut self.backlog {
                backlog.on_value(from, (decree, value), learner, turn.member);
            }
            decree = decree.next();
        }
        self.take_certified(from, first, values, learner, turn);
        turn.agenda.learn = true;
        Ok(())
    }

    /// Collects the values of one learner up to a certified checkpoint.
    fn take_certified(
        &mut self,
        from: NodeId,
        first: Decree,
        values: Values<'_>,
        learner: &mut Learner,
        turn: &mut Turn<'_>,
    ) {
        let Some(certified) = &mut self.certified else {
            return;
        };
        let asked = certified.lacking(from);
        if let Some((first, values)) = certified.take(&turn.member.scope, from, first, values) {
            learner.decide_certified(first, values, from);
            self.certified = None;
            // The bodies are still missing.
            self.pull.at = Some(turn.now);
        } else if certified.lacking(from) != asked
            && let Some((first, count)) = certified.lacking(from)
        {
            turn.send_to(from, &pull(first, count, turn.member));
        }
    }

    /// With 2f+1 learners, or after the end of the epoch: asks each of the others for the certified values that it has
    /// not sent. Returns whether any are missing.
    fn pull_certified(
        &mut self,
        learner: &Learner,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> bool {
        let (learned, member) = (learner.learned(), turn.member);
        if member.quorums().pulls_suffice() && !has_ended(ordering) {
            return false;
        }
        // It begins again from what it has learned since: the others may have dropped older values.
        self.certified.take_if(|pull| pull.learned() < learned);
        let newest = ordering.checkpoints.certified.newest();
        let lacks = newest.filter(|newest| learner.lacks_values_up_to(newest.decree));
        if let Some(newest) = lacks {
            self.certified.get_or_insert_with(|| {
                let learned = (learned, learner.chain());
                CertifiedValues::new(learned, (newest.decree, newest.chain))
            });
        }
        let Some(certified) = &self.certified else {
            return false;
        };
        for node in member.learners().iter() {
            if let Some((first, count)) = certified.lacking(node) {
                turn.send_to(node, &pull(first, count, member));
            }
        }
        true
    }

    /// Keeps more of the log while others catch up, or this node receives an older snapshot.
    pub fn hold_log(&self, ordering: &mut Ordering, turn: &Turn<'_>) {
        let others = turn.peers.needed_above(turn.now);
        let diverged = ordering.execution.diverged.is_some();
        let own = self.snapshots.transfer().filter(|_| diverged);
        if let Some(learner) = &mut ordering.learner {
            let own = own.map(|(decree, _)| decree);
            learner.log.replay_above(own);
            learner.log.hold(others.into_iter().chain(own).min());
        }
    }

    /// A node asks for a body. `held` is the body, if a role of this node has it.
    pub fn on_fetch(
        &self,
        from: NodeId,
        (decree, value): (Decree, Value),
        held: Option<&Batch>,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let dropped = |learner: &Learner| decree <= learner.log.base();
        let archived = held.is_none() && ordering.learner.as_ref().is_some_and(dropped);
        if held.is_none() && !archived {
            return Ok(());
        }
        // The length of an archived body is not known before it is read.
        if !turn.may_serve(from, held.map_or(0, |batch| batch.body().len())) {
            return Err(Refusal::Share);
        }
        match held {
            Some(batch) => send_body(from, decree, value, batch.body().clone(), turn),
            None => turn.ask(Question::Archive(ArchiveTask::Body {
                asker: from,
                decree,
                value,
            })),
        }
        Ok(())
    }

    pub fn on_archive(
        &mut self,
        answer: ArchiveAnswer,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        match answer {
            ArchiveAnswer::Values {
                asker,
                first,
                values,
            } => {
                if !send_values(asker, first, &values, turn) {
                    self.snapshots.offer(asker, first, turn);
                }
            }
            ArchiveAnswer::Body {
                asker,
                decree,
                value,
                body,
            } if asker == turn.member.me => {
                if self.refetches(decree, value, ordering)
                    && let Err(why) =
                        self.on_refetched(asker, (decree, value), body, ordering, turn)
                {
                    turn.refuse(asker, why);
                }
            }
            ArchiveAnswer::Body {
                asker,
                decree,
                value,
                body,
            } => {
                // The body was read, so it is sent. Its length counts for the asker's next
                // questions.
                turn.may_serve(asker, body.len());
                send_body(asker, decree, value, body, turn);
            }
        }
    }

    /// A node answered a `Fetch`, perhaps after another one had.
    pub fn on_answer(
        &mut self,
        from: NodeId,
        decree: Decree,
        bytes: usize,
        is_good: bool,
        now: Time,
    ) {
        self.bodies.on_answer(from, decree, bytes, is_good, now);
    }

    /// A node proposes. A learner with a gap would have to fetch a body that it drops now.
    pub fn on_propose(
        &mut self,
        from: NodeId,
        proposal: &ReceivedProposal,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) {
        let (member, vote) = (turn.member, proposal.vote);
        let learned = ordering.learned();
        // On a slow link, other nodes bring the certificate of a decree before its proposal comes.
        let is_late = learned < vote.decree && vote.decree <= ordering.checkpoints.low;
        let is_ahead = vote.decree > learned.plus(member.window());
        let is_early = learned < vote.decree && !is_ahead && lacks_plan(ordering);
        if (is_early || self.pull.at.is_some() && (is_late || is_ahead))
            && vote.regency == ordering.regency
            && member.configuration.leader(vote.regency) == from
        {
            self.live.keep(from, proposal, member);
            turn.agenda.learn |= is_late || is_early;
        }
    }

    /// A body came that no role of this node needs now.
    pub fn keep_ahead(
        &mut self,
        from: NodeId,
        named: (Decree, Value),
        body: Body,
        turn: &Turn<'_>,
    ) -> Result<(), Refusal> {
        let backlog = self.backlog.as_mut().ok_or(Refusal::Unasked)?;
        let bytes = body.len();
        if backlog.keep_ahead(from, named, body, turn)? {
            self.bodies.on_body(bytes);
        }
        Ok(())
    }

    pub fn on_body(&mut self, bytes: usize, turn: &mut Turn<'_>) {
        self.bodies.on_body(bytes);
        self.body_came = true;
        turn.agenda.learn = true;
    }

    /// Decrees were learned. If a body had come, this changes the time of the next pull.
    pub fn after_learning(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        if let Some(backlog) = &mut self.backlog {
            backlog.release(&mut self.bodies.sources, ordering, turn);
        }
        if self.live.release(ordering, turn) {
            // This runs again once the decree is learned.
            self.body_came = true;
            return;
        }
        if !std::mem::take(&mut self.body_came) || self.pull.at.is_none() {
            return;
        }
        let learned = ordering.learned();
        if learned >= self.pull.up_to {
            self.pull
                .ask_on(turn.now, known(ordering, turn.member), learned);
        } else if let Some(at) = &mut self.pull.at {
            // While bodies come, more are on their way. The learner waits for them, at most T0/4.
            let soon = turn.now + self.pace.wait(0);
            *at = (*at).max(soon.min(self.pull.sent_at + turn.member.t0() / 4));
        }
    }

    /// Pulls if it is time, and sets the time of the next pull.
    pub fn pull_if_due(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (now, learned, known) = (turn.now, ordering.learned(), known(ordering, turn.member));
        let closed = ordering.learner.is_none() || known <= learned;
        let due = self.pull.at.is_some_and(|at| at <= now);
        if !closed && due {
            self.snapshots.receive_instead(ordering, turn);
            self.pull_now(learned, known, ordering, turn);
            return;
        }
        let progressed = self.pull.learned < learned;
        if self.pull.at.is_some() && self.pull.times == 0 && (closed || progressed) {
            self.pace.answered(self.pull.since, now);
        }
        if closed {
            self.pull = Pull::default();
            if !lacks_plan(ordering) {
                self.live.on_closed(learned, turn.member);
            }
        } else if self.pull.at.is_none() || progressed {
            self.pull.at = Some(now + self.pull_wait(0, ordering, turn));
            (self.pull.since, self.pull.learned, self.pull.times) = (now, learned, 0);
        }
    }

    /// After the end of an epoch, the next one may need this learner.
    fn pull_wait(&self, times: u32, ordering: &Ordering, turn: &Turn<'_>) -> Duration {
        match has_ended(ordering) {
            true => self.pace.wait(times).min(turn.member.t0()),
            false => self.pace.wait(times),
        }
    }

    fn pull_now(
        &mut self,
        learned: Decree,
        known: Decree,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) {
        let learner = ordering.learner.as_ref().expect("only a learner pulls");
        let (member, now) = (turn.member, turn.now);
        let up_to = self.pull.up_to;
        let awaits_bodies = learned < up_to && !learner.lacks_values_up_to(up_to);
        let count = match awaits_bodies {
            true => up_to.since(learned),
            false => known.since(learned).min(range_max(member)),
        };
        if !self.pull_certified(learner, ordering, turn) {
            // The values of a range would fill a slow link if they came again and again. One value
            // still shows who holds the next body, or brings the offer of a snapshot.
            let lacks_values = learner.lacks_values_up_to(learned.plus(count));
            let asked = if lacks_values { count } else { 1 };
            if learned < up_to || self.backlog.is_some() {
                let owing = self.long_pulls.owing(turn);
                self.long_pulls.repeat(learned.next(), asked, owing, turn);
            } else {
                self.long_pulls.ask(learned.next(), asked, turn);
            }
        }
        turn.retransmitted(Retransmission::Pull);
        // The pong comes together with the values, so it delays no fetch.
        let leader = member.configuration.leader(ordering.regency);
        self.live.ping(leader, known, turn);
        let wait = self.pull_wait(self.pull.times, ordering, turn);
        self.pull.ask(now, known, learned, count, wait);
    }

    /// The node installed a snapshot above what it had learned, so it need not pull below that.
    pub(super) fn forget_pull(&mut self) {
        self.pull = Pull::default();
        self.backlog = None;
        self.certified = None;
    }
}

/// Answers a pull. Returns whether there was anything to send.
fn send_values(to: NodeId, first: Decree, values: &[u8], turn: &mut Turn<'_>) -> bool {
    let values = Values::new(values).filter(|values| !values.is_empty());
    if let Some(values) = values {
        turn.send_to(to, &Message::Pulled { first, values });
    }
    values.is_some()
}

fn send_body(to: NodeId, decree: Decree, value: Value, body: Body, turn: &mut Turn<'_>) {
    let bytes = body.len();
    let message = Message::Fetched {
        decree,
        value,
        body,
    };
    turn.send_copy(
        NodeSet::one(to),
        Payload::body(decree, value),
        bytes,
        &message,
    );
}

/// A learner that returns after a change of the leader gets the plan only some round trips later.
fn lacks_plan(ordering: &Ordering) -> bool {
    let acceptor = ordering.acceptor.as_ref();
    ordering.learner.is_some() && acceptor.is_some_and(|acceptor| !acceptor.plan_held())
}
