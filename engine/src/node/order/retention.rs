//! Removes the oldest parts of the order: beyond `order_bytes`, after `order_age_s`, or if the disk is
//! nearly full. The decrees after the newest snapshot stay, so that a mirror can begin there. The
//! journal holds their bodies anyway.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::shared::KeptOrder;
use super::shelf::{bodies_path, notes_path};
use crate::disk::folder::DiskFolder;
use crate::disk::gradual_removal::remove_later;
use crate::disk::{aside, file_system, lock};
use crate::execution::snapshot::folder_store::FolderStore;
use crate::journal::retired::FREE_SEGMENTS_MIN;
use crate::node::setup::tunables::NodeOptions;
use crate::platform::wall_clock;

pub(super) struct Retention {
    bytes_max: Option<u64>,
    age_max: Option<Duration>,
    free_bytes_min: u64,
    /// The sizes of the parts that have ended. A segment counts for the last part that has it.
    sizes: BTreeMap<u64, u64>,
}

impl Retention {
    pub fn of(options: &NodeOptions) -> Retention {
        Retention {
            bytes_max: Some(options.order_bytes).filter(|bytes| *bytes > 0),
            age_max: (options.order_age_s > 0).then(|| Duration::from_secs(options.order_age_s)),
            free_bytes_min: 2 * FREE_SEGMENTS_MIN * options.journal_segment_bytes,
            sizes: BTreeMap::new(),
        }
    }

    pub fn apply(&mut self, folder: &Path, order: &KeptOrder) {
        if self.bytes_max.is_none() && self.age_max.is_none() {
            return;
        }
        while let Some((first, next)) = self.next_unmeasured(order) {
            self.sizes.insert(first, size(folder, first, next));
        }
        let mut bytes: u64 = self.sizes.values().sum();
        while let Some((&first, &size)) = self.sizes.first_key_value()
            && (self.bytes_max.is_some_and(|most| bytes - size >= most)
                || self.is_unwanted(folder, first))
        {
            let snapshots = order
                .snapshots()
                .and_then(|path| DiskFolder::open_to_read(&path).ok());
            let snapshot =
                snapshots.and_then(|folder| FolderStore::new(folder, 0).newest_sealed().ok());
            let mut parts = lock(&order.parts);
            let next = parts.range(first + 1..).next();
            if next
                .zip(snapshot)
                .is_none_or(|(next, snapshot)| *next > snapshot.decree.0 + 1)
            {
                return;
            }
            parts.remove(&first);
            drop(parts);
            Retention::remove(folder, first);
            Retention::remove_damaged(folder, first);
            self.sizes.pop_first();
            bytes -= size;
        }
    }

    /// The oldest part that has ended and has no size yet, and the part after it.
    fn next_unmeasured(&self, order: &KeptOrder) -> Option<(u64, u64)> {
        let measured = self.sizes.last_key_value();
        let parts = lock(&order.parts);
        let mut newer = parts.range(measured.map_or(0, |(first, _)| first + 1)..);
        Some((*newer.next()?, *newer.next()?))
    }

    fn is_unwanted(&self, folder: &Path, first: u64) -> bool {
        let notes = file_system::metadata(&notes_path(folder, first)).ok();
        let age = notes.and_then(|notes| wall_clock().duration_since(notes.modified).ok());
        let free = DiskFolder::open_to_read(folder).and_then(|folder| folder.free_bytes());
        self.age_max.zip(age).is_some_and(|(most, age)| age > most)
            || free.is_ok_and(|free| free < self.free_bytes_min)
    }

    /// Removes the parts that were set aside, up to this one.
    fn remove_damaged(folder: &Path, removed: u64) {
        for name in file_system::list(folder).unwrap_or_default() {
            let former = aside::former_name(&name);
            let first = former.and_then(|name| name.split('.').next()?.parse::<u64>().ok());
            if first.is_some_and(|first| first <= removed) {
                // The next removal finds a file that stays.
                let _ = remove_later(&folder.join(name));
            }
        }
    }

    fn remove(folder: &Path, first: u64) {
        for path in [notes_path(folder, first), bodies_path(folder, first)] {
            // The next start finds a file that stays.
            let _ = remove_later(&path);
        }
    }
}

fn size(folder: &Path, first: u64, next: u64) -> u64 {
    let [own, next] =
        [first, next].map(|part| file_system::metadata(&bodies_path(folder, part)).ok());
    let own = own.filter(|own| next.is_none_or(|next| next.inode != own.inode));
    let notes = file_system::metadata(&notes_path(folder, first)).ok();
    own.iter().chain(&notes).map(|file| file.bytes).sum()
}
