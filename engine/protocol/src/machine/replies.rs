//! The replies of one decree, on their way to the clients.

use twostep_crypto::Scope;

use crate::message::wire::{ReplyWriter, reply_bytes_max};
use crate::message::{Reply, ReplyEntries};
use crate::types::{ClientId, Digest};

/// How much memory [`Replies`] keep for the next decree. Bytes, and groups of 24 bytes.
const REPLIES_KEPT_BYTES: usize = 1 << 20;
const REPLIES_KEPT_GROUPS: usize = 1 << 14;

/// The replies to the requests of one decree, in their order, encoded in groups. Each group is one
/// message to a client. The buffers are reused from decree to decree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replies {
    /// The client of each group, and the end of the group in `bytes`.
    groups: Vec<(ClientId, usize)>,
    /// The digests of the groups, once they are [sealed](Replies::seal).
    digests: Vec<Digest>,
    bytes: Vec<u8>,
    /// The writer and the start of the last group.
    writer: ReplyWriter,
    start: usize,
    group_bytes_max: usize,
}

impl Default for Replies {
    fn default() -> Replies {
        Replies {
            groups: Vec::new(),
            digests: Vec::new(),
            bytes: Vec::new(),
            writer: ReplyWriter::default(),
            start: 0,
            group_bytes_max: usize::MAX,
        }
    }
}

impl Replies {
    /// Clears the replies, and frees memory above the usual amount. New groups hold at most
    /// `group_bytes_max` bytes, or one entry.
    pub fn begin(&mut self, group_bytes_max: usize) {
        self.groups.clear();
        self.groups.shrink_to(REPLIES_KEPT_GROUPS);
        self.digests.clear();
        self.digests.shrink_to(REPLIES_KEPT_GROUPS);
        self.bytes.clear();
        self.bytes.shrink_to(REPLIES_KEPT_BYTES);
        self.start = 0;
        self.group_bytes_max = group_bytes_max;
    }

    /// Adds one entry. Successive entries of one client form a group, up to its largest size.
    #[inline]
    pub fn push(&mut self, client: ClientId, reply: &Reply<'_>) {
        self.digests.clear();
        let len = self.bytes.len() - self.start + reply_bytes_max(reply);
        let goes_on = matches!(self.groups.last(), Some((last, _)) if *last == client)
            && len <= self.group_bytes_max;
        if !goes_on {
            (self.writer, self.start) = (ReplyWriter::default(), self.bytes.len());
            self.groups.push((client, self.start));
        }
        self.writer.write(reply, &mut self.bytes);
        if let Some((_, end)) = self.groups.last_mut() {
            *end = self.bytes.len();
        }
    }

    /// Computes the digest of each group. A learner may send it in place of the group.
    pub fn seal(&mut self, scope: &Scope) -> &[Digest] {
        let mut digests = std::mem::take(&mut self.digests);
        digests.clear();
        digests.extend(self.groups().map(|(_, entries)| entries.digest(scope)));
        self.digests = digests;
        &self.digests
    }

    pub fn groups(&self) -> impl Iterator<Item = (ClientId, ReplyEntries<'_>)> {
        let mut start = 0;
        self.groups.iter().map(move |(client, end)| {
            let entries = ReplyEntries(&self.bytes[start..*end]);
            start = *end;
            (*client, entries)
        })
    }

    /// The groups with their digests. The replies must be sealed.
    pub fn sealed(&self) -> impl Iterator<Item = (ClientId, ReplyEntries<'_>, Digest)> {
        let sealed = self.digests.len() == self.groups.len();
        assert!(sealed, "replies are sealed before they are sent");
        let digests = self.digests.iter().copied();
        let groups = self.groups().zip(digests);
        groups.map(|((client, entries), digest)| (client, entries, digest))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Outcome;
    use crate::types::{Decree, Seq, SessionId};

    #[test]
    fn an_unusually_large_decree_keeps_no_memory() {
        let mut replies = Replies::default();
        let large = vec![0; 4 * REPLIES_KEPT_BYTES];
        let reply = Reply {
            session: SessionId::NONE,
            seq: Seq(1),
            decree: Decree(1),
            outcome: Outcome::Executed(&large),
        };
        replies.push(ClientId([1; 16]), &reply);
        replies.begin(usize::MAX);
        assert!(replies.bytes.capacity() < 2 * REPLIES_KEPT_BYTES);
    }
}
