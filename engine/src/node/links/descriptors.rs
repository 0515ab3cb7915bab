//! Divides the descriptors of the process. Links of clients and strangers get what members, the
//! journal, the snapshots and the control socket can never need.

use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::warn;
use twostep_net::Limits;

use crate::node::observe::control::{CONNECTIONS_MAX, OPS_CONNECTIONS_MAX};

/// The journal, snapshots, the state on disk, the log, the lock, and what libraries open.
const FILES: usize = 40;
/// A connection of the control socket is open twice. The operations port has an event loop.
const CONTROL: usize = 2 * CONNECTIONS_MAX + 2 + OPS_CONNECTIONS_MAX + 8;
/// What a loop needs to listen, wait and wake up.
const PER_LANE: usize = 8;
/// A member's link, the one that replaces it, and one that this node dials.
const PER_MEMBER: usize = 3;
/// A node warns if it has room for fewer links of clients.
const CLIENT_LINKS_FEW: usize = 64;

/// The links of one lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkPlaces {
    clients: usize,
    half_open: usize,
}

/// Raises the soft limit of descriptors to the hard one. Returns the limit that holds now.
pub fn raise_limit() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    let soft = limit.current;
    limit.current = limit.maximum;
    let holds = match setrlimit(Resource::Nofile, limit) {
        Ok(()) => limit.maximum,
        Err(_) => soft,
    };
    holds.map_or(usize::MAX, |most| {
        usize::try_from(most).unwrap_or(usize::MAX)
    })
}

impl LinkPlaces {
    pub fn new(descriptors: usize, members: usize, lanes: usize) -> LinkPlaces {
        let own = FILES + CONTROL + PER_LANE * lanes + PER_MEMBER * members;
        let free = descriptors.saturating_sub(own) / lanes;
        // As many refused connections may stay open for a moment as are in their handshake.
        let half_open = free / 6;
        let places = LinkPlaces {
            clients: (free - 2 * half_open).max(1),
            half_open: half_open.max(1),
        };
        if places.clients * lanes < CLIENT_LINKS_FEW {
            warn!(
                "the process may open {descriptors} files, which leaves room for {} links of clients: raise `ulimit -Hn`",
                places.clients * lanes
            );
        }
        places
    }

    /// Lowers the limits of a lane to its places.
    pub fn apply(self, limits: &mut Limits) {
        limits.client_links_max = limits.client_links_max.min(self.clients);
        limits.half_open_max = limits.half_open_max.min(self.half_open);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_places_together_fit_into_the_limit() {
        for (descriptors, members, lanes) in [(256, 6, 1), (1024, 6, 1), (1024, 16, 4)] {
            let places = LinkPlaces::new(descriptors, members, lanes);
            let others = lanes * (places.clients + 2 * places.half_open);
            let own = FILES + CONTROL + PER_LANE * lanes + PER_MEMBER * members;
            assert!(own + others <= descriptors, "{places:?}");
            assert!(places.clients >= descriptors / (4 * lanes), "{places:?}");
        }
        let mut limits = Limits::default();
        LinkPlaces::new(usize::MAX, 6, 1).apply(&mut limits);
        assert_eq!(limits, Limits::default());
    }

    #[test]
    fn the_soft_limit_becomes_the_hard_one() {
        let limit = raise_limit();
        let now = getrlimit(Resource::Nofile);
        assert_eq!(now.current, now.maximum);
        assert_eq!(Some(limit as u64), now.maximum.or(Some(u64::MAX)));
    }
}
