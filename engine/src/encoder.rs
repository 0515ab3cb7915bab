//! Encodes a message once for all its receivers.

use std::ops::Range;

use twostep_net::packet::GAP_BYTES_MIN;
use twostep_net::{Body, LinkId, Net, SendOutcome};

use crate::message::Message;
use crate::message::wire;
use crate::types::Epoch;

/// A reusable buffer for one encoded message.
#[derive(Debug, Default)]
pub(crate) struct MessageEncoder {
    epoch: Epoch,
    head: Vec<u8>,
    gaps: Vec<Range<usize>>,
}

/// An encoded message. Its bundle or body is not copied.
pub(crate) struct EncodedMessage<'a> {
    pub parts: [&'a [u8]; 2],
    /// The second part, if links can share its buffer.
    pub shared: Option<&'a Body>,
    pub gaps: &'a [Range<usize>],
}

impl MessageEncoder {
    /// All further messages are of this epoch.
    pub(crate) fn enter(&mut self, epoch: Epoch) {
        self.epoch = epoch;
    }

    /// Encodes `message`, and overwrites the last one.
    pub(crate) fn encode<'a>(&'a mut self, message: &'a Message<'_>) -> EncodedMessage<'a> {
        self.head.clear();
        self.gaps.clear();
        wire::write_epoch(self.epoch, &mut self.head);
        let rest = wire::encode_head(message, &mut self.head);
        wire::gaps(message, self.head.len(), GAP_BYTES_MIN, &mut self.gaps);
        EncodedMessage {
            parts: [&self.head, rest],
            shared: message.body(),
            gaps: &self.gaps,
        }
    }
}

impl EncodedMessage<'_> {
    pub(crate) fn send(&self, net: &mut Net, link: LinkId) -> SendOutcome {
        match self.shared {
            Some(body) => net.send_shared(link, self.parts[0], body, self.gaps),
            None => net.send_gapped(link, &self.parts, self.gaps),
        }
    }
}
