//! Digests, message authentication, signatures and identities of `twostep`. Apart from identity
//! files there is no I/O, and there is no clock.
//!
//! # Which primitive guards what
//!
//! | What | Primitive | Against |
//! |---|---|---|
//! | values, bundles, chains, results, state | BLAKE3 of 32 bytes ([`Digest`]) | two contents behind one name |
//! | every packet of a link | keyed BLAKE3, 16 bytes ([`MacKey`], [`link_keys`]) | anybody but the two ends |
//! | the messages of an encrypted link | AES-256-GCM ([`Cipher`]) | readers of the network |
//! | bundles, one tag per node | the same, static key ([`authenticator_key`]) | a leader that invents a client's requests |
//! | proposals in mode `lean` with f = 1, one tag per acceptor | the same ([`seal_key`]) | an acceptor that invents a leader's proposal |
//! | regency votes, reports, checkpoints, snapshots; requests in mode `lean`, retried ones in `fab` | Ed25519 ([`Signed`], [`Verified`], [`verify_batch`]) | a statement that its author later denies |
//! | who a node or client is | an [`Identity`] in a file of mode 0600 | mixed-up or leaked keys |
//!
//! A MAC convinces only its receiver, so nodes use MACs on the common path. A signature convinces everybody
//! who receives the statement. Leader changes, checkpoints and unverified requests of clients need
//! that (protocol.md sections 3 and 5).
//!
//! # What everything covers
//!
//! Each digest, MAC and signature covers (protocol version, cluster id, epoch, message kind,
//! sender), as protocol.md section 3 demands. A [`Scope`] turns the first four into one BLAKE3 key
//! per [`Context`]. Signatures and MAC keys also cover the sender ([`Party`], 17 bytes).
//!
//! | Context | Name after `twostep v1` | Used by |
//! |---|---|---|
//! | [`Context::Value`] | `value` | the value of a decree |
//! | [`Context::Bundle`] | `bundle` | a client's requests, and what authenticators tag |
//! | [`Context::Chain`] | `chain` | running digest of decided values |
//! | [`Context::Results`] | `results` | running digest of results |
//! | [`Context::Reply`] | `reply` | one reply sent as digest only |
//! | [`Context::Replies`] | `replies` | all that a decree answers one client, sent as digest only |
//! | [`Context::State`] | `state` | state machines |
//! | [`Context::Configuration`] | `configuration` | unscoped; the cluster id comes from it |
//! | [`Context::Client`] | `client` | unscoped; client ids |
//! | [`Context::Snapshot`] | `snapshot` | signed; snapshot roots |
//! | [`Context::LinkKey`] | `link key` | [`link_keys`] |
//! | [`Context::AuthenticatorKey`] | `authenticator key` | [`authenticator_key`] |
//! | [`Context::SealKey`] | `seal key` | [`seal_key`] |
//! | [`Context::Vote`] | `vote` | signed; proposers' votes |
//! | [`Context::HandOver`] | `hand-over` | signed; leaders that let another proposer lead |
//! | [`Context::Report`] | `report` | signed; acceptors' reports |
//! | [`Context::Plan`] | `plan` | what a new leader is bound to |
//! | [`Context::Endorsement`] | `endorsement` | signed; acceptors' endorsements of plans |
//! | [`Context::Voucher`] | `voucher` | what a verdict is about |
//! | [`Context::Verdict`] | `verdict` | signed; which disputed proposals are genuine |
//! | [`Context::Checkpoint`] | `checkpoint` | signed; learners' checkpoints |
//! | [`Context::Change`] | `change` | signed; changes that admins make |
//! | [`Context::Clients`] | `clients` | the list of clients |
//! | [`Context::Request`] | `request` | signed; clients' bundles |
//! | [`Context::Hello`] | `hello` | the first packet of a link |
//! | [`Context::Renewal`] | `renewal` | signed; a node's keys for the next epoch |
//! | [`Context::Announcement`] | `announcement` | signed; a node's address and versions |
//! | [`Context::Block`] | `block` | signed; the next block of an ABCI application |
//! | [`Context::NextSeed`] | `next seed` | unscoped; [`Identity::renewed`] |
//! | [`Context::SigningSeed`] | `signing seed` | unscoped; [`Identity`] |
//! | [`Context::AgreementSeed`] | `agreement seed` | unscoped; [`Identity`] |
//!
//! # From the wire into a role
//!
//! ```
//! use twostep_crypto::{ClusterId, Context, Epoch, Identity, NodeId, Party, Scope, Signable};
//!
//! struct Vote { regency: u64 }
//! impl Signable for Vote {
//!     const CONTEXT: Context = Context::Vote;
//!     fn write_signable(&self, out: &mut Vec<u8>) {
//!         out.extend_from_slice(&self.regency.to_le_bytes());
//!     }
//! }
//!
//! let scope = Scope::new(ClusterId([7; 32]), Epoch(0));
//! let identity = Identity::from_seed([1; 32]);
//! let me = Party::Node(NodeId(0));
//! let sent = identity.signing().sign(&scope, me, Vote { regency: 3 }).into_signed();
//!
//! // A role takes `Verified<Vote>` only, and nothing but this check, or signing, makes one.
//! let vote = sent.verify(&scope, &identity.public().sign)?;
//! assert_eq!(vote.content().regency, 3);
//! # Ok::<(), twostep_crypto::BadSignature>(())
//! ```

// All other crates need this one, so no error of theirs follows.
#[cfg(not(target_os = "linux"))]
compile_error!(
    "twostep runs on Linux only; on another system, build it in a container or a virtual machine"
);

#[doc(hidden)]
pub mod __private;
mod agreement;
mod cipher;
mod digest;
mod hex_text;
mod ids;
mod keys;
mod mac;
mod memo;
mod multiples;
mod scope;
mod sign;
mod split_mix;

pub use agreement::{LinkKeys, WeakKey, authenticator_key, link_keys, seal_key};
pub use cipher::{Cipher, EphemeralKey, EphemeralKeys};
pub use digest::{Context, Digest, Hasher, digest_unscoped};
pub use hex_text::BadHex;
pub use ids::{BadParty, ClientId, ClusterId, Epoch, NodeId, Party, WIRE_VERSION};
pub use keys::{Identity, KeyError, PublicIdentity};
pub use mac::{BadTag, MacKey, Tag};
pub use memo::remember_signatures;
pub use scope::Scope;
pub use sign::{
    BadKey, BadSignature, Signable, Signature, Signed, SigningKey, Verified, VerifyingKey,
    verify_batch,
};
pub use split_mix::SplitMix;

/// The name that releases gave [`WIRE_VERSION`].
#[doc(hidden)]
pub const PROTOCOL_VERSION: u16 = WIRE_VERSION;
