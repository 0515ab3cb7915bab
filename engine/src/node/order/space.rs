//! Watches the free space that the journals, ended epochs, snapshots, order and database share.
//!
//! Space is low when a few more segments and one more snapshot would not fit. Then the alert fires,
//! and the repair waits. The node deletes nothing early.
//!
//! With an agreed retention, the watch also maintains the [`reserve`], and tells the gate how much
//! space is left (`engine/docs/gate.md`). New files get shorter as the disk fills, because only
//! deleting a whole file frees space.

use std::path::Path;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::select;
use tracing::{info, warn};
use twostep_protocol::__private::{GateReport, Space};

use super::forecast::Forecast;
use super::reserve::{self, Needs, Reserve};
use super::shared::{EpochFiles, KeptOrder};
use super::space_signals::{MeasuredSpace, SpaceSignals};
use super::upkeep::Upkeep;
use crate::disk::folder::DiskFolder;
use crate::disk::{file_system, lock};
use crate::execution::snapshot::folder_store::{FileKind, FolderStore};
use crate::journal::JournalLayout;
use crate::journal::retired::FREE_SEGMENTS_MIN;
use crate::journal::segment::SEGMENT_BYTES_MIN;
use crate::node::observe::space::SpaceStatus;
use crate::node::setup::journal_room;
use crate::node::setup::tunables::NodeOptions;
use crate::platform;

const EVERY: Duration = Duration::from_secs(1);
/// With fewer spare bytes, the watch looks more often, and the journal keeps no retired segments.
const TIGHT_BYTES: u64 = 1 << 30;
const TIGHT_EVERY: Duration = Duration::from_millis(50);
/// New files are sized so that at least this many fit in the spare space.
const SPARE_FILES: u64 = 16;

/// The length to which the segments of the journal grow.
pub(super) fn segment_bytes(options: &NodeOptions) -> u64 {
    journal_room::segment_bytes(options.journal_segment_bytes, options.journal_quota_bytes)
}

impl KeptOrder {
    pub fn space(&self) -> &SpaceSignals {
        &self.health.space
    }

    /// None until the watch has run.
    pub fn measured_space(&self) -> Option<MeasuredSpace> {
        match self.shelf {
            Some(_) => *lock(&self.space().measured),
            None => Some(MeasuredSpace::default()),
        }
    }

    /// The length at which a part of the order ends, whatever the retention is.
    pub(super) fn file_bytes_max(&self) -> u64 {
        self.measured_space().unwrap_or_default().file_bytes_max
    }

    /// Stores the gate's report, and returns the previous one.
    pub fn replace_gate_report(&self, report: GateReport) -> GateReport {
        let mut known = lock(&self.space().gate);
        if *known != report {
            self.space().has_gate_changed.store(true, Ordering::Release);
            self.peers.wake_upkeep();
        }
        std::mem::replace(&mut known, report)
    }

    pub fn is_gate_shut(&self) -> bool {
        lock(&self.space().gate).space > Space::Ample
    }

    pub fn space_status(&self) -> SpaceStatus {
        let measured = self.measured_space().unwrap_or_default();
        let gate = lock(&self.space().gate);
        SpaceStatus {
            lasts_seconds: measured.lasts_seconds,
            reserve_file_bytes: measured.reserve_file_bytes,
            is_gate_shut: gate.space > Space::Ample,
            gate_needs_node: gate.needs_this_node,
            wasted_bytes: self.space().metered.wasted_bytes.load(Ordering::Relaxed),
            wasteful_leaders: gate.suspicions,
            rationed: gate.throttled.iter().map(ToString::to_string).collect(),
        }
    }
}

pub(super) async fn watch(upkeep: &Upkeep, segment_bytes_max: u64) {
    let mut watch = Watch {
        upkeep,
        segment_bytes_max,
        forecast: Forecast::default(),
        reserve: Reserve::default(),
        level: Space::Ample,
        is_tight: false,
        is_reserve_failing: false,
    };
    let order = &upkeep.order;
    let signals = upkeep.order.space();
    loop {
        let measured = order.files().and_then(|files| watch.measure(&files));
        let measured = measured.unwrap_or_default();
        let before = lock(&signals.measured).replace(measured);
        let is_new = before.is_none_or(|before| before.level != measured.level);
        if watch.is_tight || is_new && watch.is_agreed() {
            order.peers.wake_loop();
        }
        let pause = upkeep.sleep(if watch.is_tight { TIGHT_EVERY } else { EVERY });
        let news = upkeep.until(|| signals.has_gate_changed.swap(false, Ordering::AcqRel));
        select(pin!(pause), pin!(news)).await;
    }
}

struct Watch<'a> {
    upkeep: &'a Upkeep,
    segment_bytes_max: u64,
    forecast: Forecast,
    reserve: Reserve,
    level: Space,
    is_tight: bool,
    is_reserve_failing: bool,
}

