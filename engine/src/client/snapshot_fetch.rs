//! Fetches the newest certified snapshot. The certificate proves the manifest, and the manifest each chunk.

use std::io;
use std::path::Path;

use twostep_protocol::snapshot::{DIGEST_BYTES, HEADER_BYTES};

use super::facade::Client;
use super::saved_state::{Head, SavedState, StateWriter};
use crate::execution::snapshot::certificate_file::certified;
use crate::execution::snapshot::{Manifest, chunk_bytes, chunks_max};
use crate::order::messages::{Question, Topic};
use crate::order::snapshot_pieces::SnapshotFetch;
use crate::order::{Learners, ask_most};
use crate::types::{Decree, NodeId};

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
    let mut fetch = SnapshotFetch {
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
