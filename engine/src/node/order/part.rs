//! The files of the order. A *part* has the notes of consecutive decrees, and their bodies.
//!
//! | file | content |
//! |---|---|
//! | `D.notes` | records, from decree D on: `length u32 \| xxh3 u64 \| record \| link`, in postcard's format |
//! | `D.bodies` | entries of a journal: a hard link to one of its segments, or a file of its own |
//! | `D.*.new` | a part that is being repaired or copied |
//! | `D.*.damaged` | a part that cannot be read, until the retention has passed it |
//!
//! Large bodies stay where the journal wrote them. A segment gets at most one hard link, so a copy
//! of the directory without links is at most twice as large. A part ends where the next one begins.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::disk::file_system::{self, Access, Source};
use crate::disk::folder::File;
use crate::disk::frame::FrameCodec;
use crate::execution::link::Link;
use crate::journal::archive::{EntryLocation, body_in};
use crate::journal::format::SALT_AT;

const FRAMES: FrameCodec = FrameCodec::plain(usize::MAX).with_checksum(0);
const HEADER_BYTES: usize = FRAMES.header_bytes();
/// Begins a bodies file that is not a journal segment. The salt is at the same offset in both.
const BODIES_MAGIC: &[u8; 16] = b"twostep bodies 1";
const SEGMENT_MAGIC: &[u8] = b"2STEP";
/// The minimum size of a read, so that one read fetches many small bodies.
const READ_AHEAD_BYTES: usize = 64 << 10;
/// A part that a node has filled has about half as many bytes of bodies.
const LOADED_BYTES_MAX: u64 = 128 << 20;
/// The overhead of a decree on disk, in addition to its body and its note.
const DECREE_BYTES: u64 = 192;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record<'a> {
    Decree {
        decree: u64,
        /// The length of the body, as all learners count it.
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

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Place<'a> {
    /// An entry of the file of bodies.
    Entry {
        salt: u64,
        offset: usize,
        bytes: usize,
    },
    /// The body itself. Only release 0.2.0 stores this variant on disk.
    Here(&'a [u8]),
}

impl Record<'_> {
    pub fn write(&self, link: Option<Link>, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; HEADER_BYTES]);
        postcard::to_extend(self, out).expect("memory takes any record");
        out.extend(link.into_iter().flat_map(Link::to_bytes).flatten());
        let (header, record) = out[start..].split_at_mut(HEADER_BYTES);
        let found = FRAMES.header(0, record);
        header.copy_from_slice(&found.expect("a decree is far below 4 GiB"));
    }
}

/// A decree in a part.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    pub note: &'a [u8],
    pub length: usize,
    pub body: Place<'a>,
    pub link: Option<Link>,
}

/// Estimates a decree's size on disk. All learners compute the same value.
pub(super) fn stored_bytes(note: &[u8], length: usize) -> u64 {
    (note.len() + length) as u64 + DECREE_BYTES
}

pub(super) fn notes_path(folder: &Path, first: u64) -> PathBuf {
    folder.join(format!("{first:020}.notes"))
}

pub(super) fn bodies_path(folder: &Path, first: u64) -> PathBuf {
    folder.join(format!("{first:020}.bodies"))
}

/// The first bytes of a bodies file that is no segment.
pub(super) fn bodies_header(salt: u64) -> Vec<u8> {
    let mut header = BODIES_MAGIC.to_vec();
    header.resize(SALT_AT, 0);
    header.extend(salt.to_le_bytes());
    header
}

/// Whether the journal wrote this bodies file. False if that is unknown.
pub(super) fn is_segment(bodies: &Path) -> bool {
    let mut magic = [0; SEGMENT_MAGIC.len()];
    let read = file_system::open(bodies, Access::Read).and_then(|it| it.read_at(&mut magic, 0));
    read.is_ok() && magic == SEGMENT_MAGIC
}

/// The first decrees of all parts.
pub(super) fn list(folder: &Path) -> io::Result<BTreeSet<u64>> {
    let names = file_system::list(folder)?;
    let first = |name: &String| name.strip_suffix(".notes")?.parse().ok();
    Ok(names.iter().filter_map(first).collect())
}

