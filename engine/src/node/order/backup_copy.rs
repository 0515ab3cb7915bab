//! Copies an order into a backup, which stores parts as a node does, up to the decree of its snapshot.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::opening::Found;
use super::part_writer::{Flush, paths};
use super::retention::PART_BYTES_MAX;
use super::salvaged::{StoredOrder, common_floor};
use super::shelf::Shelf;
use crate::disk::file_system;
use crate::node::setup::backup_manifest::{Checksums, Manifest};
use crate::node::setup::backup_progress::Progress;
use crate::types::Decree;

/// How many times a copy searches each source for a missing decree.
const COPY_ROUNDS: usize = 3;

/// Copies the order of a node, which may be running, or merges the orders of several backups. The
/// parts of a `previous` backup are hard-linked to save space. Returns the checksums of the parts.
pub(crate) fn copy(
    from: &[PathBuf],
    previous: Option<&Path>,
    to: &Path,
    last: Decree,
    progress: &Progress,
) -> io::Result<Checksums> {
    let sources = from.iter().map(|folder| StoredOrder::open(folder));
    let sources = sources.collect::<io::Result<Vec<_>>>()?;
    let end = last.0 + 1;
    let target = Shelf::open(to, BTreeSet::new(), end);
    target.lock().raise_floor(common_floor(&sources).min(end));
    file_system::create_folder_all(to)?;
    let mut checksums = match previous {
        Some(previous) => link_parts(previous, &target)?,
        None => Checksums::new(),
    };
    let first_lacking = target.lock().gaps().first().map_or(end, |gap| gap.start);
    let mut progress = progress.of_order(first_lacking..end);
    // A running node may rewrite a part under another name, so each round lists the parts again.
    let rounds = from.iter().cycle().take(from.len() * COPY_ROUNDS);
    for folder in rounds.take_while(|_| !target.lock().gaps().is_empty()) {
        let mut source = StoredOrder::open(folder)?;
        let lacking = target.lock().gaps().clone();
        let span = source.span();
        let reader = &mut source.reader;
        for Range { mut start, end } in lacking {
            start = reader.shelf.lock().next_held(start);
            while start < end.min(span.end) {
                let mut copy = reader.copy(start..end, &target, PART_BYTES_MAX)?;
                start = reader
                    .shelf
                    .lock()
                    .next_held(copy.decrees.end.max(start + 1));
                if !copy.decrees.is_empty() {
                    copy.write(Flush::NoSync)?;
                    let files = paths(to, copy.decrees.start).into_iter();
                    checksums.extend(files.zip(copy.checksums().into_iter().flatten()));
                    progress.advance(copy.decrees.end, copy.bytes);
                }
                target.take(copy)?;
            }
        }
    }
    // The node's retention may have deleted decrees before the copy reached them.
    let now = from
        .iter()
        .map(|it| Shelf::open(it, super::part::list(it).unwrap_or_default(), end));
    let kept_from = now.map(|shelf| shelf.lock().floor()).min().unwrap_or(0);
    let mut contents = target.lock();
    let removed = contents.gaps().iter().rfind(|gap| gap.start < kept_from);
    let floor = removed.map_or(0, |gap| gap.end.min(kept_from));
    contents.raise_floor(floor);
    drop(contents);
    target.save_or_repair().map(|()| checksums)
}

/// Hard-links the parts of the `previous` backup that end within the gap of `target`. Returns the checksums
/// that its manifest has for them, so that a later check finds what has changed since then.
fn link_parts(previous: &Path, target: &Shelf) -> io::Result<Checksums> {
    let backup = file_system::parent_of(previous);
    let manifest = Manifest::load(backup).map_err(io::Error::other)?;
    if let Some(missing) = manifest.as_ref().and_then(|it| it.missing_file(backup)) {
        return Err(io::Error::other(missing));
    }
    let listed = |path: &Path| {
        let name = path.strip_prefix(backup).ok()?.to_str()?;
        manifest.as_ref()?.checksums().get(name).copied()
    };
    let mut checksums = Checksums::new();
    let found = Found::read(previous).map_err(io::Error::other)?;
    let earlier = Shelf::open_exactly(previous, found.last + 1)?;
    let earlier = earlier.lock();
    let mut contents = target.lock();
    for &first in earlier.parts().keys() {
        let held = earlier
            .gaps()
            .gaps(&earlier.extent(first))
            .next()
            .unwrap_or_default();
        // Skip a part that retention has cut: older decrees copied from the node would hide it.
        let is_cut = first < earlier.floor() && contents.floor() < earlier.floor();
        if is_cut || held.end <= contents.floor() || held.end > contents.end() {
            continue;
        }
        let names = paths(previous, first)
            .into_iter()
            .zip(paths(&target.folder, first));
        // If linking fails, for example across file systems, the decrees are copied from the node.
        if names
            .clone()
            .try_for_each(|(old, new)| file_system::link(&old, &new))
            .is_ok()
        {
            checksums.extend(names.filter_map(|(old, new)| Some((new, listed(&old)?))));
            contents.add_part(first..first, None);
            contents.fill_gap(held);
        }
    }
    file_system::sync_folder(&target.folder).map(|()| checksums)
}
