//! Where a state machine keeps its state on the node's disk.

use std::path::PathBuf;
use std::sync::Arc;

use super::folders::{STATE_FOLDER, open_folder};
use super::patient_folder::PatientFolder;
use crate::disk::faults::DiskFaultHandle;
use crate::disk::folder::Folder;
use crate::disk::scrub_budget::ScrubBudget;
use crate::execution::state_machine::{StateTrouble, TroubleKind};
use crate::node::observe::stall::Stall;
use crate::node::setup::config::NodeConfig;

/// A folder in the node's folder where a state machine may keep its state. No other process uses
/// it.
#[derive(Debug)]
pub struct StatePlace {
    path: PathBuf,
    faults: Option<DiskFaultHandle>,
    #[cfg_attr(not(feature = "store"), expect(dead_code, reason = "for the store"))]
    pub(crate) scrub: Arc<ScrubBudget>,
    /// The memory that the state machine may use as a cache.
    pub cache_bytes: usize,
    /// For a state machine that may have to wait.
    pub stall: Stall,
}

impl StatePlace {
    pub(crate) fn new(
        config: &NodeConfig,
        faults: Option<&DiskFaultHandle>,
        stall: Stall,
    ) -> StatePlace {
        StatePlace {
            path: config.folder.join(STATE_FOLDER),
            faults: faults.map(DiskFaultHandle::scratch),
            scrub: Arc::clone(&config.scrub),
            cache_bytes: config
                .options
                .in_epoch(&config.cluster.configuration, config.memory)
                .state_cache_bytes,
            stall,
        }
    }

    /// Opens the folder, and makes it if it does not exist. Its files need not survive the process:
    /// the node restores the state from snapshots and the journal. While the node runs, a write to a
    /// full disk waits for room.
    pub fn folder(&self) -> Result<Arc<dyn Folder>, StateTrouble> {
        let folder = open_folder(&self.path, self.faults.as_ref());
        let below = folder.map_err(|why| StateTrouble {
            kind: TroubleKind::Failing,
            what: "cannot open the directory of the state".to_owned(),
            why: why.to_string(),
        })?;
        let stall = self.stall.clone();
        Ok(Arc::new(PatientFolder { below, stall }))
    }
}
