//! Follows what a learner says that it executed. The checker does not predict when learners drop a
//! session or forget a key. It demands only that each executed request was allowed to run.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::groups::GroupRequest;
use twostep_engine::__private::retention::RetentionRequest;
use twostep_engine::execution::notes;
use twostep_engine::message::batch::{Request, RequestKind};
use twostep_engine::message::part::{Append, Part};
use twostep_engine::types::{ClientId, Decree, Seq, SessionId};

use super::{HistoryChecker, OnAdmin};
use crate::checkers::store::{ExecutedDecree, ExecutedRequest};
use crate::checkers::{Finding, Property, found};
use crate::requests::{OrderedRequest, producer_request, requests_of};

pub(crate) type Name = (SessionId, Seq);

/// What a learner made of a decree.
pub(crate) struct Execution {
    pub decree: notes::ExecutedDecree,
    /// The calls that it answered as committed in this decree.
    pub committed: BTreeSet<Name>,
    /// The replies that it gave in full.
    pub replies: BTreeMap<Name, Vec<u8>>,
    /// The sessions that it answered as opened.
    pub opened: BTreeSet<SessionId>,
    /// By index: the Opens that name another client than the one whose keys made them, with that one.
    pub openers: BTreeMap<u32, ClientId>,
    pub sessions_before: usize,
}

#[derive(Debug, Default)]
pub(super) struct Followed {
    /// The client of each Open that was allowed to open a session.
    owners: BTreeMap<SessionId, ClientId>,
    /// The decree and index of the copy that took effect, for each call.
    effects: BTreeMap<Name, (Decree, u32)>,
}

impl HistoryChecker {
    /// Takes a decree when the first learner delivers it. Fails if a request ran that must not, or
    /// if a client believes another reply.
    pub(crate) fn follow(
        &mut self,
        execution: &Execution,
        on_admin: OnAdmin<'_>,
    ) -> Result<(), Finding> {
        let note = &execution.decree.note;
        let (decree, time) = (Decree(note.decree), note.time);
        let mut unlisted = execution.committed.clone();
        let mut requests = Vec::new();
        for one in requests_of(&execution.decree) {
            let OrderedRequest {
                client,
                request,
                index,
                ..
            } = one;
            let name = (request.session, request.seq);
            let is_skipped = note.skipped.binary_search(&index).is_ok();
            let effect = match request.kind {
                RequestKind::Open if self.barred.contains(&client) => {
                    self.barred_opens +=
                        u64::from(execution.sessions_before >= self.sessions_max.0);
                    continue;
                }
                RequestKind::Open => {
                    let owner = execution.openers.get(&index).copied().unwrap_or(client);
                    self.followed
                        .owners
                        .insert(SessionId { decree, index }, owner);
                    continue;
                }
                RequestKind::Close => continue,
                // The members of a named append show whether it ran.
                RequestKind::Admin if one.is_named => continue,
                RequestKind::Query | RequestKind::Admin => {
                    (!is_skipped).then_some(request.operation)
                }
                RequestKind::Operation | RequestKind::Part => one.streamed.as_deref(),
            };
            // An early part and a repeat under a key commit without an effect.
            let is_committed = request.kind == RequestKind::Part && unlisted.remove(&name);
            if effect.is_some() {
                self.check_allowed(decree, &one)?;
            } else if !is_committed {
                continue;
            }
            let operation = effect.unwrap_or_default();
            match request.kind {
                RequestKind::Admin if producer_request(&request).is_some() => continue,
                RequestKind::Admin if RetentionRequest::parse(operation).is_some() => continue,
                RequestKind::Admin if GroupRequest::parse(operation).is_some() => continue,
                RequestKind::Admin => {
                    self.administer(client, operation, on_admin);
                    continue;
                }
                RequestKind::Operation => self.count(client, decree, operation),
                RequestKind::Part if one.head.is_none() => {
                    self.check_parts(&request, time, effect)?;
                }
                _ => {}
            }
            requests.extend(self.keeps_requests.then(|| ExecutedRequest {
                client,
                name,
                is_question: request.kind == RequestKind::Query,
                operation: operation.to_vec(),
            }));
        }
        self.log.push(ExecutedDecree { time, requests });
        self.on_delivered(decree)
    }

    pub(crate) fn had_effect(&self, name: Name) -> bool {
        self.followed.effects.contains_key(&name)
    }

    fn check_allowed(&mut self, decree: Decree, one: &OrderedRequest<'_>) -> Result<(), Finding> {
        let Request { session, seq, .. } = one.request;
        let copy = (decree, one.index - one.member);
        let why = if *self.followed.effects.entry((session, seq)).or_insert(copy) != copy {
            "a second time"
        } else if self.followed.owners.get(&session) != Some(&one.client) {
            "for a client that cannot have opened it"
        } else if self.revoked.contains(&one.client) {
            "for a revoked client"
        } else {
            return Ok(());
        };
        let what = format!("decree {decree} executes number {seq} of session {session} {why}");
        found(Property::ExactlyOnce, what)
    }

    /// An operation in parts consists of the parts that its session has committed.
    fn check_parts(
        &mut self,
        request: &Request<'_>,
        time: u64,
        effect: Option<&[u8]>,
    ) -> Result<(), Finding> {
        let Request {
            session,
            seq,
            operation,
            ..
        } = *request;
        // Another copy in this decree may be the one that completes the operation.
        let is_void = effect.is_none() && Part::parse(operation).is_some_and(|part| part.is_last);
        if is_void
            || Append::parse(operation).is_some()
            || self.parts.add(session, time, operation).as_deref()
                == Some(effect.unwrap_or_default())
        {
            return Ok(());
        }
        let what = format!("number {seq} of session {session} does not fit the parts before it");
        found(Property::ExactlyOnce, what)
    }
}
