//! Retransmits calls without an answer at growing intervals, and ends them at their deadline
//! (protocol.md sections 5.1, 5.2).
//!
//! One walk over all unresolved calls finds those that are due, and the time of the next walk.
//! While all answers come in time and no call waits for room on the links, there is no walk.

use super::{CallPlace, ClientCore};
use crate::client::session::{Call, Session, State};
use crate::client::{CallOutcome, ClientEffects, OpenError, Rejection};
use crate::message::batch::{RequestKind, request_bytes};
use crate::types::{SessionId, Time, earlier};

/// A leader that answers other calls delays a retry by at most this many time-outs, because it may
/// lie. One that answers none for as many time-outs does not hold back calls that were never sent.
pub(super) const TIMEOUTS_MAX: u32 = 4;

impl ClientCore {
    /// Ends the calls past their deadline, and retransmits those that are due.
    pub(super) fn sweep(&mut self, now: Time, fx: &mut dyn ClientEffects) {
        let targets = self.linked(self.contacts);
        let confirmed = self.receipts.confirmed_by(targets);
        // The time up to which some retry needs receipts, and the bytes of those that leave.
        let mut awaited = None;
        let mut retried = 0;
        let serves = self.first_hop().is_some()
            && !self.pacer.window.is_empty()
            && self.retry_time.timeouts() < TIMEOUTS_MAX;
        self.sweep_at = None;
        if !targets.is_empty() {
            self.hurry_calls(now);
        }
        // Calls that were never sent have to fit on the links, as in a flush.
        let (room, mut fresh) = (self.pacer.window.room(now), 0);
        let (start, mut next) = (self.first_swept, self.first_swept);
        for index in (start..self.sessions.len()).chain(0..start) {
            let session = u32::try_from(index).expect("below sessions_max");
            for place in self.sessions[index].in_order(self.sessions[index].active) {
                self.note_arrival(CallPlace { session, place }, now);
                let call = &self.sessions[index].calls[place];
                let end = self.end_of(call);
                if end <= now {
                    self.give_up(CallPlace { session, place }, false, fx);
                    continue;
                }
                let due = self.due(call, serves, now);
                if due > now {
                    self.sweep_at = earlier(self.sweep_at, Some(due.min(end)));
                    continue;
                }
                if let Some(time) = self.lacks_receipts(call, confirmed, now) {
                    awaited = awaited.max(Some(time));
                    let until = Some(self.first_copy_awaited_until(call)).filter(|at| *at > now);
                    self.sweep_at = earlier(self.sweep_at, earlier(until, Some(end)));
                    continue;
                }
                let len = request_bytes(call.bytes().len());
                let fits = room.is_some_and(|room| fresh == 0 || fresh + len <= room);
                let Session { calls, unsent, .. } = &mut self.sessions[index];
                let call = &mut calls[place];
                if targets.is_empty() {
                    call.due = now + self.tuning.retry;
                } else if call.sent == 0 && !fits && call.hurried_at.is_none() {
                    // The next answer makes room.
                    self.is_window_blocked = true;
                    self.first_swept = next;
                    self.sweep_at = earlier(self.sweep_at, Some(end));
                    continue;
                } else {
                    if call.sent == 1 && !call.looked_up {
                        if call.hurried_at.is_none() {
                            self.retry_time.timed_out(call.since, now);
                        }
                        if call.bundle >= self.forwarder.1 {
                            self.forwarder = (self.forwarder.0 + 1, self.next_bundle);
                        }
                    }
                    // A hurried call joins a queue that the time-out has not measured.
                    let is_hurried = call.hurried_at.is_some() && call.sent <= 1;
                    let copies = call.sent + 2 * u32::from(is_hurried);
                    retried += len;
                    call.due = now + self.retry_time.wait_after(copies);
                    *unsent &= !(1 << place);
                    let first = call.sent == 0;
                    self.sessions[index].count_copy(place, self.newest.get());
                    if first {
                        let call = &mut self.sessions[index].calls[place];
                        // Several nodes get it, so its answer will say nothing about the leader.
                        (call.sent, call.bundle, call.since) = (2, self.next_bundle, now);
                        self.fresh_bytes = self.fresh_bytes.saturating_sub(len);
                        (fresh, next) = (fresh + len, index + 1);
                    }
                    let proof = self.sender.proof(RequestKind::Open);
                    let request = self.sessions[index].request(place);
                    self.counters.retries += self.sender.add(&request, proof, true, targets, fx);
                    if let State::Open(id) = self.sessions[index].state
                        && self.claims.sessions.last() != Some(&id)
                    {
                        self.claims.sessions.push(id);
                    }
                }
                let call = &self.sessions[index].calls[place];
                self.sweep_at = earlier(self.sweep_at, Some(call.due.min(call.deadline)));
            }
        }
        if !targets.is_empty() {
            self.sweep_at = earlier(self.sweep_at, self.hurries_at(now));
        }
        if fresh > 0 {
            self.on_bundle_sent(fresh, self.is_window_blocked, now);
        }
        self.counters.retries += self.sender.send_all(true, targets, fx);
        let floods = retried > 0 && self.receipts.on_retried(retried, now);
        if floods || awaited.is_some_and(|it| self.receipts.asks_at(it) <= now) {
            self.ask_for_receipts(targets, now, fx);
        }
        self.awaits_receipts = awaited.is_some();
        self.sweep_at = earlier(self.sweep_at, awaited.map(|it| self.receipts.asks_at(it)));
    }

    /// When a call ends without an answer. One that was never sent ends while it is sure to have had no
    /// effect: as soon as its answer would come too late.
    fn end_of(&self, call: &Call) -> Time {
        let needed = self.retry_time.expected().min(self.tuning.deadline / 2);
        match call.sent {
            0 => call.begun + call.deadline.since(call.begun).saturating_sub(needed),
            _ => call.deadline,
        }
    }

