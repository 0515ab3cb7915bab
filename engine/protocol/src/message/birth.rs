//! The end of one epoch and the birth of the next (protocol.md section 9).

use std::ops::Range;
use std::sync::Arc;

use super::checkpoint::Certificate;
use super::ending::Ending;
use crate::configuration::{Origin, Successor};
use crate::types::{Decree, Epoch};

/// An end that an admin's change decided, with what follows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextEpoch {
    pub ending: Ending,
    /// The encoded [`Successor`].
    pub successor: Arc<[u8]>,
    /// The decree in which all new nodes were ready. Checkpoints from there on name the end.
    pub since: Decree,
}

impl NextEpoch {
    pub fn new(end: Decree, successor: Arc<[u8]>, since: Decree) -> NextEpoch {
        let next = Successor::digest(&successor);
        NextEpoch {
            ending: Ending { end, next },
            successor,
            since,
        }
    }

    /// What a checkpoint at this decree says about the end, if the order has decided `next`.
    pub fn ending_at(checkpoint: Decree, next: Option<&NextEpoch>) -> Ending {
        let next = next.filter(|next| next.since <= checkpoint);
        next.map_or(Ending::OPEN, |next| next.ending)
    }
}

/// What an admin's change says about the end of the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EpochDecision {
    Ends(NextEpoch),
    /// The change before was withdrawn.
    GoesOn,
    /// After a restart: checkpoints that the node has yet to sign may name ends that hold no more.
    Revised {
        dropped: Vec<DroppedEnd>,
        next: Option<NextEpoch>,
    },
}

/// An end that admins withdrew or replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedEnd {
    pub ending: Ending,
    /// The checkpoints among these decrees name it.
    pub decrees: Range<Decree>,
}

/// Proves that an epoch has ended, and says what follows. Any node may pass it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Birth {
    /// The epoch that has ended.
    pub epoch: Epoch,
    /// Of the last decree.
    pub certificate: Certificate,
    /// The encoded [`Successor`].
    pub successor: Arc<[u8]>,
}

impl Birth {
    /// Where the next epoch begins.
    pub fn origin(&self) -> Origin {
        Origin {
            decree: self.certificate.decree,
            chain: self.certificate.chain,
        }
    }

    /// Whether the certificate is about the end of its epoch, and about this successor.
    pub fn is_consistent(&self) -> bool {
        let Certificate { decree, ending, .. } = &self.certificate;
        ending.is_at(*decree) && Successor::digest(&self.successor) == ending.next
    }
}
