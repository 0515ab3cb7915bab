//! Executes appends: operations whose answer names their place in the order.
//!
//! The tables *admit* an append, the state machine *runs* it, and the executor *answers* it. An
//! external state machine runs it at the end of the decree, and a tentative one has run it before.

use twostep_protocol::__private::Rule;

use super::Executor;
use super::external::Deferred;
use super::ordered_append::{Guard, OrderedAppend};
use crate::execution::append_batch::TAKES_NO_APPENDS;
use crate::execution::append_keys::{Entry, Key};
use crate::execution::producers::Receipt;
use crate::execution::producers::wire::{NamedAppend, ProducerAnswer, Refusal};
use crate::execution::session::Fingerprint;
use crate::execution::state_machine::{Context, StateMachine};
use crate::message::batch::Request;
use crate::message::part::{AppendFate, AppendReply};
use crate::types::{ClientId, Decree};

impl<S: StateMachine> Executor<S> {
    pub(super) fn execute_append<'a>(
        &mut self,
        context: &Context,
        request: &Request<'a>,
        append: OrderedAppend<'a>,
        deferred: &mut Deferred<'a>,
    ) {
        if !self.admit_append(context, request, &append) {
            append.indexes.for_each(|index| self.recent.skip(index));
        } else if self.machine.is_external() {
            deferred.add_append(context, append);
        } else {
            self.run_append(context, &append);
            let mut reply = std::mem::take(&mut self.reply);
            self.answer_append(context, &append, &reply);
            reply.clear();
            reply.shrink_to(self.reply_bytes_max);
            self.reply = reply;
        }
    }

    /// Enters an append into the tables. Returns false for a duplicate or a refused append, after
    /// answering it.
    pub(super) fn admit_append(
        &mut self,
        context: &Context,
        request: &Request<'_>,
        append: &OrderedAppend<'_>,
    ) -> bool {
        if let Guard::Key(key) = &append.guard
            && self.may_be_late_copy(context, key)
        {
            // A caller that still waits sends the append again in a new session.
            self.close(context.client, request, context.decree);
            return false;
        }
        if self.exceeds_quota(context, request, append) {
            // Clients of all releases take a closed session as proof that the append never runs.
            self.charge_members(context.client, append);
            self.close(context.client, request, context.decree);
            return false;
        }
        if !self.admit(context, request, Fingerprint::of(request.operation)) {
            return false;
        }
        let objection = match &append.guard {
            guard if self.takes_no_appends(context.client) => Some(self.chain_refusal(guard)),
            Guard::None => None,
            Guard::Key(key) => self.use_key(context, *key, append),
            Guard::Name(head) => self.use_sequence(context, head, append),
        };
        match &objection {
            Some(answer) => {
                self.charge_objected(context.client, request, append, answer);
                self.answer_admitted(context, answer);
            }
            None => {
                self.charges
                    .add_appended(context.client, append.operations());
                self.operations += u64::from(append.count());
                self.recent
                    .tally
                    .add(append.requests(), append.operations());
            }
        }
        objection.is_none()
    }

    /// Whether no follower would get the operations of this client.
    fn takes_no_appends(&self, client: ClientId) -> bool {
        self.machine.takes_only_blocks()
            && Rule::RefusedAppends.holds_in(self.version)
            && !self.registry.makes_blocks(client)
    }

    fn chain_refusal(&self, guard: &Guard<'_>) -> Vec<u8> {
        let Guard::Name(_) = guard else {
            return TAKES_NO_APPENDS.to_vec();
        };
        let mut answer = Vec::new();
        ProducerAnswer::Refused(Refusal::Forbidden).write(self.reply_bytes_max, &mut answer);
        answer
    }

    /// Runs the operations of an append. Keeps only the last reply in `self.reply`, because all
    /// replies together could take gigabytes.
    pub(super) fn run_append(&mut self, context: &Context, append: &OrderedAppend<'_>) {
        self.caller = Some(context.client);
        for operation in append.operations() {
            self.reply.clear();
            self.machine.execute(context, operation, &mut self.reply);
        }
        self.caller = None;
    }

    /// Answers an append that has run, and keeps its reply for a repeat.
    pub(super) fn answer_append(
        &mut self,
        context: &Context,
        append: &OrderedAppend<'_>,
        reply: &[u8],
    ) {
        if append.has_reply() {
            let tables = &mut self.transactions;
            match &append.guard {
                Guard::None => {}
                Guard::Key(key) => tables.keys.set_reply(context.client, key, reply),
                Guard::Name(head) => {
                    tables
                        .producers
                        .set_reply(context.client, head, append.first(context), reply);
                }
            }
        }
        let mut answer = Vec::new();
        append.write_answer(context, reply, &mut answer);
        self.answer_admitted(context, &answer);
    }

    /// Whether this append may be a duplicate whose key has expired since the client sent it.
    pub(super) fn may_be_late_copy(&self, context: &Context, key: &Key) -> bool {
        let Context {
            client,
            session,
            seq,
            ..
        } = *context;
        let keys = &self.transactions.keys;
        let horizon = keys.horizon(client);
        // An append is at least as new as its session.
        session.decree < horizon
            && self
                .sessions
                .decree_before(client, session, seq)
                .is_some_and(|sent_after| sent_after < horizon)
            && keys.get(client, key).is_none()
    }

    /// Returns the answer for a key that was used before. Otherwise, records the key with this
    /// position.
    fn use_key(
        &mut self,
        context: &Context,
        key: Key,
        append: &OrderedAppend<'_>,
    ) -> Option<Vec<u8>> {
        let operation = append.checksum();
        let repeat = self.answer_for_key(context.client, &key, operation);
        if repeat.is_none() {
            let entry = Entry {
                key,
                operation,
                decree: context.decree.0,
                index: append.indexes.start,
                time: context.time.0,
                reply: None,
            };
            let keys = &mut self.transactions.keys;
            keys.add(context.client, entry, self.key_limits, self.version);
        }
        repeat
    }

    /// The answer to an append with this key and checksum. None if the key is unknown.
    pub(super) fn answer_for_key(
        &self,
        client: ClientId,
        key: &Key,
        operation: u128,
    ) -> Option<Vec<u8>> {
        let first = self.transactions.keys.get(client, key)?;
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

    /// Records the append if it is its producer's next one. Otherwise, returns the answer for a
    /// duplicate or a refusal.
    fn use_sequence(
        &mut self,
        context: &Context,
        head: &NamedAppend<'_>,
        append: &OrderedAppend<'_>,
    ) -> Option<Vec<u8>> {
        let is_full = self.is_quota_full(context.client);
        let producers = &mut self.transactions.producers;
        let receipt = Receipt {
            sequence: head.sequence,
            count: append.count(),
            checksum: append.checksum().to_le_bytes(),
            first: append.first(context),
            reply: None,
        };
        let objection = if self.registry.roster().is_read_only(context.client) {
            Some(ProducerAnswer::Refused(Refusal::Forbidden))
        } else {
            producers.objection(context.client, head, &receipt)
        };
        // Waiting for the missing operations would not help, so the quota also replaces a gap.
        let objection = match objection {
            None | Some(ProducerAnswer::Refused(Refusal::Gap { .. })) if is_full => {
                Some(ProducerAnswer::Refused(Refusal::Quota))
            }
            other => other,
        };
        let Some(objection) = objection else {
            producers.add(context.client, head, receipt);
            return None;
        };
        let mut answer = Vec::new();
        objection.write(self.reply_bytes_max, &mut answer);
        Some(answer)
    }
}
