//! The image of a store: `"kv 2" | keys u64 | deadlines u64 | { key_len u16 | key | value_len u32 | value } …`.
//! The entries of the keys ascend strictly. Those of the deadlines follow and ascend, too: their keys are
//! `deadline u64, big endian | key`, without values. Equal contents give equal images. It is cut into
//! chunks.
//!
//! A store that ever had a lease writes `"kv 3"` and a third number. The entries of its lease table come last.
//! A migrated store begins with `"kv 1"`, which has only the first number.

use std::io;

use super::codec::KEY_BYTES_MAX;
use crate::disk::newer;
use crate::execution::state_machine::{ChunkSource, SnapshotReader};

/// The length of all chunks but the last. Bytes.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

const MAGIC_WITHOUT_DEADLINES: [u8; 4] = *b"kv 1";
const MAGIC: [u8; 4] = *b"kv 2";
const MAGIC_WITH_LEASES: [u8; 4] = *b"kv 3";
/// The longest key of an entry: that of a deadline.
const ENTRY_KEY_BYTES_MAX: usize = 8 + KEY_BYTES_MAX;

/// The entries of a store at one moment, keys strictly ascending.
pub(super) trait Entries: Send {
    /// Passes the next entry to `sink`; false at the end.
    fn next(&mut self, sink: impl FnMut(&[u8], &[u8])) -> io::Result<bool>;
}

/// An entry behind the keys.
#[derive(Clone, Copy)]
pub(super) enum TimedEntry<'a> {
    Deadline(&'a [u8]),
    Lease(&'a [u8], &'a [u8]),
}

pub(super) struct Image<E> {
    entries: E,
    /// The header, or the rest of an entry that did not fit its chunk; and how much of that was written.
    part: Vec<u8>,
    written: usize,
}

impl<E: Entries> Image<E> {
    pub(super) fn new(counts: [u64; 3], entries: E) -> Image<E> {
        Image {
            entries,
            part: header(counts),
            written: 0,
        }
    }
}

impl<E: Entries> SnapshotReader for Image<E> {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let rest = &self.part[self.written..];
        let fits = rest.len().min(CHUNK_BYTES.saturating_sub(chunk.len()));
        chunk.extend_from_slice(&rest[..fits]);
        self.written += fits;
        while chunk.len() < CHUNK_BYTES {
            let write = |key: &[u8], value: &[u8]| {
                write_entry(key, value, |bytes| chunk.extend_from_slice(bytes));
            };
            if !self.entries.next(write)? {
                break;
            }
            if chunk.len() > CHUNK_BYTES {
                (self.part, self.written) = (chunk.split_off(CHUNK_BYTES), 0);
            }
        }
        Ok(!chunk.is_empty())
    }
}

/// Decodes an image and passes every entry to `keep`, or to `keep_timed`. It holds one chunk and one
/// incomplete entry.
pub(super) fn read(
    chunks: &mut dyn ChunkSource,
    mut keep: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    mut keep_timed: impl FnMut(TimedEntry<'_>),
) -> io::Result<()> {
    let (mut promised, mut found) = (None, 0);
    let (mut chunk, mut rest) = (Vec::new(), Vec::new());
    // Smaller than every key.
    let mut last = Vec::new();
    while chunks.next(&mut chunk)? {
        rest.extend_from_slice(&chunk);
        let mut unread = rest.as_slice();
        if promised.is_none() {
            promised = read_header(&mut unread)?;
        }
        let Some([keys, deadlines, _]) = promised else {
            continue;
        };
        let first_lease = keys.saturating_add(deadlines);
        while let Some((key, value)) = read_entry(&mut unread)? {
            if found == keys || found == first_lease {
                last.clear();
            }
            if *key <= *last {
                return Err(broken("keys do not ascend"));
            }
            last.clear();
            last.extend_from_slice(key);
            if found < keys && key.len() <= KEY_BYTES_MAX {
                keep(key, value)?;
            } else if found >= first_lease {
                keep_timed(TimedEntry::Lease(key, value));
            } else if found >= keys && key.len() > 8 && value.is_empty() {
                keep_timed(TimedEntry::Deadline(key));
            } else {
                return Err(broken("an entry is in the wrong place"));
            }
            found += 1;
        }
        let used = rest.len() - unread.len();
        rest.drain(..used);
    }
    let promised = promised.and_then(|counts| counts.into_iter().try_fold(0, u64::checked_add));
    if !rest.is_empty() || promised != Some(found) {
        return Err(broken("it ends too early or too late"));
    }
    Ok(())
}

fn header(counts: [u64; 3]) -> Vec<u8> {
    let (magic, numbers) = if counts[2] == 0 {
        (MAGIC, 2)
    } else {
        (MAGIC_WITH_LEASES, 3)
    };
    [
        &magic,
        counts.map(u64::to_le_bytes)[..numbers].as_flattened(),
    ]
    .concat()
}

/// Takes the header off `unread`; none if it is incomplete.
fn read_header(unread: &mut &[u8]) -> io::Result<Option<[u64; 3]>> {
    let numbers = match unread.first_chunk() {
        None => return Ok(None),
        Some(&MAGIC_WITHOUT_DEADLINES) => 1,
        Some(&MAGIC) => 2,
        Some(&MAGIC_WITH_LEASES) => 3,
        Some(found) if newer::has_newer_magic(found, &MAGIC_WITH_LEASES) => {
            return Err(newer::error());
        }
        Some(_) => return Err(broken("it has another header")),
    };
    Ok(unread.split_off(..MAGIC.len() + 8 * numbers).map(|header| {
        let (counts, _) = header[MAGIC.len()..].as_chunks();
        [0, 1, 2].map(|place| counts.get(place).copied().map_or(0, u64::from_le_bytes))
    }))
}

/// The length of the entry of a key with a value of this length.
pub(super) fn entry_bytes(key: &[u8], value_bytes: usize) -> u64 {
    (size_of::<u16>() + key.len() + size_of::<u32>() + value_bytes) as u64
}

fn write_entry(key: &[u8], value: &[u8], mut sink: impl FnMut(&[u8])) {
    let key_len = u16::try_from(key.len()).expect("a key is short");
    let value_len = u32::try_from(value.len()).expect("a value is bounded by a request");
    sink(&key_len.to_le_bytes());
    sink(key);
    sink(&value_len.to_le_bytes());
    sink(value);
}

/// Takes the first entry off `unread`; none if it is incomplete.
fn read_entry<'a>(unread: &mut &'a [u8]) -> io::Result<Option<(&'a [u8], &'a [u8])>> {
    let Some((len, rest)) = unread.split_first_chunk() else {
        return Ok(None);
    };
    let len = usize::from(u16::from_le_bytes(*len));
    if len == 0 || len > ENTRY_KEY_BYTES_MAX {
        return Err(broken("a key has a wrong length"));
    }
    let entry = rest.split_at_checked(len).and_then(|(key, rest)| {
        let (len, rest) = rest.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        *unread = rest;
        Some((key, value))
    });
    Ok(entry)
}

fn broken(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the chunks are not an image of a key-value store: {what}"),
    )
}
