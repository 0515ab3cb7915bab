//! Removes the bytes of expired decrees from the journal (`engine/docs/retention.md`, "Erasure").
//!
//! A journal deletes only whole segments, and recycles their files. So the node begins a segment in a new
//! file, and waits until two snapshots have made all older ones useless. On a quiet cluster, it asks for the
//! empty decrees that bring those snapshots. The [compaction](super::retention) erases in the order's
//! files, at the same pace.

use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tracing::info;

use super::shared::{EpochFiles, KeptOrder};
use super::upkeep::Upkeep;
use crate::disk::folder::DiskFolder;
use crate::disk::lock;
use crate::journal::segment;
use crate::platform;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The bounds of the period. An erasure costs a file of the order, new segments and two snapshots.
const PERIOD_MIN: Duration = Duration::from_secs(5);
const PERIOD_MAX: Duration = Duration::from_secs(180);
/// After a change of the retention, the shortest period holds until the journal has had no work for this long.
const URGENT_FOR: Duration = Duration::from_secs(30);

/// How often a node erases.
#[derive(Default)]
pub(super) struct ErasurePace(Mutex<Pace>);

#[derive(Default)]
struct Pace {
    /// The number of the last change of the retention. None before the first look.
    changes: Option<u64>,
    age: Option<Duration>,
    urgent_until: Option<Instant>,
    wants_fill: bool,
}

impl ErasurePace {
    pub fn follow_setting(&self, order: &KeptOrder) {
        let state = order.recent.retention().state();
        let mut pace = lock(&self.0);
        pace.age = state.setting.and_then(|it| it.retention.age());
        if pace.changes.replace(state.changes) != Some(state.changes) && state.changes > 0 {
            pace.urgent_until = Some(platform::now() + URGENT_FOR);
        }
    }

    /// Whether a period has passed since `last`.
    pub fn is_due(&self, last: Option<Instant>) -> bool {
        let pace = lock(&self.0);
        let period = match pace.age {
            _ if Some(platform::now()) < pace.urgent_until => PERIOD_MIN,
            Some(age) => (age / 2).clamp(PERIOD_MIN, PERIOD_MAX),
            None => PERIOD_MAX,
        };
        last.is_none_or(|at| platform::since(at) >= period)
    }

    /// Whether the next bulletin asks for a window of empty decrees.
    pub fn wants_fill(&self) -> bool {
        lock(&self.0).wants_fill
    }

    /// Each fill doubles the pause before the next one, so a wish lasts for one round.
    pub fn on_bulletin(&self) {
        lock(&self.0).wants_fill = false;
    }

    fn changes(&self) -> Option<u64> {
        lock(&self.0).changes
    }

    fn stay_urgent(&self) {
        let now = platform::now();
        let mut pace = lock(&self.0);
        if Some(now) < pace.urgent_until {
            pace.urgent_until = Some(now + URGENT_FOR);
        }
    }
}

impl Upkeep {
    /// The last decree whose operations have expired under the cluster's retention, and which this node's
    /// options do not keep. 0 if there is none.
    pub fn erasable(&self) -> u64 {
        let is_agreed =
            self.order.recent.retention().setting().is_some() || self.expired_elsewhere() > 0;
        if is_agreed {
            self.shelf.expiry().expired
        } else {
            0
        }
    }
}

pub(super) async fn run(upkeep: &Upkeep) {
    // No file of the journal has bytes of a decree up to this one.
    let mut clean_up_to = 0;
    let mut erased_at = None;
    loop {
        upkeep.sleep(LOOK_EVERY).await;
        let Some(files) = upkeep.order.files() else {
            continue;
        };
        // Each epoch has its own journal, and the node removes that of an ended one.
        clean_up_to = clean_up_to.max(files.configuration.base().0);
        if upkeep.erasable() > clean_up_to && upkeep.erasure.is_due(erased_at) {
            let erased = replace_segments(upkeep, &files).await;
            files.index.end_erasure();
            if let Some(decree) = erased {
                info!("the journal holds no more bytes of decrees up to {decree}");
                clean_up_to = decree;
                erased_at = Some(platform::now());
            }
        }
    }
}

/// Returns a decree up to which the remaining files have no record. None if the epoch or the retention
/// has changed meanwhile, so that the erasure must begin again.
async fn replace_segments(upkeep: &Upkeep, files: &EpochFiles) -> Option<u64> {
    let order = &upkeep.order;
    let pace = &upkeep.erasure;
    let changes = pace.changes();
    let mut decree = order.low.load(Ordering::Relaxed);
    if files.configuration.learners().contains(order.me) {
        decree = decree.min(order.saved().0);
    }
    let first_new = files.index.begin_erasure();
    let mut asked_at = platform::now();
    while has_segment_before(files, first_new) {
        if pace.changes() != changes || order.configuration().epoch() != files.configuration.epoch()
        {
            return None;
        }
        let (segments, _) = files.index.segments();
        if let Some(active) = segments.last().filter(|it| it.number < first_new) {
            files.index.ask_for_segment(active.number);
        } else if pace.is_due(Some(asked_at)) {
            lock(&pace.0).wants_fill = true;
            asked_at = platform::now();
        }
        files.index.ask_for_purge();
        order.is_segment_requested.store(true, Ordering::Release);
        order.peers.wake_loop();
        pace.stay_urgent();
        upkeep.sleep(LOOK_EVERY).await;
    }
    Some(decree)
}

/// True also if that is unknown.
fn has_segment_before(files: &EpochFiles, number: u64) -> bool {
    let folder = DiskFolder::open_to_read(&files.journal).ok();
    let numbers = folder.and_then(|folder| segment::numbers(&*folder).ok());
    numbers.is_none_or(|numbers| numbers.first() < Some(&number))
}
