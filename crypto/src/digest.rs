//! Digests: BLAKE3, always with a [`Context`] that says what is hashed.
//!
//! Use a [`Scope`](crate::Scope) for almost everything. [`digest_unscoped`] is for data that exists
//! before the cluster id.

use crate::hex_text::hex_newtype;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

hex_newtype!(Digest, "digest");

impl Digest {
    /// All zeroes: the start of running digests. Nobody can find bytes with this digest.
    pub const ZERO: Digest = Digest([0; 32]);

    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// Declares each context once, with its name.
macro_rules! contexts {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// What a digest, key or signature is about. Contexts separate equal bytes. The crate's
        /// front page has a table.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Context {
            $($(#[$doc])* $variant,)*
        }

        impl Context {
            pub const ALL: &'static [Context] = &[$(Context::$variant,)*];

            /// The string that separates this context from all others. Changing it requires a new
            /// protocol version.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Context::$variant => concat!("twostep v1 ", $name),)*
                }
            }
        }
    };
}

contexts! {
    Value = "value",
    Bundle = "bundle",
    Chain = "chain",
    Results = "results",
    Reply = "reply",
    Replies = "replies",
    State = "state",
    Configuration = "configuration",
    Client = "client",
    Snapshot = "snapshot",
    Shard = "shard",
    LinkKey = "link key",
    AuthenticatorKey = "authenticator key",
    Vote = "vote",
    Report = "report",
    Checkpoint = "checkpoint",
    Request = "request",
    Hello = "hello",
    SigningSeed = "signing seed",
    AgreementSeed = "agreement seed",
    HandOver = "hand-over",
    SealKey = "seal key",
    Plan = "plan",
    Endorsement = "endorsement",
    Voucher = "voucher",
    Verdict = "verdict",
    Tentative = "tentative",
    Change = "change",
    Clients = "clients",
    NextSeed = "next seed",
    Renewal = "renewal",
    Announcement = "announcement",
    Block = "block",
}

/// The digest of `bytes` without a cluster: only for [`Context::Configuration`],
/// [`Context::Client`] and other data that exists before the cluster id.
pub fn digest_unscoped(context: Context, bytes: &[u8]) -> Digest {
    Digest(blake3::derive_key(context.name(), bytes))
}

/// A digest of several parts, made by [`Scope::hasher`](crate::Scope::hasher). Parts are simply
/// joined, so a part of variable length must contain its length.
#[derive(Clone)]
pub struct Hasher(pub(crate) blake3::Hasher);

impl Hasher {
    pub fn update(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.update(bytes);
        self
    }

    pub fn finish(&self) -> Digest {
        Digest(*self.0.finalize().as_bytes())
    }
}

impl std::fmt::Debug for Hasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not derived, because keys must not appear in logs.
        f.debug_struct("Hasher").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn contexts_have_distinct_names_and_digests() {
        let names: BTreeSet<_> = Context::ALL.iter().map(|c| c.name()).collect();
        let digests: BTreeSet<_> = Context::ALL
            .iter()
            .map(|&c| digest_unscoped(c, b"same bytes"))
            .collect();
        assert_eq!(names.len(), Context::ALL.len());
        assert_eq!(digests.len(), Context::ALL.len());
    }

    #[test]
    fn digests_have_a_full_and_a_short_text() {
        let digest = digest_unscoped(Context::Client, b"");
        assert_eq!(digest.to_string().len(), 64);
        assert_eq!(digest.to_string().parse(), Ok(digest));
        assert_eq!(format!("{:?}", Digest::ZERO), "Digest(00000000…)");
    }
}
