//! The files of the order. A *part* has the notes of consecutive decrees, and one segment of a
//! journal with their bodies.
//!
//! | file | content |
//! |---|---|
//! | `D.notes` | records, from decree D on: `length u32 \| xxh3 u64 \| record`, in postcard's format |
//! | `D.bodies` | a second name of the segment. So no body is written twice, and it outlives the journal |
//! | `D.*.damaged` | a last part without a sound note, until the retention has passed it |
//!
//! A damaged record ends its part. The learner then lacks the later decrees of that part, and others serve them.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::disk::file_system::{self, Access};
use crate::disk::folder::File;
use crate::disk::frame::FrameCodec;
use crate::journal::archive::{EntryLocation, body_in};

const FRAMES: FrameCodec = FrameCodec::plain(usize::MAX).with_checksum(0);
const HEADER_BYTES: usize = FRAMES.header_bytes();

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record<'a> {
    Decree {
        decree: u64,
        /// Of the body, as all learners count it.
        length: usize,
        note: &'a [u8],
        #[serde(borrow)]
        body: Place<'a>,
    },
    Certificate {
        decree: u64,
        bytes: &'a [u8],
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Place<'a> {
    /// An entry of the segment.
    Entry {
        salt: u64,
        offset: usize,
        bytes: usize,
    },
    /// The file system gives no second names.
    Here(&'a [u8]),
}

impl Record<'_> {
    pub fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; HEADER_BYTES]);
        postcard::to_io(self, &mut *out).expect("memory takes any record");
        let (header, record) = out[start..].split_at_mut(HEADER_BYTES);
        header.copy_from_slice(
            &FRAMES
                .header(0, record)
                .expect("a decree is far below 4 GiB"),
        );
    }
}

pub(super) fn notes_path(folder: &Path, first: u64) -> PathBuf {
    folder.join(format!("{first:020}.notes"))
}

pub(super) fn bodies_path(folder: &Path, first: u64) -> PathBuf {
    folder.join(format!("{first:020}.bodies"))
}

/// The first decrees of all parts. A part may lack one of its files.
pub(super) fn list(folder: &Path) -> io::Result<BTreeSet<u64>> {
    let first = |name: &str| -> Option<u64> {
        name.strip_suffix(".notes")
            .or(name.strip_suffix(".bodies"))?
            .parse()
            .ok()
    };
    Ok(file_system::list(folder)?
        .iter()
        .filter_map(|name| first(name))
        .collect())
}

/// The notes of one part in memory.
#[derive(Debug)]
pub(super) struct Part {
    pub first: u64,
    notes: Box<dyn File>,
    /// The sound records so far.
    bytes: Vec<u8>,
    /// Where the records of the decrees are, and those of the certificates.
    decrees: Vec<Range<usize>>,
    certificates: Vec<Range<usize>>,
    /// Whether the next record has the right checksum, but no form that this release knows.
    pub has_unknown_record: bool,
}

impl Part {
    pub fn open(folder: &Path, first: u64) -> io::Result<Part> {
        let notes = file_system::open(&notes_path(folder, first), Access::Read)?;
        let mut part = Part {
            first,
            notes,
            bytes: Vec::new(),
            decrees: Vec::new(),
            certificates: Vec::new(),
            has_unknown_record: false,
        };
        part.refresh()?;
        Ok(part)
    }

    /// Reads the records that were added meanwhile.
    pub fn refresh(&mut self) -> io::Result<()> {
        let mut at = self.bytes.len();
        file_system::read_rest(&*self.notes, &mut self.bytes)?;
        let mut bytes = Vec::new();
        while let Ok(Some(_)) = FRAMES.read(&mut &self.bytes[at..], &mut bytes) {
            let next = at + HEADER_BYTES + bytes.len();
            let place = at + HEADER_BYTES..next;
            match postcard::from_bytes(&bytes) {
                Ok(Record::Decree { decree, .. }) if decree == self.end() => {
                    self.decrees.push(place);
                }
                Ok(Record::Certificate { .. }) => self.certificates.push(place),
                Ok(Record::Decree { .. }) => break,
                Err(_) => {
                    self.has_unknown_record = true;
                    break;
                }
            }
            at = next;
        }
        self.bytes.truncate(at);
        Ok(())
    }

    /// The decree after its last one.
    pub fn end(&self) -> u64 {
        self.first + self.decrees.len() as u64
    }

    pub fn memory(&self) -> usize {
        self.bytes.len()
    }

    fn record(&self, place: &Range<usize>) -> Option<Record<'_>> {
        postcard::from_bytes(&self.bytes[place.clone()]).ok()
    }

    pub fn decree(&self, decree: u64) -> Option<Record<'_>> {
        let place = usize::try_from(decree.checked_sub(self.first)?).ok()?;
        self.record(self.decrees.get(place)?)
    }

    /// The oldest certificate from this decree on.
    pub fn certificate(&self, from: u64) -> Option<&[u8]> {
        self.certificates
            .iter()
            .find_map(|place| match self.record(place)? {
                Record::Certificate { decree, bytes } if decree >= from => Some(bytes),
                _ => None,
            })
    }
}

/// Appends the body that an entry of a segment holds. Returns false if the entry is damaged.
pub(super) fn read_body(
    segment: &dyn File,
    place: EntryLocation,
    scratch: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> bool {
    scratch.resize(place.bytes, 0);
    let read = segment.read_at(scratch, place.offset as u64);
    let body = body_in(scratch, place).filter(|_| read.is_ok());
    body.map(|(_, body)| out.extend_from_slice(body)).is_some()
}
