//! The disk on which a node keeps its snapshots.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use twostep_engine::execution::snapshot::{MemoryStore, Store, StoredSnapshot};
use twostep_engine::execution::state_machine::ChunkSource;
use twostep_engine::types::Decree;
use twostep_net::pool::Body;

use crate::disk::DiskFate;

/// A store that survives restarts of its node. All clones share it.
#[derive(Clone, Debug)]
pub struct SnapshotDisk(Arc<Mutex<MemoryStore>>);

impl Default for SnapshotDisk {
    fn default() -> SnapshotDisk {
        SnapshotDisk(Arc::new(Mutex::new(MemoryStore::new(usize::MAX))))
    }
}

impl SnapshotDisk {
    /// The node stops. Sealed snapshots are durable; the chunks of others are lost with the tail of
    /// the disk.
    pub fn crash(&self, fate: DiskFate) {
        let store = &mut *self.lock();
        match fate {
            DiskFate::Kept => {}
            DiskFate::TailLost | DiskFate::Torn | DiskFate::SyncedLost => store.forget_unsealed(),
            DiskFate::AllLost => *store = MemoryStore::new(usize::MAX),
        }
    }

    fn lock(&self) -> MutexGuard<'_, MemoryStore> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store for SnapshotDisk {
    fn put(&mut self, decree: Decree, place: u32, piece: Body) -> io::Result<()> {
        self.lock().put(decree, place, piece)
    }

    fn get(&mut self, decree: Decree, place: u32) -> io::Result<Body> {
        self.lock().get(decree, place)
    }

    fn begin(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.lock().begin(decree, certificate)
    }

    fn seal(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.lock().seal(decree, certificate)
    }

    fn remove(&mut self, decree: Decree) {
        self.lock().remove(decree);
    }

    fn source(&mut self, decree: Decree) -> io::Result<Box<dyn ChunkSource + Send>> {
        self.lock().source(decree)
    }

    fn stored(&mut self) -> Vec<StoredSnapshot> {
        self.lock().stored()
    }
}
