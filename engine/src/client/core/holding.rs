//! Holds a retry back while an earlier copy may still wait on the links. `receipts.rs` knows what has arrived.

use super::retries::TIMEOUTS_MAX;
use super::{CallPlace, ClientCore};
use crate::client::ClientEffects;
use crate::client::receipts::LARGE_BYTES;
use crate::client::session::Call;
use crate::message::Message;
use crate::types::{NodeId, NodeSet, Time};

impl ClientCore {
    /// The time up to which the retry of a due call still needs receipts. `confirmed`: how far all but f
    /// nodes have given them, so no liar can make it wait for that.
    pub(super) fn lacks_receipts(
        &self,
        call: &Call,
        confirmed: Option<Time>,
        now: Time,
    ) -> Option<Time> {
        let is_look_up = call.looked_up && call.sent == 1;
        // Look-ups wait for nothing, so they could renew the wait of other calls for ever.
        if is_look_up || now.since(call.due) >= self.receipts.patience {
            return None;
        }
        if now < self.first_copy_awaited_until(call) && call.arrived_at.is_none() {
            return Some(call.due);
        }
        // A call that was never sent has no copy on the links, and no reply.
        let sent = (call.sent > 0).then(|| (call.bytes().len(), call.due));
        let needed = self.receipts.needed_for(sent, now);
        needed.filter(|needed| confirmed.is_some_and(|confirmed| confirmed < *needed))
    }

    /// Until when the node that got the only copy of a large call may put off its retry.
    pub(super) fn first_copy_awaited_until(&self, call: &Call) -> Time {
        let waits = call.sent == 1
            && call.bytes().len() >= LARGE_BYTES
            && call.hurried_at.is_none()
            && !call.is_void
            && !call.looked_up
            && self
                .first_hop()
                .is_some_and(|node| self.receipts.gives(node));
        match waits {
            true => call.due + self.retry_time.wait() * TIMEOUTS_MAX,
            false => Time(0),
        }
    }

    /// Notes when the first copy of a large call is known to have arrived. Its time-out begins again then.
    pub(super) fn note_arrival(&mut self, at: CallPlace, now: Time) {
        let call = &self.sessions[at.session as usize].calls[at.place];
        if call.arrived_at.is_none()
            && now < self.first_copy_awaited_until(call)
            && self
                .first_hop()
                .is_some_and(|node| self.receipts.has_passed(node, call.since))
        {
            self.sessions[at.session as usize].calls[at.place].arrived_at = Some(now);
        }
    }

    pub(super) fn ask_for_receipts(
        &mut self,
        nodes: NodeSet,
        now: Time,
        fx: &mut dyn ClientEffects,
    ) {
        let nodes = self.receipts.givers(nodes);
        if !nodes.is_empty() {
            let number = self.reads.next_number();
            self.receipts.on_asked(number, now);
            fx.send(nodes, &Message::AskFrontier { number });
        }
    }

    pub(super) fn on_receipt(&mut self, from: NodeId, number: u64, now: Time) {
        let Some(asked_at) = self.receipts.on_answer(from, number) else {
            return;
        };
        if self.awaits_receipts {
            self.sweep_at = Some(now);
        }
        if self.receipts.shows_queue(from, asked_at, now) {
            // Its own links are full, so early retries would make its calls slower.
            self.pause_hurry(now);
        }
    }
}
