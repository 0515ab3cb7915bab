//! What the clients of a scenario do.

use std::time::Duration;

use super::{OPERATIONS_MIN, Scenario};
use crate::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientLoad {
    pub count: usize,
    pub sessions: usize,
    /// Calls in flight per session, at most 64.
    pub pipeline: usize,
    /// The pause before the first retry.
    pub retry: Duration,
    /// The longest pause between retries.
    pub retry_max: Duration,
    /// After this time a call ends as unknown.
    pub deadline: Duration,
    /// The longest pause after each answer. Nanoseconds; drawn evenly from 0.
    pub rest_max_ns: u64,
    /// Of 1000 operations this many put a value instead of incrementing a counter.
    pub put_per_mille: u64,
    /// With 1000 calls, clients make this many reads that are not ordered.
    pub read_per_mille: u64,
    /// Whether they ask the leader for the newest state, because it has a lease.
    pub read_lease: bool,
    /// Clients come and go, and all links of one are up after this time. By default they are there
    /// from the start.
    pub late_max: Option<Duration>,
    pub gullible: Gullible,
    pub mix: ClientMix,
}

/// What clients do besides counting. By default nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientMix {
    /// The clients from the first place to the second one are processes with the identity of the first.
    pub shared: (usize, usize),
    pub old: OldRelease,
    /// Of 1000 calls and reads, this many are of [`crate::workload::store`].
    pub store_per_mille: u64,
    /// The longest time to live of keys and leases.
    pub ttl_ms_max: u32,
    /// Whether client 0 once puts more keys with one deadline than a decree removes.
    pub floods: bool,
    /// The place of a client that the admin revokes, and after how many committed operations.
    pub revoked: Option<(usize, u64)>,
}

/// Who handles reads as release 0.1 does. The other side alone must then keep the processes of an identity apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OldRelease {
    #[default]
    Nobody,
    /// Each run counts its reads from 1.
    Clients,
    /// They answer on all links of an identity.
    Nodes,
    /// Nothing keeps the processes apart. No seed draws this.
    Both,
}

impl OldRelease {
    pub fn has_clients(self) -> bool {
        matches!(self, OldRelease::Clients | OldRelease::Both)
    }

    pub fn has_nodes(self) -> bool {
        matches!(self, OldRelease::Nodes | OldRelease::Both)
    }
}

impl ClientMix {
    /// The place whose identity the client at `place` has.
    pub fn identity_of(&self, place: usize) -> usize {
        let (first, last) = self.shared;
        if (first..=last).contains(&place) {
            first
        } else {
            place
        }
    }
}

impl Scenario {
    /// Draws the [`ClientMix`]. It concerns only clients that do not lie.
    pub fn mix_clients(&mut self, seed: u64) {
        let random = &mut Random::fork(seed, "client mix");
        let places = 0..self.clients.count;
        let honest = places
            .take_while(|place| self.strategy_of(*place).is_none())
            .count();
        let mut mix = ClientMix {
            old: *random.pick(&[OldRelease::Nobody, OldRelease::Clients, OldRelease::Nodes]),
            // A world with the default mix would have no operator, and nobody would judge its copies.
            ttl_ms_max: 1,
            ..ClientMix::default()
        };
        if honest >= 2 && random.chance(400) {
            let first = random.count(0, 1.min(honest - 2));
            let others = random.count(1, 3.min(honest - 1 - first));
            mix.shared = (first, first + others);
            // Visits leave each identity hardly more sessions than its processes use.
            let processes = u32::try_from(1 + others).expect("few clients");
            let limits = &mut self.limits;
            let own = limits.sessions_per_client_max.saturating_mul(processes);
            limits.sessions_per_client_max = own
                .min(limits.sessions_max)
                .max(limits.sessions_per_client_max);
        }
        if random.chance(400) {
            let ttl = random.times(self.tuning.t0, 1, 8).as_millis();
            mix.store_per_mille = *random.pick(&[200, 500]);
            mix.ttl_ms_max = u32::try_from(ttl).expect("T0 is short").max(1);
            // In protocol version 1 operations find the keys that a decree could not remove.
            mix.floods = random.chance(400) && self.version >= 2;
        }
        if honest >= 2 && random.chance(200) {
            let place = mix.identity_of(random.count(1, honest - 1));
            // Client 0 is the admin.
            mix.revoked = (place > 0).then(|| (place, random.below(OPERATIONS_MIN)));
        }
        self.clients.mix = mix;
    }
}

/// What clients believe although it is wrong. Only [`crate::mutants`] have such clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gullible {
    No,
    /// Tentative replies of f+1 nodes.
    FewVotes,
    /// The next read needs the lowest decree of the equal answers to this one.
    LowestFloor,
    /// It needs the highest, also if nobody else has reached that.
    HighestFloor,
}
