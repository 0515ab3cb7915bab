//! Copies and verifies the order in a backup. A backup stores parts as a node does, up to the
//! decree of its snapshot.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use twostep_protocol::__private::Rule;

use super::opening::Found;
use super::part::{Part, notes_path};
use super::part_writer::paths;
use super::retention::PART_BYTES_MAX;
use super::salvaged::{StoredOrder, common_floor};
use super::shelf::Shelf;
use crate::configuration::{Configuration, Origin};
use crate::disk::aside::{is_damage, naming};
use crate::disk::{file_system, newer};
use crate::execution::link::Summary;
use crate::execution::notes::Note;
use crate::order::decrees::batch_of;
use crate::order::{epoch_of, read_certificate};
use crate::protocol::ordering::learner::chain;
use crate::types::{Decree, Digest};

/// How many times a copy searches each source for a missing decree.
const COPY_ROUNDS: usize = 3;

/// The range of the order that a backup holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackedUpOrder {
    pub decrees: Range<u64>,
    /// The ranges within `decrees` that the node lacked.
    pub gaps: Vec<Range<u64>>,
    pub bytes: u64,
    /// From this decree on, certificates cover the operations and record which ones were executed.
    /// For earlier decrees, certificates cover at most the operations, and checksums cover the
    /// rest.
    pub linked_from: u64,
}

/// Copies the order of a node, which may be running, or merges the orders of several backups. The
/// parts of a `previous` backup are hard-linked to save space.
pub(crate) fn copy(
    from: &[PathBuf],
    previous: Option<&Path>,
    to: &Path,
    last: Decree,
) -> io::Result<()> {
    let sources = from.iter().map(|folder| StoredOrder::open(folder));
    let sources = sources.collect::<io::Result<Vec<_>>>()?;
    let end = last.0 + 1;
    let target = Shelf::open(to, BTreeSet::new(), end);
    target.lock().raise_floor(common_floor(&sources).min(end));
    file_system::create_folder_all(to)?;
    if let Some(previous) = previous {
        link_parts(previous, &target)?;
    }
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
                let copy = reader.copy(start..end, &target, PART_BYTES_MAX)?;
                start = reader
                    .shelf
                    .lock()
                    .next_held(copy.decrees.end.max(start + 1));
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
    target.save_or_repair()
}

/// Hard-links the parts of the `previous` backup that end within the gap of `target`.
fn link_parts(previous: &Path, target: &Shelf) -> io::Result<()> {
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
        let mut names = paths(previous, first)
            .into_iter()
            .zip(paths(&target.folder, first));
        // If linking fails, for example across file systems, the decrees are copied from the node.
        if names
            .try_for_each(|(old, new)| file_system::link(&old, &new))
            .is_ok()
        {
            contents.add_part(first..first, None);
            contents.fill_gap(held);
        }
    }
    file_system::sync_folder(&target.folder)
}

/// Reads the whole order in a backup. Verifies the decrees against the stored certificates, and
/// against the chain and the `results` of the snapshot.
pub(crate) fn verify(
    folder: &Path,
    epochs: &[Arc<Configuration>],
    snapshot: Origin,
    results: Option<Digest>,
) -> io::Result<BackedUpOrder> {
    let shelf = Shelf::open_exactly(folder, snapshot.decree.0 + 1)?;
    let contents = shelf.lock();
    let decrees = contents.floor()..snapshot.decree.0 + 1;
    let mut check = Check {
        epochs,
        chain: None,
        results: None,
        order: BackedUpOrder {
            gaps: contents.gaps().iter().cloned().collect(),
            linked_from: decrees.end,
            decrees: decrees.clone(),
            bytes: 0,
        },
    };
    let mut part: Option<Part> = None;
    for run in contents.gaps().gaps(&decrees) {
        check.chain = (run.start == 1).then_some(Digest::ZERO);
        check.results = None;
        for decree in run {
            let missing =
                || invalid_data(format!("{}: no file has decree {decree}", folder.display()));
            let first = contents.part_of(decree).ok_or_else(missing)?;
            let path = notes_path(folder, first);
            let part = match &mut part {
                Some(part) if part.first == first => part,
                other => other.insert(Part::open(folder, first).map_err(naming(&path))?),
            };
            check.take(part, decree).map_err(naming(&path))?;
        }
    }
    let is_at_end = !contents.gaps().contains(&snapshot.decree.0);
    let differs = check.chain.is_some_and(|chain| chain != snapshot.chain)
        || check
            .results
            .zip(results)
            .is_some_and(|(found, certified)| found != certified);
    if is_at_end && differs {
        let folder = folder.display();
        return Err(invalid_data(format!(
            "{folder}: this is not the order that the snapshot's certificate names"
        )));
    }
    if !is_at_end || results.is_none() || check.results != results {
        check.order.linked_from = decrees.end;
    }
    Ok(check.order)
}

