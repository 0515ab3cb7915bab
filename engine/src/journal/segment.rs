//! The files of a journal.
//!
//! A new file is called [`NEXT_FILE`] until its space is reserved and synced. A [recycled](super::retired)
//! one keeps its old name until its new header is synced. So each segment that the journal needs has
//! an intact header, and disk space for all its entries.

use std::io;
use std::path::PathBuf;

use super::error::JournalError;
use super::format::{HEADER_BYTES, Header, HeaderError, Owner};
use crate::disk::folder::{File, Folder};
use crate::types::Decree;

/// The name of a segment while it is created.
pub const NEXT_FILE: &str = "next";
/// The length of the first segment, so that a new cluster on one machine does not fill the disk.
/// Bytes.
pub const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The default length that segments grow to. Bytes.
pub const SEGMENT_BYTES_USUAL: u64 = 64 << 20;
/// The largest segment. The scan reads a whole segment into memory. Bytes.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// The number that the manifest has among the segments.
pub(crate) const MANIFEST: u64 = 0;
const PREFIX: &str = "segment-";

/// A segment with entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsedSegment {
    pub number: u64,
    pub salt: u64,
    /// The last record before the segment.
    pub base: u64,
    /// The end of its entries. Bytes.
    pub end: usize,
    pub length: u64,
    /// The highest decree of its records.
    pub newest: Decree,
}

#[derive(Debug)]
pub struct Segment {
    pub header: Header,
    pub file: Box<dyn File>,
}

/// A segment that the journal no longer needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetiredSegment {
    pub number: u64,
    pub length: u64,
}

pub fn file_name(number: u64) -> String {
    if number == MANIFEST {
        return "manifest".to_owned();
    }
    format!("{PREFIX}{number:010}")
}

/// The numbers of all segments, ascending. Fails if one is missing in the middle.
pub fn numbers(folder: &dyn Folder) -> Result<Vec<u64>, JournalError> {
    let names = folder
        .list()
        .map_err(|source| failed(folder, "", "list", source))?;
    let number = |name: &String| {
        let number = name.strip_prefix(PREFIX)?.parse().ok()?;
        (*name == file_name(number)).then_some(number)
    };
    let mut numbers: Vec<u64> = names.iter().filter_map(number).collect();
    numbers.sort_unstable();
    for pair in numbers.windows(2) {
        if pair[0] + 1 < pair[1] {
            return Err(JournalError::Missing {
                path: folder.path().join(file_name(pair[0] + 1)),
            });
        }
    }
    Ok(numbers)
}

/// Waits until no write of an earlier process to the journal in `folder` is in flight.
pub(crate) fn await_earlier_writes(folder: &dyn Folder) {
    // The newest segment may be a spare.
    for number in numbers(folder).unwrap_or_default().iter().rev().take(2) {
        let path = folder.path().join(file_name(*number));
        if !crate::disk::direct::await_writes(&path) {
            tracing::warn!("{}: another process has it open", path.display());
        }
    }
}

/// Creates an empty, durable segment in a new file.
pub fn create(
    folder: &dyn Folder,
    owner: Owner,
    number: u64,
    length: u64,
) -> Result<Segment, JournalError> {
    let make = || {
        folder.remove_if_present(NEXT_FILE)?;
        let file = folder.create(NEXT_FILE)?;
        file.preallocate(length)?;
        begin(folder, file, NEXT_FILE, (owner, number, length))
    };
    make().map_err(|source| failed(folder, &file_name(number), "make", source))
}

/// Creates an empty, durable segment in the file of the segment `old`, which the journal no longer
/// needs. After a power cut, the file has its old name or is an empty segment.
pub fn recycle(
    folder: &dyn Folder,
    owner: Owner,
    old: RetiredSegment,
    number: u64,
) -> Result<Segment, JournalError> {
    let name = file_name(old.number);
    let file = folder.open(&name);
    let segment = file.and_then(|file| begin(folder, file, &name, (owner, number, old.length)));
    segment.map_err(|source| failed(folder, &name, "recycle", source))
}

/// A segment that an earlier process retired. Its content does not matter.
pub(super) fn retired(folder: &dyn Folder, number: u64) -> Result<RetiredSegment, JournalError> {
    let name = file_name(number);
    let length = folder.open(&name).and_then(|file| file.size());
    let length = length.map_err(|source| failed(folder, &name, "read", source))?;
    Ok(RetiredSegment { number, length })
}

/// Gives a file its header, and then its name.
fn begin(
    folder: &dyn Folder,
    file: Box<dyn File>,
    name: &str,
    (owner, number, length): (Owner, u64, u64),
) -> io::Result<Segment> {
    let header = Header {
        owner,
        number,
        length,
        salt: salt(number)?,
    };
    file.write_at(&header.encode(), 0)?;
    file.sync()?;
    folder.rename(name, &file_name(number))?;
    folder.sync()?;
    Ok(Segment { header, file })
}

fn salt(number: u64) -> io::Result<u64> {
    if number == MANIFEST {
        // It never has the file of another one.
        return Ok(0);
    }
    let mut salt = [0; 8];
    crate::platform::fill_random(&mut salt).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(u64::from_le_bytes(salt))
}

