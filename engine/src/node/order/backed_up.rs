//! Verifies the order in a backup.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rangemap::RangeSet;
use twostep_protocol::__private::Rule;

use super::part::{Part, notes_path};
use super::part_writer::paths;
use super::shelf::Shelf;
use crate::configuration::{Configuration, Origin};
use crate::disk::aside::{is_damage, naming};
use crate::disk::{file_system, newer};
use crate::execution::link::Summary;
use crate::execution::notes::Note;
use crate::node::setup::backup_manifest::Checksums;
use crate::node::setup::backup_progress::Progress;
use crate::order::decrees::batch_of;
use crate::order::{epoch_of, read_certificate};
use crate::protocol::ordering::learner::chain;
use crate::types::{Decree, Digest};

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
    /// How many decrees the check has not read, because an earlier backup shares their files.
    pub unread: u64,
}

/// How a check reads the order.
#[derive(Default)]
pub(crate) struct Reading {
    /// The parts that it leaves out.
    pub skipped: BTreeSet<u64>,
    /// It adds those of the files that it reads whole.
    pub checksums: Checksums,
    pub progress: Progress,
}

impl Reading {
    /// Leaves out the parts whose files the order `previous` has, too.
    pub fn skip_shared(&mut self, folder: &Path, previous: &Path) {
        let is_same = |(own, other): (PathBuf, PathBuf)| {
            let both = file_system::metadata(&own)
                .and_then(|own| Ok((own, file_system::metadata(&other)?)));
            both.is_ok_and(|(own, other)| own.links > 1 && own.inode == other.inode)
        };
        self.skipped = super::part::list(folder).unwrap_or_default();
        self.skipped.retain(|first| {
            let mut pairs = paths(folder, *first)
                .into_iter()
                .zip(paths(previous, *first));
            pairs.all(is_same)
        });
    }

    pub fn skips_file(&self, path: &Path) -> bool {
        let first = path.file_stem().and_then(|it| it.to_str()?.parse().ok());
        first.is_some_and(|first| self.skipped.contains(&first))
    }
}

/// Reads the order in a backup, each file once. Verifies the decrees against the stored certificates, and
/// against the chain and the `results` of the snapshot.
pub(crate) fn verify(
    folder: &Path,
    epochs: &[Arc<Configuration>],
    snapshot: Origin,
    results: Option<Digest>,
    reading: &mut Reading,
) -> io::Result<BackedUpOrder> {
    let shelf = Shelf::open_exactly(folder, snapshot.decree.0 + 1)?;
    let contents = shelf.lock();
    let decrees = contents.floor()..snapshot.decree.0 + 1;
    let held = RangeSet::from_iter(contents.gaps().gaps(&decrees));
    let mut wanted = held.clone();
    for extent in reading.skipped.iter().map(|first| contents.extent(*first)) {
        if !extent.is_empty() {
            wanted.remove(extent);
        }
    }
    let count = |set: &RangeSet<u64>| set.iter().map(|it| it.end - it.start).sum::<u64>();
    let first_wanted = wanted.first().map_or(0, |run| run.start);
    let mut progress = reading.progress.of_order(first_wanted..decrees.end);
    let mut check = Check {
        epochs,
        chain: None,
        results: None,
        order: BackedUpOrder {
            gaps: contents.gaps().iter().cloned().collect(),
            linked_from: decrees.end,
            decrees: decrees.clone(),
            bytes: 0,
            unread: count(&held) - count(&wanted),
        },
    };
    let mut part: Option<Part> = None;
    for run in wanted.iter().cloned() {
        check.chain = (run.start == 1).then_some(Digest::ZERO);
        check.results = None;
        for decree in run {
            let missing =
                || invalid_data(format!("{}: no file has decree {decree}", folder.display()));
            let first = contents.part_of(decree).ok_or_else(missing)?;
            let path = notes_path(folder, first);
            part.take_if(|part| part.first != first);
            let part = match &mut part {
                Some(part) => part,
                none => {
                    let part = none.insert(Part::open(folder, first).map_err(naming(&path))?);
                    let checksums = part.load().into_iter().flatten();
                    let files = paths(folder, first).into_iter();
                    reading.checksums.extend(files.zip(checksums));
                    part
                }
            };
            let bytes_before = check.order.bytes;
            check.take(part, decree).map_err(naming(&path))?;
            progress.advance(decree + 1, check.order.bytes - bytes_before);
        }
    }
    let is_skipped = |first| reading.skipped.contains(&first);
    let is_at_end = !contents.gaps().contains(&snapshot.decree.0)
        && !contents.part_of(snapshot.decree.0).is_some_and(is_skipped);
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
                "decree {decree} belongs to another cluster"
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
        let reading = &mut Reading::default();
        verify(
            folder.path(),
            &[Arc::new(epoch)],
            snapshot,
            Some(results),
            reading,
        )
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
