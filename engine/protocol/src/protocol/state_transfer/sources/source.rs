//! What a learner knows of one source: its open requests, its window, and how fast it answers.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::types::Time;

/// Slow answers stretch the time-out of their source by this factor at most.
const STRETCH_MAX: u32 = 16;

/// After this many of the shortest time-outs, a request is lost even without a pong.
const LOST_AFTER_TIMEOUTS: u32 = 128;

/// The pause of a slow source, as a multiple of the time that its last request took.
const PAUSE_FACTOR: u32 = 3;

/// Another source's longer pieces stretch the patience with it by this factor at most.
const LOAD_FACTOR_MAX: u64 = 8;

/// On a fast link, a long piece takes many times as long as the short ones that have measured a source.
/// So each waits for the others for at least this part of a time-out.
const PATIENCES_PER_TIMEOUT_MAX: u32 = 32;

/// What one source may be asked.
#[derive(Clone, Debug)]
pub(in crate::protocol::state_transfer) struct Allowance {
    /// How many requests may be open.
    pub window: RangeInclusive<usize>,
    /// At most this many requests in any period of this length. Servers drop further ones.
    pub rate: Option<(usize, Duration)>,
    /// The shortest time after which a request is overdue.
    pub timeout: Duration,
    /// The least time for which a source that is not measured leaves a piece to another one.
    pub first_patience: Duration,
    /// The length of the longest piece so far, in the unit of [`Source::on_answer`].
    pub longest: u64,
}

#[derive(Clone, Copy, Debug)]
struct Asked {
    at: Time,
    /// What the source had delivered by then.
    delivered: u64,
    /// Another source owed the piece then.
    is_double: bool,
}

#[derive(Debug, Default)]
pub(super) struct Source {
    /// By piece. A request stays open if another source brings the piece.
    open: BTreeMap<u64, Asked>,
    /// Their answers may still come, if the disk of the source was slow.
    lost: BTreeMap<u64, Asked>,
    /// When its oldest open request left, as of the last [`Source::expire`].
    busy_since: Option<Time>,
    /// Whether one of its open requests is a double.
    has_double: bool,
    /// When the newest double left that it has answered.
    doubled_at: Time,
    /// The total length of its answers.
    delivered: u64,
    /// How much it delivers within its `delay`.
    load: u64,
    /// How much larger its window is than the least one, which follows the length of the pieces.
    growth: usize,
    /// When each recent request stops counting for the rate.
    recent: VecDeque<Time>,
    /// How long its answers take. It rises at once, and falls gradually.
    delay: Option<Duration>,
    delay_min: Option<Duration>,
    /// Since its last answer, a request has become overdue, or a piece was wrong.
    is_silent: bool,
    barred_until: Time,
    rests_until: Time,
    /// The earliest time for its next ping.
    pings_from: Time,
}

impl Source {
    pub fn has_room(&self, allowance: &Allowance, now: Time) -> bool {
        self.open.len() < allowance.window.start() + self.growth
            && self.barred_until <= now
            && allowance
                .rate
                .is_none_or(|(most, _)| self.recent.len() < most)
    }

    pub fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    pub fn is_silent(&self) -> bool {
        self.is_silent
    }

    pub fn owes(&self, piece: u64) -> bool {
        self.open.contains_key(&piece)
    }

    pub fn was_asked(&self, piece: u64) -> bool {
        self.owes(piece) || self.lost.contains_key(&piece)
    }

    /// Whether it has lost a request for this piece that left after the last one to `other`.
    pub fn has_lost_since(&self, other: &Source, piece: u64) -> bool {
        let lost_at = |source: &Source| source.lost.get(&piece).map(|asked| asked.at);
        lost_at(self) > lost_at(other)
    }

    /// The end of its pause, if it counts as slow.
    pub fn rests_until(&self) -> Time {
        self.rests_until
    }

    /// How long it leaves a piece to other sources, if this many owe it.
    pub fn patience(&self, allowance: &Allowance, owing: usize) -> Duration {
        // Until it is measured, nothing shows that it is faster. If several sources are slow with the
        // same piece, the learner's own link is probably the cause.
        let doublings = 2 * (owing.clamp(1, 3) - 1);
        let unmeasured = (allowance.timeout * (1 << doublings)).max(allowance.first_patience);
        let least = allowance.timeout / PATIENCES_PER_TIMEOUT_MAX;
        self.delay
            .map_or(unmeasured, |delay| least.max(delay * 3 / 2))
    }

    /// None unless it is measured, and takes no longer than usual at present.
    pub fn patience_if_prompt(&self, now: Time) -> Option<Duration> {
        let patience = self.delay.filter(|_| !self.is_silent)? * 3 / 2;
        let is_late = self.oldest().is_some_and(|at| now.since(at) > patience);
        (!is_late).then_some(patience)
    }

    pub fn is_slower_than(&self, patience: Duration) -> bool {
        self.is_silent || self.delay.is_some_and(|delay| delay > patience)
    }

