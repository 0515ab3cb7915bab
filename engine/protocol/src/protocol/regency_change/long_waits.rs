//! Judges a leader by earlier leaders (protocol.md section 4, "Turn-around").
//!
//! Full links, slow disks and a lying leader look the same to a proposer, and the leader can fake whatever the proposer
//! measures during its regency. So if waits stay long, the lead passes on. Only what f+1 other leaders have achieved
//! excuses the next one.
//!
//! *Bounds.* One sum for each period and listed client, and one figure for each of these clients in f+2 records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::protocol::member::Member;
use crate::types::{ClientId, NodeId, Time};

/// The length of a period, in intervals.
const PERIOD_INTERVALS: u32 = 8;
/// A leader is judged by this many periods.
const PERIODS: u32 = 64;
/// It is suspected once this many of them are late. A shorter burst passes.
const LATE_MAX: usize = 12;
/// While something has waited for T0, the waits are sampled this often in each T0.
pub(super) const SAMPLES: u32 = 8;
/// Under one steady overload, the figures of correct leaders differ by up to this factor.
const SPREAD: u32 = 8;
/// A regency of fewer periods has shown nothing.
const RECORD_PERIODS_MIN: u32 = 6;
/// A record counts for at least this many intervals.
const COUNTS_INTERVALS: u32 = 1200;
/// It counts this many times as long as waits had been long, so that lasting trouble costs ever rarer changes.
const COUNTS_FACTOR: u32 = 3;

/// What waits for the leader. Each has figures of its own, so a client's backlog excuses no delay of another client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Waiter {
    Pings,
    Client(ClientId),
}

#[derive(Debug, Default)]
pub(super) struct LongWaits {
    /// When the regency began, unless by a hand-over.
    began: Time,
    open: Option<Period>,
    /// The recent periods, the newest last.
    periods: VecDeque<Period>,
    /// Of different leaders, the newest last.
    records: VecDeque<Record>,
}

/// It begins when something has waited for more than T0.
#[derive(Debug)]
struct Period {
    began: Time,
    leader: NodeId,
    /// The sums of the waits that were sampled.
    sums: BTreeMap<Waiter, Duration>,
    /// The samples that found a wait, and the bytes that were decided meanwhile.
    samples: u64,
    decided_bytes: u64,
}

/// What one leader has achieved.
#[derive(Debug)]
struct Record {
    leader: NodeId,
    /// The mean waits. A longest wait would let a rare peak excuse a lasting delay.
    figures: BTreeMap<Waiter, Duration>,
    load: u64,
    /// Since when all leaders have had long waits.
    slow_since: Time,
    until: Time,
}

impl LongWaits {
    /// Something waits, and the leader gets these bytes decided.
    pub fn on_decided(&mut self, bytes: u64) {
        if let Some(period) = &mut self.open {
            period.decided_bytes += bytes;
        }
    }

    /// One of the samples, which are evenly spaced, has found these waits above T0.
    pub fn on_sample(
        &mut self,
        waits: impl Iterator<Item = (Waiter, Duration)>,
        leader: NodeId,
        now: Time,
    ) {
        let period = self.open.get_or_insert_with(|| Period {
            began: now,
            leader,
            sums: BTreeMap::new(),
            samples: 0,
            decided_bytes: 0,
        });
        period.samples += 1;
        for (waiter, wait) in waits {
            *period.sums.entry(waiter).or_default() += wait;
        }
    }

    pub fn period_end(&self, member: &Member) -> Option<Time> {
        Some(self.open.as_ref()?.began + period_length(member))
    }

    /// Returns true if a period ends now, and waits have been too long under this leader.
    pub fn judge(&mut self, leader: NodeId, now: Time, member: &Member) -> bool {
        if self.period_end(member).is_none_or(|end| now < end) {
            return false;
        }
        self.end_period(now, member);
        // A hand-over passes the late periods on, and rids the leader of none.
        let counts = |it: &&Period| it.leader == leader || it.began >= self.began;
        let periods = Vec::from_iter(self.periods.iter().filter(counts));
        let Some(newest) = periods.last() else {
            return false;
        };
        let load = load_of(&periods);
        newest.sums.keys().any(|waiter| {
            let late = periods.iter().filter(|it| it.sums.contains_key(waiter));
            late.count() >= LATE_MAX
                && figure_of(&periods, *waiter, now, member)
                    > self.tolerance(*waiter, (leader, load), now, member)
        })
    }

