//! The links of a loop to its clients, as far as answers about the order need them.

use twostep_net::{Body, LinkId, Net, SendOutcome};

use crate::order::messages::PIECE_BYTES_MAX;

/// A link that has more to send gets no piece.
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
