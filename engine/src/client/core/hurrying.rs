//! Chooses the calls that a sweep retries early. `hurry.rs` says when, and how many.

use super::ClientCore;
use crate::client::hurry::{Amount, Hurry};
use crate::client::session::Call;
use crate::message::batch::RequestKind;
use crate::protocol::regency_change::waiting_requests::TRACKED_MAX;
use crate::types::Time;

/// A client in a hurry walks over its calls at most this often in each `retry`.
const WALKS_MAX: u32 = 16;
/// The client lengthens the pause between walks by one step for this many open calls.
const CALLS_PER_WALK: usize = 1024;

impl ClientCore {
    /// Makes the oldest calls due, so they keep their order within a session.
    pub(super) fn hurry_calls(&mut self, now: Time) {
        let (mut due, mut hurried) = (Vec::new(), Amount::default());
        let mut is_late = false;
        for (index, session) in self.sessions.iter_mut().enumerate() {
            for place in session.in_order(session.active) {
                let call = &mut session.calls[place];
                let has_come = next_step(call, &self.hurry, now).is_some_and(|at| at <= now);
                match (call.hurried_at, has_come) {
                    (Some(_), true) => {
                        // The pause takes care of one whose retry has not left.
                        call.hurried_at.take_if(|_| call.sent > 1);
                        is_late = true;
                    }
                    (Some(_), false) => hurried.add(call.bytes().len()),
                    (None, true) => due.push((call.begun, call.seq, index, place)),
                    (None, false) => {}
                }
            }
        }
        if is_late {
            self.pause_hurry(now);
        }
        if due.len() > TRACKED_MAX {
            due.select_nth_unstable(TRACKED_MAX);
            due.truncate(TRACKED_MAX);
        }
        due.sort_unstable();
        for (begun, _, index, place) in due {
            if !self.hurry.takes(begun, hurried, now) {
                break;
            }
            let call = &mut self.sessions[index].calls[place];
            call.hurried_at = Some(now);
            call.due = call.due.min(now);
            hurried.add(call.bytes().len());
            if call.sent == 0 && call.kind == RequestKind::Admin {
                // The next batch of a producer would pass this one at the leader, and be refused.
                self.pacer.hold_until(now + self.tuning.retry / 2);
            }
        }
    }

    /// Begins a pause. Hurried calls whose retries have not left get their ordinary time-outs back.
    pub(super) fn pause_hurry(&mut self, now: Time) {
        self.hurry.on_late(now);
        let timeout = self.retry_time.wait();
        for session in &mut self.sessions {
            for place in session.in_order(session.active) {
                let call = &mut session.calls[place];
                if call.sent <= 1 && call.hurried_at.take().is_some() && !call.is_void {
                    call.due = call.due.max(call.since + timeout);
                }
            }
        }
    }

    /// When [`hurry_calls`](Self::hurry_calls) has work again.
    pub(super) fn hurries_at(&self, now: Time) -> Option<Time> {
        let calls = self.sessions.iter().flat_map(|session| {
            session
                .in_order(session.active)
                .map(|place| &session.calls[place])
        });
        let next = calls
            .filter_map(|call| next_step(call, &self.hurry, now))
            .min()?;
        let walks = u32::try_from(1 + self.unresolved / CALLS_PER_WALK).unwrap_or(u32::MAX);
        Some(next.max(now + (self.tuning.retry / WALKS_MAX).saturating_mul(walks)))
    }
}

/// When to hurry a call, or when a hurried one is late. A call near its deadline is left alone, so that an
/// unsent one still ends without doubt.
fn next_step(call: &Call, hurry: &Hurry, now: Time) -> Option<Time> {
    match call.hurried_at {
        Some(at) => Some(hurry.late_at(at)),
        None if call.sent > 1 || hurry.late_at(hurry.late_at(now)) > call.deadline => None,
        // It has waited for room, and a second copy right behind the first one would only fill the links.
        None if call.since >= hurry.slow_at(call.begun) => Some(hurry.due(call.since, now)),
        None => Some(hurry.due(call.begun, now)),
    }
}
