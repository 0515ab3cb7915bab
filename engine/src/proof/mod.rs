//! Proofs of what a cluster has ordered. Whoever knows the cluster's id can check one, without a
//! network and without trust in its sender.
//!
//! ```text
//! proof   MAGIC | cluster | birth … | begin | value … | body … | value … | certificate
//!         from protocol version 3 on, each value follows a summary, and each body a summary and a note;
//!         release 0.2.0 writes neither, and a check then counts the decrees as unmarked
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
//! | compressed body | the same, if the decree has a compressed batch. It needs a note | the same |
//! | summary | what the results of the next decree cover | they lead to the results that f+1 learners signed |
//! | note | which requests of the next decree were not executed | its digest is in the summary |
//! | certificate | a checkpoint at the last decree | the signatures of its epoch's learners |
//!
//! A proof shows the requests that were ordered. Where it has notes, it also shows which of them the
//! learners executed. The *anchor* of an epoch is its own id, which covers all epochs before it. With an
//! anchor in place of the cluster's id, the keys of earlier epochs prove nothing.

mod check;
mod frames;
mod marks;
mod proven;
mod refuted;
pub(crate) mod write;

pub use self::check::{check, is_proof};
pub use self::proven::{Proven, ProvenRequest};
pub use self::refuted::Refuted;
pub use self::write::{ProofError, write};
