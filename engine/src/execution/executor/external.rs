//! Passes all new operations of a decree to the state machine at once.
//!
//! The session table judges each request at its place in the order, and records it without a reply.
//! The replies follow when the state machine has executed them all.

use super::Executor;
use super::requests::shortened;
use crate::execution::session::{Fingerprint, SessionVerdict};
use crate::execution::state_machine::{Context, Invocation, StateMachine};
use crate::message::batch::Request;
use crate::message::{Outcome, Reply};
use crate::types::Digest;

impl<S: StateMachine> Executor<S> {
    /// Adds a new operation to `deferred`, and answers any other one. Returns whether it is new.
    pub(super) fn defer<'a>(
        &mut self,
        context: &Context,
        request: &Request<'a>,
        deferred: &mut Vec<Invocation<'a>>,
    ) -> bool {
        let Request {
            session,
            seq,
            operation,
            ..
        } = *request;
        let fingerprint = Fingerprint::of(operation);
        match self
            .sessions
            .judge(context.client, session, seq, fingerprint)
        {
            SessionVerdict::Execute(ticket) => {
                self.sessions
                    .record(ticket, context.decree, fingerprint, None);
                deferred.push(Invocation {
                    context: *context,
                    operation,
                    reply: Vec::new(),
                });
                true
            }
            // The first copy gets the reply.
            SessionVerdict::Repeat { decree, .. } if decree == context.decree => false,
            _ => self.apply(context, request),
        }
    }

    pub(super) fn execute_deferred(&mut self, mut deferred: Vec<Invocation<'_>>) -> Option<Digest> {
        self.caller = Some(deferred.first()?.context.client);
        let state = self.machine.execute_decree(&mut deferred);
        self.caller = None;
        for Invocation { context, reply, .. } in &deferred {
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
        state
    }
}
