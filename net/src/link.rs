//! One authenticated peer, without a socket: received bytes in, messages and bytes to send out.
//!
//! ```text
//! dialler                                 acceptor
//!   Hello ──────────────────────────────►   looks up the dialler, derives the link key
//!   derives the link key  ◄── Hello, Proof
//!   Proof, then messages ───────────────►   up: messages
//! ```
//!
//! `link/handshake.rs` implements this on streams. `link/datagram_handshake.rs` and
//! `link/datagrams.rs` contain what datagrams need in addition.
//!
//! Before the peer has proved that it has the link key, a link parses only Hello, Proof and Refuse,
//! which are small. Whoever refuses says why in a Refuse packet before it closes the connection
//! (see [`crate::refusal`]). Anything that does not verify ends this link and no other.
//!
//! The send buffer is bounded. If it is full, `Link::send` drops the message and returns that; the
//! protocol retransmits what matters (protocol.md section 3). Cost: one round trip and one X25519
//! agreement per side and connection, then one MAC per packet.

mod datagram_handshake;
mod datagrams;
mod handshake;
mod size_probe;
#[cfg(test)]
mod test_end;

use std::ops::Range;
use std::time::Instant;

use twostep_crypto::{EphemeralKey, Party, PublicIdentity};

use crate::hello::{HELLO_BYTES, Hello, Local};
use crate::large_packet::{LARGE_BYTES_MIN, LargePacket};
use crate::outbox::Outbox;
use crate::packet::{
    Fragment, Frames, Header, Opener, PacketKind, PacketLimits, Sealer, frames, split,
};
use crate::pool::{Body, LazyPool};
use crate::reassembly::Reassembly;
use crate::refusal::{LinkError, Refused, read_refusal};
use datagrams::Datagrams;
use handshake::push_plain_refusal;

pub(crate) use datagram_handshake::UnverifiedRefusal;

/// A link copies shorter bodies: that costs less than a packet of their own.
const SHARED_BYTES_MIN: usize = 8 * 1024;

/// Names a link of a loop. Never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    index: u32,
    generation: u32,
}

impl LinkId {
    pub const NONE: LinkId = LinkId {
        index: u32::MAX,
        generation: u32::MAX,
    };

    pub(crate) fn new(index: u32, generation: u32) -> Self {
        Self { index, generation }
    }

    /// Another number for each link of a loop.
    pub fn number(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.index)
    }

    pub(crate) fn index(self) -> u32 {
        self.index
    }
}

/// What happened to a message that was given to a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum SendOutcome {
    /// It waits in the send buffer, or injected faults have taken it.
    Queued,
    /// The send buffer is full, because the peer is slow. The message is dropped and counted.
    Dropped,
    /// It exceeds `message_bytes_max`. It is dropped and counted.
    TooLarge,
    /// There is no such link, or it is not up.
    NoLink,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    pub party: Party,
    pub public: PublicIdentity,
    /// Random, drawn when the peer's process started. Another value means that it restarted.
    pub boot: [u8; 16],
}

/// What a link found at the front of the received bytes. The numbers are lengths of packets.
#[derive(Debug)]
pub(crate) enum Step<'a> {
    Incomplete,
    Handshake(usize),
    /// A handshake packet, after which the link is up.
    Up(usize),
    /// A data packet and its frames.
    Data(usize, Frames<'a>),
    /// The link has taken all bytes for a large packet, which is still incomplete.
    Partial,
    /// The last bytes of a large data packet. Return it with [`Link::reuse`].
    Large(usize, Box<LargePacket>),
    /// A datagram that needs no further action.
    Done(usize),
    /// A datagram that does not verify, or not yet. Anybody may have sent it.
    Stray(usize),
    /// The peer ends the link and says why.
    RefusedUs(Refused),
    Closed,
}

/// A message that came in fragments.
pub(crate) enum Reassembled {
    Stream(Body),
    /// Return the buffer with [`Link::give_back`].
    Datagrams(Vec<u8>),
}

