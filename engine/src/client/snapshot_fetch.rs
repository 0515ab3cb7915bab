//! Fetches the newest certified snapshot. The certificate proves the manifest, and the manifest each chunk.

use std::io;
use std::path::Path;

use twostep_protocol::snapshot::{DIGEST_BYTES, HEADER_BYTES, certification};

use super::facade::Client;
use super::saved_state::{Head, SavedState, StateWriter};
use crate::configuration::Configuration;
use crate::execution::snapshot::{Manifest, chunk_bytes, chunks_max};
use crate::message::Snapshot;
use crate::message::wire::{self, Bounds};
use crate::order::messages::{Content, PIECE_BYTES_MAX, Question, Topic};
use crate::order::{Learners, ask_most};
use crate::types::{Decree, NodeId};

/// How often it asks each learner for a piece.
const ROUNDS_MAX: usize = 3;

impl Client {
    /// Writes the newest certified snapshot into a file, and checks each byte of it. None if the
    /// learners have none: `twostep cluster snapshot` makes one. It blocks while it writes.
    ///
    /// # Errors
    /// If the file cannot be written, or the learners drop the snapshot meanwhile. Then try again.
    pub async fn fetch_snapshot(&self, file: &Path) -> io::Result<Option<SavedState>> {
        fetch_snapshot_after(self, Decree::NONE, file).await
    }
}

/// [`Client::fetch_snapshot`], unless it is no newer than this decree.
pub(crate) async fn fetch_snapshot_after(
    learners: &impl Learners,
    after: Decree,
    file: &Path,
) -> io::Result<Option<SavedState>> {
    let (epoch, leader) = learners.view();
    let shown = ask_most(learners, Question::about(Topic::Snapshot, 0)).await;
    let snapshots = shown
        .iter()
        .filter_map(|(_, bytes)| certified(&epoch, bytes));
    let newer = snapshots.filter(|snapshot| snapshot.decree > after);
    let Some(snapshot) = newer.max_by_key(|snapshot| snapshot.decree) else {
        return Ok(None);
    };
    let mut nodes: Vec<NodeId> = epoch.learners().iter().collect();
    nodes.sort_by_key(|node| *node == leader);
    let (scope, limits) = (epoch.scope(), epoch.limits());
    let mut fetch = Fetch {
        learners,
        decree: snapshot.decree.0,
        nodes,
    };
    let manifest_bytes = HEADER_BYTES + DIGEST_BYTES * chunks_max(limits);
    let parse = |bytes: Vec<u8>| Manifest::parse(&scope, snapshot.root, &bytes);
    let manifest = fetch
        .checked(Topic::Manifest, (0, manifest_bytes), parse)
        .await?;
    let mut writer =
        StateWriter::create(file, Head::new(&epoch, snapshot.decree, snapshot.results))?;
    for place in 0..manifest.len() {
        let range = (place * chunk_bytes(limits), chunk_bytes(limits));
        let check = |chunk: Vec<u8>| manifest.proves(&scope, place, &chunk).then_some(chunk);
        writer.write(&fetch.checked(Topic::Chunks, range, check).await?)?;
    }
    writer.finish()?;
    SavedState::open(file).map(Some)
}

fn certified(epoch: &Configuration, bytes: &[u8]) -> Option<Snapshot> {
    let certificate = wire::read_snapshot_certificate(bytes, &Bounds::of(epoch)).ok()?;
    let claims: Vec<_> = certificate.claims().collect();
    certification::verifier(epoch).prove(&claims).ok()?;
    Some(certificate.snapshot)
}

struct Fetch<'a, L> {
    learners: &'a L,
    decree: u64,
    /// It asks the first one, until that fails.
    nodes: Vec<NodeId>,
}

impl<L: Learners> Fetch<'_, L> {
    async fn checked<T>(
        &mut self,
        topic: Topic,
        range: (usize, usize),
        check: impl Fn(Vec<u8>) -> Option<T>,
    ) -> io::Result<T> {
        for attempt in 0..ROUNDS_MAX * self.nodes.len() {
            let bytes_max = PIECE_BYTES_MAX >> (3 * (attempt / self.nodes.len()));
            if let Some(good) = self.bytes(topic, range, bytes_max).await.and_then(&check) {
                return Ok(good);
            }
            self.nodes.rotate_left(1);
            self.learners.pause().await;
        }
        let what = format!("no learner sends the snapshot after decree {}", self.decree);
        Err(io::Error::new(io::ErrorKind::Interrupted, what))
    }

    /// `length` bytes from `offset` on, or those up to the end.
    async fn bytes(
        &self,
        topic: Topic,
        (offset, length): (usize, usize),
        piece_max: usize,
    ) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let (offset, bytes_max) = (
                (offset + bytes.len()) as u64,
                piece_max.min(length - bytes.len()),
            );
            let question = Question {
                offset,
                bytes_max,
                ..Question::about(topic, self.decree)
            };
            let Content::Bytes(piece) = self.learners.ask(self.nodes[0], question).await?.content
            else {
                return None;
            };
            bytes.extend_from_slice(&piece);
            if piece.len() < bytes_max {
                break;
            }
        }
        Some(bytes)
    }
}
