//! Finds the order that earlier runs have saved.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use tracing::warn;

use super::shelf::{self, Part, Record};
use crate::disk::aside;
use crate::disk::file_system::{self, Access};
use crate::disk::folder::DiskFolder;
use crate::execution::notes::Note;
use crate::message::batch::Batch;
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::file::FileError;

/// The folder of the order in a node's folder.
pub(super) const ORDER_FOLDER: &str = "order";

#[derive(Default)]
pub(super) struct Found {
    /// The first decrees of the parts, up to the last one with a sound note.
    pub parts: BTreeSet<u64>,
    /// The decree of that note, and the note.
    pub last: u64,
    note: Option<Note>,
    /// The parts after it. A power cut or damage left them no sound note.
    unsound: Vec<u64>,
}

/// Whether the node with this folder has saved a later decree with a request. Also true if that
/// cannot be read. A new leader orders empty decrees by itself.
pub(crate) fn has_requests_after(node: &Path, after: u64) -> bool {
    let folder = node.join(ORDER_FOLDER);
    let search = || {
        for first in shelf::list(&folder)?.into_iter().rev() {
            let part = Part::open(&folder, first)?;
            let has_requests = |decree| matches!(part.decree(decree), Some(Record::Decree { length, .. }) if length > Batch::HEADER_BYTES);
            if (first.max(after.saturating_add(1))..part.end()).any(has_requests) {
                return Ok(true);
            }
        }
        io::Result::Ok(false)
    };
    search().unwrap_or_else(|error| error.kind() != io::ErrorKind::NotFound)
}

impl Found {
    /// Sets unsound parts aside, because the node saves their decrees again. After an error of
    /// reading, nothing has changed.
    pub fn open(folder: &Path, clusters: &[ClusterFile]) -> Result<Found, FileError> {
        let found = Found::read(folder)?;
        let is_foreign = |note: &Note| {
            let epoch = clusters.get(note.epoch as usize);
            epoch.is_some_and(|epoch| epoch.configuration.cluster().0 != note.cluster)
        };
        if found.note.as_ref().is_some_and(is_foreign) {
            let what = "this is the order of another cluster; move it away";
            return Err(FileError::whole(folder, what));
        }
        if let Some(path) = found
            .parts
            .last()
            .map(|last| shelf::notes_path(folder, *last))
        {
            // A process that was killed leaves notes that only the page cache has. They count as saved now.
            let synced = file_system::open(&path, Access::Read).and_then(|file| file.sync());
            if let Err(why) = synced {
                warn!(
                    "{}: cannot sync it: {why}; other nodes may have to serve its last decrees",
                    path.display()
                );
            }
        }
        for first in &found.unsound {
            let files = DiskFolder::open(folder).map_err(cannot_use(folder))?;
            for path in [shelf::notes_path, shelf::bodies_path].map(|of| of(folder, *first)) {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                aside::set_aside(&*files, &name).map_err(cannot_use(&path))?;
            }
            warn!(
                "{}: it has no sound note, so the node has set it aside",
                shelf::notes_path(folder, *first).display()
            );
        }
        Ok(found)
    }

    fn read(folder: &Path) -> Result<Found, FileError> {
        let mut found = Found::default();
        match shelf::list(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
            listed => found.parts = listed.map_err(cannot_use(folder))?,
        }
        while let Some(&first) = found.parts.last() {
            let path = shelf::notes_path(folder, first);
            let part = match Part::open(folder, first) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => None,
                opened => Some(opened.map_err(cannot_use(&path))?),
            };
            if part.as_ref().is_some_and(|part| part.has_unknown_record) {
                let what = "a newer release wrote this file; start that release";
                return Err(FileError::whole(&path, what));
            }
            if let Some(part) = part
                && let Some(Record::Decree { decree, note, .. }) =
                    part.decree(part.end().saturating_sub(1))
            {
                (found.last, found.note) = (decree, Note::parse(note));
                break;
            }
            found.unsound.extend(found.parts.pop_last());
        }
        Ok(found)
    }
}

fn cannot_use(path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |why| FileError::whole(path, format!("cannot use it: {why}. Nothing was removed"))
}
