//! The file with which a migrated cluster begins: the old snapshot, and the operations after it.
//!
//! ```text
//! file        "twostep migration 1\n" | part …
//! part        frame "S" | a frame for each chunk of the state | empty frame
//!             frame "O" decree u64 client [16] session decree u64 index u32 seq u64 operation
//! frame       length u32 | bytes                                    an empty frame ends the file
//! ```
//!
//! The cluster file names its digest as `backup`, so all learners begin with the same state.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use super::format2_requests::{Bytes, Request};
use crate::disk::frame::FrameCodec;
use crate::disk::newer;
use crate::execution::state_machine::{ChunkSource, Context, StateMachine};
pub use crate::node::setup::migrated_file::MIGRATED_FILE as FILE;
use crate::node::setup::migrated_file::migrated_hasher;
use crate::types::{ClientId, Decree, Digest, Seq, Timestamp};

const FORMAT: &[u8; 20] = b"twostep migration 1\n";
const FRAMES: FrameCodec = FrameCodec::plain(1 << 30);

pub struct FirstStateWriter(BufWriter<File>);

impl FirstStateWriter {
    #[expect(clippy::disallowed_methods, reason = "no migration is simulated")]
    pub fn create(path: &Path) -> io::Result<FirstStateWriter> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?;
        let mut file = BufWriter::new(file);
        file.write_all(FORMAT)?;
        Ok(FirstStateWriter(file))
    }

    /// Its chunks follow, and then an empty one.
    pub fn begin_snapshot(&mut self) -> io::Result<()> {
        self.chunk(b"S")
    }

    pub fn chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.0.write_all(&FRAMES.header(0, chunk)?)?;
        self.0.write_all(chunk)
    }

    pub fn operation(&mut self, decree: Decree, request: &Request<'_>) -> io::Result<()> {
        let fields: [&[u8]; 7] = [
            b"O",
            &decree.0.to_le_bytes(),
            &request.client.0,
            &request.session.decree.0.to_le_bytes(),
            &request.session.index.to_le_bytes(),
            &request.seq.0.to_le_bytes(),
            request.operation,
        ];
        self.chunk(&fields.concat())
    }

    /// Returns the digest of the file.
    pub fn finish(mut self) -> io::Result<Digest> {
        self.chunk(&[])?;
        digest(&mut self.0.into_inner()?)
    }
}

/// Makes the folder `backup` with a durable copy.
#[expect(clippy::disallowed_methods, reason = "no migration is simulated")]
pub fn copy(file: &Path, backup: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(backup)?;
    fs::copy(file, backup.join(FILE))?;
    let made = [backup.join(FILE), backup.to_owned(), backup.join("..")];
    made.iter()
        .try_for_each(|path| File::open(path)?.sync_all())
}

/// Gives the state to `machine`, if the file has the digest `root`.
#[expect(clippy::disallowed_methods, reason = "no migration is simulated")]
pub fn load(path: &Path, root: Digest, machine: &mut dyn StateMachine) -> io::Result<()> {
    let (mut file, mut format) = (File::open(path)?, [0; FORMAT.len()]);
    file.read_exact(&mut format)?;
    if newer::has_newer_magic(&format, FORMAT) {
        return Err(newer::error());
    }
    if format != *FORMAT || digest(&mut file)? != root {
        return Err(io::Error::other(
            "this is not the file that the cluster began with",
        ));
    }
    io::Seek::seek(&mut file, io::SeekFrom::Start(FORMAT.len() as u64))?;
    let (mut file, mut frame, mut reply) = (BufReader::new(file), Vec::new(), Vec::new());
    while read_frame(&mut file, &mut frame)? {
        if frame == b"S" {
            let mut chunks = Chunks {
                file: &mut file,
                has_ended: false,
            };
            machine.restore(&mut chunks)?;
            while chunks.next(&mut frame)? {}
        } else {
            let (context, operation) = operation(&frame[1..]).ok_or(io::ErrorKind::InvalidData)?;
            reply.clear();
            machine.execute_migrated(&context, operation, &mut reply);
        }
    }
    machine
        .trouble()
        .map_or(Ok(()), |trouble| Err(trouble.into()))
}

/// Replaces `frame` by the next one. False if that is empty.
pub fn read_frame(from: &mut impl Read, frame: &mut Vec<u8>) -> io::Result<bool> {
    FRAMES
        .read(from, frame)?
        .ok_or(io::ErrorKind::InvalidData)?;
    Ok(!frame.is_empty())
}

fn operation(frame: &[u8]) -> Option<(Context, &[u8])> {
    let mut frame = Bytes(frame);
    let context = Context {
        decree: Decree(frame.u64()?),
        // That release had no agreed time, and told state machines no limit.
        time: Timestamp(0),
        client: ClientId(frame.array()?),
        session: frame.session()?,
        seq: Seq(frame.u64()?),
        reply_bytes_max: usize::MAX,
        release: 0,
    };
    Some((context, frame.0))
}

fn digest(file: &mut File) -> io::Result<Digest> {
    io::Seek::rewind(file)?;
    let (mut hasher, mut file) = (migrated_hasher(), BufReader::with_capacity(1 << 20, file));
    while let bytes @ [_, ..] = file.fill_buf()? {
        let len = bytes.len();
        hasher.update(bytes);
        file.consume(len);
    }
    Ok(hasher.finish())
}

struct Chunks<'a> {
    file: &'a mut BufReader<File>,
    has_ended: bool,
}

impl ChunkSource for Chunks<'_> {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        self.has_ended = self.has_ended || !read_frame(self.file, chunk)?;
        Ok(!self.has_ended)
    }
}
