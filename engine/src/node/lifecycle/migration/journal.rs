//! Reads a journal of format 2: what its node voted for and learned, and where the bodies are.
//!
//! ```text
//! segment   header [4096] | entry … | zeros
//! header    "2STEPLOG" | 2 u32 | node u16 | 0 [10] | number u64 | length u64 | cluster [32] | 0 … | xxh3 u64
//! entry     check u64 | length u32 | kind u8 | 0 [3] | seq u64 | durable u64 | payload | zeros up to a multiple of 8
//! payload   decree u64 | value [32] | has body u8 | regency u64, unless learned | body       proposal, vote, learned
//!           born u8 | pruned u64 | …                                                         preamble, first in a segment
//! ```
//!
//! `seq` counts the records. `durable` is the newest one that was synced when the entry was written,
//! which tells damage from a write that a power cut tore.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;

use twostep_crypto::Scope;
use xxhash_rust::xxh3::xxh3_64;

use crate::node::lifecycle::format2_requests::{self as requests, Bytes};
use crate::types::{Decree, Digest};

const HEADER_BYTES: usize = 4096;
const ENTRY_HEADER_BYTES: usize = 32;
const SEGMENT_BYTES_MAX: u64 = 4 << 30;
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

const PROPOSAL: u8 = 2;
const VOTE: u8 = 3;
const LEARNED: u8 = 4;
/// Lower kinds are records.
const PREAMBLE: u8 = 64;
const PRUNED: u8 = 66;

#[derive(Default)]
pub struct Journal {
    /// The newest vote for each decree: its regency and value.
    pub votes: BTreeMap<Decree, (u64, Digest)>,
    pub learned: BTreeMap<Decree, Digest>,
    /// By value. Each has that value.
    pub bodies: BTreeMap<Digest, BodyPlace>,
    /// False if the node lost an earlier journal.
    is_born: bool,
    /// Records up to this decree may be gone.
    pruned: Decree,
    /// The newest record so far.
    seq: Option<u64>,
}

#[derive(Clone)]
pub struct BodyPlace {
    segment: Rc<Path>,
    offset: usize,
    len: usize,
}

impl BodyPlace {
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut body = vec![0; self.len];
        File::open(&self.segment)?.read_exact_at(&mut body, self.offset as u64)?;
        Ok(body)
    }
}

struct Entry<'a> {
    kind: u8,
    seq: u64,
    durable: u64,
    payload: &'a [u8],
}

