//! Answers the questions of followers, one in each turn.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use twostep_net::queue::Receiver;

use super::shared::{Job, KeptOrder};
use super::shelf::{self, Part, Place, Record};
use crate::disk::file_system::{self, Access};
use crate::disk::folder::{DiskFolder, File};
use crate::disk::lock;
use crate::execution::snapshot::folder_store::FolderStore;
use crate::journal::archive::EntryLocation;
use crate::order::answers::{Saved, answer};
use crate::order::messages::{Question, Topic};
use crate::platform::{Next, Task};
use crate::types::Decree;

/// The parts in memory, and their bytes besides those of the newest one.
const PARTS_MAX: usize = 4;
const PART_BYTES_MAX: usize = 16 << 20;
/// A certificate stands in the part of its decree, or soon after it.
const PARTS_SEARCHED: usize = 4;

pub(super) struct Server {
    order: Arc<KeptOrder>,
    jobs: Receiver<Job>,
    cache: Cache,
}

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
    bodies: Option<(u64, Box<dyn File>)>,
}

impl Server {
    pub fn new(order: Arc<KeptOrder>, jobs: Receiver<Job>) -> Server {
        let cache = Cache::default();
        Server { order, jobs, cache }
    }
}

impl Task for Server {
    fn turn(&mut self, _: Instant, is_stopping: bool) -> Next {
        if is_stopping {
            return Next::Never;
        }
        let Some(job) = self.jobs.receive() else {
            return Next::WhenWoken;
        };
        let mut files = Files {
            order: &self.order,
            cache: &mut self.cache,
            bodies: None,
        };
        (job.reply)(answer(
            &self.order.recent,
            &mut files,
            job.client,
            job.question,
        ));
        Next::Now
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
            let path = shelf::bodies_path(self.order.folder.as_ref()?, first);
            Some((first, file_system::open(&path, Access::Read).ok()?))
        };
        self.bodies = self
            .bodies
            .take()
            .filter(|(part, _)| *part == first)
            .or_else(open);
        let segment = self.bodies.as_ref();
        segment.is_some_and(|(_, segment)| {
            shelf::read_body(&**segment, place, &mut self.cache.scratch, out)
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