/// The notes of one part in memory, and its bodies on disk.
#[derive(Debug)]
pub(super) struct Part {
    pub first: u64,
    notes: Box<dyn File>,
    /// The notes file, up to the end of the last intact record.
    bytes: Vec<u8>,
    /// The ranges in `bytes` of the decree and certificate records. A corrupt decree's range is
    /// empty.
    decrees: Vec<Range<usize>>,
    certificates: Vec<Range<usize>>,
    /// The first decree at or after corrupt bytes, if intact records follow them.
    pub damaged_from: Option<u64>,
    /// Whether the next record has the right checksum, but no form that this release knows.
    pub has_unknown_record: bool,
    bodies: Bodies,
}

/// Consecutive decrees of a part, and where its notes file has their records.
pub(super) struct Slice {
    pub part: u64,
    pub decrees: Range<u64>,
    bytes: Range<usize>,
}

#[derive(Debug)]
struct Bodies {
    path: PathBuf,
    /// Whether reads use the page cache or the device. This applies to the notes, too.
    source: Source,
    /// The bytes read since the scrub last took the count.
    read_bytes: usize,
    file: Option<Box<dyn File>>,
    window: ReadWindow,
}

/// The bytes that were read last. They often hold the next small bodies, too.
#[derive(Debug, Default)]
struct ReadWindow {
    bytes: Vec<u8>,
    offset: usize,
}

/// What a read does with bytes that the window already has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overlap {
    Keep,
    Reread,
}

impl Part {
    pub fn open(folder: &Path, first: u64) -> io::Result<Part> {
        Part::open_from(Source::Cache, folder, first)
    }

    pub fn open_from(source: Source, folder: &Path, first: u64) -> io::Result<Part> {
        let mut part = Part::unread(source, folder, first)?;
        part.refresh()?;
        Ok(part)
    }