/// Opens a segment of `owner`, checks its header, and reads the whole file into `bytes`.
pub fn read(
    folder: &dyn Folder,
    owner: Owner,
    number: u64,
    bytes: &mut Vec<u8>,
) -> Result<Segment, JournalError> {
    read_up_to(folder, owner, number, usize::MAX, bytes)
}

/// The same for at most its first `bytes_max` bytes.
pub(super) fn read_up_to(
    folder: &dyn Folder,
    owner: Owner,
    number: u64,
    bytes_max: usize,
    bytes: &mut Vec<u8>,
) -> Result<Segment, JournalError> {
    let name = file_name(number);
    let path = || folder.path().join(&name);
    let damaged = |offset: u64, what: String| JournalError::Damaged {
        path: path(),
        offset,
        what,
    };
    let io = |source| failed(folder, &name, "read", source);
    let file = folder.open(&name).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => JournalError::Missing { path: path() },
        _ => io(source),
    })?;
    let size = file.size().map_err(io)?;
    let mut head = [0; HEADER_BYTES];
    if size < HEADER_BYTES as u64 {
        let what = format!("a segment has at least {HEADER_BYTES} bytes");
        return Err(damaged(size, what));
    }
    file.read_at(&mut head, 0).map_err(io)?;
    let header = Header::decode(&head).map_err(|error| match error {
        HeaderError::Damaged => damaged(0, "the header does not match its check".to_owned()),
        HeaderError::Version(found) => JournalError::Version {
            path: path(),
            found,
        },
    })?;
    if header.owner != owner {
        return Err(JournalError::Foreign {
            path: path(),
            found: words(header.owner),
            expected: words(owner),
        });
    }
    if header.number != number {
        let found = header.number;
        let what = format!("the header is that of segment {found}: the file was renamed");
        return Err(damaged(0, what));
    }
    if header.length != size || size > SEGMENT_BYTES_MAX {
        let length = header.length;
        let what = format!("the header says {length} bytes, the file has {size}");
        return Err(damaged(size.min(header.length), what));
    }
    let size = usize::try_from(size).expect("below the largest segment");
    bytes.resize(size.min(bytes_max), 0);
    file.read_at(bytes, 0).map_err(io)?;
    Ok(Segment { header, file })
}

pub(super) fn damaged(
    folder: &dyn Folder,
    number: u64,
    offset: usize,
    what: String,
) -> JournalError {
    JournalError::Damaged {
        path: folder.path().join(file_name(number)),
        offset: offset as u64,
        what,
    }
}

pub(super) fn changed(folder: &dyn Folder, number: u64, offset: usize) -> JournalError {
    damaged(
        folder,
        number,
        offset,
        "the entry has changed since it was checked".to_owned(),
    )
}

pub(super) fn failed(
    folder: &dyn Folder,
    name: &str,
    doing: &'static str,
    source: io::Error,
) -> JournalError {
    let path: PathBuf = if name.is_empty() {
        folder.path().to_owned()
    } else {
        folder.path().join(name)
    };
    JournalError::Io {
        path,
        doing,
        source,
    }
}

fn words(owner: Owner) -> String {
    let (node, cluster, epoch) = (owner.node, owner.cluster, owner.epoch.0);
    format!("node {node} of cluster {cluster}, epoch {epoch}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryFolder;
    use crate::types::{ClusterId, Epoch, NodeId};

    const OWNER: Owner = Owner {
        cluster: ClusterId([1; 32]),
        epoch: Epoch(0),
        node: NodeId(4),
    };

    fn open(folder: &MemoryFolder, owner: Owner, number: u64) -> Result<Segment, JournalError> {
        read(folder, owner, number, &mut Vec::new())
    }

    #[test]
    fn segments_are_made_in_order_and_read_back() {
        let folder = MemoryFolder::new();
        assert!(numbers(&*folder).unwrap().is_empty());
        for number in 1..=3 {
            folder.create(NEXT_FILE).unwrap();
            create(&*folder, OWNER, number, 8192).unwrap();
        }
        assert_eq!(numbers(&*folder).unwrap(), [1, 2, 3]);
        assert_eq!(open(&folder, OWNER, 2).unwrap().header.number, 2);
        folder.remove(&file_name(2)).unwrap();
        let missing = numbers(&*folder).expect_err("2 is missing").to_string();
        assert!(missing.starts_with("memory/segment-0000000002: missing"));
    }

    #[test]
    fn a_segment_of_another_node_or_number_is_refused() {
        let folder = MemoryFolder::new();
        create(&*folder, OWNER, 1, 8192).unwrap();
        let refused = |owner| open(&folder, owner, 1).expect_err("refused").to_string();
        let other = Owner {
            node: NodeId(5),
            ..OWNER
        };
        let foreign = refused(other);
        assert!(foreign.contains("the journal of node 4 of cluster"));
        assert!(foreign.contains("but this is node 5"), "{foreign}");
        folder.damage(&file_name(1), |bytes| bytes.truncate(8191));
        let cut = refused(OWNER);
        assert!(cut.contains("damaged at byte 8191"), "{cut}");
        folder.damage(&file_name(1), |bytes| bytes.truncate(100));
        assert!(refused(OWNER).contains("damaged at byte 100"));
        create(&*folder, OWNER, 2, 8192).unwrap();
        folder.rename(&file_name(2), &file_name(1)).unwrap();
        assert!(refused(OWNER).contains("that of segment 2"));
    }
}
