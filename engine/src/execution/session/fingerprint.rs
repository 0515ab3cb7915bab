//! Fingerprints show whether a repeated request asks for the same operation.

use xxhash_rust::xxh3::xxh3_128;

/// The XXH3 hash of an operation, 128 bits.
///
/// A cryptographic digest would cost ten times as much, and dominate the execution of short
/// operations. It is not needed: only the owner of a session can send requests in it. An owner who
/// reuses a seq for two operations with equal fingerprints gets the first reply twice, at all
/// learners alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint([u8; 16]);

impl Fingerprint {
    /// The fingerprint in unused entries.
    pub(super) const NONE: Fingerprint = Fingerprint([0; 16]);

    /// Stands for the first operation that the client has sent under a seq. Any other one comes
    /// with its hash.
    pub(in crate::execution) const FIRST: Fingerprint = Fingerprint([0xff; 16]);

    #[inline]
    pub fn of(operation: &[u8]) -> Fingerprint {
        Fingerprint(xxh3_128(operation).to_le_bytes())
    }

    pub(super) fn from_bytes(bytes: [u8; 16]) -> Fingerprint {
        Fingerprint(bytes)
    }

    pub(super) fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_xxh3_hashes() {
        // Fingerprints are part of the replicated state, so they must never change.
        let empty = 0x99aa_06d3_0147_98d8_6001_c324_468d_497f_u128;
        assert_eq!(Fingerprint::of(b"").0, empty.to_le_bytes());
        assert_ne!(Fingerprint::of(b"a"), Fingerprint::of(b"b"));
    }
}
