//! Chooses the calls that a sweep retries early. `hurry.rs` says when, and how many.

use super::ClientCore;
use crate::client::hurry::Amount;
use crate::message::batch::RequestKind;
use crate::types::{Time, earlier};

/// A client in a hurry walks over its calls at most this often in each `retry`.
const WALKS_MAX: u32 = 16;

impl ClientCore {
    /// Makes the oldest calls due, so none passes an earlier one of its session. Returns when to look again.
    pub(super) fn hurry_calls(&mut self, now: Time) -> Option<Time> {
        let (mut due, mut hurried, mut next) = (Vec::new(), Amount::default(), None);
        for (index, session) in self.sessions.iter_mut().enumerate() {
            for place in session.in_order(session.active) {
                let call = &mut session.calls[place];
                match call.hurried_at.map(|at| self.hurry.late_at(at)) {
                    Some(late_at) if late_at <= now => {
                        call.hurried_at = None;
                        self.hurry.on_late(now);
                    }
                    Some(late_at) => {
                        hurried.add(call.bytes().len());
                        next = earlier(next, Some(late_at));
                    }
                    None if call.sent <= 1 => {
                        let at = self.hurry.due(call.begun, now);
                        next = earlier(next, Some(at));
                        due.extend((at <= now).then_some((call.begun, call.seq, index, place)));
                    }
                    None => {}
                }
            }
        }
        due.sort_unstable();
        for (begun, _, index, place) in due {
            if !self.hurry.takes(begun, hurried, now) {
                break;
            }
            let call = &mut self.sessions[index].calls[place];
            (call.hurried_at, call.due) = (Some(now), now);
            hurried.add(call.bytes().len());
            if call.sent == 0 && call.kind == RequestKind::Admin {
                // The next batch of a producer would pass this one at the leader, and be refused.
                self.pacer.hold_until(now + self.tuning.retry / 2);
            }
        }
        next.map(|next| next.max(now + self.tuning.retry / WALKS_MAX))
    }
}
