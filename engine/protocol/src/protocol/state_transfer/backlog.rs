//! A long gap of a distant learner: it reads ahead of its window.
//!
//! ```text
//!  learned           learned + W                       pulled_up_to          known
//!     ├── the window ─────┼── ─────── read ahead ───────────┤·················┤
//! ```
//!
//! One window in two round trips may be less than the others order. So a distant learner also pulls
//! and fetches above its window. That decides nothing: answers and bodies wait here, and pass the
//! usual checks when the window reaches them (protocol.md section 5.3).
//!
//! *Bounds.* One answer of each learner for [`RANGES_MAX`] ranges, and [`AHEAD_BYTES_MAX`] of bodies,
//! give or take one body.

use std::collections::BTreeMap;

use twostep_net::pool::Body;

use crate::__private::Rule;
use crate::machine::Refusal;
use crate::message::batch::Batch;
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::learner::Learner;
use crate::protocol::state_transfer::body_sources::{BURSTS, BodySources};
use crate::protocol::state_transfer::long_pulls::LongPulls;
use crate::protocol::state_transfer::pull::range_max;
use crate::protocol::state_transfer::sources::Sources;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, Time, Value};

const RANGES_MAX: u64 = 32;
const AHEAD_BYTES_MAX: usize = 32 << 20;

/// Each learned decree lets it read this many further ahead. Without progress it asks for little.
const AHEAD_GROWTH: u64 = 8;

#[derive(Debug)]
pub(super) struct Backlog {
    /// What this learner and the others had learned when it began.
    began: (Decree, Decree),
    ahead: BTreeMap<Decree, Ahead>,
    ahead_bytes: usize,
    pulled_up_to: Decree,
    fetches_up_to: Decree,
    /// When it pulls the missing values up to this decree again.
    repull: (Time, Decree),
    /// When it sends its next burst.
    burst_at: Time,
}

/// A decree above the window.
#[derive(Debug, Default)]
struct Ahead {
    answers: Vec<(NodeId, Value)>,
    /// That of f+1 answers.
    value: Option<Value>,
    body: Option<(NodeId, Batch)>,
}

impl Ahead {
    fn lacks(&self) -> Option<Value> {
        self.value.filter(|_| self.body.is_none())
    }
}

impl Backlog {
    pub fn new(learned: Decree, known: Decree, now: Time) -> Backlog {
        Backlog {
            began: (learned, known),
            ahead: BTreeMap::new(),
            ahead_bytes: 0,
            pulled_up_to: learned,
            fetches_up_to: learned,
            repull: (now, learned),
            burst_at: now,
        }
    }

    /// Whether the rest is so short that votes and plain pulls bring it.
    pub fn is_over(&self, learned: Decree, known: Decree, member: &Member) -> bool {
        learned >= self.began.1.min(known) && known.since(learned) <= range_max(member) / 4
    }

    pub fn deadline(&self) -> Time {
        self.burst_at
    }

    /// Pulls ahead if the next burst of requests is due. Returns whether it is.
    pub fn begin_burst(
        &mut self,
        learner: &Learner,
        known: Decree,
        bodies: &BodySources,
        pulls: &mut LongPulls,
        turn: &mut Turn<'_>,
    ) -> bool {
        if turn.now < self.burst_at {
            return false;
        }
        self.burst_at = turn.now + bodies.round_trip / BURSTS;
        self.fetches_up_to = self.horizon(learner.learned(), bodies, turn.member);
        self.pull(learner, self.fetches_up_to.min(known), bodies, pulls, turn);
        true
    }

    /// The missing bodies above the window that have room here, ascending.
    pub fn lacking(&self, learner: &Learner) -> impl Iterator<Item = (Decree, Value)> {
        let ahead = self.ahead.range(..=self.fetches_up_to);
        ahead
            .take_while(|_| self.ahead_bytes < AHEAD_BYTES_MAX)
            .skip_while(|(decree, _)| is_reached(**decree, learner))
            .filter_map(|(decree, ahead)| Some((*decree, ahead.lacks()?)))
    }

    /// Keeps the first answer of each learner for a decree above the window.
    pub fn on_value(
        &mut self,
        from: NodeId,
        (decree, value): (Decree, Value),
        learner: &Learner,
        member: &Member,
    ) {
        if is_reached(decree, learner) || decree > self.pulled_up_to {
            return;
        }
        let ahead = self.ahead.entry(decree).or_default();
        if ahead.answers.iter().all(|(node, _)| *node != from) {
            ahead.answers.push((from, value));
        }
        let equal = ahead.answers.iter().filter(|(_, said)| *said == value);
        if equal.count() >= member.quorums().pull {
            ahead.value.get_or_insert(value);
        }
    }