    /// Until when it leaves a piece to `other`, which owes it. None while it has not overtaken `other`.
    pub fn awaits(
        &self,
        other: &Source,
        piece: u64,
        patience: Duration,
        longest: u64,
    ) -> Option<Time> {
        // A withheld answer is not measured yet, and could hold up each further window until it is lost.
        let lowest = other.open.values().next();
        let requests = other.open.get(&piece).into_iter().chain(lowest);
        let asked = requests.min_by_key(|it| it.at).expect("it owes the piece");
        if self.busy_since.is_some_and(|at| at <= asked.at) {
            return None;
        }
        // A long piece looks like a slow source. So it fetches one piece before it takes more.
        if self.has_double && self.doubled_at <= asked.at {
            return None;
        }
        // Pieces differ in length, so a source that is as fast may need much longer for as many.
        let load = other.delivered - asked.delivered + longest;
        let percent = match self.load {
            0 => 100,
            own => load.clamp(own, own * LOAD_FACTOR_MAX) * 100 / own,
        };
        Some(asked.at + patience * u32::try_from(percent).expect("it is clamped") / 100)
    }

    /// When it may get room or a ping, or take over one of the requests that were just made.
    pub fn timers(
        &self,
        allowance: &Allowance,
        has_asked: bool,
        now: Time,
    ) -> impl Iterator<Item = Time> {
        let overdue_at = self.oldest().map(|at| at + self.timeout(allowance.timeout));
        [
            overdue_at.map(|at| at.max(self.pings_from)),
            has_asked.then(|| now + self.patience(allowance, 1)),
            self.recent.front().copied(),
            Some(self.barred_until),
        ]
        .into_iter()
        .flatten()
    }

    /// `is_double`: whether another source owes the piece.
    pub fn ask(&mut self, piece: u64, is_double: bool, allowance: &Allowance, now: Time) {
        let asked = Asked {
            at: now,
            delivered: self.delivered,
            is_double,
        };
        self.has_double |= is_double;
        let before = self.open.insert(piece, asked);
        assert!(before.is_none(), "a source owes each piece once");
        self.recent
            .extend(allowance.rate.map(|(_, period)| now + period));
    }

    /// Applies the passing of time, and the bounds of this allowance.
    pub fn expire(&mut self, allowance: &Allowance, now: Time) {
        self.lose(allowance.timeout * LOST_AFTER_TIMEOUTS, now);
        let (least, most) = allowance.window.clone().into_inner();
        self.growth = self.growth.min(most - least);
        while self.lost.len() > most {
            self.lost.pop_first();
        }
        self.recent.retain(|until| *until > now);
        self.busy_since = self.oldest();
        self.has_double = self.open.values().any(|it| it.is_double);
    }

    /// Whether to ping it now, to tell a lost answer from one that waits on the link.
    pub fn pings(&mut self, timeout: Duration, now: Time) -> bool {
        let overdue_at = self.oldest().map(|at| at + self.timeout(timeout));
        let pings = overdue_at.is_some_and(|at| at.max(self.pings_from) <= now);
        if pings {
            self.is_silent = true;
            self.pings_from = now + timeout;
        }
        pings
    }

    /// The pong follows all answers on the link. But a source answers pings at once, and may read a
    /// piece from its disk. So only the requests are lost that were overdue when the ping left.
    pub fn on_pong(&mut self, pinged_at: Time, timeout: Duration) {
        self.lose(self.timeout(timeout), pinged_at);
    }

    /// Returns whether it was asked for the piece. An answer without a length does not measure it.
    pub fn on_answer(
        &mut self,
        piece: u64,
        length: Option<u64>,
        timeout: Duration,
        now: Time,
    ) -> bool {
        self.delivered += length.unwrap_or(0) * u64::from(self.was_asked(piece));
        match (self.lost.remove(&piece), self.open.remove(&piece)) {
            (None, None) => return false,
            (Some(_), None) | (None, Some(_)) if length.is_none() => {}
            (Some(asked), None) | (None, Some(asked)) => self.measure(asked, timeout, now),
            // It may answer either request (Karn's rule). A second copy would answer the later one.
            (Some(_), Some(asked)) => {
                self.lost.insert(piece, asked);
            }
        }
        self.is_silent = false;
        true
    }

    pub fn bar(&mut self, until: Time) {
        self.is_silent = true;
        self.barred_until = until;
    }

    fn oldest(&self) -> Option<Time> {
        self.open.values().map(|asked| asked.at).min()
    }

    fn timeout(&self, least: Duration) -> Duration {
        (self.delay.unwrap_or_default() * 2).clamp(least, least * STRETCH_MAX)
    }

    /// Gives up the requests that had this age at this time.
    fn lose(&mut self, age: Duration, time: Time) {
        let open = self.open.len();
        self.lost
            .extend(self.open.extract_if(.., |_, it| time.since(it.at) >= age));
        let lost = open - self.open.len();
        self.is_silent |= lost > 0;
        self.growth = self.growth.saturating_sub(lost);
    }

    fn measure(&mut self, asked: Asked, timeout: Duration, now: Time) {
        if asked.is_double {
            self.doubled_at = self.doubled_at.max(asked.at);
        }
        let took = now.since(asked.at);
        let load = self.delivered - asked.delivered;
        self.load = match self.delay {
            // A lone double does not show how much it could have delivered.
            _ if asked.is_double => self.load.max(load),
            Some(delay) if took < delay => (self.load * 3 + load).div_ceil(4),
            _ => load,
        };
        let least = self.delay_min.map_or(took, |least| least.min(took));
        self.delay_min = Some(least);
        self.delay = Some(
            self.delay
                .map_or(took, |delay| took.max((delay * 3 + took) / 4)),
        );
        self.rests_until = now + took * PAUSE_FACTOR;
        // Votes and proposals wait in the same queues, so these must stay short.
        if took <= least + timeout / 4 {
            self.growth += 1;
        } else {
            self.growth = self.growth.saturating_sub(1);
        }
    }
}
