//! Sends new calls to the leader, as far as the links have room.

use std::sync::Arc;
use std::time::Duration;

use twostep_protocol::__private::Room;

use super::ClientCore;
use super::retries::TIMEOUTS_MAX;
use crate::client::lent_bundles::LentBundles;
use crate::client::session::Session;
use crate::client::{CallRefused, ClientEffects, SessionHandle};
use crate::execution::append_batch::ANNEX_ROOM_BYTES;
use crate::message::batch::{RequestKind, request_bytes};
use crate::types::{NodeId, NodeSet, Time};

const ASK_AGAIN_AFTER: Duration = Duration::from_millis(2);

impl ClientCore {
    /// Who gets new bundles: the leader, or without a link to it a proposer that forwards them.
    pub(super) fn first_hop(&self) -> Option<NodeId> {
        let leader = self.leader();
        if self.links.contains(leader) {
            return Some(leader);
        }
        let others = self.linked(self.proposers);
        // With too few links no answer could come, and an unsent call still ends without doubt.
        let place = self.reachable().then(|| self.forwarder.0 % others.len())?;
        others.iter().nth(place)
    }

    /// Lists a session for the next flush.
    pub(super) fn list(&mut self, index: u32) {
        self.room_at = Some(Time(0));
        let session = &mut self.sessions[index as usize];
        if !session.listed {
            session.listed = true;
            let next = session.in_order(session.unsent).next();
            let bytes = next.map_or(0, |place| session.calls[place].bytes().len());
            self.fresh.push(index, bytes);
        }
    }

    /// Closes sessions, and sends bundles of calls while the pacer allows it.
    pub(super) fn send_new(&mut self, first_hop: NodeId, now: Time, fx: &mut dyn ClientEffects) {
        let to = NodeSet::one(first_hop);
        self.sender.is_forwarded = first_hop != self.leader();
        for request in self.closing.drain(..) {
            let proof = self.sender.proof(request.kind);
            let sent = self.sender.add(&(request, false), proof, false, to, fx);
            self.counters.bundles += sent;
        }
        // First copies that the leader ignores would take the room of the retries. So only one bundle in each
        // time-out tries it.
        let is_ignored = self.is_window_blocked && self.retry_time.timeouts() >= TIMEOUTS_MAX;
        while !self.fresh.is_empty() {
            let tries_at = self.tried_at + self.retry_time.wait();
            if is_ignored && now < tries_at {
                self.room_at = Some(tries_at);
                break;
            }
            let bytes = match self.pacer.room(self.fresh_bytes, now) {
                Room::Bytes(room) => self.fill_bundle(room, to, now, fx),
                Room::Until(at) => {
                    self.room_at = at;
                    break;
                }
            };
            let is_busy = !self.fresh.is_empty();
            self.fresh_bytes = self.fresh_bytes.saturating_sub(bytes) * usize::from(is_busy);
            // The calls of the listed sessions may have ended, or all nodes got them as retries.
            if bytes > 0 {
                self.tried_at = now;
                self.on_bundle_sent(bytes, is_busy, now);
                self.counters.bundles += self.sender.send_all(false, to, fx);
            }
        }
        self.counters.bundles += self.sender.send_all(false, to, fx);
    }

    pub(in crate::client) fn lent_bundles(&self) -> LentBundles {
        self.sender.lent.clone()
    }

    /// A node says that processors limit the cluster. Only the leader can know that.
    pub(crate) fn on_crowding(&mut self, from: NodeId, gap: Duration, now: Time) {
        if from == self.leader() {
            self.pacer.on_crowding(gap, now);
        }
    }

    /// When the calls that wait get their next try. None if none wait, or they wait for an answer or a link.
    pub(in crate::client) fn sends_at(&self) -> Option<Time> {
        let sends = !self.fresh.is_empty() && self.first_hop().is_some();
        self.room_at.filter(|_| sends)
    }

    /// How many bytes a call may have without making its bundle larger than the pacer wants.
    pub(in crate::client) fn bundle_bytes(&self, now: Time) -> usize {
        self.pacer.item_bytes(now)
    }

    /// Whether the next flush could send another call of this session with this length.
    pub(in crate::client) fn room_behind(
        &mut self,
        session: SessionHandle,
        bytes: usize,
        now: Time,
    ) -> Room {
        let room = self.pacer.room(self.fresh_bytes + bytes, now);
        let has_unsent = self
            .session(session)
            .is_some_and(|session| session.unsent != 0);
        match room {
            Room::Bytes(_) if has_unsent && self.first_hop().is_none() => Room::Until(None),
            // The flush sends the earlier calls, and the next turn asks again.
            Room::Bytes(room) if has_unsent && room < self.fresh_bytes + bytes => {
                Room::Until(Some(now + ASK_AGAIN_AFTER))
            }
            room => room,
        }
    }

    /// As [`administer`](Self::administer), but the session does not copy the call.
    pub(in crate::client) fn call_shared(
        &mut self,
        handle: SessionHandle,
        call: &Arc<Vec<u8>>,
        token: u64,
        now: Time,
    ) -> Result<(), CallRefused> {
        assert!(
            call.len() <= self.request_bytes_max + ANNEX_ROOM_BYTES,
            "this limit only grows"
        );
        let place = self.place_call(handle, RequestKind::Admin, &[], Session::take_next)?;
        self.sessions[handle.index()].calls[place].shared = Some(Arc::clone(call));
        self.begin_call(handle.index, place, token, now);
        Ok(())
    }

    pub(in crate::client) fn request_bytes_max(&self) -> usize {
        self.request_bytes_max
    }

    /// The present timeout of a call.
    pub(in crate::client) fn retry_wait(&self) -> Duration {
        self.retry_time.wait()
    }

    pub(super) fn on_bundle_sent(&mut self, bytes: usize, is_busy: bool, now: Time) {
        self.pacer.on_sent(self.next_bundle, bytes, is_busy, now);
        self.next_bundle += 1;
    }

    /// Puts new calls into the next bundle, up to `room` bytes but at least one. Returns their bytes.
    fn fill_bundle(
        &mut self,
        room: usize,
        to: NodeSet,
        now: Time,
        fx: &mut dyn ClientEffects,
    ) -> usize {
        let due = now + self.retry_time.wait();
        let mut bytes = 0;
        while let Some(index) = self.fresh.first() {
            let session = &mut self.sessions[index as usize];
            let before = bytes;
            for place in session.in_order(session.unsent) {
                let len = request_bytes(session.calls[place].bytes().len());
                if bytes > 0 && bytes + len > room {
                    // Sessions take turns, or one that always has calls would keep all room.
                    if bytes > before {
                        self.fresh.pop(bytes - before);
                        self.fresh.push(index, len);
                    } else {
                        self.fresh.keep_first();
                    }
                    return bytes;
                }
                bytes += len;
                session.unsent &= !(1 << place);
                session.count_copy(place, self.newest.get());
                let request = session.request(place);
                let proof = self.sender.proof(request.0.kind);
                self.counters.bundles += self.sender.add(&request, proof, false, to, fx);
                let call = &mut session.calls[place];
                (call.bundle, call.since) = (self.next_bundle, now);
                call.due = due;
                call.arrived_at = None;
                call.is_void = false;
            }
            session.listed = false;
            self.fresh.pop(bytes - before);
        }
        bytes
    }
}
