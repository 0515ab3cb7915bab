//! As leader: the tracked retries that are not ordered yet.
//!
//! Clients also retry what waits for its turn here, or is on its way. Ordering that twice would fill
//! busy links. So a retry is ordered once
//!
//! - the session table says that it would execute something, and
//! - all bundles that this leader had of the client when the retry came are done.
//!
//! After [`DECREES_MAX`] decrees it is ordered in any case: the other proposers judge the leader by
//! it, a client may always have more bundles waiting, and a busy session table may not answer.
//! Once a request has waited for T0/4, all retries are urgent, because the others give the leader little time
//! ([`super::turn_around`]).
//!
//! A retry that only another proposer has sent always waits for the session table. That proposer may
//! replay old bundles, and they would count against this leader's allowance. An answer names only what is
//! settled, so it may belong to an earlier question. The leader therefore asks for a numbered *receipt* after
//! such a lookup. The table answers in order, and if it drops a question, it drops the rest of that step.

use crate::message::batch::Bundle;
use crate::types::{ClientId, Decree, Digest};

/// A quarter of the usual window. After a whole one, the others suspect the leader.
const DECREES_MAX: u64 = 64;

#[derive(Debug, Default)]
pub struct UnorderedRetries {
    retries: Vec<UnorderedRetry>,
    /// What f+1 learners had acknowledged at the last try. None if something else has changed.
    tried_at: Option<Decree>,
    is_urgent: bool,
    /// The number of the newest receipt that was asked for.
    receipts: u64,
}

#[derive(Debug)]
struct UnorderedRetry {
    bundle: Bundle,
    /// The number of its client's bundles that have to be done.
    after: u64,
    /// What f+1 learners had acknowledged at its first try.
    since: Option<Decree>,
    lookup: Lookup,
    /// The first receipt that follows its lookup.
    receipt: u64,
    /// A decree that may settle it.
    awaited: Decree,
}

/// Whether a retry waits for the session table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    Done,
    /// Unless that takes too long.
    Wanted,
    Required,
}

impl UnorderedRetries {
    /// `after`: how many bundles of its client have to be done.
    pub fn add(&mut self, bundle: Bundle, after: u64, lookup: Lookup) {
        self.tried_at = None;
        self.retries.push(UnorderedRetry {
            bundle,
            after,
            since: None,
            lookup,
            receipt: self.receipts + 1,
            awaited: Decree::NONE,
        });
    }

    /// The session table has said which requests of a client are settled.
    pub fn on_looked_up(&mut self, client: ClientId) {
        self.on_receipt(client, 0);
    }

    /// The session table has answered the lookups of a client that came before this receipt.
    pub(super) fn on_receipt(&mut self, client: ClientId, number: u64) {
        let retries = self.retries.iter_mut();
        for retry in retries.filter(|retry| retry.bundle.view().client == client) {
            if retry.lookup != Lookup::Required || retry.receipt <= number {
                retry.lookup = Lookup::Done;
                self.tried_at = None;
            }
        }
    }

    /// The number of a new receipt, if a retry of this client needs one.
    pub(super) fn next_receipt(&mut self, client: ClientId) -> Option<u64> {
        let mut retries = self.retries.iter();
        let is_needed = retries
            .any(|retry| retry.lookup == Lookup::Required && retry.bundle.view().client == client);
        is_needed.then(|| {
            self.receipts += 1;
            self.receipts
        })
    }

    /// The client itself has sent this retry.
    pub(super) fn on_own_copy(&mut self, digest: &Digest) {
        for retry in &mut self.retries {
            if retry.lookup == Lookup::Required && retry.bundle.digest() == *digest {
                retry.lookup = Lookup::Wanted;
            }
        }
    }

