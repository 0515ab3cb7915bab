//! The parts of the order in one folder, and the decrees that they lack.
//!
//! The file `holdings` spares a start from reading the parts. It is one frame:
//! `1 | floor | gaps | scrubbed`, in postcard's format. A gap is in that file before a
//! part stands behind it. The scrub corrects all else.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use rangemap::RangeSet;

use super::part_writer::{PartWriter, paths};
use crate::disk::folder::DiskFolder;
use crate::disk::frame::FrameCodec;
use crate::disk::gradual_removal::remove_later;
use crate::disk::{aside, file_system, lock, newer};

/// The folder of the order in that of a node or a backup.
pub(crate) const ORDER_FOLDER: &str = "order";
pub(super) const HOLDINGS_FILE: &str = "holdings";
const FRAME: FrameCodec = FrameCodec::plain(64 << 20).with_checksum(0);
const FORMAT: u8 = 1;

type Saved = (u8, u64, Vec<Range<u64>>, u64);

#[derive(Debug)]
pub(super) struct Shelf {
    pub folder: PathBuf,
    contents: Mutex<Contents>,
    /// What the file has. Whoever writes it holds this.
    saved: Mutex<Saved>,
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    /// By first decree, with their [counted bytes](super::part::counted_bytes) once these are known.
    pub parts: BTreeMap<u64, Option<u64>>,
    /// Retention has removed the decrees below this one.
    pub floor: u64,
    /// Whether it would keep older ones that some learner had to save.
    pub has_room: bool,
    /// The decree that the keeper writes next.
    pub end: u64,
    /// What the parts lack between the two. A gap ends where a part begins, or at `end`.
    pub gaps: RangeSet<u64>,
    /// The gaps that no learner can fill.
    pub lost: RangeSet<u64>,
    /// The folder had no file `holdings`, and nobody has looked for gaps between its parts yet.
    pub is_unsurveyed: bool,
    /// The newest decree with an operation that is older than `order_age_s`.
    pub expired: u64,
    /// The part that the keeper writes, and whether the scrub needs it closed.
    pub open: Option<(u64, bool)>,
    /// Rises whenever a name may stand for other bytes than before.
    pub generation: u64,
    /// Parts in which a reader has missed a decree.
    pub suspects: BTreeSet<u64>,
    /// The scrub continues with the part of this decree.
    pub scrubbed: u64,
}

impl Contents {
    /// The first decree of the part that should have this one.
    pub fn part_of(&self, decree: u64) -> Option<u64> {
        let is_held = (self.floor..self.end).contains(&decree) && !self.gaps.contains(&decree);
        let (first, _) = self.parts.range(..=decree).next_back()?;
        is_held.then_some(*first)
    }

    /// The decrees from this part up to the next one, without those that retention has removed.
    pub fn extent(&self, first: u64) -> Range<u64> {
        let next = self.parts.range(first + 1..).next();
        first.max(self.floor)..next.map_or(self.end, |(next, _)| *next)
    }

    /// The first decree from this one on that is in no gap.
    pub fn next_held(&self, decree: u64) -> u64 {
        let decree = decree.max(self.floor);
        self.gaps.get(&decree).map_or(decree, |gap| gap.end)
    }

    pub fn add_gap(&mut self, gap: Range<u64>) {
        let gap = gap.start.max(self.floor)..gap.end;
        if !gap.is_empty() {
            self.gaps.insert(gap);
        }
    }

    pub fn fill_gap(&mut self, held: Range<u64>) {
        if !held.is_empty() {
            self.gaps.remove(held.clone());
            self.lost.remove(held);
        }
    }

    pub fn raise_floor(&mut self, floor: u64) {
        self.fill_gap(self.floor..floor);
        self.floor = self.floor.max(floor);
    }

    /// The node keeps older decrees, and lacks them.
    pub fn lower_floor(&mut self, floor: u64) {
        let before = self.floor;
        self.floor = before.min(floor);
        self.add_gap(floor..before);
    }

    /// Whether a new part with these decrees would hide no others. If it would, the gap was out of date, and
    /// the scrub must look at it.
    pub fn makes_room_for(&mut self, decrees: &Range<u64>) -> bool {
        let first = decrees.start.max(self.floor);
        let end = match self.gaps.get(&first) {
            _ if decrees.end <= self.floor => return true,
            Some(gap) if decrees.end <= gap.end => gap.end,
            _ => return false,
        };
        let is_open = self
            .open
            .is_some_and(|(open, _)| (first..end).contains(&open));
        let has_room = !is_open && (end == self.end || self.parts.contains_key(&end));
        let hidden = self.parts.range(..end).next_back().filter(|_| !has_room);
        self.suspects.extend(hidden.map(|(first, _)| *first));
        has_room
    }

    pub fn is_open(&self, first: u64) -> bool {
        self.open.is_some_and(|(open, _)| open == first)
    }

    fn to_saved(&self) -> Saved {
        let gaps = self.gaps.iter().cloned().collect();
        (FORMAT, self.floor, gaps, self.scrubbed)
    }
}

/// The content of the file `holdings`. The error is damage if there is none, or no sound one.
fn read_saved(folder: &Path) -> io::Result<Saved> {
    let path = folder.join(HOLDINGS_FILE);
    let read = || {
        let mut bytes = Vec::new();
        let frame = FRAME.read(&mut &file_system::read(&path)?[..], &mut bytes)?;
        if frame.is_some() && bytes.first() > Some(&FORMAT) {
            return Err(newer::error());
        }
        let saved = frame.and_then(|_| postcard::from_bytes::<Saved>(&bytes).ok());
        let saved = saved.filter(|saved| saved.0 == FORMAT);
        saved.ok_or(io::ErrorKind::InvalidData.into())
    };
    read().map_err(aside::naming(&path))
}

