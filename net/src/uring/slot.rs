//! The state of one socket, kept until the kernel has finished all its operations.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::ptr;

use io_uring::types::{Fd, Fixed};
use io_uring::{opcode, squeue, types};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use socket2::SockAddr;

use super::buffers::{GROUP, ReceivedChunks};
use crate::driver::Key;

/// Most bytes that a socket copies at once. The rest waits in the link.
pub(super) const SEND_BYTES_MAX: usize = 256 * 1024;
/// A larger send buffer shrinks when its socket closes.
const SEND_BYTES_KEPT: usize = 64 * 1024;

/// `IORING_RECVSEND_POLL_FIRST`: the socket is probably empty, so the kernel need not try at once.
const POLL_FIRST: u16 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Wake = 0,
    Accept = 1,
    Connect = 2,
    Receive = 3,
    Send = 4,
    Cancel = 5,
    WriteFile = 6,
}

pub(super) fn tag(operation: Operation, slot: u32) -> u64 {
    u64::from(slot) << 8 | operation as u64
}

pub(super) fn untag(tag: u64) -> (Operation, u32) {
    const ALL: [Operation; 7] = [
        Operation::Wake,
        Operation::Accept,
        Operation::Connect,
        Operation::Receive,
        Operation::Send,
        Operation::Cancel,
        Operation::WriteFile,
    ];
    let slot = u32::try_from(tag >> 8).expect("slots are counted in 32 bits");
    (ALL[usize::from(tag.to_le_bytes()[0])], slot)
}

#[derive(Default)]
pub(super) struct SocketSlot {
    /// None if the loop has closed the socket.
    pub key: Option<Key>,
    pub socket: Option<OwnedFd>,
    /// Whether the table of registered files contains the socket, at the index of the slot.
    pub registered: bool,
    /// Operations that the kernel has not finished. The slot is not reused before there are none.
    pub in_flight: u32,
    pub role: SocketRole,
    pub changes: Changes,
    /// The next socket in this slot reuses the buffer.
    pub sending: Sending,
}

#[derive(Default)]
pub(super) enum SocketRole {
    #[default]
    None,
    Listener(Listener),
    Stream(Stream),
}

#[derive(Default)]
pub(super) struct Listener {
    /// Whether the kernel accepts a connection for us.
    pub armed: bool,
    /// The connection that the loop has not taken.
    pub accepted: Option<OwnedFd>,
    /// Why accepting ended. Reported once.
    pub error: Option<i32>,
}

#[derive(Default)]
pub(super) struct Stream {
    pub connecting: Connecting,
    /// Whether the kernel receives for us.
    pub armed: bool,
    /// Whether the slot is in the list of streams that must receive again.
    pub listed: bool,
    pub chunks: ReceivedChunks,
    /// Whether the last receive left bytes in the socket.
    pub has_more: bool,
    /// Whether the loop reads nothing for a time. Then the shared buffers hold nothing either.
    pub paused: bool,
    /// What was received before a pause took effect: bytes in front of the chunks.
    pub aside: Vec<u8>,
    pub end: Option<StreamEnd>,
}

impl Stream {
    /// Whether nothing waits to be read.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.aside.is_empty()
    }
}

