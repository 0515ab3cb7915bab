//! The first packet of each side: who dials whom, in which cluster, with which nonces.
//!
//! ```text
//! header | cluster [32] | epoch u32 | from [17] | to [17] | keys [64] | boot [16] | nonce [16]
//! ```
//!
//! Its header has kind Hello, counter 0, and magic bytes instead of a tag.
//!
//! A side that encrypts uses the kind EncryptingHello, and shows an ephemeral key in place of its
//! agreement key. The peer takes the agreement key from its directory, so strangers get no such link.
//!
//! A Hello is only a claim; the proof that follows confirms it. The link key depends on the digests
//! of both Hellos, so any change on the way makes the proofs fail. `boot` is drawn once per process
//! and tells a restart from a reconnect. `nonce` is drawn per connection, so no two connections
//! share a key.
//!
//! ```text
//! datagrams   question   Hello, counter: largest datagram | cookie [16], zeros at first
//!             answer     Hello, counter: echo             | proof [16] with the link key
//!             cookie     header of kind Cookie, counter: echo, magic as tag | cookie [16]
//! ```
//!
//! The echo is the first half of the question's nonce. It shows that the sender has seen the
//! question. The link key does not depend on the last 16 bytes, so a question may be repeated with
//! another cookie. See `cookie` and `link/datagram_handshake.rs`.

use std::cell::RefCell;
use std::sync::Arc;

use twostep_crypto::{
    ClusterId, Context, EphemeralKey, EphemeralKeys, Epoch, Identity, Party, PublicIdentity, Scope,
    VerifyingKey,
};

use crate::cookie::COOKIE_BYTES;
use crate::packet::{HEADER_BYTES, Header, PacketKind, read_field, read_u64};
use crate::refusal::LinkError;

/// Identifies a Hello of any version. It takes the place of a packet's tag.
pub const MAGIC: [u8; 16] = *b"twostep link v1+";
pub const HELLO_BYTES: usize = HEADER_BYTES + 32 + 4 + 2 * Party::ENCODED_BYTES + 64 + 16 + 16;

/// Length of a Hello datagram, which ends with a cookie or a proof.
pub const DATAGRAM_HELLO_BYTES: usize = HELLO_BYTES + COOKIE_BYTES;

const COOKIE_PACKET_BYTES: usize = HEADER_BYTES + COOKIE_BYTES;
const NONCE_AT: usize = HELLO_BYTES - 16;

/// Our own side of all links.
pub(crate) struct Local {
    pub scope: Scope,
    pub identity: Arc<Identity>,
    pub me: Party,
    pub boot: [u8; 16],
    /// None unless links are encrypted.
    pub ephemeral_keys: Option<RefCell<EphemeralKeys>>,
    pub directory: Box<dyn Directory + Send>,
}

impl Local {
    /// Why this client may not have a link, if it is not listed.
    pub fn refusal_of_unlisted(&self, party: Party) -> Option<LinkError> {
        let may_stay = party.client().is_none()
            || self.directory.open_to_clients()
            || self.directory.public(party).is_some();
        (!may_stay).then(|| self.refusal_of(party))
    }

    fn refusal_of(&self, unlisted: Party) -> LinkError {
        if self.directory.has_revoked(unlisted) {
            LinkError::revoked(unlisted)
        } else {
            LinkError::unknown_party(unlisted)
        }
    }
}

/// Lists who may connect, and what all others may know.
pub trait Directory {
    fn public(&self, party: Party) -> Option<PublicIdentity>;

    /// Whether unlisted clients may connect. They must own the key from which their id is made.
    fn open_to_clients(&self) -> bool {
        false
    }

    /// Whether an unlisted party is known to have lost its place in the list.
    #[doc(hidden)]
    fn has_revoked(&self, _party: Party) -> bool {
        false
    }

    /// A [page](crate::public_pages) that anybody may read.
    fn page(&self, _number: u32) -> Option<Arc<[u8]>> {
        None
    }

    /// The reader of a page brings a note. Anybody may have written it.
    fn on_note(&self, _note: &[u8]) {}
}

