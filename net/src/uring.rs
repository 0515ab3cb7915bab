//! The `io_uring` driver: TCP with one system call per turn of the loop.
//!
//! ```text
//!              turn n                       io_uring_enter                          turn n + 1
//!  read ◄── chunks of sockets      ┌─ sends of turn n, each tried at once     events: who has chunks,
//!  write ──► send buffers, queue ──┤  re-armed receives, cancels         ──►  room, connections, an end
//!                                  └─ then the wait, which runs receives
//! ```
//!
//! * **Receive**: one receive per socket, into a ring of small buffers that all sockets share
//!   (`uring/buffers.rs`). `read` copies from there. If the socket has more, `read` takes that with a
//!   system call, straight into the caller's buffer.
//!   While the loop reads nothing of a socket for a time, the driver takes its bytes out of the ring
//!   and receives no more, so that they do not use up the buffers of the others.
//! * **Send**: many bytes leave with a system call of their own. `write` copies few ones into the
//!   socket's buffer, which the kernel owns until it has finished. It first tries to send at once and reports only
//!   a failure. So a normal send causes no completion and does not end the wait that the same call
//!   begins. If the socket is full, the driver submits the rest again, to wait for room; until then
//!   `write` returns `WouldBlock`.
//! * **Accept**: one connection at a time. A multishot accept takes all that wait, and strangers could
//!   use up the process's descriptors. **Connect**: one entry. **Wake-up**: a multishot poll of an
//!   eventfd.
//! * **Files**: one write at a time (`uring/files.rs`).
//! * From Linux 6.13 on, sockets are in the ring's table of registered files. Older kernels keep a
//!   removed socket open while any older request on another registered socket lives (liburing issue
//!   1192). There the driver uses descriptors only.
//! * **Close**: cancels all operations. The socket's slot rests until the kernel has finished them,
//!   so a late completion cannot reach a new socket with the same key. The driver shuts the
//!   connection down before it closes the descriptor, so that the peer notices even if somebody
//!   else still holds the socket.
//!
//! `uring/streams.rs` reads and writes, `uring/submission.rs` submits entries, and
//! `uring/completion.rs` handles their completions.
//!
//! Bounds: 2 MiB of receive buffers per loop, 256 KiB of send buffer per socket,
//! and one accepted connection per listener that the loop has not taken. The loop must
//! stay on the thread of its first [`wait`](Driver::wait), which owns the ring (`uring/ring.rs`).

#![expect(unsafe_code, reason = "descriptors and memory pass through the kernel")]

mod buffers;
mod completion;
mod files;
mod ring;
mod slot;
mod streams;
mod submission;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::mem;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{EventfdFlags, eventfd};
use socket2::{SockAddr, SockRef, Socket, Type};

use crate::bind::bind;
use crate::by_key::ByKey;
use crate::driver::{Driver, Event, FileWrite, Key, Syscalls};
use crate::queue::WakeUp;
use crate::tcp;

use buffers::{ReceivedChunks, RecvBuffers};
use files::FileSlot;
use ring::Ring;
use slot::{
    Connecting, Listener, Operation, SendState, SocketRole, SocketSlot, Stream, cancel_entry,
    error_of, tag,
};

pub use ring::Refused;

const RECV_BUFFERS: u16 = 512;
const RECV_BUFFER_BYTES: usize = 4096;
/// How long a driver that ends waits for the kernel's last completions. They take microseconds.
const END_PATIENCE: Duration = Duration::from_millis(100);

pub struct UringDriver {
    ring: Ring,
    buffers: RecvBuffers,
    slots: Vec<SocketSlot>,
    free: Vec<u32>,
    /// The slot of each open socket.
    keys: ByKey<u32>,
    /// Slots with changes that the loop does not know yet.
    changed: Vec<u32>,
    /// Slots with sends that the kernel tries in the next call.
    trying: Vec<u32>,
    /// One of these sends needs its result at once, so the call must not wait.
    needs_answer: bool,
    /// Slots whose receive has ended before the end of the stream.
    unarmed: Vec<u32>,
    wake_event: Arc<OwnedFd>,
    wake_event_armed: bool,
    wake_up: WakeUp,
    file: FileSlot,
    /// Reads and writes that bypass the ring.
    syscalls: Syscalls,
}

