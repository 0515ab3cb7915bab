//! The name and the digest of a migrated cluster's first state, for the start and the scrub.

use twostep_crypto::{ClusterId, Context, Epoch, Hasher, Scope};

/// Its name in a learner's folder `backup`.
pub const MIGRATED_FILE: &str = "migrated";

/// The digest of that file does not change with the wire.
const DIGEST_VERSION: u16 = 2;

pub(crate) fn migrated_hasher() -> Hasher {
    Scope::with_version(DIGEST_VERSION, ClusterId([0; 32]), Epoch(0)).hasher(Context::State)
}
