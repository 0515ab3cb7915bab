//! How many bytes of replies one decree may cost its learners.
//!
//! A request of 30 bytes can ask for a reply of 64 KiB. A body of them would make each learner
//! copy, store and hash gigabytes, although it sends little of that. So each decree has a budget
//! for long replies. Once it is used up, each client still has a small share, so a greedy client
//! takes nothing from the others. Short replies are free: a full body of them is a few megabytes.
//!
//! The budget depends on the order and on limits that the cluster shares. So all learners decide
//! alike.

use std::collections::BTreeMap;

use twostep_crypto::Scope;

use crate::message::wire::reply_bytes_max;
use crate::message::{Outcome, Reply, reply_digest};
use crate::types::{ClientId, Digest};

/// The budget of a decree, as a multiple of the reply bytes that it sends in full.
const BUDGET: usize = 32;
/// Replies up to this length are free. Bytes.
const SHORT_BYTES_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct ReplyBudget {
    share: usize,
    left: usize,
    /// The rest of each client's share. Shares apply once the common budget is used up.
    shares: BTreeMap<ClientId, usize>,
}

impl ReplyBudget {
    pub fn new(decree_reply_bytes_max: usize) -> ReplyBudget {
        ReplyBudget {
            share: decree_reply_bytes_max,
            left: 0,
            shares: BTreeMap::new(),
        }
    }

    /// Begins a decree.
    pub fn begin(&mut self) {
        self.left = self.share.saturating_mul(BUDGET);
        self.shares.clear();
    }

    /// Charges a reply to the budget. Returns false if the reply does not fit.
    pub fn take(&mut self, client: ClientId, bytes: usize) -> bool {
        if bytes <= SHORT_BYTES_MAX {
            return true;
        }
        let left = if self.left >= bytes {
            &mut self.left
        } else {
            self.shares.entry(client).or_insert(self.share)
        };
        let has_room = *left >= bytes;
        *left -= if has_room { bytes } else { 0 };
        has_room
    }
}

/// Replaces a reply by its digest if it exceeds the `room` bytes that the decree has left.
#[inline]
pub(super) fn shortened<'a>(mut reply: Reply<'a>, room: usize, scope: &Scope) -> Reply<'a> {
    if let Outcome::Executed(bytes) = reply.outcome
        && bytes.len() > size_of::<Digest>()
        && reply_bytes_max(&reply) > room
    {
        reply.outcome = Outcome::ExecutedDigest(reply_digest(scope, bytes));
    }
    reply
}
