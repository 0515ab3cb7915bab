//! Submits entries to the kernel, and restarts receives that have ended.

use std::mem;
use std::os::fd::AsRawFd;

use io_uring::{opcode, squeue, types};
use rustix::event::PollFlags;

use super::UringDriver;
use super::slot::{Operation, SendState, SocketRole, tag};

impl UringDriver {
    /// Queues an entry for the slot at `index`. The kernel must report its completion.
    pub(super) fn push(&mut self, index: u32, entry: squeue::Entry) {
        self.slots[index as usize].in_flight += 1;
        // SAFETY: entries name three kinds of memory. Receive buffers are a mapping that outlives
        // the ring's use of it (see `drop`). A send buffer and the address of a connection belong
        // to the slot and are on the heap, so they stay in place when the slot moves. Neither is
        // changed nor freed before the completion: a send buffer is written only if it is idle,
        // and `clear` requires that no operation is in flight.
        unsafe { self.ring.push(entry) };
    }

    /// Lets the kernel try to send the slot's buffer in the next call.
    pub(super) fn try_send(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        (slot.sending.sent, slot.sending.state) = (0, SendState::Trying);
        self.needs_answer |= slot.sending.wanted;
        let entry = slot.send_entry(index);
        self.trying.push(index);
        self.push(index, entry);
    }

    pub(super) fn push_receive(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        let entry = slot.receive_entry(index);
        if let SocketRole::Stream(stream) = &mut slot.role {
            stream.armed = true;
        }
        self.push(index, entry);
    }

    pub(super) fn push_accept(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        let entry = slot.accept_entry(index);
        if let SocketRole::Listener(listener) = &mut slot.role {
            listener.armed = true;
        }
        self.push(index, entry);
    }

    /// Restarts receives that have ended, if there are buffers. A socket that still holds bytes
    /// waits, so that others get the buffers first.
    pub(super) fn arm(&mut self) {
        if !self.wake_event_armed {
            self.wake_event_armed = true;
            let poll = u32::from(PollFlags::IN.bits());
            let entry = opcode::PollAdd::new(types::Fd(self.wake_event.as_raw_fd()), poll)
                .multi(true)
                .build()
                .user_data(tag(Operation::Wake, 0));
            // SAFETY: the entry names no memory.
            unsafe { self.ring.push(entry) };
        }
        if self.unarmed.is_empty() || !self.buffers.any_free() {
            return;
        }
        let mut unarmed = mem::take(&mut self.unarmed);
        for index in unarmed.drain(..) {
            let slot = &mut self.slots[index as usize];
            // The socket may be closed by now, and another one may have its slot.
            let (Some(_), SocketRole::Stream(stream)) = (slot.key, &mut slot.role) else {
                continue;
            };
            let is_listed = mem::take(&mut stream.listed);
            if is_listed
                && !stream.armed
                && !stream.paused
                && stream.end.is_none()
                && stream.is_empty()
            {
                self.push_receive(index);
            }
        }
        self.unarmed = unarmed;
    }

    /// Lists a stream that holds no bytes and whose receive has ended.
    pub(super) fn list_unarmed(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        if slot.key.is_some()
            && let SocketRole::Stream(stream) = &mut slot.role
            && !stream.armed
            && !stream.listed
            && !stream.paused
            && stream.end.is_none()
            && stream.is_empty()
        {
            stream.listed = true;
            self.unarmed.push(index);
        }
    }
}
