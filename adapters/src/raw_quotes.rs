//! Lets a URL have quotes and comparisons as people type them: `/tx_search?query="tx.height>5"`.
//!
//! The HTTP library refuses these characters, so a connection encodes them in the first line of each
//! request. It stops for good at the first request that may have a body or an upgrade.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const ENDING_HEADERS: [&[u8]; 3] = [b"content-length", b"transfer-encoding", b"upgrade"];
/// The longest of them.
const BEGINNING_BYTES: usize = 17;

#[derive(Default)]
struct Encoder {
    is_off: bool,
    is_in_headers: bool,
    /// Of the present line, in lower case.
    beginning: Vec<u8>,
}

impl Encoder {
    fn encode(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        for byte in bytes {
            match byte {
                b'"' | b'<' | b'>' if !self.is_off && !self.is_in_headers => {
                    out.extend(format!("%{byte:02X}").bytes());
                }
                _ => out.push(*byte),
            }
            if *byte == b'\n' {
                let line = self.beginning.trim_ascii_end();
                self.is_off |= match self.is_in_headers {
                    true => ENDING_HEADERS.iter().any(|name| line.starts_with(name)),
                    false => !line.starts_with(b"get "),
                };
                self.is_in_headers = !line.is_empty();
                self.beginning.clear();
            } else if self.beginning.len() < BEGINNING_BYTES {
                self.beginning.push(byte.to_ascii_lowercase());
            }
        }
    }
}

pub(crate) struct RawQuotes<S> {
    stream: S,
    encoder: Encoder,
    unread: Vec<u8>,
}

impl<S> RawQuotes<S> {
    pub fn new(stream: S) -> Self {
        RawQuotes {
            stream,
            encoder: Encoder::default(),
            unread: Vec::new(),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RawQuotes<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let RawQuotes {
            stream,
            encoder,
            unread,
        } = self.get_mut();
        if unread.is_empty() {
            let before = buffer.filled().len();
            ready!(Pin::new(stream).poll_read(cx, buffer))?;
            if encoder.is_off {
                return Poll::Ready(Ok(()));
            }
            encoder.encode(&buffer.filled()[before..], unread);
            buffer.set_filled(before);
        }
        let rest = unread.split_off(unread.len().min(buffer.remaining()));
        buffer.put_slice(&std::mem::replace(unread, rest));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RawQuotes<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_first_lines_change_however_the_bytes_come() {
        let get = "GET /a?b=\"<\" HTTP/1.1\r\nif-match: \"x\"\r\n\r\n";
        let encoded = get.replacen("\"<\"", "%22%3C%22", 1);
        for other in [
            "POST /a HTTP/1.1\r\n\r\n",
            "GET /a HTTP/1.1\r\nContent-Length: 99\r\n\r\n",
        ] {
            for size in 1..200 {
                let (mut encoder, mut out) = (Encoder::default(), Vec::new());
                for piece in [get, get, other, get].concat().as_bytes().chunks(size) {
                    encoder.encode(piece, &mut out);
                }
                assert_eq!(out, [&encoded, &encoded, other, get].concat().as_bytes());
            }
        }
    }
}
