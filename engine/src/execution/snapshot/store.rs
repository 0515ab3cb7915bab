//! The interface of a snapshot store, and the store in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::io;

use twostep_net::pool::Body;

use crate::execution::state_machine::ChunkSource;
use crate::types::Decree;

/// Stores a few snapshots in pieces: the manifest at place 0, chunk i at place i + 1.
///
/// The snapshot manager checks everything that it reads from the store.
pub trait Store: fmt::Debug + Send {
    /// Stores a piece, or replaces it.
    fn put(&mut self, decree: Decree, place: u32, piece: Body) -> io::Result<()>;

    fn get(&mut self, decree: Decree, place: u32) -> io::Result<Body>;

    /// Stores the certificate of a snapshot that will be received, so that a restart can continue.
    fn begin(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()>;

    /// Makes a complete, certified snapshot durable.
    fn seal(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()>;

    /// Removes a snapshot. What cannot be removed is overwritten, or removed at the next start.
    fn remove(&mut self, decree: Decree);

    /// The unchecked chunks of a snapshot in order, for another thread.
    fn source(&mut self, decree: Decree) -> io::Result<Box<dyn ChunkSource + Send>>;

    /// The snapshots of an earlier run.
    fn stored(&mut self) -> Vec<StoredSnapshot>;

    /// The same, or why the store cannot tell. A certificate that is missing is empty.
    #[doc(hidden)]
    fn try_stored(&mut self) -> io::Result<Vec<StoredSnapshot>> {
        Ok(self.stored())
    }

    /// Forgets a damaged snapshot. Its bytes may stay until one that is as new is sealed.
    #[doc(hidden)]
    fn set_aside(&mut self, decree: Decree) {
        self.remove(decree);
    }
}

#[derive(Clone, Debug)]
pub struct StoredSnapshot {
    pub decree: Decree,
    pub certificate: Vec<u8>,
    /// Whether it is complete. Otherwise the node was receiving it.
    pub sealed: bool,
}

/// Stores snapshots in memory, up to a bound. A restart loses them.
#[derive(Debug)]
pub struct MemoryStore {
    pieces: BTreeMap<(Decree, u32), Body>,
    /// The snapshots that are sealed or being received.
    stored: BTreeMap<Decree, StoredSnapshot>,
    bytes: usize,
    bytes_max: usize,
}

impl MemoryStore {
    pub fn new(bytes_max: usize) -> MemoryStore {
        MemoryStore {
            pieces: BTreeMap::new(),
            stored: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Drops everything that is not sealed. Simulated disks use it for power cuts.
    pub fn forget_unsealed(&mut self) {
        self.stored.retain(|_, stored| stored.sealed);
        self.remove_unknown();
    }

    /// Removes the pieces of snapshots without a certificate.
    fn remove_unknown(&mut self) {
        let mut decrees: Vec<Decree> = self.pieces.keys().map(|(decree, _)| *decree).collect();
        decrees.dedup();
        decrees.retain(|decree| !self.stored.contains_key(decree));
        decrees.into_iter().for_each(|decree| self.remove(decree));
    }

    fn note(&mut self, decree: Decree, certificate: &[u8], sealed: bool) {
        let certificate = certificate.to_vec();
        let stored = StoredSnapshot {
            decree,
            certificate,
            sealed,
        };
        self.stored.insert(decree, stored);
    }
}

impl Store for MemoryStore {
    fn put(&mut self, decree: Decree, place: u32, piece: Body) -> io::Result<()> {
        let before = self.pieces.get(&(decree, place));
        let before = before.map_or(0, |piece| piece.len());
        let bytes = self.bytes - before + piece.len();
        if bytes > self.bytes_max {
            let what = format!(
                "snapshots in memory would take {bytes} bytes, above the limit of {}",
                self.bytes_max
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, what));
        }
        self.bytes = bytes;
        self.pieces.insert((decree, place), piece);
        Ok(())
    }

    fn get(&mut self, decree: Decree, place: u32) -> io::Result<Body> {
        let piece = self.pieces.get(&(decree, place)).cloned();
        piece.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn begin(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.note(decree, certificate, false);
        Ok(())
    }

    fn seal(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.note(decree, certificate, true);
        Ok(())
    }

    fn remove(&mut self, decree: Decree) {
        self.stored.remove(&decree);
        let mut removed = self.pieces.split_off(&(decree, 0));
        self.pieces
            .append(&mut removed.split_off(&(decree.next(), 0)));
        self.bytes -= removed.values().map(|piece| piece.len()).sum::<usize>();
    }

    fn source(&mut self, decree: Decree) -> io::Result<Box<dyn ChunkSource + Send>> {
        let chunks = self.pieces.range((decree, 1)..(decree.next(), 0));
        let chunks: Vec<Body> = chunks.map(|(_, chunk)| chunk.clone()).collect();
        Ok(Box::new(Chunks(chunks.into_iter())))
    }

    fn stored(&mut self) -> Vec<StoredSnapshot> {
        self.remove_unknown();
        self.stored.values().cloned().collect()
    }
}

struct Chunks(std::vec::IntoIter<Body>);

impl ChunkSource for Chunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        let next = self.0.next();
        if let Some(bytes) = &next {
            chunk.extend_from_slice(bytes);
        }
        Ok(next.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_pieces_make_room_for_others() {
        let mut store = MemoryStore::new(10);
        let piece = |len: usize| Body::from_vec(vec![7; len]);
        store.put(Decree(8), 0, piece(4)).expect("there is room");
        store.put(Decree(8), 1, piece(6)).expect("there is room");
        store.put(Decree(8), 1, piece(5)).expect("in place of six");
        let full = store.put(Decree(16), 0, piece(2)).expect_err("no room");
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        store.put(Decree(16), 0, piece(1)).expect("exactly");
        store.remove(Decree(8));
        assert!(store.get(Decree(8), 1).is_err());
        assert_eq!(store.get(Decree(16), 0).expect("kept").len(), 1);
        store
            .put(Decree(24), 0, piece(9))
            .expect("it was given back");
    }
}
