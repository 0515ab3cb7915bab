//! Brings the fates of a producer's operations to their futures.
//!
//! Consecutive operations share a page, and a batch makes one entry in it. So an operation needs no
//! channel of its own, and a page lives only while one of its futures does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use super::pipeline::{Fate, Settled};
use crate::disk::lock;

const PAGE_OPERATIONS: u32 = 256;

/// The operations that are not settled, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Fates {
    pages: VecDeque<Arc<Mutex<Page>>>,
    /// How many operations the last page has, unless it is full.
    added: u32,
    len: usize,
}

#[derive(Debug, Default)]
struct Page {
    /// The place at which each batch begins, and the fate and the offset of the operation there.
    runs: Vec<(u32, Fate, Option<u64>)>,
    settled: u32,
    wakers: BTreeMap<u32, Waker>,
}

/// The future fate of one operation.
#[derive(Debug)]
pub(super) struct AwaitedFate {
    page: Arc<Mutex<Page>>,
    place: u32,
}

impl Fates {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn add(&mut self) -> AwaitedFate {
        let place = self.added;
        if place == 0 {
            self.pages.push_back(Arc::default());
        }
        self.added = (place + 1) % PAGE_OPERATIONS;
        self.len += 1;
        let page = self.pages.back().expect("a page stays until it is full");
        AwaitedFate {
            page: Arc::clone(page),
            place,
        }
    }

    /// The caller wakes `wakers` once it holds no lock.
    pub fn settle(&mut self, settled: Settled, wakers: &mut Vec<Waker>) {
        let count = u32::try_from(settled.count).expect("the capacity bounds the operations");
        self.len -= settled.count;
        let mut done = 0;
        while done < count {
            let mut page = lock(&self.pages[0]);
            let start = page.settled;
            let end = PAGE_OPERATIONS.min(start + count - done);
            let offset = settled.offset.map(|first| first + u64::from(done));
            page.runs.push((start, later(settled.fate, done), offset));
            page.settled = end;
            wakers.extend(
                page.wakers
                    .extract_if(..end, |_, _| true)
                    .map(|(_, waker)| waker),
            );
            drop(page);
            done += end - start;
            if end == PAGE_OPERATIONS {
                self.pages.pop_front();
            }
        }
    }
}

impl AwaitedFate {
    pub fn poll(&self, context: &Context<'_>) -> Poll<Fate> {
        let mut page = lock(&self.page);
        match page.fate_at(self.place) {
            Some((fate, _)) => Poll::Ready(fate),
            None => {
                page.wakers.insert(self.place, context.waker().clone());
                Poll::Pending
            }
        }
    }

    /// None until the operation is appended.
    pub fn offset(&self) -> Option<u64> {
        lock(&self.page).fate_at(self.place)?.1
    }
}

impl Page {
    fn fate_at(&self, place: u32) -> Option<(Fate, Option<u64>)> {
        if place >= self.settled {
            return None;
        }
        let (start, fate, offset) = self.runs[self.runs.partition_point(|run| run.0 <= place) - 1];
        let by = place - start;
        Some((later(fate, by), offset.map(|first| first + u64::from(by))))
    }
}

/// The fate of an operation that stands `by` places later in its batch.
fn later(mut fate: Fate, by: u32) -> Fate {
    if let Fate::Appended(place) = &mut fate {
        place.index += by;
    }
    fate
}
