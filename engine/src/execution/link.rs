//! How the results of a decree cover its note, from protocol version 3 on (protocol.md section 14).
//!
//! ```text
//! results(d) = H(summary(d))
//! summary      digest of the note [32] | its length u32 | length of the body u32 | link
//! link         results(d − 1) [32] | outcome [32]
//! outcome      from version 5 on: its first 24 bytes | the offset of the decree's first operation u64
//! ```
//!
//! So whoever knows the results of one decree can verify all notes before it, from any source.

use twostep_crypto::{Context, digest_unscoped};

use super::notes::Note;
use crate::types::Digest;

/// The digest of an encoded note, and its length.
pub(crate) type NoteDigest = [u8; 32 + 4];

pub(crate) fn digest_of_note(note: &[u8]) -> NoteDigest {
    let mut digest = [0; size_of::<NoteDigest>()];
    digest[..32].copy_from_slice(&digest_unscoped(Context::Value, note).0);
    digest[32..].copy_from_slice(&length(note.len()));
    digest
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).unwrap_or(u32::MAX).to_le_bytes()
}

/// What the results of a decree cover besides its note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    /// The results of the decree before.
    pub before: Digest,
    /// The digest of the replies and of an external state.
    pub outcome: Digest,
}

impl Link {
    pub const BYTES: usize = 64;

    /// The outcome of a decree of version 5. So its offset is wherever its link is: on disks, in
    /// repairs and in proofs, and under the learners' signatures.
    pub fn outcome_with(mut outcome: Digest, first_offset: u64) -> Digest {
        outcome.0[24..].copy_from_slice(&first_offset.to_le_bytes());
        outcome
    }

    /// The offset of the decree's first operation, or of the next one if it has none. It means nothing
    /// before version 5.
    pub fn first_offset(self) -> u64 {
        u64::from_le_bytes(*self.outcome.0.last_chunk().expect("a digest is longer"))
    }

    pub fn to_bytes(self) -> [[u8; 32]; 2] {
        [self.before.0, self.outcome.0]
    }

    /// None also for zeros, which stand for a decree without a link.
    pub fn parse(bytes: &[u8]) -> Option<Link> {
        let (&[before, outcome], []) = bytes.as_chunks() else {
            return None;
        };
        let (before, outcome) = (Digest(before), Digest(outcome));
        (outcome != Digest::ZERO).then_some(Link { before, outcome })
    }
}

/// A decree in a few bytes: enough to verify its note and its body, and to plan their transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub note: NoteDigest,
    pub body_bytes: u32,
    pub link: Option<Link>,
}

impl Summary {
    pub const BYTES: usize = size_of::<NoteDigest>() + 4 + Link::BYTES;

    /// `encoded` are the bytes of `note`.
    pub fn of(note: &Note, encoded: &[u8], link: Option<Link>) -> Summary {
        Summary {
            note: digest_of_note(encoded),
            body_bytes: u32::from_le_bytes(length(note.length)),
            link,
        }
    }

    /// The results of its decree. None without a link.
    pub fn results(&self) -> Option<Digest> {
        self.link
            .map(|_| digest_unscoped(Context::Results, &self.to_bytes()))
    }

    /// The length of the note and the body.
    pub fn bytes(&self) -> u64 {
        let [.., a, b, c, d] = self.note;
        u64::from(u32::from_le_bytes([a, b, c, d])) + u64::from(self.body_bytes)
    }

    pub fn to_bytes(self) -> [u8; Summary::BYTES] {
        let link = self.link.map(Link::to_bytes).unwrap_or_default();
        let mut bytes = [0; Summary::BYTES];
        bytes[..36].copy_from_slice(&self.note);
        bytes[36..40].copy_from_slice(&self.body_bytes.to_le_bytes());
        bytes[40..].copy_from_slice(link.as_flattened());
        bytes
    }

    pub fn parse(bytes: &[u8]) -> Option<Summary> {
        let (note, rest) = bytes.split_first_chunk()?;
        let (body_bytes, link) = rest.split_first_chunk()?;
        (link.len() == Link::BYTES).then(|| Summary {
            note: *note,
            body_bytes: u32::from_le_bytes(*body_bytes),
            link: Link::parse(link),
        })
    }
}
