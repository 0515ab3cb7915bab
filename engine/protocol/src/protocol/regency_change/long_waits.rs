//! Judges a leader by earlier leaders (protocol.md section 4, "Turn-around").
//!
//! Full links, slow disks and a lying leader look the same to a proposer, and the leader can fake whatever the proposer
//! measures during its regency. So if waits stay long, the lead passes on. Only what f+1 other leaders have achieved
//! excuses the next one.
//!
//! *Bounds.* One wait for each period and listed client, and one figure for each of these clients in f+2 records.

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
    /// The recent periods in which something waited for more than T0, the newest last.
    periods: VecDeque<Period>,
    /// Of different leaders, the newest last.
    records: VecDeque<Record>,
}

#[derive(Debug)]
struct Period {
    began: Time,
    longest: BTreeMap<Waiter, Duration>,
    decided_bytes: u64,
}

/// What one leader has achieved.
#[derive(Debug)]
struct Record {
    leader: NodeId,
    /// The wait that each waiter reached in `LATE_MAX / 2` periods. A rarer one may be an accident.
    figures: BTreeMap<Waiter, Duration>,
    load: u64,
    /// Since when all leaders have had long waits.
    slow_since: Time,
    until: Time,
}

impl LongWaits {
    pub fn on_decided(&mut self, bytes: u64, now: Time, member: &Member) {
        let is_open = |it: &&mut Period| now.since(it.began) < period_length(member);
        if let Some(period) = self.periods.back_mut().filter(is_open) {
            period.decided_bytes += bytes;
        }
    }

    /// Something has waited for more than T0. Returns whether that has happened too often under this leader.
    pub fn is_too_often(
        &mut self,
        (waiter, wait): (Waiter, Duration),
        leader: NodeId,
        now: Time,
        member: &Member,
    ) -> bool {
        self.forget_old(now, member);
        let is_over = |it: &Period| now.since(it.began) >= period_length(member);
        if self.periods.back().is_none_or(is_over) {
            self.periods.push_back(Period {
                began: now,
                longest: BTreeMap::new(),
                decided_bytes: 0,
            });
        }
        let period = self.periods.back_mut().expect("one has begun");
        let longest = period.longest.entry(waiter).or_default();
        *longest = wait.max(*longest);
        let tolerated = self.tolerance(waiter, leader, now, member);
        wait > tolerated && self.waits(waiter).filter(|it| *it > tolerated).count() >= LATE_MAX
    }

    /// The regency of this leader has ended, and not by a hand-over.
    pub fn on_replaced(&mut self, leader: NodeId, now: Time, member: &Member) {
        self.forget_old(now, member);
        let waiters = self.periods.iter().flat_map(|it| it.longest.keys());
        let mut figures = BTreeMap::from_iter(waiters.map(|it| (*it, Duration::ZERO)));
        figures.retain(|waiter, figure| {
            let mut waits = Vec::from_iter(self.waits(*waiter));
            waits.sort_unstable();
            *figure = waits
                .into_iter()
                .nth_back(LATE_MAX / 2 - 1)
                .unwrap_or_default();
            !figure.is_zero()
        });
        let late_max = u32::try_from(LATE_MAX).expect("a small number");
        // A leader that died at once has shown nothing.
        if !figures.is_empty() || now.since(self.began) >= period_length(member) * late_max {
            self.add_record(leader, figures, now, member);
        }
        self.periods.clear();
        self.began = now;
    }

    fn add_record(
        &mut self,
        leader: NodeId,
        figures: BTreeMap<Waiter, Duration>,
        now: Time,
        member: &Member,
    ) {
        let goes_on = |it: &&Record| {
            !it.figures.is_empty() && now.since(it.until) < period_length(member) * PERIODS
        };
        let before = self.records.back().filter(goes_on);
        let slow_since = before.map_or(now, |it| it.slow_since);
        let least = member.interval() * COUNTS_INTERVALS;
        let record = Record {
            leader,
            figures,
            load: self.load(now, member),
            slow_since,
            until: now + least.max(now.since(slow_since) * COUNTS_FACTOR),
        };
        self.records.retain(|it| it.leader != leader);
        if self.records.len() == member.quorums().f + 2 {
            self.records.pop_front();
        }
        self.records.push_back(record);
    }

    /// One and a half times the best figure of the last f+1 other leaders. Zero if one of them is too old.
    fn tolerance(&self, waiter: Waiter, leader: NodeId, now: Time, member: &Member) -> Duration {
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
        let load = self.load(now, member);
        let best = known.map(|it| it.figure_under(waiter, load)).min();
        best.unwrap_or_default() * 3 / 2
    }

    /// The mean bytes that were decided in a whole period with long waits.
    fn load(&self, now: Time, member: &Member) -> u64 {
        let periods = self.periods.iter();
        let whole = periods.filter(|it| now.since(it.began) >= period_length(member));
        let bytes: u64 = whole.clone().map(|it| it.decided_bytes).sum();
        bytes / (whole.count() as u64).max(1)
    }

    fn waits(&self, waiter: Waiter) -> impl Iterator<Item = Duration> {
        let periods = self.periods.iter();
        periods.filter_map(move |it| it.longest.get(&waiter).copied())
    }

    fn forget_old(&mut self, now: Time, member: &Member) {
        let judged = period_length(member) * PERIODS;
        self.periods.retain(|it| now.since(it.began) < judged);
    }
}

impl Record {
    /// Below half of the record's load, its figure falls with the load.
    fn figure_under(&self, waiter: Waiter, load: u64) -> Duration {
        let figure = self.figures.get(&waiter).copied().unwrap_or_default();
        let part = u128::from(load) * 2;
        if part >= u128::from(self.load) {
            return figure;
        }
        Duration::from_nanos_u128(figure.as_nanos() * part / u128::from(self.load))
    }
}

fn period_length(member: &Member) -> Duration {
    member.interval() * PERIOD_INTERVALS
}
