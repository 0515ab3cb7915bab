//! Charges the budget for what the libraries of HTTP and WebSocket hold for one connection.
//!
//! They do not tell it, so this estimates it from the bytes that pass. A connection without room ends,
//! unless it sends a stream of the order.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::net::Shutdown;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::time::{Instant, Sleep, sleep};

use crate::budget::{Account, StreamAccount, USED_UP};
use crate::exchange::Exchange;
use crate::peer::OpenPeer;

/// What a connection buffers, and so the longest head of a request. Bytes.
pub(crate) const BUFFER_BYTES_MAX: usize = 400 << 10;
/// The library doubles its buffer whenever a read fills it, and an idle connection keeps that buffer.
const READ_BYTES_MAX: usize = (16 << 10) - 1;
/// With such reads, only a long head makes the buffer larger than this.
const SMALL_BUFFER_BYTES: usize = 32 << 10;
/// A request is there as it came, parsed, and decoded.
const COPIES: usize = 3;
/// A connection that closes drops what still comes, until a pause of the first time, or for the second one.
/// Otherwise a reset would keep an early answer, such as 413, from a sender that is still writing.
const LINGERS: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(30)];

pub(crate) struct Metered {
    reader: OwnedReadHalf,
    exchange: Exchange,
    account: Account,
    unsent_slice: StreamAccount,
    /// The size of the buffer for requests, if it is not small.
    large_buffer: usize,
    /// Read since the last write.
    unanswered: usize,
    /// The buffers of a WebSocket keep the sizes of the largest request and the largest write.
    largest_request: usize,
    largest_write: usize,
    /// After an upgrade.
    frames: Option<Frames>,
    /// Once it closes: when it stops reading, and when at the latest.
    lingers: Option<(Pin<Box<Sleep>>, Instant)>,
    _peer: OpenPeer,
}

/// Follows the frames of a WebSocket. Its library reserves memory as soon as it knows a length.
#[derive(Default)]
struct Frames {
    header: Vec<u8>,
    payload_left: usize,
    message: usize,
}

impl Frames {
    /// Returns the longest message that these bytes announce.
    fn follow(&mut self, mut bytes: &[u8]) -> usize {
        let mut longest = 0;
        loop {
            let skipped = self.payload_left.min(bytes.len());
            self.payload_left -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return longest;
            };
            self.header.push(*byte);
            bytes = rest;
            let [first, second, ref more @ ..] = self.header[..] else {
                continue;
            };
            let (length, mask_bytes) = (second & 0x7f, usize::from(second >> 7) * 4);
            let length_bytes = match length {
                126 => 2,
                127 => 8,
                _ => 0,
            };
            let Some(long) = more.get(..length_bytes) else {
                continue;
            };
            let digits = long.iter().map(|byte| usize::from(*byte));
            let long = digits.reduce(|sum, digit| sum.saturating_mul(256) | digit);
            let length = long.unwrap_or(length.into());
            match first & 0x0f {
                0 => self.message = self.message.saturating_add(length),
                1 | 2 => self.message = length,
                _ => {}
            }
            longest = longest.max(self.message).max(length);
            self.payload_left = length.saturating_add(mask_bytes);
            self.header.clear();
        }
    }
}

impl Metered {
    pub fn new(reader: OwnedReadHalf, peer: OpenPeer, exchange: Exchange) -> Metered {
        Metered {
            reader,
            account: exchange.account(),
            exchange,
            unsent_slice: StreamAccount::default(),
            large_buffer: 0,
            unanswered: 0,
            largest_request: 0,
            largest_write: 0,
            frames: None,
            lingers: None,
            _peer: peer,
        }
    }

    fn stream(&self) -> &TcpStream {
        self.reader.as_ref()
    }

