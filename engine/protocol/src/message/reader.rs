//! Reads the parts of encoded messages and bundles, within bounds.

use std::marker::PhantomData;

use twostep_crypto::Signature;

use super::error::{LengthError, WireError};
use super::seal::Seal;
use crate::types::{ClientId, Digest, NodeId};

/// The unread bytes. `what` names the current part in errors.
pub(super) struct Reader<'a, E = WireError> {
    rest: &'a [u8],
    error: PhantomData<E>,
}

impl<'a, E: LengthError> Reader<'a, E> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a, E> {
        Reader {
            rest: bytes,
            error: PhantomData,
        }
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(super) fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    pub(super) fn bytes(&mut self, len: usize, what: &'static str) -> Result<&'a [u8], E> {
        let split = self.rest.split_at_checked(len);
        let (taken, rest) = split.ok_or_else(|| E::truncated(what))?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], E> {
        let split = self.rest.split_first_chunk();
        let (taken, rest) = split.ok_or_else(|| E::truncated(what))?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline]
    pub(super) fn u8(&mut self, what: &'static str) -> Result<u8, E> {
        self.array(what).map(u8::from_le_bytes)
    }

    #[inline]
    pub(super) fn u16(&mut self, what: &'static str) -> Result<u16, E> {
        self.array(what).map(u16::from_le_bytes)
    }

    #[inline]
    pub(super) fn u32(&mut self, what: &'static str) -> Result<u32, E> {
        self.array(what).map(u32::from_le_bytes)
    }

    #[inline]
    pub(super) fn u64(&mut self, what: &'static str) -> Result<u64, E> {
        self.array(what).map(u64::from_le_bytes)
    }

    /// Refuses bytes that are left.
    pub(super) fn end(&self) -> Result<(), E> {
        match self.rest {
            [] => Ok(()),
            rest => Err(E::trailing(rest.len())),
        }
    }
}

impl<'a> Reader<'a> {
    pub(super) fn digest(&mut self, what: &'static str) -> Result<Digest, WireError> {
        self.array(what).map(Digest)
    }

    pub(super) fn signature(&mut self, what: &'static str) -> Result<Signature, WireError> {
        self.array(what).map(Signature)
    }

    pub(super) fn seal(&mut self, what: &'static str) -> Result<Seal, WireError> {
        self.array(what).map(Seal)
    }

    pub(super) fn client(&mut self, what: &'static str) -> Result<ClientId, WireError> {
        self.array(what).map(ClientId)
    }

    pub(super) fn node(&mut self, what: &'static str) -> Result<NodeId, WireError> {
        self.u16(what).map(NodeId)
    }

    /// A number in groups of seven bits, lowest first, with the top bit set in all groups but the
    /// last. Each number has one encoding: the last of several groups is not 0, and nothing lies
    /// beyond 64 bits.
    #[inline]
    pub(super) fn varint(&mut self, what: &'static str) -> Result<u64, WireError> {
        let (mut number, mut shift) = (0, 0);
        loop {
            let byte = self.u8(what)?;
            let group = u64::from(byte & 0x7f);
            let lost = shift > 57 && group >> (64 - shift) != 0;
            if lost || (byte == 0 && shift > 0) {
                return Err(WireError::Case {
                    what: "last group of a number",
                    found: byte,
                });
            }
            number |= group << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
            shift += 7;
            if shift > 63 {
                return Err(WireError::Case {
                    what: "last group of a number",
                    found: byte,
                });
            }
        }
    }

    /// A byte that must be 0 or 1, so that every message has one encoding.
    pub(super) fn flag(&mut self, what: &'static str) -> Result<bool, WireError> {
        match self.u8(what)? {
            0 => Ok(false),
            1 => Ok(true),
            found => Err(WireError::Case {
                what: "flag (0 or 1)",
                found,
            }),
        }
    }

    /// A count of at most `limit`.
    pub(super) fn count_u16(
        &mut self,
        what: &'static str,
        limit: usize,
    ) -> Result<usize, WireError> {
        let count = self.u16(what)?;
        within(what, u64::from(count), limit as u64).map(|()| usize::from(count))
    }

    /// A count of at most `limit`.
    pub(super) fn count_u32(&mut self, what: &'static str, limit: u64) -> Result<u32, WireError> {
        let count = self.u32(what)?;
        within(what, u64::from(count), limit).map(|()| count)
    }

    /// A length of at most `limit`, and as many bytes.
    pub(super) fn sized(
        &mut self,
        what: &'static str,
        limit: usize,
    ) -> Result<&'a [u8], WireError> {
        let len = self.count_u32(what, limit as u64)?;
        self.bytes(len as usize, what)
    }
}

fn within(what: &'static str, found: u64, limit: u64) -> Result<(), WireError> {
    if found > limit {
        return Err(WireError::Limit { what, found, limit });
    }
    Ok(())
}

/// Reads `count` entries, strictly ascending by `key`. Each takes at least `entry_bytes_min` bytes.
/// The reader allocates memory only if the message still has enough bytes for all of them.
pub(super) fn read_ascending<T, K: Ord>(
    reader: &mut Reader<'_>,
    count: usize,
    entry_bytes_min: usize,
    what: &'static str,
    read: impl Fn(&mut Reader<'_>) -> Result<T, WireError>,
    key: impl Fn(&T) -> K,
) -> Result<Vec<T>, WireError> {
    if reader.remaining() < count.saturating_mul(entry_bytes_min) {
        return Err(WireError::Truncated(what));
    }
    let mut entries: Vec<T> = Vec::with_capacity(count);
    for _ in 0..count {
        let entry = read(reader)?;
        if entries.last().is_some_and(|last| key(last) >= key(&entry)) {
            return Err(WireError::Order(what));
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// The longest number in groups of seven bits. Bytes.
pub(super) const VARINT_BYTES_MAX: usize = 10;

/// Appends a number in groups of seven bits; see [`Reader::varint`].
#[inline]
pub(super) fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    let lowest = |number: u64| number.to_le_bytes()[0];
    while number >= 0x80 {
        out.push(lowest(number) | 0x80);
        number >>= 7;
    }
    out.push(lowest(number));
}

/// The encoded length of a part.
pub(super) fn length(len: usize) -> u32 {
    u32::try_from(len).expect("messages are far below 4 GiB")
}

/// The encoded number of nodes.
pub(super) fn count(len: usize) -> u16 {
    u16::try_from(len).expect("node ids have 16 bits, and no node counts twice")
}
