//! Writes a part of the order: for the keeper, for a repair, or for a backup.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::part::{Place, Record, Stored, bodies_header, bodies_path, notes_path, stored_bytes};
use crate::disk::file_system::{self, Access};
use crate::disk::folder::File;
use crate::execution::notes::Note;
use crate::journal::archive::write_body;
use crate::platform;
use crate::types::Decree;

/// Bounds the notes of a part, because a reader loads them all into memory.
pub(super) const NOTES_BYTES_MAX: usize = 4 << 20;
/// The writer buffers this many bytes of bodies, and syncs after eight times as many.
const WRITE_BYTES: usize = 1 << 20;
/// The initial buffer size. It holds the records between two writes at 3,000 decrees a second.
const UNWRITTEN_BYTES: usize = 256 << 10;

/// Whether a write waits until its bytes are durable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flush {
    Sync,
    NoSync,
}

/// A segment of the journal that a part can link to, so that it need not copy the bodies.
#[derive(Clone, Copy)]
pub(super) struct SegmentFile<'a> {
    pub path: &'a Path,
    pub salt: u64,
}

pub(super) struct PartWriter {
    pub decrees: Range<u64>,
    /// The sum of the [`stored_bytes`] of all decrees.
    pub bytes: u64,
    /// The paths of the notes file and the bodies file.
    pub paths: [PathBuf; 2],
    notes: Appending,
    /// None if the bodies are in a segment.
    bodies: Option<Appending>,
    salt: u64,
    is_incoming: bool,
}

impl Drop for PartWriter {
    fn drop(&mut self) {
        for path in self.paths.iter().filter(|_| self.is_incoming) {
            // Errors are harmless: the shelf has renamed the file, or the next start removes it.
            let _ = file_system::remove_file(path);
        }
    }
}

struct Appending {
    file: Box<dyn File>,
    unwritten: Vec<u8>,
    written: usize,
    synced: usize,
    /// Of the written bytes, if somebody wants it.
    checksum: Option<Box<Xxh3>>,
}

impl Appending {
    fn create(path: &Path) -> io::Result<Appending> {
        Ok(Appending {
            file: file_system::open(path, Access::CreateNew)?,
            unwritten: Vec::with_capacity(UNWRITTEN_BYTES),
            written: 0,
            synced: 0,
            checksum: None,
        })
    }

    fn len(&self) -> usize {
        self.written + self.unwritten.len()
    }

    fn write(&mut self, flush: Flush) -> io::Result<()> {
        if !self.unwritten.is_empty() {
            self.file.write_at(&self.unwritten, self.written as u64)?;
            if let Some(checksum) = &mut self.checksum {
                checksum.update(&self.unwritten);
            }
            self.written = self.len();
            self.unwritten.clear();
        }
        if flush == Flush::Sync && self.synced < self.written {
            self.file.sync()?;
            self.synced = self.written;
        }
        Ok(())
    }
}

/// The names of the notes and the bodies of a part.
pub(super) fn paths(folder: &Path, first: u64) -> [PathBuf; 2] {
    [notes_path(folder, first), bodies_path(folder, first)]
}

impl PartWriter {
    /// Begins a part under temporary names. It joins the order only when the shelf takes it.
    pub fn incoming(folder: &Path, first: u64) -> io::Result<PartWriter> {
        let paths = paths(folder, first).map(|path| path.with_added_extension("new"));
        let mut part = PartWriter::create(paths, first, None)?;
        part.is_incoming = true;
        for file in part.bodies.iter_mut().chain([&mut part.notes]) {
            file.checksum = Some(Box::default());
        }
        Ok(part)
    }

