//! Reads and writes streams: few bytes through the ring, many with a system call and without a copy.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvAncillaryBuffer, RecvFlags, recvmsg};
use socket2::SockAddr;

use super::UringDriver;
use super::slot::{Connecting, SEND_BYTES_MAX, SendState, SocketRole, Stream, StreamEnd, error_of};
use crate::driver::Key;
use crate::tcp;

/// A copy of fewer bytes costs less than a system call.
const DIRECT_BYTES_MIN: usize = 8 * 1024;
/// If a socket is full, the kernel waits for room with this many of the bytes that did not fit.
const WAITING_BYTES: usize = 2048;

impl UringDriver {
    pub(super) fn start_connect(
        &mut self,
        key: Key,
        addr: SocketAddr,
        segment_bytes_max: Option<u16>,
    ) -> io::Result<()> {
        let socket = tcp::segments::socket(addr, segment_bytes_max)?;
        tcp::configure(&socket)?;
        let addr = Box::new(SockAddr::from(addr));
        let index = self.put(key, socket.into(), SocketRole::Stream(Stream::default()));
        let slot = &mut self.slots[index as usize];
        let entry = slot.connect_entry(index, &addr);
        slot.stream()?.connecting = Connecting::To(addr);
        self.push(index, entry);
        Ok(())
    }

    /// Fills the first buffer, then the second one.
    pub(super) fn receive(&mut self, key: Key, mut into: [&mut [u8]; 2]) -> io::Result<usize> {
        let &index = self.keys.get(key).ok_or(io::ErrorKind::NotConnected)?;
        let stream = self.slots[index as usize].stream()?;
        let mut count = 0;
        for buffer in &mut into {
            let aside = stream.aside.len().min(buffer.len());
            buffer[..aside].copy_from_slice(&stream.aside[..aside]);
            stream.aside.drain(..aside);
            let copied = aside + self.buffers.read(&mut stream.chunks, &mut buffer[aside..]);
            *buffer = &mut std::mem::take(buffer)[copied..];
            count += copied;
        }
        let room = into[0].len() + into[1].len();
        if room > 0 && stream.has_more && !stream.armed {
            count += self.receive_directly(index, into);
        }
        self.list_unarmed(index);
        match self.slots[index as usize].stream()?.end {
            _ if count > 0 || room == 0 => Ok(count),
            None => Err(io::ErrorKind::WouldBlock.into()),
            Some(StreamEnd::Closed) => Ok(0),
            Some(StreamEnd::Failed(number)) => Err(error_of(number)),
        }
    }

    /// Returns the number of bytes. The next receive in the ring finds the end of the stream.
    fn receive_directly(&mut self, index: u32, into: [&mut [u8]; 2]) -> usize {
        let slot = &mut self.slots[index as usize];
        let socket = slot.socket.as_ref().expect("the slot holds a socket");
        let room = into[0].len() + into[1].len();
        let (both, none) = (
            &mut into.map(IoSliceMut::new),
            &mut RecvAncillaryBuffer::default(),
        );
        self.syscalls.reads += 1;
        let received = recvmsg(socket, both, none, RecvFlags::DONTWAIT).map(|one| one.bytes);
        if let Ok(stream) = slot.stream() {
            stream.has_more = received == Ok(room);
        }
        received.unwrap_or_else(|error| {
            if !matches!(error, Errno::AGAIN | Errno::INTR) {
                self.ended(index, StreamEnd::Failed(error.raw_os_error()));
            }
            0
        })
    }

    pub(super) fn send(&mut self, key: Key, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        if total < DIRECT_BYTES_MIN {
            return self.send_copy(key, parts, false);
        }
        let index = self.idle_stream(key)?;
        let socket = self.slots[index as usize].socket.as_ref();
        self.syscalls.writes += 1;
        let sent = match tcp::send_parts(socket.expect("the slot holds a socket"), parts) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            sent => sent?,
        };
        let mut skipped = sent;
        for part in parts {
            if let Some(rest) = part.get(skipped..).filter(|rest| !rest.is_empty()) {
                let rest = &rest[..rest.len().min(WAITING_BYTES)];
                let has_more = sent + rest.len() < total;
                return Ok(sent + self.send_copy(key, &[IoSlice::new(rest)], has_more)?);
            }
            skipped -= part.len();
        }
        Ok(sent)
    }

    /// Sends a copy with the next wait. `has_more`: whether the loop wants an event after that.
    pub(super) fn send_copy(
        &mut self,
        key: Key,
        parts: &[IoSlice<'_>],
        has_more: bool,
    ) -> io::Result<usize> {
        let index = self.idle_stream(key)?;
        let sending = &mut self.slots[index as usize].sending;
        sending.bytes.clear();
        sending.wanted = has_more;
        for part in parts {
            let count = part.len().min(SEND_BYTES_MAX - sending.bytes.len());
            sending.bytes.extend_from_slice(&part[..count]);
            sending.wanted |= count < part.len();
        }
        let count = sending.bytes.len();
        self.try_send(index);
        Ok(count)
    }

    /// The slot of a stream that can send now.
    fn idle_stream(&mut self, key: Key) -> io::Result<u32> {
        let (index, slot) = self.slot_of(key)?;
        let stream = slot.stream()?;
        if let Some(StreamEnd::Failed(number)) = stream.end {
            return Err(error_of(number));
        }
        if !matches!(stream.connecting, Connecting::Done) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if slot.sending.state == SendState::Trying {
            // A second write in one turn is rare. Submit the first one now.
            self.enter(Some(Duration::ZERO))?;
        }
        let sending = &mut self.slots[index as usize].sending;
        if sending.state != SendState::Idle {
            sending.wanted = true;
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(index)
    }
}
