//! When a learner with a gap asks for what it lacks.
//!
//! ```text
//!  pull, a range ──► values ──► fetch ──► bodies, executed ──► rest ──► pull, the next range …     while it is far behind
//!  pull          ──► values ──► fetch ──► bodies, executed ──► pull …                              at the end
//! ```
//!
//! *Rest.* A learner that is far behind keeps those that serve it from ordering new requests. So it
//! rests after each range, up to [`REST_MAX`] times as long as the range took, but still gains on
//! the others, even if they order twice as fast meanwhile. It does not rest if it is nearly there
//! or had to ask twice.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::message::Message;
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::learner::Learner;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// The size of a range: the most values or bodies that are asked for at once.
pub const PULL_MAX: u64 = 256;

/// The longest rest after a range, as a multiple of the time that the range took.
pub const REST_MAX: u32 = 3;

/// No rest is longer. A range that takes seconds waits for the learner's own link, and hardly burdens its sources.
const REST_TIME_MAX: Duration = Duration::from_millis(500);

/// A learner takes this many last ranges without a rest. That slows the others only briefly, whereas each rest
/// adds to what they must send.
const LAST_RANGES: u64 = 4;

/// How much faster the others may order while this learner rests.
const FASTER: u32 = 2;

#[derive(Debug, Default)]
pub struct Pull {
    /// When to ask next. None while there is no gap.
    pub at: Option<Time>,
    /// The last decree of the newest range.
    pub up_to: Decree,
    pub sent_at: Time,
    /// What others had learned at that time, and how far behind this learner was.
    known: Decree,
    behind: u64,
    range: u64,
    /// How often they were asked for.
    pub times: u32,
    /// What was learned when `at` was set. Progress postpones a pull.
    pub learned: Decree,
    pub since: Time,
    /// Always empty: the scheduler of bodies knows the open requests. Released programs name it.
    pub asked: BTreeMap<Decree, (NodeId, Time)>,
    /// Always empty, like `asked`.
    pub unresponsive: NodeSet,
}

impl Pull {
    /// The learner asks for `count` values above `learned`, and again after `wait`.
    pub fn ask(&mut self, now: Time, known: Decree, learned: Decree, count: u64, wait: Duration) {
        self.up_to = learned.plus(count);
        self.range = count;
        self.sent_at = now;
        (self.known, self.behind) = (known, known.since(learned));
        self.learned = learned;
        self.times = self.times.saturating_add(1);
        self.at = Some(now + wait);
    }

    /// The range is complete, but others have learned up to `known`. Asks on after a rest.
    pub fn ask_on(&mut self, now: Time, known: Decree, learned: Decree) {
        let rest = self.rest(now, known, known.since(learned));
        self.at = Some(now + rest);
        self.since = now;
        self.learned = learned;
        self.times = 0;
    }

    fn rest(&self, now: Time, known: Decree, behind: u64) -> Duration {
        if behind <= LAST_RANGES * self.range || self.times > 1 {
            return Duration::ZERO;
        }
        let short = |decrees: u64| u32::try_from(decrees).unwrap_or(u32::MAX);
        let gained = short(self.behind.saturating_sub(behind));
        let ordered = short(known.since(self.known).max(1));
        let took = now.since(self.sent_at);
        let rest = took.saturating_mul(gained) / ordered.saturating_mul(FASTER + 1);
        rest.min(took.saturating_mul(REST_MAX)).min(REST_TIME_MAX)
    }
}

/// The highest decree that others are known to have learned, or that is decided here.
pub(super) fn known(ordering: &Ordering, member: &Member) -> Decree {
    let decided = ordering.learner.as_ref().map(Learner::highest_decided);
    let learned = ordering.acks.reached_by(member.quorums().pull);
    let certified = ordering.checkpoints.certified.low();
    decided.unwrap_or_default().max(learned).max(certified)
}

/// Whether the end of the epoch is certified.
pub(super) fn has_ended(ordering: &Ordering) -> bool {
    let low = ordering.checkpoints.low_certificate.as_ref();
    low.is_some_and(|low| low.ending.is_at(low.decree))
}

/// The most values that it asks for at once. Nodes refuse a pull of more than a window.
pub(super) fn range_max(member: &Member) -> u64 {
    PULL_MAX.min(member.window())
}

pub(super) fn pull(first: Decree, count: u64, member: &Member) -> Message<'static> {
    let count = u32::try_from(count.min(range_max(member))).expect("at most PULL_MAX");
    Message::Pull { first, count }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// How long a learner rests that took a range in 100 ms, while the others ordered this many
    /// decrees.
    fn rest(ordered: u64) -> Duration {
        let mut pull = Pull::default();
        let (known, learned) = (Decree(11_000), Decree(1_000));
        pull.ask(Time(0), known, learned, PULL_MAX, Duration::from_secs(1));
        pull.ask_on(Time(100 * MS), known.plus(ordered), learned.plus(PULL_MAX));
        pull.at.unwrap().since(Time(100 * MS))
    }

    #[test]
    fn it_rests_but_still_gains_on_the_others() {
        assert_eq!(rest(0), Duration::from_millis(300), "not for ever");
        for ordered in [20, 50, 100, 200] {
            let rest = rest(ordered).as_millis();
            // While it rests the others order up to twice as fast.
            let lost = u128::from(FASTER * u32::try_from(ordered).unwrap()) * rest / 100;
            let gained = u128::from(PULL_MAX - ordered);
            assert!(rest > 0 && lost < gained, "{ordered}: rests {rest} ms");
        }
        assert_eq!(rest(256), Duration::ZERO, "it gains nothing");
        assert_eq!(rest(1_000), Duration::ZERO, "it falls back");
    }

    #[test]
    fn it_does_not_rest_if_nearly_there_or_not_answered_at_once() {
        for (known, times, rests) in [(1_280, 1, false), (1_281, 1, true), (9_000, 2, false)] {
            let (known, learned) = (Decree(known), Decree(0));
            let mut pull = Pull::default();
            for _ in 0..times {
                pull.ask(Time(0), known, learned, PULL_MAX, Duration::from_secs(1));
            }
            pull.ask_on(Time(100 * MS), known, learned.plus(PULL_MAX));
            assert_eq!(pull.at.unwrap() > Time(100 * MS), rests, "{known:?}");
        }
    }
}