    /// Replaces the files at `paths`. Hard-links `segment` as the bodies file, if possible.
    pub fn create(
        paths: [PathBuf; 2],
        first: u64,
        segment: Option<SegmentFile<'_>>,
    ) -> io::Result<PartWriter> {
        let [notes, bodies] = &paths;
        file_system::create_folder_all(file_system::parent_of(notes))?;
        for path in &paths {
            file_system::remove_if_present(path)?;
        }
        let linked = segment.filter(|segment| file_system::link(segment.path, bodies).is_ok());
        let (salt, bodies) = if let Some(segment) = linked {
            (segment.salt, None)
        } else {
            let mut salt = [0; 8];
            let mut own = Appending::create(bodies)?;
            platform::fill_random(&mut salt).map_err(|why| io::Error::other(why.to_string()))?;
            let salt = u64::from_le_bytes(salt);
            own.unwritten.extend(bodies_header(salt));
            (salt, Some(own))
        };
        Ok(PartWriter {
            decrees: first..first,
            bytes: 0,
            notes: Appending::create(notes)?,
            bodies,
            salt,
            paths,
            is_incoming: false,
        })
    }

    /// What a backup's manifest lists for the notes and the bodies of an incoming part, once they are written.
    pub fn checksums(&self) -> Option<[u128; 2]> {
        let of = |file: &Appending| Some(file.checksum.as_ref()?.digest128());
        Some([of(&self.notes)?, of(self.bodies.as_ref()?)?])
    }

    /// The salt of the linked segment. None if the part has its own bodies file.
    pub fn segment(&self) -> Option<u64> {
        self.bodies.is_none().then_some(self.salt)
    }

    pub fn is_synced(&self) -> bool {
        let mut files = self.bodies.iter().chain([&self.notes]);
        self.decrees.is_empty() || files.all(|file| file.synced == file.len())
    }

    pub fn is_full(&self, bytes_max: u64) -> bool {
        self.notes.len() >= NOTES_BYTES_MAX || self.bodies.is_some() && self.bytes >= bytes_max
    }

    /// Adds the next decree. A body that is [`Place::Here`] goes into the file of the bodies.
    pub fn add(&mut self, stored: Stored<'_>) -> io::Result<()> {
        let decree = self.decrees.end;
        let mut body = stored.body;
        if let (Place::Here(bytes), Some(own)) = (body, &mut self.bodies) {
            let value = Note::parse(stored.note).ok_or(io::ErrorKind::InvalidData)?;
            let salt = self.salt;
            let offset = own.len();
            let head = (Decree(decree), value.value());
            write_body(&mut own.unwritten, (salt, offset), head, bytes);
            body = Place::Entry {
                salt,
                offset,
                bytes: own.len() - offset,
            };
            if own.unwritten.len() >= WRITE_BYTES {
                // A long sync would hold up the journal.
                let syncs = own.len() - own.synced >= 8 * WRITE_BYTES;
                own.write(if syncs { Flush::Sync } else { Flush::NoSync })?;
            }
        }
        let Stored { note, length, .. } = stored;
        let record = Record::Decree {
            decree,
            length,
            note,
            body,
        };
        record.write(stored.link, &mut self.notes.unwritten);
        self.decrees.end += 1;
        self.bytes += stored_bytes(note, length);
        Ok(())
    }

    pub fn add_certificate(&mut self, decree: u64, bytes: &[u8]) {
        Record::Certificate { decree, bytes }.write(None, &mut self.notes.unwritten);
    }

    /// After an error, only [`abandon`](Self::abandon) may follow.
    pub fn write(&mut self, flush: Flush) -> io::Result<()> {
        let mut files = self.bodies.iter_mut().chain([&mut self.notes]);
        files.try_for_each(|file| file.write(flush))
    }

    /// Discards the unsynced records, as far as the disk permits. Returns whether any record
    /// remains.
    pub fn abandon(self) -> bool {
        // If truncation fails, the next part hides or replaces the leftover records.
        let _ = self.notes.file.set_len(self.notes.synced as u64);
        if self.notes.synced == 0 {
            for path in &self.paths {
                let _ = file_system::remove_file(path);
            }
        }
        self.notes.synced > 0
    }
}
