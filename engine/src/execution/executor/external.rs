//! Passes all new operations of a decree to the state machine at once.
//!
//! The session table judges each request at its place in the order, and records it without a reply.
//! The replies follow when the state machine has executed them all.

use std::sync::Arc;

use super::Executor;
use super::ordered_append::OrderedAppend;
use super::reply_budget::shortened;
use crate::execution::session::{Fingerprint, SessionVerdict};
use crate::execution::state_machine::{Context, Invocation, StateMachine};
use crate::message::batch::Request;
use crate::message::{Outcome, Reply};
use crate::types::Digest;

/// Operations that the session table has recorded, and that wait for their execution.
#[derive(Default)]
pub(super) struct Deferred<'a> {
    pub invocations: Vec<Invocation<'a>>,
    /// The index of each invocation among the decree's requests. Empty unless the state machine is
    /// external.
    pub indexes: Vec<u32>,
    pub assembled: Vec<AssembledOperation>,
    appends: Vec<DeferredAppend<'a>>,
}

/// An operation that arrived in parts.
pub(super) struct AssembledOperation {
    /// The index of the invocation that gets these bytes.
    pub invocation: usize,
    pub bytes: Arc<Vec<u8>>,
}

struct DeferredAppend<'a> {
    /// The index of the invocation with the append's first operation.
    first: usize,
    append: OrderedAppend<'a>,
}

impl<'a> Deferred<'a> {
    pub fn add_append(&mut self, context: &Context, append: OrderedAppend<'a>) {
        let first = self.invocations.len();
        for operation in append.members() {
            self.add(context, operation);
        }
        self.indexes.extend(append.indexes.clone());
        self.appends.push(DeferredAppend { first, append });
    }

    fn add(&mut self, context: &Context, operation: &'a [u8]) {
        self.invocations.push(Invocation {
            context: *context,
            operation,
            reply: Vec::new(),
        });
    }
}

impl<S: StateMachine> Executor<S> {
    /// Adds a new operation to `deferred`. Returns false for a duplicate or refused one.
    pub(super) fn defer<'a>(
        &mut self,
        context: &Context,
        request: &Request<'a>,
        fingerprint: Fingerprint,
        deferred: &mut Deferred<'a>,
    ) -> bool {
        let is_new = self.admit(context, request, fingerprint);
        if is_new {
            deferred.add(context, request.operation);
        }
        is_new
    }

    /// Records a new request without a reply. Returns false for a duplicate or refused request,
    /// after answering it if necessary.
    pub(super) fn admit(
        &mut self,
        context: &Context,
        request: &Request<'_>,
        fingerprint: Fingerprint,
    ) -> bool {
        let Request { session, seq, .. } = *request;
        match self
            .sessions
            .judge(context.client, session, seq, fingerprint)
        {
            SessionVerdict::Execute(ticket) => {
                self.sessions
                    .record(ticket, context.decree, fingerprint, None);
                true
            }
            // The first copy is in this decree, and its reply answers both.
            SessionVerdict::Repeat { decree, .. } if decree == context.decree => false,
            _ => self.apply(context, request, fingerprint),
        }
    }

    pub(super) fn execute_deferred(&mut self, deferred: Deferred<'_>) -> Option<Digest> {
        let mut invocations = deferred.invocations;
        self.caller = Some(invocations.first()?.context.client);
        for assembled in &deferred.assembled {
            invocations[assembled.invocation].operation = &assembled.bytes;
        }
        let state = self.machine.execute_decree(&mut invocations);
        self.caller = None;
        if !deferred.indexes.is_empty() {
            let substitutes = self.machine.take_substitutes().into_iter();
            let by_index = substitutes
                .filter_map(|(place, bytes)| Some((*deferred.indexes.get(place)?, bytes)));
            self.recent.substitute(by_index.collect());
        }
        let mut answered = 0;
        for DeferredAppend { first, append } in deferred.appends {
            self.answer_deferred(&invocations[answered..first]);
            let Invocation { context, reply, .. } = &invocations[first];
            self.answer_append(context, &append, self.details(None), reply);
            answered = first + append.members().len();
        }
        self.answer_deferred(&invocations[answered..]);
        state
    }

    pub(super) fn answer_deferred(&mut self, invocations: &[Invocation<'_>]) {
        for Invocation { context, reply, .. } in invocations {
            self.answer_admitted(context, reply);
        }
    }

    /// Sends the reply to a request that was recorded without one, and keeps it for retries.
    pub(super) fn answer_admitted(&mut self, context: &Context, reply: &[u8]) {
        let Context {
            client,
            session,
            seq,
            decree,
            ..
        } = *context;
        let fits = reply.len() <= self.reply_bytes_max && self.budget.take(client, reply.len());
        let outcome = if fits {
            self.sessions.record_reply(client, session, seq, reply);
            Outcome::Executed(reply)
        } else {
            Outcome::ExecutedReplyGone
        };
        let reply = Reply {
            session,
            seq,
            decree,
            outcome,
        };
        let room = self
            .decree_reply_bytes_max
            .saturating_sub(self.replies.bytes().len());
        self.replies
            .push(self.keys_of(client), &shortened(reply, room, &self.scope));
    }
}
