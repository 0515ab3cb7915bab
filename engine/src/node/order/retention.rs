//! Removes the oldest decrees: beyond `order_bytes`, or after `order_age_s`. A full disk removes none.
//!
//! The decrees after the newest snapshot stay, so that a mirror can begin there. The journal holds their
//! bodies anyway. So does the last decree with an expired operation, because the cursor of a consumer
//! that has missed nothing names it. Followers get no expired operation of either.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use twostep_protocol::__private::Rule;

use super::history::History;
use super::part::{Part, counted_bytes};
use super::shared::KeptOrder;
use super::shelf::Shelf;
use super::upkeep::Upkeep;
use crate::disk::folder::DiskFolder;
use crate::disk::lock;
use crate::execution::notes::Note;
use crate::execution::snapshot::folder_store::FolderStore;
use crate::message::batch::Batch;
use crate::node::setup::tunables::NodeOptions;
use crate::order::holdings::{Holdings, common_floor};
use crate::types::NodeId;

const EVERY: Duration = Duration::from_secs(1);
/// The most parts that one turn reads to find their size.
const MEASURED_MAX: usize = 8;
/// The most decrees that one turn reads to find the last expired operation.
const SEARCHED_MAX: u64 = 4096;
/// The largest part with bodies of its own. Bytes.
pub(super) const PART_BYTES_MAX: u64 = 64 << 20;

/// When the keeper begins another part. Whole parts are removed, so each is a share of the retention.
#[derive(Clone, Copy)]
pub(super) struct PartLimits {
    pub bytes: u64,
    pub age: Duration,
}

impl PartLimits {
    pub fn of(options: &NodeOptions) -> PartLimits {
        PartLimits {
            bytes: match options.order_bytes {
                0 => PART_BYTES_MAX,
                bytes => (bytes / 4).clamp(16 << 10, PART_BYTES_MAX),
            },
            age: match options.order_age_s {
                0 => Duration::MAX,
                seconds => Duration::from_secs((seconds / 4).max(60)),
            },
        }
    }
}

pub(super) struct Retention {
    bytes_max: Option<u64>,
    age_max: Option<Duration>,
    pub part_limits: PartLimits,
    history: History,
    /// The first decree that may be younger than `age_max`.
    young: u64,
    /// The newest snapshot so far. An epoch begins without one.
    snapshot: u64,
}

pub(super) async fn run(upkeep: &Upkeep, retention: &Mutex<Retention>) {
    loop {
        let is_measured = lock(retention).apply(upkeep).is_some();
        upkeep
            .sleep(if is_measured { EVERY } else { Duration::ZERO })
            .await;
    }
}

/// The oldest decree that a repair can fetch, even if f learners lie. A repair needs one correct holder
/// for a decree of version 3 or later, and f+1 correct holders for an older decree.
fn kept_by_others(order: &KeptOrder, peers: &[(NodeId, Holdings)], quorum: usize) -> Option<u64> {
    let mut oldest = Vec::from_iter(peers.iter().filter_map(|(_, it)| it.oldest()));
    oldest.sort_unstable();
    let is_linked = |decree: &&u64| order.had_rule(Rule::LinkedNotes, **decree);
    let linked = oldest.get(quorum - 1).filter(is_linked);
    linked.or(oldest.get(2 * (quorum - 1))).copied()
}

impl Retention {
    pub fn new(order: &Arc<KeptOrder>, options: &NodeOptions) -> Retention {
        Retention {
            bytes_max: Some(options.order_bytes).filter(|bytes| *bytes > 0),
            age_max: (options.order_age_s > 0).then(|| Duration::from_secs(options.order_age_s)),
            part_limits: PartLimits::of(options),
            history: History::new(order),
            young: 1,
            snapshot: 0,
        }
    }

