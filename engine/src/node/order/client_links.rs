//! The interface through which a loop sends answers about the order to its clients.

use twostep_net::packet::GAP_BYTES_MIN;
use twostep_net::{Body, LinkId, Net, SendOutcome};

use crate::order::messages::PIECE_BYTES_MAX;

/// Backpressure: a link with this many unsent bytes gets no further piece.
pub(super) const QUEUED_BYTES_MAX: usize = 4 * PIECE_BYTES_MAX;

pub(crate) trait ClientLinks<L> {
    fn queued_bytes(&self, link: L) -> usize;
    /// Sends `head` and `rest` as one message. Returns false if the link is full or gone.
    fn send_answer(&mut self, link: L, head: &[u8], rest: &Body) -> bool;
    /// The same if the client checks `rest` against a digest, so that the link's MAC need not cover it.
    /// No digest covers the authenticators in a body, and no follower reads them.
    fn send_verifiable(&mut self, link: L, head: &[u8], rest: &Body) -> bool {
        self.send_answer(link, head, rest)
    }
}

impl ClientLinks<LinkId> for Net {
    fn queued_bytes(&self, link: LinkId) -> usize {
        Net::queued_bytes(self, link)
    }

    fn send_answer(&mut self, link: LinkId, head: &[u8], rest: &Body) -> bool {
        self.send_shared(link, head, rest, &[]) == SendOutcome::Queued
    }

    fn send_verifiable(&mut self, link: LinkId, head: &[u8], rest: &Body) -> bool {
        let gap = (rest.len() >= GAP_BYTES_MIN).then(|| head.len()..head.len() + rest.len());
        self.send_shared(link, head, rest, gap.as_slice()) == SendOutcome::Queued
    }
}
