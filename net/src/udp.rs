//! The datagram driver: UDP by readiness, with batched system calls. Linux only.
//!
//! ```text
//! listening socket   a Hello from an unknown address: returns a cookie, stores nothing
//!                    a Hello with its cookie: accepts, with a new socket connected to the sender
//! dialled link       a socket with a port of its own, connected to the peer
//! ```
//!
//! Both ends of a link have a connected socket. So the kernel assigns datagrams to links, one peer
//! cannot fill the receive buffer of another, and a closed port is reported at once. A restarted
//! process has a new port, so its Hello does not reach an old link. The listening socket receives
//! only datagrams of strangers, and ignores all but Hellos.
//!
//! A datagram is one packet. [`read`](Driver::read) returns whole packets and drops datagrams of a
//! wrong length. [`write`](Driver::write) takes whole packets, joins runs of equal size
//! (`UDP_SEGMENT`) and sends several runs per call. It reports only that nobody listens; packets
//! that fail otherwise count as lost.
//!
//! Cookies and links use the local address that the peer has dialled, also at a wildcard address.

mod mmsg;
mod packets;
mod pktinfo;
mod sockets;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use mio::Interest;
use mio::unix::SourceFd;
use socket2::{Domain, Socket, Type};

use crate::by_key::ByKey;
use crate::cookie::Cookies;
use crate::driver::{Driver, Event, Key, Syscalls};
use crate::hello::{DATAGRAM_HELLO_BYTES, MAGIC, cookie_packet, nonce_and_cookie};
use crate::packet::{Header, PacketKind};
use crate::poller::Poller;
use crate::public_pages::is_question;
use crate::queue::WakeUp;
use mmsg::{DatagramRun, RUNS_MAX};
use packets::{cannot_cut, is_packet, plan, read_packets};
use pktinfo::Ends;
use sockets::{BUFFER_BYTES, interrupted_unless_shortage, join, new_socket};

/// Most bytes to read of a stranger's datagram. A Hello of any version fits.
const FIRST_BYTES_MAX: usize = 1024;
/// Most bytes to keep for an accepted link of datagrams that reached the listening socket.
const EARLY_BYTES_MAX: usize = 4096;

pub struct UdpDriver {
    poller: Poller,
    sockets: ByKey<OpenSocket>,
    /// Accepted links by their addresses, to pass on datagrams that reached a listening socket.
    accepted: BTreeMap<Ends, Key>,
    /// Sockets that may have more to read although no event will report it.
    again: Vec<Key>,
    /// Whether the kernel splits runs. False once it has refused to.
    segments: bool,
    cookies: Option<Cookies>,
    receive_bytes: usize,
    syscalls: Syscalls,
}

enum OpenSocket {
    Listener { socket: UdpSocket, addr: SocketAddr },
    Link(LinkSocket),
}

struct LinkSocket {
    socket: UdpSocket,
    /// Whole packets that reached the listening socket.
    early: Vec<u8>,
    /// The addresses under which the driver's `accepted` lists this link.
    accepted: Option<Ends>,
    /// The error of an earlier datagram.
    unreachable: Option<io::Error>,
}

impl UdpDriver {
    pub fn new() -> io::Result<Self> {
        let probe = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
        probe.set_recv_buffer_size(BUFFER_BYTES)?;
        Ok(Self {
            poller: Poller::new()?,
            sockets: ByKey::default(),
            accepted: BTreeMap::new(),
            again: Vec::new(),
            segments: true,
            cookies: None,
            receive_bytes: probe.recv_buffer_size()?,
            syscalls: Syscalls::default(),
        })
    }

    fn add_link(&mut self, key: Key, socket: UdpSocket, ends: Option<Ends>) -> io::Result<()> {
        // Without this option datagrams arrive one by one, which is only slower.
        let _ = mmsg::join_on_arrival(&socket);
        let both = Interest::READABLE | Interest::WRITABLE;
        self.poller
            .register(key, &mut SourceFd(&socket.as_raw_fd()), both)?;
        if let Some(ends) = ends {
            self.accepted.insert(ends, key);
        }
        self.sockets.put(
            key,
            OpenSocket::Link(LinkSocket {
                socket,
                early: Vec::new(),
                accepted: ends,
                unreachable: None,
            }),
        );
        Ok(())
    }