    /// A part with only the decrees of this slice. It must not be refreshed. Fails if a record has changed.
    pub fn open_slice(folder: &Path, slice: &Slice) -> io::Result<Part> {
        let mut part = Part::unread(Source::Cache, folder, slice.part)?;
        part.first = slice.decrees.start;
        part.bytes.resize(slice.bytes.len(), 0);
        part.notes
            .read_at(&mut part.bytes, slice.bytes.start as u64)?;
        part.parse_from(0);
        match part.end() == slice.decrees.end && part.damaged_from.is_none() {
            true => Ok(part),
            false => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Cuts the decrees into slices with about this many bytes of notes. A damaged part has none.
    pub fn slices(&self, bytes_max: usize) -> Vec<Slice> {
        let mut slices = Vec::<Slice>::new();
        let records = self.decrees.iter().filter(|_| self.damaged_from.is_none());
        for (decree, record) in (self.first..).zip(records) {
            match slices.last_mut() {
                Some(last) if record.end - last.bytes.start <= bytes_max => {
                    last.decrees.end = decree + 1;
                    last.bytes.end = record.end;
                }
                _ => slices.push(Slice {
                    part: self.first,
                    decrees: decree..decree + 1,
                    bytes: record.start - HEADER_BYTES..record.end,
                }),
            }
        }
        slices
    }

    fn unread(source: Source, folder: &Path, first: u64) -> io::Result<Part> {
        Ok(Part {
            first,
            notes: file_system::open(&notes_path(folder, first), Access::Read)?,
            bytes: Vec::new(),
            decrees: Vec::new(),
            certificates: Vec::new(),
            damaged_from: None,
            has_unknown_record: false,
            bodies: Bodies {
                path: bodies_path(folder, first),
                source,
                read_bytes: 0,
                file: None,
                window: ReadWindow::default(),
            },
        })
    }

    /// Reads the records that were appended since the last read.
    pub fn refresh(&mut self) -> io::Result<()> {
        let at = self.bytes.len();
        self.bodies
            .source
            .read_rest(&*self.notes, &mut self.bytes)?;
        self.parse_from(at);
        Ok(())
    }

    fn parse_from(&mut self, mut at: usize) {
        while at < self.bytes.len() {
            let Some(place) = self.frame(at).or_else(|| self.find_after_damage(at)) else {
                break;
            };
            match postcard::from_bytes(&self.bytes[place.clone()]) {
                Ok(Record::Decree { decree, .. }) if decree == self.end() => {
                    self.decrees.push(place.clone());
                }
                Ok(Record::Certificate { .. }) => self.certificates.push(place.clone()),
                Ok(Record::Decree { .. }) => break,
                Err(_) => {
                    self.has_unknown_record = true;
                    break;
                }
            }
            at = place.end;
        }
        self.bytes.truncate(at);
    }

    /// The payload range of the frame at this offset, if the frame is intact.
    fn frame(&self, at: usize) -> Option<Range<usize>> {
        let length = u32::from_le_bytes(*self.bytes[at..].first_chunk()?) as usize;
        let place = at + HEADER_BYTES..at + HEADER_BYTES + length;
        let header = FRAMES.header(0, self.bytes.get(place.clone())?).ok()?;
        (*header == self.bytes[at..place.start]).then_some(place)
    }

    /// Finds the next decree record after corrupt bytes. The record must have the part's salt:
    /// clients could forge a frame inside a note, but they do not know the salt.
    fn find_after_damage(&mut self, damaged: usize) -> Option<Range<usize>> {
        let own_salt = self.salt()?;
        let end = self.end();
        let (decree, place) = (damaged + 1..self.bytes.len()).find_map(|at| {
            match postcard::from_bytes(self.bytes.get(at + HEADER_BYTES..)?).ok()? {
                Record::Decree {
                    decree,
                    body: Place::Entry { salt, .. },
                    ..
                } if salt == own_salt && decree >= end => Some((decree, self.frame(at)?)),
                _ => None,
            }
        })?;
        self.damaged_from.get_or_insert(end);
        let intact = self.length_before(end);
        self.decrees.extend((end..decree).map(|_| intact..intact));
        Some(place)
    }

    /// The part's salt. Prefers an intact record, because no checksum covers the salt in the bodies
    /// file. Rejects the values of a wiped sector, which clients can guess.
    fn salt(&mut self) -> Option<u64> {
        let verified =
            (self.first..self.end()).find_map(|decree| match self.decree(decree)?.body {
                Place::Entry { salt, .. } => Some(salt),
                Place::Here(_) => None,
            });
        verified.or_else(|| {
            self.bodies
                .salt()
                .ok()
                .filter(|salt| ![0, u64::MAX].contains(salt))
        })
    }

    /// The decree after the part's last decree.
    pub fn end(&self) -> u64 {
        self.first + self.decrees.len() as u64
    }

    /// The length of the notes file up to the last intact record before `decree`.
    pub fn length_before(&self, decree: u64) -> usize {
        let before = decree.checked_sub(1).and_then(|last| self.place(last));
        before.map_or(0, |place| place.end)
    }

    pub fn memory(&self) -> usize {
        self.bytes.len()
    }

    fn place(&self, decree: u64) -> Option<Range<usize>> {
        let place = usize::try_from(decree.checked_sub(self.first)?).ok()?;
        self.decrees.get(place).cloned()
    }

    pub fn decree(&self, decree: u64) -> Option<Stored<'_>> {
        stored(&self.bytes[self.place(decree)?])
    }

    /// Reads a decree with its body. If either is missing, the error counts as corruption.
    pub fn whole(&mut self, decree: u64) -> io::Result<(Stored<'_>, &[u8])> {
        let place = self.place(decree).ok_or(io::ErrorKind::NotFound)?;
        let stored = stored(&self.bytes[place]).ok_or(io::ErrorKind::InvalidData)?;
        let body = match stored.body {
            Place::Here(body) => body,
            Place::Entry {
                salt,
                offset,
                bytes,
            } => self.bodies.read(EntryLocation {
                segment: 0,
                salt,
                offset,
                bytes,
            })?,
        };
        Ok((stored, body))
    }

    /// The part's certificates with their decrees, in ascending order.
    pub fn certificates(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let records = self.certificates.iter();
        records.filter_map(
            |place| match postcard::from_bytes(&self.bytes[place.clone()]) {
                Ok(Record::Certificate { decree, bytes }) => Some((decree, bytes)),
                _ => None,
            },
        )
    }

    /// False if the bodies file is a hard link to a journal segment.
    pub fn has_own_bodies(&self) -> bool {
        !is_segment(&self.bodies.path)
    }

    /// Reads all bodies at once. Returns what a backup's manifest lists for the notes and the bodies, or
    /// None if that would need another read.
    pub fn load(&mut self) -> Option<[u128; 2]> {
        let size = self.bodies.file().ok()?.size().ok()?;
        let is_whole = self.notes.size().ok()? == self.bytes.len() as u64;
        if size > LOADED_BYTES_MAX || !is_whole {
            return None;
        }
        self.bodies.fill(0, usize::MAX, Overlap::Reread).ok()?;
        Some([&self.bytes, &self.bodies.window.bytes].map(|bytes| xxh3_128(bytes)))
    }

    /// Closes the bodies file, so that deleting it frees space.
    pub fn release(&mut self) {
        self.bodies.file = None;
        self.bodies.window = ReadWindow::default();
    }

    /// Returns how many bytes of bodies were read since the last call.
    pub fn take_read_bytes(&mut self) -> usize {
        std::mem::take(&mut self.bodies.read_bytes)
    }
}

fn stored(record: &[u8]) -> Option<Stored<'_>> {
    match postcard::take_from_bytes(record).ok()? {
        (
            Record::Decree {
                length, note, body, ..
            },
            link,
        ) => Some(Stored {
            note,
            length,
            body,
            link: Link::parse(link),
        }),
        (Record::Certificate { .. }, _) => None,
    }
}

