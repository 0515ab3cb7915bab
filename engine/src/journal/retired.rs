//! Segments that the journal no longer needs. New segments get their files.
//!
//! Each first write to a place of a new file also writes metadata. A recycled file costs two syncs, and
//! nothing after that.
//!
//! *Rules.* The oldest segment goes first, so that none is missing in the middle. A file that has
//! another length than the next segment is removed, and so is one that the kept order has
//! under another name. So are the oldest ones if there are more than
//! [`KEPT_BYTES_MAX`], and all if the disk is nearly full. The files never make a journal larger than
//! it was before they were retired.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::warn;

use super::format::Owner;
use super::segment::{self, RetiredSegment, Segment, file_name};
use crate::disk::file_system;
use crate::disk::folder::Folder;

/// The most bytes of retired segments: twice what one snapshot retires with the default limits.
pub const KEPT_BYTES_MAX: u64 = 1 << 30;
/// The disk is nearly full if fewer segments than this fit on it.
pub const FREE_SEGMENTS_MIN: u64 = 4;

#[derive(Debug)]
pub(super) struct RetiredSegments {
    folder: Arc<dyn Folder>,
    /// Ascending.
    segments: VecDeque<RetiredSegment>,
    /// Their length. Whoever passes segments to [`RetiredSegments::add`] has counted them.
    bytes: Arc<AtomicU64>,
}

impl RetiredSegments {
    pub fn new(folder: Arc<dyn Folder>, bytes: Arc<AtomicU64>) -> RetiredSegments {
        RetiredSegments {
            folder,
            segments: VecDeque::new(),
            bytes,
        }
    }

    /// Takes newer segments, and removes those that are too many.
    pub fn add(&mut self, newer: Vec<RetiredSegment>) {
        self.segments.extend(newer);
        while let Some(oldest) = self.segments.front() {
            let free = self.folder.free_bytes().unwrap_or(u64::MAX);
            let short = free < FREE_SEGMENTS_MIN * oldest.length;
            let many = self.bytes.load(Ordering::Relaxed) > KEPT_BYTES_MAX;
            if !(short || many) || !self.remove_oldest() {
                return;
            }
        }
    }

    pub fn remove_all(&mut self) {
        while self.remove_oldest() {}
    }

    /// Makes the segment `number` from an old one; none if there is none of this length.
    pub fn recycle(&mut self, owner: Owner, number: u64, length: u64) -> Option<Segment> {
        while let Some(oldest) = self.segments.front() {
            let path = self.folder.path().join(file_name(oldest.number));
            let is_shared = file_system::metadata(&path).is_ok_and(|about| about.links > 1);
            if oldest.length == length && !is_shared {
                match segment::recycle(&*self.folder, owner, *oldest, number) {
                    Ok(segment) => {
                        self.forget_oldest();
                        return Some(segment);
                    }
                    Err(error) => warn!("{error}; the node will create a new file"),
                }
            }
            if !self.remove_oldest() {
                return None;
            }
        }
        None
    }

    /// False if it cannot be removed. Then all later ones stay, too.
    fn remove_oldest(&mut self) -> bool {
        let Some(oldest) = self.segments.front() else {
            return false;
        };
        let name = file_name(oldest.number);
        let removed = self.folder.remove_if_present(&name);
        if let Err(error) = removed.and_then(|()| self.folder.sync()) {
            let path = self.folder.path().display();
            warn!(
                "{path}/{name}: cannot remove it: {error}; the node will try again with the next one"
            );
            return false;
        }
        self.forget_oldest();
        true
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.segments.pop_front() {
            self.bytes.fetch_sub(oldest.length, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use twostep_crypto::{ClusterId, Epoch, NodeId};

    use super::*;
    use crate::disk::faults::{DiskFaultHandle, DiskFaults, FaultyFolder};
    use crate::disk::memory::MemoryFolder;

    const OWNER: Owner = Owner {
        cluster: ClusterId([1; 32]),
        epoch: Epoch(0),
        node: NodeId(0),
    };

    /// Segments from 1 on with these lengths. Their files are as small as possible.
    fn retired(folder: Arc<dyn Folder>, lengths: &[u64]) -> RetiredSegments {
        let bytes = Arc::new(AtomicU64::new(lengths.iter().sum()));
        let segments = (1..).zip(lengths).map(|(number, length)| {
            segment::create(&*folder, OWNER, number, 4096).unwrap();
            RetiredSegment {
                number,
                length: *length,
            }
        });
        let segments = segments.collect();
        let mut retired = RetiredSegments::new(folder, bytes);
        retired.add(segments);
        retired
    }

    #[test]
    fn the_oldest_segment_of_the_wanted_length_is_recycled() {
        let folder = MemoryFolder::new();
        let mut retired = retired(folder.clone(), &[2048, 4096, 4096, 8192]);
        let salt = |number| {
            let read = segment::read(&*folder, OWNER, number, &mut Vec::new());
            read.unwrap().header.salt
        };
        let earlier = salt(2);
        let next = retired.recycle(OWNER, 5, 4096).expect("the second");
        assert_eq!((next.header.number, next.header.length), (5, 4096));
        assert_ne!(salt(5), earlier);
        assert_eq!(segment::numbers(&*folder).unwrap(), [3, 4, 5]);
        assert_eq!(retired.bytes.load(Ordering::Relaxed), 4096 + 8192);
        assert!(retired.recycle(OWNER, 6, 1024).is_none());
        assert_eq!(segment::numbers(&*folder).unwrap(), [5]);
        assert_eq!(retired.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn the_journal_keeps_a_bounded_number_and_none_on_a_full_disk() {
        let folder = MemoryFolder::new();
        retired(folder.clone(), &[KEPT_BYTES_MAX / 4; 6]);
        assert_eq!(segment::numbers(&*folder).unwrap(), [3, 4, 5, 6]);

        let (folder, disk) = (MemoryFolder::new(), DiskFaultHandle::new());
        let faulty = FaultyFolder::new(folder.clone(), disk.clone());
        let mut retired = retired(faulty, &[4096; 3]);
        assert_eq!(segment::numbers(&*folder).unwrap(), [1, 2, 3]);
        disk.set(DiskFaults {
            full: true,
            ..DiskFaults::default()
        });
        retired.add(Vec::new());
        assert!(segment::numbers(&*folder).unwrap().is_empty());
    }
}