    fn link(&mut self, key: Key) -> io::Result<&mut LinkSocket> {
        match self.sockets.get_mut(key) {
            Some(OpenSocket::Link(link)) => Ok(link),
            _ => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

impl Driver for UdpDriver {
    fn name(&self) -> &'static str {
        "mio with datagrams"
    }

    fn listen(&mut self, key: Key, addr: SocketAddr) -> io::Result<SocketAddr> {
        let (socket, addr) = sockets::listen(addr)?;
        let mut source = SourceFd(&socket.as_raw_fd());
        self.poller.register(key, &mut source, Interest::READABLE)?;
        self.sockets.put(key, OpenSocket::Listener { socket, addr });
        Ok(addr)
    }

    fn ask_for_cookies(&mut self, cookies: Cookies) {
        self.cookies = Some(cookies);
    }

    fn accept(&mut self, listener: Key, key: Key) -> io::Result<SocketAddr> {
        let Some(OpenSocket::Listener { socket, addr }) = self.sockets.get(listener) else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        self.syscalls.reads += 1;
        let mut first = [0; FIRST_BYTES_MAX];
        let (count, ends) = pktinfo::receive(socket, *addr, &mut first)?;
        let (first, peer) = (&first[..count], ends.peer);
        if let Some(&known) = self.accepted.get(&ends) {
            let link = self.link(known)?;
            if is_packet(first) && link.early.len() + count <= EARLY_BYTES_MAX {
                link.early.extend_from_slice(first);
                self.again.push(known);
            }
            return Err(io::ErrorKind::Interrupted.into());
        }
        if !is_hello(first) {
            // The sender's address may be forged, so there is no answer.
            return Err(io::ErrorKind::Interrupted.into());
        }
        if let Some(cookies) = &self.cookies {
            let (nonce, cookie) = nonce_and_cookie(first);
            let now = Instant::now();
            if !cookies.takes(now, peer, &nonce, cookie) {
                let cookie = cookie_packet(&nonce, cookies.make(now, peer, &nonce));
                // If there is no room the cookie is lost, and the peer retransmits its Hello.
                drop(pktinfo::send(socket, ends, &cookie));
                self.syscalls.writes += 1;
                return Err(io::ErrorKind::Interrupted.into());
            }
        }
        let opened =
            join(socket, ends.local, peer).and_then(|link| self.add_link(key, link, Some(ends)));
        opened.map_err(interrupted_unless_shortage)?;
        self.link(key)?.early.extend_from_slice(first);
        Ok(peer)
    }

    fn connect(&mut self, key: Key, addr: SocketAddr) -> io::Result<()> {
        let socket = new_socket(addr)?;
        socket.connect(&addr.into())?;
        self.add_link(key, socket.into(), None)
    }

    fn connected(&mut self, key: Key) -> io::Result<bool> {
        // Datagrams need no connection. The first answer shows whether a peer is there.
        self.link(key).map(|_| true)
    }

    fn read(&mut self, key: Key, into: &mut [u8]) -> io::Result<usize> {
        let link = self.link(key)?;
        if let Some(error) = link.unreachable.take() {
            self.again.push(key);
            return Err(error);
        }
        if !link.early.is_empty() && link.early.len() <= into.len() {
            let count = link.early.len();
            into[..count].copy_from_slice(&link.early);
            link.early.clear();
            self.again.push(key);
            return Ok(count);
        }
        let outcome = read_packets(&link.socket, into);
        // An error concerns a datagram that we sent and can hide received ones, so read again.
        let more = match &outcome {
            Ok((_, _, more)) => *more,
            Err(error) => error.kind() != io::ErrorKind::WouldBlock,
        };
        if more {
            self.again.push(key);
        }
        let (count, calls, _) = outcome?;
        self.syscalls.reads += calls;
        if count == 0 {
            // All datagrams were invalid. Zero would mean the end of the stream.
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(count)
    }

    fn write(&mut self, key: Key, from: &[u8]) -> io::Result<usize> {
        let mut segments = self.segments;
        let link = self.link(key)?;
        let (mut wrote, mut calls, mut reported) = (0, 0, false);
        let mut runs = [DatagramRun::default(); RUNS_MAX];
        while wrote < from.len() {
            let count = plan(&from[wrote..], segments, &mut runs);
            calls += 1;
            match mmsg::send(&link.socket, &from[wrote..], &runs[..count]) {
                Ok(sent) => wrote += runs[..sent].iter().map(|run| run.bytes).sum::<usize>(),
                Err(error) => match error.kind() {
                    io::ErrorKind::Interrupted => {}
                    io::ErrorKind::WouldBlock if wrote > 0 => break,
                    io::ErrorKind::WouldBlock => return Err(error),
                    io::ErrorKind::ConnectionRefused => {
                        // The error concerns an earlier datagram, so try this one once more.
                        if reported {
                            wrote += runs[0].bytes;
                        }
                        reported = true;
                        link.unreachable = Some(error);
                    }
                    _ if runs[0].segment < runs[0].bytes && cannot_cut(&error) => segments = false,
                    // No route, too long or no memory: the datagram is lost, as on the network.
                    _ => wrote += runs[0].bytes,
                },
            }
        }
        self.segments = segments;
        self.syscalls.writes += calls;
        if reported {
            self.again.push(key);
        }
        Ok(wrote)
    }

    fn shutdown_write(&mut self, _: Key) {}

    fn close(&mut self, key: Key) {
        let socket = match self.sockets.take(key) {
            Some(OpenSocket::Link(link)) => {
                if let Some(ends) = link.accepted {
                    self.accepted.remove(&ends);
                }
                link.socket
            }
            Some(OpenSocket::Listener { socket, .. }) => socket,
            None => return,
        };
        self.poller.deregister(&mut SourceFd(&socket.as_raw_fd()));
    }

    fn wait(&mut self, timeout: Option<Duration>, events: &mut Vec<Event>) -> io::Result<()> {
        let timeout = if self.again.is_empty() {
            timeout
        } else {
            Some(Duration::ZERO)
        };
        self.syscalls.polls += 1;
        self.poller.wait(timeout, events, |key, event| Event {
            key,
            readable: event.is_readable() || event.is_error(),
            writable: event.is_writable(),
            read_closed: false,
        })?;
        events.extend(self.again.drain(..).map(|key| Event {
            key,
            readable: true,
            writable: false,
            read_closed: false,
        }));
        Ok(())
    }

    fn wake_up(&self) -> WakeUp {
        self.poller.wake_up()
    }

    fn syscalls(&self) -> Syscalls {
        self.syscalls
    }

    fn receive_bytes(&self) -> usize {
        self.receive_bytes
    }
}

/// Whether a datagram looks like a Hello, or asks for a page. It must be as long as our Hello, so
/// that no answer exceeds it.
fn is_hello(datagram: &[u8]) -> bool {
    datagram.len() >= DATAGRAM_HELLO_BYTES && is_packet(datagram) && {
        let header = Header::read(datagram);
        header.tag == MAGIC && PacketKind::is_hello(header.kind) || is_question(datagram)
    }
}
