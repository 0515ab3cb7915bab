//! The portable driver: TCP by mio, which uses edge-triggered epoll on Linux.

use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::time::Duration;

use mio::Interest;
use mio::net::{TcpListener, TcpStream};

use crate::bind::tcp_listener;
use crate::by_key::ByKey;
use crate::driver::{Driver, Event, Key, Syscalls};
use crate::poller::Poller;
use crate::queue::WakeUp;
use crate::tcp;

pub struct MioDriver {
    poller: Poller,
    sockets: ByKey<Socket>,
    syscalls: Syscalls,
}

enum Socket {
    Listener(TcpListener),
    Stream(TcpStream),
}

impl MioDriver {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            poller: Poller::new()?,
            sockets: ByKey::default(),
            syscalls: Syscalls::default(),
        })
    }

    fn stream(&mut self, key: Key) -> io::Result<&mut TcpStream> {
        match self.sockets.get_mut(key) {
            Some(Socket::Stream(stream)) => Ok(stream),
            _ => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    fn add_listener(&mut self, key: Key, mut listener: TcpListener) -> io::Result<SocketAddr> {
        self.poller
            .register(key, &mut listener, Interest::READABLE)?;
        let addr = listener.local_addr()?;
        self.sockets.put(key, Socket::Listener(listener));
        Ok(addr)
    }

    fn add_stream(&mut self, key: Key, mut stream: TcpStream) -> io::Result<()> {
        let both = Interest::READABLE | Interest::WRITABLE;
        self.poller.register(key, &mut stream, both)?;
        self.sockets.put(key, Socket::Stream(stream));
        Ok(())
    }
}

impl Driver for MioDriver {
    fn name(&self) -> &'static str {
        "mio"
    }

    fn listen(&mut self, key: Key, addr: SocketAddr) -> io::Result<SocketAddr> {
        let listener = tcp_listener(addr, tcp::BACKLOG)?;
        self.add_listener(key, TcpListener::from_std(listener))
    }

    fn listen_shared(&mut self, key: Key, addr: SocketAddr) -> io::Result<SocketAddr> {
        self.add_listener(key, TcpListener::from_std(tcp::listen_shared(addr)?))
    }

    fn accept(&mut self, listener: Key, key: Key) -> io::Result<SocketAddr> {
        let Some(Socket::Listener(listener)) = self.sockets.get(listener) else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let (stream, addr) = listener.accept()?;
        tcp::configure(&stream)?;
        self.add_stream(key, stream)?;
        Ok(addr)
    }

    fn connect(&mut self, key: Key, addr: SocketAddr) -> io::Result<()> {
        let stream = TcpStream::connect(addr)?;
        tcp::configure(&stream)?;
        self.add_stream(key, stream)
    }

    fn connect_with_segments(
        &mut self,
        key: Key,
        addr: SocketAddr,
        bytes_max: u16,
    ) -> io::Result<()> {
        let socket = tcp::segments::socket(addr, Some(bytes_max))?;
        socket.set_nonblocking(true)?;
        tcp::configure(&socket)?;
        match socket.connect(&addr.into()) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
            _ => self.add_stream(key, TcpStream::from_std(socket.into())),
        }
    }

    fn connected(&mut self, key: Key) -> io::Result<bool> {
        let stream = self.stream(key)?;
        if let Some(error) = stream.take_error()? {
            return Err(error);
        }
        match stream.peer_addr() {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn read(&mut self, key: Key, into: &mut [u8]) -> io::Result<usize> {
        self.syscalls.reads += 1;
        retry(|| self.stream(key)?.read(into))
    }

    fn write(&mut self, key: Key, from: &[u8]) -> io::Result<usize> {
        self.syscalls.writes += 1;
        retry(|| self.stream(key)?.write(from))
    }

    fn read_both(&mut self, key: Key, first: &mut [u8], second: &mut [u8]) -> io::Result<usize> {
        self.syscalls.reads += 1;
        let mut both = [first, second].map(IoSliceMut::new);
        retry(|| self.stream(key)?.read_vectored(&mut both))
    }

    fn write_parts(&mut self, key: Key, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        if let [only] = parts {
            return self.write(key, only);
        }
        self.syscalls.writes += 1;
        retry(|| tcp::send_parts(self.stream(key)?, parts))
    }

    fn tcp_socket(&mut self, key: Key) -> Option<BorrowedFd<'_>> {
        let stream = &*self.stream(key).ok()?;
        Some(stream.as_fd())
    }

    fn shutdown_write(&mut self, key: Key) {
        if let Ok(stream) = self.stream(key) {
            // It fails if the connection is gone already, which does not matter.
            drop(stream.shutdown(Shutdown::Write));
        }
    }

    fn close(&mut self, key: Key) {
        match self.sockets.take(key) {
            Some(Socket::Stream(mut stream)) => self.poller.deregister(&mut stream),
            Some(Socket::Listener(mut listener)) => self.poller.deregister(&mut listener),
            None => {}
        }
    }

    fn wait(&mut self, timeout: Option<Duration>, events: &mut Vec<Event>) -> io::Result<()> {
        self.syscalls.polls += 1;
        self.poller.wait(timeout, events, |key, event| {
            let ended = event.is_error() || event.is_read_closed();
            Event {
                key,
                readable: event.is_readable() || ended,
                writable: event.is_writable() || event.is_error(),
                read_closed: ended,
            }
        })
    }

    fn wake_up(&self) -> WakeUp {
        self.poller.wake_up()
    }

    fn readiness(&self) -> Option<RawFd> {
        Some(self.poller.descriptor())
    }

    fn syscalls(&self) -> Syscalls {
        self.syscalls
    }
}

/// Repeats a call that a signal interrupted.
fn retry(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}
