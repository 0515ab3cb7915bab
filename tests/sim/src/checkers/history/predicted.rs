//! Predicts which requests a decree executes, for callers of [`HistoryChecker::apply`], which have no
//! learner to ask. It models the table of sessions, and forgets no key. No world uses it.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::order::BatchHead;
use twostep_engine::message::batch::{Batch, Request, RequestKind};
use twostep_engine::message::part::Append;
use twostep_engine::types::{ClientId, Decree, Seq, SessionId};

use super::{HistoryChecker, OnAdmin};
use crate::checkers::store::{ExecutedDecree, ExecutedRequest};

#[derive(Debug, Default)]
pub(super) struct Predicted {
    /// The number of sessions opened and operations executed.
    events: u64,
    sessions: BTreeMap<SessionId, Session>,
    opened: BTreeSet<(ClientId, Seq)>,
    /// The decrees that opened the dropped sessions of each client, the last dropped one at the end.
    dropped: BTreeMap<ClientId, Vec<Decree>>,
    keys: BTreeSet<(ClientId, [u8; 16])>,
}

#[derive(Debug)]
struct Session {
    client: ClientId,
    executed: BTreeSet<Seq>,
    /// The last event of this session.
    last: u64,
}

impl HistoryChecker {
    /// A new session takes the place of the longest idle one: of its client, if that has as many as
    /// it may have. If there is no room, of the client that has most sessions, or of all if each
    /// client has one.
    fn make_room(&mut self, client: ClientId) {
        let (all, own) = self.sessions_max;
        let count = |client| {
            let own = self
                .predicted
                .sessions
                .values()
                .filter(|one| one.client == client);
            (own.count(), client)
        };
        let largest = self
            .predicted
            .sessions
            .values()
            .map(|one| count(one.client))
            .max();
        let loser = match largest {
            _ if count(client).0 >= own => Some(client),
            _ if self.predicted.sessions.len() < all => return,
            Some((2.., largest)) => Some(largest),
            _ => None,
        };
        let sessions = self.predicted.sessions.iter();
        let candidates = sessions.filter(|(_, one)| loser.is_none_or(|loser| one.client == loser));
        let idle = candidates.min_by_key(|(_, session)| session.last);
        let idle = idle.map(|(id, _)| *id);
        self.drop_session(idle.expect("some session is open"));
    }

    fn drop_session(&mut self, id: SessionId) {
        if let Some(Session { client, .. }) = self.predicted.sessions.remove(&id) {
            self.predicted
                .dropped
                .entry(client)
                .or_default()
                .push(id.decree);
        }
    }

    /// Whether an Open that names `recent` can open a session in `decree`. The learners remember
    /// the last 64 dropped sessions of a client, and open none that may be older than another.
    fn is_recent(&self, client: ClientId, recent: Decree, decree: Decree) -> bool {
        let dropped = self
            .predicted
            .dropped
            .get(&client)
            .map_or(&[][..], Vec::as_slice);
        let forgotten = dropped.iter().rev().skip(64).max();
        recent < decree
            && decree.0 - recent.0 <= 65_536
            && forgotten.is_none_or(|forgotten| recent >= *forgotten)
    }

    pub(super) fn execute(&mut self, decree: Decree, batch: &Batch, on_admin: OnAdmin<'_>) {
        let mut index = 0;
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
                        self.barred_opens +=
                            u64::from(self.predicted.sessions.len() >= self.sessions_max.0);
                    }
                    RequestKind::Open => {
                        let recent = request.session.decree;
                        // A repeated Open opens nothing.
                        if self.is_recent(bundle.client, recent, decree)
                            && !self.revoked.contains(&bundle.client)
                            && self.predicted.opened.insert((bundle.client, request.seq))
                        {
                            self.make_room(bundle.client);
                            self.predicted.events += 1;
                            let session = Session {
                                client: bundle.client,
                                executed: BTreeSet::new(),
                                last: self.predicted.events,
                            };
                            self.predicted.sessions.insert(place, session);
                        }
                    }
                    RequestKind::Close => {
                        let own = |session: &Session| session.client == bundle.client;
                        if self
                            .predicted
                            .sessions
                            .get(&request.session)
                            .is_some_and(own)
                        {
                            self.drop_session(request.session);
                        }
                    }
                    // Questions and requests of admins change no counters.
                    RequestKind::Part
                    | RequestKind::Operation
                    | RequestKind::Query
                    | RequestKind::Admin => {
                        let session = self.predicted.sessions.get_mut(&request.session);
                        let Some(session) =
                            session.filter(|session| session.client == bundle.client)
                        else {
                            continue;
                        };
                        if !session.executed.insert(request.seq) {
                            continue;
                        }
                        self.predicted.events += 1;
                        session.last = self.predicted.events;
                        if request.kind == RequestKind::Admin {
                            self.administer(bundle.client, request.operation, on_admin);
                            let sessions = &mut self.predicted.sessions;
                            sessions.retain(|_, one| !self.revoked.contains(&one.client));
                        } else if let Some(head) = head.filter(|_| !members.is_empty()) {
                            let (client, name) = (bundle.client, (request.session, request.seq));
                            let is_new = self.is_new_append(client, head.key);
                            requests.extend(members.iter().map(|member| ExecutedRequest {
                                client,
                                name,
                                is_question: false,
                                operation: if is_new {
                                    member.operation.to_vec()
                                } else {
                                    Vec::new()
                                },
                            }));
                        } else if self.keeps_requests {
                            requests.extend(self.assemble(bundle.client, &request, time));
                        }
                        if request.kind == RequestKind::Operation {
                            self.count(bundle.client, decree, request.operation);
                        }
                    }
                }
            }
        }
        self.log.push(ExecutedDecree { time, requests });
    }

    /// What the store gets for a new request. A part that does not fit closes its session.
    fn assemble(
        &mut self,
        client: ClientId,
        request: &Request<'_>,
        time: u64,
    ) -> Option<ExecutedRequest> {
        let name = (request.session, request.seq);
        let operation = match request.kind {
            RequestKind::Part if let Some(append) = Append::parse(request.operation) => {
                let is_new = self.is_new_append(client, append.key);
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

    fn is_new_append(&mut self, client: ClientId, key: Option<[u8; 16]>) -> bool {
        key.is_none_or(|key| self.predicted.keys.insert((client, key)))
    }
}
