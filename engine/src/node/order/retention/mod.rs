//! Deletes the oldest decrees (protocol.md section 16), once both the cluster's retention and the
//! node's own options permit it. A full disk never causes a deletion.
//!
//! The decrees after the newest snapshot stay, so that a mirror can begin there. The journal holds
//! their bodies anyway. The last decree with an expired operation usually stays, because the cursor of
//! an up-to-date consumer points to it. In both cases, followers get no expired operation.

mod by_age;
mod by_size;
mod compaction;
mod limits;
mod segment_copy;
mod unmarked;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tracing::{info, warn};
use twostep_protocol::__private::Rule;

use self::by_age::AgeLimit;
use self::by_size::{SizeFloor, SizeLimit};
use self::compaction::Compaction;
pub(super) use self::limits::{OwnLimits, PART_BYTES_MAX, PartLimits};
use self::unmarked::UnmarkedHistory;
use super::part::Part;
use super::shared::KeptOrder;
use super::shelf::{Expiry, Shelf, Sweep};
use super::upkeep::Upkeep;
use crate::disk::folder::DiskFolder;
use crate::disk::lock;
use crate::execution::snapshot::folder_store::FolderStore;
use crate::node::observe::watchdog::Work;
use crate::node::setup::tunables::NodeOptions;
use crate::order::holdings::{Holdings, common_floor};
use crate::platform;
use crate::types::NodeId;

const EVERY: Duration = Duration::from_secs(1);
/// The node retries the deletion of this many parts. Its next start finds the others.
const UNDELETED_MAX: usize = 4096;

pub(super) struct Retention {
    order: Arc<KeptOrder>,
    own: OwnLimits,
    by_size: SizeLimit,
    by_age: AgeLimit,
    unmarked: UnmarkedHistory,
    /// The decree of the newest snapshot. It is remembered because a new epoch has no snapshot yet.
    snapshot: u64,
    /// What has raised the floor last, for the log.
    reason: String,
    /// Whether the node keeps expired decrees because no snapshot covers them yet.
    awaits_snapshot: bool,
    /// The parts whose files the disk has refused to delete.
    undeleted: VecDeque<u64>,
}

/// What the node should keep.
struct Wanted {
    /// The first decree to keep, or 0.
    floor: u64,
    /// As in [`Expiry`].
    expired: u64,
    is_agreed: bool,
    wanted_from: u64,
    owed_from: u64,
    reason: String,
}

pub(super) async fn run(upkeep: &Upkeep, retention: &Mutex<Retention>) {
    let mut compaction = Compaction::default();
    loop {
        while lock(retention).apply(upkeep).is_none() {
            upkeep.sleep(Duration::ZERO).await;
        }
        lock(retention).end_turn(&upkeep.shelf);
        upkeep.erasure.follow_setting(&upkeep.order);
        compaction.turn(upkeep, lock(retention).part_limits());
        upkeep.sleep(EVERY).await;
    }
}

