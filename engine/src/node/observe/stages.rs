//! Measures how long each stage of a request's way through the node takes.
//!
//! ```text
//!  receive ─► check ─► batch ─► sync ─► quorum ─► execute ─► reply
//! ```
//!
//! | stage | begins | ends | clock | measured |
//! |---|---|---|---|---|
//! | receive | the turn begins | its packets are opened; handling does not count | real | one turn in [`SAMPLE_EVERY`] |
//! | check | a Submit or Propose is decoded | the bundle waits at the leader, or the vote is queued | real | in the same turns |
//! | batch | the oldest bundle of a batch arrives at the leader | the leader proposes the batch | turn | every decree |
//! | quorum | the node makes or receives a proposal | it has enough votes | turn | every decree |
//! | sync | the journal starts to write a group of records | the group is durable | real | every group |
//! | execute | the state machine gets a batch | its replies are ready | real | every decree |
//! | reply | the replies are ready | they are queued on the clients' links | real | every decree |
//!
//! The node reads the turn's clock once per turn, so a stage within one turn takes zero on it. It
//! reads the real clock per decree and in sampled turns only. That costs about 0.1 µs per decree
//! and 50 ns per message of a sampled turn.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::status::StageStatus;
use crate::types::{Decree, Time};

/// Prime, so that it does not fall into step with a pattern in the turns.
const SAMPLE_EVERY: u32 = 61;
/// From a microsecond to 17 seconds, and one for the rest.
const BUCKETS: usize = 26;
/// Longer times count as this one.
const NANOS_MAX: u64 = 60_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Receive,
    Check,
    Batch,
    Quorum,
    Execute,
    Reply,
}

const NAMES: [&str; 6] = ["receive", "check", "batch", "quorum", "execute", "reply"];

#[derive(Debug)]
pub(crate) struct Stages {
    histograms: [Histogram<u64>; NAMES.len()],
    /// When the node first saw the proposal of each open decree, by decree modulo the window.
    proposed: Vec<(Decree, Time)>,
    turns: u32,
    /// The time that messages of a sampled turn took so far. `None` in other turns.
    handled: Option<Duration>,
}

impl Stages {
    pub fn new(window: u64) -> Stages {
        let window = usize::try_from(window).expect("a window fits into memory");
        let histogram =
            || Histogram::new_with_bounds(1, NANOS_MAX, 2).expect("bounds of a histogram");
        Stages {
            histograms: std::array::from_fn(|_| histogram()),
            proposed: vec![(Decree::NONE, Time(0)); window],
            turns: 0,
            handled: None,
        }
    }

    pub fn record(&mut self, stage: Stage, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.histograms[stage as usize].saturating_record(nanos);
    }

    /// Whether the host measures the messages of this turn.
    pub fn is_sampling(&self) -> bool {
        self.handled.is_some()
    }

    pub fn handled(&mut self, took: Duration, carries_requests: bool) {
        if let Some(handled) = &mut self.handled {
            *handled += took;
            if carries_requests {
                self.record(Stage::Check, took);
            }
        }
    }

    /// Ends the messages of a turn. `since` is the time since the turn began.
    pub fn turn(&mut self, since: impl FnOnce() -> Duration) {
        if let Some(handled) = self.handled.take()
            && !handled.is_zero()
        {
            self.record(Stage::Receive, since().saturating_sub(handled));
        }
        self.turns = self.turns.wrapping_add(1);
        if self.turns.is_multiple_of(SAMPLE_EVERY) {
            self.handled = Some(Duration::ZERO);
        }
    }

    /// The node made the proposal for a decree, or voted for it.
    pub fn proposed(&mut self, decree: Decree, now: Time) {
        let slot = self.slot(decree);
        if slot.0 != decree {
            *slot = (decree, now);
        }
    }

    /// Votes decided a decree. Returns how long that took, if the node has seen the proposal.
    pub fn learned(&mut self, decree: Decree, now: Time) -> Option<Duration> {
        let (proposed, at) = *self.slot(decree);
        let took = (proposed == decree).then(|| now.since(at))?;
        self.record(Stage::Quorum, took);
        Some(took)
    }

    /// The summaries by name, for status. The journal measures its `syncs` itself.
    pub fn summaries(&self, syncs: Option<&Histogram<u64>>) -> BTreeMap<String, StageStatus> {
        let summaries = NAMES.iter().zip(&self.histograms);
        summaries
            .chain(syncs.map(|syncs| (&"sync", syncs)))
            .filter(|(_, histogram)| !histogram.is_empty())
            .map(|(name, histogram)| ((*name).to_owned(), summary(histogram)))
            .collect()
    }

    fn slot(&mut self, decree: Decree) -> &mut (Decree, Time) {
        let window = self.proposed.len() as u64;
        let place = usize::try_from(decree.0 % window).expect("below the window");
        &mut self.proposed[place]
    }
}

fn summary(histogram: &Histogram<u64>) -> StageStatus {
    let (mut buckets, mut sum_ns) = (vec![0; BUCKETS], 0_u64);
    for times in histogram.iter_recorded() {
        let (nanos, count) = (times.value_iterated_to(), times.count_at_value());
        let bucket = nanos.div_ceil(1000).next_power_of_two().ilog2() as usize;
        buckets[bucket.min(BUCKETS - 1)] += count;
        sum_ns = sum_ns.saturating_add(nanos.saturating_mul(count));
    }
    StageStatus {
        count: histogram.len(),
        p50_ns: histogram.value_at_quantile(0.5),
        p99_ns: histogram.value_at_quantile(0.99),
        p999_ns: histogram.value_at_quantile(0.999),
        max_ns: histogram.max(),
        sum_ns,
        buckets,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quorum_stage_begins_when_the_proposal_is_first_seen() {
        let mut stages = Stages::new(8);
        stages.proposed(Decree(3), Time(1_000));
        stages.proposed(Decree(3), Time(5_000));
        stages.learned(Decree(3), Time(9_000));
        stages.learned(Decree(11), Time(9_000));
        let summary = &stages.summaries(None)["quorum"];
        assert_eq!(summary.count, 1, "decree 11 was never seen proposed");
        assert!((7_900..=8_100).contains(&summary.p50_ns), "{summary:?}");
    }

    #[test]
    fn the_receive_stage_excludes_the_handling_of_messages() {
        let mut stages = Stages::new(8);
        for _ in 0..SAMPLE_EVERY {
            assert!(!stages.is_sampling());
            stages.handled(Duration::from_micros(1), true);
            stages.turn(|| unreachable!("this turn is no sample"));
        }
        assert!(stages.is_sampling());
        stages.handled(Duration::from_micros(30), true);
        stages.handled(Duration::from_micros(10), false);
        stages.turn(|| Duration::from_micros(100));
        let summaries = stages.summaries(None);
        let near = |name: &str, micros: u64| {
            let p50 = summaries[name].p50_ns;
            assert!(p50.abs_diff(micros * 1_000) < micros * 20, "{name}: {p50}");
        };
        near("receive", 60);
        near("check", 30);
        assert_eq!(summaries["check"].buckets[4..7], [0, 1, 0], "16 to 32 µs");
        assert_eq!(summaries["check"].count, 1);
    }
}