impl Bodies {
    fn file(&mut self) -> io::Result<&dyn File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => file_system::open(&self.path, Access::Read)?,
        };
        Ok(&**self.file.insert(file))
    }

    fn salt(&mut self) -> io::Result<u64> {
        let mut salt = [0; 8];
        self.file()?.read_at(&mut salt, SALT_AT as u64)?;
        Ok(u64::from_le_bytes(salt))
    }

    fn read(&mut self, place: EntryLocation) -> io::Result<&[u8]> {
        let body = self.body(place).or_else(|| {
            let ahead = place.bytes.max(READ_AHEAD_BYTES);
            self.fill(place.offset, ahead, Overlap::Keep).ok()?;
            self.body(place)
        });
        let body = match body {
            Some(body) => body,
            // The window may hold bytes from before the entry was written, and the read-ahead may
            // have hit a bad sector after it.
            None => {
                self.fill(place.offset, place.bytes, Overlap::Reread)?;
                self.body(place).ok_or(io::ErrorKind::InvalidData)?
            }
        };
        Ok(&self.window.bytes[body])
    }

    /// The range of this entry's body in the window.
    fn body(&self, place: EntryLocation) -> Option<Range<usize>> {
        let window = &self.window.bytes;
        let entry_at = place.offset.checked_sub(self.window.offset)?;
        let (_, body) = body_in(window.get(entry_at..)?, place)?;
        let start = body.as_ptr().addr() - window.as_ptr().addr();
        Some(start..start + body.len())
    }

    fn fill(&mut self, offset: usize, bytes_max: usize, overlap: Overlap) -> io::Result<()> {
        let mut window = std::mem::take(&mut self.window.bytes);
        let skipped = offset.checked_sub(self.window.offset);
        let skipped = skipped.filter(|it| overlap == Overlap::Keep && *it < window.len());
        let kept = skipped.map_or(0, |skipped| {
            window.copy_within(skipped.., 0);
            window.len() - skipped
        });
        let source = self.source;
        let file = self.file()?;
        let left = file.size()?.saturating_sub(offset as u64);
        let length = usize::try_from(left).unwrap_or(usize::MAX).min(bytes_max);
        window.resize(length, 0);
        let kept = kept.min(length);
        source.read_at(file, &mut window[kept..], (offset + kept) as u64)?;
        self.read_bytes += length - kept;
        self.window = ReadWindow {
            bytes: window,
            offset,
        };
        Ok(())
    }
}
