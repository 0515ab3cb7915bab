//! What each node chooses for itself.

use std::time::Duration;

/// [`Tuning::read_lease`], where the cluster file switches it on. Every leader change may wait for as long,
/// so it is shorter than any time-out.
pub const READ_LEASE: Duration = Duration::from_millis(125);

/// The settings that each node may choose for itself. Protocol.md section 5.8 lists the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// T0: the unit of time-outs and retransmissions. If it is measured, this is its first value.
    /// How often a node sends its status, and what it does for a peer, follow this value alone.
    pub t0: Duration,
    /// T0 follows measured round trips, within [`Tuning::t0_bounds`].
    pub measures_t0: bool,
    /// The most decrees that the leader proposes before f+1 learners acknowledge the first of them.
    pub in_flight_max: u64,
    /// A leader whose links are full sends shards of bodies. False: always the whole bodies, for
    /// comparison.
    pub sends_shards: bool,
    /// The most bundles that wait at the leader. It answers `Busy` to further ones.
    pub waiting_bundles_max: usize,
    /// The most bytes of bundles that wait at the leader.
    pub waiting_bytes_max: usize,
    /// Mode `lean`: the node executes decrees before they are decided
    /// ([`crate::protocol::ordering::tentative`]). Its host must be able to undo that.
    pub tentative: bool,
    /// The state is in another process, which makes snapshots in its own time. The results of each
    /// decree cover that state.
    pub snapshots_may_differ: bool,
    /// Mode `crash`: how long a leader may answer reads of the newest state alone
    /// ([`crate::protocol::reads`]). All nodes need the same value. None: it never does.
    pub read_lease: Option<Duration>,
    /// The most decrees that a learner keeps for other learners.
    pub log_decrees_max: usize,
    /// The most body bytes that a learner keeps for other learners.
    pub log_bytes_max: usize,
}

impl Tuning {
    /// The shortest and the longest T0 that a node with this tuning may have.
    pub fn t0_bounds(&self) -> (Duration, Duration) {
        let measured = (self.t0 / 2, self.t0 * 4);
        if self.measures_t0 {
            measured
        } else {
            (self.t0, self.t0)
        }
    }
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            t0: Duration::from_millis(500),
            measures_t0: true,
            in_flight_max: 16,
            sends_shards: true,
            waiting_bundles_max: 16_384,
            waiting_bytes_max: 64 << 20,
            tentative: false,
            snapshots_may_differ: false,
            read_lease: None,
            log_decrees_max: 1 << 20,
            log_bytes_max: 64 << 20,
        }
    }
}

/// The part of a [`Tuning`] that can change while the node runs. Its fields have the same meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[allow(missing_docs, reason = "see `Tuning`")]
pub struct LeaderLimits {
    pub in_flight_max: u64,
    pub waiting_bundles_max: usize,
    pub waiting_bytes_max: usize,
}

impl Tuning {
    pub(crate) fn set(&mut self, limits: LeaderLimits) {
        self.in_flight_max = limits.in_flight_max;
        self.waiting_bundles_max = limits.waiting_bundles_max;
        self.waiting_bytes_max = limits.waiting_bytes_max;
    }
}
