//! Signatures: Ed25519 over a scoped digest, and a type that proves a valid signature.
//!
//! A signature covers `digest(key(context), signer ‖ content)`. The key stands for version,
//! cluster, epoch and kind ([`Scope`]; protocol.md section 3). Cost: 10 µs to sign, 50 µs to
//! verify, and about 30 µs each in batches or with a frequent key (`multiples.rs`).
//!
//! Two libraries share the work. AWS-LC signs in half the time, and in mode `lean` each call waits
//! for a signature. Only dalek can check batches, and the equation below.
//!
//! # Which signatures are valid
//!
//! The validity of a report must depend only on its bytes (protocol.md section 3). If some nodes
//! accept a signature and others refuse it, one faulty acceptor can spoil the voucher of a correct
//! leader. RFC 8032 allows such signatures: a signer may add a point of small order to `R` or to
//! its key. A strict check refuses these, while a batch sometimes accepts them. So this module uses
//! the equation with the cofactor for single signatures and for batches, as in ZIP 215:
//!
//! ```text
//! valid  ⟺  s < L  ∧  R decodes  ∧  8·(s·B − k·A − R) = 0,     k = SHA-512(R ‖ A ‖ digest)
//! ```
//!
//! If a batch passes, the equation holds for each member (except with probability 2^-128). If it
//! fails, the equation decides for each member. So batches change only the cost. A [`VerifyingKey`]
//! cannot have small order, for which one signature fits every message, or a second encoding. A
//! signer can vary its own signatures, so never use signature bytes as an identifier.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use aws_lc_rs::digest::{self, SHA512};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use curve25519_dalek::edwards::CompressedEdwardsY;
use curve25519_dalek::scalar::Scalar;
use curve25519_dalek::traits::IsIdentity;

use crate::digest::{Context, Digest};
use crate::hex_text::{self, BadHex, hex_newtype, serde_as_text};
use crate::ids::Party;
use crate::scope::Scope;
use crate::{memo, multiples};

pub trait Signable {
    /// What the signature is about. Each kind of content has its own context.
    const CONTEXT: Context;

    /// Appends the bytes to sign. Different contents must give different bytes.
    fn write_signable(&self, out: &mut Vec<u8>);
}

/// Content with an unverified signature, as it arrives from the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed<T> {
    /// The claimed signer.
    pub signer: Party,
    pub content: T,
    pub signature: Signature,
}

/// Content with a valid signature. Only a check or a signature of our own makes one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified<T>(Signed<T>);

/// The signature does not fit the content, the signer, the key or the scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("bad signature of {signer} on a {}", context.name())]
pub struct BadSignature {
    pub signer: Party,
    pub context: Context,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Signature(pub [u8; 64]);

/// A private Ed25519 key, wiped from memory when dropped.
#[derive(Clone)]
pub struct SigningKey {
    pair: Arc<Ed25519KeyPair>,
    public: VerifyingKey,
}

/// A usable public Ed25519 key. It has exactly one form as bytes and one as text.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct VerifyingKey(ed25519_dalek::VerifyingKey);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadKey {
    #[error(transparent)]
    Hex(#[from] BadHex),
    #[error(
        "public signing key: these bytes are not an Ed25519 key; copy the file again from another \
         node or client"
    )]
    NotAKey,
    #[error(
        "public signing key: a key of small order is refused, since anybody can forge its signatures"
    )]
    Weak,
}

impl<T: Signable> Signed<T> {
    pub fn verify(self, scope: &Scope, key: &VerifyingKey) -> Result<Verified<T>, BadSignature> {
        self.check(scope, key)?;
        Ok(Verified(self))
    }

    /// As [`verify`](Signed::verify), without taking the content.
    pub fn check(&self, scope: &Scope, key: &VerifyingKey) -> Result<(), BadSignature> {
        self.check_digest(&signed_digest(scope, self.signer, &self.content), key)
    }

    fn check_digest(&self, digest: &Digest, key: &VerifyingKey) -> Result<(), BadSignature> {
        let valid = || equation_holds(key, &digest.0, &self.signature).unwrap_or(false);
        if memo::known_or([key.as_bytes(), &digest.0, &self.signature.0], valid) {
            Ok(())
        } else {
            Err(BadSignature {
                signer: self.signer,
                context: T::CONTEXT,
            })
        }
    }
}

impl<T> Verified<T> {
    pub fn signer(&self) -> Party {
        self.0.signer
    }

    pub fn content(&self) -> &T {
        &self.0.content
    }

    pub fn signed(&self) -> &Signed<T> {
        &self.0
    }

    /// Gives up the proof, to send the content.
    pub fn into_signed(self) -> Signed<T> {
        self.0
    }
}

impl SigningKey {
    /// The key of a secret seed, which is the private key of RFC 8032.
    pub fn from_seed(seed: &[u8; 32]) -> SigningKey {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed");
        let public = ed25519_dalek::VerifyingKey::try_from(pair.public_key().as_ref());
        SigningKey {
            public: VerifyingKey(public.expect("a seed has a public key")),
            pair: Arc::new(pair),
        }
    }