/// The oldest decree that a repair can fetch, even if f learners lie. A repair needs one correct
/// holder for a decree of version 3 or later, and f+1 correct holders for an older decree.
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
            order: Arc::clone(order),
            own: OwnLimits::of(options),
            by_size: SizeLimit::default(),
            by_age: AgeLimit::new(order),
            unmarked: UnmarkedHistory::new(order),
            snapshot: 0,
            reason: "the retention before this start".to_owned(),
            awaits_snapshot: false,
            undeleted: VecDeque::new(),
        }
    }

    pub fn part_limits(&self) -> PartLimits {
        self.own.of_parts(self.order.recent.retention().setting())
    }

    /// Applies the retention. Returns whether it has space for decrees below the floor, or None
    /// until the parts are measured.
    pub fn apply(&mut self, upkeep: &Upkeep) -> Option<bool> {
        let shelf = &*upkeep.shelf;
        let expired_elsewhere = upkeep.expired_elsewhere();
        let knows_setting = self.knows_setting(shelf);
        if !knows_setting && expired_elsewhere == 0 {
            return Some(false);
        }
        let wanted = self.wanted(upkeep, expired_elsewhere)?;
        let before = shelf.lock().floor();
        let has_room = knows_setting && wanted.floor < before;
        self.awaits_snapshot = false;
        if wanted.floor > before {
            let floor = wanted.floor.min(self.needed_from());
            self.awaits_snapshot = floor < wanted.floor;
            shelf.lock().raise_floor(floor);
            self.reason = wanted.reason;
        } else if has_room {
            lower_floor_within_part(shelf, wanted.floor);
        }
        self.follow_peers(upkeep, has_room.then_some(wanted.floor));
        self.order.recent.lock().expired = wanted.expired;
        shelf.set_expiry(Expiry {
            expired: wanted.expired,
            is_agreed: wanted.is_agreed,
            wanted_from: wanted.wanted_from,
            owed_from: wanted.owed_from,
            has_room: has_room && self.order.is_promised(before - 1),
        });
        self.delete_parts(shelf);
        // A full disk may have no space for `holdings` until the parts are gone. The next turn
        // retries.
        let _ = shelf.save();
        Some(has_room)
    }

    /// Whether the node knows the cluster's retention. A node that has lost its journal, or is no
    /// longer a learner, stores decrees that it has not executed again. One of them may have set
    /// the retention.
    fn knows_setting(&self, shelf: &Shelf) -> bool {
        let end = shelf.lock().end();
        let now = self.order.configuration();
        let recent = self.order.recent.lock();
        recent.has_state() && recent.executed + 1 >= end
            || !Rule::AgreedRetention.holds_in(now.version())
    }

    fn wanted(&mut self, upkeep: &Upkeep, expired_elsewhere: u64) -> Option<Wanted> {
        let table = self.order.recent.retention();
        let state = table.state();
        let own_floor = state.expired + u64::from(table.erases_last_expired());
        let unmarked = table.unmarked_share();
        drop(table);
        if state.setting.is_none() && expired_elsewhere == 0 {
            return self.wanted_by_options(upkeep, self.own);
        }
        let unmarked = unmarked.map_or(0, |share| self.unmarked.expired(&upkeep.shelf, share));
        let expired = state.expired.max(expired_elsewhere).max(unmarked);
        let floor = expired.max(own_floor);
        let mut wanted = Wanted {
            floor,
            expired,
            is_agreed: self.own.beside_agreed().is_none(),
            wanted_from: floor,
            owed_from: floor,
            reason: match state.setting.filter(|_| state.expired >= expired_elsewhere) {
                Some(setting) => format!("the cluster's retention of {}", setting.retention),
                None => "the cluster's retention".to_owned(),
            },
        };
        if let Some(own) = self.own.beside_agreed() {
            let own = self.wanted_by_options(upkeep, own)?;
            wanted.floor = wanted.floor.min(own.floor);
            wanted.expired = wanted
                .expired
                .min(own.expired.max(own.floor.saturating_sub(1)));
            if wanted.floor < floor {
                wanted.wanted_from = wanted.expired;
            }
            wanted.reason = format!("{} and {}", wanted.reason, own.reason);
        }
        Some(wanted)
    }

    fn wanted_by_options(&mut self, upkeep: &Upkeep, own: OwnLimits) -> Option<Wanted> {
        let by_size = match own.bytes {
            Some(bytes) => self.by_size.floor(upkeep, bytes)?,
            None => SizeFloor::default(),
        };
        let mut by_age = 0;
        if let Some(age) = own.age {
            by_age = match upkeep.shared_clock() {
                Some(now) => {
                    self.by_age.advance(&upkeep.shelf, now.saturating_sub(age));
                    self.by_age.expired
                }
                // Without a trusted time, the node does not lower its floor.
                None => self.by_age.expired.max(upkeep.shelf.lock().floor()),
            };
        }
        Some(Wanted {
            floor: by_size.floor.max(by_age),
            expired: self.by_age.expired,
            is_agreed: false,
            wanted_from: self.by_age.expired,
            owed_from: by_size.common.max(by_age),
            reason: match own.age.filter(|_| by_age > by_size.floor) {
                Some(age) => format!("this node's order_age_s = {}", age.as_secs()),
                None => format!("this node's order_bytes = {}", own.bytes.unwrap_or(0)),
            },
        })
    }

    /// Abandons a gap whose decrees f+1 peers have deleted. If the node `wants` older decrees that
    /// peers still hold, turns these into a gap for the repair.
    fn follow_peers(&self, upkeep: &Upkeep, wants: Option<u64>) {
        let peers = upkeep.peer_holdings();
        let quorum = self.order.configuration().quorums().reply;
        let common = common_floor(peers.iter().map(|(_, holdings)| holdings), quorum);
        let kept = kept_by_others(&self.order, &peers, quorum);
        let mut contents = upkeep.shelf.lock();
        let floor = common.min(contents.next_held(1));
        if floor > contents.floor() {
            let first = contents.floor();
            let last = floor - 1;
            info!("gave up fetching decrees {first} to {last}: other learners have deleted them");
            contents.raise_floor(floor);
        }
        if let Some((wanted, kept)) = wants.zip(kept)
            && contents.first_part() == Some(contents.floor())
        {
            contents.lower_floor(common.max(kept).max(wanted));
        }
    }

    /// Retries the deletions that have failed, and feeds the watchdog unless the retention is held
    /// up.
    fn end_turn(&mut self, shelf: &Shelf) {
        while let Some(&first) = self.undeleted.front() {
            // A repair may have fetched the part again, after the retention became longer.
            let is_in_use = shelf.lock().parts().contains_key(&first);
            if !is_in_use && shelf.remove_files(first).is_err() {
                return self.undeleted.rotate_left(1);
            }
            self.undeleted.pop_front();
        }
        let watchdog = &self.order.watchdog;
        let now = platform::now();
        let is_stalled = |work| watchdog.stalled_for(work, now).is_some();
        let snapshots_stall =
            is_stalled(Work::SnapshotWrites) || is_stalled(Work::SnapshotCertificates);
        if !(self.awaits_snapshot && snapshots_stall) {
            watchdog.feed(Work::Retention, now);
        }
    }

    fn delete_parts(&mut self, shelf: &Shelf) {
        let contents = shelf.lock();
        let is_unused =
            |first: &u64| !contents.is_open(*first) && contents.extent(*first).is_empty();
        let unused = Vec::from_iter(contents.parts().keys().copied().take_while(is_unused));
        let Some(end) = unused.last().map(|last| contents.extent(*last).end) else {
            return;
        };
        drop(contents);
        info!(
            "deleting decrees {} to {} of the order: they are beyond {}",
            unused[0],
            end - 1,
            self.reason
        );
        for first in unused {
            let is_removed = shelf.lock().remove_part(first);
            if is_removed && let Err(error) = shelf.remove_files(first) {
                warn!("cannot delete {error}; the node retries until it works");
                self.undeleted.push_front(first);
                self.undeleted.truncate(UNDELETED_MAX);
            }
        }
        shelf.sweep(Sweep::WhileRunning);
    }

    /// The first decree that must stay.
    fn needed_from(&mut self) -> u64 {
        let order = &self.order;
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
}

/// Lowers a floor that lies within a part, at most to the start of that part. The repair cannot do
/// this, because it adds only whole parts.
fn lower_floor_within_part(shelf: &Shelf, wanted: u64) {
    let contents = shelf.lock();
    let floor = contents.floor();
    let Some((&first, _)) = contents.parts().range(..floor).next_back() else {
        return;
    };
    drop(contents);
    // If the part is unreadable, the scrub finds out which decrees are missing.
    let end = Part::open(&shelf.folder, first).map_or(floor, |part| part.end());
    let held = first.max(wanted)..end.min(floor);
    if !held.is_empty() {
        info!(
            "keeping decrees {} to {} again: the retention is longer now",
            held.start,
            held.end - 1
        );
        let mut contents = shelf.lock();
        contents.lower_floor(held.start);
        contents.fill_gap(held);
        contents.suspect(first);
    }
}
