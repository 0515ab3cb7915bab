//! Exactly once: an oracle executes the log with its own rules and compares every reply.
//!
//! It distinguishes two kinds of operations: those that increment a counter and return its new
//! value, and all others. An operation has an effect only where its (session, number) stands in the
//! log for the first time.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::order::BatchHead;
use twostep_engine::configuration::Limits;
use twostep_engine::message::admin::{AdminRequest, Change};
use twostep_engine::message::batch::{Batch, Request, RequestKind};
use twostep_engine::message::part::Append;
use twostep_engine::types::{ClientId, Decree, Digest, NodeId, Seq, SessionId};

use super::appends::AppendChecker;
use super::parts::OpenOperations;
use super::store::{ExecutedDecree, ExecutedRequest};
use super::{Finding, Property, found};

pub use crate::workload::Counter;

/// Gets each admin request when it is executed, and may change which clients are barred.
pub type OnAdmin<'a> = &'a mut dyn FnMut(ClientId, &[u8], &mut BTreeSet<ClientId>);

#[derive(Debug)]
pub struct HistoryChecker {
    /// How many sessions all clients, and each of them, may have.
    sessions_max: (usize, usize),
    /// The number of sessions opened and operations executed.
    events: u64,
    /// The counter that an operation increments, by its bytes.
    counting: BTreeMap<Vec<u8>, Counter>,
    counters: BTreeMap<Counter, i64>,
    sessions: BTreeMap<SessionId, Session>,
    opened: BTreeSet<(ClientId, Seq)>,
    /// Clients for which no session opens.
    barred: BTreeSet<ClientId>,
    /// How many of their Opens were ordered while the table was full.
    pub barred_opens: u64,
    /// The decrees that opened the dropped sessions of each client, the last dropped one at the end.
    dropped: BTreeMap<ClientId, Vec<Decree>>,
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
    pub(crate) appends: AppendChecker,
    /// What each decree executed. The requests are listed only with `keeps_requests`.
    pub log: Vec<ExecutedDecree>,
    pub keeps_requests: bool,
    /// An external state replies at the end of a decree, which counts as another event of the session.
    pub(crate) is_external: bool,
}

#[derive(Debug)]
struct Session {
    client: ClientId,
    executed: BTreeSet<Seq>,
    /// The last event of this session.
    last: u64,
}

impl HistoryChecker {
    pub fn new(limits: &Limits) -> HistoryChecker {
        let (all, own) = (limits.sessions_max, limits.sessions_per_client_max);
        HistoryChecker {
            sessions_max: (all as usize, own as usize),
            events: 0,
            counting: BTreeMap::new(),
            counters: BTreeMap::new(),
            sessions: BTreeMap::new(),
            opened: BTreeSet::new(),
            barred: BTreeSet::new(),
            barred_opens: 0,
            dropped: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            results: BTreeMap::new(),
            delivered: Decree::NONE,
            early: Vec::new(),
            admin_requests: Vec::new(),
            revoked: BTreeSet::new(),
            parts: OpenOperations::default(),
            appends: AppendChecker::default(),
            log: Vec::new(),
            keeps_requests: false,
            is_external: false,
        }
    }

    /// A new session takes the place of the longest idle one: of its client, if that has as many as
    /// it may have. If there is no room, of the client that has most sessions, or of all if each
    /// client has one.
    fn make_room(&mut self, client: ClientId) {
        let (all, own) = self.sessions_max;
        let count = |client| {
            let own = self.sessions.values().filter(|one| one.client == client);
            (own.count(), client)
        };
        let largest = self.sessions.values().map(|one| count(one.client)).max();
        let loser = match largest {
            _ if count(client).0 >= own => Some(client),
            _ if self.sessions.len() < all => return,
            Some((2.., largest)) => Some(largest),
            _ => None,
        };
        let sessions = self.sessions.iter();
        let candidates = sessions.filter(|(_, one)| loser.is_none_or(|loser| one.client == loser));
        let idle = candidates.min_by_key(|(_, session)| session.last);
        let idle = idle.map(|(id, _)| *id);
        self.drop_session(idle.expect("some session is open"));
    }

    fn drop_session(&mut self, id: SessionId) {
        if let Some(Session { client, .. }) = self.sessions.remove(&id) {
            self.dropped.entry(client).or_default().push(id.decree);
        }
    }

    /// Follows the request of an admin if it revokes a client.
    fn revoke(&mut self, request: &[u8]) {
        if let Ok(AdminRequest::Change(signed)) = AdminRequest::parse(request)
            && let Change::RevokeClient(client) = signed.numbered.change
        {
            self.revoked.insert(client);
            self.sessions.retain(|_, session| session.client != client);
        }
    }

    /// Whether an Open that names `recent` can open a session in `decree`. The learners remember
    /// the last 64 dropped sessions of a client, and open none that may be older than another.
    fn is_recent(&self, client: ClientId, recent: Decree, decree: Decree) -> bool {
        let dropped = self.dropped.get(&client).map_or(&[][..], Vec::as_slice);
        let forgotten = dropped.iter().rev().skip(64).max();
        recent < decree
            && decree.0 - recent.0 <= 65_536
            && forgotten.is_none_or(|forgotten| recent >= *forgotten)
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
        self.delivered = decree;
        for (client, decree, counter, value) in std::mem::take(&mut self.early) {
            self.replied(client, decree, counter, value)?;
        }
        Ok(())
    }

