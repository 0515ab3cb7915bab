//! Finds the order that earlier runs have saved.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;

use rangemap::RangeSet;
use tracing::{info, warn};

use super::part::{self, Part, notes_path};
use super::part_writer::paths;
use super::shelf::{HOLDINGS_FILE, ORDER_FOLDER, Shelf, has_newer_holdings};
use crate::disk::aside::is_damage;
use crate::disk::file_system::{self, Access};
use crate::disk::newer::NEWER_FILE;
use crate::execution::notes::Note;
use crate::message::batch::Batch;
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::file::FileError;

#[derive(Default)]
pub(super) struct Found {
    /// The first decrees of the parts, up to the last part with an intact decree.
    pub parts: BTreeSet<u64>,
    /// The last intact decree, and its note.
    pub last: u64,
    note: Option<Note>,
    /// The decrees before `last` that its part lacks. A power cut can lose a write and keep later
    /// ones.
    pub holes: RangeSet<u64>,
    /// The parts after `last`, which have no intact decree.
    useless: Vec<u64>,
}

/// How much of the last part a search reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    WholePart,
    LastDecree,
}

/// Whether the node in this directory has saved a request after decree `after`. Returns true if the
/// order is unreadable. Empty decrees do not count, because a new leader orders them by itself.
pub(crate) fn has_requests_after(node: &Path, after: u64) -> bool {
    let folder = node.join(ORDER_FOLDER);
    let search = || {
        for first in part::list(&folder)?.into_iter().rev() {
            let part = Part::open(&folder, first)?;
            let decrees = first.max(after.saturating_add(1))..part.end();
            let mut later = decrees.filter_map(|decree| part.decree(decree));
            if later.any(|one| one.length > Batch::HEADER_BYTES) {
                return Ok(true);
            }
        }
        io::Result::Ok(false)
    };
    search().unwrap_or_else(|error| error.kind() != io::ErrorKind::NotFound)
}

impl Found {
    /// Reads the order and discards trailing parts without an intact decree, because the node saves
    /// their decrees again. A read error leaves the directory unchanged.
    pub fn open(folder: &Path, clusters: &[ClusterFile]) -> Result<Found, FileError> {
        let found = Found::search(folder, Depth::WholePart)?;
        let is_foreign = |note: &Note| {
            // Decrees restored from a backup rightly name the earlier cluster.
            let is_own = note.decree > clusters[0].configuration.base().0;
            let epoch = clusters.get(note.epoch as usize).filter(|_| is_own);
            epoch.is_some_and(|epoch| epoch.configuration.cluster().0 != note.cluster)
        };
        if found.note.as_ref().is_some_and(is_foreign) {
            let what = "this is the order of another cluster; move it away";
            return Err(FileError::whole(folder, what));
        }
        for path in found
            .parts
            .last()
            .into_iter()
            .flat_map(|last| paths(folder, *last))
        {
            // A killed process may leave bytes only in the page cache. Sync them, because they
            // count as saved from now on.
            let synced = file_system::open(&path, Access::Read).and_then(|file| file.sync());
            if let Err(why) = synced {
                let path = path.display();
                warn!("{path}: cannot sync it: {why}; a power cut may leave decrees to repair");
            }
        }
        for first in &found.useless {
            discard(folder, *first).map_err(cannot_use(&notes_path(folder, *first)))?;
        }
        Ok(found)
    }

    /// Reads only the last decrees, and changes nothing. It finds no `holes`.
    pub fn read(folder: &Path) -> Result<Found, FileError> {
        Found::search(folder, Depth::LastDecree)
    }

    fn search(folder: &Path, depth: Depth) -> Result<Found, FileError> {
        let mut found = Found::default();
        match part::list(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
            listed => found.parts = listed.map_err(cannot_use(folder))?,
        }
        if has_newer_holdings(folder) {
            return Err(FileError::whole(&folder.join(HOLDINGS_FILE), NEWER_FILE));
        }
        while let Some(&first) = found.parts.last() {
            let [notes, bodies] = paths(folder, first);
            let mut part = Part::open(folder, first).map_err(cannot_use(&notes))?;
            if part.has_unknown_record {
                return Err(FileError::whole(&notes, NEWER_FILE));
            }
            let intact = intact_decrees(&mut part, depth).map_err(cannot_use(&bodies))?;
            if let Some(Range { end, .. }) = intact.last() {
                found.last = end - 1;
                found.note = part.decree(end - 1).and_then(|one| Note::parse(one.note));
                if depth == Depth::WholePart {
                    found.holes = intact.gaps(&(first..*end)).collect();
                }
                break;
            }
            found.useless.extend(found.parts.pop_last());
        }
        Ok(found)
    }
}

/// Removes a part that the node has only begun: its notes are empty, and its bodies are empty or have
/// another name, such as that of the journal's segment. Sets any other part aside as corrupt.
fn discard(folder: &Path, first: u64) -> io::Result<()> {
    let [notes, bodies] = paths(folder, first);
    let loses_no_body =
        file_system::metadata(&bodies).is_ok_and(|it| it.bytes == 0 || it.links > 1);
    if loses_no_body && file_system::metadata(&notes)?.bytes == 0 {
        file_system::remove_if_present(&notes)?;
        // If this fails, the keeper replaces the file, or the next sweep removes it.
        let _ = file_system::remove_file(&bodies);
        let notes = notes.display();
        info!("{notes}: it is empty, so the node has removed this unfinished part");
        return Ok(());
    }
    Shelf::set_aside(folder, first)?;
    let notes = notes.display();
    warn!("{notes}: it has no intact note, so the node has set it aside");
    Ok(())
}

/// Finds the intact decrees of a part. Skips reading bodies in a linked segment, because they were
/// durable before their notes were written.
fn intact_decrees(part: &mut Part, depth: Depth) -> io::Result<RangeSet<u64>> {
    let mut intact = RangeSet::new();
    let has_own_bodies = part.has_own_bodies();
    let Range { start, end } = part.first..part.end();
    for place in 0..end - start {
        let decree = match depth {
            Depth::WholePart => start + place,
            Depth::LastDecree if intact.is_empty() => end - 1 - place,
            Depth::LastDecree => break,
        };
        let is_intact = match has_own_bodies.then(|| part.whole(decree).map(drop)) {
            Some(Err(error)) if !is_damage(&error) => return Err(error),
            Some(read) => read.is_ok(),
            None => part.decree(decree).is_some(),
        };
        intact.extend(is_intact.then_some(decree..decree + 1));
    }
    Ok(intact)
}

fn cannot_use(path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |why| FileError::whole(path, format!("cannot use it: {why}. Nothing was removed"))
}
