//! Why links end, in words that both sides can log.
//!
//! A wrong cluster id or key must not look like a hang. So the side that refuses says why before it
//! closes, in two wordings: one for its own log and one for the peer's. Refusals are counted by
//! name.

use std::fmt;
use std::io;

use twostep_crypto::{ClusterId, Epoch, Party, WIRE_VERSION};

use crate::address::Address;
use crate::packet::PacketError;

pub(crate) const DETAIL_BYTES_MAX: usize = 400;
/// Clients recognise these words, so they never change. Older ones show them.
const REVOKED: &str = "admins have revoked or replaced our keys";

macro_rules! refusals {
    ($($(#[$doc:meta])* $variant:ident = $code:literal $name:literal,)+) => {
        /// The reasons. Their numbers travel on the wire and never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum Refusal { $($(#[$doc])* $variant = $code,)+ }

        impl Refusal {
            pub const ALL: &'static [Refusal] = &[$(Refusal::$variant,)+];

            /// The name in logs, metrics and status.
            pub const fn name(self) -> &'static str {
                match self { $(Refusal::$variant => $name,)+ }
            }

            /// An unknown number, from a newer version, becomes [`Refusal::Unspecified`].
            pub(crate) const fn from_code(code: u16) -> Refusal {
                match code { $($code => Refusal::$variant,)+ _ => Refusal::Unspecified }
            }
        }
    };
}

refusals! {
    /// A reason that this version does not know.
    Unspecified = 0 "unspecified",
    /// The first bytes are not a handshake of this protocol.
    NotTwostep = 1 "not-twostep",
    Version = 2 "version",
    /// The peer belongs to another cluster, or has another configuration of it.
    Cluster = 3 "cluster",
    Epoch = 4 "epoch",
    /// The directory does not list the peer.
    UnknownParty = 5 "unknown-party",
    /// The directory lists another key for the peer.
    UnknownKey = 6 "unknown-key",
    /// The dialler wanted to reach another party.
    WrongParty = 7 "wrong-party",
    /// Both sides claim to be the same party.
    SameParty = 8 "same-party",
    /// The peer does not have the link key.
    BadProof = 9 "bad-proof",
    /// A packet that is not valid here, such as data before the proof.
    Unexpected = 10 "unexpected",
    /// Invalid bytes in a packet, frame or handshake.
    Malformed = 11 "malformed",
    /// A packet or message above the limits.
    TooLarge = 12 "too-large",
    BadTag = 13 "bad-tag",
    Replayed = 14 "replayed",
    HandshakeTimeout = 15 "handshake-timeout",
    TooManyHalfOpen = 16 "too-many-half-open",
    /// Too many connections in all, or of one client.
    TooManyLinks = 17 "too-many-links",
    /// The same node connected again, and the newer connection stays.
    Replaced = 18 "replaced",
    /// The peer's maximum datagram size differs.
    Mtu = 19 "mtu",
    /// Two processes of one node replace each other's connection.
    TwoProcesses = 20 "two-processes",
    /// Only one side encrypts.
    Encryption = 21 "encryption",
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A refusal in the words of one side: "we" is the side that logs it, and "it" is the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    pub reason: Refusal,
    /// Contains no control characters.
    pub detail: String,
    /// Whether the writer had proved who it is. Otherwise anybody may have written `detail`.
    pub proved: bool,
}

impl Refused {
    fn author(&self) -> &'static str {
        if self.proved {
            "it"
        } else {
            "somebody without a proof of identity"
        }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.proved {
            write!(f, "{} ({})", self.detail, self.reason)
        } else {
            write!(f, "{:?} ({})", self.detail, self.reason)
        }
    }
}

/// Why we refuse a peer, in both wordings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{local} ({reason})")]
pub struct LinkError {
    pub reason: Refusal,
    /// The sentence for our log.
    pub local: String,
    /// The sentence for the peer's log.
    pub remote: String,
}

impl LinkError {
    fn new(reason: Refusal, local: impl Into<String>, remote: impl Into<String>) -> Self {
        Self {
            reason,
            local: local.into(),
            remote: remote.into(),
        }
    }

