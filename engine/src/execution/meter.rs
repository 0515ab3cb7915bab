//! Tells the node's gate what each bundle has added to the order (`engine/docs/gate.md`, "Usage").
//! Nothing here is replicated state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use twostep_protocol::__private::{Allowances, DECREE_COST_BYTES, Usage, Waste, WastedBytes};

use super::retention::weight::OPERATION_BYTES;
use crate::message::batch::BundleView;
use crate::types::Decree;

/// The executor writes this, and the host reads it.
#[derive(Debug, Default)]
pub(crate) struct Metered {
    pub is_agreed: AtomicBool,
    pub wants_snapshot: AtomicBool,
    pub state_bytes: AtomicU64,
    /// What requests that appended nothing, and empty decrees, have cost.
    pub wasted_bytes: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// None unless a host runs the executor.
    pub shared: Option<Arc<Metered>>,
    pub allowances: Allowances,
    /// The weight of the operations that ran without entering the retention's tally.
    pub untallied: u64,
    /// The length of the operations whose last part the present bundle has.
    pub assembled_bytes: u64,
    /// The host takes these in each turn, so they cover at most a window of decrees and the open questions.
    pub usages: Vec<Usage>,
}

/// How the requests of a bundle share its cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    pub appended: u64,
    /// The heads of the batches that append.
    pub heads: u64,
    pub wasted: WastedBytes,
    /// Whether some request is new for its session.
    pub has_new_request: bool,
}

/// The share of one request or operation. It equals what the retention's tally counts for an operation.
pub(crate) fn weight(bytes: &[u8]) -> u64 {
    bytes.len() as u64 + OPERATION_BYTES
}

impl Shares {
    /// Only so much of what seemed to append has run.
    pub fn limit_appended(&mut self, executed: u64) {
        let missing = self.appended.saturating_sub(executed);
        if missing > 0 {
            self.appended = executed;
            self.wasted[Waste::Refused] += missing + std::mem::take(&mut self.heads);
        }
    }

    /// `bundles`: how many share the decree.
    pub fn usage(mut self, decree: Decree, bundle: &BundleView<'_>, bundles: u32) -> Usage {
        let length_bytes = bundle.encoded().len() as u64;
        let cost = length_bytes + DECREE_COST_BYTES / u64::from(bundles);
        if self.appended + self.wasted.total() == 0 {
            self.wasted[Waste::Replayed] = 1;
        }
        let total = self.appended + self.heads + self.wasted.total();
        let mut usage = Usage {
            decree,
            client: Some(bundle.client),
            length_bytes,
            appended_bytes: cost * (self.appended + self.heads) / total,
            ..Usage::default()
        };
        for waste in Waste::ALL {
            usage.wasted_bytes[waste] = cost * self.wasted[waste] / total;
        }
        usage
    }
}

impl Meter {
    /// Whether a gate wants usages.
    pub fn is_on(&self) -> bool {
        let shared = self.shared.as_ref();
        shared.is_some_and(|it| it.is_agreed.load(Ordering::Relaxed))
    }

    /// Adds the usage of an ordered bundle, or of a decree without any.
    pub fn add(&mut self, usage: Usage) {
        let wasted = usage.wasted_bytes.total();
        if let Some(shared) = self.shared.as_ref().filter(|_| wasted > 0) {
            shared.wasted_bytes.fetch_add(wasted, Ordering::Relaxed);
        }
        self.usages.push(usage);
    }
}
