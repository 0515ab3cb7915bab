//! The clock of a node, and what it knows of the clocks of the others (protocol.md section 11).
//!
//! Nodes compare clocks by how far each is ahead of their own `now`, so a proposer needs no good clock.
//!
//! *Mode `lean`.* One report can bind a value there, so acceptors look at their clocks for bound
//! values, too. That must not block a recovery after all clocks were set back. So a node *keeps* a
//! time that f+1 clocks showed: its clock goes on from there at half speed, until the wall clock
//! has caught up. It keeps no time that only its own wall clock showed, so a clock that was ahead
//! is right again as soon as it is repaired. It also keeps the time of its votes, which a correct
//! leader took from f+1 clocks.

use std::time::Duration;

use crate::protocol::member::Member;
use crate::protocol::ordering::rules::Rules;
use crate::types::{NodeId, Time, Timestamp};

/// For how many intervals the clock of a silent acceptor counts.
const CLOCK_INTERVALS: u32 = 4;

/// How far a clock is ahead of this node's `now`. Nanoseconds.
type Ahead = u64;

#[derive(Debug)]
pub(crate) struct Clocks {
    /// D of protocol.md.
    error_max: Duration,
    /// The wall clock. None until the host has told it.
    own: Option<Ahead>,
    kept: Kept,
    /// After a restart: what the clock showed at least.
    least: Timestamp,
    peers: Vec<Option<Heard>>,
    /// The clock that gives new values their time. None while too few are known.
    chosen: Option<Ahead>,
    /// What f+1 clocks had reached when the node last knew enough of them.
    reached: Ahead,
    /// When the node last heard any clock, also its own.
    heard_at: Time,
    /// `chosen` holds until then. A longer silence may be a jump of `now`, which no other clock made.
    chosen_until: Time,
    /// Mode `crash`: the last clock that was chosen, or since when none could be.
    settled: Result<Ahead, Option<Time>>,
}

/// In mode `lean`, the node goes on from this time until its wall clock catches up.
#[derive(Clone, Copy, Debug)]
struct Kept {
    time: Timestamp,
    since: Time,
    /// The time advances by at most this much. Then the wall clock has caught up.
    lead: Duration,
}

impl Kept {
    fn new(time: Timestamp, wall_clock: Timestamp, since: Time) -> Kept {
        let lead = Duration::from_nanos(time.0.saturating_sub(wall_clock.0));
        Kept { time, since, lead }
    }

    fn shows(&self, now: Time) -> Timestamp {
        self.time + (now.since(self.since) / 2).min(self.lead)
    }
}

#[derive(Clone, Copy, Debug)]
struct Heard {
    clock: Ahead,
    at: Time,
    /// Since when the node says a much earlier time.
    doubted_since: Option<Time>,
}

impl Clocks {
    pub fn new(error_max: Duration, nodes: usize) -> Clocks {
        Clocks {
            error_max,
            own: None,
            kept: Kept::new(Timestamp::NONE, Timestamp::NONE, Time(0)),
            least: Timestamp::NONE,
            peers: vec![None; nodes],
            chosen: None,
            reached: 0,
            heard_at: Time(0),
            chosen_until: Time(0),
            settled: Err(None),
        }
    }

    /// The wall clock shows another time than this node expects.
    pub fn set(&mut self, clock: Timestamp, now: Time, member: &Member, rules: &dyn Rules) {
        if member.is_lean() {
            let shown = rules.kept_clock(self.own.unwrap_or(0), self.reached(now, member));
            let kept = self.kept_time(now).max(at(now, shown)).max(self.least);
            self.kept = Kept::new(kept, clock, now);
        }
        self.own = Some(ahead(clock, now));
    }

    /// Mode `lean`, after [`set`](Self::set): this node holds a vote for this time. A vote may be
    /// 2·D ahead of the kept time, so keeping more would let a lying leader push that time ahead
    /// step by step.
    pub fn keep_vote(&mut self, voted: Timestamp, now: Time) {
        let time = voted - self.error_max * 2;
        if time > self.own(now) {
            self.kept = Kept::new(time, self.wall_clock(now), now);
        }
    }

    /// If most nodes are far from voting for this time: how long that lasts at most.
    pub fn wait_for(&self, time: Timestamp, now: Time) -> Option<Duration> {
        let chosen = self.chosen(now)?;
        // The chosen clock may be a kept one, which runs at half speed.
        let accepted = chosen.min(self.wall_clock(now)) + self.error_max;
        (time > chosen + self.error_max * 2).then(|| Duration::from_nanos(time.0 - accepted.0))
    }

    /// Mode `lean`, after a restart: this node saw this time, so its clock was not more than D
    /// behind.
    pub fn restore(&mut self, seen: Timestamp) {
        self.least = seen - self.error_max;
    }

    /// The clock of this node.
    pub fn own(&self, now: Time) -> Timestamp {
        self.wall_clock(now).max(self.kept_time(now))
    }

    /// The clock by which keys have run out. A kept time counts only as far as new values follow it.
    pub fn for_expiry(&self, now: Time) -> Timestamp {
        let kept = self.kept_time(now);
        let kept = self.chosen(now).map_or(kept, |chosen| kept.min(chosen));
        self.wall_clock(now).max(kept)
    }