    /// The sides differ in a value. `words` takes the value of "it" and that of "we".
    fn differs<T: Copy>(
        reason: Refusal,
        theirs: T,
        ours: T,
        words: impl Fn(T, T) -> String,
    ) -> Self {
        Self::new(reason, words(theirs, ours), words(ours, theirs))
    }

    pub(crate) fn not_twostep() -> Self {
        let local = "its first bytes are no handshake of this protocol; check what connects to this address";
        Self::new(
            Refusal::NotTwostep,
            local,
            "our first bytes are no handshake of its protocol; check the address that we dial",
        )
    }

    pub(crate) fn version(theirs: u16) -> Self {
        Self::differs(Refusal::Version, theirs, WIRE_VERSION, |it, we| {
            format!(
                "it speaks protocol version {it}, we speak version {we}; run the same release on both sides"
            )
        })
    }

    pub(crate) fn cluster(theirs: ClusterId, ours: ClusterId) -> Self {
        Self::differs(Refusal::Cluster, theirs, ours, |it, we| {
            format!(
                "it belongs to cluster {}, we are of {}; the cluster files of both sides must be equal",
                short(&it),
                short(&we)
            )
        })
    }

    pub(crate) fn encryption(theirs: bool) -> Self {
        Self::differs(Refusal::Encryption, theirs, !theirs, |it, _| {
            let who = if it {
                "it encrypts, we do not"
            } else {
                "we encrypt, it does not"
            };
            format!("{who}; set the same `encryption` in both cluster files")
        })
    }

    pub(crate) fn epoch(theirs: Epoch, ours: Epoch) -> Self {
        Self::differs(Refusal::Epoch, theirs, ours, |it, we| {
            format!("it is in epoch {it}, we are in epoch {we}")
        })
    }

    pub(crate) fn unknown_party(party: Party) -> Self {
        let (local, remote) = match party {
            Party::Node(_) => (
                "which our cluster file does not list",
                format!("its cluster file does not list us, {party}"),
            ),
            Party::Client(_) => (
                "which may not send requests",
                format!("it does not list us, {party}; an admin has to add this client"),
            ),
        };
        let local = format!("it says that it is {party}, {local}");
        Self::new(Refusal::UnknownParty, local, remote)
    }

    /// A node that lags does not list a new client either. Only this refusal says that it once did.
    pub(crate) fn revoked(party: Party) -> Self {
        let local = format!("it says that it is {party}, whose keys are revoked");
        Self::new(Refusal::UnknownParty, local, REVOKED)
    }

    pub(crate) fn unknown_key(party: Party) -> Self {
        let local =
            format!("it says that it is {party} but shows another key than our cluster file lists");
        Self::new(
            Refusal::UnknownKey,
            local,
            format!(
                "its cluster file lists another key for us, {party}, than our identity file holds"
            ),
        )
    }

    /// We are `me`, but the dialler wanted `wanted`.
    pub(crate) fn dialled_for_another(wanted: Party, me: Party) -> Self {
        Self::new(
            Refusal::WrongParty,
            format!("it wants to reach {wanted}, we are {me}; check the address it dials"),
            format!("it is {me}, we want to reach {wanted}; check the address we dial"),
        )
    }

    /// We wanted `wanted`, but reached `found`.
    pub(crate) fn reached_another(wanted: Party, found: Party) -> Self {
        Self::new(
            Refusal::WrongParty,
            format!("it is {found}, we want to reach {wanted}; check the address we dial"),
            format!("it wants to reach {wanted}, we are {found}; check the address it dials"),
        )
    }

    pub(crate) fn same_party(me: Party) -> Self {
        let words =
            format!("both sides are {me}: two processes use one identity, or one dials itself");
        Self::new(Refusal::SameParty, words.clone(), words)
    }

    pub(crate) fn bad_proof() -> Self {
        let words =
            "does not prove its identity: the key pair and the cluster file do not belong together";
        Self::new(
            Refusal::BadProof,
            format!("it {words}"),
            "our proof of identity does not verify there: the key pair and the cluster file do not belong together",
        )
    }

    pub(crate) fn unexpected(expected: &str, kind: u16) -> Self {
        Self::new(
            Refusal::Unexpected,
            format!("it sent a packet of kind {kind} where {expected} was expected"),
            format!("we sent a packet of kind {kind} where it expected {expected}"),
        )
    }

