//! What the leader sends a learner with a gap anyway, so that the learner need not fetch it.
//!
//! | event | rule (protocol.md section 5.3) |
//! |---|---|
//! | a proposal comes above the learner's window or before its plan, or is certified already | the learner keeps its body until it needs it |
//! | a kept body is wrong | it drops all of them, and keeps none until the gap is closed and it holds the plan |
//! | the gap is closed | it drops those above its window |
//! | a decided decree lacks its body | it pings the leader, because votes overtake a proposal on a slow link |
//! | the pong comes | the proposal is missed, so the learner fetches the body |
//! | no pong comes, and the learner has fetched nothing for a while | the same, unless the proposals have kept up meanwhile |
//!
//! The learner's own fetches delay the proposals on a slow link. If it fetched those bodies, too, the
//! link would stay full for ever. So it judges the leader only while it fetches nothing.
//!
//! A kept body decides nothing. It passes the same checks as a fetched one.
//!
//! *Bounds.* Half of the bytes that the bodies of one window may have, give or take one body.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use twostep_net::pool::__private::window_bytes;
use twostep_net::pool::Body;

use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::learner::Learner;
use crate::protocol::turn::Turn;
use crate::protocol::vote::ReceivedProposal;
use crate::types::{Decree, NodeId, NodeSet, Time, Value};

/// What a kept body costs beyond its length: its entry, and the rest of its buffer.
const OVERHEAD_BYTES: usize = 1 << 10;

/// An unanswered ping is repeated this often in each T0.
const PINGS_PER_T0: u32 = 8;

/// The most unanswered pings that it remembers.
const PINGS_MAX: usize = 256;

/// For this many trials in a row, proposals that keep up excuse a missing pong.
const TRIALS_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct LiveProposals {
    kept: BTreeMap<Decree, Kept>,
    kept_bytes: usize,
    has_lied: bool,
    /// No proposal up to this decree is still on its way.
    missed_up_to: Decree,
    /// The unanswered pings, each with the highest decree that was decided when it left.
    pings: VecDeque<(Time, Decree)>,
    /// When it pings again. None unless a missing body waits for a pong.
    ping_at: Option<Time>,
    trial: Option<Trial>,
    /// The leader has long been silent, also in a trial.
    is_cut_off: bool,
}

/// A time in which the leader has the learner's link to itself.
#[derive(Clone, Copy, Debug)]
struct Trial {
    began: Time,
    learned: Decree,
    lag: u64,
    /// When the newest ping left that the leader had answered.
    answered: Option<Time>,
    number: u32,
}

#[derive(Debug)]
struct Kept {
    leader: NodeId,
    value: Value,
    body: Body,
}

impl LiveProposals {
    pub fn keep(&mut self, leader: NodeId, proposal: &ReceivedProposal, member: &Member) {
        // A new leader leaves out the bodies that most acceptors hold.
        if self.has_lied || proposal.body.is_empty() || self.kept_bytes >= bytes_max(member) {
            return;
        }
        let kept = Kept {
            leader,
            value: proposal.vote.value,
            body: proposal.body.clone(),
        };
        self.kept_bytes += kept.bytes();
        if let Some(replaced) = self.kept.insert(proposal.vote.decree, kept) {
            self.kept_bytes -= replaced.bytes();
        }
    }

    pub fn holds(&self, decree: Decree, value: Value) -> bool {
        let kept = self.kept.get(&decree);
        kept.is_some_and(|kept| kept.value == value)
    }

    /// Gives the learner the body that it waits for. Returns whether that body was kept.
    pub fn release(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) -> bool {
        let learned = ordering.learned();
        while self.take_first(learned).is_some() {}
        let learner = ordering.learner.as_ref();
        let Some((decree, value)) = learner.and_then(Learner::waits_for_body) else {
            return false;
        };
        let Some(kept) = self.take_first(decree).filter(|kept| kept.value == value) else {
            return false;
        };
        match ordering.take_body(kept.leader, (decree, value), kept.body, turn) {
            Ok(batch) => ordering.keep_body(decree, batch, turn),
            Err(why) => {
                // Otherwise each wrong body would cost a round trip of its own.
                self.kept.clear();
                self.kept_bytes = 0;
                self.has_lied = true;
                turn.refuse(kept.leader, why);
            }
        }
        !self.has_lied
    }

    /// The gap is closed, as far as the learner knows. Proposals come before the news of their
    /// decisions, so it may still need the bodies in its window.
    pub fn on_closed(&mut self, learned: Decree, member: &Member) {
        let mut kept = std::mem::take(&mut self.kept);
        kept.retain(|decree, _| learned < *decree && *decree <= learned.plus(member.window()));
        *self = LiveProposals {
            kept_bytes: kept.values().map(Kept::bytes).sum(),
            kept,
            ..LiveProposals::default()
        };
    }

