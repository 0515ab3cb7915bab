//! Executes appends: operations whose reply names their place in the order, and that may have a key.

use xxhash_rust::xxh3::xxh3_128;

use super::Executor;
use super::external::{Deferred, DeferredAppend};
use crate::execution::append_batch::BatchHead;
use crate::execution::append_keys::{Entry, Key};
use crate::execution::session::Fingerprint;
use crate::execution::state_machine::{Context, Invocation, StateMachine};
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
        let keyed = append.key.map(|key| (key, xxh3_128(append.operation)));
        if self.is_new_append(context, request, (keyed, index)) {
            self.invoke(
                context,
                &[append.operation],
                (index, append.key, true),
                deferred,
            );
        } else {
            self.recent.skip(index);
        }
    }

    /// `index` is that of the head.
    pub(super) fn execute_batch<'a>(
        &mut self,
        context: &Context,
        (request, head, members): (&Request<'a>, BatchHead, &[&'a [u8]]),
        index: u32,
        deferred: &mut Deferred<'a>,
    ) {
        let (keyed, first) = (head.key.map(|key| (key, head.checksum)), index + 1);
        if self.is_new_append(context, request, (keyed, first)) {
            // All replies together could take gigabytes.
            let early = if self.machine.is_external() {
                0
            } else {
                members.len() - 1
            };
            self.caller = Some(context.client);
            for operation in &members[..early] {
                self.reply.clear();
                self.machine.execute(context, operation, &mut self.reply);
            }
            (self.caller, self.operations) = (None, self.operations + early as u64);
            self.invoke(context, &members[early..], (first, None, false), deferred);
        } else {
            (first..)
                .zip(members)
                .for_each(|(index, _)| self.recent.skip(index));
        }
    }

    /// Whether this append may repeat one whose key was alive when it was sent, and is forgotten now.
    fn may_be_late_copy(&self, context: &Context, key: &Key) -> bool {
        let Context {
            client,
            session,
            seq,
            ..
        } = *context;
        let keys = &self.transactions.keys;
        let sent_after = self.sessions.decree_before(client, session, seq);
        sent_after.is_some_and(|decree| decree < keys.horizon(client))
            && keys.get(client, key).is_none()
    }

    /// Returns false for a duplicate or a refused append, after answering it.
    /// `keyed`: its key, and the checksum of its operations.
    fn is_new_append(
        &mut self,
        context: &Context,
        request: &Request<'_>,
        (keyed, index): (Option<(Key, u128)>, u32),
    ) -> bool {
        if keyed.is_some_and(|(key, _)| self.may_be_late_copy(context, &key)) {
            // A caller that still waits sends the append again in a new session.
            self.close(context.client, request, context.decree);
            return false;
        }
        let (mut own, fingerprint) = (Deferred::default(), Fingerprint::of(request.operation));
        self.defer(context, request, fingerprint, &mut own);
        let Some(invocation) = own.invocations.first_mut() else {
            return false;
        };
        let Some(reply) = keyed.and_then(|keyed| self.repeated(context, keyed, index)) else {
            return true;
        };
        invocation.reply = reply;
        self.answer_deferred(&own.invocations);
        false
    }

    fn invoke<'a>(
        &mut self,
        context: &Context,
        operations: &[&'a [u8]],
        (index, key, has_reply): (u32, Option<Key>, bool),
        deferred: &mut Deferred<'a>,
    ) {
        let first = deferred.invocations.len();
        deferred
            .invocations
            .extend(operations.iter().map(|operation| Invocation {
                context: *context,
                operation,
                reply: Vec::new(),
            }));
        self.operations += operations.len() as u64;
        deferred.appends.push(DeferredAppend {
            invocations: first..deferred.invocations.len(),
            index,
            key,
            has_reply,
        });
        if self.machine.is_external() {
            deferred.indexes.extend((index..).take(operations.len()));
        } else {
            self.execute_deferred(std::mem::take(deferred));
        }
    }

    /// The reply, if the key was used before. Otherwise the key names this place from now on.
    fn repeated(
        &mut self,
        context: &Context,
        (key, operation): (Key, u128),
        index: u32,
    ) -> Option<Vec<u8>> {
        let keys = &mut self.transactions.keys;
        let Some(first) = keys.get(context.client, &key) else {
            let (decree, time) = (context.decree.0, context.time.0);
            let entry = Entry {
                key,
                operation,
                decree,
                index,
                time,
                reply: None,
            };
            keys.add(context.client, entry, self.key_limits, self.version);
            return None;
        };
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
        Some(reply.to_bytes(self.reply_bytes_max))
    }
}
