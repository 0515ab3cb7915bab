//! Answers the questions of followers, on a thread that gives way to the node's loops.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;

use super::shared::{Job, KeptOrder};
use super::shelf::{self, Part, Place, Record};
use crate::disk::folder::DiskFolder;
use crate::disk::lock;
use crate::execution::snapshot::folder_store::FolderStore;
use crate::journal::archive::EntryLocation;
use crate::order::answers::{Saved, answer};
use crate::order::messages::{Question, Topic};
use crate::types::Decree;

const NICENESS: i32 = 5;
/// The parts in memory, and their bytes besides those of the newest one.
const PARTS_MAX: usize = 4;
const PART_BYTES_MAX: usize = 16 << 20;
/// A certificate stands in the part of its decree, or soon after it.
const PARTS_SEARCHED: usize = 4;

#[derive(Default)]
struct Cache {
    /// The last one was used last.
    parts: VecDeque<Part>,
    scratch: Vec<u8>,
}

/// What one answer reads.
struct Files<'a> {
    order: &'a KeptOrder,
    cache: &'a mut Cache,
    /// The segment of a part. It is closed after the answer, so that its space can return.
    bodies: Option<(u64, File)>,
}

/// Runs until the node has ended.
pub(super) fn run(order: &Weak<KeptOrder>, jobs: &Receiver<Job>) {
    let _ = rustix::process::nice(NICENESS);
    let mut cache = Cache::default();
    while let Ok(job) = jobs.recv()
        && let Some(order) = order.upgrade()
    {
        let mut files = Files {
            order: &order,
            cache: &mut cache,
            bodies: None,
        };
        let answer = answer(&order.recent, &mut files, job.asker.client, job.question);
        // The port has room for the answers to all its questions.
        let _ = job.answers.send((job.asker, answer));
    }
}

impl Files<'_> {
    /// The part that begins at `first`, with the notes up to `needed` if it has them.
    fn part(&mut self, first: u64, needed: u64) -> Option<&Part> {
        let parts = &mut self.cache.parts;
        let known = parts.iter().rposition(|part| part.first == first);
        let mut part = match known.and_then(|place| parts.remove(place)) {
            Some(part) => part,
            None => Part::open(self.order.folder.as_ref()?, first).ok()?,
        };
        if part.end() <= needed {
            part.refresh().ok()?;
        }
        while parts.len() >= PARTS_MAX
            || parts.iter().map(Part::memory).sum::<usize>() > PART_BYTES_MAX
        {
            parts.pop_front();
        }
        parts.push_back(part);
        parts.back()
    }

    fn part_of(&mut self, decree: u64) -> Option<&Part> {
        let first = *lock(&self.order.parts).range(..=decree).next_back()?;
        self.part(first, decree)
    }

    fn certificate(&mut self, from: u64) -> Option<Vec<u8>> {
        let in_memory = lock(&self.order.certificates);
        let is_recent = in_memory.front().is_some_and(|(oldest, _)| *oldest <= from);
        let newer = in_memory
            .iter()
            .find(|(decree, _)| *decree >= from)
            .map(|(_, bytes)| bytes.clone());
        drop(in_memory);
        if is_recent {
            return newer;
        }
        let parts = lock(&self.order.parts);
        let first = parts.range(..=from).next_back().copied().unwrap_or(0);
        let searched: Vec<u64> = parts.range(first..).take(PARTS_SEARCHED).copied().collect();
        drop(parts);
        let mut saved = searched.into_iter();
        saved
            .find_map(|first| Some(self.part(first, u64::MAX)?.certificate(from)?.to_vec()))
            .or(newer)
    }
}

impl Saved for Files<'_> {
    fn note(&mut self, decree: u64) -> Option<(&[u8], usize)> {
        match self.part_of(decree)?.decree(decree)? {
            Record::Decree { note, length, .. } => Some((note, length)),
            Record::Certificate { .. } => None,
        }
    }

    fn body(&mut self, decree: u64, out: &mut Vec<u8>) -> bool {
        let found = self
            .part_of(decree)
            .and_then(|part| Some((part.first, part.decree(decree)?)));
        let (first, place) = match found {
            Some((
                first,
                Record::Decree {
                    body:
                        Place::Entry {
                            salt,
                            offset,
                            bytes,
                        },
                    ..
                },
            )) => (
                first,
                EntryLocation {
                    segment: 0,
                    salt,
                    offset,
                    bytes,
                },
            ),
            Some((
                _,
                Record::Decree {
                    body: Place::Here(body),
                    ..
                },
            )) => {
                out.extend_from_slice(body);
                return true;
            }
            _ => return false,
        };
        let open = || {
            Some((
                first,
                File::open(shelf::bodies_path(self.order.folder.as_ref()?, first)).ok()?,
            ))
        };
        self.bodies = self
            .bodies
            .take()
            .filter(|(part, _)| *part == first)
            .or_else(open);
        let segment = self.bodies.as_ref();
        segment.is_some_and(|(_, segment)| {
            shelf::read_body(segment, place, &mut self.cache.scratch, out)
        })
    }

    fn next_after(&self, decree: u64) -> Option<u64> {
        lock(&self.order.parts)
            .range(decree.checked_add(1)?..)
            .next()
            .copied()
    }

    fn expects(&self, decree: u64) -> bool {
        let is_unwritten = decree > self.order.written.load(Ordering::Acquire);
        is_unwritten && self.order.recent.lock().will_save(decree)
    }

    fn other(&mut self, question: Question) -> Option<Vec<u8>> {
        if question.topic == Topic::Certificate {
            return self.certificate(question.decree);
        }
        let store = FolderStore::new(DiskFolder::open_to_read(&self.order.snapshots()?).ok()?, 0);
        if question.topic == Topic::Snapshot {
            return Some(store.newest_sealed().ok()?.certificate);
        }
        let (decree, is_manifest) = (Decree(question.decree), question.topic == Topic::Manifest);
        store
            .read_sealed(decree, is_manifest, question.offset, question.bytes_max)
            .ok()
    }
}
