//! Tells the node's gate what each client has added to the order, and how much of that was executed
//! (`engine/docs/gate.md`). Nothing here is replicated state.
//!
//! *Cost.* One step for each bundle. The meter reads the requests only of a decree that has other
//! ones than new operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use twostep_protocol::__private::{DECREE_COST_BYTES, Usage};

use super::notes::Note;
use crate::message::batch::{Batch, BundleView, RequestKind, request_bytes};
use crate::message::part::Append;
use crate::types::Decree;

/// Pays for the header of a useful bundle, and for opening and closing its session.
const USEFUL_BUNDLE_BYTES: u64 = 512;

/// The executor writes this, and the host reads it.
#[derive(Debug, Default)]
pub(crate) struct Metered {
    pub is_agreed: AtomicBool,
    pub wants_snapshot: AtomicBool,
    pub state_bytes: AtomicU64,
    /// What bundles have cost beyond their earnings.
    pub wasted_bytes: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// None unless a host runs the executor.
    pub shared: Option<Arc<Metered>>,
    /// Whether the present decree has a request that is neither an append nor in a run of operations.
    pub has_other_requests: bool,
    /// The host takes these in each turn, so they cover at most a window of decrees.
    pub usages: Vec<Usage>,
}

impl Meter {
    /// Without a `note`, all requests count as executed operations.
    pub fn count(&mut self, decree: Decree, batch: &Batch, note: Option<&Note>) {
        let has_other_requests = std::mem::take(&mut self.has_other_requests);
        let Some(shared) = self
            .shared
            .as_ref()
            .filter(|it| it.is_agreed.load(Ordering::Relaxed))
        else {
            return;
        };
        let note = note.filter(|note| has_other_requests || !note.skipped.is_empty());
        let usages = &mut self.usages;
        let mut add = |usage: Usage| {
            if usage.cost_bytes > usage.earned_bytes {
                shared
                    .wasted_bytes
                    .fetch_add(usage.cost_bytes - usage.earned_bytes, Ordering::Relaxed);
            }
            usages.push(usage);
        };
        if batch.is_empty() {
            return add(Usage {
                decree,
                client: None,
                cost_bytes: DECREE_COST_BYTES,
                earned_bytes: 0,
            });
        }
        let share = DECREE_COST_BYTES / u64::from(batch.len());
        let mut index = 0;
        for bundle in batch.bundles() {
            let length = bundle.encoded().len() as u64;
            let executed = note.map_or(length, |note| executed_bytes(&bundle, note, &mut index));
            add(Usage {
                decree,
                client: Some(bundle.client),
                cost_bytes: length + share,
                earned_bytes: if executed > 0 {
                    2 * (executed + USEFUL_BUNDLE_BYTES)
                } else {
                    0
                },
            });
        }
    }
}

/// `index` is that of the bundle's first request, and afterwards that of the next bundle's.
fn executed_bytes(bundle: &BundleView<'_>, note: &Note, index: &mut u32) -> u64 {
    let mut bytes = 0;
    for request in bundle.requests() {
        let whole = note
            .assembled
            .binary_search_by_key(index, |(last, _)| *last);
        let operation = match request.kind {
            _ if let Ok(place) = whole => Some(&note.assembled[place].1[..]),
            _ if note.skipped.binary_search(index).is_ok() => None,
            RequestKind::Operation => Some(request.operation),
            RequestKind::Part => Append::parse(request.operation).map(|it| it.operation),
            _ => None,
        };
        bytes += operation.map_or(0, |operation| request_bytes(operation.len()));
        *index += 1;
    }
    bytes as u64
}
