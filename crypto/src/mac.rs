//! Message authentication: keyed BLAKE3, cut to 16 bytes and compared in constant time.
//!
//! Links use it for the tag of every packet, and clients for the authenticators of their bundles
//! (protocol.md section 5.2). 128 bits suffice, because an attacker can test a guess only by
//! sending it. A short message costs about 0.1 µs.

use zeroize::{Zeroize, ZeroizeOnDrop};

/// Up to this length, a copy of two parts costs less than a streaming hasher. Votes are that short. Bytes.
const JOINED_BYTES_MAX: usize = 128;

/// A secret key, wiped from memory when dropped.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct MacKey([u8; 32]);

/// `==` takes the same time wherever the bytes differ.
#[derive(Clone, Copy)]
pub struct Tag(pub [u8; 16]);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the tag does not match: the bytes are forged or damaged, or the two ends hold different keys"
)]
pub struct BadTag;

impl MacKey {
    /// Takes 32 secret random bytes that nothing else uses.
    pub fn from_bytes(bytes: [u8; 32]) -> MacKey {
        MacKey(bytes)
    }

    pub(crate) fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The tag over the joined parts. It does not cover their lengths, so at most one part may vary
    /// in length, unless a part contains its length.
    pub fn tag(&self, parts: &[&[u8]]) -> Tag {
        if let [only] = parts {
            // One part needs no streaming hasher: half the time for short messages.
            return cut(&blake3::keyed_hash(&self.0, only));
        }
        if let [head, body] = parts
            && head.len() + body.len() <= JOINED_BYTES_MAX
        {
            let mut joined = [0; JOINED_BYTES_MAX];
            let joined = &mut joined[..head.len() + body.len()];
            joined[..head.len()].copy_from_slice(head);
            joined[head.len()..].copy_from_slice(body);
            return cut(&blake3::keyed_hash(&self.0, joined));
        }
        let mut hasher = self.hasher();
        for part in parts {
            hasher.update(part);
        }
        hasher.finish()
    }

    /// For parts that are not available at once.
    pub fn hasher(&self) -> MacHasher {
        MacHasher(blake3::Hasher::new_keyed(&self.0))
    }

    /// Checks `tag` in constant time.
    pub fn verify(&self, parts: &[&[u8]], tag: &Tag) -> Result<(), BadTag> {
        if self.tag(parts) == *tag {
            Ok(())
        } else {
            Err(BadTag)
        }
    }
}

/// Computes a tag part by part, as [`MacKey::tag`] does.
pub struct MacHasher(blake3::Hasher);

impl MacHasher {
    pub fn update(&mut self, part: &[u8]) -> &mut MacHasher {
        self.0.update(part);
        self
    }

    pub fn finish(&self) -> Tag {
        cut(&self.0.finalize())
    }
}

impl std::fmt::Debug for MacHasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MacHasher(secret)")
    }
}

fn cut(hash: &blake3::Hash) -> Tag {
    let mut tag = [0; 16];
    tag.copy_from_slice(&hash.as_bytes()[..16]);
    Tag(tag)
}

impl std::fmt::Debug for MacKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MacKey(secret)")
    }
}

impl PartialEq for Tag {
    fn eq(&self, other: &Tag) -> bool {
        constant_time_eq::constant_time_eq_16(&self.0, &other.0)
    }
}

impl Eq for Tag {}

impl std::fmt::Debug for Tag {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tag(")?;
        crate::hex_text::write_short(f, &self.0)?;
        f.write_str(")")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From BLAKE3's own test vectors: the key, and the first 16 bytes of `keyed_hash`. Inputs are
    /// 0, 1, … 250, 0, 1, ….
    const VECTOR_KEY: &[u8; 32] = b"whats the Elvish word for friend";
    const VECTORS: [(usize, &str); 3] = [
        (0, "92b2b75604ed3c761f9d6f62392c8a92"),
        (1, "6d7878dfff2f485635d39013278ae14f"),
        (1024, "75c46f6f3d9eb4f55ecaaee480db732e"),
    ];

    #[test]
    fn agrees_with_the_vectors_of_blake3() {
        let key = MacKey::from_bytes(*VECTOR_KEY);
        for (length, expected) in VECTORS {
            let input: Vec<u8> = (0..=250).cycle().take(length).collect();
            let (head, tail) = input.split_at(length / 2);
            assert_eq!(hex::encode(key.tag(&[&input]).0), expected);
            assert_eq!(hex::encode(key.tag(&[head, tail]).0), expected);
        }
    }

    #[test]
    fn every_flipped_bit_is_refused() {
        let key = MacKey::from_bytes([5; 32]);
        let message = *b"counter and messages";
        let tag = key.tag(&[&message]);
        assert_eq!(key.verify(&[&message], &tag), Ok(()));
        for bit in 0..128 {
            let mut bad = tag;
            bad.0[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key.verify(&[&message], &bad), Err(BadTag), "tag bit {bit}");
        }
        for bit in 0..message.len() * 8 {
            let mut bad = message;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key.verify(&[&bad], &tag), Err(BadTag), "message bit {bit}");
        }
        for bit in 0..256 {
            let mut bad = [5; 32];
            bad[bit / 8] ^= 1 << (bit % 8);
            let other = MacKey::from_bytes(bad);
            let outcome = other.verify(&[&message], &tag);
            assert_eq!(outcome, Err(BadTag), "key bit {bit}");
        }
    }

    #[test]
    fn secrets_stay_out_of_logs() {
        let key = MacKey::from_bytes([0xab; 32]);
        assert_eq!(format!("{key:?}"), "MacKey(secret)");
    }
}
