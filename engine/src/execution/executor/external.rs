//! Passes all new operations of a decree to the state machine at once.
//!
//! The session table judges each request at its place in the order, and records it without a reply.
//! The replies follow when the state machine has executed them all.

use std::ops::Range;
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
    /// The place of each among the requests. Empty unless the state machine is external.
    pub indexes: Vec<u32>,
    /// The operations that came in parts, with their places among the invocations.
    pub assembled: Vec<(usize, Arc<Vec<u8>>)>,
    pub appends: Vec<DeferredAppend>,
}

pub(super) struct DeferredAppend {
    /// Its places among the invocations.
    pub invocations: Range<usize>,
    /// That of its first operation among the requests.
    pub index: u32,
    pub key: Option<Key>,
    /// The replies to the operations of a batch are dropped.
    pub has_reply: bool,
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
        if !deferred.indexes.is_empty() {
            let substitutes = self.machine.take_substitutes().into_iter();
            let by_index = substitutes
                .filter_map(|(place, bytes)| Some((*deferred.indexes.get(place)?, bytes)));
            self.recent.substitute(by_index.collect());
        }
        let mut answered = 0;
        for append in deferred.appends {
            let first = append.invocations.start;
            let Invocation { context, reply, .. } = &mut invocations[first];
            let own = append.has_reply.then_some(&reply[..]);
            if let Some((key, own)) = append.key.zip(own) {
                self.transactions.keys.set_reply(context.client, &key, own);
            }
            *reply = AppendReply {
                fate: AppendFate::Appended,
                decree: context.decree,
                index: append.index,
                reply: own,
            }
            .to_bytes(self.reply_bytes_max);
            self.answer_deferred(&invocations[answered..=first]);
            answered = append.invocations.end;
        }
        self.answer_deferred(&invocations[answered..]);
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