impl<F: Fn(Party) -> Option<PublicIdentity>> Directory for F {
    fn public(&self, party: Party) -> Option<PublicIdentity> {
        self(party)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub from: Party,
    pub to: Party,
    pub sign: [u8; 32],
    /// Ephemeral if the sender `encrypts`.
    pub agree: [u8; 32],
    pub encrypts: bool,
    pub boot: [u8; 16],
    pub nonce: [u8; 16],
}

impl Hello {
    /// Our Hello, and our key for this connection if we encrypt.
    pub fn new(local: &Local, to: Party, nonce: [u8; 16]) -> (Self, Option<EphemeralKey>) {
        let public = local.identity.public();
        let keys = local.ephemeral_keys.as_ref();
        let ephemeral = keys.map(|keys| keys.borrow_mut().draw());
        let hello = Self {
            cluster: local.scope.cluster(),
            epoch: local.scope.epoch(),
            from: local.me,
            to,
            sign: *public.sign.as_bytes(),
            agree: ephemeral
                .as_ref()
                .map_or(public.agree, EphemeralKey::public),
            encrypts: ephemeral.is_some(),
            boot: local.boot,
            nonce,
        };
        (hello, ephemeral)
    }

    pub fn to_packet(self) -> [u8; HELLO_BYTES] {
        self.write(HELLO_BYTES, 0)
    }

    /// The datagram without the cookie or proof at its end. See the module for the meaning of
    /// `counter`.
    pub fn to_datagram(self, counter: u64) -> [u8; HELLO_BYTES] {
        self.write(DATAGRAM_HELLO_BYTES, counter)
    }

    fn write(self, length: usize, counter: u64) -> [u8; HELLO_BYTES] {
        let kind = if self.encrypts {
            PacketKind::EncryptingHello
        } else {
            PacketKind::Hello
        };
        let header = Header::new(kind, length, counter, MAGIC);
        let mut packet = [0; HELLO_BYTES];
        let mut at = 0;
        let mut put = |bytes: &[u8]| {
            packet[at..at + bytes.len()].copy_from_slice(bytes);
            at += bytes.len();
        };
        put(&header.to_bytes());
        put(&self.cluster.0);
        put(&self.epoch.0.to_le_bytes());
        put(&self.from.encode());
        put(&self.to.encode());
        put(&self.sign);
        put(&self.agree);
        put(&self.boot);
        put(&self.nonce);
        assert_eq!(at, HELLO_BYTES, "the fields fill the Hello");
        packet
    }

    /// Parses a Hello of our version, without the end of a datagram.
    pub fn read(packet: &[u8]) -> Result<Self, LinkError> {
        if packet.len() != HELLO_BYTES {
            return Err(LinkError::malformed("a Hello of another length"));
        }
        let mut at = HEADER_BYTES;
        let party = |field: &[u8; Party::ENCODED_BYTES]| {
            Party::decode(field).map_err(|error| LinkError::malformed(&error.to_string()))
        };
        Ok(Self {
            cluster: ClusterId(take(packet, &mut at)),
            epoch: Epoch(u32::from_le_bytes(take(packet, &mut at))),
            from: party(&take(packet, &mut at))?,
            to: party(&take(packet, &mut at))?,
            sign: take(packet, &mut at),
            agree: take(packet, &mut at),
            encrypts: Header::read(packet).kind == PacketKind::EncryptingHello as u16,
            boot: take(packet, &mut at),
            nonce: take(packet, &mut at),
        })
    }

    /// Checks cluster, epoch and key. Returns the identity of the sender.
    pub fn admit(&self, local: &Local) -> Result<PublicIdentity, LinkError> {
        if self.cluster != local.scope.cluster() {
            return Err(LinkError::cluster(self.cluster, local.scope.cluster()));
        }
        if self.epoch != local.scope.epoch() {
            return Err(LinkError::epoch(self.epoch, local.scope.epoch()));
        }
        if self.from == local.me {
            return Err(LinkError::same_party(local.me));
        }
        if self.encrypts != local.ephemeral_keys.is_some() {
            return Err(LinkError::encryption(self.encrypts));
        }
        let agrees = |public: &PublicIdentity| self.encrypts || public.agree == self.agree;
        match local.directory.public(self.from) {
            Some(public) if *public.sign.as_bytes() == self.sign && agrees(&public) => Ok(public),
            Some(_) => Err(LinkError::unknown_key(self.from)),
            None if local.directory.open_to_clients() => self
                .stranger()
                .ok_or_else(|| LinkError::unknown_party(self.from)),
            None => Err(local.refusal_of(self.from)),
        }
    }

