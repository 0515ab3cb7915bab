//! The state that the disk watch shares with the node's loop and its executor.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use twostep_protocol::__private::{GateReport, Space};

use crate::execution::meter::Metered;

#[derive(Debug, Default)]
pub(crate) struct SpaceSignals {
    pub metered: Arc<Metered>,
    pub(super) gate: Mutex<GateReport>,
    /// The gate's report has changed, so the watch must end its pause early.
    pub(super) has_gate_changed: AtomicBool,
    /// None until the watch has run.
    pub(super) measured: Mutex<Option<MeasuredSpace>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MeasuredSpace {
    pub level: Space,
    /// What the node can still write before its space is short.
    pub spare_bytes: u64,
    /// The length at which new segments and parts end.
    pub file_bytes_max: u64,
    pub reserve_file_bytes: u64,
    /// None unless the disk is filling.
    pub lasts_seconds: Option<u64>,
}

/// A node without a disk has unlimited space.
impl Default for MeasuredSpace {
    fn default() -> MeasuredSpace {
        MeasuredSpace {
            level: Space::Ample,
            spare_bytes: u64::MAX,
            file_bytes_max: u64::MAX,
            reserve_file_bytes: 0,
            lasts_seconds: None,
        }
    }
}
