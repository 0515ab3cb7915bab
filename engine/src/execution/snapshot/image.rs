//! Converts the state of an executor into one stream of bytes, and back. It begins with the agreed time.

use std::fmt;
use std::io;

use super::CHUNK_BYTES_MAX;
use super::resting::OrderedSince;
use crate::disk::frame::FrameCodec;
use crate::execution::open_transactions::{OpenTransactions, TransactionImage};
use crate::execution::session::SessionImage;
use crate::execution::state_machine::{ChunkSource, SnapshotReader, StateMachine};
use crate::types::{Decree, Timestamp};

/// The image collects sessions into frames of at least this length. Only the last may be shorter.
const SESSION_FRAME_BYTES: usize = 64 << 10;
/// An image has three parts: the clients, the sessions and the state. An empty frame ends each part.
/// The frames of open transactions follow, up to the end.
const PARTS: usize = 3;

/// The clients, the session table and the state after one decree. Execution continues while the manager reads
/// the image.
pub struct Image {
    decree: Decree,
    chunk_bytes: usize,
    /// What is left of the encoded list.
    clients: Vec<u8>,
    sessions: SessionImage,
    state: Box<dyn SnapshotReader>,
    transactions: TransactionImage,
    stage: Stage,
    /// The length of the current frame, or first the agreed time, and then its content. The first `cut`
    /// bytes of both are in chunks already.
    frame: Vec<u8>,
    chunk: Vec<u8>,
    cut: usize,
    /// None if somebody waits for the image.
    pub(crate) ordered_since: Option<OrderedSince>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Clients,
    Sessions,
    State,
    Transactions,
}

impl Image {
    /// An image of the state after a decree, in chunks of `chunk_bytes`.
    pub fn new(
        (decree, time): (Decree, Timestamp),
        chunk_bytes: usize,
        clients: Vec<u8>,
        sessions: SessionImage,
        state: Box<dyn SnapshotReader>,
    ) -> Image {
        Image {
            decree,
            chunk_bytes,
            clients,
            sessions,
            state,
            transactions: TransactionImage::default(),
            stage: Stage::Clients,
            frame: time.0.to_le_bytes().to_vec(),
            cut: 0,
            chunk: Vec::new(),
            ordered_since: None,
        }
    }

    pub(crate) fn with_transactions(self, transactions: TransactionImage) -> Image {
        Image {
            transactions,
            ..self
        }
    }

    /// The last decree that the image includes.
    pub fn decree(&self) -> Decree {
        self.decree
    }

    /// Appends the next chunk to `chunk`, which must be empty; false at the end.
    pub fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        while chunk.len() < self.chunk_bytes {
            if self.cut == self.frame.len() + self.chunk.len() && !self.next_frame()? {
                break;
            }
            let rest = match self.cut.checked_sub(self.frame.len()) {
                None => &self.frame[self.cut..],
                Some(cut) => &self.chunk[cut..],
            };
            let fits = rest.len().min(self.chunk_bytes - chunk.len());
            chunk.extend_from_slice(&rest[..fits]);
            self.cut += fits;
        }
        Ok(!chunk.is_empty())
    }

    /// Builds the next frame; false at the end.
    fn next_frame(&mut self) -> io::Result<bool> {
        self.frame.clear();
        self.chunk.clear();
        self.cut = 0;
        match self.stage {
            Stage::Clients => {
                let len = self.clients.len().min(SESSION_FRAME_BYTES);
                self.chunk.extend(self.clients.drain(..len));
                if self.chunk.is_empty() {
                    self.stage = Stage::Sessions;
                }
            }
            Stage::Sessions => {
                while self.chunk.len() < SESSION_FRAME_BYTES && self.sessions.next(&mut self.chunk)
                {
                }
                if self.chunk.is_empty() {
                    self.stage = Stage::State;
                }
            }
            Stage::State => {
                // Skip empty chunks, because an empty frame marks the end of the state.
                while self.state.next(&mut self.chunk)? && self.chunk.is_empty() {}
                if self.chunk.len() > CHUNK_BYTES_MAX {
                    let len = self.chunk.len();
                    return Err(io::Error::other(format!(
                        "the state machine wrote a chunk of {len} bytes, above {CHUNK_BYTES_MAX}"
                    )));
                }
                if self.chunk.is_empty() {
                    self.stage = Stage::Transactions;
                }
            }
            Stage::Transactions => {
                if !self.transactions.next(&mut self.chunk)? {
                    return Ok(false);
                }
            }
        }
        let header = FrameCodec::plain(usize::MAX).header(0, &self.chunk)?;
        self.frame.extend_from_slice(&header);
        Ok(true)
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image")
            .field("decree", &self.decree)
            .finish_non_exhaustive()
    }
}