impl Journal {
    /// Returns the number of its node, too.
    pub fn read(folder: &Path, scope: &Scope) -> io::Result<(u16, Journal)> {
        let mut segments = BTreeMap::new();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let number = |name: &str| name.strip_prefix("segment-")?.parse::<u64>().ok();
            if let Some(number) = entry.file_name().to_str().and_then(number) {
                segments.insert(number, Rc::from(entry.path()));
            }
        }
        let (mut journal, mut node) = (Journal::default(), None);
        for (number, path) in segments {
            let damaged = || {
                io::Error::other(format!(
                    "segment {number} is damaged, or one before it is missing"
                ))
            };
            if fs::metadata(&path)?.len() > SEGMENT_BYTES_MAX {
                return Err(damaged());
            }
            let bytes = fs::read(&path)?;
            // It was made ahead, and never used.
            if node.is_some() && bytes.iter().skip(HEADER_BYTES).all(|byte| *byte == 0) {
                continue;
            }
            let owner =
                owner(&bytes, number, scope).filter(|owner| node.is_none_or(|node| node == *owner));
            node = Some(owner.ok_or_else(damaged)?);
            journal
                .read_entries(&bytes, number, &path, scope)
                .ok_or_else(damaged)?;
        }
        let node = node.ok_or_else(|| io::Error::other("it has no segments"))?;
        Ok((node, journal))
    }

    /// Whether it has each vote that its node ever cast for this decree, and for all later ones.
    pub fn has_all_votes(&self, decree: Decree) -> bool {
        // A node without its disk voted again only above all decrees for which it had voted before.
        let voted_again = self
            .votes
            .keys()
            .next()
            .is_some_and(|first| *first <= decree);
        decree > self.pruned && (self.is_born || voted_again)
    }

    /// None if the segment is damaged.
    fn read_entries(
        &mut self,
        bytes: &[u8],
        number: u64,
        path: &Rc<Path>,
        scope: &Scope,
    ) -> Option<()> {
        let mut offset = HEADER_BYTES;
        while let Some(entry) = Entry::at(bytes, number, offset) {
            let expected = self.seq.map(|seq| seq + u64::from(entry.kind < PREAMBLE));
            if expected.map_or(entry.kind != PREAMBLE, |seq| seq != entry.seq) {
                return None;
            }
            self.seq = Some(entry.seq);
            let end = offset + ENTRY_HEADER_BYTES + entry.payload.len();
            if let Some((value, body)) = self.take(&entry)? {
                // The writer of a false body lies, and others have the true one.
                if requests::value(body, scope) == Some(value) {
                    let (segment, len) = (Rc::clone(path), body.len());
                    let offset = end - len;
                    self.bodies.insert(
                        value,
                        BodyPlace {
                            segment,
                            offset,
                            len,
                        },
                    );
                }
            }
            offset = end.next_multiple_of(8);
        }
        let mut later = (offset..bytes.len())
            .step_by(8)
            .filter_map(|at| Entry::at(bytes, number, at));
        let newest = self.seq?;
        later.all(|entry| entry.durable <= newest).then_some(())
    }

    /// Returns the body of the entry with its value, if it has one.
    fn take<'a>(&mut self, entry: &Entry<'a>) -> Option<Option<(Digest, &'a [u8])>> {
        let mut payload = Bytes(entry.payload);
        match entry.kind {
            PREAMBLE | PRUNED => {
                if entry.kind == PREAMBLE {
                    self.is_born = payload.u8()? == 1;
                }
                self.pruned = self.pruned.max(Decree(payload.u64()?));
            }
            PROPOSAL | VOTE | LEARNED => {
                let (decree, value) = (Decree(payload.u64()?), Digest(payload.array()?));
                let has_body = payload.u8()? == 1;
                if entry.kind == LEARNED {
                    self.learned.insert(decree, value);
                } else if let (regency, VOTE) = (payload.u64()?, entry.kind) {
                    self.votes.insert(decree, (regency, value));
                }
                return Some(has_body.then_some((value, payload.0)));
            }
            _ => {}
        }
        Some(None)
    }
}

/// The node of a sound header of this cluster.
fn owner(segment: &[u8], number: u64, scope: &Scope) -> Option<u16> {
    let (header, check) = segment.get(..HEADER_BYTES)?.split_last_chunk()?;
    let mut fields = Bytes(header);
    let is_format_2 = fields.array()? == *b"2STEPLOG" && fields.u32()? == 2;
    let node = fields.u16()?;
    fields.take(10)?;
    let is_whole = fields.u64()? == number && fields.u64()? == segment.len() as u64;
    let is_ours = fields.array()? == scope.cluster().0;
    (is_format_2 && is_whole && is_ours && xxh3_64(header).to_le_bytes() == *check).then_some(node)
}

impl Entry<'_> {
    fn at(segment: &[u8], number: u64, offset: usize) -> Option<Entry<'_>> {
        let bytes = segment.get(offset..)?;
        let mut fields = Bytes(bytes);
        let (check, len) = (fields.u64()?, fields.u32()? as usize);
        let [kind @ 1..=PRUNED, 0, 0, 0] = fields.array()? else {
            return None;
        };
        let covered = bytes.get(8..ENTRY_HEADER_BYTES + len.next_multiple_of(8))?;
        let place = ((number << 40) ^ offset as u64)
            .wrapping_add(1)
            .wrapping_mul(MIX);
        (xxh3_64(covered) ^ place == check).then_some(Entry {
            kind,
            seq: fields.u64()?,
            durable: fields.u64()?,
            payload: fields.take(len)?,
        })
    }
}