#[derive(Default)]
pub(super) enum Connecting {
    To(#[expect(dead_code, reason = "kept for the kernel, which reads its memory")] Box<SockAddr>),
    Failed(i32),
    #[default]
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEnd {
    Closed,
    /// With an error number.
    Failed(i32),
}

/// Changes that the loop does not know yet.
#[derive(Clone, Copy, Default)]
pub(super) struct Changes {
    pub listed: bool,
    pub readable: bool,
    pub writable: bool,
    pub read_closed: bool,
}

#[derive(Default)]
pub(super) struct Sending {
    pub bytes: Vec<u8>,
    /// Bytes at the front that the kernel has taken.
    pub sent: usize,
    pub state: SendState,
    /// Whether the loop waits for room.
    pub wanted: bool,
    /// Whether to shut down writing after the last byte.
    pub shutdown: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SendState {
    #[default]
    Idle,
    /// The kernel tries to send in the next call, and reports only what does not fit.
    Trying,
    /// The kernel waits until the socket has room for the rest.
    Waiting,
}

/// Builds an entry for the slot's socket, by its index among the registered files or by its
/// descriptor.
macro_rules! with_file {
    ($slot:expr, $index:expr, |$file:ident| $operation:expr) => {
        if $slot.registered {
            let $file = Fixed($index);
            $operation.build()
        } else {
            let socket = $slot.socket.as_ref().expect("the slot holds a socket");
            let $file = Fd(socket.as_raw_fd());
            $operation.build()
        }
    };
}

impl SocketSlot {
    pub fn stream(&mut self) -> io::Result<&mut Stream> {
        match &mut self.role {
            SocketRole::Stream(stream) => Ok(stream),
            _ => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    pub fn accept_entry(&self, index: u32) -> squeue::Entry {
        let flags = flag_bits(SocketFlags::CLOEXEC.bits());
        let (no_address, no_length) = (ptr::null_mut(), ptr::null_mut());
        with_file!(self, index, |file| opcode::Accept::new(
            file, no_address, no_length
        )
        .flags(flags))
        .user_data(tag(Operation::Accept, index))
    }

    pub fn receive_entry(&self, index: u32) -> squeue::Entry {
        with_file!(self, index, |file| opcode::Recv::new(
            file,
            ptr::null_mut(),
            0
        )
        .buf_group(GROUP)
        .ioprio(POLL_FIRST))
        .flags(squeue::Flags::BUFFER_SELECT)
        .user_data(tag(Operation::Receive, index))
    }

    /// The address must stay in place until the completion.
    pub fn connect_entry(&self, index: u32, addr: &SockAddr) -> squeue::Entry {
        let (pointer, len) = (addr.as_ptr().cast(), addr.len());
        with_file!(self, index, |file| opcode::Connect::new(file, pointer, len))
            .user_data(tag(Operation::Connect, index))
    }

    /// Sends the rest of the send buffer. The buffer must not change until the kernel has reported
    /// or silently finished the send.
    pub fn send_entry(&self, index: u32) -> squeue::Entry {
        let unsent = &self.sending.bytes[self.sending.sent..];
        let (pointer, len) = (
            unsent.as_ptr(),
            u32::try_from(unsent.len()).expect("send buffers are bounded"),
        );
        let tries = self.sending.state == SendState::Trying;
        let mut flags = RecvFlags::WAITALL.bits();
        if tries {
            flags |= SendFlags::DONTWAIT.bits();
        }
        let flags = flag_bits(flags);
        let entry = with_file!(self, index, |file| opcode::Send::new(file, pointer, len)
            .flags(flags))
        .user_data(tag(Operation::Send, index));
        if tries {
            entry.flags(squeue::Flags::SKIP_SUCCESS)
        } else {
            entry
        }
    }

    /// Frees the slot. All operations must be finished.
    pub fn clear(&mut self) {
        assert!(
            self.in_flight == 0 && self.key.is_none(),
            "a slot rests until the kernel is done with it"
        );
        let mut bytes = std::mem::take(&mut self.sending.bytes);
        bytes.clear();
        bytes.shrink_to(SEND_BYTES_KEPT);
        // The list of changes may still name the slot.
        let changes = Changes {
            listed: self.changes.listed,
            ..Changes::default()
        };
        *self = SocketSlot {
            changes,
            sending: Sending {
                bytes,
                ..Sending::default()
            },
            ..SocketSlot::default()
        };
    }
}

pub(super) fn cancel_entry(operation: Operation, index: u32) -> squeue::Entry {
    let which = types::CancelBuilder::user_data(tag(operation, index));
    opcode::AsyncCancel2::new(which)
        .build()
        .user_data(tag(Operation::Cancel, index))
}

pub(super) fn error_of(number: i32) -> io::Error {
    Errno::from_raw_os_error(number).into()
}

fn flag_bits(bits: u32) -> i32 {
    i32::try_from(bits).expect("flags of sockets are small")
}
