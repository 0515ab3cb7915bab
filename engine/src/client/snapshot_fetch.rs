//! Fetches the newest certified snapshot. The certificate proves the manifest, and the manifest each chunk.

use std::io;
use std::path::Path;

use twostep_protocol::snapshot::{DIGEST_BYTES, HEADER_BYTES};

use super::facade::Client;
use super::order_links::OrderLinks;
use super::saved_state::{Head, SavedState, StateWriter};
use crate::execution::snapshot::certificate_file::certified;
use crate::execution::snapshot::{Manifest, chunk_bytes, chunks_max};
use crate::order::fetcher::{Bounds, Fetcher};
use crate::order::links::{Asked, Links, Timeout};
use crate::order::messages::{Question, Topic};
use crate::order::snapshot_pieces::SnapshotFile;
use crate::order::survey::{Survey, bytes_of};
use crate::types::Decree;

impl Client {
    /// Writes the newest certified snapshot into a file, and checks each byte of it. None if the
    /// learners have none: `twostep cluster snapshot` makes one. It blocks while it writes.
    ///
    /// # Errors
    /// If the file cannot be written, or the learners drop the snapshot meanwhile. Then try again.
    ///
    /// # Cancel safety
    /// A drop leaves `file` as it was, and removes the unfinished copy. The next call starts over.
    pub async fn fetch_snapshot(&self, file: &Path) -> io::Result<Option<SavedState>> {
        fetch_snapshot_after(&mut OrderLinks::new(self), Decree::NONE, file).await
    }
}

/// [`Client::fetch_snapshot`], unless it is no newer than this decree.
pub(crate) async fn fetch_snapshot_after(
    links: &mut impl Links,
    after: Decree,
    file: &Path,
) -> io::Result<Option<SavedState>> {
    let (epoch, _) = links.view();
    let (nodes, question) = (epoch.learners(), Question::about(Topic::Snapshot, 0));
    let (mut survey, most) = (
        Survey::new(links, nodes, Asked::Question(question)),
        nodes.len() - epoch.f(),
    );
    survey
        .settle(links, &mut Timeout::longest(), |answers| {
            answers.count() >= most
        })
        .await;
    let snapshots = survey
        .answers
        .iter()
        .filter_map(|one| certified(&epoch, bytes_of(one)));
    let newer = snapshots.filter(|snapshot| snapshot.decree > after);
    let Some(snapshot) = newer.max_by_key(|snapshot| snapshot.decree) else {
        return Ok(None);
    };
    let (scope, limits, decree) = (epoch.scope(), epoch.limits(), snapshot.decree.0);
    let manifest = SnapshotFile {
        topic: Topic::Manifest,
        decree,
        piece_bytes: HEADER_BYTES + DIGEST_BYTES * chunks_max(limits),
        pieces: 1,
        check: |_, bytes: &[u8]| Manifest::parse(&scope, snapshot.root, bytes),
    };
    let fetcher = &mut Fetcher::new(0, 0, Bounds::CLIENT);
    let manifest = manifest.fetch(fetcher, links, nodes).await?.remove(0);
    let chunks = SnapshotFile {
        topic: Topic::Chunks,
        decree,
        piece_bytes: chunk_bytes(limits),
        pieces: manifest.len(),
        check: |place, bytes: &[u8]| {
            manifest
                .proves(&scope, place, bytes)
                .then(|| bytes.to_vec())
        },
    };
    let fetcher = &mut Fetcher::new(0, 0, Bounds::CLIENT);
    fetcher.on_round_trips(&survey.times);
    let mut writer =
        StateWriter::create(file, Head::new(&epoch, snapshot.decree, snapshot.results))?;
    while fetcher.next() < manifest.len() as u64 {
        for chunk in chunks.fetch(fetcher, links, nodes).await? {
            writer.write(&chunk)?;
        }
    }
    writer.finish()?;
    SavedState::open(file).map(Some)
}
