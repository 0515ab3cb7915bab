//! A request of kind [`Part`](super::batch::RequestKind::Part): a piece of an operation that is
//! larger than a request. From protocol version 2 on it may also be an [`Append`].
//!
//! ```text
//! part     is_last u8 | offset u32 | bytes …
//! append   2 | operation …    or    3 | key [16] | operation …
//! reply    fate u8 | decree u64 | index u32 | 0    or    … | 1 | reply …
//! ```

use crate::types::Decree;

/// The longest such operation, and the most that one client may have open. Bytes.
pub const TRANSACTION_BYTES_MAX: usize = 128 << 20;
pub const PART_HEADER_BYTES: usize = 5;

#[derive(Clone, Copy, Debug)]
pub struct Part<'a> {
    /// The last part commits the transaction.
    pub is_last: bool,
    /// The length of all earlier parts.
    pub offset: u32,
    pub bytes: &'a [u8],
}

impl Part<'_> {
    pub fn to_bytes(self) -> Vec<u8> {
        [
            &[self.is_last.into()][..],
            &self.offset.to_le_bytes(),
            self.bytes,
        ]
        .concat()
    }

    pub fn parse(operation: &[u8]) -> Option<Part<'_>> {
        let ([is_last @ (0 | 1), offset @ ..], bytes) =
            operation.split_first_chunk::<PART_HEADER_BYTES>()?
        else {
            return None;
        };
        Some(Part {
            is_last: *is_last == 1,
            offset: u32::from_le_bytes(*offset),
            bytes,
        })
    }
}

/// A whole operation whose reply names its place in the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Append<'a> {
    /// Of one client's appends with equal keys, only the first is executed.
    pub key: Option<[u8; 16]>,
    pub operation: &'a [u8],
}

impl Append<'_> {
    /// The most bytes beside the operation.
    pub const HEADER_BYTES: usize = 1 + 16;

    pub fn to_bytes(self) -> Vec<u8> {
        match &self.key {
            Some(key) => [&[3][..], key, self.operation].concat(),
            None => [&[2], self.operation].concat(),
        }
    }

    pub fn parse(bytes: &[u8]) -> Option<Append<'_>> {
        let (key, operation) = match bytes.split_first()? {
            (2, operation) => (None, operation),
            (3, rest) => rest
                .split_first_chunk()
                .map(|(key, rest)| (Some(*key), rest))?,
            _ => return None,
        };
        Some(Append { key, operation })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendFate {
    Appended,
    /// The same operation was appended under this key before.
    Repeated,
    /// Another one was.
    KeyReused,
}

/// The place is that of the first append with the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendReply<'a> {
    pub fate: AppendFate,
    pub decree: Decree,
    pub index: u32,
    pub reply: Option<&'a [u8]>,
}

impl AppendReply<'_> {
    /// Leaves out a reply that does not fit into `bytes_max`.
    pub fn to_bytes(self, bytes_max: usize) -> Vec<u8> {
        let reply = self
            .reply
            .filter(|reply| 1 + 8 + 4 + 1 + reply.len() <= bytes_max);
        let (decree, index) = (self.decree.0.to_le_bytes(), self.index.to_le_bytes());
        let (fate, has_reply) = ([self.fate as u8], [u8::from(reply.is_some())]);
        [
            &fate[..],
            &decree,
            &index,
            &has_reply,
            reply.unwrap_or_default(),
        ]
        .concat()
    }

    pub fn parse(bytes: &[u8]) -> Option<AppendReply<'_>> {
        let (fate, rest) = bytes.split_first()?;
        let (decree, rest) = rest.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let (has_reply, reply) = rest.split_first()?;
        let fates = [
            AppendFate::Appended,
            AppendFate::Repeated,
            AppendFate::KeyReused,
        ];
        Some(AppendReply {
            fate: *fates.get(usize::from(*fate))?,
            decree: Decree(u64::from_le_bytes(*decree)),
            index: u32::from_le_bytes(*index),
            reply: (*has_reply == 1).then_some(reply),
        })
    }
}