pub(crate) struct Link {
    state: State,
    outbox: Outbox,
    limits: PacketLimits,
    /// How many sealed packets [`newly_sealed`](Self::newly_sealed) has reported.
    sealed_counted: u64,
    /// Only for links of datagrams.
    datagrams: Option<Box<Datagrams>>,
}

enum State {
    /// We dialled this party and sent this Hello.
    Dialled {
        expects: Party,
        hello: Box<[u8; HELLO_BYTES]>,
        ephemeral: Option<EphemeralKey>,
    },
    /// We accepted, and will answer with this nonce. A Hello that we refused has claimed to be this
    /// party.
    Accepted {
        nonce: [u8; 16],
        claimed: Option<Party>,
    },
    /// We accepted, and the peer reads public pages. It never gets a link.
    Reading,
    /// We have the keys. The peer has not proved yet that it has them.
    Proving {
        dialled: bool,
        session: Box<Session>,
    },
    Up(Box<Session>),
    Ended {
        party: Option<Party>,
    },
}

struct Session {
    peer: PeerIdentity,
    sealer: Sealer,
    opener: Opener,
    reassembly: Reassembly,
    /// None before the first one, and while its messages are delivered.
    large: Option<Box<LargePacket>>,
}

impl Session {
    /// Takes the front of `bytes` for a large packet that has begun.
    fn continue_large(
        &mut self,
        bytes: &[u8],
        pool: &LazyPool,
    ) -> Result<Step<'static>, LinkError> {
        let large = self.large.as_mut().expect("it has begun");
        let length = large.add(bytes, &mut self.reassembly, pool.get())?;
        let Some(mut large) = self.large.take_if(|large| large.is_complete()) else {
            return Ok(Step::Partial);
        };
        large.verify(&mut self.opener, &self.reassembly)?;
        Ok(Step::Large(length, large))
    }

    /// Receives an incomplete packet in parts, if that pays off.
    fn begin_large(&mut self, bytes: &[u8], pool: &LazyPool) -> Result<Step<'static>, LinkError> {
        let Some((header, rest)) = bytes.split_first_chunk() else {
            return Ok(Step::Incomplete);
        };
        let Header { length, kind, .. } = Header::read(header);
        let is_large = length as usize >= LARGE_BYTES_MIN && PacketKind::holds_messages(kind);
        if !is_large || self.opener.decrypts() {
            return Ok(Step::Incomplete);
        }
        self.large.get_or_insert_default().begin(header);
        self.continue_large(rest, pool)
    }
}

impl Link {
    /// A link that we dial. Its Hello waits in the send buffer.
    pub fn dial(
        local: &Local,
        expects: Party,
        nonce: [u8; 16],
        limits: PacketLimits,
        send_bytes_max: usize,
    ) -> Self {
        let (hello, ephemeral) = Hello::new(local, expects, nonce);
        let hello = hello.to_packet();
        let mut outbox = Outbox::new(send_bytes_max);
        outbox.bytes.extend_from_slice(&hello);
        Self {
            state: State::Dialled {
                expects,
                hello: Box::new(hello),
                ephemeral,
            },
            outbox,
            limits,
            sealed_counted: 0,
            datagrams: None,
        }
    }

    pub fn accept(nonce: [u8; 16], limits: PacketLimits, send_bytes_max: usize) -> Self {
        Self {
            state: State::Accepted {
                nonce,
                claimed: None,
            },
            outbox: Outbox::new(send_bytes_max),
            limits,
            sealed_counted: 0,
            datagrams: None,
        }
    }

