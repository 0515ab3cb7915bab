//! Proofs of what a cluster has ordered. Whoever knows the cluster's id can check one, without a
//! network and without trust in its sender.
//!
//! ```text
//! proof   MAGIC | cluster | birth … | begin | value … | body … | value … | certificate
//! frame   kind u8 | length u32 | bytes
//! ```
//!
//! | frame | bytes | what proves them |
//! |---|---|---|
//! | cluster | `xxh3 u64 \| the file of the first epoch` | its digest is the cluster's id |
//! | birth | how an epoch ended | the signatures of that epoch's learners |
//! | begin | `decree u64 \| chain [32]`, before the first value | the chain leads to the certificate |
//! | value | the digest of a decree outside the range | the same |
//! | body | a decree of the range, without the authenticators of its clients | its digest is a value |
//! | certificate | a checkpoint at the last decree | the signatures of its epoch's learners |
//!
//! A proof shows the requests that were ordered. Learners execute only the first copy of a request,
//! and none of a client that they do not know.

mod check;
mod frames;
mod write;

pub use self::check::{Proven, ProvenRequest, Refuted, check, is_proof};
pub use self::write::{ProofError, write};
