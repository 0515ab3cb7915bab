//! Proposals, and the votes for them.

use twostep_net::pool::Body;

use crate::machine::Refusal;
use crate::message::batch::Batch;
use crate::message::{Message, Seal};
use crate::types::{Decree, Regency, Value};

/// `(r, d, v)`: an acceptor accepts a value for a decree in a regency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    pub regency: Regency,
    pub decree: Decree,
    pub value: Value,
}

/// What a leader proposes for a decree in its regency.
#[derive(Clone, Debug)]
pub struct Proposal {
    pub regency: Regency,
    pub decree: Decree,
    pub batch: Batch,
    /// Mode `lean` with f = 1: the leader's tags of the [`Vote`] that it asks for.
    pub seal: Option<Seal>,
}

/// A proposal as it arrives.
#[derive(Debug)]
pub(crate) struct ReceivedProposal {
    /// The vote that the leader asks for.
    pub vote: Vote,
    /// Not yet checked. In a box, because only mode `lean` has one.
    pub seal: Option<Box<Seal>>,
    pub body: Body,
    /// The parsed body, if another loop has checked it.
    pub checked: Option<CheckedBatch>,
}

#[derive(Debug)]
pub(crate) struct CheckedBatch {
    pub batch: Batch,
    /// Whether clients made all of its bundles, if that was checked.
    pub authentic: Option<Result<(), Refusal>>,
}

impl Vote {
    pub fn new(regency: Regency, decree: Decree, value: Value) -> Vote {
        Vote {
            regency,
            decree,
            value,
        }
    }

    /// What a leader's tags cover.
    pub fn to_bytes(self) -> [u8; 8 + 8 + 32] {
        let mut bytes = [0; 48];
        bytes[..8].copy_from_slice(&self.regency.0.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.decree.0.to_le_bytes());
        bytes[16..].copy_from_slice(&self.value.0.0);
        bytes
    }

    pub fn message(self) -> Message<'static> {
        Message::Accepted {
            regency: self.regency,
            decree: self.decree,
            value: self.value,
        }
    }
}

impl Proposal {
    pub fn new(regency: Regency, decree: Decree, batch: Batch) -> Proposal {
        Proposal {
            regency,
            decree,
            batch,
            seal: None,
        }
    }

    pub fn vote(&self) -> Vote {
        Vote::new(self.regency, self.decree, self.batch.value())
    }

    pub fn message(&self) -> Message<'static> {
        self.with_body(self.batch.body().clone())
    }

    /// Mode `lean`: the same without the body, for acceptors that hold it.
    pub fn without_body(&self) -> Message<'static> {
        self.with_body(Body::from_static(b""))
    }

    fn with_body(&self, body: Body) -> Message<'static> {
        Message::Propose {
            regency: self.regency,
            decree: self.decree,
            value: self.batch.value(),
            seal: self.seal,
            body,
        }
    }
}
