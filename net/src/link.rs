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
#[cfg(test)]
mod test_end;

use std::ops::Range;
use std::time::Instant;

use twostep_crypto::{EphemeralKey, Party, PublicIdentity};

use crate::hello::{HELLO_BYTES, Hello, Local};
use crate::outbox::Outbox;
use crate::packet::{
    Fragment, Frames, Header, Opener, PacketKind, PacketLimits, Sealer, frames, split,
};
use crate::reassembly::Reassembly;
use crate::refusal::{LinkError, Refused, read_refusal};
use datagrams::Datagrams;
use handshake::push_plain_refusal;

pub(crate) use datagram_handshake::UnverifiedRefusal;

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
    /// A datagram that needs no further action.
    Done(usize),
    /// A datagram that does not verify, or not yet. Anybody may have sent it.
    Stray(usize),
    /// The peer ends the link and says why.
    RefusedUs(Refused),
    Closed,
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
    ) -> Result<Step<'a>, LinkError> {
        if self.datagrams.is_some() {
            return self.receive_datagram(local, bytes);
        }
        if let State::Up(session) = &mut self.state {
            let Some(packet) = split(bytes, self.limits.packet_bytes_max)? else {
                return Ok(Step::Incomplete);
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

    /// Adds a fragment of a packet that [`receive`](Self::receive) has just opened. Returns the
    /// message if it is complete. Return its buffer with [`give_back`](Self::give_back).
    pub fn reassemble(
        &mut self,
        fragment: &Fragment<'_>,
        now: Instant,
    ) -> Result<Option<Vec<u8>>, LinkError> {
        let State::Up(session) = &mut self.state else {
            return Ok(None);
        };
        let max = self.limits.message_bytes_max;
        if let Some(datagrams) = &mut self.datagrams {
            return Ok(datagrams.fragments.add(fragment, max, now)?);
        }
        let complete = session.reassembly.add(fragment, max)?;
        Ok(complete.then(|| session.reassembly.take()))
    }

    pub fn give_back(&mut self, buffer: Vec<u8>) {
        if let Some(datagrams) = &mut self.datagrams {
            datagrams.fragments.give_back(buffer);
        } else if let State::Up(session) = &mut self.state {
            session.reassembly.give_back(buffer);
        }
    }

    /// Queues one message, given in parts. The tag does not cover its `gaps`. Never blocks.
    pub fn send(&mut self, parts: &[&[u8]], gaps: &[Range<usize>]) -> SendOutcome {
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
    pub fn outgoing(&mut self) -> &[u8] {
        if let State::Proving { session, .. } | State::Up(session) = &mut self.state {
            session.sealer.seal(&mut self.outbox.bytes);
        }
        self.outbox.unsent()
    }

    /// The first `count` bytes of [`outgoing`](Self::outgoing) are written.
    pub fn sent(&mut self, count: usize) {
        self.outbox.sent(count);
    }

    /// Offers all of [`outgoing`](Self::outgoing) to `take`, which may exchange the buffer for an
    /// empty one. Returns whether it did.
    pub fn offer(&mut self, take: impl FnOnce(&mut Vec<u8>) -> bool) -> bool {
        self.outbox.offer(take)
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

/// Which side dials: the node with the lower id, and clients. So two nodes do not dial each other.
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
