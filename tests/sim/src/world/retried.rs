//! Retried requests that correct proposers know. With the first of them the clock of the progress
//! bound starts.
//!
//! A proposer suspects its leader only over signed requests, and clients sign retries (protocol.md
//! section 4).

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::members::by_keys;
use twostep_engine::message::RequestNames;
use twostep_engine::message::batch::{Batch, BundleView};
use twostep_engine::types::{ClientId, NodeId, NodeSet, Seq, SessionId};

type RequestName = (ClientId, SessionId, Seq);

#[derive(Debug, Default)]
pub(super) struct RetriedRequests {
    /// The proposers that know each request that is not ordered.
    waiting: BTreeMap<RequestName, NodeSet>,
    /// Also those that need no order.
    ordered: BTreeSet<RequestName>,
    /// Whether a node has refused the last message as too early. Its client must date it anew first.
    pub is_early: bool,
    /// Whether it has refused that message unread, because its sender has used up its share.
    pub is_over_share: bool,
    /// The bundles that were too early.
    early: BTreeSet<Vec<u8>>,
}

impl RetriedRequests {
    /// Whether the last message, with this bundle, can be work for a leader. A node that has not read
    /// a copy of an early bundle cannot say again that it is early.
    pub(super) fn is_timely(&mut self, bundle: &[u8]) -> bool {
        if self.is_early {
            self.early.insert(bundle.to_vec());
        }
        !(self.is_early || self.is_over_share && self.early.contains(bundle))
    }

    /// A correct proposer receives a retried bundle.
    pub(super) fn received(&mut self, proposer: NodeId, bundle: &BundleView<'_>) {
        for request in bundle.requests() {
            let name = (bundle.client, request.session, request.seq);
            if !self.ordered.contains(&name) {
                self.waiting.entry(name).or_default().insert(proposer);
            }
        }
    }

    /// A proposer stops, and forgets the requests.
    pub(super) fn forget(&mut self, proposer: NodeId) {
        for proposers in self.waiting.values_mut() {
            proposers.remove(proposer);
        }
    }

    /// No leader has to order the requests of this client any more.
    pub(super) fn forget_client(&mut self, client: ClientId) {
        self.waiting.retain(|(sender, ..), _| *sender != client);
    }

    /// A correct learner says that these requests would execute nothing: their session has lapsed,
    /// for instance. Proposers forget them, and no leader has to order them. Returns how many of
    /// them waited.
    pub(super) fn settled(&mut self, names: &RequestNames<'_>) -> u64 {
        let before = self.waiting.len();
        for (session, seq) in names.iter() {
            let name = (names.client, session, seq);
            self.waiting.remove(&name);
            self.ordered.insert(name);
        }
        (before - self.waiting.len()) as u64
    }

    /// A learner is the first to deliver this batch.
    pub(super) fn ordered(&mut self, batch: &Batch) {
        for bundle in batch.bundles().map(by_keys) {
            for request in bundle.requests() {
                let name = (bundle.client, request.session, request.seq);
                self.waiting.remove(&name);
                self.ordered.insert(name);
            }
        }
    }

    /// Whether one of these proposers knows a request that waits.
    pub(super) fn are_known_to(&self, proposers: NodeSet) -> bool {
        let known = |nodes: &NodeSet| nodes.iter().any(|node| proposers.contains(node));
        self.waiting.values().any(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unread_copy_of_an_early_bundle_is_not_work() {
        let mut retried = RetriedRequests::default();
        let mut is_timely = |bundle: &[u8], (is_early, is_over_share)| {
            retried.is_early = is_early;
            retried.is_over_share = is_over_share;
            retried.is_timely(bundle)
        };
        assert!(!is_timely(b"early", (true, false)));
        assert!(!is_timely(b"early", (false, true)));
        assert!(is_timely(b"other", (false, true)));
        assert!(is_timely(b"early", (false, false)), "its time has come");
    }
}
