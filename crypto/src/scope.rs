//! A scope binds digests, keys and signatures to (protocol version, cluster id, epoch), as
//! protocol.md section 3 demands.
//!
//! It hashes these fields once into one BLAKE3 key per [`Context`], instead of once per message:
//!
//! ```text
//! master       = derive_key("twostep v1 scope", version ‖ cluster id ‖ epoch)
//! key(context) = keyed_hash(master, name of the context)
//! digest       = keyed_hash(key(context), bytes)
//! ```
//!
//! The keys are public: they separate scopes, and hide nothing. A keyed hash costs no more than a
//! plain one.

use std::sync::Arc;

use crate::digest::{Context, Digest, Hasher};
use crate::ids::{ClusterId, Epoch, WIRE_VERSION};

/// The scope of one epoch of one cluster. Cheap to clone.
#[derive(Clone)]
pub struct Scope {
    cluster: ClusterId,
    epoch: Epoch,
    keys: Arc<[[u8; 32]]>,
}

impl Scope {
    /// Derives the keys of all contexts. Takes some microseconds.
    pub fn new(cluster: ClusterId, epoch: Epoch) -> Scope {
        Scope::with_version(WIRE_VERSION, cluster, epoch)
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// For bytes that are not available at once.
    pub fn hasher(&self, context: Context) -> Hasher {
        Hasher(blake3::Hasher::new_keyed(self.key(context)))
    }

    pub fn digest(&self, context: Context, bytes: &[u8]) -> Digest {
        Digest(*blake3::keyed_hash(self.key(context), bytes).as_bytes())
    }

    pub(crate) fn key(&self, context: Context) -> &[u8; 32] {
        &self.keys[context as usize]
    }

    /// The scope that programs of another wire version had, to read what they stored.
    pub fn with_version(version: u16, cluster: ClusterId, epoch: Epoch) -> Scope {
        let master = *blake3::Hasher::new_derive_key("twostep v1 scope")
            .update(&version.to_le_bytes())
            .update(&cluster.0)
            .update(&epoch.0.to_le_bytes())
            .finalize()
            .as_bytes();
        let key = |c: &Context| *blake3::keyed_hash(&master, c.name().as_bytes()).as_bytes();
        Scope {
            cluster,
            epoch,
            keys: Context::ALL.iter().map(key).collect(),
        }
    }
}

impl std::fmt::Debug for Scope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scope")
            .field("cluster", &self.cluster)
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn version_cluster_epoch_and_context_separate() {
        let (a, b) = (ClusterId([1; 32]), ClusterId([2; 32]));
        let scopes = [
            Scope::new(a, Epoch(0)),
            Scope::new(b, Epoch(0)),
            Scope::new(a, Epoch(1)),
            Scope::with_version(WIRE_VERSION + 1, a, Epoch(0)),
        ];
        let mut seen = BTreeSet::new();
        for &context in Context::ALL {
            seen.insert(crate::digest_unscoped(context, b"same bytes"));
            for scope in &scopes {
                seen.insert(scope.digest(context, b"same bytes"));
            }
        }
        assert_eq!(seen.len(), Context::ALL.len() * (scopes.len() + 1));
    }

    #[test]
    fn a_digest_of_parts_equals_that_of_the_whole() {
        let scope = Scope::new(ClusterId([1; 32]), Epoch(7));
        let bytes: Vec<u8> = (0..5000_u32).map(|i| i.to_le_bytes()[0]).collect();
        let whole = scope.digest(Context::Bundle, &bytes);
        for size in [1, 63, 64, 1024, 4096] {
            let mut hasher = scope.hasher(Context::Bundle);
            for piece in bytes.chunks(size) {
                hasher.update(piece);
            }
            assert_eq!(hasher.finish(), whole);
        }
        assert_ne!(scope.digest(Context::Bundle, &bytes[1..]), whole);
    }

    #[test]
    fn the_derivation_is_pinned() {
        // Changing the derivation requires a new protocol version.
        let scope = Scope::new(ClusterId([9; 32]), Epoch(3));
        let digest = scope.digest(Context::Value, b"twostep").to_string();
        let pinned = "5f3c63cfc66595468b09cad4dc7f37323d77b40a5e5ac3204d8e0af409e83ce8";
        assert_eq!(digest, pinned);
    }
}
