//! Looks retried requests up in the session table, without executing anything.

use twostep_protocol::__private::Rule;

use super::Executor;
use crate::execution::append_batch::{BatchHead, is_member};
use crate::execution::producers::wire::ProducerRequest;
use crate::execution::records::annex::Annex;
use crate::execution::state_machine::StateMachine;
use crate::machine::Replies;
use crate::message::batch::{Bundle, Request, RequestKind};
use crate::message::wire::reply_bytes_max;
use crate::message::{Outcome, Reply, RequestNames};
use crate::types::{ClientId, Decree, Seq, SessionId};

impl<S: StateMachine> Executor<S> {
    /// Finds the full replies to a retried bundle. Leaves out requests that may still be executed.
    /// Returns at most `decree_reply_bytes_max` bytes, and none if it finds no reply.
    pub fn lookup(&mut self, bundle: &Bundle) -> Option<&Replies> {
        self.found.begin(self.replies_bytes_max);
        let sent = self.sender_of(bundle.view());
        let (view, correction) = (sent.own, self.correction(&sent));
        let (mut head, mut call) = (None, None);
        for (request, is_first) in view.marked_requests() {
            let is_annex = call.is_some_and(|call| Annex::is_meant_by(&request, call))
                && Rule::Records.holds_in(self.version);
            if is_annex || head.is_some_and(|head| is_member(&head, &request)) {
                continue;
            }
            call = Some((request.session, request.seq));
            head = is_head(&request).then_some(request);
            let Request { session, seq, .. } = request;
            let found = match request.kind {
                RequestKind::Open => self
                    .settled_open(view.client, seq, session.decree)
                    .map(opened)
                    .map(|(decree, outcome)| {
                        (
                            decree,
                            correction
                                .as_ref()
                                .map_or(outcome, |it| Outcome::Executed(it)),
                        )
                    }),
                _ if session.decree <= self.executed => {
                    let operation = self.sessions.fingerprint(view.client, &request, is_first);
                    self.sessions.recall(view.client, session, seq, operation)
                }
                _ => None,
            };
            let Some((decree, outcome)) = found else {
                continue;
            };
            let reply = Reply {
                session,
                seq,
                decree,
                outcome,
            };
            let len = self.found.bytes().len() + reply_bytes_max(&reply);
            if len > self.decree_reply_bytes_max {
                break;
            }
            self.found.push(sent.signed.client, &reply);
        }
        (!self.found.bytes().is_empty()).then_some(&self.found)
    }

    /// Returns those of `names` that a proposer can forget, because they would execute nothing if
    /// they were ordered now. Leaves out a request if this learner has not reached the decree that
    /// opens its session.
    pub(super) fn settled(&mut self, client: ClientId, names: &[u8]) -> Option<RequestNames<'_>> {
        let actor = self.actor(client);
        let with_decree = || {
            let (names, decree) = names.split_last_chunk()?;
            Some((
                RequestNames::new(client, names)?,
                Decree(u64::from_le_bytes(*decree)),
            ))
        };
        let alone = RequestNames::new(client, names).map(|names| (names, self.executed));
        let (names, up_to) = alone.or_else(with_decree)?;
        self.names.clear();
        for (session, seq) in names.iter() {
            let settled = if session.is_opening() {
                self.settled_open(actor, seq, session.decree)
                    .is_some_and(|opened| !opened.is_ok_and(|id| id.decree > up_to))
            } else {
                session.decree <= self.executed
                    && self.sessions.settled(actor, session, seq)
                    && self
                        .sessions
                        .executed_in(actor, session, seq)
                        .is_none_or(|decree| decree <= up_to)
            };
            if settled {
                RequestNames::write(session, seq, &mut self.names);
            }
        }
        RequestNames::new(names.client, &self.names)
    }

    /// The final outcome of an Open. None if the Open could still create a session.
    fn settled_open(
        &self,
        client: ClientId,
        nonce: Seq,
        recent: Decree,
    ) -> Option<Result<SessionId, Outcome<'static>>> {
        if self.registry.roster().has_revoked(client) {
            return Some(Err(Outcome::SessionLapsed));
        }
        self.sessions
            .settled_open(client, nonce, recent, self.executed)
    }
}

/// Whether this request begins a batch of appends, whose members get no replies of their own.
fn is_head(request: &Request<'_>) -> bool {
    BatchHead::of(request).is_some()
        || request.kind == RequestKind::Admin
            && matches!(
                ProducerRequest::parse(request.operation),
                Some(ProducerRequest::Append { .. })
            )
}

/// The decree and the outcome of an Open. The decree is [`Decree::NONE`] if it was refused.
fn opened(result: Result<SessionId, Outcome<'static>>) -> (Decree, Outcome<'static>) {
    match result {
        Ok(id) => (id.decree, Outcome::Opened(id)),
        Err(refused) => (Decree::NONE, refused),
    }
}
