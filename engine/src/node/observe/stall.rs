//! Lets a state machine say that it waits for another process, and learn that the node ends or
//! that admins skip the block at which it waits.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tracing::warn;

use super::chain_progress::Report;
use crate::configuration::Configuration;
use crate::message::batch::{Batch, RequestKind};
use crate::message::skip::SkipDecision;
use crate::types::Decree;

/// The node keeps this many of the newest decisions to skip a block.
const SKIPS_MAX: usize = 1024;

/// Shared by a node and its state machine. Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub struct Stall {
    reason: Arc<Mutex<Option<String>>>,
    pub(crate) stopping: Arc<AtomicBool>,
    has_started: Arc<AtomicBool>,
    /// The height that each names, and the last decree that ordered it.
    skips: Arc<Mutex<VecDeque<(u64, Decree)>>>,
    halted_at: Arc<OnceLock<Decree>>,
    pub(crate) chain: Arc<Mutex<Option<Report>>>,
}

impl Stall {
    /// Says why execution stands still, or that it goes on. The node gives the reason in place of its
    /// status. Returns the reason before.
    pub fn replace(&self, reason: Option<String>) -> Option<String> {
        let mut shared = self.reason.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut shared, reason)
    }

    pub(crate) fn reason(&self) -> Option<String> {
        let shared = self.reason.lock().unwrap_or_else(PoisonError::into_inner);
        shared.clone()
    }

    /// Says, before the node reads its journal, that the last run never got past this decree. The
    /// node then starts without executing it, so it can vote while the state machine waits.
    pub fn halted_at(&self, decree: Decree) {
        self.halted_at.get_or_init(|| decree);
    }

    pub(crate) fn halt(&self) -> Option<Decree> {
        self.halted_at.get().copied()
    }

    /// Whether admins have ordered, after `decree`, that the block of that decree and this height
    /// goes without its operations.
    pub fn is_skipped(&self, height: u64, decree: Decree) -> bool {
        let skips = self.skips.lock().unwrap_or_else(PoisonError::into_inner);
        skips.iter().any(|skip| skip.0 == height && skip.1 > decree)
    }

    /// Notes the decisions in a batch that the node has learned, and not executed yet.
    pub(crate) fn read_skips(&self, decree: Decree, batch: &Batch, now: &Configuration) {
        let bundles = batch
            .bundles()
            .filter(|bundle| now.admins().get(bundle.client).is_some());
        for bundle in bundles {
            let requests = bundle
                .requests()
                .filter(|request| request.kind == RequestKind::Admin);
            let decisions = requests.filter_map(|request| SkipDecision::parse(request.operation));
            for SkipDecision { height, .. } in decisions.filter(|decision| decision.is_signed(now))
            {
                warn!("in decree {decree} admins decide to skip block {height}");
                let mut skips = self.skips.lock().unwrap_or_else(PoisonError::into_inner);
                skips.retain(|skip| skip.0 != height);
                skips.truncate(SKIPS_MAX - 1);
                skips.push_front((height, decree));
            }
        }
    }

    pub(crate) fn on_started(&self) {
        self.has_started.store(true, Ordering::Release);
    }

    /// Whether the start has succeeded, and the node does not end yet.
    pub(crate) fn is_running(&self) -> bool {
        self.has_started.load(Ordering::Acquire) && !self.is_interrupted()
    }

    /// Says that the host ends.
    pub fn interrupt(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Whether the node ends. The state machine must then stop waiting, and report a trouble.
    pub fn is_interrupted(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }
}
