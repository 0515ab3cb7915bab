//! Whether the leader sends shards: while its links are full, and if that helps.
//!
//! Batches wait when the links are full, but also when processors are busy. Shards help only with full
//! links. So the leader measures how many bytes are acknowledged in a second, first with whole bodies, then
//! with shards, and keeps what is better:
//!
//! ```text
//!          links are full           and stay so                            they help
//!   Whole ────────────────► TryWhole ───► OpenWindow ───► TryShards ──────────────────► Shards
//!     ▲                                                      │ they do not                 │ they have not
//!     ├───────────────── after a minute ─────────── Rest ◄───┘                             │ for 10 s
//!     └────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! The links *stay* full if at least half of the batches of the trial wait: for room, or outside a LAN on
//! the links. After a short stall they do not. Shards would then carry the same load for ever, with one more delay.
//!
//! Shards *help* if they carry a fifth more than whole bodies did, or if they carry about as much and
//! nothing waits. A lull spoils a trial, so on long routes the leader rests only after the second failure
//! in a row. There a trial is no failure if the load has ended before it did.
//!
//! On a LAN processors are often the limit, and their rate varies by more than a fifth. A full link
//! carries a steady rate. So there the leader tries shards only after a steady trial.

use std::time::Duration;

use crate::timing::congestion_window::CongestionWindow;
use crate::types::Time;

/// How long the links count as full after batches waited on them.
const FULL_FOR: Duration = Duration::from_secs(10);
/// A trial takes this many round trips, but not less than [`TRIAL_MIN`].
const TRIAL_ROUNDS: u32 = 8;
const TRIAL_MIN: Duration = Duration::from_millis(200);
/// A batch is acknowledged as a whole, so a few long ones give a false rate. A trial lasts for this many
/// of them, up to [`LONG_TRIAL_MAX`].
const TRIAL_BATCHES: u32 = 12;
const LONG_TRIAL_MAX: Duration = Duration::from_secs(1);
/// The windows grow for as long as this many trials. The links between the other acceptors were almost
/// idle, and TCP needs about ten round trips to fill a fast one.
const OPEN_TRIALS: u32 = 2;
/// Full links carry at least this many times as much in shards.
const GAIN_EXPECTED: u64 = 2;
/// How long the leader sends whole bodies after shards did not help.
const REST: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub struct ShardBenefit {
    /// When batches last waited for room on full links.
    full_at: Option<Time>,
    /// Whether the next batch has waited for room.
    has_waited: bool,
    /// When the last such batch left. Those that leave with it have waited, too.
    freed_at: Option<Time>,
    state: State,
    /// Whether shards did not help in the last trial.
    has_failed: bool,
    /// Whether the nodes are on one LAN.
    pub near: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Whole,
    /// The number counts the batches that waited, less those that did not.
    TryWhole(Trial, i64),
    /// The leader sends shards, and lets its window and those of TCP grow until this time. The number is
    /// the rate with whole bodies. Bytes per second.
    OpenWindow(Time, u64),
    TryShards(Trial, u64),
    /// The time is when they last helped.
    Shards(Trial, u64, Time),
    Rest {
        until: Time,
    },
}

#[derive(Clone, Copy, Debug)]
struct Trial {
    begun: Time,
    span: Duration,
    /// Whether long batches have lengthened it.
    is_long: bool,
    /// What was acknowledged when it began. Bytes.
    acknowledged: u64,
}

impl ShardBenefit {
    /// Batches wait for room on the links.
    pub fn on_wait(&mut self, links: &CongestionWindow, now: Time) {
        self.has_waited = true;
        if self.are_full(now, FULL_FOR) || links.queues() {
            self.full_at = Some(now);
        }
    }

    /// Whether batches waited on full links in this time.
    fn are_full(&self, now: Time, span: Duration) -> bool {
        self.full_at.is_some_and(|at| now < at + span)
    }