/// Whether a newer release wrote the file `holdings`. A node would replace it as a corrupt one.
pub(super) fn has_newer_holdings(folder: &Path) -> bool {
    read_saved(folder).is_err_and(|error| error.kind() == io::ErrorKind::Unsupported)
}

impl Shelf {
    /// `end` follows the last sound decree of the `parts`. Without the file `holdings`, the first part
    /// is the floor.
    pub fn open(folder: &Path, parts: BTreeSet<u64>, end: u64) -> Shelf {
        let oldest = parts.first().copied().unwrap_or(1);
        let saved = read_saved(folder);
        let is_unsurveyed = saved.is_err();
        let shelf = Shelf::of(
            folder,
            parts,
            end,
            saved.unwrap_or((FORMAT, oldest, Vec::new(), 0)),
        );
        let mut contents = shelf.lock();
        contents.is_unsurveyed = is_unsurveyed;
        let floor = contents.floor;
        contents.add_gap(floor..oldest);
        drop(contents);
        shelf
    }

    /// That of a backup, which must have its file `holdings`.
    pub fn open_exactly(folder: &Path, end: u64) -> io::Result<Shelf> {
        let parts = super::part::list(folder)?;
        Ok(Shelf::of(folder, parts, end, read_saved(folder)?))
    }

    fn of(folder: &Path, parts: BTreeSet<u64>, end: u64, saved: Saved) -> Shelf {
        let (_, floor, gaps, scrubbed) = saved.clone();
        let gaps: RangeSet<u64> = gaps.into_iter().filter(|gap| !gap.is_empty()).collect();
        let contents = Contents {
            parts: parts.into_iter().map(|first| (first, None)).collect(),
            end: end.max(floor).max(gaps.last().map_or(0, |gap| gap.end)),
            floor,
            gaps,
            scrubbed,
            ..Contents::default()
        };
        Shelf {
            folder: folder.to_owned(),
            contents: Mutex::new(contents),
            saved: Mutex::new(saved),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, Contents> {
        lock(&self.contents)
    }

    /// Makes the floor and the gaps durable, if they have changed.
    pub fn save(&self) -> io::Result<()> {
        self.write(false)
    }

    /// The same, also if the file is missing or damaged.
    pub fn mend(&self) -> io::Result<()> {
        self.write(read_saved(&self.folder).is_err())
    }

    fn write(&self, is_forced: bool) -> io::Result<()> {
        let mut saved = lock(&self.saved);
        let now = self.lock().to_saved();
        if is_forced || now != *saved {
            let bytes = postcard::to_stdvec(&now).map_err(io::Error::other)?;
            let frame = [&*FRAME.header(0, &bytes)?, &bytes].concat();
            file_system::replace(&*DiskFolder::create(&self.folder)?, HOLDINGS_FILE, &frame)?;
            *saved = now;
        }
        Ok(())
    }

    /// Makes an [incoming](PartWriter::incoming) part durable, and a part of the order. The decrees from
    /// its end up to the next part must be a gap, or get parts of their own first.
    pub fn take(&self, mut part: PartWriter) -> io::Result<()> {
        let (decrees, bytes) = (part.decrees.clone(), part.bytes);
        if decrees.is_empty() {
            return Ok(());
        }
        part.write(true)?;
        let covered = Vec::from_iter(self.lock().parts.range(decrees.clone()).map(|it| *it.0));
        covered.into_iter().for_each(|first| self.remove(first));
        // The notes come last, because they make the part.
        for (from, to) in part
            .paths
            .iter()
            .zip(paths(&self.folder, decrees.start))
            .rev()
        {
            file_system::rename_durably(from, &to)?;
        }
        let mut contents = self.lock();
        contents.parts.insert(decrees.start, Some(bytes));
        contents.fill_gap(decrees);
        contents.generation += 1;
        Ok(())
    }

    pub fn remove(&self, first: u64) {
        self.lock().parts.remove(&first);
        for path in paths(&self.folder, first) {
            // A later start finds a file that stays.
            let _ = remove_later(&path);
        }
    }

    /// Gives the files of a part the ending `.damaged`.
    pub fn set_aside(folder: &Path, first: u64) -> io::Result<()> {
        let files = DiskFolder::open(folder)?;
        paths(folder, first).iter().try_for_each(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            aside::set_aside(&*files, &name)
        })
    }

    /// Removes what was set aside below the floor, and `at_start` all that an earlier run did not finish.
    pub fn sweep(&self, at_start: bool) {
        for name in file_system::list(&self.folder).unwrap_or_default() {
            let Some((Ok(first), ending)) = name.split_once('.').map(|it| (it.0.parse(), it.1))
            else {
                continue;
            };
            let contents = self.lock();
            let is_useless = match ending {
                "notes.damaged" | "bodies.damaged" => first < contents.floor,
                "notes.new" | "bodies.new" => at_start,
                "bodies" => first < contents.end && !contents.parts.contains_key(&first),
                _ => false,
            };
            drop(contents);
            if is_useless {
                // The next sweep finds a file that stays.
                let _ = remove_later(&self.folder.join(name));
            }
        }
    }
}