    pub(super) fn awaits_lookup(&self) -> bool {
        let mut retries = self.retries.iter();
        retries.any(|retry| retry.lookup == Lookup::Required)
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Urgent retries wait neither for other bundles nor for the session table.
    pub(super) fn set_urgent(&mut self, is_urgent: bool) {
        self.is_urgent = is_urgent;
        let retries = self.retries.iter_mut();
        let waits = |retry: &&mut UnorderedRetry| retry.after > 0 || retry.lookup == Lookup::Wanted;
        for retry in retries.filter(|retry| is_urgent && waits(retry)) {
            retry.after = 0;
            if retry.lookup == Lookup::Wanted {
                retry.lookup = Lookup::Done;
            }
            self.tried_at = None;
        }
    }

    pub fn clear(&mut self) {
        self.retries.clear();
    }

    /// Takes the retries that may be ordered, if something has changed since the last call. `done`:
    /// how many bundles of a client are.
    pub fn take_ready(&mut self, progress: Decree, done: impl Fn(ClientId) -> u64) -> Vec<Bundle> {
        if self.retries.is_empty() || self.tried_at == Some(progress) {
            return Vec::new();
        }
        self.tried_at = Some(progress);
        let ready = self.retries.extract_if(.., |retry| {
            let since = *retry.since.get_or_insert(progress);
            let done = done(retry.bundle.view().client) >= retry.after && progress >= retry.awaited;
            let is_overdue = progress.since(since) >= DECREES_MAX;
            retry.lookup == Lookup::Done && done || retry.lookup != Lookup::Required && is_overdue
        });
        ready.map(|retry| retry.bundle).collect()
    }

    /// The retry is ready again once f+1 learners have acknowledged more, and at least `awaited`.
    pub fn put_back(&mut self, bundle: Bundle, awaited: Decree) {
        self.retries.push(UnorderedRetry {
            bundle,
            after: 0,
            since: None,
            lookup: Lookup::Done,
            receipt: 0,
            awaited,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{bare_bundle, request};

    #[test]
    fn a_retry_waits_for_the_session_table_and_for_what_came_before_it() {
        let (alice, bob) = (ClientId([1; 16]), ClientId([2; 16]));
        let retry = |client| bare_bundle(client, [request(1)]);
        let mut retries = UnorderedRetries::default();
        retries.add(retry(alice), 3, Lookup::Wanted);
        retries.add(retry(bob), 0, Lookup::Done);
        let ready = |retries: &mut UnorderedRetries, progress, done| {
            let ready = retries.take_ready(Decree(progress), |_| done);
            ready
                .iter()
                .map(|one| one.view().client)
                .collect::<Vec<_>>()
        };
        assert_eq!(ready(&mut retries, 1, 3), [bob]);
        retries.on_looked_up(alice);
        assert_eq!(ready(&mut retries, 1, 2), [], "others of her are under way");
        assert_eq!(ready(&mut retries, 1, 3), [], "nothing has changed");
        assert_eq!(ready(&mut retries, 2, 3), [alice]);
        retries.put_back(retry(alice), Decree::NONE);
        assert_eq!(ready(&mut retries, 2, 0), []);
        assert_eq!(ready(&mut retries, 3, 0), [alice]);
        retries.add(retry(alice), 1, Lookup::Done);
        assert_eq!(ready(&mut retries, 4, 0), []);
        assert_eq!(ready(&mut retries, 3 + DECREES_MAX, 0), []);
        assert_eq!(ready(&mut retries, 4 + DECREES_MAX, 0), [alice]);
        retries.add(retry(bob), 0, Lookup::Required);
        let first = retries.next_receipt(bob).unwrap();
        retries.add(retry(bob), 0, Lookup::Required);
        let second = retries.next_receipt(bob).unwrap();
        retries.set_urgent(true);
        assert_eq!(ready(&mut retries, 100, 0), []);
        assert_eq!(ready(&mut retries, 1000, 0), [], "a liar may replay it");
        retries.on_looked_up(bob);
        assert_eq!(ready(&mut retries, 1000, 0), [], "the answer may be older");
        for receipt in [first, second] {
            retries.on_receipt(bob, receipt);
            assert_eq!(ready(&mut retries, 1000, 0), [bob]);
        }
        assert_eq!(retries.next_receipt(bob), None);
    }
}