    pub(crate) fn malformed(what: &str) -> Self {
        Self::new(
            Refusal::Malformed,
            format!("what it sent is malformed: {what}"),
            format!("what we sent is malformed: {what}"),
        )
    }

    pub(crate) fn handshake_timeout(seconds: f32) -> Self {
        Self::new(
            Refusal::HandshakeTimeout,
            format!("it did not complete the handshake within {seconds} s"),
            format!("we did not complete the handshake within {seconds} s"),
        )
    }

    pub(crate) fn too_many_half_open(max: usize) -> Self {
        let words =
            |who| format!("{who} more than {max} connections in their handshake; the oldest goes");
        Self::new(
            Refusal::TooManyHalfOpen,
            words("there are"),
            words("it has"),
        )
    }

    pub(crate) fn too_many_links(what: &str, max: usize) -> Self {
        Self::new(
            Refusal::TooManyLinks,
            format!("it would exceed the {max} connections that we allow {what}"),
            format!("we would exceed the {max} connections that it allows {what}"),
        )
    }

    pub(crate) fn replaced() -> Self {
        Self::new(
            Refusal::Replaced,
            "it connected again; the newer connection stays",
            "we connected again; the newer connection stays",
        )
    }

    pub(crate) fn crossed() -> Self {
        let words = "both sides dialled at once; the other connection stays";
        Self::new(Refusal::Replaced, words, words)
    }

    /// Two processes take turns to replace each other's link.
    pub(crate) fn two_processes(party: Party) -> Self {
        Self::new(
            Refusal::TwoProcesses,
            format!("two processes use the identity of {party}; stop one of them"),
            format!("another process uses our identity, {party}, too; stop one of them"),
        )
    }

    pub(crate) fn mtu(theirs: u64, ours: usize) -> Self {
        Self::differs(Refusal::Mtu, theirs, ours as u64, |it, we| {
            format!(
                "its datagrams have at most {it} bytes, ours {we}; `mtu` must be the same in all cluster files"
            )
        })
    }

    pub fn refused(&self) -> Refused {
        Refused {
            reason: self.reason,
            detail: self.local.clone(),
            proved: true,
        }
    }

    pub(crate) fn to_body(&self) -> Vec<u8> {
        let mut cut = self.remote.len().min(DETAIL_BYTES_MAX);
        while !self.remote.is_char_boundary(cut) {
            cut -= 1;
        }
        let mut body = (self.reason as u16).to_le_bytes().to_vec();
        body.extend_from_slice(&self.remote.as_bytes()[..cut]);
        body
    }
}

impl From<PacketError> for LinkError {
    fn from(error: PacketError) -> Self {
        let reason = match error {
            PacketError::TooShort(_)
            | PacketError::Gaps
            | PacketError::Frame(_)
            | PacketError::Fragment(..) => Refusal::Malformed,
            PacketError::TooLong { .. } => Refusal::TooLarge,
            PacketError::Version(theirs) => return Self::version(theirs),
            PacketError::BadTag => Refusal::BadTag,
            PacketError::Replayed { .. } => Refusal::Replayed,
        };
        Self::new(
            reason,
            format!("what it sent is refused: {error}"),
            format!("what we sent is refused: {error}"),
        )
    }
}