    /// Returns whether the node would keep decrees below its floor. None until it has measured its parts.
    pub fn apply(&mut self, upkeep: &Upkeep) -> Option<bool> {
        let shelf = &*upkeep.shelf;
        let (by_size, by_age) = (
            self.floor_by_size(shelf)?,
            self.floor_by_age(shelf, upkeep.shared_clock()),
        );
        let (before, wanted) = (shelf.lock().floor, by_size.max(by_age));
        if wanted > before {
            let floor = wanted.min(self.needed_from());
            shelf.lock().raise_floor(floor);
        }
        // What the others have removed, no repair can fetch.
        let (peers, quorum) = (
            upkeep.peer_holdings(),
            upkeep.order.configuration().quorums().reply,
        );
        let common = common_floor(peers.iter().map(|(_, holdings)| holdings), quorum);
        let is_promised = upkeep.order.is_promised(before.saturating_sub(1));
        let kept = kept_by_others(&upkeep.order, &peers, quorum);
        let mut contents = shelf.lock();
        let floor = common.min(contents.next_held(1));
        contents.raise_floor(floor);
        let has_room = wanted < before;
        // A floor inside a part stays, since a repair adds only whole parts.
        let is_inside = contents.parts.range(..contents.floor).next().is_some();
        contents.has_room = has_room && is_promised && !is_inside;
        // A floor that retention has not made gives way to what others keep.
        if let Some(kept) = kept
            && has_room
            && contents.parts.keys().next() == Some(&contents.floor)
        {
            contents.lower_floor(common.max(kept).max(wanted));
        }
        let closed = contents
            .parts
            .keys()
            .filter(|first| !contents.is_open(**first));
        let old = closed.take_while(|first| contents.extent(**first).is_empty());
        let old: Vec<u64> = old.copied().collect();
        drop(contents);
        // A full disk may have no room for that file until the parts are gone.
        old.iter().for_each(|first| shelf.remove(*first));
        if !old.is_empty() {
            shelf.sweep(false);
        }
        // The next turn tries again.
        let _ = shelf.save();
        self.history.release();
        Some(has_room)
    }

    /// The first decree that must stay.
    fn needed_from(&mut self) -> u64 {
        let order = &self.history.order;
        if !order.configuration().learners().contains(order.me) {
            return u64::MAX;
        }
        let folder = order
            .files()
            .and_then(|it| DiskFolder::open_to_read(&it.snapshots).ok());
        let sealed = folder.and_then(|folder| FolderStore::new(folder, 0).sealed().ok()?.pop());
        self.snapshot = self.snapshot.max(sealed.unwrap_or_default().0);
        self.snapshot + 1
    }

    /// The newest part that has `bytes_max` with the later ones, or 0. None while sizes are unknown.
    fn floor_by_size(&self, shelf: &Shelf) -> Option<u64> {
        let Some(bytes_max) = self.bytes_max else {
            return Some(0);
        };
        let contents = shelf.lock();
        let closed = contents.parts.iter().filter(|it| !contents.is_open(*it.0));
        let closed = Vec::from_iter(closed.map(|(first, bytes)| (*first, *bytes)));
        drop(contents);
        let (mut sum, mut measured) = (0, 0);
        for (first, bytes) in closed.into_iter().rev() {
            sum += match bytes {
                Some(bytes) => bytes,
                None if measured == MEASURED_MAX => return None,
                None => {
                    measured += 1;
                    measure(shelf, first)
                }
            };
            if sum >= bytes_max {
                return Some(first);
            }
        }
        Some(0)
    }

    /// The last decree with an expired operation, or 0.
    fn floor_by_age(&mut self, shelf: &Shelf, now: Option<Duration>) -> u64 {
        let Some(oldest) = self.age_max.and_then(|age| now?.checked_sub(age)) else {
            return shelf.lock().expired;
        };
        let (before, mut step) = (self.young.max(shelf.lock().floor), 1);
        self.young = before;
        while step > 0 {
            let decree = shelf.lock().next_held(self.young + step - 1);
            let stored = self.history.shelf.as_mut().and_then(|it| it.decree(decree));
            let note = stored.and_then(|stored| Note::parse(stored.note));
            if note.is_some_and(|note| Duration::from_nanos(note.time) < oldest) {
                (self.young, step) = (decree + 1, 2 * step);
            } else {
                step /= 2;
            }
        }
        let searched = self.young.saturating_sub(SEARCHED_MAX).max(before);
        let last = (searched..self.young)
            .rev()
            .find(|decree| self.may_have_operations(*decree));
        let unsearched = (searched > before).then(|| searched - 1);
        let mut contents = shelf.lock();
        contents.expired = contents.expired.max(last.or(unsearched).unwrap_or(0));
        contents.expired
    }

    fn may_have_operations(&mut self, decree: u64) -> bool {
        let stored = self.history.shelf.as_mut().and_then(|it| it.decree(decree));
        if stored.is_some_and(|stored| stored.length <= Batch::HEADER_BYTES) {
            return false;
        }
        let limits = *self.history.order.configuration().limits();
        self.history.decree(decree, &limits).is_none_or(|one| {
            let mut has_any = false;
            one.operations(|_, _, _| has_any = true);
            has_any
        })
    }
}

/// A part that cannot be read counts for nothing, so that more of the others stays.
fn measure(shelf: &Shelf, first: u64) -> u64 {
    let end = shelf.lock().extent(first).end;
    let bytes = Part::open(&shelf.folder, first).map_or(0, |part| {
        let stored = (first..end.min(part.end())).filter_map(|decree| part.decree(decree));
        stored.map(|one| counted_bytes(one.note, one.length)).sum()
    });
    shelf
        .lock()
        .parts
        .entry(first)
        .and_modify(|known| *known = Some(bytes));
    bytes
}
