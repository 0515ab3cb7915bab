//! The calls of a simulated client: which session makes which call, and what follows from its end.

use std::time::Duration;

use twostep_engine::client::{SessionHandle, call_history};
use twostep_engine::types::{Decree, Time};

use super::collector::End;
use super::recording::Intent;
use super::{Call, ClientAction, OpenSession, SimClient};
use crate::checkers::history::Counter;
use crate::workload::{self, SHARED_COUNTER, VALUE_BYTES_MAX};

impl SimClient {
    /// Closes the sessions that are spent or that the learners dropped, so that others take their place.
    pub(super) fn close_lapsed(&mut self) {
        // A change takes room in its session, too.
        let idle = self.changes.is_empty();
        let (core, fx) = (&mut self.core, &mut self.fx);
        self.sessions.retain(|handle, session| {
            let lapsed = idle
                && session.id.is_some()
                && session.in_flight == 0
                && (session.is_spent || core.room(*handle) == 0);
            if lapsed {
                core.close_session(*handle, fx);
                self.store.unsettled.append(&mut session.appends);
            }
            !lapsed
        });
    }

    pub(super) fn own_counter(&self, session: usize) -> Counter {
        let counter = 1 + self.place * self.load.sessions + session;
        Counter::try_from(counter).expect("few sessions")
    }

    pub(super) fn can_call(&self, handle: SessionHandle, session: &OpenSession) -> bool {
        let waits = session.newest.is_some() && !session.appends.is_empty();
        session.id.is_some()
            && !session.is_spent
            && !waits
            && session.in_flight < self.load.pipeline
            && self.core.room(handle) > 0
    }

    pub(super) fn call(&mut self, handle: SessionHandle, now: Time) {
        if self.reader.chance(self.load.read_per_mille) {
            self.read(handle, now);
        }
        if !self.is_byzantine() && self.call_store(handle, now) {
            return;
        }
        let session = self
            .sessions
            .get_mut(&handle)
            .expect("a session of this client");
        let put = self.random.chance(self.load.put_per_mille);
        let counter = if self.random.chance(200) {
            SHARED_COUNTER
        } else {
            session.counter
        };
        let operation = if put {
            workload::put(session.counter, self.random.count(0, VALUE_BYTES_MAX))
        } else {
            workload::increment(counter)
        };
        self.token += 1;
        let called = self.core.call(handle, &operation, self.token, now);
        let seq = called.expect("there is room");
        session.on_call(self.token);
        let call = Call {
            intent: Intent::Operation(operation.clone()),
            is_store: false,
            counter: (!put).then_some(counter),
            called: now,
            session: session.id.expect("only open sessions take calls"),
            seq,
            operation,
        };
        self.on_called(call);
    }

    pub(super) fn record(&mut self, is_store: bool, call: call_history::Call) {
        if is_store {
            self.store.record(call);
        } else {
            self.history.push(call);
        }
    }

    /// The call with the newest token has begun.
    pub(super) fn on_called(&mut self, call: Call) {
        self.asked = self.asked.saturating_sub(1);
        self.record_begin(self.token, &call);
        self.calls.insert(self.token, call);
        if let Some(visit) = &mut self.visit {
            visit.calls_left = visit.calls_left.saturating_sub(1);
        }
    }

    pub(super) fn handle_ends(&mut self, now: Time) {
        if let Some(producing) = &mut self.producing {
            for (token, outcome) in self.fx.produced.drain(..) {
                producing.on_outcome(token, &outcome, now);
            }
            self.fx.actions.append(&mut producing.records.actions);
        }
        self.end_bulk_calls(now);
        for (token, answer) in std::mem::take(&mut self.fx.answers) {
            if self.last_reads.is_empty() {
                self.handle_answer(token, answer, now);
            } else {
                self.on_last_answer(token, answer, now);
            }
        }
        for (session, end) in std::mem::take(&mut self.fx.ends) {
            if let End::Call { token, end } = &end {
                self.note_end(session, *token, end);
                if self.scheduled.on_end(*token, end) {
                    self.end_commit(session);
                    continue;
                }
            }
            match end {
                End::Open(Some(id)) => {
                    let session = self.sessions.get_mut(&session);
                    let session = session.expect("a session of this client");
                    session.id = Some(id);
                    self.scheduled.wake();
                    session.appends = std::mem::take(&mut self.store.unsettled);
                    self.first_sessions
                        .insert(id, *self.first_session.get_or_insert(id));
                }
                End::Open(None) => {
                    self.sessions.remove(&session);
                    self.count_timeout();
                }
                End::Call { token, end }
                    if self.retention.open.is_some_and(|it| it.token == token) =>
                {
                    self.end_retention_call(session, end);
                }
                End::Call { token, end } if self.changes.contains(&token) => {
                    self.end_change(token, &end);
                }
                End::Call { token, end } => {
                    let call = self.finish(session, token, &end, now);
                    if let call_history::End::Committed { decree, reply } = &end {
                        self.committed(&call, *decree, reply.as_deref());
                    }
                    self.on_ended(token, call, end, now);
                }
            }
        }
    }

    /// The core has ended a call, or a request of an admin.
    fn note_end(&mut self, handle: SessionHandle, token: u64, end: &call_history::End) {
        let has_failed = !matches!(end, call_history::End::Committed { .. });
        let appends = self.load.mix.store_per_mille > 0 && !self.is_byzantine() || self.has_quota;
        if let Some(session) = self.sessions.get_mut(&handle) {
            session.newest.take_if(|newest| *newest == token);
            session.is_spent |= has_failed && appends;
        }
        if has_failed {
            self.count_timeout();
        }
        if *end == call_history::End::Unknown {
            self.reached.note("call answered as unknown");
        }
    }

    /// A call has returned, or its process has died.
    pub(super) fn on_ended(&mut self, token: u64, call: Call, end: call_history::End, now: Time) {
        self.record_end(token, &call, &end, now);
        let answered = (end != call_history::End::Unknown).then_some(now.0);
        if let Intent::Append(append, _) = call.intent.clone() {
            let is_open = answered.is_none() && append.key().is_some();
            self.reached
                .note_times("keyed append to repeat after unknown", is_open.into());
            self.store.record_append(append, call.ended(answered, end));
        } else {
            self.record(call.is_store, call.ended(answered, end));
        }
    }

    fn committed(&mut self, call: &Call, decree: Decree, reply: Option<&[u8]>) {
        let called = call.called;
        let actions = &mut self.fx.actions;
        actions.push(ClientAction::Committed { decree, called });
        let Some(counter) = call.counter else { return };
        actions.push(match reply.and_then(workload::number) {
            Some(value) => ClientAction::Incremented {
                decree,
                counter,
                value,
            },
            None => {
                let what = format!("the reply for counter {counter} was {reply:?}");
                ClientAction::WrongReply(what)
            }
        });
    }

    fn finish(
        &mut self,
        session: SessionHandle,
        token: u64,
        end: &call_history::End,
        now: Time,
    ) -> Call {
        let rest = Duration::from_nanos(self.random.below(self.load.rest_max_ns + 1));
        if let Some(session) = self.sessions.get_mut(&session) {
            session.in_flight -= 1;
            session.parts.on_end(token, end);
            session.rests_until = now + rest;
        }
        let call = self.calls.remove(&token);
        call.expect("a call ends once, and only if it was made")
    }
}
