//! Which link stays if two nodes dial each other at once.
//!
//! A newer link replaces an older one, whose other end may be gone. But two links that cross come up in
//! opposite orders at their two ends, so each end would close the link that the other one keeps. Both ends
//! therefore keep the link that the node with the lower id has dialled.
//!
//! A node before release 0.4.0 always keeps the newer link. A crossing then costs one more attempt.

use std::time::Instant;

use super::Net;
use crate::link::{LinkId, dials};

/// How a link came up.
#[derive(Clone, Copy, Debug)]
pub struct LinkOrigin {
    /// Whether the side that dials first has dialled it.
    is_preferred: bool,
    /// Names the process of the peer.
    boot: [u8; 16],
    up_at: Instant,
    /// A link that comes up later cannot have crossed this one.
    crossing_until: Instant,
}

impl LinkOrigin {
    /// Of a link that comes up in this turn.
    pub fn of(net: &Net, link: LinkId) -> Option<LinkOrigin> {
        let connection = net.connection(link)?;
        let peer = connection.link.peer()?;
        Some(LinkOrigin {
            is_preferred: dials(net.me(), peer.party) != connection.accepted,
            boot: peer.boot,
            up_at: net.now,
            crossing_until: net.now + net.limits.handshake_max,
        })
    }

    /// Whether this link stays, although a `newer` one to the same node has come up.
    pub fn outranks(&self, newer: &LinkOrigin) -> bool {
        let have_crossed = self.boot == newer.boot && newer.up_at < self.crossing_until;
        have_crossed && self.is_preferred && !newer.is_preferred
    }
}
