//! Executes appends: operations whose reply names their place in the order, and that may have a key.

use xxhash_rust::xxh3::xxh3_128;

use super::Executor;
use super::external::Deferred;
use crate::execution::append_keys::Entry;
use crate::execution::session::Fingerprint;
use crate::execution::state_machine::{Context, StateMachine};
use crate::message::batch::Request;
use crate::message::part::{Append, AppendFate, AppendReply};
use crate::types::Decree;

impl<S: StateMachine> Executor<S> {
    pub(super) fn execute_append<'a>(
        &mut self,
        context: &Context,
        (request, append): (&Request<'a>, Append<'a>),
        index: u32,
        deferred: &mut Deferred<'a>,
    ) {
        let (mut own, fingerprint) = (Deferred::default(), Fingerprint::of(request.operation));
        self.defer(context, request, fingerprint, &mut own);
        let Some(mut invocation) = own.invocations.pop() else {
            return self.recent.skip(index);
        };
        if let Some(key) = append.key {
            let (keys, operation) = (&mut self.transactions.keys, xxh3_128(append.operation));
            if let Some(first) = keys.get(context.client, &key) {
                let is_same = first.operation == operation;
                let reply = AppendReply {
                    fate: if is_same {
                        AppendFate::Repeated
                    } else {
                        AppendFate::KeyReused
                    },
                    decree: Decree(first.decree),
                    index: first.index,
                    reply: first.reply.as_deref().filter(|_| is_same),
                };
                invocation.reply = reply.to_bytes(self.reply_bytes_max);
                self.recent.skip(index);
                return self.answer_deferred(&[invocation]);
            }
            let (decree, time) = (context.decree.0, context.time.0);
            let entry = Entry {
                key,
                operation,
                decree,
                index,
                time,
                reply: None,
            };
            keys.add(context.client, entry);
        }
        self.operations += 1;
        invocation.operation = append.operation;
        deferred
            .appends
            .push((deferred.invocations.len(), index, append.key));
        deferred.invocations.push(invocation);
        if !self.machine.is_external() {
            self.execute_deferred(std::mem::take(deferred));
        }
    }
}