/// Reads the frames of an image from its chunks.
pub struct ImageReader<'a> {
    chunks: &'a mut dyn ChunkSource,
    chunk: Vec<u8>,
    read: usize,
    frame_bytes_max: usize,
    /// The number of parts that were read to their end.
    ended: usize,
}

impl ImageReader<'_> {
    /// Reads an image whose sessions take at most `session_bytes_max` bytes each.
    pub fn new(chunks: &mut dyn ChunkSource, session_bytes_max: usize) -> ImageReader<'_> {
        ImageReader {
            chunks,
            chunk: Vec::new(),
            read: 0,
            frame_bytes_max: CHUNK_BYTES_MAX.max(SESSION_FRAME_BYTES + session_bytes_max),
            ended: 0,
        }
    }

    /// The agreed time of the decree. It comes first.
    pub fn time(&mut self) -> io::Result<Timestamp> {
        let mut time = Vec::new();
        self.read_to(&mut time, 8)?;
        let time = time.try_into().expect("eight bytes were read");
        Ok(Timestamp(u64::from_le_bytes(time)))
    }

    /// Replaces `frame` by the next frame of the current part; false at the end of the part.
    pub fn next_frame(&mut self, frame: &mut Vec<u8>) -> io::Result<bool> {
        frame.clear();
        if self.ended == PARTS {
            return Ok(false);
        }
        self.read_frame(frame)?;
        self.ended += usize::from(frame.is_empty());
        Ok(!frame.is_empty())
    }

    fn read_frame(&mut self, frame: &mut Vec<u8>) -> io::Result<()> {
        let codec = FrameCodec::plain(self.frame_bytes_max);
        let read = codec.read_with(frame, |out, len| self.read_to(out, len))?;
        read.map(drop)
            .ok_or_else(|| broken("a frame is longer than any can be"))
    }

    /// Gives the state to `machine`, without clients and sessions. Returns its agreed time, and the
    /// tables that follow it.
    pub(crate) fn restore_only(
        mut self,
        machine: &mut impl StateMachine,
    ) -> io::Result<(Timestamp, OpenTransactions)> {
        let (time, mut frame) = (self.time()?, Vec::new());
        for _part in ["clients", "sessions"] {
            while self.next_frame(&mut frame)? {}
        }
        machine.restore(&mut self)?;
        self.finish().map(|open| (time, open))
    }

    /// The last decree whose operations have expired.
    pub(crate) fn expired_decree(mut self) -> io::Result<Decree> {
        self.time()?;
        Ok(self.finish()?.expired_decree())
    }

    /// Skips the rest of the state, and reads what follows it.
    pub(crate) fn finish(mut self) -> io::Result<OpenTransactions> {
        let mut frame = Vec::new();
        while self.ended < PARTS {
            self.next_frame(&mut frame)?;
        }
        let mut open = OpenTransactions::default();
        while self.has_more()? {
            self.read_frame(&mut frame)?;
            open.feed(&frame)?;
        }
        Ok(open)
    }

    fn has_more(&mut self) -> io::Result<bool> {
        if self.read < self.chunk.len() {
            return Ok(true);
        }
        self.read = 0;
        Ok(self.chunks.next(&mut self.chunk)? && !self.chunk.is_empty())
    }

    fn read_to(&mut self, out: &mut Vec<u8>, len: usize) -> io::Result<()> {
        while out.len() < len {
            if !self.has_more()? {
                return Err(broken("it ends too early"));
            }
            let rest = &self.chunk[self.read..];
            let fits = rest.len().min(len - out.len());
            out.extend_from_slice(&rest[..fits]);
            self.read += fits;
        }
        Ok(())
    }
}

impl ChunkSource for ImageReader<'_> {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        self.next_frame(chunk)
    }
}

fn broken(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the chunks are not an image of state and sessions: {what}"),
    )
}