impl UringDriver {
    /// Creates a driver, if the kernel, its settings and the filter of system calls allow
    /// `io_uring`.
    pub fn new() -> Result<Self, Refused> {
        Self::with_buffers(RECV_BUFFERS, RECV_BUFFER_BYTES)
    }

    fn with_buffers(count: u16, buffer_bytes: usize) -> Result<Self, Refused> {
        let ring = Ring::new()?;
        let buffers =
            RecvBuffers::new(count, buffer_bytes).map_err(ring::at("allocating buffers"))?;
        buffers
            .register(ring.kernel())
            .map_err(ring::at("registering buffers"))?;
        let wake_event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)
            .map_err(|error| ring::at("making an eventfd")(error.into()))?;
        let wake_event = Arc::new(wake_event);
        let ringer = Arc::clone(&wake_event);
        // It fails only if the counter is full, and then the event is pending already.
        let wake_up = WakeUp::new(move || {
            let _ = rustix::io::write(&ringer, &1u64.to_ne_bytes());
        });
        Ok(Self {
            ring,
            buffers,
            slots: Vec::new(),
            free: Vec::new(),
            keys: ByKey::default(),
            changed: Vec::new(),
            trying: Vec::new(),
            needs_answer: false,
            unarmed: Vec::new(),
            wake_event,
            wake_event_armed: false,
            wake_up,
            file: FileSlot::default(),
            syscalls: Syscalls::default(),
        })
    }

    fn slot_of(&mut self, key: Key) -> io::Result<(u32, &mut SocketSlot)> {
        let &index = self.keys.get(key).ok_or(io::ErrorKind::NotConnected)?;
        Ok((index, &mut self.slots[index as usize]))
    }

    /// Assigns a free slot to a socket. Only streams are registered with the ring, because
    /// listeners are used rarely.
    fn put(&mut self, key: Key, socket: OwnedFd, role: SocketRole) -> u32 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(SocketSlot::default());
            u32::try_from(self.slots.len() - 1).expect("slots are counted in 32 bits")
        });
        self.keys.put(key, index);
        let registered = matches!(role, SocketRole::Stream(_))
            && self.ring.register_file(index, socket.as_raw_fd());
        let slot = &mut self.slots[index as usize];
        slot.key = Some(key);
        slot.registered = registered;
        slot.socket = Some(socket);
        slot.role = role;
        index
    }

    fn add_listener(&mut self, key: Key, socket: Socket) -> io::Result<SocketAddr> {
        let addr = internet(&socket.local_addr()?)?;
        let index = self.put(
            key,
            socket.into(),
            SocketRole::Listener(Listener::default()),
        );
        self.push_accept(index);
        Ok(addr)
    }

    /// Submits all queued entries, waits up to `timeout`, and handles all completions.
    fn enter(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.ring.enter(timeout)?;
        let taken = self.ring.all_taken();
        loop {
            while let Some(completion) = self.ring.completion() {
                self.completed(&completion);
            }
            if !self.ring.overflowed() {
                break;
            }
            self.ring.enter(Some(Duration::ZERO))?;
        }
        if taken {
            self.settle();
        }
        Ok(())
    }

    /// Closes the socket and frees the slot, if the loop has closed it and the kernel has finished
    /// all its operations.
    fn free_if_done(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        if slot.key.is_some() || slot.in_flight > 0 || slot.socket.is_none() {
            return;
        }
        if matches!(slot.role, SocketRole::Stream(_)) {
            shutdown(slot, Shutdown::Both);
        }
        if slot.registered {
            self.ring.register_file(index, -1);
        }
        self.slots[index as usize].clear();
        self.free.push(index);
    }

    /// Cancels all operations and waits for their completions. False if the kernel may still use
    /// our memory.
    fn end(&mut self) -> bool {
        match self.ring.is_issuer() {
            // The kernel has never received an entry.
            None => return true,
            Some(false) => return false,
            Some(true) => {}
        }
        let open: Vec<Key> = self.slots.iter().filter_map(|slot| slot.key).collect();
        open.into_iter().for_each(|key| self.close(key));
        if self.wake_event_armed {
            // The completion has the same tag as the poll's last one.
            let entry = cancel_entry(Operation::Wake, 0).user_data(tag(Operation::Wake, 0));
            // SAFETY: the entry names no memory.
            unsafe { self.ring.push(entry) };
        }
        let in_flight = |driver: &Self| {
            driver.wake_event_armed
                || driver.file.is_in_flight()
                || driver.slots.iter().any(|slot| slot.in_flight > 0)
        };
        let mut patience = 10;
        while in_flight(self) && patience > 0 {
            patience -= 1;
            if self.enter(Some(END_PATIENCE)).is_err() {
                return false;
            }
        }
        !in_flight(self)
    }
}

