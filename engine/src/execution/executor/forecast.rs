//! Predicts whether the tables will admit each call of a decree.
//!
//! The tables of sessions, keys and producers follow decided decrees only. The forecast tracks what
//! the tentative decrees will add to them. If in doubt, it rejects the decree, which then waits for
//! its decision.

use std::collections::{BTreeMap, BTreeSet};

use super::ordered_append::{Guard, OrderedAppend, OrderedCall, calls_of};
use super::senders::signed;
use super::{Duplicates, Executor};
use crate::execution::append_keys::{Key, NewKeys};
use crate::execution::producers::wire::{Generation, NamedAppend};
use crate::execution::state_machine::{Context, StateMachine};
use crate::message::batch::{Batch, RequestKind};
use crate::types::{ClientId, Decree, Seq, SessionId, Timestamp};

#[derive(Debug, Default)]
pub(super) struct Forecast {
    /// The highest seq of each session.
    highest: BTreeMap<SessionId, Seq>,
    /// The keys that the table does not have yet.
    keys: BTreeSet<(ClientId, Key)>,
    /// The agreed time of the first key.
    keys_since: Option<Timestamp>,
    /// The next sequence of each producer. No two names have the same generation.
    next: BTreeMap<Generation, u64>,
    /// Whether a rejected decree has left some of its calls in the forecast. The forecast is then
    /// unusable until the chain ends.
    is_invalid: bool,
}

impl Forecast {
    /// Forgets the key of an append that the tables now hold.
    pub fn on_decided(&mut self, client: ClientId, append: &OrderedAppend<'_>) {
        if let Guard::Key(key) = append.guard {
            self.keys.remove(&(client, key));
        }
    }
}

impl<S: StateMachine> Executor<S> {
    /// Whether each call of the decree after the chain will be executed. If so, the forecast
    /// includes them. `chain_bytes` is the length of the chain's bodies.
    pub(super) fn will_execute_all(
        &mut self,
        decree: Decree,
        time: Timestamp,
        batch: &Batch,
        chain_bytes: usize,
    ) -> bool {
        // No operation counts more than twice its length in a body.
        let counted_max = 2 * chain_bytes as u64;
        let will = !self.forecast.is_invalid
            && self.duplicates == Duplicates::Suppressed
            && self.sessions.expired(decree).is_none()
            && batch.bundles().any(|bundle| bundle.count > 0)
            && batch.bundles().all(|bundle| {
                self.sender_of(signed(bundle, self.version)).is_named_right
                    && bundle.may_run_at(time)
            })
            && calls_of(batch, self.version).all(|call| {
                let context = self.context(call.client, &call.request, decree, time);
                self.will_execute(&context, &call, counted_max)
            });
        self.forecast.is_invalid = !will;
        will
    }

    /// `counted_max` is the most that the chain adds to the usage of a client.
    fn will_execute(
        &mut self,
        context: &Context,
        call: &OrderedCall<'_>,
        counted_max: u64,
    ) -> bool {
        let Context {
            client,
            session,
            seq,
            ..
        } = *context;
        let before = self.forecast.highest.insert(session, seq);
        if before.is_some_and(|before| before >= seq) || self.sessions.settled(client, session, seq)
        {
            return false;
        }
        if call.is_commit(self.version) {
            // Learners execute it whatever the rights and the quota of its client are.
            return true;
        }
        if self.room_to_append(client) <= counted_max {
            return false;
        }
        let Some(append) = &call.append else {
            return call.request.kind == RequestKind::Operation
                && call.request.operation.len() <= self.operation_bytes_max(client);
        };
        if self.obvious_flaw(client, append).is_some() {
            return false;
        }
        match &append.guard {
            Guard::None => true,
            Guard::Key(key) => self.will_take_key(context, key),
            Guard::Name(head) => self.will_take_sequence(client, head, append.count()),
        }
    }

    fn will_take_key(&mut self, context: &Context, key: &Key) -> bool {
        let keys = &self.transactions.keys;
        let is_new = self.forecast.keys.insert((context.client, *key))
            && keys.get(context.client, key).is_none();
        let new = NewKeys {
            count: self.forecast.keys.len(),
            since: *self.forecast.keys_since.get_or_insert(context.time),
            until: context.time,
        };
        // If the key horizon moved, the table could refuse a later append of the chain.
        is_new
            && !self.may_be_late_copy(context, key)
            && !keys.may_move_horizon(context.client, new, self.key_limits, self.version)
    }

    fn will_take_sequence(&mut self, client: ClientId, head: &NamedAppend<'_>, count: u32) -> bool {
        let Some(decided) = self.transactions.producers.next(client, head) else {
            return false;
        };
        let next = self.forecast.next.entry(head.generation).or_insert(decided);
        let is_next = *next == head.sequence;
        *next += u64::from(count);
        is_next
    }
}
