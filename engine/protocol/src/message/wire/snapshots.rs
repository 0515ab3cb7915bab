//! Encodes the messages of state transfer.

use twostep_crypto::Signable;
use twostep_net::pool::Pool;

use super::bounds::Bounds;
use super::tags::{ASK_SNAPSHOT, CHUNK, FETCH_CHUNK, SNAPSHOT, SNAPSHOT_CERTIFICATE};
use crate::message::reader::{Reader, count, length, read_ascending};
use crate::message::{
    Message, SignedSnapshot, Snapshot, SnapshotCertificate, SnapshotSignature, WireError,
};
use crate::types::Decree;

const SIGNATURE_BYTES: usize = 2 + 64;

pub(super) fn write(message: &Message<'_>, out: &mut Vec<u8>) {
    match message {
        Message::Snapshot(claim) => {
            out.push(SNAPSHOT);
            claim.snapshot.write_signable(out);
            out.extend_from_slice(&claim.learner.0.to_le_bytes());
            out.extend_from_slice(&claim.signature.0);
        }
        Message::SnapshotCertificate(certificate) => {
            out.push(SNAPSHOT_CERTIFICATE);
            write_snapshot_certificate(certificate, out);
        }
        Message::AskSnapshot { above } => {
            out.push(ASK_SNAPSHOT);
            out.extend_from_slice(&above.0.to_le_bytes());
        }
        Message::FetchChunk { decree, place } => write_place(FETCH_CHUNK, *decree, *place, out),
        Message::Chunk {
            decree,
            place,
            bytes,
        } => {
            write_place(CHUNK, *decree, *place, out);
            out.extend_from_slice(&length(bytes.len()).to_le_bytes());
        }
        _ => unreachable!("only messages of state transfer are written here"),
    }
}

pub(super) fn read<'a>(
    tag: u8,
    reader: &mut Reader<'a>,
    pool: &Pool,
    bounds: &Bounds,
) -> Result<Message<'a>, WireError> {
    Ok(match tag {
        SNAPSHOT => Message::Snapshot(SignedSnapshot {
            snapshot: read_snapshot(reader)?,
            learner: reader.node("a snapshot")?,
            signature: reader.signature("a snapshot")?,
        }),
        SNAPSHOT_CERTIFICATE => Message::SnapshotCertificate(read_certificate(reader, bounds)?),
        ASK_SNAPSHOT => Message::AskSnapshot {
            above: Decree(reader.u64("AskSnapshot")?),
        },
        FETCH_CHUNK => Message::FetchChunk {
            decree: Decree(reader.u64("FetchChunk")?),
            place: reader.u32("FetchChunk")?,
        },
        CHUNK => Message::Chunk {
            decree: Decree(reader.u64("Chunk")?),
            place: reader.u32("Chunk")?,
            bytes: pool.copy(reader.sized("a chunk", bounds.body_bytes_max)?),
        },
        tag => return Err(WireError::Tag(tag)),
    })
}

pub fn write_snapshot_certificate(certificate: &SnapshotCertificate, out: &mut Vec<u8>) {
    certificate.snapshot.write_signable(out);
    out.extend_from_slice(&count(certificate.signatures.len()).to_le_bytes());
    for voice in &certificate.signatures {
        out.extend_from_slice(&voice.learner.0.to_le_bytes());
        out.extend_from_slice(&voice.signature.0);
    }
}

pub fn read_snapshot_certificate(
    bytes: &[u8],
    bounds: &Bounds,
) -> Result<SnapshotCertificate, WireError> {
    let mut reader = Reader::new(bytes);
    let certificate = read_certificate(&mut reader, bounds)?;
    reader.end()?;
    Ok(certificate)
}

fn read_certificate(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<SnapshotCertificate, WireError> {
    const WHAT: &str = "the signatures of a snapshot";
    let snapshot = read_snapshot(reader)?;
    let count = reader.count_u16(WHAT, bounds.learners)?;
    let read = |reader: &mut Reader<'_>| {
        Ok(SnapshotSignature {
            learner: reader.node(WHAT)?,
            signature: reader.signature(WHAT)?,
        })
    };
    let key = |signature: &SnapshotSignature| signature.learner;
    let signatures = read_ascending(reader, count, SIGNATURE_BYTES, WHAT, read, key)?;
    Ok(SnapshotCertificate {
        snapshot,
        signatures,
    })
}

fn read_snapshot(reader: &mut Reader<'_>) -> Result<Snapshot, WireError> {
    Ok(Snapshot {
        decree: Decree(reader.u64("a snapshot")?),
        chain: reader.digest("a snapshot")?,
        results: reader.digest("a snapshot")?,
        root: reader.digest("a snapshot")?,
    })
}

fn write_place(tag: u8, decree: Decree, place: u32, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&decree.0.to_le_bytes());
    out.extend_from_slice(&place.to_le_bytes());
}