    fn execute(&mut self, decree: Decree, batch: &Batch, on_admin: OnAdmin<'_>) {
        let (mut index, mut replied) = (0, Vec::new());
        let before = self.log.last().map_or(0, |before| before.time);
        let (time, mut requests) = (batch.time().0.max(before + 1), Vec::new());
        for bundle in batch.bundles() {
            let mut rest = bundle.requests().peekable();
            while let Some(request) = rest.next() {
                let place = SessionId { decree, index };
                let head = BatchHead::of(&request);
                let is_member = |next: &Request<'_>| {
                    head.is_some()
                        && next.kind == RequestKind::Operation
                        && (next.session, next.seq) == (request.session, request.seq)
                };
                let members = Vec::from_iter(std::iter::from_fn(|| rest.next_if(is_member)));
                index += 1 + u32::try_from(members.len()).expect("a bundle has fewer");
                match request.kind {
                    // The leader chose a time that is too old for it.
                    _ if bundle.least_time().is_some_and(|least| time < least.0) => {}
                    RequestKind::Open if self.barred.contains(&bundle.client) => {
                        self.barred_opens += u64::from(self.sessions.len() >= self.sessions_max.0);
                    }
                    RequestKind::Open => {
                        let recent = request.session.decree;
                        // A repeated Open opens nothing.
                        if self.is_recent(bundle.client, recent, decree)
                            && !self.revoked.contains(&bundle.client)
                            && self.opened.insert((bundle.client, request.seq))
                        {
                            self.make_room(bundle.client);
                            self.events += 1;
                            let session = Session {
                                client: bundle.client,
                                executed: BTreeSet::new(),
                                last: self.events,
                            };
                            self.sessions.insert(place, session);
                        }
                    }
                    RequestKind::Close => {
                        let own = |session: &Session| session.client == bundle.client;
                        if self.sessions.get(&request.session).is_some_and(own) {
                            self.drop_session(request.session);
                        }
                    }
                    // Questions and requests of admins change no counters.
                    RequestKind::Part
                    | RequestKind::Operation
                    | RequestKind::Query
                    | RequestKind::Admin => {
                        let session = self.sessions.get_mut(&request.session);
                        let Some(session) =
                            session.filter(|session| session.client == bundle.client)
                        else {
                            continue;
                        };
                        if !session.executed.insert(request.seq) {
                            continue;
                        }
                        self.events += 1;
                        session.last = self.events;
                        let mut is_operation = request.kind == RequestKind::Operation;
                        if request.kind == RequestKind::Admin {
                            on_admin(bundle.client, request.operation, &mut self.barred);
                            let bytes = request.operation.to_vec();
                            self.admin_requests.push((bundle.client, bytes));
                            self.revoke(request.operation);
                        } else if let Some(head) = head.filter(|_| !members.is_empty()) {
                            let (client, name) = (bundle.client, (request.session, request.seq));
                            // No single append has these bytes.
                            let whole = Append {
                                key: head.key,
                                operation: request.operation,
                            };
                            is_operation = self.appends.ordered(
                                client,
                                name,
                                whole,
                                ((decree, place.index + 1), time),
                            );
                            requests.extend(members.iter().map(|member| ExecutedRequest {
                                client,
                                name,
                                is_question: false,
                                operation: if is_operation {
                                    member.operation.to_vec()
                                } else {
                                    Vec::new()
                                },
                            }));
                        } else if self.keeps_requests {
                            let whole = self.assemble(bundle.client, &request, (place, time));
                            is_operation |= whole
                                .as_ref()
                                .is_some_and(|one| !one.is_question && !one.operation.is_empty());
                            requests.extend(whole);
                        }
                        replied
                            .extend((self.is_external && is_operation).then_some(request.session));
                        let counts = request.kind == RequestKind::Operation;
                        let counter = self.counting.get(request.operation);
                        if let Some(counter) = counter.filter(|_| counts) {
                            let value = self.counters.entry(*counter).or_insert(0);
                            *value += 1;
                            self.unanswered
                                .entry((bundle.client, decree, *counter))
                                .or_default()
                                .insert(*value);
                        }
                    }
                }
            }
        }
        for id in replied {
            self.events += 1;
            if let Some(session) = self.sessions.get_mut(&id) {
                session.last = self.events;
            }
        }
        self.log.push(ExecutedDecree { time, requests });
    }

    /// What the store gets for a new request. A part that does not fit closes its session.
    fn assemble(
        &mut self,
        client: ClientId,
        request: &Request<'_>,
        (place, time): (SessionId, u64),
    ) -> Option<ExecutedRequest> {
        let name = (request.session, request.seq);
        let operation = match request.kind {
            RequestKind::Part if let Some(append) = Append::parse(request.operation) => {
                let is_new =
                    self.appends
                        .ordered(client, name, append, ((place.decree, place.index), time));
                Some(if is_new { append.operation } else { &[] }.to_vec())
            }
            RequestKind::Part => self.parts.add(request.session, time, request.operation),
            _ => Some(request.operation.to_vec()),
        };
        if operation.is_none() {
            self.drop_session(request.session);
        }
        let is_question = request.kind == RequestKind::Query;
        operation.map(|operation| ExecutedRequest {
            client,
            name,
            is_question,
            operation,
        })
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