    pub fn receive<'a>(
        &mut self,
        local: &Local,
        bytes: &'a mut [u8],
        pool: &LazyPool,
    ) -> Result<Step<'a>, LinkError> {
        if self.datagrams.is_some() {
            return self.receive_datagram(local, bytes);
        }
        if let State::Up(session) = &mut self.state {
            if session.large.as_ref().is_some_and(|one| one.has_begun()) {
                return session.continue_large(bytes, pool);
            }
            let Some(packet) = split(bytes, self.limits.packet_bytes_max)? else {
                return session.begin_large(bytes, pool);
            };
            let (length, kind) = (packet.len(), Header::read(packet).kind);
            let body = session.opener.unseal(&mut bytes[..length])?;
            return match PacketKind::from_code(kind) {
                Some(PacketKind::Data | PacketKind::Gapped) => {
                    Ok(Step::Data(length, frames(body)?))
                }
                Some(PacketKind::Refuse) => {
                    self.end();
                    Ok(Step::RefusedUs(read_refusal(body, true)))
                }
                _ => Err(LinkError::unexpected("data", kind)),
            };
        }
        self.handshake(local, bytes)
    }

    /// Whether large packets can be received in parts.
    pub fn receives_in_parts(&self) -> bool {
        let is_plain = matches!(&self.state, State::Up(session) if !session.opener.decrypts());
        is_plain && self.datagrams.is_none()
    }

    /// Where the next bytes of the stream belong. Empty unless they are a payload of a large packet.
    pub fn payload_room(&mut self) -> &mut [u8] {
        match self.large() {
            Some((large, reassembly)) => large.room(reassembly),
            None => &mut [],
        }
    }

    /// The first `count` bytes of the [`payload_room`](Self::payload_room) have arrived.
    pub fn payload_filled(&mut self, count: usize) {
        if let Some((large, reassembly)) = self.large() {
            large.filled(count, reassembly);
        }
    }

    fn large(&mut self) -> Option<(&mut LargePacket, &mut Reassembly)> {
        let State::Up(session) = &mut self.state else {
            return None;
        };
        Some((session.large.as_deref_mut()?, &mut session.reassembly))
    }

    pub fn reuse(&mut self, mut packet: Box<LargePacket>) {
        if let State::Up(session) = &mut self.state {
            packet.clear();
            session.large = Some(packet);
        }
    }

    /// Adds a fragment of a packet that [`receive`](Self::receive) has just opened. Returns the
    /// message if it is complete.
    pub fn reassemble(
        &mut self,
        fragment: &Fragment<'_>,
        pool: &LazyPool,
        now: Instant,
    ) -> Result<Option<Reassembled>, LinkError> {
        let State::Up(session) = &mut self.state else {
            return Ok(None);
        };
        if let Some(datagrams) = &mut self.datagrams {
            let max = self.limits.message_bytes_max;
            let message = datagrams.fragments.add(fragment, max, now)?;
            return Ok(message.map(Reassembled::Datagrams));
        }
        let message = session.reassembly.add(fragment, pool.get())?;
        Ok(message.map(Reassembled::Stream))
    }

    pub fn give_back(&mut self, buffer: Vec<u8>) {
        if let Some(datagrams) = &mut self.datagrams {
            datagrams.fragments.give_back(buffer);
        }
    }

    /// Queues one message, given in parts. The tag does not cover its `gaps`. Never blocks.
    pub fn send(&mut self, parts: &[&[u8]], gaps: &[Range<usize>]) -> SendOutcome {
        self.queue(parts, None, gaps)
    }

    /// The same for the message of `head` and `body`. A plain stream does not copy a large body.
    pub fn send_shared(&mut self, head: &[u8], body: &Body, gaps: &[Range<usize>]) -> SendOutcome {
        let shares = body.len() >= SHARED_BYTES_MIN && self.datagrams.is_none();
        self.queue(&[head, body], shares.then_some(body), gaps)
    }

    /// `shared`: the second and last part.
    fn queue(
        &mut self,
        parts: &[&[u8]],
        shared: Option<&Body>,
        gaps: &[Range<usize>],
    ) -> SendOutcome {
        let State::Up(session) = &mut self.state else {
            return SendOutcome::NoLink;
        };
        let total: usize = parts.iter().map(|part| part.len()).sum();
        if total > self.limits.message_bytes_max {
            return SendOutcome::TooLarge;
        }
        if !self.outbox.has_room(self.limits.wire_bytes_max(total)) {
            return SendOutcome::Dropped;
        }
        if let Some(body) = shared.filter(|_| session.sealer.shares(parts[0])) {
            let sealer = &mut session.sealer;
            sealer.push_shared(&mut self.outbox, parts[0], body, gaps);
            return SendOutcome::Queued;
        }
        let before = session.sealer.split_messages();
        session.sealer.push(&mut self.outbox.bytes, parts, gaps);
        let id = session.sealer.split_messages();
        if id != before
            && let Some(datagrams) = &mut self.datagrams
        {
            datagrams.keep(id, parts);
        }
        SendOutcome::Queued
    }

    /// Seals the open packet and returns all bytes to write.
    pub fn outgoing_parts(&mut self) -> impl Iterator<Item = &[u8]> {
        if let State::Proving { session, .. } | State::Up(session) = &mut self.state {
            session.sealer.seal(&mut self.outbox.bytes);
        }
        self.outbox.parts()
    }

    /// The same for a link that shares no body.
    #[cfg(test)]
    pub fn outgoing(&mut self) -> &[u8] {
        self.outgoing_parts().next().unwrap_or_default()
    }

    /// The first `count` bytes of [`outgoing_parts`](Self::outgoing_parts) are written.
    pub fn sent(&mut self, count: usize) {
        self.outbox.sent(count);
    }

    /// Changes how many bytes may wait to be sent.
    pub fn limit_queue(&mut self, send_bytes_max: usize) {
        self.outbox.bytes_max = send_bytes_max;
    }

    /// Lets at least this many bytes wait to be sent.
    pub fn widen_queue(&mut self, send_bytes: usize) {
        self.outbox.bytes_max = self.outbox.bytes_max.max(send_bytes);
    }

    pub fn queued_bytes(&self) -> usize {
        self.outbox.pending()
    }

    /// Packets sealed since the last call. Each cost one MAC.
    pub fn newly_sealed(&mut self) -> u64 {
        let (State::Proving { session, .. } | State::Up(session)) = &self.state else {
            return 0;
        };
        let sealed = session.sealer.packets() - self.sealed_counted;
        self.sealed_counted += sealed;
        sealed
    }

    /// Ends the link and queues a packet that tells the peer why.
    pub fn refuse(&mut self, error: &LinkError) {
        let body = error.to_body();
        if self.datagrams.is_some() {
            self.refuse_by_datagram(&body);
            return self.end();
        }
        match &mut self.state {
            State::Proving { session, .. } | State::Up(session) => {
                session
                    .sealer
                    .push_packet(&mut self.outbox.bytes, PacketKind::Refuse, &body);
            }
            State::Dialled { .. } | State::Accepted { .. } | State::Reading => {
                push_plain_refusal(&mut self.outbox.bytes, 0, &body);
            }
            State::Ended { .. } => return,
        }
        self.end();
    }

    pub fn peer(&self) -> Option<&PeerIdentity> {
        match &self.state {
            State::Up(session) => Some(&session.peer),
            _ => None,
        }
    }

    /// The party that the peer claims to be, or that we dialled.
    pub fn claimed(&self) -> Option<Party> {
        match &self.state {
            State::Dialled { expects, .. } => Some(*expects),
            State::Proving { session, .. } | State::Up(session) => Some(session.peer.party),
            State::Accepted { claimed: party, .. } | State::Ended { party } => *party,
            State::Reading => None,
        }
    }

    /// Whether the peer only reads public pages.
    pub fn is_reader(&self) -> bool {
        matches!(self.state, State::Reading)
    }

    fn end(&mut self) {
        self.state = State::Ended {
            party: self.claimed(),
        };
    }
}

/// Which side dials first: the node with the lower id, and clients. The other node may dial, too.
pub fn dials(me: Party, peer: Party) -> bool {
    match (me, peer) {
        (Party::Node(me), Party::Node(peer)) => me < peer,
        (Party::Client(_), Party::Node(_)) => true,
        (_, Party::Client(_)) => false,
    }
}

#[cfg(test)]
#[path = "link_tests.rs"]
mod tests;
