//! The largest sizes of the parts of a message, derived from the configuration.

use crate::configuration::Configuration;
use crate::message::batch::Batch;
use crate::message::reader::VARINT_BYTES_MAX;

/// The limits for decoding. The decoder allocates nothing beyond them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The most signatures of a certificate: one per learner.
    pub learners: usize,
    /// The most reports of a voucher: one per acceptor.
    pub acceptors: usize,
    /// The most votes of a proof of leadership: one per proposer.
    pub proposers: usize,
    /// W: the most votes of a report, and the most values of one `Pulled`.
    pub window: u64,
    /// Mode `lean`: there are seals, plans and verdicts.
    pub lean: bool,
    /// The largest body. Bytes.
    pub body_bytes_max: usize,
    /// The largest bundle: it must fit a body. Bytes.
    pub bundle_bytes_max: usize,
    /// The largest reply of one request. Bytes.
    pub reply_bytes_max: usize,
}

impl Bounds {
    pub fn of(configuration: &Configuration) -> Bounds {
        let (limits, quorums) = (configuration.limits(), configuration.quorums());
        let body_bytes_max = limits.body_bytes_max as usize;
        Bounds {
            learners: quorums.learners,
            acceptors: quorums.acceptors,
            proposers: quorums.proposers,
            window: limits.window,
            lean: quorums.endorse.is_some(),
            body_bytes_max,
            bundle_bytes_max: body_bytes_max - Batch::HEADER_BYTES,
            reply_bytes_max: limits.reply_bytes_max as usize,
        }
    }

    /// The largest message, which links must be able to reassemble.
    /// [`Replies`](crate::machine::Replies) respect it if their groups end at
    /// [`Bounds::replies_bytes_max`]. Bytes.
    pub fn message_bytes_max(&self) -> usize {
        let window = usize::try_from(self.window).unwrap_or(usize::MAX);
        let proof = 2 + self.proposers * (2 + 8 + 64);
        let certificate = 8 + 32 + (8 + 32) + 2 + self.learners * (2 + 32 + 64);
        let endorsements = 2 + self.acceptors * (2 + 64);
        let plan = 8 + 8 + 4 + window.saturating_mul(8 + 32 + 64) + endorsements;
        let plan = if self.lean { plan } else { 0 };
        let report = 2 + 8 + 1 + certificate + 4 + window.saturating_mul(8 + 8 + 32) + 64 + plan;
        let verdict = 2 + 32 + 4 + window.saturating_mul(2 * (8 + 32)) + 64;
        let verdict = if self.lean { verdict } else { 0 };
        let shown = report.saturating_add(verdict);
        let new_regency = 1 + 8 + proof + 2 + 2 + shown.saturating_mul(self.acceptors);
        let seal = if self.lean { 64 } else { 0 };
        let propose = 1 + 8 + 8 + 32 + seal + 4 + self.body_bytes_max;
        let pulled = 1 + 8 + 4 + window.saturating_mul(32);
        let replies = self.client_message_bytes_max();
        new_regency.max(propose).max(pulled).max(replies)
    }

    /// The largest message to a client: one with replies, and in mode `lean` with a vote. Bytes.
    pub fn client_message_bytes_max(&self) -> usize {
        let vote = if self.lean { 8 + 32 } else { 0 };
        1 + 8 + vote + 4 + self.replies_bytes_max()
    }

    /// The most bytes of reply entries in one message: those of a body, or of the largest entry.
    pub fn replies_bytes_max(&self) -> usize {
        let entry = super::replies::ENTRY_HEADER_MAX + VARINT_BYTES_MAX + self.reply_bytes_max;
        self.body_bytes_max.max(entry)
    }
}
