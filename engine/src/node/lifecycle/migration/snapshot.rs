//! The snapshots of format 2. Their files, manifests and certificates have today's layout. The image
//! is frames (length u32 | bytes) of sessions, an empty frame, frames of the state, and an empty frame.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use twostep_crypto::{Party, Signature, Signed};

use super::folders::OldFolders;
use super::sessions::Sessions;
use crate::execution::snapshot::{Manifest, chunk_bytes};
use crate::message::Snapshot;
use crate::node::lifecycle::durable::SNAPSHOTS_FOLDER;
use crate::node::lifecycle::first_state::{FirstStateWriter, read_frame};
use crate::node::lifecycle::format2_requests::Bytes;
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest, NodeId};

/// No certificate or manifest is longer.
const HEAD_BYTES_MAX: u64 = 1 << 26;

/// A certified snapshot whose bytes were all checked.
pub struct OldSnapshot {
    pub decree: Decree,
    chunks: PathBuf,
}

/// The newest sound snapshot of any node.
pub fn newest(folders: &OldFolders, warn: &mut dyn FnMut(String)) -> Option<OldSnapshot> {
    let listed = folders
        .paths
        .iter()
        .filter_map(|node| fs::read_dir(node.join(SNAPSHOTS_FOLDER)).ok());
    let mut sealed: Vec<PathBuf> = listed
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    sealed.retain(|path| path.extension().is_some_and(|ending| ending == "chunks"));
    // The names have the decrees, all with the same length.
    sealed.sort_by_key(|path| Reverse(path.file_name().map(ToOwned::to_owned)));
    sealed
        .into_iter()
        .find_map(|chunks| match verify(&chunks, folders) {
            Ok(decree) => Some(OldSnapshot { decree, chunks }),
            Err(error) => {
                warn(format!("{} is left out: {error}", chunks.display()));
                None
            }
        })
}

impl OldSnapshot {
    pub fn read(&self, sessions: &mut Sessions, state: &mut FirstStateWriter) -> io::Result<()> {
        let mut image = BufReader::new(File::open(&self.chunks)?);
        let (mut frame, mut is_first) = (Vec::new(), true);
        while read_frame(&mut image, &mut frame)? {
            sessions
                .restore(&frame, is_first)
                .ok_or(io::ErrorKind::InvalidData)?;
            is_first = false;
        }
        state.begin_snapshot()?;
        while read_frame(&mut image, &mut frame)? {
            state.chunk(&frame)?;
        }
        state.chunk(&[])
    }
}

fn verify(chunks: &Path, folders: &OldFolders) -> io::Result<Decree> {
    let head = |ending| -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(chunks.with_extension(ending))?
            .take(HEAD_BYTES_MAX)
            .read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let damaged = |what| io::Error::other(format!("its {what} does not verify"));
    // In mode crash nobody signs, so only the name of the file can show a damaged decree.
    let is_named = |snapshot: &Snapshot| {
        chunks.ends_with(format!("snapshot-{:020}.chunks", snapshot.decree.0))
    };
    let snapshot = certified(&head("certificate")?, folders)
        .filter(is_named)
        .ok_or_else(|| damaged("certificate"))?;
    let manifest = Manifest::parse(&folders.scope, snapshot.root, &head("manifest")?);
    let manifest = manifest.ok_or_else(|| damaged("manifest"))?;
    let (file, mut chunk) = (File::open(chunks)?, Vec::new());
    for place in 0..manifest.len() {
        chunk.clear();
        (&file)
            .take(chunk_bytes(&folders.cluster.limits) as u64)
            .read_to_end(&mut chunk)?;
        if !manifest.proves(&folders.scope, place, &chunk) {
            return Err(damaged("content"));
        }
    }
    Ok(snapshot.decree)
}

/// The snapshot of a certificate that f+1 learners signed.
fn certified(certificate: &[u8], folders: &OldFolders) -> Option<Snapshot> {
    let (cluster, mut bytes) = (&folders.cluster, Bytes(certificate));
    let content = Snapshot {
        decree: Decree(bytes.u64()?),
        chain: Digest(bytes.array()?),
        results: Digest(bytes.array()?),
        root: Digest(bytes.array()?),
    };
    let mut signers = BTreeSet::new();
    for _ in 0..bytes.u16()? {
        let (node, signature) = (bytes.u16()?, Signature(bytes.array()?));
        let learner = cluster
            .nodes
            .get(usize::from(node))
            .filter(|node| node.has("learner"))?;
        let signer = Party::Node(NodeId(node));
        if cluster.mode != FaultModel::Crash {
            Signed {
                signer,
                content,
                signature,
            }
            .check(&folders.scope, &learner.public.sign)
            .ok()?;
        }
        signers.insert(node);
    }
    (signers.len() > cluster.f).then_some(content)
}
