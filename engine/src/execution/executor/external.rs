//! Passes all new operations of a decree to the state machine at once.
//!
//! The session table judges each request at its place in the order, and records it without a reply.
//! The replies follow when the state machine has executed them all.

use std::sync::Arc;

use super::Executor;
use super::reply_budget::shortened;
use crate::execution::append_keys::Key;
use crate::execution::session::{Fingerprint, SessionVerdict};
use crate::execution::state_machine::{Context, Invocation, StateMachine};
use crate::message::batch::Request;
use crate::message::part::{AppendFate, AppendReply};
use crate::message::{Outcome, Reply};
use crate::types::Digest;

/// Operations that the session table has recorded, and that wait for their execution.
#[derive(Default)]
pub(super) struct Deferred<'a> {
    pub invocations: Vec<Invocation<'a>>,
    /// The operations that came in parts, with their places among the invocations.
    pub assembled: Vec<(usize, Arc<Vec<u8>>)>,
    /// The appends: their places among the invocations and among the requests, and their keys.
    pub appends: Vec<(usize, u32, Option<Key>)>,
}

impl<S: StateMachine> Executor<S> {
    /// Adds a new operation to `deferred`, and answers any other one. Returns whether it is new.
    pub(super) fn defer<'a>(
        &mut self,
        context: &Context,
        request: &Request<'a>,
        fingerprint: Fingerprint,
        deferred: &mut Deferred<'a>,
    ) -> bool {
        let Request {
            session,
            seq,
            operation,
            ..
        } = *request;
        match self
            .sessions
            .judge(context.client, session, seq, fingerprint)
        {
            SessionVerdict::Execute(ticket) => {
                self.sessions
                    .record(ticket, context.decree, fingerprint, None);
                deferred.invocations.push(Invocation {
                    context: *context,
                    operation,
                    reply: Vec::new(),
                });
                true
            }
            // The first copy gets the reply.
            SessionVerdict::Repeat { decree, .. } if decree == context.decree => false,
            _ => self.apply(context, request, fingerprint),
        }
    }

    pub(super) fn execute_deferred(&mut self, deferred: Deferred<'_>) -> Option<Digest> {
        let mut invocations = deferred.invocations;
        self.caller = Some(invocations.first()?.context.client);
        for (place, operation) in &deferred.assembled {
            invocations[*place].operation = operation;
        }
        let state = self.machine.execute_decree(&mut invocations);
        self.caller = None;
        for (place, index, key) in deferred.appends {
            let Invocation { context, reply, .. } = &mut invocations[place];
            if let Some(key) = key {
                self.transactions
                    .keys
                    .set_reply(context.client, &key, reply);
            }
            let (fate, decree) = (AppendFate::Appended, context.decree);
            *reply = AppendReply {
                fate,
                decree,
                index,
                reply: Some(reply),
            }
            .to_bytes(self.reply_bytes_max);
        }
        self.answer_deferred(&invocations);
        state
    }

    pub(super) fn answer_deferred(&mut self, invocations: &[Invocation<'_>]) {
        for Invocation { context, reply, .. } in invocations {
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
                .push(client, &shortened(reply, room, &self.scope));
        }
    }
}
