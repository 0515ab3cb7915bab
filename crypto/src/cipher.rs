//! Encryption of links: AES-256-GCM, with keys that end with their connection.
//!
//! ```text
//! secret (one per direction) = derive_key("twostep v1 link secret", link key ‖ X25519 of two ephemeral keys)
//! key of a packet            = keyed_hash(secret, counter / PACKETS_PER_KEY)
//! nonce                      = counter
//! ```
//!
//! The link key proves who the ends are. The ephemeral keys give forward secrecy: a thief of both
//! identities cannot read what was recorded earlier.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use x25519_dalek::{PublicKey, StaticSecret};
use zeroize::Zeroizing;

use crate::agreement::{LinkKeys, WeakKey, exchange};
use crate::mac::{BadTag, MacKey, Tag};

/// With packets of 64 KiB, a key encrypts at most 16 GiB. TLS 1.3 allows 360 GiB (RFC 8446, 5.5).
const PACKETS_PER_KEY: u64 = 1 << 18;

/// Makes one key for each connection. Its state reveals no earlier key.
pub struct EphemeralKeys(Zeroizing<[u8; 32]>);

impl EphemeralKeys {
    /// Takes 32 secret random bytes that nothing else uses.
    pub fn from_seed(seed: [u8; 32]) -> EphemeralKeys {
        EphemeralKeys(Zeroizing::new(seed))
    }

    pub fn draw(&mut self) -> EphemeralKey {
        // Fresh bytes also protect later keys, after the memory was copied. Without them the seed suffices.
        let mut fresh = Zeroizing::new([0; 32]);
        if getrandom::fill(&mut *fresh).is_ok() {
            *self.0 = *blake3::keyed_hash(&self.0, &*fresh).as_bytes();
        }
        let secret = blake3::derive_key("twostep v1 ephemeral key", &*self.0);
        *self.0 = blake3::derive_key("twostep v1 next ephemeral seed", &*self.0);
        EphemeralKey(secret.into())
    }
}

/// The X25519 key of one end of one connection. Wiped from memory when dropped.
pub struct EphemeralKey(StaticSecret);

impl EphemeralKey {
    pub fn public(&self) -> [u8; 32] {
        PublicKey::from(&self.0).to_bytes()
    }

    /// The ciphers to send and to receive. `link` must depend on both ephemeral public keys.
    pub fn ciphers(&self, peer: [u8; 32], link: &LinkKeys) -> Result<(Cipher, Cipher), WeakKey> {
        let shared = exchange(&self.0, peer)?;
        let cipher = |key: &MacKey| {
            let mut hasher = blake3::Hasher::new_derive_key("twostep v1 link secret");
            hasher.update(key.as_bytes()).update(&*shared);
            Cipher {
                secret: Zeroizing::new(*hasher.finalize().as_bytes()),
                newest: Box::default(),
            }
        };
        Ok((cipher(&link.send), cipher(&link.receive)))
    }
}

/// Encrypts or decrypts the packets of one direction, in place.
pub struct Cipher {
    secret: Zeroizing<[u8; 32]>,
    /// The last key with its number. Another one costs about a microsecond.
    newest: Box<Option<(u64, LessSafeKey)>>,
}

impl Cipher {
    /// The tag also covers `header`. The caller must never use a `counter` twice.
    pub fn encrypt(&mut self, counter: u64, header: &[u8], body: &mut [u8]) -> Tag {
        let key = self.key(counter);
        let tag = key.seal_in_place_separate_tag(nonce(counter), Aad::from(header), body);
        let tag = tag.expect("a packet is far below the 64 GiB that GCM takes");
        Tag(tag.as_ref().try_into().expect("GCM has tags of 16 bytes"))
    }

    /// After an error, `body` holds nothing of use.
    pub fn decrypt(
        &mut self,
        counter: u64,
        header: &[u8],
        body: &mut [u8],
        tag: Tag,
    ) -> Result<(), BadTag> {
        self.key(counter)
            .open_in_place_separate_tag(nonce(counter), Aad::from(header), &tag.0, body)
            .map(drop)
            .map_err(|_| BadTag)
    }

    fn key(&mut self, counter: u64) -> &LessSafeKey {
        let number = counter / PACKETS_PER_KEY;
        self.newest.take_if(|(held, _)| *held != number);
        let (_, key) = self.newest.get_or_insert_with(|| {
            let bytes = blake3::keyed_hash(&self.secret, &number.to_le_bytes());
            let key = UnboundKey::new(&AES_256_GCM, bytes.as_bytes());
            (number, LessSafeKey::new(key.expect("a key has 32 bytes")))
        });
        key
    }
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(send: u8, receive: u8) -> LinkKeys {
        LinkKeys {
            send: MacKey::from_bytes([send; 32]),
            receive: MacKey::from_bytes([receive; 32]),
        }
    }

    #[test]
    fn decryption_needs_the_link_key_and_an_ephemeral_key() {
        let mut keys = EphemeralKeys::from_seed([7; 32]);
        let (a, b, later) = (keys.draw(), keys.draw(), keys.draw());
        let (mut send, _) = a.ciphers(b.public(), &link(1, 2)).unwrap();
        for counter in [1, PACKETS_PER_KEY, 2, u64::MAX] {
            let mut sent = *b"an operation";
            let tag = send.encrypt(counter, b"header", &mut sent);
            let read = |key: &EphemeralKey, link, counter, header: &[u8]| {
                let ((_, mut receive), mut body) = (key.ciphers(a.public(), &link).unwrap(), sent);
                receive
                    .decrypt(counter, header, &mut body, tag)
                    .map(|()| body)
            };
            assert_eq!(
                read(&b, link(2, 1), counter, b"header"),
                Ok(*b"an operation")
            );
            assert_eq!(read(&later, link(2, 1), counter, b"header"), Err(BadTag));
            assert_eq!(read(&b, link(1, 2), counter, b"header"), Err(BadTag));
            assert_eq!(read(&b, link(2, 1), counter ^ 1, b"header"), Err(BadTag));
            assert_eq!(read(&b, link(2, 1), counter, b"Header"), Err(BadTag));
        }
        assert!(a.ciphers([0; 32], &link(1, 2)).is_err());
    }

    #[test]
    fn keys_rotate_by_count() {
        let key = EphemeralKeys::from_seed([7; 32]).draw();
        let (mut cipher, _) = key.ciphers(key.public(), &link(1, 2)).unwrap();
        let mut fingerprint = |counter| {
            let tag =
                cipher
                    .key(counter)
                    .seal_in_place_separate_tag(nonce(0), Aad::empty(), &mut []);
            tag.unwrap().as_ref().to_vec()
        };
        assert_eq!(fingerprint(0), fingerprint(PACKETS_PER_KEY - 1));
        assert_ne!(fingerprint(0), fingerprint(PACKETS_PER_KEY));
    }
}
