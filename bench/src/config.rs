//! The settings of a load.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use twostep_engine::client::ClientSetup;
use twostep_engine::client::host::LoopTuning;
use twostep_engine::types::NodeId;
use twostep_net::Address;

/// The most calls of one session under way (protocol.md section 5.1).
pub const PIPELINE_MAX: usize = 64;

#[derive(Clone, Debug)]
pub struct LoadConfig {
    pub setup: ClientSetup,
    pub nodes: Vec<(NodeId, Address)>,
    pub tuning: LoopTuning,
    /// How many sessions. They share links, and are independent otherwise.
    pub sessions: u32,
    /// How many calls each session keeps under way: 1 to [`PIPELINE_MAX`].
    pub pipeline: usize,
    /// Calls per second of all sessions in an open loop; none for a closed loop.
    pub rate: Option<u64>,
    /// The size of an operation with its padding.
    pub op_bytes: usize,
    /// How long to make calls; none for no limit.
    pub duration: Option<Duration>,
    /// The most calls to make; none for no limit.
    pub operations: Option<u64>,
    /// How long to try to reach f+1 proposers and f+1 learners at the start.
    pub connect_timeout: Duration,
    /// How long to wait at the end for calls under way; the rest counts as unknown.
    pub drain: Duration,
    /// Whether to check the replies, and on counters that each operation was executed exactly once.
    /// That needs the key-value store.
    pub checked: bool,
    /// Where to write a history ([`twostep_engine::client::call_history`]), if anywhere.
    pub history: Option<PathBuf>,
    pub stop: StopFlag,
}

impl LoadConfig {
    /// 32 sessions with 32 calls of 64 bytes each, closed loop, 10 s.
    pub fn new(setup: ClientSetup, nodes: Vec<(NodeId, Address)>) -> LoadConfig {
        LoadConfig {
            setup,
            nodes,
            tuning: LoopTuning::default(),
            sessions: 32,
            pipeline: 32,
            rate: None,
            op_bytes: 64,
            duration: Some(Duration::from_secs(10)),
            operations: None,
            connect_timeout: Duration::from_secs(10),
            drain: Duration::from_secs(10),
            checked: true,
            history: None,
            stop: StopFlag::default(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        let limits = self.setup.configuration.limits();
        if self.sessions == 0 || self.sessions > limits.sessions_per_client_max {
            return Err(format!(
                "{} clients: expected 1 to {}, the cluster's sessions_per_client_max",
                self.sessions, limits.sessions_per_client_max
            ));
        }
        if self.pipeline == 0 || self.pipeline > PIPELINE_MAX {
            return Err(format!(
                "a pipeline of {}: expected 1 to {PIPELINE_MAX} calls",
                self.pipeline
            ));
        }
        if self.op_bytes > limits.request_bytes_max as usize {
            return Err(format!(
                "operations of {} bytes: the cluster takes at most {}",
                self.op_bytes, limits.request_bytes_max
            ));
        }
        match self.rate {
            Some(rate) if rate == 0 || rate > 1_000_000_000 => Err(format!(
                "a rate of {rate}: expected 1 to 1000000000 calls per second"
            )),
            _ => Ok(()),
        }
    }
}

/// Ends a load from any thread. The load waits for its last calls. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    pub fn stop(&self) {
        self.0.store(true, Ordering::Release);
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}
