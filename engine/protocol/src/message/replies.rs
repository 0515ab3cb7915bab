//! The replies of learners to clients: one entry for each request.

use twostep_crypto::{Context, Scope};

use crate::types::{Decree, Digest, Seq, SessionId};

/// The outcome of one request. All but the first two say why it was not executed (protocol.md
/// section 5.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// The reply of the state machine.
    Executed(&'a [u8]),
    /// The [`reply_digest`] of the reply. A retry fetches the reply.
    ExecutedDigest(Digest),
    /// The Open created this session.
    Opened(SessionId),
    /// The number is 64 or more below the largest executed one of the session, or the learners do
    /// not know the session any more. They may have executed the request before. For an Open: it
    /// names a decree that is too old, and opens nothing.
    Stale,
    /// The number is more than 64 above the largest executed one of the session.
    TooFar,
    /// Another operation was executed under this number.
    SeqReused,
    /// The session was closed, idle for too long or replaced, and has never executed the request.
    SessionLapsed,
    /// The request was executed, but learners no longer keep the reply.
    ExecutedReplyGone,
}

/// The most bytes of replies to one decree that nodes send before it is decided
/// ([`Message::Tentative`](crate::message::Message::Tentative)). All of them send these in full.
pub const TENTATIVE_BYTES_MAX: usize = 16 << 10;

/// The digest that stands for a reply in [`Outcome::ExecutedDigest`].
pub fn reply_digest(scope: &Scope, reply: &[u8]) -> Digest {
    scope.digest(Context::Reply, reply)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reply<'a> {
    /// The session of the request; [`SessionId::opening`] for an Open.
    pub session: SessionId,
    /// The number of the request; the nonce of an Open.
    pub seq: Seq,
    /// The decree that executed it, or that ordered and refused it. [`Decree::NONE`] in the answer
    /// to a retry that learners refuse without an order.
    pub decree: Decree,
    pub outcome: Outcome<'a>,
}

/// Encoded replies in the receive buffer. [`crate::message::wire`] describes the encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyEntries<'a>(pub(crate) &'a [u8]);

impl<'a> ReplyEntries<'a> {
    pub fn new(bytes: &'a [u8]) -> ReplyEntries<'a> {
        ReplyEntries(bytes)
    }

    pub fn bytes(&self) -> &'a [u8] {
        self.0
    }

    /// The digest that `RepliesDigest` carries.
    pub fn digest(&self, scope: &Scope) -> Digest {
        scope.digest(Context::Replies, self.0)
    }
}
