//! Which blocks fit into one batch of the order, and which ones can be ordered at all.

use prost::bytes::Bytes;
use twostep_engine::__private::BatchHead;

use super::proposal::{Proposal, Signers};

/// What an envelope takes beside origins and signatures, and what it takes for each signature. Upper bounds.
const HEAD_BYTES: usize = 256;
const SIGNATURE_BYTES: usize = 72;
/// What a transaction takes beside its bytes, with its origin, at most.
const EACH_BYTES: usize = BatchHead::MEMBER_BYTES + 13;

/// What a batch can hold beside its envelope and the places of owed transactions.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    bytes: usize,
    places: usize,
    owed: usize,
    /// Whether the batch can hold the places of the owed transactions.
    holds_owed: bool,
    has_deliveries: bool,
}

impl Room {
    pub fn of(signers: &Signers, owed: u32) -> Room {
        let (configuration, owed) = (&signers.configuration, owed as usize);
        let envelope = HEAD_BYTES + SIGNATURE_BYTES * configuration.learners().len();
        let taken = BatchHead::BYTES_MAX + envelope + BatchHead::MEMBER_BYTES * (1 + owed);
        let request = configuration.limits().request_bytes_max as usize;
        let bytes = request.saturating_sub(taken);
        let places = (BatchHead::MEMBERS_MAX - 1).saturating_sub(owed);
        Room {
            bytes,
            places: places.min(bytes / BatchHead::MEMBER_BYTES),
            owed,
            holds_owed: owed == 0 || taken <= request && owed < BatchHead::MEMBERS_MAX,
            has_deliveries: signers.has_deliveries(),
        }
    }

    pub fn places(self) -> usize {
        self.places
    }

    /// Whether these transactions make a usual block.
    pub fn fits(self, txs: &[Bytes]) -> bool {
        let bytes: usize = txs.iter().map(|tx| tx.len() + EACH_BYTES).sum();
        let holds_owed = self.holds_owed || !self.has_deliveries;
        holds_owed && txs.len() <= self.places && bytes <= self.bytes
    }

    /// A large block takes more round trips, so a maker stops gathering before it needs one.
    pub fn is_nearly_filled_by(self, count: usize, bytes: usize) -> bool {
        4 * count > 3 * self.places || 4 * (bytes + count * EACH_BYTES) > 3 * self.bytes
    }

    /// The bound of `max_tx_bytes`. Without deliveries, the block after a large one must be a usual one.
    pub fn txs_bytes_max(self) -> usize {
        if self.has_deliveries || self.owed == 0 {
            return usize::MAX;
        }
        self.bytes / 2
    }

    /// The bound of the number of offered transactions. With the bound of their bytes, they always fit.
    pub fn txs_max(self) -> usize {
        match self.owed {
            _ if self.has_deliveries => usize::MAX,
            0 => self.places / 2,
            _ => self.places.min(self.bytes / 2 / EACH_BYTES),
        }
    }

    /// Whether this proposal can be ordered, and followers can get its transactions.
    pub fn takes(self, proposal: &Proposal) -> bool {
        if proposal.is_large() {
            // The next block needs some places of its own.
            let leaves_places = proposal.txs.len() <= self.places * 3 / 4;
            return self.has_deliveries || self.owed == 0 && leaves_places;
        }
        self.fits(&proposal.txs)
    }
}
