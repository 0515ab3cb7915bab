//! Handles the kernel's completions, and sends that succeed without one. Each becomes a change that
//! the loop learns.

use std::mem;
use std::net::Shutdown;
use std::os::fd::{FromRawFd, OwnedFd};

use io_uring::cqueue;
use rustix::io::Errno;

use super::slot::{Changes, Connecting, Operation, SendState, SocketRole, StreamEnd, untag};
use super::{UringDriver, shutdown};

impl UringDriver {
    /// The kernel has tried all sends and has reported the failures, so the others are done.
    pub(super) fn settle(&mut self) {
        self.needs_answer = false;
        let mut trying = mem::take(&mut self.trying);
        for index in trying.drain(..) {
            if self.slots[index as usize].sending.state == SendState::Trying {
                self.sent(index);
            }
        }
        self.trying = trying;
    }

    /// The kernel has taken all bytes of a send buffer.
    fn sent(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        slot.sending.state = SendState::Idle;
        slot.in_flight -= 1;
        if mem::take(&mut slot.sending.wanted) {
            self.change(index, |changes| changes.writable = true);
        }
        let slot = &mut self.slots[index as usize];
        if mem::take(&mut slot.sending.shutdown) {
            shutdown(slot, Shutdown::Write);
        }
        self.free_if_done(index);
    }

    fn change(&mut self, index: u32, set: impl FnOnce(&mut Changes)) {
        let slot = &mut self.slots[index as usize];
        if slot.key.is_none() {
            return;
        }
        set(&mut slot.changes);
        if !slot.changes.listed {
            slot.changes.listed = true;
            self.changed.push(index);
        }
    }

    pub(super) fn completed(&mut self, completion: &cqueue::Entry) {
        let (operation, index) = untag(completion.user_data());
        if operation == Operation::Wake {
            self.wake_event_armed = cqueue::more(completion.flags());
            return;
        }
        let result = completion.result();
        if operation == Operation::WriteFile {
            return self.file.completed(result);
        }
        if operation != Operation::Send {
            self.slots[index as usize].in_flight -= 1;
        }
        match operation {
            Operation::Accept => self.accepted(index, result),
            Operation::Connect => self.connect_ended(index, result),
            Operation::Receive => self.received(index, result, completion.flags()),
            Operation::Send => self.send_answered(index, result),
            Operation::Cancel | Operation::Wake | Operation::WriteFile => {}
        }
        self.free_if_done(index);
    }

    fn accepted(&mut self, index: u32, result: i32) {
        // SAFETY: the kernel has just opened this descriptor for us, so nobody else uses it.
        let socket = (result >= 0).then(|| unsafe { OwnedFd::from_raw_fd(result) });
        let slot = &mut self.slots[index as usize];
        let (Some(_), SocketRole::Listener(listener)) = (slot.key, &mut slot.role) else {
            return;
        };
        listener.armed = false;
        listener.error = socket.is_none().then_some(-result);
        listener.accepted = socket;
        self.change(index, |changes| changes.readable = true);
    }

    fn connect_ended(&mut self, index: u32, result: i32) {
        if let SocketRole::Stream(stream) = &mut self.slots[index as usize].role {
            stream.connecting = if result == 0 {
                Connecting::Done
            } else {
                Connecting::Failed(-result)
            };
            self.change(index, |changes| changes.writable = true);
        }
    }

    fn received(&mut self, index: u32, result: i32, flags: u32) {
        let slot = &mut self.slots[index as usize];
        let closed = slot.key.is_none();
        let SocketRole::Stream(stream) = &mut slot.role else {
            unreachable!("only streams receive")
        };
        (stream.armed, stream.has_more) = (false, cqueue::sock_nonempty(flags));
        if let Some(buffer) = cqueue::buffer_select(flags) {
            let bytes = u32::try_from(result.max(0)).expect("not negative");
            self.buffers.received(&mut stream.chunks, buffer, bytes);
            if stream.paused {
                self.buffers
                    .move_aside(&mut stream.chunks, &mut stream.aside);
            }
        }
        if closed {
            self.buffers.discard(&mut stream.chunks);
            return;
        }
        match result {
            1.. => self.change(index, |changes| changes.readable = true),
            0 => self.ended(index, StreamEnd::Closed),
            _ => match Errno::from_raw_os_error(-result) {
                Errno::NOBUFS | Errno::INTR | Errno::AGAIN | Errno::CANCELED => {}
                _ => self.ended(index, StreamEnd::Failed(-result)),
            },
        }
        self.list_unarmed(index);
    }

    pub(super) fn ended(&mut self, index: u32, end: StreamEnd) {
        if let SocketRole::Stream(stream) = &mut self.slots[index as usize].role {
            stream.end.get_or_insert(end);
            self.change(index, |changes| {
                changes.readable = true;
                changes.read_closed = true;
            });
        }
    }

    /// The kernel has reported a send: one that did not fit, or one that has waited.
    fn send_answered(&mut self, index: u32, result: i32) {
        let slot = &mut self.slots[index as usize];
        let sending = &mut slot.sending;
        let error = match result {
            0.. => None,
            _ if result == -Errno::AGAIN.raw_os_error() => None,
            _ => Some(-result),
        };
        sending.sent += usize::try_from(result).unwrap_or(0);
        if sending.sent == sending.bytes.len() {
            self.sent(index);
        } else if error.is_none() && slot.key.is_some() {
            sending.state = SendState::Waiting;
            slot.in_flight -= 1;
            let entry = slot.send_entry(index);
            self.push(index, entry);
        } else {
            sending.state = SendState::Idle;
            sending.shutdown = false;
            slot.in_flight -= 1;
            if let Some(error) = error {
                self.ended(index, StreamEnd::Failed(error));
                self.change(index, |changes| changes.writable = true);
            }
        }
    }
}