impl Driver for UringDriver {
    fn name(&self) -> &'static str {
        "io_uring"
    }

    fn listen(&mut self, key: Key, addr: SocketAddr) -> io::Result<SocketAddr> {
        let socket = bind(addr, Type::STREAM, |socket| socket.set_reuse_address(true))?;
        socket.listen(tcp::BACKLOG)?;
        self.add_listener(key, socket)
    }

    fn listen_shared(&mut self, key: Key, addr: SocketAddr) -> io::Result<SocketAddr> {
        let socket = Socket::from(tcp::listen_shared(addr)?);
        // With a non-blocking listener, the ring would report at once that no connection waits.
        socket.set_nonblocking(false)?;
        self.add_listener(key, socket)
    }

    fn accept(&mut self, listener: Key, key: Key) -> io::Result<SocketAddr> {
        let (index, slot) = self.slot_of(listener)?;
        let SocketRole::Listener(listener) = &mut slot.role else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let (socket, error) = (listener.accepted.take(), listener.error.take());
        // After an error, the loop calls again when it has waited.
        if !listener.armed && error.is_none() {
            self.push_accept(index);
        }
        let Some(socket) = socket else {
            return Err(error.map_or(io::ErrorKind::WouldBlock.into(), error_of));
        };
        let peer = SockRef::from(&socket).peer_addr();
        // The peer may have gone already.
        let addr = internet(&peer.map_err(|_| io::ErrorKind::ConnectionAborted)?)?;
        tcp::configure(&socket)?;
        let index = self.put(key, socket, SocketRole::Stream(Stream::default()));
        self.push_receive(index);
        Ok(addr)
    }

    fn connect(&mut self, key: Key, addr: SocketAddr) -> io::Result<()> {
        self.start_connect(key, addr, None)
    }

    fn connect_with_segments(
        &mut self,
        key: Key,
        addr: SocketAddr,
        bytes_max: u16,
    ) -> io::Result<()> {
        self.start_connect(key, addr, Some(bytes_max))
    }

    fn connected(&mut self, key: Key) -> io::Result<bool> {
        let (index, slot) = self.slot_of(key)?;
        let stream = slot.stream()?;
        match stream.connecting {
            Connecting::To(_) => Ok(false),
            Connecting::Failed(number) => Err(error_of(number)),
            Connecting::Done => {
                if !stream.armed && stream.end.is_none() && !stream.listed {
                    self.push_receive(index);
                }
                Ok(true)
            }
        }
    }

    fn read(&mut self, key: Key, into: &mut [u8]) -> io::Result<usize> {
        self.receive(key, [into, &mut []])
    }

    fn read_both(&mut self, key: Key, first: &mut [u8], second: &mut [u8]) -> io::Result<usize> {
        self.receive(key, [first, second])
    }

    fn pause_reads(&mut self, key: Key, paused: bool) {
        let Some(&index) = self.keys.get(key) else {
            return;
        };
        let Ok(stream) = self.slots[index as usize].stream() else {
            return;
        };
        if std::mem::replace(&mut stream.paused, paused) == paused {
            return;
        }
        if paused {
            self.buffers
                .move_aside(&mut stream.chunks, &mut stream.aside);
        } else {
            self.list_unarmed(index);
        }
    }

    fn write(&mut self, key: Key, from: &[u8]) -> io::Result<usize> {
        self.send_copy(key, &[IoSlice::new(from)], false)
    }

    fn write_parts(&mut self, key: Key, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.send(key, parts)
    }

    fn takes_file_write(&self) -> bool {
        self.file.is_free()
    }

    fn write_file(&mut self, write: FileWrite) {
        self.begin_file_write(write);
    }

    fn written_file(&mut self, patience: Duration) -> Option<(FileWrite, io::Result<usize>)> {
        self.end_file_write(patience)
    }

    fn tcp_socket(&mut self, key: Key) -> Option<BorrowedFd<'_>> {
        let (_, slot) = self.slot_of(key).ok()?;
        slot.socket.as_ref().map(AsFd::as_fd)
    }

    fn shutdown_write(&mut self, key: Key) {
        let Ok((_, slot)) = self.slot_of(key) else {
            return;
        };
        if slot.sending.state == SendState::Idle {
            shutdown(slot, Shutdown::Write);
        } else {
            slot.sending.shutdown = true;
            self.needs_answer = true;
        }
    }

    fn close(&mut self, key: Key) {
        let Some(index) = self.keys.take(key) else {
            return;
        };
        let slot = &mut self.slots[index as usize];
        slot.key = None;
        slot.sending.wanted = false;
        let mut cancel = [None; 3];
        match &mut slot.role {
            SocketRole::Listener(listener) => {
                listener.accepted = None;
                cancel[0] = listener.armed.then_some(Operation::Accept);
            }
            SocketRole::Stream(stream) => {
                let mut chunks: ReceivedChunks = mem::take(&mut stream.chunks);
                self.buffers.discard(&mut chunks);
                cancel[0] = stream.armed.then_some(Operation::Receive);
                cancel[1] =
                    matches!(stream.connecting, Connecting::To(_)).then_some(Operation::Connect);
            }
            SocketRole::None => {}
        }
        if slot.sending.state == SendState::Waiting {
            cancel[2] = Some(Operation::Send);
        }
        for operation in cancel.into_iter().flatten() {
            self.push(index, cancel_entry(operation, index));
        }
        self.free_if_done(index);
    }

    fn wait(&mut self, timeout: Option<Duration>, events: &mut Vec<Event>) -> io::Result<()> {
        self.arm();
        let may_wait = self.changed.is_empty() && !self.needs_answer && !self.file.is_news;
        self.enter(if may_wait {
            timeout
        } else {
            Some(Duration::ZERO)
        })?;
        self.file.is_news = false;
        for index in self.changed.drain(..) {
            let slot = &mut self.slots[index as usize];
            let changes = mem::take(&mut slot.changes);
            if let Some(key) = slot.key
                && (changes.readable || changes.writable)
            {
                events.push(Event {
                    key,
                    readable: changes.readable,
                    writable: changes.writable,
                    read_closed: changes.read_closed,
                });
            }
        }
        Ok(())
    }

    fn flush(&mut self) {
        // If the error lasts, the next wait returns it.
        drop(self.enter(Some(Duration::ZERO)));
    }

    fn wake_up(&self) -> WakeUp {
        self.wake_up.clone()
    }

    fn syscalls(&self) -> Syscalls {
        Syscalls {
            polls: self.ring.enters(),
            ..self.syscalls
        }
    }
}

impl Drop for UringDriver {
    fn drop(&mut self) {
        if !self.end() {
            // The kernel may use our memory until it has destroyed the ring, at an unknown time. So
            // leak the memory.
            self.buffers.leak();
            self.file.leak();
            for slot in &mut self.slots {
                if matches!(slot.role, SocketRole::Stream(_)) {
                    shutdown(slot, Shutdown::Both);
                }
                slot.socket = None;
                mem::forget(mem::take(&mut slot.sending.bytes));
                mem::forget(mem::take(&mut slot.role));
            }
        }
    }
}

fn shutdown(slot: &SocketSlot, how: Shutdown) {
    if let Some(socket) = &slot.socket {
        // It fails if the connection is gone already, which does not matter.
        drop(SockRef::from(socket).shutdown(how));
    }
}

fn internet(addr: &SockAddr) -> io::Result<SocketAddr> {
    addr.as_socket()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "not an internet address"))
}
