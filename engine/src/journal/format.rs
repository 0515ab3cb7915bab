//! The bytes of a segment: a header, then entries.
//!
//! ```text
//! segment  header (4096 bytes) | entry … | parity of the last write | zeros, or old bytes of a recycled file
//! header   magic [8] | version u32 | node u16 | 0 u16 | epoch u32 | 0 u32 | number u64 | length u64 | cluster [32] | salt u64 | 0 … | check u64
//! entry    header | payload | zeros up to a multiple of 8
//!          └ check u64 | payload check u64 | length u32 | kind u8 | 0 [3] | seq u64 | durable u64
//! ```
//!
//! | kind | payload | written |
//! |---|---|---|
//! | 1 to 63 | a record ([`super::record`]) | when the replica stores it; `seq` numbers the records |
//! | 64 | preamble ([`super::preamble`]) | first in every segment |
//! | 65 | mark, empty | when the journal becomes idle, and when it is opened and closed |
//! | 66 | pruned: decree u64 | before segments are removed |
//! | 67 | span: oldest u64, newest u64 | only in the [`manifest`](super::manifest) |
//!
//! Numbers are little endian. `durable` is the newest record that was durable when the entry was
//! written ([`super::scan`] uses it). Entries that are not records carry the `seq` of the record
//! before them.
//!
//! *Checks.* Each is an xxh3. Those of an entry have the seed `salt + offset`, and the first one
//! covers the rest of the entry's header. Each segment draws its salt at random. So an entry is valid
//! only where it was written, and only until its file is recycled. Clients do not know the salt, so
//! they cannot put valid entries into their payloads. The header has a check of its own, so it costs
//! little to see that no entry begins at an offset.
//!
//! *Cost.* 40 bytes per entry, and one pass over the bytes at 10 GB/s or more.

use std::ops::Range;

use twostep_crypto::{ClusterId, Epoch, NodeId};
// This library finds the vector instructions of the processor while it runs.
use twox_hash::XxHash3_64;

/// The format of this program. Version 2 has the values of protocol version 2, version 3 those of
/// version 3, and a manifest. Version 4 has salts.
pub const VERSION: u32 = 4;
pub const HEADER_BYTES: usize = 4096;
/// The length of an entry without its payload. Bytes.
pub const ENTRY_HEADER_BYTES: usize = 40;

/// Where the header has the salt.
pub(crate) const SALT_AT: usize = 72;
const MAGIC: [u8; 8] = *b"2STEPLOG";
const CHECK_BYTES: usize = 8;

/// Kinds below this one are records.
const RECORDS_END: u8 = 64;
pub const PREAMBLE: u8 = 64;
pub const MARK: u8 = 65;
pub const PRUNED: u8 = 66;
pub const SPAN: u8 = 67;

/// The node that a journal belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub node: NodeId,
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub owner: Owner,
    /// The number of the segment, from 1.
    pub number: u64,
    pub length: u64,
    /// Tells the entries of this segment from older ones in the same file.
    pub salt: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderError {
    Damaged,
    /// Another version of the program wrote the header.
    Version(u32),
}

impl Header {
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let fields: [&[u8]; 8] = [
            &MAGIC,
            &VERSION.to_le_bytes(),
            &u32::from(self.owner.node.0).to_le_bytes(),
            &u64::from(self.owner.epoch.0).to_le_bytes(),
            &self.number.to_le_bytes(),
            &self.length.to_le_bytes(),
            &self.owner.cluster.0,
            &self.salt.to_le_bytes(),
        ];
        let mut at = 0;
        for field in fields {
            bytes[at..at + field.len()].copy_from_slice(field);
            at += field.len();
        }
        let (covered, check) = bytes.split_at_mut(HEADER_BYTES - CHECK_BYTES);
        check.copy_from_slice(&XxHash3_64::oneshot(covered).to_le_bytes());
        bytes
    }

    /// Decodes a header. Only the magic and the version have the same place in all versions, so
    /// they are checked first.
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<Header, HeaderError> {
        let version = u32::from_le_bytes(array(bytes, 8));
        let (covered, check) = bytes.split_at(HEADER_BYTES - CHECK_BYTES);
        let intact = XxHash3_64::oneshot(covered).to_le_bytes() == check;
        if bytes[..8] != MAGIC {
            return Err(HeaderError::Damaged);
        }
        if version != VERSION {
            // A damaged bit must not look like another version. Every version has the check last.
            return Err(if intact {
                HeaderError::Version(version)
            } else {
                HeaderError::Damaged
            });
        }
        if !intact {
            return Err(HeaderError::Damaged);
        }
        Ok(Header {
            owner: Owner {
                node: NodeId(u16::from_le_bytes(array(bytes, 12))),
                epoch: Epoch(u32::from_le_bytes(array(bytes, 16))),
                cluster: ClusterId(array(bytes, 40)),
            },
            number: u64::from_le_bytes(array(bytes, 24)),
            length: u64::from_le_bytes(array(bytes, 32)),
            salt: u64::from_le_bytes(array(bytes, SALT_AT)),
        })
    }
}