    /// The highest decree whose proposal will not come any more. `known` is decided.
    pub fn missed_up_to(
        &mut self,
        leader: NodeId,
        learned: Decree,
        known: Decree,
        turn: &Turn<'_>,
    ) -> Decree {
        let (now, interval) = (turn.now, turn.member.interval());
        let heard_at = turn.peers.status(leader).map(|(_, at)| at);
        // Silence alone proves nothing: the learner's own fetches can starve the leader's link for seconds.
        let is_silent = heard_at.is_none_or(|at| now.since(at) > interval * 4);
        self.is_cut_off &= is_silent;
        if leader == turn.member.me || heard_at.is_none() || self.is_cut_off {
            self.pings.clear();
            self.missed_up_to = self.missed_up_to.max(known);
        }
        // On a fast link it must learn before its timer suspects a leader whose link has just failed.
        let slowest = turn.peers.in_flight.slowest(leader);
        let patience = (slowest * 2).min(interval).max(turn.member.t0() / 4);
        let answered = turn.peers.in_flight.answered(leader);
        let next = Trial {
            began: now,
            learned,
            lag: known.since(learned),
            answered,
            number: 1,
        };
        let has_failed = self.has_failed_trial(next, patience);
        self.is_cut_off |= has_failed && is_silent;
        let is_over = |(at, _): &mut (Time, Decree)| {
            Some(*at) <= answered || has_failed && now.since(*at) >= patience
        };
        while let Some((_, decided)) = self.pings.pop_front_if(is_over) {
            self.missed_up_to = self.missed_up_to.max(decided);
        }
        self.ping_at = None;
        self.missed_up_to
    }

    /// Whether the leader has had the link to itself for this long, and has not kept up.
    /// `next` is the trial that would begin now.
    fn has_failed_trial(&mut self, next: Trial, patience: Duration) -> bool {
        if next.learned < self.missed_up_to || self.pings.is_empty() {
            self.trial = None;
            return false;
        }
        let trial = *self.trial.get_or_insert(next);
        let lasted = next.began.since(trial.began);
        if lasted < patience {
            return false;
        }
        // A queue of proposals that the learner has fetched already shows only in the pongs.
        let drains = trial
            .answered
            .is_some_and(|at| next.answered > Some(at + lasted));
        let keeps_up = drains || next.learned > trial.learned && next.lag <= trial.lag;
        let goes_on = keeps_up && trial.number < TRIALS_MAX;
        self.trial = goes_on.then_some(Trial {
            number: trial.number + 1,
            ..next
        });
        !goes_on
    }

    /// Asks the leader whether proposals up to `known` are still on their way, unless it just did.
    pub fn ping(&mut self, leader: NodeId, known: Decree, turn: &mut Turn<'_>) {
        if known <= self.missed_up_to {
            return;
        }
        let pause = turn.member.t0() / PINGS_PER_T0;
        let next = self.pings.back().map(|(at, _)| *at + pause);
        self.ping_at = next.filter(|at| *at > turn.now);
        if self.ping_at.is_none() {
            turn.ping(NodeSet::one(leader));
            if self.pings.len() == PINGS_MAX {
                self.pings.pop_front();
            }
            self.pings.push_back((turn.now, known));
            self.ping_at = Some(turn.now + pause);
        }
    }

    pub fn deadline(&self) -> Option<Time> {
        self.ping_at
    }

    /// Removes the lowest kept body, unless it is above `last`.
    fn take_first(&mut self, last: Decree) -> Option<Kept> {
        let first = self.kept.first_entry()?;
        let kept = (*first.key() <= last).then(|| first.remove())?;
        self.kept_bytes -= kept.bytes();
        Some(kept)
    }
}

impl Kept {
    fn bytes(&self) -> usize {
        self.body.len() + OVERHEAD_BYTES
    }
}

/// The window of a learner that lags is almost empty, because it fetches the lowest bodies first.
fn bytes_max(member: &Member) -> usize {
    let largest = u64::from(member.configuration.limits().body_bytes_max) * member.window();
    let largest = usize::try_from(largest).unwrap_or(usize::MAX);
    window_bytes(&member.pool).map_or(largest, |bytes| bytes.min(largest)) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(100);

    /// How many trials a learner waits for its leader. It learns nothing meanwhile. In each trial, the
    /// leader answers the pings of this much time.
    fn trials_while_pongs_advance(by: Duration) -> u32 {
        let mut live = LiveProposals::default();
        let began = Time(0) + PATIENCE * 100;
        live.pings.push_back((began, Decree(9)));
        let has_failed = |number: &u32| {
            let next = Trial {
                began: began + PATIENCE * *number,
                learned: Decree(1),
                lag: 8,
                answered: Some(Time(0) + by * *number),
                number: 1,
            };
            live.has_failed_trial(next, PATIENCE)
        };
        (0..100)
            .find(has_failed)
            .expect("it does not wait for ever")
    }

    #[test]
    fn a_learner_waits_longer_for_a_leader_whose_queue_drains() {
        assert_eq!(trials_while_pongs_advance(PATIENCE / 2), 1);
        assert_eq!(trials_while_pongs_advance(PATIENCE), 1);
        assert_eq!(trials_while_pongs_advance(PATIENCE * 2), TRIALS_MAX);
    }
}
