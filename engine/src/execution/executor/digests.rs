//! The digests of a whole state, with which operators and tests compare replicas.

use std::io;

use twostep_crypto::{ClusterId, Context as DigestContext, Epoch, Hasher, Scope};

use super::Executor;
use crate::execution::state_machine::{SnapshotReader, StateMachine};
use crate::types::Digest;

/// [`Executor::digests`] of one moment. Any thread can finish them while execution continues.
pub(crate) struct PendingDigests {
    /// The hash of everything except the state machine's digest.
    hasher: Hasher,
    image: Box<dyn SnapshotReader>,
}

impl PendingDigests {
    pub fn finish(mut self) -> io::Result<(Digest, Digest)> {
        let machine = image_digest(&mut *self.image)?;
        Ok((self.hasher.update(&machine.0).finish(), machine))
    }
}

/// Hashes all chunks of an image. The key-value store uses this as the digest of its state.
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

    /// Returns the [`state_digest`](Self::state_digest), and the digest of the state machine alone.
    pub fn digests(&mut self) -> (Digest, Digest) {
        let mut hasher = self.hash_tables();
        let machine = self.machine.digest();
        (hasher.update(&machine.0).finish(), machine)
    }

    /// Like [`digests`](Self::digests), but from an image, so that another thread can do the
    /// hashing. The state machine's digest must be the [`image_digest`].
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