impl Watch<'_> {
    fn is_agreed(&self) -> bool {
        let signals = self.upkeep.order.space();
        signals.metered.is_agreed.load(Ordering::Relaxed) || lock(&signals.gate).is_active
    }

    /// Returns None if the file system does not report its free space.
    fn measure(&mut self, files: &EpochFiles) -> Option<MeasuredSpace> {
        // Operators may have moved a directory to another disk.
        let folders = [&files.journal, &files.snapshots, &self.upkeep.shelf.folder];
        let free = |path: &Path| DiskFolder::open_to_read(path).ok()?.free_bytes().ok();
        let disks = folders.into_iter().filter_map(|it| Some((free(it)?, it)));
        let Some((free, fullest)) = disks.min() else {
            self.publish(0, 0);
            return None;
        };
        self.upkeep.order.health.figures().disk_bytes = file_system::disk_bytes(fullest);
        let active = files.index.segments().0.last().map_or(0, |it| it.length);
        let segment = (2 * active).min(self.segment_bytes_max).max(active);
        let snapshot = snapshot_bytes(&files.snapshots).unwrap_or(0);
        let order = &self.upkeep.order;
        let mut measured = if self.is_agreed() {
            let state = order.space().metered.state_bytes.load(Ordering::Relaxed);
            let layout = JournalLayout::of(&files.configuration, order.me);
            let needs = Needs {
                segment_bytes_min: layout.segment_bytes_min(),
                segment_bytes: active,
                snapshot_bytes: snapshot.max(state),
            };
            self.keep_reserve(files, needs, free)
        } else {
            let needed = FREE_SEGMENTS_MIN * segment + snapshot;
            self.publish(free, needed);
            MeasuredSpace {
                spare_bytes: free.saturating_sub(needed),
                ..MeasuredSpace::default()
            }
        };
        measured.lasts_seconds = self
            .forecast
            .add(platform::since(order.started), measured.spare_bytes);
        Some(measured)
    }

    fn keep_reserve(&mut self, files: &EpochFiles, mut needs: Needs, free: u64) -> MeasuredSpace {
        let order = &self.upkeep.order;
        let node = file_system::parent_of(&self.upkeep.shelf.folder);
        let mut held = reserve::held_bytes(node);
        let available = free.saturating_add(held);
        self.level = needs.level(available, self.level);
        let needed = needs.ample_bytes(self.level);
        let spare_bytes = available.saturating_sub(needed);
        // Only a segment of the same length can be recycled, so the limit moves in large steps.
        let file_bytes_max = 1 << (spare_bytes / SPARE_FILES).max(SEGMENT_BYTES_MIN).ilog2();
        files.index.limit_segments(file_bytes_max);
        needs.segment_bytes = needs.segment_bytes.min(file_bytes_max);
        self.is_tight = spare_bytes < TIGHT_BYTES;
        if self.is_tight {
            files.index.ask_for_purge();
            order.is_segment_requested.store(true, Ordering::Release);
        }
        // A single full node needs room to catch up with those that have executed a shorter retention.
        let is_behind = files.configuration.learners().contains(order.me)
            && self.upkeep.expired_elsewhere() > order.executed();
        let may_use = is_behind || lock(&order.space().gate).may_use_reserve;
        let is_needed = self.level > Space::Ample && may_use;
        let wanted = if is_needed {
            0
        } else {
            needs.length(held, available)
        };
        if wanted != held {
            self.resize_reserve(node, wanted);
            held = reserve::held_bytes(node);
        }
        let free = available.saturating_sub(held);
        self.publish(free, needed.saturating_sub(held));
        MeasuredSpace {
            level: self.level,
            spare_bytes,
            file_bytes_max,
            reserve_file_bytes: held,
            lasts_seconds: None,
        }
    }

    fn resize_reserve(&mut self, node: &Path, bytes: u64) {
        let resized = self.reserve.resize(node, bytes);
        let was_failing = std::mem::replace(&mut self.is_reserve_failing, resized.is_err());
        match resized {
            Ok(()) if bytes == 0 => {
                info!("the node releases its reserve, so that the retention can free space");
            }
            Err(error) if !was_failing => warn!(
                "{}: cannot give the reserve {bytes} bytes: {error}; the node retries",
                node.display()
            ),
            _ => {}
        }
    }

    fn publish(&self, free: u64, needed: u64) {
        let mut figures = self.upkeep.order.health.figures();
        let was_low = figures.is_low_on_space();
        figures.free_bytes = free;
        figures.reserve_bytes = needed;
        match (was_low, figures.is_low_on_space()) {
            (false, true) => warn!(
                "little room is left on the disk: {free} bytes are free, and the journal and the next snapshot need {needed}"
            ),
            (true, false) => info!("the disk has room again"),
            _ => {}
        }
    }
}

fn snapshot_bytes(folder: &Path) -> Option<u64> {
    let store = FolderStore::new(DiskFolder::open_to_read(folder).ok()?, 0);
    let chunks = folder.join(FileKind::Chunks.name(store.sealed().ok()?.pop()?));
    Some(file_system::metadata(&chunks).ok()?.bytes)
}