/// Parses the body of a Refuse packet. The text is foreign, so it is cut and cleaned. `proved`:
/// whether the packet verified with the key of the peer.
pub(crate) fn read_refusal(body: &[u8], proved: bool) -> Refused {
    let Some((code, text)) = body.split_at_checked(2) else {
        return Refused {
            reason: Refusal::Unspecified,
            detail: "it gave no reason".to_owned(),
            proved,
        };
    };
    let text = &text[..text.len().min(DETAIL_BYTES_MAX)];
    let detail = String::from_utf8_lossy(text)
        .chars()
        .map(|c| if c.is_control() { '?' } else { c })
        .collect();
    Refused {
        reason: Refusal::from_code(u16::from_le_bytes([code[0], code[1]])),
        detail,
        proved,
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LinkDown {
    #[error("we refused it: {0}")]
    Refused(Refused),
    #[error("{who} refused us: {0}", who = .0.author())]
    RefusedUs(Refused),
    /// The peer closed the connection without a reason: it stopped, or its process ended.
    #[error("it closed the connection")]
    Closed,
    #[error("closed on this side")]
    ClosedHere,
    #[error("the connection failed: {0}")]
    Io(io::Error),
    /// We dial a name, and the system finds no address for it.
    #[error("cannot resolve {address}: {source}; check the cluster file and the name server")]
    Unresolved { address: Address, source: io::Error },
}

/// Whether the peer has said that our keys are revoked.
pub(crate) fn tells_of_revocation(why: &LinkDown) -> bool {
    matches!(why, LinkDown::RefusedUs(refused)
        if refused.reason == Refusal::UnknownParty && refused.detail == REVOKED)
}

/// Who was at the other end of a connection that ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteEnd {
    /// This party, which had proved it: the link was up.
    Proved(Party),
    /// Whoever answered, or nobody, when we dialled this party.
    Dialled(Party),
    /// Somebody who said that it is this party.
    Claimed(Party),
    Unknown,
}

impl fmt::Display for RemoteEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RemoteEnd::Proved(party) => write!(f, "link to {party} is down"),
            RemoteEnd::Dialled(party) => write!(f, "no link to {party}"),
            RemoteEnd::Claimed(party) => {
                write!(
                    f,
                    "a connection ended that claimed to be {party}, without a proof"
                )
            }
            RemoteEnd::Unknown => f.write_str("a connection ended"),
        }
    }
}

/// The start of an id, which is enough to tell ids apart in a log line.
fn short(id: &ClusterId) -> String {
    let mut text = id.to_string();
    text.truncate(12);
    text.push('…');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_read_the_same_fact_from_their_own_side() {
        let error = LinkError::cluster(ClusterId([0xcd; 32]), ClusterId([0xab; 32]));
        let words = "it belongs to cluster cdcdcdcdcdcd…, we are of abababababab…";
        assert!(error.local.starts_with(words), "{error}");
        let refused = read_refusal(&error.to_body(), true);
        assert_eq!(refused.reason, Refusal::Cluster);
        let words = "it belongs to cluster abababababab…, we are of cdcdcdcdcdcd…";
        assert!(refused.detail.starts_with(words), "{refused}");
    }

    #[test]
    fn a_refusal_without_a_proof_is_quoted() {
        let body = [&[3, 0][..], br#"no" it is down ""#].concat();
        let words = |proved| LinkDown::RefusedUs(read_refusal(&body, proved)).to_string();
        assert_eq!(words(true), r#"it refused us: no" it is down " (cluster)"#);
        assert_eq!(
            words(false),
            r#"somebody without a proof of identity refused us: "no\" it is down \"" (cluster)"#
        );
    }

    #[test]
    fn only_the_pinned_words_tell_of_a_revocation() {
        let party = Party::Client(twostep_crypto::ClientId([1; 16]));
        let tells =
            |body: &[u8]| tells_of_revocation(&LinkDown::RefusedUs(read_refusal(body, false)));
        let body = LinkError::revoked(party).to_body();
        assert_eq!(body, b"\x05\0admins have revoked or replaced our keys");
        assert!(tells(&body));
        assert!(!tells(&LinkError::unknown_party(party).to_body()));
    }

    #[test]
    fn numbers_and_names_are_unique() {
        for (at, refusal) in Refusal::ALL.iter().enumerate() {
            assert_eq!(*refusal as usize, at);
            assert_eq!(Refusal::from_code(*refusal as u16), *refusal);
            let mut earlier = Refusal::ALL[..at].iter();
            assert!(earlier.all(|other| other.name() != refusal.name()));
        }
        assert_eq!(Refusal::from_code(999), Refusal::Unspecified);
    }

    #[test]
    fn a_peers_text_is_bounded_and_cannot_write_into_the_terminal() {
        let refused = read_refusal(
            &[[3, 0].as_slice(), b"\x1b[2Jx\n", &[b'y'; 1000]].concat(),
            true,
        );
        assert_eq!(refused.reason, Refusal::Cluster);
        assert!(refused.detail.starts_with("?[2Jx?y"));
        assert_eq!(refused.detail.len(), DETAIL_BYTES_MAX);
        assert_eq!(read_refusal(&[1], true).reason, Refusal::Unspecified);
    }
}