    /// Whether to send a new proposal in shards. They take longer, so the window of the links grows.
    pub fn choose(&mut self, links: &mut CongestionWindow, now: Time) -> bool {
        let before = self.whole_rate();
        let full = self.are_full(now, FULL_FOR);
        if std::mem::take(&mut self.has_waited) {
            self.freed_at = Some(now);
        }
        if let State::TryWhole(_, waits) = &mut self.state {
            // Grants keep the leader's own queue short. The batches then wait on the links.
            let has_waited = self.freed_at == Some(now) || !self.near && links.queues();
            *waits += if has_waited { 1 } else { -1 };
        }
        self.state = match self.state {
            State::Rest { until } if now < until => return false,
            State::Shards(trial, whole, helped_at) if trial.is_over(now) => {
                let helps = self.helps(trial, whole, links, now) == Some(true);
                if helps || now < helped_at + FULL_FOR {
                    let helped_at = if helps { now } else { helped_at };
                    State::Shards(Trial::new(links, now), whole, helped_at)
                } else {
                    State::Whole
                }
            }
            _ if !full && before.is_none() => State::Whole,
            State::Whole | State::Rest { .. } => State::TryWhole(Trial::new(links, now), 0),
            State::TryWhole(trial, _) if !trial.is_over(now) => self.state,
            State::TryWhole(_, ..0) => {
                self.full_at = None;
                State::Whole
            }
            State::TryWhole(trial, _) => {
                // The trial may have begun while the window still opened, or outlasted a burst. The highest
                // rate of long batches is far too high.
                let least = if trial.is_long && !self.near {
                    links.rate() / 4
                } else {
                    links.rate() / 8 * 7
                };
                let steady = |rate: &u64| !self.near || *rate >= least;
                match trial.rate(links, now).filter(steady) {
                    Some(rate) => {
                        State::OpenWindow(now + trial.span * OPEN_TRIALS, rate.max(least))
                    }
                    None => State::TryWhole(Trial::new(links, now), 0),
                }
            }
            State::OpenWindow(until, whole) if now >= until => {
                State::TryShards(Trial::new(links, now), whole)
            }
            State::TryShards(trial, whole) if trial.is_over(now) => {
                let (helps, had_failed) = (self.helps(trial, whole, links, now), self.has_failed);
                let is_loaded = self.near || self.are_full(now, trial.span / 4) || links.queues();
                self.has_failed = helps.map_or(had_failed, |helps| !helps && is_loaded);
                match helps {
                    Some(true) => State::Shards(Trial::new(links, now), whole, now),
                    Some(false) if full && is_loaded && (had_failed || self.near) => {
                        State::Rest { until: now + REST }
                    }
                    Some(false) => State::Whole,
                    None => State::TryShards(Trial::new(links, now), whole),
                }
            }
            state => state,
        };
        match (before, self.whole_rate()) {
            (None, Some(whole)) => {
                links.lengthen();
                links.expect_rate(whole.saturating_mul(GAIN_EXPECTED));
            }
            (Some(whole), None) => {
                links.shorten();
                // A window for shards would hold seconds of whole bodies.
                links.expect_rate(whole);
            }
            _ => {}
        }
        self.whole_rate().is_some()
    }

    /// Whether shards helped in a trial. None if it says nothing.
    fn helps(&self, trial: Trial, whole: u64, links: &CongestionWindow, now: Time) -> Option<bool> {
        let rate = trial.rate(links, now)?;
        let waits = self.are_full(now, trial.span / 4);
        Some(rate / 6 >= whole / 5 || !waits && rate / 4 >= whole / 5)
    }

    /// What whole bodies carried, while the leader sends shards. Bytes per second.
    fn whole_rate(&self) -> Option<u64> {
        match self.state {
            State::OpenWindow(_, rate) | State::TryShards(_, rate) | State::Shards(_, rate, _) => {
                Some(rate)
            }
            State::Whole | State::TryWhole(..) | State::Rest { .. } => None,
        }
    }

    #[cfg(test)]
    pub fn fill_links(&mut self, now: Time) {
        (self.full_at, self.state) = (Some(now), State::OpenWindow(now + REST, 0));
    }

    /// Another node leads.
    pub fn step_down(&mut self) {
        (self.full_at, self.state) = (None, State::Whole);
    }
}

impl Trial {
    fn new(links: &CongestionWindow, now: Time) -> Trial {
        let rounds = (links.round_trip() * TRIAL_ROUNDS).max(TRIAL_MIN);
        let batches = links
            .longest_takes()
            .saturating_mul(TRIAL_BATCHES)
            .min(LONG_TRIAL_MAX);
        let is_long = batches > rounds && links.is_near != Some(true);
        Trial {
            begun: now,
            span: if is_long { batches } else { rounds },
            is_long,
            acknowledged: links.acknowledged(),
        }
    }

    fn is_over(self, now: Time) -> bool {
        now >= self.begun + self.span
    }

