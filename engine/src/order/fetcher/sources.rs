//! What a fetcher knows of its sources, and which of them it asks.
//!
//! It uses the leader only while all others are suspended, and a suspended source only if no other
//! one is left. A suspension lasts for a number of round trips, which bounds what a relapse costs.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::order::links::{PAUSE, Timeout};
use crate::order::subscription::View;
use crate::quorum::FaultModel;
use crate::types::{NodeId, NodeSet, Time};

const SUSPENDED_ROUND_TRIPS: u32 = 32;
/// No source is excused for a longer round trip. It is also assumed until f+1 sources have answered.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// The questions that a new source gets at once.
const FIRST_QUOTA: usize = 4;

/// How long a source may take for what another one does in this time.
pub(super) fn tolerated(time: Duration) -> Duration {
    time * 3 / 2 + PAUSE
}

/// The time for `bytes`, if `sent` bytes take this long. Fewer bytes take no less.
pub(super) fn stretched(time: Duration, sent: usize, bytes: usize) -> Duration {
    let sixteenths = u16::try_from(16 * bytes / sent.max(1)).unwrap_or(u16::MAX);
    time * u32::from(sixteenths.max(16)) / 16
}

#[derive(Debug)]
pub(super) struct Sources {
    known: BTreeMap<NodeId, Source>,
    nodes: NodeSet,
    leader: Option<NodeId>,
    quorum: usize,
    may_lie: bool,
    pub now: Time,
    turn: usize,
    /// To be suspended in the next step.
    pub avoided: NodeSet,
}

#[derive(Clone, Copy, Debug)]
struct Source {
    /// Its shortest time for any answer.
    round_trip: Option<Duration>,
    /// Whether one of these answers had the link to itself.
    was_unqueued: bool,
    /// Its time for the last piece, and the length of that.
    latest: Option<(Duration, usize)>,
    /// How many questions it may have in flight.
    quota: usize,
    suspended_until: Time,
    timeout: Timeout,
}

impl Default for Source {
    fn default() -> Source {
        Source {
            round_trip: None,
            latest: None,
            was_unqueued: false,
            quota: FIRST_QUOTA,
            suspended_until: Time(0),
            timeout: Timeout::default(),
        }
    }
}

impl Sources {
    pub fn new(turn: usize) -> Sources {
        Sources {
            known: BTreeMap::new(),
            nodes: NodeSet::EMPTY,
            leader: None,
            quorum: 1,
            may_lie: true,
            now: Time(0),
            turn,
            avoided: NodeSet::EMPTY,
        }
    }

    /// Begins a step.
    pub fn enter(&mut self, nodes: NodeSet, (epoch, leader): &View, now: Time) {
        (self.nodes, self.leader) = (nodes, Some(*leader));
        self.may_lie = epoch.model() != FaultModel::Crash;
        // Among too few sources, the last one of a quorum may be the liar.
        let correct = nodes.len().saturating_sub(epoch.f());
        (self.quorum, self.now) = (correct.clamp(1, epoch.f() + 1), now);
        for node in std::mem::replace(&mut self.avoided, NodeSet::EMPTY).iter() {
            self.suspend(node);
        }
    }

    /// The round trip to the nearest f+1 sources. Liars cannot bring it below that of a correct one.
    pub fn round_trip(&self) -> Option<Duration> {
        let mut times = Vec::from_iter(self.nodes.iter().filter_map(|it| self.get(it).round_trip));
        times.sort_unstable();
        times.get(self.quorum - 1).copied()
    }

    /// No answer is late that is about this quick.
    pub fn excused(&self) -> Duration {
        // Without liars, the pieces of one source show the pace, and a silent one need not answer first.
        let paced = || self.quickest_piece().filter(|_| !self.may_lie);
        self.round_trip()
            .or_else(paced)
            .unwrap_or(ROUND_TRIP_MAX)
            .min(ROUND_TRIP_MAX)
    }