    fn poll_send(&self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.stream().poll_write_ready(cx))?;
            match self.stream().try_write_vectored(slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn poll_read_little(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > SMALL_BUFFER_BYTES {
            // The library has doubled the buffer, and offers the free part.
            self.large_buffer = self.large_buffer.max(2 * buffer.remaining());
            self.exchange.on_large_buffer();
        }
        if buffer.remaining() <= READ_BYTES_MAX {
            return Pin::new(&mut self.reader).poll_read(cx, buffer);
        }
        let mut bytes = [MaybeUninit::uninit(); READ_BYTES_MAX];
        let mut little = ReadBuf::uninit(&mut bytes);
        ready!(Pin::new(&mut self.reader).poll_read(cx, &mut little))?;
        buffer.put_slice(little.filled());
        Poll::Ready(Ok(()))
    }

    fn charge(&mut self) -> io::Result<()> {
        let held = match self.frames {
            Some(_) => self.largest_request.saturating_mul(COPIES),
            None => self.unanswered * COPIES + self.large_buffer,
        };
        let (slice, answer) = match self.exchange.is_stream() {
            true => (self.largest_write, 0),
            false => (0, self.largest_write),
        };
        self.unsent_slice.hold(slice);
        let fits = self.account.hold(held.saturating_add(answer));
        fits.then_some(()).ok_or_else(|| io::Error::other(USED_UP))
    }
}

/// Answers with status 503. Returns whether the socket has taken that at once.
pub(crate) fn refuse(stream: &TcpStream, why: &str) -> bool {
    let head = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-length";
    let refusal = format!("{head}: {}\r\n\r\n{why}\n", why.len() + 1);
    rustix::io::write(stream, refusal.as_bytes()).is_ok()
}

impl AsyncRead for Metered {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        ready!(this.poll_read_little(cx, buffer))?;
        let read = &buffer.filled()[before..];
        this.unanswered += read.len();
        let request = this
            .frames
            .as_mut()
            .map_or(this.unanswered, |frames| frames.follow(read));
        this.largest_request = this.largest_request.max(request);
        let charged = this.charge();
        if charged.is_err() {
            buffer.set_filled(before);
            match this.frames {
                // A frame that closes with code 1013: try again later.
                Some(_) => drop(this.stream().try_write(&[0x88, 2, 0x03, 0xf5])),
                // A client that pipelines would take the 503 for an earlier answer that is still due.
                None if !this.exchange.cut() || this.largest_write > 0 => {}
                None if refuse(this.stream(), USED_UP) => this.exchange.on_refused(),
                None => {}
            }
            // No other answer may follow.
            let _ = rustix::net::shutdown(this.stream(), Shutdown::Write);
        }
        Poll::Ready(charged)
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        if this.frames.is_some() {
            this.largest_write = this.largest_write.max(bytes);
        } else if this.unanswered > 0
            && slices
                .first()
                .is_some_and(|first| first.starts_with(b"HTTP/1.1 101"))
        {
            this.frames = Some(Frames::default());
        }
        this.unanswered = 0;
        let written = this.poll_send(cx, slices);
        let is_complete = matches!(written, Poll::Ready(Ok(count)) if count == bytes);
        this.exchange.on_write(is_complete);
        // The whole answer stays in memory until its last byte has left.
        if !is_complete {
            this.largest_write = this.largest_write.max(bytes);
        } else if this.frames.is_none() {
            this.largest_write = 0;
        }
        this.charge()?;
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (this, [pause, most]) = (self.get_mut(), LINGERS);
        if this.lingers.is_none() {
            rustix::net::shutdown(this.stream(), Shutdown::Write)?;
        }
        let (timer, latest) = this
            .lingers
            .get_or_insert_with(|| (Box::pin(sleep(pause)), Instant::now() + most));
        let mut bytes = [0; 16 << 10];
        while timer.as_mut().poll(cx).is_pending() {
            let mut dropped = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut this.reader).poll_read(cx, &mut dropped));
            if read.is_err() || dropped.filled().is_empty() {
                break;
            }
            timer.as_mut().reset((Instant::now() + pause).min(*latest));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frames_of_one_message_add_up_however_the_bytes_come() {
        let text = [&[0x01, 0xfe, 1, 0][..], &[0xff; 4 + 256]].concat();
        let (ping, rest) = (
            [0x89, 0x80, 1, 2, 3, 4],
            [0x80, 0xff, 0, 0, 0, 0, 0, 1, 0, 0],
        );
        let bytes = [&text[..], &ping, &rest].concat();
        for size in 1..bytes.len() {
            let mut frames = Frames::default();
            let longest = bytes.chunks(size).map(|piece| frames.follow(piece)).max();
            assert_eq!(longest, Some(256 + 65_536));
        }
    }
}