    /// The identity of an unlisted client, if its id belongs to its keys.
    fn stranger(&self) -> Option<PublicIdentity> {
        let id = self.from.client()?;
        let public = PublicIdentity {
            sign: VerifyingKey::from_bytes(&self.sign).ok()?,
            agree: self.agree,
        };
        (public.client_id() == id).then_some(public)
    }
}

/// The part of a Hello's nonce that an answer repeats.
pub(crate) fn echo_of(hello: &[u8; HELLO_BYTES]) -> u64 {
    read_u64(hello, NONCE_AT)
}

/// Splits a Hello datagram into the Hello and its cookie or proof. None if the length is wrong.
pub(crate) fn split_datagram(packet: &[u8]) -> Option<(&[u8; HELLO_BYTES], [u8; COOKIE_BYTES])> {
    let (hello, tail) = packet.split_first_chunk()?;
    Some((hello, tail.try_into().ok()?))
}

/// The nonce and the cookie of a stranger's first datagram, which is at least as long as a Hello.
pub(crate) fn nonce_and_cookie(packet: &[u8]) -> ([u8; 16], [u8; COOKIE_BYTES]) {
    let mut at = NONCE_AT;
    (take(packet, &mut at), take(packet, &mut at))
}

pub(crate) fn cookie_packet(
    nonce: &[u8; 16],
    cookie: [u8; COOKIE_BYTES],
) -> [u8; COOKIE_PACKET_BYTES] {
    let echo = read_u64(nonce, 0);
    let header = Header::new(PacketKind::Cookie, COOKIE_PACKET_BYTES, echo, MAGIC);
    let mut packet = [0; COOKIE_PACKET_BYTES];
    packet[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
    packet[HEADER_BYTES..].copy_from_slice(&cookie);
    packet
}

/// What a Hello packet adds to the link key.
pub(crate) fn key_nonce(scope: &Scope, packet: &[u8]) -> [u8; 16] {
    let mut nonce = [0; 16];
    nonce.copy_from_slice(&scope.digest(Context::Hello, packet).0[..16]);
    nonce
}

fn take<const N: usize>(packet: &[u8], at: &mut usize) -> [u8; N] {
    let field = read_field(packet, *at);
    *at += N;
    field
}

#[cfg(test)]
mod tests {
    use twostep_crypto::NodeId;

    use super::*;

    /// Whoever changes these bytes changes the protocol and notes it in the changelog.
    #[test]
    fn the_bytes_of_question_and_cookie_are_pinned() {
        let local = Local {
            scope: Scope::new(ClusterId([1; 32]), Epoch(2)),
            identity: Identity::from_seed([3; 32]).into(),
            me: Party::Node(NodeId(4)),
            boot: [5; 16],
            ephemeral_keys: None,
            directory: Box::new(|_: Party| None),
        };
        let hello = Hello::new(&local, Party::Node(NodeId(6)), [7; 16])
            .0
            .to_datagram(1472);
        let public = local.identity.public();
        let expected = [
            &[214, 0, 0, 0, 3, 0, 1, 0, 0xc0, 5, 0, 0, 0, 0, 0, 0][..],
            b"twostep link v1+",
            &[1; 32],
            &[2, 0, 0, 0],
            &Party::Node(NodeId(4)).encode(),
            &Party::Node(NodeId(6)).encode(),
            public.sign.as_bytes(),
            &public.agree,
            &[5; 16],
            &[7; 16],
        ]
        .concat();
        assert_eq!(hello[..], expected);
        assert_eq!((HELLO_BYTES, DATAGRAM_HELLO_BYTES), (198, 214));
        let cookie = [
            &[48, 0, 0, 0, 3, 0, 7, 0, 7, 7, 7, 7, 7, 7, 7, 7][..],
            b"twostep link v1+",
            &[9; 16],
        ]
        .concat();
        assert_eq!(cookie_packet(&[7; 16], [9; 16])[..], cookie);
        let question = [&hello[..], &[8; 16]].concat();
        assert_eq!(nonce_and_cookie(&question), ([7; 16], [8; 16]));
        assert!(cookie.len() < question.len(), "no amplification");
    }
}