/// The beginning of an entry. Its payload may be damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHeader {
    payload_check: u64,
    length: usize,
    pub kind: u8,
    /// The number of its record, or of the record before it.
    pub seq: u64,
    /// The newest record that was durable when the entry was written.
    pub durable: u64,
}

impl EntryHeader {
    /// The header at the beginning of `bytes`, which stand at `offset` of a segment with this salt.
    /// None if no entry was written there.
    pub fn at(bytes: &[u8], salt: u64, offset: usize) -> Option<EntryHeader> {
        let header = bytes.first_chunk::<ENTRY_HEADER_BYTES>()?;
        let kind = header[20];
        // Most candidates are zeros, and need no hash.
        let plain = kind != 0 && header[21..24] == [0; 3];
        if !plain || u64::from_le_bytes(array(header, 0)) != check(&header[8..], salt, offset) {
            return None;
        }
        Some(EntryHeader {
            payload_check: u64::from_le_bytes(array(header, 8)),
            length: u32::from_le_bytes(array(header, 16)) as usize,
            kind,
            seq: u64::from_le_bytes(array(header, 24)),
            durable: u64::from_le_bytes(array(header, 32)),
        })
    }

    /// The same if one byte of the header is wrong. Its check proves the correction.
    pub(super) fn corrected(bytes: &[u8], salt: u64, offset: usize) -> Option<EntryHeader> {
        let found = *bytes.first_chunk::<ENTRY_HEADER_BYTES>()?;
        let mut changes =
            (0..ENTRY_HEADER_BYTES).flat_map(|at| (0..=u8::MAX).map(move |by| (at, by)));
        changes.find_map(|(at, by)| {
            let mut header = found;
            header[at] ^= by;
            EntryHeader::at(&header, salt, offset)
        })
    }

    pub(super) fn is_record(&self) -> bool {
        self.kind < RECORDS_END
    }

    /// The length of its entry.
    pub(super) fn entry_bytes(&self) -> usize {
        entry_bytes(self.length)
    }

    pub(super) fn payload_bytes(&self) -> usize {
        self.length
    }
}

/// An entry in the bytes of its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub header: EntryHeader,
    pub payload: &'a [u8],
}

impl<'a> Entry<'a> {
    pub fn is_record(&self) -> bool {
        self.header.is_record()
    }

