//! Looks up a decree's value, note and body: first in memory, then on the shelf. Followers, lagging
//! members, repairs and startup all read through this module. Members first try the journal, which
//! also holds decrees that are not executed yet.

use std::ops::Range;
use std::sync::Arc;

use twostep_net::WakeUp;

use super::shared::KeptOrder;
use super::shelf_reader::ShelfReader;
use crate::configuration::{Configuration, Limits};
use crate::disk::lock;
use crate::execution::link::{Link, Summary};
use crate::execution::notes::{ExecutedDecree, Note};
use crate::journal::archive::Archive;
use crate::machine::{ArchiveAnswer, ArchiveTask};
use crate::order::decrees::batch_of;
use crate::types::Decree;

pub(crate) struct History {
    pub(super) order: Arc<KeptOrder>,
    /// None if the node has no disk.
    pub(super) shelf: Option<ShelfReader>,
}

impl History {
    pub fn new(order: &Arc<KeptOrder>) -> History {
        History {
            order: Arc::clone(order),
            shelf: order.shelf.clone().map(ShelfReader::new),
        }
    }

    pub(super) fn note(&mut self, decree: u64) -> Option<(Note, Option<Link>)> {
        let recent = self.order.recent.lock();
        let in_memory = recent
            .get(decree)
            .map(|(one, link)| (one.note.clone(), *link));
        drop(recent);
        in_memory.or_else(|| {
            let stored = self.shelf.as_mut()?.decree(decree)?;
            Some((Note::parse(stored.note)?, stored.link))
        })
    }

    pub(super) fn summary(&mut self, decree: u64) -> Option<Summary> {
        let (note, link) = self.note(decree)?;
        Some(Summary::of(&note, &note.to_bytes(), link))
    }

    /// Reads a decree. `limits` must belong to the decree's epoch, or to a later one.
    pub fn decree(&mut self, decree: u64, limits: &Limits) -> Option<ExecutedDecree> {
        let in_memory = self
            .order
            .recent
            .lock()
            .get(decree)
            .map(|one| one.0.clone());
        in_memory.or_else(|| {
            let (stored, body) = self.shelf.as_mut()?.whole(decree).ok()?;
            let note = Note::parse(stored.note)?;
            let batch = batch_of(&note, body.to_vec(), limits)?;
            Some(ExecutedDecree { note, batch })
        })
    }

    /// The certificates of these decrees in ascending order, up to about `bytes_max` bytes.
    pub(super) fn certificates(
        &mut self,
        decrees: Range<u64>,
        bytes_max: usize,
    ) -> Vec<(u64, Vec<u8>)> {
        let in_memory = lock(&self.order.certificates);
        let oldest = in_memory.front().map_or(u64::MAX, |(oldest, _)| *oldest);
        let newer = in_memory.iter().filter(|(at, _)| decrees.contains(at));
        let newer: Vec<_> = newer.cloned().collect();
        drop(in_memory);
        let older = decrees.start..decrees.end.min(oldest);
        let shelf = self.shelf.as_mut().filter(|_| !older.is_empty());
        let saved = shelf.map(|shelf| shelf.certificates(older, bytes_max));
        let mut bytes = 0;
        let fits = |(_, one): &(u64, Vec<u8>)| {
            let had_room = bytes < bytes_max;
            bytes += one.len();
            had_room
        };
        let all = saved.into_iter().flatten().chain(newer);
        all.take_while(fits).collect()
    }

    /// Closes files, so that deleting them frees space. Wakes the scrub if a read has failed.
    pub fn release(&mut self) {
        if let Some(reader) = &mut self.shelf {
            reader.release();
            if reader.shelf.lock().has_suspects() {
                self.order.peers.wake_upkeep();
            }
        }
    }
}

/// Answers the members of one epoch when they pull or fetch old decrees.
pub(crate) struct EpochHistory {
    pub history: History,
    pub archive: Option<Archive>,
    pub epoch: Arc<Configuration>,
}

impl EpochHistory {
    /// None if the wanted body is missing.
    pub fn answer(&mut self, task: ArchiveTask) -> Option<ArchiveAnswer> {
        let answer = match self.archive.as_mut().and_then(|it| it.answer(task)) {
            Some(ArchiveAnswer::Values { values, .. }) if values.is_empty() => None,
            archived => archived,
        };
        let answer = answer.or_else(|| self.answer_from_order(task));
        self.history.release();
        answer
    }

    fn answer_from_order(&mut self, task: ArchiveTask) -> Option<ArchiveAnswer> {
        let history = &mut self.history;
        let epoch = &self.epoch;
        let mut note = |decree: Decree| {
            let (note, _) = history.note(decree.0)?;
            (note.cluster == epoch.cluster().0).then_some(note)
        };
        Some(match task {
            ArchiveTask::Values {
                asker,
                first,
                count,
            } => {
                let notes = (0..count).map_while(|place| note(first.plus(place)));
                ArchiveAnswer::Values {
                    asker,
                    first,
                    values: notes.flat_map(|note| note.value).collect(),
                }
            }
            ArchiveTask::Body {
                asker,
                decree,
                value,
            } => {
                note(decree).filter(|note| note.value() == value)?;
                let body = history
                    .decree(decree.0, epoch.limits())?
                    .batch
                    .body()
                    .clone();
                ArchiveAnswer::Body {
                    asker,
                    decree,
                    value,
                    body,
                }
            }
        })
    }

    /// Whether all decrees up to `decree` are saved, so that a snapshot may cover them. Otherwise,
    /// asks the keeper to save them now and to wake `waker` afterwards.
    pub fn has_saved(&self, decree: Decree, waker: &WakeUp) -> bool {
        self.history.order.recent.hurry(decree.0, Some(waker))
    }
}
