//! The interface through which a loop sends answers about the order to its clients.

use twostep_net::{Body, LinkId, Net, SendOutcome};

use crate::order::messages::PIECE_BYTES_MAX;

/// Backpressure: a link with this many unsent bytes gets no further piece.
pub(super) const QUEUED_BYTES_MAX: usize = 4 * PIECE_BYTES_MAX;

pub(crate) trait ClientLinks<L> {
    fn queued_bytes(&self, link: L) -> usize;
    /// Sends `head` and `rest` as one message. Returns false if the link is full or gone.
    fn send_answer(&mut self, link: L, head: &[u8], rest: &Body) -> bool;
}

impl ClientLinks<LinkId> for Net {
    fn queued_bytes(&self, link: LinkId) -> usize {
        Net::queued_bytes(self, link)
    }

    fn send_answer(&mut self, link: LinkId, head: &[u8], rest: &Body) -> bool {
        self.send_shared(link, head, rest, &[]) == SendOutcome::Queued
    }
}