    /// What an answer of this source should take without a queue.
    pub fn unqueued(&self, node: NodeId) -> Duration {
        let source = self.get(node);
        let own = source.round_trip.unwrap_or_default();
        match self.round_trip() {
            Some(nearest) if !source.was_unqueued => nearest,
            nearest => own.max(nearest.unwrap_or(ROUND_TRIP_MAX)),
        }
    }

    /// What this source is expected to take for `bytes`. Zero if nothing is measured.
    pub fn expected(&self, node: NodeId, bytes: usize) -> Duration {
        let source = self.get(node);
        let least = self
            .round_trip()
            .map(|_| self.excused())
            .unwrap_or_default();
        let scaled = source.latest.map(|(took, sent)| {
            // A much shorter piece says little about the rate.
            least + stretched(took.saturating_sub(least), sent, bytes.min(4 * sent))
        });
        scaled.or(source.round_trip).unwrap_or_default().max(least)
    }

    /// Sources get questions in inverse proportion to this. It is capped, so that one which was slow once
    /// gets another try as soon as the others are slow.
    pub fn cost(&self, node: NodeId) -> Duration {
        self.expected(node, 0).min(tolerated(self.excused())) + Duration::from_millis(1)
    }

    pub fn quota(&self, node: NodeId) -> usize {
        self.get(node).quota
    }

    pub fn timeout(&self, node: NodeId) -> Timeout {
        self.get(node).timeout
    }

    /// The best of the sources that are not `excluded`. Each piece begins at another one.
    pub fn preferred(&self, excluded: NodeSet) -> Vec<NodeId> {
        let rank = |node: NodeId| {
            let until = self.get(node).suspended_until.max(self.now);
            (until, Some(node) == self.leader)
        };
        let nodes = self.nodes.minus(excluded);
        let best = nodes.iter().map(rank).min();
        let mut preferred = Vec::from_iter(nodes.iter().filter(|node| Some(rank(*node)) == best));
        let by = self.turn % preferred.len().max(1);
        preferred.rotate_left(by);
        preferred.sort_by_key(|node| self.get(*node).round_trip.is_none());
        preferred
    }

    /// `is_unqueued`: the answer had the link to itself, so it replaces earlier measurements.
    pub fn on_round_trip(&mut self, node: NodeId, took: Duration, is_unqueued: bool) {
        let source = self.known.entry(node).or_default();
        source.was_unqueued |= is_unqueued;
        let earlier = source.round_trip.filter(|_| !is_unqueued);
        source.round_trip = Some(earlier.map_or(took, |least| least.min(took)));
    }

    pub fn on_piece(&mut self, node: NodeId, took: Duration, bytes: usize, quota_max: usize) {
        let source = self.known.entry(node).or_default();
        (source.latest, source.quota) = (Some((took, bytes)), quota_max.min(source.quota + 2));
        source.timeout.on_answer(took);
        self.turn = self.turn.wrapping_add(1);
    }

    pub fn on_expiry(&mut self, node: NodeId) {
        self.known.entry(node).or_default().timeout.on_expiry();
    }

    pub fn suspend(&mut self, node: NodeId) {
        let round = self
            .quickest_piece()
            .unwrap_or_default()
            .max(self.excused())
            + PAUSE;
        // Among suspended sources, the one that failed last comes last.
        let others = self.known.values().map(|source| source.suspended_until);
        let until = others.fold(self.now + round * SUSPENDED_ROUND_TRIPS, Time::max);
        let source = self.known.entry(node).or_default();
        (source.suspended_until, source.quota) = (until + Duration::from_nanos(1), 1);
    }

    fn quickest_piece(&self) -> Option<Duration> {
        self.known
            .values()
            .filter_map(|source| Some(source.latest?.0))
            .min()
    }

    fn get(&self, node: NodeId) -> Source {
        self.known.get(&node).copied().unwrap_or_default()
    }
}