    /// Signs `content` as `me`. The same content always gives the same signature.
    pub fn sign<T: Signable>(&self, scope: &Scope, me: Party, content: T) -> Verified<T> {
        let digest = signed_digest(scope, me, &content);
        let signature = self.pair.sign(&digest.0);
        let signature = Signature(signature.as_ref().try_into().expect("it has 64 bytes"));
        if memo::is_on() {
            // A simulation need not check what it has just signed.
            let key = self.verifying_key();
            memo::known_or([key.as_bytes(), &digest.0, &signature.0], || true);
        }
        Verified(Signed {
            signer: me,
            content,
            signature,
        })
    }

    pub fn verifying_key(&self) -> VerifyingKey {
        self.public
    }
}

impl VerifyingKey {
    /// Accepts only keys that are safe to use. The module explains why.
    pub fn from_bytes(bytes: &[u8; 32]) -> Result<VerifyingKey, BadKey> {
        let key = ed25519_dalek::VerifyingKey::from_bytes(bytes).map_err(|_| BadKey::NotAKey)?;
        if key.to_edwards().compress().as_bytes() != bytes {
            return Err(BadKey::NotAKey);
        }
        if key.is_weak() {
            return Err(BadKey::Weak);
        }
        Ok(VerifyingKey(key))
    }

    pub fn as_bytes(&self) -> &[u8; 32] {
        self.0.as_bytes()
    }
}

/// Checks many signatures, which is faster than one by one. The answers are the same, in the order
/// of `items`.
///
/// Works in groups of up to 64, so a bad signature causes single checks only in its group.
pub fn verify_batch<T: Signable>(
    scope: &Scope,
    items: Vec<(Signed<T>, VerifyingKey)>,
) -> Vec<Result<Verified<T>, BadSignature>> {
    let mut answers = Vec::with_capacity(items.len());
    let mut rest = items.into_iter();
    loop {
        let group: Vec<_> = rest.by_ref().take(GROUP_MAX).collect();
        if group.is_empty() {
            return answers;
        }
        let digests: Vec<Digest> = group
            .iter()
            .map(|(item, _)| signed_digest(scope, item.signer, &item.content))
            .collect();
        let all_good = group_passes(&group, &digests);
        answers.extend(group.into_iter().zip(digests).map(|((item, key), digest)| {
            if !all_good {
                item.check_digest(&digest, &key)?;
            }
            Ok(Verified(item))
        }));
    }
}

/// Large enough to share most of the work, and small enough that one bad signature is cheap.
const GROUP_MAX: usize = 64;

fn group_passes<T>(group: &[(Signed<T>, VerifyingKey)], digests: &[Digest]) -> bool {
    if group.len() < 2 || memo::is_on() {
        return false; // The equation itself is cheaper for one, and most of what is remembered costs nothing.
    }
    let messages: Vec<&[u8]> = digests.iter().map(|digest| digest.0.as_slice()).collect();
    let signatures: Vec<_> = group
        .iter()
        .map(|(item, _)| ed25519_dalek::Signature::from_bytes(&item.signature.0))
        .collect();
    let keys: Vec<_> = group.iter().map(|(_, key)| key.0).collect();
    ed25519_dalek::verify_batch(&messages, &signatures, &keys).is_ok()
}

fn signed_digest<T: Signable>(scope: &Scope, signer: Party, content: &T) -> Digest {
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(&signer.encode());
    content.write_signable(&mut bytes);
    scope.digest(T::CONTEXT, &bytes)
}

/// The hash of R, the public key and the message, as a scalar.
fn challenge(parts: [&[u8]; 3]) -> Scalar {
    let mut hash = digest::Context::new(&SHA512);
    parts.iter().for_each(|part| hash.update(part));
    let hash = hash.finish();
    Scalar::from_bytes_mod_order_wide(hash.as_ref().try_into().expect("SHA-512 has 64 bytes"))
}

/// The equation of this module; `None` if the signature does not decode. All inputs are public, so
/// the time may depend on them.
fn equation_holds(key: &VerifyingKey, message: &[u8], signature: &Signature) -> Option<bool> {
    let (r_bytes, s_bytes) = signature.0.split_first_chunk::<32>()?;
    let s: Scalar = Option::from(Scalar::from_canonical_bytes(s_bytes.try_into().ok()?))?;
    let r = CompressedEdwardsY(*r_bytes).decompress()?;
    let k = challenge([r_bytes, key.as_bytes(), message]);
    let expected_r = multiples::difference(&s, &k, &key.0);
    Some((expected_r - r).mul_by_cofactor().is_identity())
}

hex_newtype!(Signature, "signature");
serde_as_text!(VerifyingKey);

impl FromStr for VerifyingKey {
    type Err = BadKey;

    fn from_str(text: &str) -> Result<VerifyingKey, BadKey> {
        VerifyingKey::from_bytes(&hex_text::read("public signing key", text)?)
    }
}

impl fmt::Display for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        hex_text::write_full(f, self.as_bytes())
    }
}

impl fmt::Debug for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VerifyingKey(")?;
        hex_text::write_short(f, self.as_bytes())?;
        f.write_str(")")
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(secret)")
    }
}

#[cfg(test)]
#[path = "sign_tests.rs"]
mod tests;
