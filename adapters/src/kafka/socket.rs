//! Frames on a connection, with or without TLS: `length i32 | request or response`.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use rustix::net::Shutdown;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::tcp::OwnedReadHalf;
use tokio::time::{Instant, timeout};

use super::api::Close;
use super::memory::{Charge, Memory, Within, is_short};
use super::tls::Tls;
use crate::budget::USED_UP;
use crate::peer::Peer;

pub(super) const FRAME_BYTES_MAX: usize = 16 << 20;
const BUFFER_BYTES: usize = 2 << 10;
/// A frame gets its memory only after this much has arrived, so most false lengths take none.
const BEGINNING_BYTES: usize = 8 << 10;
/// How long a frame may wait for its next bytes, or for memory.
const PATIENCE: Duration = Duration::from_secs(30);
/// While others wait for memory, a frame may pause only this long, and take only [`PATIENCE`] in all.
const PAUSE_MAX: Duration = Duration::from_secs(2);
const LINGER: Duration = Duration::from_secs(1);
/// The first bytes of a TLS handshake, read as a length.
const TLS_HELLO: u32 = 0x1603;

pub(super) struct Input(BufReader<Box<dyn AsyncRead + Send + Unpin>>);

pub(super) struct Output(Box<dyn AsyncWrite + Send + Unpin>);

/// The peer owns the half for writing, because an eviction needs it, too.
struct PeerWriter(Arc<Peer>);

pub(super) async fn open(
    reader: OwnedReadHalf,
    peer: &Arc<Peer>,
    tls: Option<&Tls>,
) -> Result<(Input, Output), Close> {
    let writer = PeerWriter(Arc::clone(peer));
    let Some(tls) = tls else {
        return Ok((Input::new(Box::new(reader)), Output(Box::new(writer))));
    };
    let stream = tls.acceptor().accept(tokio::io::join(reader, writer)).await;
    let stream = stream.map_err(|error| match error.kind() {
        ErrorKind::InvalidData => Close::Because(format!(
            "its TLS handshake failed: {error}; check the client's security.protocol, and that it trusts the certificate"
        )),
        _ => Close::Quietly,
    })?;
    let (reader, writer) = tokio::io::split(stream);
    Ok((Input::new(Box::new(reader)), Output(Box::new(writer))))
}

impl Input {
    fn new(reader: Box<dyn AsyncRead + Send + Unpin>) -> Input {
        Input(BufReader::with_capacity(BUFFER_BYTES, reader))
    }

    /// Waits for the next frame, and for its memory. After a drop, the connection is unusable.
    pub async fn frame(
        &mut self,
        bytes_max: usize,
        memory: &Memory,
    ) -> Result<(Bytes, Charge), Close> {
        let length = self.0.read_u32().await?;
        if length >> 16 == TLS_HELLO {
            let why = "it begins a TLS handshake; give the gateway --kafka-tls-cert, or change the client's security.protocol";
            return Err(Close::Because(why.to_owned()));
        }
        let length = length as usize;
        if length > bytes_max {
            return Err(Close::Because(format!(
                "its request claims {length} bytes, and the limit is {bytes_max}"
            )));
        }
        let mut frame = Vec::new();
        let mut charge = memory.charge();
        self.fill(&mut frame, length.min(BEGINNING_BYTES)).await?;
        let deadline = Instant::now() + PATIENCE;
        if !charge.cover(length, Within::Half, deadline).await {
            return Err(Close::Because(USED_UP.to_owned()));
        }
        self.fill(&mut frame, length).await?;
        Ok((frame.into(), charge))
    }

    /// Unread input would reset the connection, and the client would miss its last answers.
    pub async fn discard(mut self) {
        let _ = timeout(
            LINGER,
            tokio::io::copy_buf(&mut self.0, &mut tokio::io::sink()),
        )
        .await;
    }

    async fn fill(&mut self, frame: &mut Vec<u8>, length: usize) -> Result<(), Close> {
        frame.reserve_exact(length - frame.len());
        let mut waited = Duration::ZERO;
        let mut paused = Duration::ZERO;
        while let missing @ 1.. = length - frame.len() {
            let is_slow = paused >= PAUSE_MAX || waited >= PATIENCE;
            if is_slow && length > BEGINNING_BYTES && is_short() {
                let why = "its request arrives too slowly, and other requests need its memory";
                return Err(Close::Because(why.to_owned()));
            }
            if paused >= PATIENCE {
                let why = "the rest of its request did not arrive";
                return Err(Close::Because(why.to_owned()));
            }
            let began = Instant::now();
            match timeout(PAUSE_MAX, self.0.read_buf(&mut frame.limit(missing))).await {
                Ok(Ok(1..)) => paused = Duration::ZERO,
                Ok(_) => return Err(Close::Quietly),
                Err(_) => paused += PAUSE_MAX,
            }
            waited += began.elapsed();
        }
        Ok(())
    }
}

impl Output {
    pub async fn send(&mut self, mut frame: &mut [IoSlice<'_>]) -> io::Result<()> {
        while !frame.is_empty() {
            match self.0.write_vectored(frame).await? {
                0 => return Err(ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut frame, written),
            }
        }
        self.0.flush().await
    }

    pub async fn close(mut self) {
        let _ = timeout(LINGER, self.0.shutdown()).await;
    }
}

impl AsyncWrite for PeerWriter {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream = self.0.stream();
        loop {
            ready!(stream.poll_write_ready(context))?;
            match stream.try_write_vectored(slices) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(rustix::net::shutdown(self.0.stream(), Shutdown::Write)?))
    }
}
