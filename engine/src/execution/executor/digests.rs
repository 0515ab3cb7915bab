//! The digests of a whole state, with which operators and tests compare replicas.

use std::io;

use twostep_crypto::{ClusterId, Context as DigestContext, Epoch, Hasher, Scope};

use super::Executor;
use crate::execution::state_machine::{SnapshotReader, StateMachine};
use crate::types::Digest;

/// [`Executor::digests`] of one moment. Any thread can finish them while execution continues.
pub(crate) struct PendingDigests {
    /// It has all but the state machine's digest.
    hasher: Hasher,
    image: Box<dyn SnapshotReader>,
}

impl PendingDigests {
    pub fn finish(mut self) -> io::Result<(Digest, Digest)> {
        let machine = image_digest(&mut *self.image)?;
        Ok((self.hasher.update(&machine.0).finish(), machine))
    }
}

/// The digest of all chunks. The key-value store has that of its image.
pub(crate) fn image_digest(image: &mut dyn SnapshotReader) -> io::Result<Digest> {
    // The executor binds this digest to the cluster.
    let mut hasher = Scope::new(ClusterId([0; 32]), Epoch(0)).hasher(DigestContext::State);
    let mut chunk = Vec::new();
    while image.next(&mut chunk)? {
        hasher.update(&chunk);
        chunk.clear();
    }
    Ok(hasher.finish())
}

impl<S: StateMachine> Executor<S> {
    /// A digest of the session table and the state. All learners that executed the same decrees
    /// have the same digest. This is slow, because it reads the whole table and the whole state.
    pub fn state_digest(&mut self) -> Digest {
        self.digests().0
    }

    /// That digest, and the one of the state machine alone.
    pub fn digests(&mut self) -> (Digest, Digest) {
        let mut hasher = self.hash_tables();
        let machine = self.machine.digest();
        (hasher.update(&machine.0).finish(), machine)
    }

    /// The same from a copy, for a state machine whose digest is the [`image_digest`].
    pub(crate) fn digests_later(&mut self) -> PendingDigests {
        PendingDigests {
            hasher: self.hash_tables(),
            image: self.machine.snapshot(),
        }
    }

    fn hash_tables(&mut self) -> Hasher {
        self.undo_tentative();
        let mut hasher = self.scope.hasher(DigestContext::State);
        hasher.update(&self.registry.to_bytes());
        self.sessions.write_canonical(|bytes| {
            hasher.update(bytes);
        });
        let mut open = self.tables_image();
        let mut piece = Vec::new();
        while let Ok(true) = open.next(&mut piece) {
            hasher.update(&piece);
            piece.clear();
        }
        hasher
    }
}
