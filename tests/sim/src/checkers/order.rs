//! Agreement, order and validity: all learners deliver one log, which consists of requests that
//! clients submitted.

use std::collections::BTreeSet;

use twostep_engine::__private::members::by_keys;
use twostep_engine::message::batch::{Batch, BundleView, Request};
use twostep_engine::types::{ClientId, Decree, NodeId, Value};

use super::consensus::Consensus;
use super::{Finding, Property, found};
use crate::topology::PerNode;

#[derive(Debug)]
pub struct OrderChecker {
    /// Digests of submitted requests, without authenticators, because a retry has another one.
    submitted: BTreeSet<[u8; 32]>,
    /// The value and the digest of the requests of each decree, from decree 1 on.
    log: Vec<Consensus<(Value, [u8; 32])>>,
    /// How far each node delivered in its current run.
    pub delivered: PerNode<Decree>,
}

impl OrderChecker {
    pub fn new(nodes: usize) -> OrderChecker {
        OrderChecker {
            submitted: BTreeSet::new(),
            log: Vec::new(),
            delivered: PerNode(vec![Decree::NONE; nodes]),
        }
    }

    pub fn submitted(&mut self, bundle: &BundleView<'_>) {
        for request in bundle.requests() {
            let digest = request_digest(bundle.client, &request);
            self.submitted.insert(digest);
        }
    }

    /// A node restarts and will deliver from the beginning.
    pub fn restarted(&mut self, node: NodeId) {
        self.delivered[node] = Decree::NONE;
    }

    /// A node installed the state after `decree`, and continues from there.
    pub fn installed(&mut self, node: NodeId, decree: Decree) {
        self.delivered[node] = decree;
    }

    /// Whether the decree was decided with this value.
    pub(crate) fn has(&self, decree: Decree, value: Value) -> bool {
        let decision = usize::try_from(decree.0 - 1)
            .ok()
            .and_then(|place| self.log.get(place));
        decision
            .and_then(Consensus::decided)
            .is_some_and(|(decided, _)| *decided == value)
    }

    pub fn top(&self) -> Decree {
        Decree(self.log.len() as u64)
    }

    /// A node delivers a decree. Returns whether it is the first one.
    pub fn deliver(
        &mut self,
        node: NodeId,
        decree: Decree,
        batch: &Batch,
    ) -> Result<bool, Finding> {
        let last = &mut self.delivered[node];
        if decree.0 != last.0 + 1 {
            let what = format!("n{} delivered decree {decree} after decree {last}", node.0);
            return found(Property::Order, what);
        }
        *last = decree;
        let outcome = (batch.value(), content_digest(batch));
        let place = usize::try_from(decree.0 - 1).expect("a run has few decrees");
        let is_first = place == self.log.len();
        if is_first {
            self.check_submitted(decree, batch)?;
            self.log.push_mut(Consensus::default()).allow(outcome);
        }
        let decision = &mut self.log[place];
        if decision.outcome(Some(outcome)).is_err() {
            let (id, value) = (node.0, batch.value());
            let (other, _) = decision.decided().expect("the first outcome was allowed");
            return found(
                Property::Agreement,
                format!("decree {decree} is {value} at n{id}, but {other} at an earlier learner"),
            );
        }
        Ok(is_first)
    }

    /// Clients allow any batch of their requests.
    fn check_submitted(&self, decree: Decree, batch: &Batch) -> Result<(), Finding> {
        for bundle in batch.bundles().map(by_keys) {
            for request in bundle.requests() {
                let digest = request_digest(bundle.client, &request);
                if !self.submitted.contains(&digest) {
                    let what = format!(
                        "decree {decree} holds request {} of session {}, which its client never submitted",
                        request.seq, request.session
                    );
                    return found(Property::Validity, what);
                }
            }
        }
        Ok(())
    }
}

fn request_digest(client: ClientId, request: &Request<'_>) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    feed(&mut hasher, client, request);
    *hasher.finalize().as_bytes()
}

/// The digest of all requests in order, without authenticators.
fn content_digest(batch: &Batch) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for bundle in batch.bundles() {
        for request in bundle.requests() {
            feed(&mut hasher, bundle.client, &request);
        }
    }
    *hasher.finalize().as_bytes()
}

fn feed(hasher: &mut blake3::Hasher, client: ClientId, request: &Request<'_>) {
    hasher.update(&client.0);
    hasher.update(&[request.kind as u8]);
    hasher.update(&request.session.decree.0.to_le_bytes());
    hasher.update(&request.session.index.to_le_bytes());
    hasher.update(&request.seq.0.to_le_bytes());
    hasher.update(&(request.operation.len() as u64).to_le_bytes());
    hasher.update(request.operation);
}
