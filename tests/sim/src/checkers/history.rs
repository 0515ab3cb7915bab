//! Exactly once: an oracle counts the increments in the order, and compares every reply.
//!
//! It distinguishes two kinds of operations: those that increment a counter and return its new
//! value, and all others. Each (session, number) has at most one effect.

mod followed;
mod predicted;

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::configuration::Limits;
use twostep_engine::message::admin::{AdminRequest, Change};
use twostep_engine::message::batch::Batch;
use twostep_engine::types::{ClientId, Decree, Digest, NodeId};

use self::followed::Followed;
pub(crate) use self::followed::{Execution, Name};
use self::predicted::Predicted;
use super::parts::OpenOperations;
use super::store::ExecutedDecree;
use super::{Finding, Property, found};

pub use crate::workload::Counter;

/// Gets each admin request when it is executed, and may change which clients are barred.
pub type OnAdmin<'a> = &'a mut dyn FnMut(ClientId, &[u8], &mut BTreeSet<ClientId>);

#[derive(Debug)]
pub struct HistoryChecker {
    /// How many sessions all clients, and each of them, may have.
    sessions_max: (usize, usize),
    followed: Followed,
    predicted: Predicted,
    /// The counter that an operation increments, by its bytes.
    counting: BTreeMap<Vec<u8>, Counter>,
    counters: BTreeMap<Counter, i64>,
    /// Clients for which no session opens.
    barred: BTreeSet<ClientId>,
    /// How many of their Opens were ordered while the table was full.
    pub barred_opens: u64,
    /// Increments without a reply so far: the values that they gave their counters.
    unanswered: BTreeMap<(ClientId, Decree, Counter), BTreeSet<i64>>,
    /// The digest of all results up to each decree, from the first learner that executed it.
    results: BTreeMap<Decree, Digest>,
    /// The newest decree that was delivered.
    delivered: Decree,
    /// Replies that clients believe although no learner has delivered their decree yet.
    early: Vec<(ClientId, Decree, Counter, i64)>,
    /// The admin requests that were executed, until the world takes them.
    pub admin_requests: Vec<(ClientId, Vec<u8>)>,
    revoked: BTreeSet<ClientId>,
    parts: OpenOperations,
    /// What each decree executed. The requests are listed only with `keeps_requests`.
    pub log: Vec<ExecutedDecree>,
    pub keeps_requests: bool,
}

impl HistoryChecker {
    pub fn new(limits: &Limits) -> HistoryChecker {
        let (all, own) = (limits.sessions_max, limits.sessions_per_client_max);
        HistoryChecker {
            sessions_max: (all as usize, own as usize),
            followed: Followed::default(),
            predicted: Predicted::default(),
            counting: BTreeMap::new(),
            counters: BTreeMap::new(),
            barred: BTreeSet::new(),
            barred_opens: 0,
            unanswered: BTreeMap::new(),
            results: BTreeMap::new(),
            delivered: Decree::NONE,
            early: Vec::new(),
            admin_requests: Vec::new(),
            revoked: BTreeSet::new(),
            parts: OpenOperations::default(),
            log: Vec::new(),
            keeps_requests: false,
        }
    }

    /// The request of an admin is executed.
    fn administer(&mut self, admin: ClientId, request: &[u8], on_admin: OnAdmin<'_>) {
        on_admin(admin, request, &mut self.barred);
        self.admin_requests.push((admin, request.to_vec()));
        if let Ok(AdminRequest::Change(signed)) = AdminRequest::parse(request)
            && let Change::RevokeClient(client) = signed.numbered.change
        {
            self.revoked.insert(client);
        }
    }

    /// Registers an operation that increments `counter`.
    pub fn counts(&mut self, operation: &[u8], counter: Counter) {
        self.counting.insert(operation.to_vec(), counter);
    }

    /// The correct value of each counter.
    pub fn counters(&self) -> impl Iterator<Item = (Counter, i64)> {
        let counters = self.counters.iter();
        counters.map(|(counter, value)| (*counter, *value))
    }

    /// Executes a decree, when the first learner delivers it.
    /// Fails if a client believes another reply.
    pub fn apply(&mut self, decree: Decree, batch: &Batch) -> Result<(), Finding> {
        self.apply_with(decree, batch, &mut |_, _, _| {})
    }

    /// The same in a cluster with admins.
    pub fn apply_with(
        &mut self,
        decree: Decree,
        batch: &Batch,
        on_admin: OnAdmin<'_>,
    ) -> Result<(), Finding> {
        self.execute(decree, batch, on_admin);
        self.on_delivered(decree)
    }

    fn on_delivered(&mut self, decree: Decree) -> Result<(), Finding> {
        self.delivered = decree;
        for (client, decree, counter, value) in std::mem::take(&mut self.early) {
            self.replied(client, decree, counter, value)?;
        }
        Ok(())
    }

    fn count(&mut self, client: ClientId, decree: Decree, operation: &[u8]) {
        if let Some(counter) = self.counting.get(operation) {
            let value = self.counters.entry(*counter).or_insert(0);
            *value += 1;
            let effects = self.unanswered.entry((client, decree, *counter));
            effects.or_default().insert(*value);
        }
    }

    /// A learner executed a decree. `results` is its digest of all results so far.
    pub fn executed(
        &mut self,
        node: NodeId,
        decree: Decree,
        results: Digest,
    ) -> Result<(), Finding> {
        let first = *self.results.entry(decree).or_insert(results);
        if first == results {
            return Ok(());
        }
        let what = format!(
            "n{} has results {results} at decree {decree}, an earlier learner has {first}",
            node.0
        );
        found(Property::Divergence, what)
    }

    /// A client gets a reply: its increment of `counter` was committed in `decree` and returned
    /// `value`.
    /// Fails if no operation in the log had that effect, or another call got the reply already.
    pub fn replied(
        &mut self,
        client: ClientId,
        decree: Decree,
        counter: Counter,
        value: i64,
    ) -> Result<(), Finding> {
        if decree > self.delivered {
            self.early.push((client, decree, counter, value));
            return Ok(());
        }
        let effects = self.unanswered.get_mut(&(client, decree, counter));
        if effects.is_some_and(|effects| effects.remove(&value)) {
            return Ok(());
        }
        let what = format!(
            "client {client:?} got the reply that decree {decree} took counter {counter} to {value}, but no unanswered operation of its own did"
        );
        found(Property::ExactlyOnce, what)
    }
}
