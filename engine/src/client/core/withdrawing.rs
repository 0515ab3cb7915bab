//! Withdraws the operations in flight once the quota is full (protocol.md section 18).
//!
//! Learners would refuse each of them, but a leader orders refused requests only slowly. A request
//! to close the session under the number of such a call is tiny, and gets the reply that the call
//! would get: `SessionLapsed` only if no copy of the call has run or ever will.

use twostep_protocol::__private::Rule;

use super::ClientCore;
use crate::client::session::{Call, State};
use crate::execution::producers::wire::ProducerRequest;
use crate::message::batch::{Request, RequestKind};
use crate::types::Time;

impl ClientCore {
    /// Whether clients of the present epoch can have a quota.
    pub(in crate::client) fn has_quotas(&self) -> bool {
        Rule::Quotas.holds_in(self.sender.configuration.version())
    }

    /// Closes each session with a call that appends. The calls that were never sent end as `Busy`,
    /// and the others wait for their replies.
    pub(in crate::client) fn withdraw_appends(&mut self, now: Time) {
        // An earlier request to close may be lost. Requests that still wait here bound the queue.
        let repeats = self.closing.is_empty() && self.withdrawn_at + self.tuning.retry <= now;
        for session in &mut self.sessions {
            let id = match session.state {
                State::Open(id) => id,
                State::Lapsed(id) if repeats => id,
                _ => continue,
            };
            let mut active = session.in_order(session.active);
            if !active.any(|place| appends(&session.calls[place])) {
                continue;
            }
            let queued = self.closing.len();
            for place in session.in_order(session.active) {
                let call = &mut session.calls[place];
                if call.sent == 0 {
                    call.deadline = call.begun;
                    self.sweep_at = Some(now);
                } else {
                    self.closing.push(Request {
                        kind: RequestKind::Close,
                        session: id,
                        seq: call.seq,
                        operation: &[],
                    });
                }
            }
            if self.closing.len() > queued {
                session.state = State::Lapsed(id);
                self.withdrawn_at = now;
            }
        }
    }
}

fn appends(call: &Call) -> bool {
    match call.kind {
        RequestKind::Operation | RequestKind::Part => true,
        RequestKind::Admin => matches!(
            ProducerRequest::take(&mut call.bytes()),
            Some(ProducerRequest::Append { .. })
        ),
        RequestKind::Open | RequestKind::Close | RequestKind::Query => false,
    }
}
