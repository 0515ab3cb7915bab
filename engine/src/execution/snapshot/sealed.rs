//! Reads one sealed snapshot from a folder that a running node may own. It changes nothing there.

use std::io;
use std::sync::Arc;

use tracing::info;
use twostep_net::pool::Body;

use super::certificate_file::certified;
use super::chunk_bytes;
use super::folder_store::FolderStore;
use super::image::ImageReader;
use super::manifest::{CheckedChunks, Manifest};
use super::store::Store;
use crate::configuration::{Configuration, Limits};
use crate::disk::folder::Folder;
use crate::execution::open_transactions::OpenTransactions;
use crate::execution::session::SessionReader;
use crate::execution::state_machine::{ChunkSource, StateMachine};
use crate::message::Snapshot;
use crate::types::{Decree, Timestamp};

/// A snapshot with a valid certificate. Its chunks are checked while they are read, and stay
/// readable if the node removes their file.
pub struct SealedSnapshot {
    pub snapshot: Snapshot,
    certificate: Vec<u8>,
    chunks: CheckedChunks,
    limits: Limits,
}

impl SealedSnapshot {
    /// The newest one in `folder`. The error has the kind `NotFound` if there is none.
    pub fn newest(
        folder: Arc<dyn Folder>,
        configuration: &Configuration,
    ) -> io::Result<SealedSnapshot> {
        let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
        let (scope, limits) = (configuration.scope(), *configuration.limits());
        let mut store = FolderStore::new(folder, chunk_bytes(&limits));
        let stored = store.newest_sealed()?;
        let snapshot = certified(configuration, &stored.certificate)
            .ok_or_else(|| invalid("the certificate of the snapshot does not verify"))?;
        let manifest = Manifest::parse(&scope, snapshot.root, &store.get(stored.decree, 0)?)
            .ok_or_else(|| invalid("the manifest of the snapshot is damaged"))?;
        Ok(SealedSnapshot {
            snapshot,
            certificate: stored.certificate,
            chunks: CheckedChunks {
                scope,
                manifest,
                inner: store.source(stored.decree)?,
                read: 0,
                on_progress: Box::new(move |read| {
                    info!(
                        "reading the snapshot after decree {}: {read} %",
                        snapshot.decree
                    );
                }),
            },
            limits,
        })
    }

    pub(crate) fn on_progress(&mut self, tell: Box<dyn FnMut(usize) + Send>) {
        self.chunks.on_progress = tell;
    }

    pub(crate) fn chunks(&mut self) -> &mut dyn ChunkSource {
        &mut self.chunks
    }

    /// Checks all chunks. Returns their length in bytes.
    pub fn verify(mut self) -> io::Result<u64> {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while self.chunks.next(&mut chunk)? {
            bytes += chunk.len() as u64;
        }
        Ok(bytes)
    }

    /// Makes a durable copy.
    pub fn copy_to(mut self, folder: Arc<dyn Folder>) -> io::Result<()> {
        let mut store = FolderStore::new(folder, chunk_bytes(&self.limits));
        let (decree, mut place, mut chunk) = (self.snapshot.decree, 0, Vec::new());
        store.put(
            decree,
            place,
            Body::from_vec(self.chunks.manifest.to_bytes()),
        )?;
        while self.chunks.next(&mut chunk)? {
            place += 1;
            store.put(decree, place, Body::from_vec(std::mem::take(&mut chunk)))?;
        }
        store.seal(self.snapshot.decree, &self.certificate)
    }

    /// Gives the state to `machine`, without clients and sessions. Returns its agreed time.
    pub fn load_state(self, machine: &mut impl StateMachine) -> io::Result<Timestamp> {
        self.load_state_and_tables(machine).map(|(time, _)| time)
    }

    /// The last decree whose operations have expired. This reads the whole state.
    pub(crate) fn expired_decree(mut self) -> io::Result<Decree> {
        let session_bytes_max = SessionReader::session_bytes_max(&self.limits);
        ImageReader::new(&mut self.chunks, session_bytes_max).expired_decree()
    }

    pub(crate) fn load_state_and_tables(
        mut self,
        machine: &mut impl StateMachine,
    ) -> io::Result<(Timestamp, OpenTransactions)> {
        let session_bytes_max = SessionReader::session_bytes_max(&self.limits);
        ImageReader::new(&mut self.chunks, session_bytes_max).restore_only(machine)
    }
}