    /// A body came that no role of this node needs now. Returns whether it is kept.
    pub fn keep_ahead(
        &mut self,
        from: NodeId,
        (decree, value): (Decree, Value),
        body: Body,
        turn: &Turn<'_>,
    ) -> Result<bool, Refusal> {
        let ahead = self.ahead.get_mut(&decree);
        let ahead = ahead
            .filter(|ahead| ahead.value == Some(value))
            .ok_or(Refusal::Unasked)?;
        if ahead.body.is_some() || self.ahead_bytes >= AHEAD_BYTES_MAX {
            return Ok(false);
        }
        let batch = turn.member.parse(body)?;
        if batch.value() != value {
            return Err(Refusal::WrongBody);
        }
        self.ahead_bytes += batch.body().len();
        ahead.body = Some((from, batch));
        Ok(true)
    }

    /// Gives the learner what its window has reached.
    pub fn release(&mut self, sources: &mut Sources, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        while let Some(learner) = &mut ordering.learner
            && let Some(first) = self.ahead.first_entry()
            && is_reached(*first.key(), learner)
        {
            let (decree, ahead) = first.remove_entry();
            for (node, value) in ahead.answers {
                learner.count_answer(node, decree, value);
            }
            turn.agenda.learn = true;
            let Some((from, batch)) = ahead.body else {
                continue;
            };
            self.ahead_bytes -= batch.body().len();
            if learner.lacks_body(decree, batch.value()) {
                match ordering.check_body(from, decree, batch, turn) {
                    Ok(batch) => ordering.keep_body(decree, batch, turn),
                    Err(why) => {
                        if why == Refusal::Unauthentic {
                            turn.peers.on_bad_signature(from, turn.now);
                        }
                        sources.on_wrong(from, turn.now);
                        turn.refuse(from, why);
                    }
                }
            }
        }
    }

    /// The last decree that a distant learner asks for.
    fn horizon(&self, learned: Decree, bodies: &BodySources, member: &Member) -> Decree {
        let range = range_max(member);
        if !Rule::PullsAhead.holds_in(member.configuration.version()) {
            return learned.plus(range);
        }
        let earned = learned.since(self.began.0).saturating_mul(AHEAD_GROWTH);
        let fitting = bodies.count_in(AHEAD_BYTES_MAX) as u64;
        learned.plus(earned.min(fitting).clamp(range, range * RANGES_MAX))
    }

    /// Pulls the new values up to `last`, and those that are overdue.
    fn pull(
        &mut self,
        learner: &Learner,
        last: Decree,
        bodies: &BodySources,
        pulls: &mut LongPulls,
        turn: &mut Turn<'_>,
    ) {
        let (learned, (repull_at, overdue)) = (learner.learned(), self.repull);
        let range = range_max(turn.member);
        if repull_at <= turn.now {
            let owing = pulls.owing(turn);
            self.for_missing(learned, overdue, range, learner, |first, count| {
                pulls.repeat(first, count, owing, turn);
            });
            self.repull = (turn.now + bodies.timeout(turn.member.t0()), last);
        }
        let above = self.pulled_up_to.max(learned);
        self.for_missing(above, last, range, learner, |first, count| {
            pulls.ask(first, count, turn);
        });
        self.pulled_up_to = self.pulled_up_to.max(last);
    }

    /// Calls `pull` with the first decree and the length of each range that begins with a missing value.
    fn for_missing(
        &self,
        mut above: Decree,
        last: Decree,
        range: u64,
        learner: &Learner,
        mut pull: impl FnMut(Decree, u64),
    ) {
        let is_missing = |decree: &Decree| {
            !learner.is_decided(*decree)
                && self
                    .ahead
                    .get(decree)
                    .is_none_or(|ahead| ahead.value.is_none())
        };
        while let Some(first) = (above.next().0..=last.0).map(Decree).find(is_missing) {
            above = first.plus(range - 1).min(last);
            pull(first, above.next().since(first));
        }
    }
}

/// Whether a decree is learned or in the window.
fn is_reached(decree: Decree, learner: &Learner) -> bool {
    decree <= learner.learned() || learner.is_open(decree)
}