    /// The regency of this leader has ended, and not by a hand-over.
    pub fn on_replaced(&mut self, leader: NodeId, now: Time, member: &Member) {
        self.end_period(now, member);
        let began = std::mem::replace(&mut self.began, now);
        // Those of a leader that has handed over stay.
        let (own, others): (VecDeque<_>, _) =
            self.periods.drain(..).partition(|it| it.leader == leader);
        self.periods = others;
        if now.since(began) < period_length(member) * RECORD_PERIODS_MIN {
            return;
        }
        let periods = Vec::from_iter(own.iter().filter(|it| it.began >= began));
        let mut figures = BTreeMap::new();
        for waiter in periods.iter().flat_map(|it| it.sums.keys()) {
            let figure = || figure_of(&periods, *waiter, now, member);
            figures.entry(*waiter).or_insert_with(figure);
        }
        let goes_on = |it: &&Record| {
            !it.figures.is_empty() && now.since(it.until) < period_length(member) * PERIODS
        };
        let before = self.records.back().filter(goes_on);
        let slow_since = before.map_or(now, |it| it.slow_since);
        let least = member.interval() * COUNTS_INTERVALS;
        let record = Record {
            leader,
            figures,
            load: load_of(&periods),
            slow_since,
            until: now + least.max(now.since(slow_since) * COUNTS_FACTOR),
        };
        self.records.retain(|it| it.leader != leader);
        if self.records.len() == member.quorums().f + 2 {
            self.records.pop_front();
        }
        self.records.push_back(record);
    }

    fn end_period(&mut self, now: Time, member: &Member) {
        self.periods.extend(self.open.take());
        let judged = period_length(member) * PERIODS;
        self.periods.retain(|it| now.since(it.began) <= judged);
        // Each change of the leader may cut a period short.
        if self.periods.len() > 2 * PERIODS as usize {
            self.periods.pop_front();
        }
    }

    /// A multiple of the best figure of the last f+1 other leaders. Zero if one of them is too old.
    fn tolerance(
        &self,
        waiter: Waiter,
        (leader, load): (NodeId, u64),
        now: Time,
        member: &Member,
    ) -> Duration {
        let needed = member.quorums().f + 1;
        let others = || {
            let records = self.records.iter().rev();
            records.filter(|it| it.leader != leader).take(needed)
        };
        if others().filter(|it| now < it.until).count() < needed {
            return Duration::ZERO;
        }
        // A node does not ping itself.
        let known = others().filter(|it| waiter != Waiter::Pings || it.leader != member.me);
        let best = known.map(|it| it.figure_under(waiter, load)).min();
        let best = best.unwrap_or_default();
        (best * SPREAD).min(best * 2 + member.t0())
    }
}

impl Record {
    /// It excuses nothing at less than half of its load.
    fn figure_under(&self, waiter: Waiter, load: u64) -> Duration {
        let figure = self.figures.get(&waiter).filter(|_| load * 2 >= self.load);
        figure.copied().unwrap_or_default()
    }
}

/// The mean wait since the first of these periods. A wait below T0 counts as zero.
fn figure_of(periods: &[&Period], waiter: Waiter, now: Time, member: &Member) -> Duration {
    let total: Duration = periods.iter().filter_map(|it| it.sums.get(&waiter)).sum();
    let length = period_length(member);
    let span = periods.first().map(|first| now.since(first.began));
    let span = span.unwrap_or_default().max(length * RECORD_PERIODS_MIN);
    let spacing = member.t0() / SAMPLES;
    Duration::from_nanos_u128(total.as_nanos() * spacing.as_nanos() / span.as_nanos())
}

/// The rate at which the leader has decided while something waited. Bytes for each sample.
fn load_of(periods: &[&Period]) -> u64 {
    let bytes: u64 = periods.iter().map(|it| it.decided_bytes).sum();
    let samples: u64 = periods.iter().map(|it| it.samples).sum();
    bytes / samples.max(1)
}

fn period_length(member: &Member) -> Duration {
    member.interval() * PERIOD_INTERVALS
}
