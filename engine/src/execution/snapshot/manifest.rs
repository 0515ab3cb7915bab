//! The manifest of a snapshot: `chunks u32 | digest of each chunk …`.
//!
//! Learners sign its digest, the root. The root has another digest context than the chunks, so no
//! chunk can pass for a manifest.

use std::io;

use twostep_crypto::{Context, Scope};
use twostep_protocol::snapshot::{DIGEST_BYTES, HEADER_BYTES};

use crate::execution::state_machine::ChunkSource;
use crate::types::Digest;

/// The digests of all chunks of a snapshot, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    chunks: Vec<Digest>,
}

impl Manifest {
    pub fn push(&mut self, scope: &Scope, chunk: &[u8]) {
        self.chunks.push(scope.digest(Context::State, chunk));
    }

    pub fn len(&self) -> usize {
        self.chunks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Whether `chunk` has the digest at `place`, counted from 0.
    pub fn proves(&self, scope: &Scope, place: usize, chunk: &[u8]) -> bool {
        let digest = self.chunks.get(place);
        digest.is_some_and(|digest| *digest == scope.digest(Context::State, chunk))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let count = u32::try_from(self.chunks.len()).expect("limits bound the chunks");
        let mut bytes = Vec::with_capacity(HEADER_BYTES + self.chunks.len() * DIGEST_BYTES);
        bytes.extend_from_slice(&count.to_le_bytes());
        for digest in &self.chunks {
            bytes.extend_from_slice(&digest.0);
        }
        bytes
    }

    /// Decodes the manifest with this root; none if the bytes have another root or are malformed.
    pub fn parse(scope: &Scope, root: Digest, bytes: &[u8]) -> Option<Manifest> {
        Manifest::parse_unproved(bytes).filter(|_| self::root(scope, bytes) == root)
    }

    pub(super) fn parse_unproved(bytes: &[u8]) -> Option<Manifest> {
        let (count, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let (chunks, behind) = rest.as_chunks::<DIGEST_BYTES>();
        let fits = behind.is_empty() && chunks.len() == u32::from_le_bytes(*count) as usize;
        fits.then(|| Manifest {
            chunks: chunks.iter().copied().map(Digest).collect(),
        })
    }
}

/// The digest that learners sign.
pub(super) fn root(scope: &Scope, manifest: &[u8]) -> Digest {
    scope.digest(Context::Snapshot, manifest)
}

/// Checks the chunks of a snapshot while they are read.
pub(super) struct CheckedChunks {
    pub scope: Scope,
    pub manifest: Manifest,
    pub inner: Box<dyn ChunkSource + Send>,
    /// The number of chunks that were read.
    pub read: usize,
    /// Gets each [`per_cent`] that was read.
    pub on_progress: Box<dyn FnMut(usize) + Send>,
}

/// The progress in per cent, if the last of `done` chunks completes a tenth of a large snapshot.
pub(super) fn per_cent(done: usize, all: usize) -> Option<usize> {
    const LARGE: usize = 100;
    let tenths = |done: usize| done * 10 / all;
    (all >= LARGE && tenths(done) > tenths(done.saturating_sub(1))).then(|| tenths(done) * 10)
}

impl ChunkSource for CheckedChunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let more = self.inner.next(chunk)?;
        let good = if more {
            self.manifest.proves(&self.scope, self.read, chunk)
        } else {
            self.read == self.manifest.len()
        };
        if !good {
            let what = format!("chunk {} of the snapshot is damaged or missing", self.read);
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        self.read += usize::from(more);
        if let Some(read) = per_cent(self.read, self.manifest.len()).filter(|_| more) {
            (self.on_progress)(read);
        }
        Ok(more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_reported_in_tenths_of_a_large_snapshot() {
        let told = |all| Vec::from_iter((1..=all).filter_map(|done| per_cent(done, all)));
        assert!(told(99).is_empty());
        assert_eq!(told(137), [10, 20, 30, 40, 50, 60, 70, 80, 90, 100]);
    }
}