    /// When to retransmit a call: at its time-out, or later if the leader seems to serve. `serves`:
    /// whether the leader has calls to answer, and does not ignore them.
    fn due(&self, call: &Call, serves: bool, now: Time) -> Time {
        if call.hurried_at.is_some() && call.sent <= 1 {
            return call.due;
        }
        let retry = self.tuning.retry;
        // The client obeys a busy leader for at most one time-out, because the leader may lie.
        let due = call.due.max(self.pacer.held_until().min(call.due + retry));
        let due = match call.arrived_at {
            Some(at) => {
                due.max((at + self.retry_time.wait()).min(self.first_copy_awaited_until(call)))
            }
            None => due,
        };
        if call.sent == 0 && serves {
            // The calls in flight show whether the leader serves.
            return due.max(now + retry);
        }
        if call.sent == 1
            && !call.looked_up
            && call.bundle >= self.ended_bundle
            && let Some(answered_at) = self.answered_at
        {
            // Answers come, and its own is next.
            let wait = self.retry_time.wait();
            return due.max((answered_at + wait).min(call.due + wait * TIMEOUTS_MAX));
        }
        due
    }

    /// The calls that wait for room get no later deadline than this.
    pub(crate) fn bound_waiting(&mut self, deadline: Time) {
        for session in &mut self.sessions {
            for place in session.in_order(session.unsent) {
                let call = &mut session.calls[place];
                call.deadline = call.deadline.min(deadline);
                self.sweep_at = Some(Time(0));
            }
        }
    }

    /// The next flush ends all calls as at their deadlines, and sends none of them.
    pub(in crate::client) fn expire_calls(&mut self) {
        for session in &mut self.sessions {
            for place in session.in_order(session.active) {
                let call = &mut session.calls[place];
                call.deadline = call.begun;
                self.sweep_at = Some(Time(0));
            }
        }
    }

    /// Makes all sent calls due.
    pub(super) fn retransmit_all(&mut self, now: Time) {
        self.retransmit_where(now, |_| true);
    }

    pub(super) fn retransmit_where(&mut self, now: Time, is_meant: fn(&Call) -> bool) {
        self.answered_at = None;
        for session in &mut self.sessions {
            for place in session.in_order(session.active & !session.unsent) {
                if is_meant(&session.calls[place]) {
                    let call = &mut session.calls[place];
                    // A later time would need new receipts, so a liar could hold the retry back for ever.
                    call.due = call.due.min(now);
                    call.is_void = true;
                }
            }
        }
        if self.unresolved > 0 {
            self.sweep_at = Some(now);
        }
    }

    /// Ends a call without an answer, at its deadline or because its session closes.
    pub(super) fn give_up(&mut self, at: CallPlace, closing: bool, fx: &mut dyn ClientEffects) {
        let session = &self.sessions[at.session as usize];
        let handle = session.handle(at.session);
        let call = &session.calls[at.place];
        let (token, seq, sent) = (call.token, call.seq, call.sent > 0);
        if !sent {
            let len = request_bytes(call.bytes().len());
            self.fresh_bytes = self.fresh_bytes.saturating_sub(len);
        }
        match session.state {
            State::Opening(_) => {
                let why = if sent {
                    OpenError::Unknown
                } else {
                    OpenError::Busy
                };
                self.end_open(at, why, fx);
                return;
            }
            State::Open(session) | State::Lapsed(session) if sent => {
                fx.done(handle, token, CallOutcome::Unknown { session, seq });
            }
            _ if closing => fx.done(handle, token, CallOutcome::Rejected(Rejection::NeverSent)),
            _ => {
                let retry_after = self.tuning.retry;
                fx.done(handle, token, CallOutcome::Busy { retry_after });
                self.resolve(at, false);
                self.sessions[at.session as usize].give_back(at.place);
                return;
            }
        }
        self.resolve(at, false);
    }

    pub(super) fn end_open(&mut self, at: CallPlace, why: OpenError, fx: &mut dyn ClientEffects) {
        let session = &self.sessions[at.session as usize];
        let handle = session.handle(at.session);
        let token = session.calls[at.place].token;
        self.resolve(at, false);
        self.release(at.session);
        fx.opened(handle, token, Err(why));
    }

    /// `freed`: whether a bundle left the links. Then the calls that wait for room can be sent.
    pub(super) fn make_room(&mut self, freed: bool) {
        if freed {
            self.room_at = Some(Time(0));
            if std::mem::take(&mut self.is_window_blocked) {
                self.sweep_at = Some(Time(0));
            }
        }
    }

    pub(super) fn resolve(&mut self, at: CallPlace, committed: bool) {
        let session = &mut self.sessions[at.session as usize];
        let bundle = session.calls[at.place].bundle;
        self.ended_bundle = self.ended_bundle.max(bundle);
        session.resolve(at.place, committed);
        let freed = self.pacer.window.forget(bundle);
        self.make_room(freed);
        self.unresolved -= 1;
        if self.unresolved == 0 {
            self.sweep_at = None;
        }
    }

    /// Closes a session and voids its handles.
    pub(super) fn release(&mut self, index: u32) {
        let session = &mut self.sessions[index as usize];
        match session.state {
            State::Opening(nonce) => self.by_nonce.remove(&nonce),
            State::Open(id) | State::Lapsed(id) => self.by_id.remove(&id),
            State::Closed => unreachable!("a slot is released once"),
        };
        session.state = State::Closed;
        session.generation = session.generation.wrapping_add(1);
        self.last = (SessionId::NONE, 0);
        self.free.push(index);
    }
}
