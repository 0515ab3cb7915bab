//! A node lies in the tail of its backup. It knows the format, and makes the checksums fit.

use std::path::Path;

use serde::{Deserialize, Serialize};
use twostep_engine::__private::{Access, open_file, remove_file};
use twostep_engine::configuration::Configuration;
use twostep_engine::message::batch::{Batch, Malformed};
use twostep_engine::types::Timestamp;
use twostep_net::pool::Body;
use xxhash_rust::xxh3::xxh3_64;

use super::Outcome;

const FORMAT_BYTES: usize = 15;
const FRAME_HEADER_BYTES: usize = 12;
const TEN_YEARS_NS: u64 = 10 * 365 * 86_400 * 1_000_000_000;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Entry {
    Birth,
    Decided {
        decree: u64,
        value: [u8; 32],
    },
    Vote {
        decree: u64,
        node: u16,
        epoch: u32,
        regency: u64,
        value: [u8; 32],
    },
    Checkpoint {
        decree: u64,
        chain: [u8; 32],
    },
    Witness {
        node: u16,
        epoch: u32,
        low: u64,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Lie {
    /// It changes an operation, and calls it the next decided decree.
    Operation,
    /// The next decree is empty, and ten years ahead.
    Time,
    /// It has a vote of a high regency for an empty batch, in place of the newest acknowledged decree.
    Vote,
    /// It has learned an empty batch there.
    Learned,
    /// It has voted for nothing, and says that it has forgotten nothing.
    Silence,
    /// It knows a checkpoint of that empty batch, without a certificate.
    Checkpoint,
}

pub(super) const LIES: [Lie; 6] = [
    Lie::Operation,
    Lie::Time,
    Lie::Vote,
    Lie::Learned,
    Lie::Silence,
    Lie::Checkpoint,
];

/// What a liar knows: the epoch, its own number, the newest acknowledged decree, and the last decree of the true backups.
pub(super) struct Liar<'a> {
    pub cluster: &'a Configuration,
    pub node: u16,
    pub answered: u64,
    pub end: u64,
    pub true_tail: Vec<(Entry, Vec<u8>)>,
}

/// The entries of a backup's tail, with their bodies.
pub(super) fn read_tail(backup: &Path) -> Outcome<Vec<(Entry, Vec<u8>)>> {
    let file = open_file(&backup.join("tail"), Access::Read)?;
    let mut bytes = vec![0; usize::try_from(file.size()?)?];
    file.read_at(&mut bytes, 0)?;
    let mut rest = &bytes[FORMAT_BYTES..];
    let mut entries = Vec::new();
    while let Some(length) = rest.first_chunk() {
        let (frame, after) =
            rest[FRAME_HEADER_BYTES..].split_at(u32::from_le_bytes(*length) as usize);
        let (entry, body) = postcard::take_from_bytes(frame)?;
        entries.push((entry, body.to_vec()));
        rest = after;
    }
    Ok(entries)
}

/// Rewrites the tail. Returns the value that must never be restored, if the lie has one.
pub(super) fn forge(backup: &Path, lie: Lie, liar: &Liar<'_>) -> Outcome<Option<[u8; 32]>> {
    let mut entries = liar.true_tail.clone();
    let scope = liar.cluster.scope();
    let epoch = liar.cluster.epoch().0;
    let is_newest = |entry: &Entry| matches!(entry, Entry::Decided { decree, .. } | Entry::Vote { decree, .. } if *decree >= liar.answered);
    let forged = match lie {
        Lie::Operation => entries
            .iter()
            .rev()
            .find_map(|(_, body)| altered(body, liar.cluster)),
        Lie::Time => {
            let newest = entries
                .iter()
                .filter_map(|(_, body)| parse(body, liar.cluster));
            let time = newest.map(|batch| batch.time()).max();
            let time = time.filter(|time| *time > Timestamp::NONE);
            time.map(|time| Batch::noop_at(Timestamp(time.0 + TEN_YEARS_NS), &scope))
        }
        Lie::Vote | Lie::Learned | Lie::Silence | Lie::Checkpoint => {
            entries.retain(|(entry, _)| !is_newest(entry));
            None
        }
    };
    let empty = Batch::noop_at(Timestamp(1), &scope);
    let decree = liar.answered;
    let value = empty.value().0.0;
    let added = match (lie, &forged) {
        (_, Some(batch)) => {
            let decree = liar.end + 1;
            let value = batch.value().0.0;
            Some((Entry::Decided { decree, value }, batch.body().to_vec()))
        }
        (Lie::Vote, _) => {
            let vote = Entry::Vote {
                decree,
                node: liar.node,
                epoch,
                regency: 1 << 40,
                value,
            };
            Some((vote, empty.body().to_vec()))
        }
        (Lie::Learned, _) => Some((Entry::Decided { decree, value }, empty.body().to_vec())),
        (Lie::Checkpoint, _) => Some((
            Entry::Checkpoint {
                decree,
                chain: value,
            },
            Vec::new(),
        )),
        _ => None,
    };
    entries.extend(added);
    write_tail(backup, &entries)?;
    Ok(forged.map(|batch| batch.value().0.0))
}

fn parse(body: &[u8], cluster: &Configuration) -> Option<Batch> {
    Batch::parse(
        Body::from_vec(body.to_vec()),
        &cluster.scope(),
        cluster.limits(),
        |_, _| Ok::<(), Malformed>(()),
    )
    .ok()
}

/// The batch with another last byte in one of its operations.
fn altered(body: &[u8], cluster: &Configuration) -> Option<Batch> {
    let batch = parse(body, cluster)?;
    let mut requests = batch.bundles().flat_map(|bundle| bundle.requests());
    let last = requests.find_map(|request| request.operation.last())?;
    let at = std::ptr::from_ref(last).addr() - batch.body().as_ptr().addr();
    let mut body = body.to_vec();
    body[at] ^= 0x55;
    parse(&body, cluster)
}

/// A backup without a manifest is one of an earlier release.
fn write_tail(backup: &Path, entries: &[(Entry, Vec<u8>)]) -> Outcome {
    let mut bytes = b"twostep tail 1\n".to_vec();
    for (entry, body) in entries {
        let frame = [&postcard::to_vec(entry)?[..], body].concat();
        bytes.extend(u32::try_from(frame.len())?.to_le_bytes());
        bytes.extend(xxh3_64(&frame).to_le_bytes());
        bytes.extend(frame);
    }
    // The first lie has removed it.
    drop(remove_file(&backup.join("manifest")));
    remove_file(&backup.join("tail"))?;
    Ok(open_file(&backup.join("tail"), Access::CreateNew)?.write_at(&bytes, 0)?)
}
