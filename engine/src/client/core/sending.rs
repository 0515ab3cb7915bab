//! Sends new calls to the leader, as far as the links have room.

use super::ClientCore;
use crate::client::ClientEffects;
use crate::message::batch::request_bytes;
use crate::types::{NodeSet, Time};

impl ClientCore {
    /// Closes sessions. If calls are due, also sends bundles of them while there is room on the way
    /// to the leader.
    pub(super) fn send_new(&mut self, due: bool, now: Time, fx: &mut dyn ClientEffects) {
        if self.granted_until <= now {
            self.in_flight.limit(None);
        }
        let leader = NodeSet::one(self.leader());
        for request in self.closing.drain(..) {
            let proof = self.sender.proof(request.kind);
            let sent = self.sender.add(&(request, false), proof, false, leader, fx);
            self.counters.bundles += sent;
        }
        while due
            && !self.fresh.is_empty()
            && let Some(room) = self.in_flight.room(now)
        {
            let bytes = self.fill_bundle(room, leader, now, fx);
            if bytes == 0 {
                // The calls of the listed sessions have ended, or all nodes got them as retries.
                break;
            }
            let (number, busy) = (self.bundling.filling(), !self.fresh.is_empty());
            self.in_flight.on_sent(number, bytes, busy, now);
            self.counters.bundles += self.sender.send_all(false, leader, fx);
            self.bundling.sent(now);
        }
        self.counters.bundles += self.sender.send_all(false, leader, fx);
        self.blocked = due && !self.fresh.is_empty();
        self.room_at = self.in_flight.room_at(now).filter(|_| self.blocked);
    }

    /// Puts new calls into the next bundle, up to `room` bytes but at least one. Returns their bytes.
    fn fill_bundle(
        &mut self,
        room: usize,
        leader: NodeSet,
        now: Time,
        fx: &mut dyn ClientEffects,
    ) -> usize {
        let due = now + self.retry_time.wait();
        let mut bytes = 0;
        while let Some(index) = self.fresh.front() {
            let session = &mut self.sessions[*index as usize];
            let before = bytes;
            for place in session.in_order(session.unsent) {
                let len = request_bytes(session.calls[place].operation.len());
                if bytes > 0 && bytes + len > room {
                    // Sessions take turns, or one that always has calls would keep all room.
                    self.fresh.rotate_left(usize::from(bytes > before));
                    return bytes;
                }
                bytes += len;
                session.unsent &= !(1 << place);
                session.count_copy(place, self.newest.get());
                let request = session.request(place);
                let proof = self.sender.proof(request.0.kind);
                self.counters.bundles += self.sender.add(&request, proof, false, leader, fx);
                let call = &mut session.calls[place];
                (call.bundle, call.since) = (self.bundling.filling(), now);
                call.due = if call.is_hurried { call.due } else { due };
            }
            session.listed = false;
            self.fresh.pop_front();
        }
        bytes
    }
}