    /// How much was acknowledged since then, in bytes per second. None if there was nothing to send for
    /// a while.
    fn rate(self, links: &CongestionWindow, now: Time) -> Option<u64> {
        let took = now.since(self.begun);
        let bytes = u128::from(links.acknowledged() - self.acknowledged);
        let rate = bytes * 1_000_000_000 / took.as_nanos();
        (took < self.span * 2).then(|| u64::try_from(rate).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const BATCH: usize = 10_000;

    /// For 100 s, batches wait for room. One is acknowledged each millisecond, or `with_shards`
    /// of the time if they are sent in shards. Returns for how many seconds shards were sent.
    fn seconds_of_shards(with_shards: impl Fn(u64) -> u64) -> u64 {
        ms_of_shards_if(|_| true, 1, with_shards) / 1000
    }

    /// Among distant nodes, whose links always have a queue.
    fn ms_of_shards_if(
        waits: impl Fn(u64) -> bool,
        together: u32,
        with_shards: impl Fn(u64) -> u64,
    ) -> u64 {
        ms_of_shards(
            ShardBenefit::default(),
            |_| true,
            waits,
            together,
            with_shards,
        )
    }

    /// `together`: how many batches leave at once.
    fn ms_of_shards(
        mut benefit: ShardBenefit,
        queues: impl Fn(u64) -> bool,
        waits: impl Fn(u64) -> bool,
        together: u32,
        with_shards: impl Fn(u64) -> u64,
    ) -> u64 {
        let mut links = CongestionWindow::new(1 << 10, Duration::from_millis(5));
        let (mut sent, mut acknowledged, mut shards) = (0, 0, 0);
        for ms in 0..100_000 {
            let now = Time(ms * MS);
            let sends = (0..together).fold(false, |_, _| benefit.choose(&mut links, now));
            shards += u64::from(sends);
            for _ in 0..if sends { with_shards(ms) } else { 1 } {
                sent += 1;
                links.on_sent(sent, BATCH, true, now);
            }
            // The first batch travels alone, and others wait for those before them.
            let in_flight = if ms < 5 || !queues(ms) { 1 } else { 40 };
            acknowledged = (sent.saturating_sub(in_flight)).max(acknowledged);
            links.on_acknowledged_up_to(acknowledged, now);
            if waits(ms) {
                benefit.on_wait(&links, now);
            }
        }
        shards
    }

    #[test]
    fn shards_are_sent_only_if_they_help() {
        assert!(seconds_of_shards(|_| 4) > 95);
        assert!(seconds_of_shards(|_| 1) < 5);
    }

    #[test]
    fn short_stalls_begin_no_shards() {
        let stalls = |ms| ms % 3000 < 80;
        let near = ShardBenefit {
            near: true,
            ..ShardBenefit::default()
        };
        assert_eq!(ms_of_shards(near, |_| true, stalls, 1, |_| 1), 0);
        let distant = ShardBenefit::default();
        assert_eq!(ms_of_shards(distant, stalls, stalls, 1, |_| 1), 0);
    }

    #[test]
    fn a_queue_on_distant_links_begins_shards_although_grants_keep_batches_from_waiting() {
        assert!(ms_of_shards_if(|ms| ms % 1000 == 500, 1, |_| 4) > 95_000);
    }

    #[test]
    fn a_trial_lasts_for_several_long_batches() {
        let span = |bytes| {
            let mut links = CongestionWindow::new(1 << 10, Duration::from_millis(5));
            links.expect_rate(2_000_000);
            links.on_sent(1, bytes, true, Time(0));
            Trial::new(&links, Time(0)).span.as_millis()
        };
        assert_eq!([10_000, 100_000, 1_000_000].map(span), [200, 600, 1000]);
    }

    #[test]
    fn links_are_full_if_one_acknowledgement_frees_several_batches() {
        assert!(ms_of_shards_if(|_| true, 3, |_| 4) > 95_000);
    }

    #[test]
    fn a_trial_without_a_batch_that_waited_begins_no_shards() {
        let mut links = CongestionWindow::new(1 << 10, Duration::from_millis(5));
        let mut benefit = ShardBenefit {
            full_at: Some(Time(0)),
            ..ShardBenefit::default()
        };
        assert!(!benefit.choose(&mut links, Time(0)));
        assert!(!benefit.choose(&mut links, Time(0) + TRIAL_MIN));
    }

    #[test]
    fn a_lull_in_the_first_trial_costs_no_minute() {
        assert!(seconds_of_shards(|ms| if ms < 1500 { 1 } else { 4 }) > 90);
    }

    #[test]
    fn bursts_that_end_during_their_trials_cost_no_minute() {
        let rests = |ends: bool| {
            let mut links = CongestionWindow::new(1 << 10, Duration::from_millis(5));
            let mut benefit = ShardBenefit::default();
            for begun in [Time(0), Time(5000 * MS)] {
                let over = begun + TRIAL_MIN;
                benefit.state = State::TryShards(Trial::new(&links, begun), 1_000_000);
                benefit.full_at = Some(if ends { begun } else { over });
                assert!(!benefit.choose(&mut links, over));
            }
            matches!(benefit.state, State::Rest { .. })
        };
        assert_eq!([rests(true), rests(false)], [false, true]);
    }
}