    /// The entry at `offset` of a segment with this salt, if it is valid.
    pub fn read(segment: &'a [u8], salt: u64, offset: usize) -> Option<Entry<'a>> {
        Entry::at(segment.get(offset..)?, salt, offset)
    }

    /// The same for `bytes` that begin at that offset.
    pub fn at(bytes: &'a [u8], salt: u64, offset: usize) -> Option<Entry<'a>> {
        let header = EntryHeader::at(bytes, salt, offset)?;
        let covered = bytes.get(ENTRY_HEADER_BYTES..entry_bytes(header.length))?;
        (check(covered, salt, offset) == header.payload_check).then(|| Entry {
            header,
            payload: &covered[..header.length],
        })
    }

    pub fn bytes(&self) -> usize {
        entry_bytes(self.payload.len())
    }
}

/// The length of an entry with a payload of this length.
pub fn entry_bytes(payload: usize) -> usize {
    ENTRY_HEADER_BYTES + padded(payload)
}

/// Appends the entry that will stand at `offset` of the segment with this salt. `write` appends the
/// payload. Returns the range of the payload in `out`.
pub fn write_entry(
    out: &mut Vec<u8>,
    (salt, offset): (u64, usize),
    (kind, seq, durable): (u8, u64, u64),
    write: impl FnOnce(&mut Vec<u8>),
) -> Range<usize> {
    let begin = out.len();
    out.resize(begin + ENTRY_HEADER_BYTES, 0);
    write(out);
    let payload = begin + ENTRY_HEADER_BYTES..out.len();
    out.resize(begin + entry_bytes(payload.len()), 0);
    let length = u32::try_from(payload.len()).expect("a record is far below 4 GiB");
    let (header, covered) = out[begin..].split_at_mut(ENTRY_HEADER_BYTES);
    header[8..16].copy_from_slice(&check(covered, salt, offset).to_le_bytes());
    header[16..20].copy_from_slice(&length.to_le_bytes());
    header[20] = kind;
    header[24..32].copy_from_slice(&seq.to_le_bytes());
    header[32..40].copy_from_slice(&durable.to_le_bytes());
    let check = check(&header[8..], salt, offset);
    header[..8].copy_from_slice(&check.to_le_bytes());
    payload
}

fn check(covered: &[u8], salt: u64, offset: usize) -> u64 {
    XxHash3_64::oneshot_with_seed(salt.wrapping_add(offset as u64), covered)
}

fn padded(length: usize) -> usize {
    length.next_multiple_of(8)
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N]
        .try_into()
        .expect("the caller checked the length")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        Header {
            owner: Owner {
                cluster: ClusterId([7; 32]),
                epoch: Epoch(3),
                node: NodeId(258),
            },
            number: 12,
            length: 1 << 20,
            salt: 0x0123_4567_89ab_cdef,
        }
    }

    #[test]
    fn a_header_is_decoded_and_every_damaged_byte_is_found() {
        let bytes = header().encode();
        assert_eq!(Header::decode(&bytes), Ok(header()));
        for at in 0..HEADER_BYTES {
            let mut damaged = bytes;
            damaged[at] ^= 1;
            let decoded = Header::decode(&damaged);
            assert_eq!(decoded, Err(HeaderError::Damaged), "byte {at}");
        }
    }

    #[test]
    fn an_intact_header_of_another_version_is_reported() {
        for version in [1, 2, 3] {
            let mut bytes = header().encode();
            bytes[8] = version;
            let check = XxHash3_64::oneshot(&bytes[..HEADER_BYTES - CHECK_BYTES]);
            bytes[HEADER_BYTES - CHECK_BYTES..].copy_from_slice(&check.to_le_bytes());
            let expected = HeaderError::Version(u32::from(version));
            assert_eq!(Header::decode(&bytes), Err(expected));
        }
    }

    #[test]
    fn an_entry_is_valid_only_where_it_was_written() {
        let mut segment = vec![0; 64];
        write_entry(&mut segment, (5, 64), (1, 9, 8), |out| {
            out.extend_from_slice(b"thirteen byte");
        });
        let entry = Entry::read(&segment, 5, 64).unwrap();
        let header = entry.header;
        assert_eq!((header.kind, header.seq, header.durable), (1, 9, 8));
        assert_eq!(entry.payload, b"thirteen byte");
        assert_eq!(segment.len(), 64 + entry.bytes());
        assert_eq!(Entry::read(&segment, 6, 64), None, "another salt");
        assert_eq!(Entry::read(&segment, 5, 0), None, "nothing was written");
        let moved = &segment[8..];
        assert_eq!(Entry::read(moved, 5, 56), None, "another place");
        for at in 64..segment.len() {
            let mut damaged = segment.clone();
            damaged[at] ^= 0x10;
            assert_eq!(Entry::read(&damaged, 5, 64), None, "byte {at}");
        }
        for length in 0..segment.len() {
            assert_eq!(Entry::read(&segment[..length], 5, 64), None, "cut {length}");
        }
    }
}
