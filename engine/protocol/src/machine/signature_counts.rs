//! Counts the signatures that a node made and checked, by content.
//!
//! Under steady load only `checkpoints` and `snapshots` grow, and `bundles` if clients sign
//! (protocol.md sections 3 and 5). If others grow, the leader changes, or a peer makes this node check
//! signatures.

use std::cell::Cell;

use serde::{Deserialize, Serialize};

/// Numbers of signatures, by content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignatureCounts {
    pub votes: u64,
    /// Votes in proofs of leadership.
    pub proofs: u64,
    /// Reports to this node as the new leader, or its own.
    pub reports: u64,
    pub vouchers: u64,
    /// Signed checkpoints, also those in certificates.
    pub checkpoints: u64,
    /// Signed snapshots, also those in certificates.
    #[serde(default)]
    pub snapshots: u64,
    pub bundles: u64,
}

impl SignatureCounts {
    fn counters(&mut self) -> [&mut u64; 7] {
        [
            &mut self.votes,
            &mut self.proofs,
            &mut self.reports,
            &mut self.vouchers,
            &mut self.checkpoints,
            &mut self.snapshots,
            &mut self.bundles,
        ]
    }

    pub fn total(mut self) -> u64 {
        self.counters().into_iter().map(|count| *count).sum()
    }

    pub fn plus(mut self, mut other: SignatureCounts) -> SignatureCounts {
        for (count, more) in self.counters().into_iter().zip(other.counters()) {
            *count += *more;
        }
        self
    }
}

/// The signatures that were checked, valid or not. Checks count behind a shared reference.
#[derive(Debug, Default)]
pub struct Checked(Cell<SignatureCounts>);

impl Checked {
    pub fn count(&self, add: impl FnOnce(&mut SignatureCounts)) {
        let mut signatures = self.0.get();
        add(&mut signatures);
        self.0.set(signatures);
    }

    pub fn get(&self) -> SignatureCounts {
        self.0.get()
    }
}
