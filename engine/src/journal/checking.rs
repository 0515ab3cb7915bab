//! Finds damage in a journal that is being written.

use std::io;

use super::format::{Entry, EntryHeader, HEADER_BYTES, Header, HeaderError, Owner, SALT_AT};
use super::manifest::Manifest;
use super::segment::{UsedSegment, file_name};
use crate::disk::aside::is_read_error;
use crate::disk::folder::{File, Folder};

/// What one step reads, unless an entry is longer. Bytes.
const STEP_BYTES: usize = 256 << 10;

/// The first step of a segment. Most of a quiet journal is unused, so the steps grow. Bytes.
const FIRST_STEP_BYTES: usize = 16 << 10;

/// Reads the durable entries of one segment from the device.
pub(crate) struct SegmentCheck {
    file: Box<dyn File>,
    salt: u64,
    length: usize,
    /// The offset of the next entry, and the record before it. None before the preamble.
    at: usize,
    seq: Option<u64>,
    last: u64,
    bytes: Vec<u8>,
}

impl SegmentCheck {
    /// `last`: the last record to check.
    pub fn open(folder: &dyn Folder, segment: &UsedSegment, last: u64) -> io::Result<SegmentCheck> {
        let (file, mut header) = (folder.open(&file_name(segment.number))?, [0; HEADER_BYTES]);
        file.read_uncached(&mut header, 0)?;
        let is_own = |it: Header| it.number == segment.number && it.salt == segment.salt;
        if !Header::decode(&header).is_ok_and(is_own) || file.size()? != segment.length {
            return Err(damaged(0));
        }
        Ok(SegmentCheck {
            file,
            salt: segment.salt,
            length: usize::try_from(segment.length).map_err(io::Error::other)?,
            at: HEADER_BYTES,
            seq: None,
            last,
            bytes: Vec::new(),
        })
    }

    /// Checks the next entries, and returns their length. None at the end.
    pub fn step(&mut self) -> io::Result<Option<usize>> {
        if self.seq >= Some(self.last) {
            return Ok(None);
        }
        let begin = self.at;
        self.read(begin.clamp(FIRST_STEP_BYTES, STEP_BYTES))?;
        let first = EntryHeader::at(&self.bytes, self.salt, begin).ok_or_else(|| damaged(begin))?;
        if first.entry_bytes() > self.bytes.len() {
            self.read(first.entry_bytes())?;
        }
        while self.seq < Some(self.last)
            && let Some(entry) = Entry::at(&self.bytes[self.at - begin..], self.salt, self.at)
        {
            (self.at, self.seq) = (self.at + entry.bytes(), Some(entry.header.seq));
        }
        match self.at - begin {
            0 => Err(damaged(begin)),
            read => Ok(Some(read)),
        }
    }

    fn read(&mut self, bytes_max: usize) -> io::Result<()> {
        self.bytes.resize(bytes_max.min(self.length - self.at), 0);
        self.file.read_uncached(&mut self.bytes, self.at as u64)
    }
}

fn damaged(offset: usize) -> io::Error {
    let what = format!("the bytes from {offset} on do not match their check");
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Writes a damaged header again, if an entry proves its salt. All else in it is known. Returns whether
/// it did.
pub(crate) fn mend_header(folder: &dyn Folder, owner: Owner, number: u64) -> bool {
    let mend = || {
        let (file, mut bytes) = (
            folder.open(&file_name(number)).ok()?,
            [0; HEADER_BYTES + 1024],
        );
        file.read_at(&mut bytes, 0).ok()?;
        if Header::decode(bytes.first_chunk()?) != Err(HeaderError::Damaged) {
            return None;
        }
        let found = u64::from_le_bytes(*bytes[SALT_AT..].first_chunk()?);
        let changes = (0..8).flat_map(|byte| (0..=0xff_u64).map(move |by| by << (8 * byte)));
        let is_proven = |salt: &u64| {
            let mut firsts = [HEADER_BYTES, HEADER_BYTES + 512].into_iter();
            firsts.any(|at| EntryHeader::at(&bytes[at..], *salt, at).is_some())
        };
        let header = Header {
            owner,
            number,
            length: file.size().ok()?,
            salt: changes.map(|by| found ^ by).find(is_proven)?,
        };
        file.write_at(&header.encode(), 0)
            .and_then(|()| file.sync())
            .ok()
    };
    let is_mended = mend().is_some();
    if is_mended {
        let path = folder.path().join(file_name(number));
        tracing::warn!(
            "{}: its header was damaged, and the node has written it again",
            path.display()
        );
    }
    is_mended
}

/// Writes the header of a segment again if the device has another one. It takes the fields from the
/// running journal, and none from the file. Returns whether it did.
pub(crate) fn restore_header(
    folder: &dyn Folder,
    owner: Owner,
    segment: &UsedSegment,
    is_kept: impl Fn() -> bool,
) -> io::Result<bool> {
    let UsedSegment {
        number,
        length,
        salt,
        ..
    } = *segment;
    let header = Header {
        owner,
        number,
        length,
        salt,
    }
    .encode();
    let (file, mut found) = (folder.open(&file_name(number))?, [0; HEADER_BYTES]);
    match file.read_uncached(&mut found, 0) {
        Ok(()) if found == header => return Ok(false),
        Err(error) if !is_read_error(&error) => return Err(error),
        _ => {}
    }
    // A start that has passed over a segment may not know its salt.
    file.read_uncached(&mut found, HEADER_BYTES as u64)?;
    let proves_salt = |at: usize| EntryHeader::at(&found[at..], salt, HEADER_BYTES + at).is_some();
    // The writer may have given the file to a later segment meanwhile.
    if ![0, 512].into_iter().any(proves_salt) || !is_kept() {
        return Ok(false);
    }
    file.write_at(&header, 0)?;
    file.sync().map(|()| true)
}

pub(crate) fn is_manifest_sound(folder: &dyn Folder, owner: Owner) -> bool {
    // The first look may meet a write.
    (0..2).any(|_| !Manifest::is_damaged(folder, owner))
}
