//! A state in one file: a snapshot that a client has fetched, or that a mirror has made.
//!
//! ```text
//! file    frame of the head | frame of a chunk … | empty frame
//! frame   length u32 | xxh3 u64, seeded with the number of the frame | bytes
//! head    MAGIC | id of the first epoch [32] | epoch | decree | results [32] | limit of a session     postcard
//! ```
//!
//! The chunks are an image of `execution/snapshot/`.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::disk::file_system::{self, Access, Stream};
use crate::disk::folder::File;
use crate::disk::frame::FrameCodec;
use crate::disk::newer;
use crate::execution::session::SessionReader;
use crate::execution::snapshot::ImageReader;
use crate::execution::state_machine::{ChunkSource, StateMachine};
use crate::serialization::prefixed;
use crate::types::{Decree, Digest, Timestamp};

const MAGIC: &[u8] = b"twostep state 1\n";
const FRAMES: FrameCodec = FrameCodec::plain(64 << 20);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    pub cluster: [u8; 32],
    pub epoch: u32,
    pub decree: u64,
    pub results: [u8; 32],
    session_bytes_max: usize,
}

impl Head {
    pub fn new(epoch: &Configuration, decree: Decree, results: Digest) -> Head {
        Head {
            cluster: epoch.shared_scope().cluster().0,
            epoch: epoch.epoch().0,
            decree: decree.0,
            results: results.0,
            session_bytes_max: SessionReader::session_bytes_max(epoch.limits()),
        }
    }
}

/// The state after one decree, in a file. [`Client::fetch_snapshot`](super::Client::fetch_snapshot) writes it.
#[derive(Debug)]
pub struct SavedState {
    pub(crate) head: Head,
    pub(crate) frames: Frames,
}

#[derive(Debug)]
pub(crate) struct Frames {
    file: Box<dyn Stream>,
    read: u64,
    has_ended: bool,
}

impl SavedState {
    /// Opens the file.
    ///
    /// # Errors
    /// If it cannot be read, or is no such file.
    pub fn open(path: &Path) -> io::Result<SavedState> {
        let (mut frames, mut head) = (Frames::open(path)?, Vec::new());
        frames.next(&mut head)?;
        let head = head
            .strip_prefix(MAGIC)
            .and_then(|head| postcard::from_bytes(head).ok());
        Ok(SavedState {
            head: head.ok_or_else(unknown)?,
            frames,
        })
    }

    /// The last decree that the state includes. Follow from the next one.
    pub fn decree(&self) -> Decree {
        Decree(self.head.decree)
    }

    /// Gives the state to [`StateMachine::restore`]. Returns the agreed time of its decree.
    ///
    /// # Errors
    /// If the file is damaged, or the state machine refuses it.
    pub fn restore(mut self, machine: &mut impl StateMachine) -> io::Result<Timestamp> {
        ImageReader::new(&mut self.frames, self.head.session_bytes_max)
            .restore_only(machine)
            .map(|(time, _)| time)
    }
}

/// Whether all checksums of the file are right.
pub(crate) fn is_whole(path: &Path) -> io::Result<bool> {
    let (mut frames, mut chunk) = (Frames::open(path)?, Vec::new());
    loop {
        match frames.next(&mut chunk) {
            Ok(true) => {}
            Ok(false) => return Ok(true),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(false),
            Err(error) => return Err(error),
        }
    }
}

fn unknown() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the file holds no state in a format that this release reads",
    )
}

fn damaged() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the file is damaged, or holds no state",
    )
}

impl Frames {
    fn open(path: &Path) -> io::Result<Frames> {
        Ok(Frames {
            file: file_system::open_stream(path)?,
            read: 0,
            has_ended: false,
        })
    }
}

impl ChunkSource for Frames {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        if self.has_ended {
            return Ok(false);
        }
        match FRAMES.with_checksum(self.read).read(&mut self.file, chunk) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(damaged()),
            read => read?.ok_or_else(damaged)?,
        };
        // The later frames of a newer format may look corrupt, so nobody must reach them.
        if self.read == 0 && newer::has_newer_magic(chunk, MAGIC) {
            return Err(newer::error());
        }
        (self.read, self.has_ended) = (self.read + 1, chunk.is_empty());
        Ok(!self.has_ended)
    }
}

/// Replaces a file by a whole new one, or leaves it.
#[derive(Debug)]
pub(crate) struct StateWriter {
    file: Box<dyn File>,
    paths: [PathBuf; 2],
    frames: u64,
    bytes: u64,
}

impl StateWriter {
    pub fn create(path: &Path, head: Head) -> io::Result<StateWriter> {
        let new = path.with_added_extension("new");
        let file = file_system::open(&new, Access::WriteOrCreate)?;
        file.set_len(0)?;
        let mut writer = StateWriter {
            file,
            paths: [new, path.to_owned()],
            frames: 0,
            bytes: 0,
        };
        writer.write(&prefixed(MAGIC, &head))?;
        Ok(writer)
    }

    pub fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        let header = FRAMES.with_checksum(self.frames).header(0, chunk)?;
        for piece in [&header, chunk] {
            self.file.write_at(piece, self.bytes)?;
            self.bytes += piece.len() as u64;
        }
        self.frames += 1;
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.write(&[])?;
        self.file.sync()?;
        file_system::rename_durably(&self.paths[0], &self.paths[1])
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        // After `finish` there is none.
        let _ = file_system::remove_file(&self.paths[0]);
    }
}
