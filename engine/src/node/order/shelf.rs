//! The parts of the order in one directory, and the decrees that they lack.
//!
//! The file `holdings` lets a node start without reading all parts. It is one frame:
//! `1 | floor | gaps | scrubbed`, in postcard's format. A gap is saved in that file before any part
//! follows the gap. The scrub corrects all other differences between the file and the parts.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use serde::{Deserialize, Serialize};

use super::contents::Contents;
use super::part_writer::{Flush, PartWriter, paths};
use crate::disk::folder::DiskFolder;
use crate::disk::frame::FrameCodec;
use crate::disk::gradual_removal::remove_later;
use crate::disk::{aside, file_system, lock, newer};

/// The name of the order's directory within a node's directory or a backup.
pub(crate) const ORDER_FOLDER: &str = "order";
pub(super) const HOLDINGS_FILE: &str = "holdings";
const FRAME: FrameCodec = FrameCodec::plain(64 << 20).with_checksum(0);
const FORMAT: u8 = 1;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HoldingsFile {
    format: u8,
    floor: u64,
    gaps: Vec<Range<u64>>,
    scrubbed: u64,
}

#[derive(Debug)]
pub(super) struct Shelf {
    pub folder: PathBuf,
    /// The scrub continues with the part of this decree.
    pub scrubbed: AtomicU64,
    /// The directory had no file `holdings`, and the scrub has not looked for gaps between its
    /// parts yet.
    pub is_unsurveyed: AtomicBool,
    contents: Mutex<Contents>,
    expiry: Mutex<Expiry>,
    /// The content of the file `holdings`. A thread holds this lock while it writes the file.
    saved: Mutex<HoldingsFile>,
}

/// What the retention has found in its last turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expiry {
    /// Followers get no operation of this decree, or of an earlier one.
    pub expired: u64,
    /// Whether `expired` follows the cluster's retention, and no option of this node keeps more.
    pub is_agreed: bool,
    /// The first decree that anybody may still want: the last expired one, or the next.
    pub wanted_from: u64,
    /// Each learner should have the decrees from this one on.
    pub owed_from: u64,
    /// True if retention has space for decrees below the floor that learners had to save.
    pub has_room: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sweep {
    /// No job writes an incoming part yet, so any such file is left over from an earlier run.
    AtStart,
    WhileRunning,
}

/// When the shelf writes the file `holdings`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rewrite {
    IfChanged,
    Always,
}

/// Reads the file `holdings`. If the file is missing or invalid, the error counts as corruption.
fn read_saved(folder: &Path) -> io::Result<HoldingsFile> {
    let path = folder.join(HOLDINGS_FILE);
    let read = || {
        let mut bytes = Vec::new();
        let frame = FRAME.read(&mut &file_system::read(&path)?[..], &mut bytes)?;
        if frame.is_some() && bytes.first() > Some(&FORMAT) {
            return Err(newer::error());
        }
        let saved = frame.and_then(|_| postcard::from_bytes::<HoldingsFile>(&bytes).ok());
        let saved = saved.filter(|saved| saved.format == FORMAT);
        saved.ok_or(io::ErrorKind::InvalidData.into())
    };
    read().map_err(aside::naming(&path))
}

/// Whether a newer release wrote the file `holdings`. Without this check, the node would treat the
/// file as corrupt and replace it.
pub(super) fn has_newer_holdings(folder: &Path) -> bool {
    read_saved(folder).is_err_and(|error| error.kind() == io::ErrorKind::Unsupported)
}

impl Shelf {
    /// `end` follows the last intact decree of the `parts`. Without the file `holdings`, the first
    /// part is the floor.
    pub fn open(folder: &Path, parts: BTreeSet<u64>, end: u64) -> Shelf {
        let saved = read_saved(folder);
        let is_unsurveyed = saved.is_err().into();
        let saved = saved.unwrap_or(HoldingsFile {
            format: FORMAT,
            floor: parts.first().copied().unwrap_or(1),
            gaps: Vec::new(),
            scrubbed: 0,
        });
        Shelf {
            is_unsurveyed,
            ..Shelf::of(folder, parts, end, saved)
        }
    }

