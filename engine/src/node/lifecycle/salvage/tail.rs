//! The file `tail` of a backup: what its node knew beyond the snapshot.
//!
//! ```text
//! file    "twostep tail 1\n" | frame …
//! frame   length u32 | xxh3 u64 | entry, in postcard's format | body
//! ```
//!
//! Bodies stay on disk. A reader keeps about 100 bytes for each decree.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, digest_unscoped};

use crate::disk::file_system::{self, Access};
use crate::disk::folder::File;
use crate::disk::frame::FrameCodec;
use crate::disk::newer;
use crate::message::batch::Batch;
use crate::node::lifecycle::backup::TAIL_FILE;
use crate::serialization::prefixed;
use crate::types::{Digest, Value};

const FORMAT: &[u8; 15] = b"twostep tail 1\n";
const FRAMES: FrameCodec = FrameCodec::plain(1 << 30).with_checksum(0);
/// No cluster gets this far, and sums of such decrees do not overflow.
const DECREE_MAX: u64 = 1 << 62;
const WRITE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Entry {
    /// Its body is the birth of an epoch after that of the snapshot.
    Birth,
    Decided {
        decree: u64,
        value: [u8; 32],
    },
    Vote {
        decree: u64,
        vote: Vote,
    },
    /// The newest certified checkpoint that the node knew. Its body is the certificate.
    Checkpoint {
        decree: u64,
        chain: [u8; 32],
    },
    /// It comes last, so a file that is cut short makes no such claim. `credentials.rs` has its body.
    Witness(Witness),
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Vote {
    pub node: u16,
    pub epoch: u32,
    pub regency: u64,
    pub value: [u8; 32],
}

/// The tail has all votes of this node above `low`. The node had entered no later epoch.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Witness {
    pub node: u16,
    pub epoch: u32,
    pub low: u64,
}

/// A value, and the offset of the frame with its body.
#[derive(Clone, Copy)]
pub(super) struct Located {
    pub value: Value,
    pub offset: u64,
}

#[derive(Default)]
pub(super) struct Tail {
    file: Option<Box<dyn File>>,
    pub births: Vec<Vec<u8>>,
    pub decided: BTreeMap<u64, Located>,
    /// The newest vote for each decree.
    pub votes: BTreeMap<u64, (Vote, Located)>,
    pub checkpoints: BTreeMap<u64, Digest>,
    pub certificates: Vec<Vec<u8>>,
    pub witness: Option<Witness>,
    pub witness_body: Vec<u8>,
    /// The digest of all entries, without their bodies.
    pub entries: [u8; 32],
}

/// The digest of a tail's entries after one more.
fn entries_with(before: Digest, entry: &Entry) -> io::Result<Digest> {
    let bytes = prefixed(&before.0, entry);
    Ok(digest_unscoped(Context::State, &bytes))
}

impl Tail {
    /// Reads the tail in a backup, if there is one. After an error it has all entries before that.
    pub fn read(&mut self, folder: &Path) -> io::Result<()> {
        let file = match file_system::open(&folder.join(TAIL_FILE), Access::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => &**self.file.insert(file?),
        };
        let mut format = [0; FORMAT.len()];
        file.read_at(&mut format, 0)?;
        if newer::has_newer_magic(&format, FORMAT) {
            return Err(newer::error());
        }
        let (mut offset, size, mut frame) = (FORMAT.len() as u64, file.size()?, Vec::new());
        while offset < size {
            let (entry, body) = read_entry(file, offset, &mut frame)?;
            self.entries = entries_with(Digest(self.entries), &entry)?.0;
            let located = |value| Located {
                value: Value(Digest(value)),
                offset,
            };
            match entry {
                Entry::Decided { decree, .. } if decree > DECREE_MAX => {
                    return Err(io::ErrorKind::InvalidData.into());
                }
                Entry::Birth => self.births.push(body.to_vec()),
                Entry::Decided { decree, value } => {
                    self.decided.insert(decree, located(value));
                }
                Entry::Vote { decree, vote } => {
                    self.votes.insert(decree, (vote, located(vote.value)));
                }
                Entry::Checkpoint { decree, chain } => {
                    self.checkpoints.insert(decree, Digest(chain));
                    self.certificates.push(body.to_vec());
                }
                Entry::Witness(witness) => {
                    self.witness = Some(witness);
                    self.witness_body = body.to_vec();
                }
            }
            offset += (FRAMES.header_bytes() + frame.len()) as u64;
        }
        Ok(())
    }

    pub fn body(&self, offset: u64) -> io::Result<Vec<u8>> {
        let file = self.file.as_deref().ok_or(io::ErrorKind::NotFound)?;
        Ok(read_entry(file, offset, &mut Vec::new())?.1.to_vec())
    }
}

fn read_entry<'a>(
    file: &dyn File,
    offset: u64,
    frame: &'a mut Vec<u8>,
) -> io::Result<(Entry, &'a [u8])> {
    let mut at = offset;
    let read = FRAMES.read_with(frame, |bytes, length| {
        if at + length as u64 > file.size()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        *bytes = vec![0; length];
        file.read_at(bytes, at)?;
        at += length as u64;
        Ok(())
    })?;
    if read.is_none() {
        let what = format!("the entry at byte {offset} is corrupt");
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    postcard::take_from_bytes(frame).map_err(|_| newer::error())
}

pub(super) struct TailWriter {
    file: Box<dyn File>,
    written: u64,
    unwritten: Vec<u8>,
    entries: Digest,
}

impl TailWriter {
    pub fn create(folder: &Path) -> io::Result<TailWriter> {
        Ok(TailWriter {
            file: file_system::open(&folder.join(TAIL_FILE), Access::CreateNew)?,
            written: 0,
            unwritten: FORMAT.to_vec(),
            entries: Digest::ZERO,
        })
    }

    pub fn add(&mut self, entry: Entry, body: &[u8]) -> io::Result<()> {
        self.entries = entries_with(self.entries, &entry)?;
        let mut frame = postcard::to_vec(&entry).map_err(io::Error::other)?;
        frame.extend_from_slice(body);
        self.unwritten.extend_from_slice(&FRAMES.header(0, &frame)?);
        self.unwritten.append(&mut frame);
        if self.unwritten.len() >= WRITE_BYTES {
            self.write()?;
        }
        Ok(())
    }

    pub fn add_decided(&mut self, decree: u64, batch: &Batch) -> io::Result<()> {
        let value = batch.value().0.0;
        self.add(Entry::Decided { decree, value }, batch.body())
    }

    /// `body` gets the digest of all entries, with this one.
    pub fn add_witness(
        &mut self,
        witness: Witness,
        body: impl FnOnce(Digest) -> Vec<u8>,
    ) -> io::Result<()> {
        let entry = Entry::Witness(witness);
        self.add(entry, &body(entries_with(self.entries, &entry)?))
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.write()?;
        self.file.sync()
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_at(&self.unwritten, self.written)?;
        self.written += self.unwritten.len() as u64;
        self.unwritten.clear();
        Ok(())
    }
}
