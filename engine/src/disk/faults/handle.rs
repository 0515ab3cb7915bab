//! The faults of a disk, and the handle that changes them at run time.

use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::disk::lock;

/// The faults of a disk. The table in [`super`] describes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiskFaults {
    pub lose_unsynced: bool,
    pub slow_ms: u64,
    pub hung: bool,
    pub full: bool,
    pub read_only: bool,
    pub failing_syncs: bool,
    pub ignored_syncs: bool,
    pub told_early: bool,
}

type Switch = fn(&mut DiskFaults) -> &mut bool;

impl DiskFaults {
    /// The faults that are on or off, with their names in settings.
    pub const SWITCHES: [(&str, Switch); 7] = [
        ("lose-unsynced", |faults| &mut faults.lose_unsynced),
        ("hung", |faults| &mut faults.hung),
        ("full", |faults| &mut faults.full),
        ("read-only", |faults| &mut faults.read_only),
        ("failing-syncs", |faults| &mut faults.failing_syncs),
        ("ignored-syncs", |faults| &mut faults.ignored_syncs),
        ("told-early", |faults| &mut faults.told_early),
    ];
}

/// Changes the faults of a folder, from any thread.
#[derive(Clone, Debug, Default)]
pub struct DiskFaultHandle {
    shared: Arc<SharedFaults>,
    scratch: bool,
}

#[derive(Debug, Default)]
struct SharedFaults {
    faults: Mutex<DiskFaults>,
    changed: Condvar,
}

impl DiskFaultHandle {
    pub fn new() -> DiskFaultHandle {
        DiskFaultHandle::default()
    }

    /// The same faults for files that the node can make anew, such as the state on disk. Faults of
    /// syncs do not apply to them.
    pub fn scratch(&self) -> DiskFaultHandle {
        DiskFaultHandle {
            shared: Arc::clone(&self.shared),
            scratch: true,
        }
    }

    pub fn set(&self, faults: DiskFaults) {
        *lock(&self.shared.faults) = faults;
        self.shared.changed.notify_all();
    }

    pub fn faults(&self) -> DiskFaults {
        let mut faults = *lock(&self.shared.faults);
        faults.lose_unsynced &= !self.scratch;
        faults.failing_syncs &= !self.scratch;
        faults
    }

    /// Waits as long as a sync takes.
    pub(super) fn delay(&self) {
        let faults = lock(&self.shared.faults);
        let slow = Duration::from_millis(faults.slow_ms);
        let changed = &self.shared.changed;
        let waited = changed.wait_while(faults, |faults| faults.hung);
        drop(waited.unwrap_or_else(PoisonError::into_inner));
        if !slow.is_zero() {
            std::thread::sleep(slow);
        }
    }

    pub(super) fn refuse_writes(&self) -> io::Result<DiskFaults> {
        let faults = self.faults();
        if faults.read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        if faults.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(faults)
    }
}
