//! The interface between a loop and the operating system: sockets by key, and a wait.
//!
//! Events are edges, as in epoll. After `readable` the loop reads until a read is short or returns
//! `WouldBlock`; after `writable` it writes in the same way. A completion-based driver such as
//! `io_uring` has buffers of its own for small reads and writes. All drivers pass the same tests.

use std::fs::File;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::{BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use crate::cookie::Cookies;
use crate::queue::WakeUp;

/// Names a socket. The loop assigns small numbers, so that drivers can use them as an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(pub u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    pub key: Key,
    /// Bytes, connections or the end of the stream may be ready to read.
    pub readable: bool,
    /// There may be room to write, or a connection attempt has ended.
    pub writable: bool,
    /// The peer will send nothing more. The loop reads on until the end, even after a short read.
    pub read_closed: bool,
}

/// System calls for data, without those that open, configure and close sockets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Syscalls {
    pub reads: u64,
    pub writes: u64,
    /// Waits for events. With `io_uring` they also carry reads and writes.
    pub polls: u64,
}

/// A write to a file. It owns all that the kernel uses meanwhile.
#[derive(Debug)]
pub struct FileWrite {
    pub file: Arc<File>,
    pub buffer: Vec<u8>,
    /// The bytes of `buffer` to write.
    pub range: Range<usize>,
    pub offset: u64,
}

/// The sockets of one loop. See the module for the meaning of events.
pub trait Driver: Send {
    fn name(&self) -> &'static str;

    /// Listens at `addr` and returns the address in use, with a free port instead of port 0.
    fn listen(&mut self, key: Key, addr: SocketAddr) -> io::Result<SocketAddr>;

    /// Listens at an address that several loops of this process share. `Unsupported` if the driver
    /// cannot.
    fn listen_shared(&mut self, key: Key, addr: SocketAddr) -> io::Result<SocketAddr> {
        let _ = (key, addr);
        Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!(
                "the {} driver cannot share a port among loops; use one lane, or TCP",
                self.name()
            ),
        ))
    }

    /// Makes the driver request a cookie from each stranger first. Streams need none: TCP verifies
    /// addresses itself.
    fn ask_for_cookies(&mut self, cookies: Cookies) {
        let _ = cookies;
    }

    /// Accepts one connection at `listener` as `key`. `WouldBlock` if none waits.
    fn accept(&mut self, listener: Key, key: Key) -> io::Result<SocketAddr>;

    /// Starts to connect. A `writable` event reports the end of the attempt.
    fn connect(&mut self, key: Key, addr: SocketAddr) -> io::Result<()>;

    /// As [`connect`](Self::connect), with TCP segments of at most this many bytes in both
    /// directions. Drivers without segments ignore the limit.
    #[doc(hidden)]
    fn connect_with_segments(
        &mut self,
        key: Key,
        addr: SocketAddr,
        bytes_max: u16,
    ) -> io::Result<()> {
        let _ = bytes_max;
        self.connect(key, addr)
    }

    fn connected(&mut self, key: Key) -> io::Result<bool>;

    /// Reads bytes; zero bytes mean the end of the stream. `WouldBlock` if nothing is there.
    fn read(&mut self, key: Key, into: &mut [u8]) -> io::Result<usize>;

    /// As [`read`](Self::read), into `first` and then into `second`.
    fn read_both(&mut self, key: Key, first: &mut [u8], second: &mut [u8]) -> io::Result<usize> {
        let count = self.read(key, first)?;
        let more = (count == first.len()).then(|| self.read(key, second));
        Ok(count + more.and_then(Result::ok).unwrap_or(0))
    }

    /// The loop reads nothing of this socket until it says otherwise. Drivers whose sockets share
    /// buffers must not leave its bytes there.
    fn pause_reads(&mut self, key: Key, paused: bool) {
        let _ = (key, paused);
    }

    /// Writes the front of `from`, perhaps not all of it. `WouldBlock` if there is no room.
    fn write(&mut self, key: Key, from: &[u8]) -> io::Result<usize>;

    /// As [`write`](Self::write), for the joined `parts`.
    fn write_parts(&mut self, key: Key, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let joined: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        self.write(key, &joined)
    }

    /// Writes all `bytes` without a copy, and leaves an empty buffer in their place. Returns false,
    /// and does nothing, if the driver cannot do that now or has no use for it.
    fn take_buffer(&mut self, key: Key, bytes: &mut Vec<u8>) -> bool {
        let _ = (key, bytes);
        false
    }

    /// See [`Net::takes_file_write`](crate::Net::takes_file_write).
    fn takes_file_write(&self) -> bool {
        false
    }

    /// See [`Net::write_file`](crate::Net::write_file).
    fn write_file(&mut self, write: FileWrite) {
        drop(write);
        panic!("the {} driver writes no files", self.name());
    }

    /// See [`Net::written_file`](crate::Net::written_file).
    fn written_file(&mut self, patience: Duration) -> Option<(FileWrite, io::Result<usize>)> {
        let _ = patience;
        None
    }

    /// The socket of a stream, for its options. None if the key names no TCP stream.
    fn tcp_socket(&mut self, key: Key) -> Option<BorrowedFd<'_>> {
        let _ = key;
        None
    }

    /// Tells the peer that we send nothing more. Reading goes on.
    fn shutdown_write(&mut self, key: Key);

    /// Closes the socket. The loop may then reuse its key.
    fn close(&mut self, key: Key);

    /// Adds events to `events`. Waits for them at most `timeout` (without limit if none), or until
    /// a wake-up.
    fn wait(&mut self, timeout: Option<Duration>, events: &mut Vec<Event>) -> io::Result<()>;

    /// Hands all written bytes to the operating system. A loop calls it when it ends, since it does
    /// not wait again.
    fn flush(&mut self) {}

    fn wake_up(&self) -> WakeUp;

    /// A descriptor that becomes readable whenever [`wait`](Self::wait) has something new. None if
    /// the driver has none: then its loop needs a thread of its own.
    fn readiness(&self) -> Option<RawFd> {
        None
    }

    fn syscalls(&self) -> Syscalls;

    /// How many received bytes the operating system buffers for one connection of datagrams. Zero
    /// for streams.
    fn receive_bytes(&self) -> usize {
        0
    }
}