    /// Mode `lean`: the kept time, or the time of f+1 clocks if that is later. The chosen time
    /// never exceeds it.
    pub fn confirmed(&self, now: Time) -> Timestamp {
        self.kept_time(now).max(at(now, self.reached))
    }

    /// The time for a new value. None while this node knows fewer than n − f clocks.
    pub fn chosen(&self, now: Time) -> Option<Timestamp> {
        let chosen = self.chosen.filter(|_| now <= self.chosen_until);
        chosen.map(|ahead| at(now, ahead))
    }

    /// When the chosen clock shows this time.
    pub fn reaches(&self, time: Timestamp) -> Option<Time> {
        self.chosen.map(|ahead| Time(time.0.saturating_sub(ahead)))
    }

    /// Whether the host tells a wall clock. Without one there is no agreed time.
    pub fn is_set(&self) -> bool {
        self.own.is_some()
    }

    /// How far the wall clock is ahead of the time that a new value would get. Nanoseconds.
    pub fn offset(&self) -> Option<i128> {
        Some(i128::from(self.own.unwrap_or(0)) - i128::from(self.chosen?))
    }

    /// A node, perhaps this one, says what its clock shows.
    pub fn hear(
        &mut self,
        node: NodeId,
        clock: Timestamp,
        now: Time,
        (member, rules): (&Member, &dyn Rules),
    ) {
        (self.reached, self.heard_at) = (self.reached(now, member), now);
        self.note(node, ahead(clock, now), now, member.interval());
        let (quorums, patience) = (member.quorums(), member.interval() * CLOCK_INTERVALS);
        let silent_since = std::mem::replace(&mut self.chosen_until, now + patience);
        if silent_since < now {
            self.settled = Err(None);
            self.kept.since = self.kept.since + now.since(silent_since.max(self.kept.since));
        }
        let acceptors = member.acceptors().iter();
        let heard = acceptors.filter_map(|node| self.peers[usize::from(node.0)]);
        let heard = heard.filter(|heard| now.since(heard.at) <= patience);
        let mut clocks: Vec<Ahead> = heard.map(|heard| heard.clock).collect();
        clocks.sort_unstable();
        let enough = clocks.len() >= quorums.report;
        self.chosen = enough.then(|| rules.clock(quorums.f, &clocks));
        let Some(chosen) = self.chosen else {
            if member.is_lean() && clocks.len() > quorums.f {
                // Of so few clocks, wrong ones can make the result too small, but not too large.
                self.reached = self.reached.max(rules.reached_clock(quorums.f, &clocks));
            }
            return;
        };
        self.reached = rules.reached_clock(quorums.f, &clocks);
        if member.crash_only() {
            self.chosen = self.settle(chosen, now, patience);
        } else if member.is_lean() {
            // This node may have forgotten what its clock showed.
            let others = at(now, self.reached) - self.error_max / 2;
            if others > self.own(now) {
                self.kept = Kept::new(others, self.wall_clock(now), now);
            }
        }
    }

    /// Mode `crash`: of fewer than 2f+1 clocks, `chosen` may be a wrong one, and so may the earlier
    /// one that f+1 have reached. The node goes on with its last choice, within these two. After
    /// its start or a long silence it has none, and gives the missing acceptors some time.
    fn settle(&mut self, chosen: Ahead, now: Time, patience: Duration) -> Option<Ahead> {
        let earliest = self.reached.min(chosen);
        let settled = match &mut self.settled {
            Ok(before) => (*before).clamp(earliest, chosen),
            Err(since) => {
                let differ = Duration::from_nanos(chosen - earliest) > self.error_max;
                if differ && now.since(*since.get_or_insert(now)) < patience {
                    return None;
                }
                chosen
            }
        };
        self.settled = Ok(settled);
        Some(settled)
    }

    /// A message that waited in a queue looks like a clock that went back. So a clock that falls far behind
    /// both its last value and this node's clock counts only if it still does half an interval later.
    fn note(&mut self, node: NodeId, clock: Ahead, now: Time, interval: Duration) {
        let Some(place) = self.peers.get_mut(usize::from(node.0)) else {
            return;
        };
        if let Some(before) = place {
            let expected = before.clock.min(self.own.unwrap_or(0));
            let fell = Duration::from_nanos(expected.saturating_sub(clock)) > interval;
            if fell && now.since(*before.doubted_since.get_or_insert(now)) < interval / 2 {
                return;
            }
        }
        *place = Some(Heard {
            clock,
            at: now,
            doubted_since: None,
        });
    }

    fn wall_clock(&self, now: Time) -> Timestamp {
        at(now, self.own.unwrap_or(0))
    }

    /// It stands still in a long silence, which may be a jump of `now`.
    fn kept_time(&self, now: Time) -> Timestamp {
        self.kept.shows(now.min(self.chosen_until))
    }

    /// A long silence, in which the node did not even hear itself, may be a jump of `now`. No other clock
    /// has confirmed that time.
    fn reached(&self, now: Time, member: &Member) -> Ahead {
        if now.since(self.heard_at) <= member.interval() * CLOCK_INTERVALS {
            return self.reached;
        }
        ahead(at(self.heard_at, self.reached), now)
    }
}

fn ahead(clock: Timestamp, now: Time) -> Ahead {
    clock.0.saturating_sub(now.0)
}

fn at(now: Time, ahead: Ahead) -> Timestamp {
    Timestamp(now.0.saturating_add(ahead))
}
