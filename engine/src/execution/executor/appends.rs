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
use crate::execution::records::answer::{Details, Flaw};
use crate::execution::records::compression::operations_in;
use crate::execution::session::Fingerprint;
use crate::execution::state_machine::{Context, StateMachine};
use crate::message::batch::Request;
use crate::message::part::{AppendFate, AppendReply};
use crate::types::{ClientId, Decree};

impl<S: StateMachine> Executor<S> {
    /// Returns whether the append runs.
    pub(super) fn execute_append<'a>(
        &mut self,
        context: &Context,
        request: &Request<'a>,
        append: OrderedAppend<'a>,
        deferred: &mut Deferred<'a>,
    ) -> bool {
        let details = self.next_details();
        if !self.admit_append(context, request, &append) {
            append.skipped().for_each(|index| self.recent.skip(index));
            return false;
        }
        if self.machine.is_external() {
            deferred.add_append(context, append);
        } else {
            match &mut self.kept {
                None => self.run_append(context, &append),
                Some(kept) => {
                    kept.take(&mut self.reply);
                    self.forecast.on_decided(context.client, &append);
                }
            }
            let mut reply = std::mem::take(&mut self.reply);
            self.answer_append(context, &append, details, &reply);
            reply.clear();
            reply.shrink_to(self.reply_bytes_max);
            self.reply = reply;
        }
        true
    }

    /// Enters an append into the tables. Returns false for a duplicate or a refused append, after
    /// answering it.
    fn admit_append(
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
        if self.must_close(context, request, append) {
            // Clients of all releases take a closed session as proof that the append never runs.
            self.charge_members(context.client, append);
            self.close(context.client, request, context.decree);
            return false;
        }
        if !self.admit(context, request, Fingerprint::of(request.operation)) {
            return false;
        }
        let flaw = match self.kept {
            None => self.flaw(context.client, append),
            // The tentative execution has checked the content.
            Some(_) => None,
        };
        let objection = match &append.guard {
            guard if self.takes_no_appends(context.client) => Some(self.chain_refusal(guard)),
            Guard::None => flaw.map(Flaw::to_answer),
            Guard::Key(key) => self.use_key(context, *key, append, flaw),
            Guard::Name(head) => self.use_sequence(context, head, append, flaw),
        };
        match &objection {
            Some(answer) => {
                self.charge_objected(context.client, request, append, answer);
                self.answer_admitted(context, answer);
            }
            None => self.count_append(context, append),
        }
        objection.is_none()
    }

    /// Whether learners refuse an append by closing its session: at the quota, and for a flaw if the
    /// client may not know that refusal. A known key still gets its answer, and a named producer gets
    /// an explicit refusal.
    fn must_close(
        &self,
        context: &Context,
        request: &Request<'_>,
        append: &OrderedAppend<'_>,
    ) -> bool {
        let client = context.client;
        let is_refused = || {
            self.is_quota_full(client)
                || !append.takes_details() && self.obvious_flaw(client, append).is_some()
        };
        let may_close = match &append.guard {
            Guard::None => is_refused(),
            Guard::Key(key) => is_refused() && self.transactions.keys.get(client, key).is_none(),
            Guard::Name(_) => false,
        };
        may_close && self.is_new(client, request)
    }

    fn count_append(&mut self, context: &Context, append: &OrderedAppend<'_>) {
        let tally = &mut self.recent.tally;
        let before = tally.bytes;
        let members = append.members();
        tally.add(usize::from(append.has_head()) + members.len(), members);
        append.annex.iter().for_each(|annex| tally.add_annex(annex));
        (self.charges).add_counted(context.client, tally.bytes - before);
        self.operations += u64::from(append.count());
        if append.compressed().is_some() {
            self.offsets.on_compressed(context.decree);
        }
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

    /// Runs the operations of an append that has just passed its checks. Keeps only the last reply in `self.reply`, because all
    /// replies together could take gigabytes.
    pub(super) fn run_append(&mut self, context: &Context, append: &OrderedAppend<'_>) {
        self.caller = Some(context.client);
        let count = append.compressed().map_or(0, |it| it.count as usize);
        let decompressed = operations_in(&self.decompressed).take(count);
        for operation in append.members().iter().copied().chain(decompressed) {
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
        details: Option<Details>,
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
        append.write_answer(context, details, reply, &mut answer);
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

    /// Returns the answer for a key that was used before, or for a flaw. Otherwise, records the key
    /// with this position.
    fn use_key(
        &mut self,
        context: &Context,
        key: Key,
        append: &OrderedAppend<'_>,
        flaw: Option<Flaw>,
    ) -> Option<Vec<u8>> {
        let operation = append.checksum();
        let repeat = self.answer_for_key(context.client, &key, operation, append.takes_details());
        let objection = repeat.or_else(|| flaw.map(Flaw::to_answer));
        if objection.is_none() {
            let mut entry = Entry {
                key,
                operation,
                decree: context.decree.0,
                index: append.indexes.start,
                time: context.time.0,
                reply: None,
                offset_end: None,
            };
            entry.set_offset(self.next_details().and_then(|it| it.offset));
            let keys = &mut self.transactions.keys;
            keys.add(context.client, entry, self.key_limits, self.version);
        }
        objection
    }

    /// The answer to an append with this key and checksum. None if the key is unknown.
    pub(super) fn answer_for_key(
        &self,
        client: ClientId,
        key: &Key,
        operation: u128,
        takes_details: bool,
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
        Some(
            match self.details(first.offset()).filter(|_| takes_details) {
                Some(details) => details.answer(reply, self.reply_bytes_max),
                None => reply.to_bytes(self.reply_bytes_max),
            },
        )
    }

    /// Records the append if it is its producer's next one. Otherwise, returns the answer for a
    /// duplicate or a refusal.
    fn use_sequence(
        &mut self,
        context: &Context,
        head: &NamedAppend<'_>,
        append: &OrderedAppend<'_>,
        flaw: Option<Flaw>,
    ) -> Option<Vec<u8>> {
        let client = context.client;
        let receipt = Receipt {
            sequence: head.sequence,
            count: append.count(),
            checksum: append.checksum().to_le_bytes(),
            first: append.first(context),
            reply: None,
            offset: self.next_details().and_then(|it| it.offset),
            time: None,
        };
        let producers = &self.transactions.producers;
        let objection = if self.registry.roster().is_read_only(client) {
            Some(ProducerAnswer::Refused(Refusal::Forbidden))
        } else {
            producers.objection(client, head, &receipt)
        };
        // Waiting for the missing operations would not help, so these refusals also replace a gap.
        let refusal = match self.is_quota_full(client) {
            true => Some(Refusal::Quota),
            false => flaw.map(Refusal::Flawed),
        };
        let objection = match objection {
            None | Some(ProducerAnswer::Refused(Refusal::Gap { .. })) if refusal.is_some() => {
                refusal.map(ProducerAnswer::Refused)
            }
            other => other,
        };
        let Some(objection) = objection else {
            let mark = append.annex.map_or(&[][..], |annex| annex.mark);
            (self.transactions.producers).add(client, head, receipt, mark, context.time);
            return None;
        };
        let mut answer = Vec::new();
        let first = producers.receipt(client, head);
        let details = self.details(first.and_then(|it| it.offset));
        let details = append.timed(details, first.and_then(|it| it.time));
        objection.write_with(details, self.reply_bytes_max, &mut answer);
        Some(answer)
    }
}
