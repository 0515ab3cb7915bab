//! The operations on leases. Programs use them through [`recipes`](crate::store::recipes).
//!
//! ```text
//! operation, question   8 u8 | request          in postcard's format
//! reply                 8 u8 | reply            or an error of the store
//! ```
//!
//! A lease lasts until a deadline in agreed time (protocol.md section 11). Only the client that got
//! it can renew it, release it, or hang keys on it. Source: Lampson, *Consensus*, "Leases".

#![deny(missing_docs)]

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::codec::BadReply;
use crate::serialization::prefixed;

pub(super) const TAG: u8 = 8;
/// The length of the number at the end of a ticket's key.
pub const TICKET_DIGITS: usize = 20;

/// Names a lease. Never used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseId(pub u64);

/// The keys of a cache or a watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyRange {
    /// Only this one.
    Key(Vec<u8>),
    /// All that begin with these bytes.
    Prefix(Vec<u8>),
}

impl KeyRange {
    /// Whether a store with room grants such a cache: a key or prefix of up to 128 bytes, for up to a minute.
    pub fn may_be_cached_for(&self, ttl: Duration) -> bool {
        self.first().len() <= 128 && ttl <= Duration::from_secs(60)
    }

    /// Whether the key is one of them.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyRange::Key(one) => one == key,
            KeyRange::Prefix(prefix) => key.starts_with(prefix),
        }
    }

    pub(super) fn first(&self) -> &[u8] {
        let (KeyRange::Key(first) | KeyRange::Prefix(first)) = self;
        first
    }
}

/// `Show` and `List` are questions. The others are operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum LeaseRequest<'a> {
    /// Makes a lease. While it lasts, the store refuses writes to the `cached` keys, and each
    /// refusal revokes the lease.
    Grant {
        ttl_ms: u32,
        cached: Option<KeyRange>,
    },
    /// Lets the lease and its keys last for its time to live from now on.
    Renew(LeaseId),
    /// Ends the lease and removes its keys. This is how a holder acknowledges a revocation.
    Release(LeaseId),
    /// Forbids further renewals. Any client may do this.
    Revoke(LeaseId),
    /// Sets a key that ends with the lease, unless a later write gives it another deadline or none.
    Put {
        lease: LeaseId,
        key: &'a [u8],
        value: &'a [u8],
    },
    /// The same for a new ticket: its key is `queue` and a fencing number above all earlier ones.
    Enqueue {
        lease: LeaseId,
        queue: &'a [u8],
        value: &'a [u8],
    },
    /// Asks whether a lease lasts.
    Show(LeaseId),
    /// Asks for the next keys above `after`.
    List { range: KeyRange, after: &'a [u8] },
}

/// What became of a [`LeaseRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum LeaseReply {
    /// The lease lasts until this many nanoseconds after 1970.
    Lasts { lease: LeaseId, deadline_ns: u64 },
    /// It lasts until its holder releases it, or until its deadline.
    Revoked,
    /// There is no such lease any more.
    Ended,
    /// The fencing number of the new ticket.
    Ticket(u64),
    /// Ascending, each with the [`checksum`] of its value. While many keys of the range have run out
    /// and are not removed yet, there may be no keys and still more: ask again soon.
    Keys {
        keys: Vec<(Vec<u8>, u128)>,
        has_more: bool,
    },
}

impl LeaseRequest<'_> {
    /// The operation or the question.
    pub fn to_bytes(&self) -> Vec<u8> {
        prefixed(&[TAG], self)
    }
}

impl LeaseReply {
    /// # Errors
    /// If the reply is an error of the store, or comes from another state machine.
    pub fn decode(reply: &[u8]) -> Result<LeaseReply, BadReply> {
        postcard::from_bytes(reply.strip_prefix(&[TAG]).ok_or(BadReply)?).map_err(|_| BadReply)
    }
}

/// Tells values apart, unless their writers want to hide a change.
pub fn checksum(value: &[u8]) -> u128 {
    xxhash_rust::xxh3::xxh3_128(value)
}

/// The key of a ticket. Those of one queue sort by their numbers.
pub fn ticket_key(queue: &[u8], fence: u64) -> Vec<u8> {
    [queue, format!("{fence:0TICKET_DIGITS$}").as_bytes()].concat()
}
