//! The one scheduler for the bodies that a learner lacks (protocol.md section 5.3).
//!
//! It knows all open requests, whatever made the bodies go missing. So it can keep them within what
//! the learner's link carries. The windows of its sources follow the length of recent bodies.

use std::time::Duration;

use crate::machine::Retransmission;
use crate::message::Message;
use crate::protocol::state_transfer::sources::{Allowance, Sources};
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, NodeSet, Time, Value};

/// The least that the windows of all other learners hold together, because they share one link.
const WINDOWS_BYTES_MIN: usize = 384 << 10;
/// The most that the window of one source holds: half of the send buffer of a link.
const WINDOW_BYTES_MAX: usize = 8 << 20;

/// The most requests that a server gets at once. Its queue for the journal holds twice as many.
const BURST_MAX: usize = 128;

/// A distant learner spreads its requests over this many bursts in each round trip.
pub(super) const BURSTS: u32 = 8;

/// From this round trip on, a learner is distant.
const DISTANT: Duration = Duration::from_millis(10);

/// After so long without a missing body, the load and the links may be different. In T0.
const FORGETS_AFTER_T0: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct BodySources {
    pub sources: Sources,
    /// The round trip to a quorum. Zero if it is not measured yet.
    pub round_trip: Duration,
    /// The length of recent bodies. None before the first one.
    body_bytes: Option<usize>,
    /// The length of the longest one.
    longest: usize,
    /// When a body was last missing.
    needed_at: Time,
}

impl BodySources {
    pub fn is_distant(&self) -> bool {
        self.round_trip >= DISTANT
    }

    pub fn timeout(&self, t0: Duration) -> Duration {
        (t0 / 4).max(self.round_trip * 2)
    }

    /// A missing body of this length came, and has the right digest.
    pub fn on_body(&mut self, bytes: usize) {
        let before = self.body_bytes.unwrap_or(bytes);
        self.body_bytes = Some((before * 7 + bytes).div_ceil(8).max(bytes / 2).max(1));
        self.longest = self.longest.max(bytes);
    }

    /// A node has answered with a body of this length, perhaps after another one had.
    pub fn on_answer(
        &mut self,
        from: NodeId,
        decree: Decree,
        bytes: usize,
        is_good: bool,
        now: Time,
    ) {
        // Nobody checks a body that is held already.
        let length = bytes.min(self.longest) as u64;
        if self.sources.on_answer(from, decree.0, length, now) && !is_good {
            self.sources.on_wrong(from, now);
        }
    }

    /// How many bodies like the recent ones have this length together. At least one.
    pub fn count_in(&self, bytes: usize) -> usize {
        self.body_bytes.map_or(1, |each| (bytes / each).max(1))
    }

    /// `missing` is ascending. `holders` names the nodes that probably have a body. All other nodes
    /// are its last sources.
    pub fn fetch(
        &mut self,
        missing: &[(Decree, Value)],
        holders: impl Fn(Decree, Value) -> NodeSet,
        turn: &mut Turn<'_>,
    ) {
        let (member, now) = (turn.member, turn.now);
        if missing.is_empty() {
            return self.sources.rest();
        }
        if now.since(self.needed_at) >= member.t0() * FORGETS_AFTER_T0 {
            self.sources = Sources::default();
            self.body_bytes = None;
            self.longest = 0;
        }
        self.needed_at = now;
        let pieces = missing
            .iter()
            .map(|(decree, value)| (decree.0, holders(*decree, *value)));
        let allowance = self.allowance(turn);
        for request in self
            .sources
            .assign(pieces, member.others(), &allowance, now)
        {
            let place = missing.partition_point(|(decree, _)| decree.0 < request.piece);
            let (decree, value) = missing[place];
            turn.send_to(request.node, &Message::Fetch { decree, value });
            if request.is_repeat {
                turn.retransmitted(Retransmission::Fetch);
            }
        }
        turn.ping(self.sources.take_pings());
    }

    fn allowance(&self, turn: &Turn<'_>) -> Allowance {
        let bursts = if self.is_distant() {
            BURSTS as usize
        } else {
            2
        };
        let others = turn.member.learners().len().max(2) - 1;
        let least = self.count_in(WINDOWS_BYTES_MIN / others).min(2 * BURST_MAX);
        Allowance {
            window: least..=self.count_in(WINDOW_BYTES_MAX).min(bursts * BURST_MAX),
            rate: self
                .is_distant()
                .then(|| (BURST_MAX, self.round_trip / BURSTS)),
            timeout: self.timeout(turn.member.t0()),
            first_patience: Duration::ZERO,
            longest: self.longest as u64,
        }
    }
}
