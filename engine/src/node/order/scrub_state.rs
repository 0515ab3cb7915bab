//! The state that the scrub jobs share, in addition to the shelf and the files of the epoch.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use crate::disk::lock;
use crate::disk::scrub_budget::ScrubBudget;
use crate::execution::link::Summary;
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::config::NodeConfig;

/// Bounds the pending seams. A later pass finds the dropped ones again.
const SEAMS_MAX: usize = 64;

pub(super) struct ScrubState {
    pub budget: Arc<ScrubBudget>,
    /// The number of jobs that could not check a file, and have had no complete pass since.
    pub failing_jobs: AtomicUsize,
    /// The node's directory.
    pub folder: PathBuf,
    pub first_epoch: ClusterFile,
    pub config_path: Option<PathBuf>,
    pub identity_path: Option<PathBuf>,
    /// The first decree that no earlier run has saved.
    pub first_of_run: u64,
    /// The decrees that may not follow from the saved decree before them. The value is the oldest
    /// decree that was refuted there.
    pub seams: Mutex<BTreeMap<u64, Option<u64>>>,
    /// Saved decrees that f+1 other learners contradict. They count as corrupt.
    pub refuted: Mutex<BTreeMap<u64, Summary>>,
}

impl ScrubState {
    pub fn new(config: &NodeConfig, first_of_run: u64) -> ScrubState {
        ScrubState {
            budget: Arc::clone(&config.scrub),
            folder: config.folder.clone(),
            first_epoch: config.first_epoch().clone(),
            config_path: config.path.clone(),
            identity_path: config.identity_path.clone(),
            first_of_run,
            failing_jobs: AtomicUsize::new(0),
            seams: Mutex::default(),
            refuted: Mutex::default(),
        }
    }

    pub fn add_seam(&self, decree: u64) {
        let mut seams = lock(&self.seams);
        seams.entry(decree).or_default();
        if seams.len() > SEAMS_MAX {
            seams.pop_first();
        }
    }
}
