//! Fetches many bodies from all other learners. Their windows follow the length of recent bodies.

use std::time::Duration;

use crate::message::Message;
use crate::protocol::state_transfer::sources::{Allowance, Sources};
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeSet, Value};

/// The bounds of the window of one source. The upper one is half of the send buffer of a link.
const WINDOW_BYTES_MIN: usize = 256 << 10;
const WINDOW_BYTES_MAX: usize = 8 << 20;

/// The most requests that a server gets at once. Its queue for the journal holds twice as many.
const BURST_MAX: usize = 128;

/// A distant learner spreads its requests over this many bursts in each round trip.
pub(super) const BURSTS: u32 = 8;

/// From this round trip on, a learner is distant.
const DISTANT: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct BodySources {
    pub sources: Sources,
    /// The round trip to a quorum. Zero if it is not measured yet.
    pub round_trip: Duration,
    /// The length of recent bodies.
    body_bytes: usize,
}

impl BodySources {
    pub fn new() -> BodySources {
        BodySources {
            sources: Sources::default(),
            round_trip: Duration::ZERO,
            body_bytes: WINDOW_BYTES_MIN / BURST_MAX,
        }
    }

    pub fn is_distant(&self) -> bool {
        self.round_trip >= DISTANT
    }

    pub fn timeout(&self, t0: Duration) -> Duration {
        (t0 / 4).max(self.round_trip * 2)
    }

    /// A missing body of this length came, and has the right digest.
    pub fn on_body(&mut self, bytes: usize) {
        self.body_bytes = (self.body_bytes * 7 + bytes).div_ceil(8).max(bytes / 2);
    }

    /// How many bodies like the recent ones have this length together. At least one.
    pub fn count_in(&self, bytes: usize) -> usize {
        (bytes / self.body_bytes).max(1)
    }

    /// `missing` is ascending.
    pub fn fetch(&mut self, missing: &[(Decree, Value)], turn: &mut Turn<'_>) {
        let bursts = if self.is_distant() {
            BURSTS as usize
        } else {
            2
        };
        let least = self.count_in(WINDOW_BYTES_MIN).min(2 * BURST_MAX);
        let allowance = Allowance {
            window: least..=self.count_in(WINDOW_BYTES_MAX).min(bursts * BURST_MAX),
            rate: self
                .is_distant()
                .then(|| (BURST_MAX, self.round_trip / BURSTS)),
            timeout: self.timeout(turn.member.t0()),
        };
        let others = turn.member.learners().minus(NodeSet::one(turn.member.me));
        let pieces = missing.iter().map(|(decree, _)| decree.0);
        for (node, piece) in self.sources.assign(pieces, others, &allowance, turn.now) {
            let (decree, value) = missing[missing.partition_point(|(decree, _)| decree.0 < piece)];
            turn.send_to(node, &Message::Fetch { decree, value });
        }
    }
}