struct Check<'a> {
    epochs: &'a [Arc<Configuration>],
    /// The chain and results digests after the last checked decree, if known.
    chain: Option<Digest>,
    results: Option<Digest>,
    order: BackedUpOrder,
}

impl Check<'_> {
    fn take(&mut self, part: &mut Part, decree: u64) -> io::Result<()> {
        if part.has_unknown_record && decree >= part.end() {
            return Err(newer::error());
        }
        let damaged = || invalid_data(format!("decree {decree} is damaged or missing"));
        let (stored, body) = part
            .whole(decree)
            .map_err(|error| match is_damage(&error) {
                true => damaged(),
                false => error,
            })?;
        let note = Note::parse(stored.note)
            .filter(|note| note.decree == decree)
            .ok_or_else(damaged)?;
        if epoch_of(self.epochs, Decree(decree)).is_some_and(|it| it.cluster().0 != note.cluster) {
            return Err(invalid_data(format!(
                "decree {decree} is of another cluster"
            )));
        }
        let limits = self.epochs[self.epochs.len() - 1].limits();
        batch_of(&note, body.to_vec(), limits).ok_or_else(damaged)?;
        self.order.bytes += (stored.note.len() + body.len()) as u64;
        let epoch = epoch_of(self.epochs, Decree(decree));
        let before = stored.link.map(|link| link.before);
        let needs_link = epoch.is_some_and(|it| Rule::LinkedNotes.holds_in(it.version()));
        if needs_link && before.is_none() || self.results.is_some() && self.results != before {
            return Err(invalid_data(format!(
                "decree {decree} does not follow from the decrees before it: the file was changed, or its node had diverged"
            )));
        }
        if self.results.is_none() {
            self.order.linked_from = decree + u64::from(before.is_none());
        }
        self.results = Summary::of(&note, stored.note, stored.link).results();
        self.chain = self
            .chain
            .map(|before| chain(&note.scope(), before, Decree(decree), note.value()));
        // The snapshot authenticates all decrees after the last gap. Only decrees before a gap need
        // a checkpoint's certificate.
        let is_checkpoint =
            epoch.is_some_and(|epoch| decree.is_multiple_of(epoch.limits().checkpoint_every));
        if is_checkpoint
            && (self.chain.is_none() || self.order.gaps.iter().any(|gap| gap.start > decree))
        {
            let stored = part.certificates().find(|(at, _)| *at == decree);
            let certified = stored.and_then(|(_, bytes)| read_certificate(self.epochs, bytes));
            if let Some(certified) = certified.filter(|it| it.decree.0 == decree)
                && *self.chain.get_or_insert(certified.chain) != certified.chain
            {
                return Err(invalid_data(format!(
                    "the decrees up to {decree} are not those that were certified"
                )));
            }
        }
        Ok(())
    }
}

fn invalid_data(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Limits};
    use crate::execution::link::Link;
    use crate::message::batch::Batch;
    use crate::node::order::part::{Place, Stored};
    use crate::node::order::part_writer::PartWriter;
    use crate::quorum::FaultModel;

    /// Verifies three decrees. In decree `diverged`, the node's replies differ from the cluster's.
    fn verify_three(diverged: Option<u64>) -> io::Result<BackedUpOrder> {
        let epoch = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let folder = tempfile::tempdir()?;
        let batch = Batch::noop(&epoch.scope());
        let mut part = PartWriter::incoming(folder.path(), 1)?;
        let mut results = Digest::ZERO;
        let mut chained = Digest::ZERO;
        for decree in 1..=3 {
            let note = Note {
                decree,
                cluster: epoch.cluster().0,
                value: batch.value().0.0,
                ..Note::default()
            };
            let link = |outcome| {
                Some(Link {
                    before: results,
                    outcome: Digest([outcome; 32]),
                })
            };
            part.add(Stored {
                note: &note.to_bytes(),
                length: batch.body().len(),
                body: Place::Here(batch.body()),
                link: link(if diverged == Some(decree) { 2 } else { 1 }),
            })?;
            results = Summary::of(&note, &note.to_bytes(), link(1))
                .results()
                .unwrap();
            chained = chain(&note.scope(), chained, Decree(decree), note.value());
        }
        let shelf = Shelf::open(folder.path(), BTreeSet::new(), 4);
        shelf.take(part)?;
        shelf.save_or_repair()?;
        let snapshot = Origin {
            decree: Decree(3),
            chain: chained,
        };
        verify(folder.path(), &[Arc::new(epoch)], snapshot, Some(results))
    }

    #[test]
    fn the_order_of_a_node_that_had_diverged_is_refused() {
        assert_eq!(verify_three(None).unwrap().linked_from, 1);
        for (diverged, cause) in [(2, "its node had diverged"), (3, "not the order that")] {
            let error = verify_three(Some(diverged)).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