    /// Opens the shelf of a backup. Fails if the file `holdings` or the first part is missing.
    pub fn open_exactly(folder: &Path, end: u64) -> io::Result<Shelf> {
        let parts = super::part::list(folder)?;
        let saved = read_saved(folder)?;
        let leading = saved.gaps.iter().find(|gap| gap.contains(&saved.floor));
        let oldest = leading.map_or(saved.floor, |gap| gap.end);
        if oldest < end && parts.first().is_none_or(|first| *first > oldest) {
            let what = format!("{}: no file has decree {oldest}", folder.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(Shelf::of(folder, parts, end, saved))
    }

    fn of(folder: &Path, parts: BTreeSet<u64>, end: u64, saved: HoldingsFile) -> Shelf {
        Shelf {
            folder: folder.to_owned(),
            scrubbed: saved.scrubbed.into(),
            is_unsurveyed: false.into(),
            contents: Mutex::new(Contents::new(parts, saved.floor..end, &saved.gaps)),
            expiry: Mutex::new(Expiry {
                expired: 0,
                is_agreed: false,
                wanted_from: 0,
                owed_from: u64::MAX,
                has_room: false,
            }),
            saved: Mutex::new(saved),
        }
    }

    pub fn expiry(&self) -> Expiry {
        *lock(&self.expiry)
    }

    pub fn set_expiry(&self, expiry: Expiry) {
        *lock(&self.expiry) = expiry;
    }

    pub fn lock(&self) -> MutexGuard<'_, Contents> {
        lock(&self.contents)
    }

    /// Makes the floor and the gaps durable, if they have changed.
    pub fn save(&self) -> io::Result<()> {
        self.write(Rewrite::IfChanged)
    }

    /// Like [`save`](Self::save), but also rewrites a missing or corrupt file.
    pub fn save_or_repair(&self) -> io::Result<()> {
        self.write(match read_saved(&self.folder) {
            Ok(_) => Rewrite::IfChanged,
            Err(_) => Rewrite::Always,
        })
    }

    fn write(&self, rewrite: Rewrite) -> io::Result<()> {
        let mut saved = lock(&self.saved);
        let contents = self.lock();
        let now = HoldingsFile {
            format: FORMAT,
            floor: contents.floor(),
            gaps: contents.gaps().iter().cloned().collect(),
            scrubbed: self.scrubbed.load(Ordering::Relaxed),
        };
        drop(contents);
        if rewrite == Rewrite::Always || now != *saved {
            let bytes = postcard::to_vec(&now).map_err(io::Error::other)?;
            let frame = [&*FRAME.header(0, &bytes)?, &bytes].concat();
            file_system::replace(&*DiskFolder::create(&self.folder)?, HOLDINGS_FILE, &frame)?;
            *saved = now;
        }
        Ok(())
    }

    /// Syncs an [incoming](PartWriter::incoming) part and adds it to the order. The part hides all
    /// decrees from its end up to the next part. So these must be a gap, or get their own parts
    /// first.
    pub fn take(&self, mut part: PartWriter) -> io::Result<()> {
        let decrees = part.decrees.clone();
        let bytes = part.bytes;
        if decrees.is_empty() {
            return Ok(());
        }
        part.write(Flush::Sync)?;
        let covered = Vec::from_iter(self.lock().parts().range(decrees.clone()).map(|it| *it.0));
        covered.into_iter().for_each(|first| self.remove(first));
        // Rename the notes last, because a part exists as soon as its notes file does.
        for (from, to) in part
            .paths
            .iter()
            .zip(paths(&self.folder, decrees.start))
            .rev()
        {
            file_system::rename_durably(from, &to)?;
        }
        self.lock().add_part(decrees, Some(bytes));
        Ok(())
    }

    pub fn remove(&self, first: u64) {
        if self.lock().remove_part(first) {
            // If the deletion fails, a later start finds the files again.
            let _ = self.remove_files(first);
        }
    }

    /// Removes the files of a part that the contents no longer have.
    pub fn remove_files(&self, first: u64) -> io::Result<()> {
        let removed = paths(&self.folder, first).map(|path| match remove_later(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(aside::naming(&path)),
        });
        removed.into_iter().collect()
    }

    /// Gives the files of a part the ending `.damaged`.
    pub fn set_aside(folder: &Path, first: u64) -> io::Result<()> {
        let files = DiskFolder::open(folder)?;
        paths(folder, first).iter().try_for_each(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            aside::set_aside(&*files, &name)
        })
    }

    /// Deletes useless files: corrupt parts below the floor, orphaned bodies and unfinished parts.
    pub fn sweep(&self, when: Sweep) {
        for name in file_system::list(&self.folder).unwrap_or_default() {
            let Some((Ok(first), ending)) = name.split_once('.').map(|it| (it.0.parse(), it.1))
            else {
                continue;
            };
            let contents = self.lock();
            let is_useless = match ending {
                "notes.damaged" | "bodies.damaged" => first < contents.floor(),
                "notes.new" | "bodies.new" => when == Sweep::AtStart,
                "bodies" => first < contents.end() && !contents.parts().contains_key(&first),
                _ => false,
            };
            drop(contents);
            if is_useless {
                // If the deletion fails, the next sweep retries.
                let _ = remove_later(&self.folder.join(name));
            }
        }
    }
}
