//! Who has failed to send which item. Only a busy source gets further chances, less and less often.

use std::collections::BTreeMap;

use crate::order::links::PAUSE;
use crate::types::{NodeId, NodeSet, Time};

const RETRIES_MAX: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<u64, BTreeMap<NodeId, Failure>>);

#[derive(Debug, Default)]
struct Failure {
    count: u32,
    retry_at: Option<Time>,
}

impl Failures {
    /// `busy_at`: when the source said that it is busy, if it did.
    pub fn add(&mut self, number: u64, source: NodeId, busy_at: Option<Time>) {
        let failure = self.0.entry(number).or_default().entry(source).or_default();
        let busy_at = busy_at.filter(|_| failure.count < RETRIES_MAX);
        failure.retry_at = busy_at.map(|at| at + PAUSE * 4_u32.pow(failure.count));
        failure.count += 1;
    }

    /// Those that must not be asked for this item now.
    pub fn excluded(&self, number: u64, now: Time) -> NodeSet {
        let failed = self.0.get(&number).into_iter().flatten();
        let excluded = failed.filter(|(_, it)| it.retry_at.is_none_or(|at| at > now));
        excluded.map(|(node, _)| *node).collect()
    }

    /// When the next of them may be asked again.
    pub fn retry_at(&self, number: u64, now: Time) -> Option<Time> {
        let times = self.0.get(&number)?.values().filter_map(|it| it.retry_at);
        times.filter(|at| *at > now).min()
    }

    pub fn forget_below(&mut self, first: u64) {
        self.0.retain(|number, _| *number >= first);
    }
}
