//! One end of a link over memory, for the tests of links.

use std::rc::Rc;
use std::time::Instant;

use twostep_crypto::{ClusterId, EphemeralKeys, Epoch, Identity, NodeId, Party, Scope};

use super::{Link, SendOutcome, Step};
use crate::hello::Local;
use crate::large_packet::Content;
use crate::packet::{Frame, PacketLimits, split};
use crate::pool::LazyPool;
use crate::refusal::Refusal;

pub const MTU: usize = 1200;
pub const RECEIVE_BYTES: usize = 8 << 20;

pub fn limits(mtu: usize) -> PacketLimits {
    PacketLimits {
        packet_bytes_max: mtu,
        message_bytes_max: 200_000,
    }
}

pub fn node(id: u8) -> Party {
    Party::Node(NodeId(id.into()))
}

pub fn identity(seed: u8) -> Identity {
    Identity::from_seed([seed; 32])
}

/// Node `id`, which knows the keys of nodes 1 and 2.
pub fn local(id: u8, cluster: u8) -> Local {
    local_that_knows(id, cluster, &[(1, 1), (2, 2)])
}

/// The same in cluster 9, with encryption.
pub fn encrypting(id: u8) -> Local {
    Local {
        ephemeral_keys: Some(EphemeralKeys::from_seed([id; 32]).into()),
        ..local(id, 9)
    }
}

/// Node `id`, whose directory has the `known` nodes, each with the seed of its identity.
pub fn local_that_knows(id: u8, cluster: u8, known: &'static [(u8, u8)]) -> Local {
    Local {
        scope: Scope::new(ClusterId([cluster; 32]), Epoch(0)),
        identity: identity(id).into(),
        me: node(id),
        boot: [id; 16],
        ephemeral_keys: None,
        directory: Box::new(|party: Party| {
            let listed = known.iter().find(|(id, _)| node(*id) == party);
            listed.map(|(_, seed)| identity(*seed).public())
        }),
    }
}

pub struct End {
    pub local: Local,
    pub link: Link,
    pub up: bool,
    pub closed: bool,
    pub strays: usize,
    pub received: Vec<Vec<u8>>,
    pub refused: Option<Refusal>,
    pub refused_us: Option<Refusal>,
    /// The front of a packet whose end has not arrived.
    rest: Vec<u8>,
    pool: Rc<LazyPool>,
}

impl End {
    pub fn new(local: Local, link: Link) -> Self {
        Self {
            local,
            link,
            up: false,
            closed: false,
            strays: 0,
            received: Vec::new(),
            refused: None,
            refused_us: None,
            rest: Vec::new(),
            pool: Rc::default(),
        }
    }

    pub fn send(&mut self, message: &[u8]) {
        assert_eq!(self.link.send(&[message], &[]), SendOutcome::Queued);
    }

    /// All datagrams that may leave now.
    pub fn outgoing(&mut self) -> Vec<Vec<u8>> {
        let mut bytes = self.link.control().to_vec();
        self.link.control_sent();
        let (data, _) = self.link.outgoing_within_credit();
        let count = data.len();
        bytes.extend_from_slice(data);
        self.link.sent_within_credit(count);
        let (mut rest, mut datagrams) = (&bytes[..], Vec::new());
        while !rest.is_empty() {
            let packet = split(rest, usize::MAX).unwrap().expect("whole packets");
            datagrams.push(packet.to_vec());
            rest = &rest[packet.len()..];
        }
        datagrams
    }

    fn take<'a>(&mut self, contents: impl Iterator<Item = Content<'a>>, pool: &LazyPool) {
        for content in contents {
            self.received.extend(match content {
                Content::Message(body) => Some(body.to_vec()),
                Content::Frame(Frame::Whole(message)) => Some(message.to_vec()),
                Content::Frame(Frame::Fragment(fragment)) => {
                    let message = self.link.reassemble(&fragment, pool, Instant::now());
                    message.unwrap().map(|message| match message {
                        super::Reassembled::Stream(body) => body.to_vec(),
                        super::Reassembled::Datagrams(bytes) => bytes,
                    })
                }
            });
        }
    }

    pub fn receive(&mut self, bytes: &[u8]) {
        self.rest.extend_from_slice(bytes);
        let mut bytes = std::mem::take(&mut self.rest);
        let (mut at, pool) = (0, Rc::clone(&self.pool));
        loop {
            match self.link.receive(&self.local, &mut bytes[at..], &pool) {
                Ok(Step::Incomplete) => break,
                Ok(Step::Partial) => {
                    at = bytes.len();
                    break;
                }
                Ok(Step::Large(length, packet)) => {
                    at += length;
                    self.take(packet.contents(), &pool);
                    self.link.reuse(packet);
                }
                Ok(Step::Handshake(length) | Step::Done(length)) => at += length,
                Ok(Step::Stray(length)) => {
                    self.strays += 1;
                    at += length;
                }
                Ok(Step::Up(length)) => {
                    self.up = true;
                    at += length;
                }
                Ok(Step::Data(length, frames)) => {
                    at += length;
                    self.take(frames.map(Content::Frame), &pool);
                }
                Ok(Step::RefusedUs(refused)) => {
                    self.refused_us = Some(refused.reason);
                    return;
                }
                Ok(Step::Closed) => {
                    self.closed = true;
                    return;
                }
                Err(error) => {
                    self.refused = Some(error.reason);
                    self.link.refuse(&error);
                    return;
                }
            }
        }
        self.rest = bytes[at..].to_vec();
    }
}

/// A dialler and an acceptor that exchange datagrams.
pub fn pair(mtu_of_b: usize) -> (End, End) {
    pair_of(local(1, 9), local(2, 9), mtu_of_b)
}

pub fn pair_of(a: Local, b: Local, mtu_of_b: usize) -> (End, End) {
    let dialled = Link::dial(&a, node(2), [1; 16], limits(MTU), 8 << 20);
    let accepted = Link::accept([2; 16], limits(mtu_of_b), 8 << 20);
    (
        End::new(a, dialled.over_datagrams(RECEIVE_BYTES)),
        End::new(b, accepted.over_datagrams(RECEIVE_BYTES)),
    )
}

/// Carries datagrams both ways until both ends are silent, except those that `passes` refuses.
pub fn converse(a: &mut End, b: &mut End, mut passes: impl FnMut(&[u8]) -> bool) {
    loop {
        let (from_a, from_b) = (a.outgoing(), b.outgoing());
        if from_a.is_empty() && from_b.is_empty() {
            return;
        }
        for datagram in from_a.iter().filter(|datagram| passes(datagram)) {
            b.receive(datagram);
        }
        for datagram in from_b.iter().filter(|datagram| passes(datagram)) {
            a.receive(datagram);
        }
    }
}

pub fn good_pair() -> (End, End) {
    let (mut a, mut b) = pair(MTU);
    converse(&mut a, &mut b, |_| true);
    assert!(a.up && b.up);
    (a, b)
}
