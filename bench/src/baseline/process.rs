//! One process of the baseline on the real reactor: its links by party, and its messages.

use std::io;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use twostep_crypto::{ClusterId, Epoch, Party, Scope};
use twostep_engine::types::NodeId;
use twostep_net::packet::GAP_BYTES_MIN;
use twostep_net::{
    Carrier, Idle, LinkDown, LinkId, Net, Reactor, ReactorConfig, RemoteEnd, Service, Transport,
    dials,
};

use super::BaselineConfig;
use crate::in_memory::{client_identity, node_identity};

/// Bytes of kind and number, in front of each message.
pub const MESSAGE_BYTES_MIN: usize = 9;

/// A message as it arrives.
#[derive(Clone, Copy, Debug)]
pub struct Received<'a> {
    pub kind: u8,
    pub number: u64,
    /// The whole message, with kind and number.
    pub bytes: &'a [u8],
}

impl<'a> Received<'a> {
    fn read(bytes: &'a [u8]) -> Option<Received<'a>> {
        let number = bytes.get(1..MESSAGE_BYTES_MIN)?.try_into().ok()?;
        Some(Received {
            kind: bytes[0],
            number: u64::from_le_bytes(number),
            bytes,
        })
    }

    /// What follows kind and number.
    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[MESSAGE_BYTES_MIN..]
    }

    /// How many operations the message is for: the first number of its rest.
    pub fn operations(&self) -> u32 {
        let count = self.rest().first_chunk().copied();
        count.map_or(0, u32::from_le_bytes)
    }
}

/// What a process does with its messages.
pub trait Role {
    fn on_message(&mut self, links: &mut Links<'_>, from: usize, message: Received<'_>);
    /// The end of a turn. The client has its first one when it reaches every node.
    fn on_turn(&mut self, links: &mut Links<'_>, now: Instant);
    /// When it wants a turn at the latest.
    fn deadline(&self) -> Option<Instant>;
    fn is_done(&self) -> bool;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCounters {
    /// CPU time of the process, user and system. Nanoseconds.
    pub cpu_ns: u64,
    pub packets: u64,
    pub messages: u64,
    pub syscalls: u64,
    /// How many other processes it reaches now.
    pub links: u64,
}

pub struct Links<'a> {
    net: &'a mut Net,
    by_party: &'a [Option<LinkId>],
    zeros: &'a mut Vec<u8>,
}

impl Links<'_> {
    /// The number of the client, which is also the number of nodes.
    pub fn client(&self) -> usize {
        self.by_party.len() - 1
    }

    pub fn now(&self) -> Instant {
        self.net.now()
    }

    /// Sends kind, number, `parts`, and zeros up to `bytes`, at the end of the turn.
    pub fn send(&mut self, to: usize, kind: u8, number: u64, parts: &[&[u8]], bytes: usize) {
        let Some(link) = self.by_party[to] else {
            return;
        };
        let mut head = [kind; MESSAGE_BYTES_MIN];
        head[1..].copy_from_slice(&number.to_le_bytes());
        let length = MESSAGE_BYTES_MIN + parts.iter().map(|part| part.len()).sum::<usize>();
        let padding = bytes.saturating_sub(length);
        if self.zeros.len() < padding {
            self.zeros.resize(padding, 0);
        }
        let mut all = Vec::with_capacity(parts.len() + 2);
        all.push(&head[..]);
        all.extend(parts);
        all.push(&self.zeros[..padding]);
        // The tags of real packets leave out large parts, too: a digest covers those.
        let total = length + padding;
        let gap = MESSAGE_BYTES_MIN..total;
        let gaps = if total - MESSAGE_BYTES_MIN >= GAP_BYTES_MIN {
            std::slice::from_ref(&gap)
        } else {
            &[]
        };
        // The client starts an operation again if a full link has dropped a message of it.
        let _ = self.net.send_gapped(link, &all, gaps);
    }

    pub fn counters(&self) -> NodeCounters {
        let counters = self.net.counters();
        let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        let cpu = Duration::try_from(cpu).unwrap_or_default();
        NodeCounters {
            cpu_ns: u64::try_from(cpu.as_nanos()).unwrap_or(u64::MAX),
            packets: counters.packets_out,
            messages: counters.messages_out,
            syscalls: counters.syscalls.reads + counters.syscalls.writes + counters.syscalls.polls,
            links: self.by_party.iter().flatten().count() as u64,
        }
    }
}

/// Runs party `me` until its role is done. A client ends with an error if it does not reach every
/// node within `connect_within`.
pub fn run(
    config: &BaselineConfig,
    me: usize,
    connect_within: Duration,
    role: &mut impl Role,
) -> io::Result<()> {
    let nodes = config.addresses.len();
    let mut reactor = reactor(config, me)?;
    if let Some(address) = config.addresses.get(me) {
        reactor.listen(*address).map_err(io::Error::other)?;
    }
    for (node, address) in config.addresses.iter().enumerate() {
        if node != me && dials(party(me, nodes), party(node, nodes)) {
            reactor.net().dial(party(node, nodes), *address);
        }
    }
    let mut process = Process {
        role,
        by_party: vec![None; nodes + 1],
        zeros: Vec::new(),
        begins: (me < nodes).then(Instant::now),
        connect_by: Instant::now() + connect_within,
        now: Instant::now(),
    };
    reactor.run(&mut process).map_err(io::Error::other)?;
    match process.begins {
        Some(_) => Ok(()),
        None => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the client did not reach every node of the baseline",
        )),
    }
}

fn reactor(config: &BaselineConfig, me: usize) -> io::Result<Reactor> {
    let nodes = config.addresses.len();
    let mut settings = ReactorConfig {
        driver: config.driver.parse().map_err(io::Error::other)?,
        idle: Idle {
            spin_us: config.spin_us,
            busy_poll: config.busy_poll,
        },
        ..ReactorConfig::default()
    };
    if let Some(mtu) = config.datagram_bytes {
        let transport = Transport::Udp;
        let carrier = Carrier {
            transport,
            mtu,
            ..Carrier::default()
        };
        carrier.apply(&mut settings);
    }
    let identity = if me < nodes {
        node_identity(me)
    } else {
        client_identity()
    };
    let directory = move |party| match party {
        Party::Node(node) if usize::from(node.0) < nodes => {
            Some(node_identity(usize::from(node.0)).public())
        }
        Party::Node(_) => None,
        Party::Client(_) => Some(client_identity().public()),
    };
    let scope = Scope::new(ClusterId([0; 32]), Epoch(0));
    Reactor::new(settings, scope, identity, party(me, nodes), directory).map_err(io::Error::other)
}

fn party(place: usize, nodes: usize) -> Party {
    if place == nodes {
        return Party::Client(client_identity().public().client_id());
    }
    Party::Node(NodeId(u16::try_from(place).expect("few nodes")))
}

struct Process<'a, R> {
    role: &'a mut R,
    by_party: Vec<Option<LinkId>>,
    zeros: Vec<u8>,
    /// Since when the role has its turns.
    begins: Option<Instant>,
    connect_by: Instant,
    now: Instant,
}

impl<R: Role> Process<'_, R> {
    fn place(&self, party: Party) -> usize {
        match party {
            Party::Node(node) => usize::from(node.0),
            Party::Client(_) => self.by_party.len() - 1,
        }
    }

    fn split<'a>(&'a mut self, net: &'a mut Net) -> (&'a mut R, Links<'a>) {
        let links = Links {
            net,
            by_party: &self.by_party,
            zeros: &mut self.zeros,
        };
        (self.role, links)
    }
}

impl<R: Role> Service for Process<'_, R> {
    fn message(&mut self, net: &mut Net, _: LinkId, from: Party, bytes: &[u8]) {
        let from = self.place(from);
        if let Some(message) = Received::read(bytes) {
            let (role, mut links) = self.split(net);
            role.on_message(&mut links, from, message);
        }
    }

    fn link_up(&mut self, _: &mut Net, link: LinkId, party: Party) {
        let place = self.place(party);
        self.by_party[place] = Some(link);
    }

    fn link_down(&mut self, _: &mut Net, link: LinkId, _: RemoteEnd, _: &LinkDown) {
        // A newer link may have taken its place.
        for slot in self.by_party.iter_mut().filter(|slot| **slot == Some(link)) {
            *slot = None;
        }
    }

    fn turn(&mut self, net: &mut Net, now: Instant) {
        self.now = now;
        if self.begins.is_none()
            && self.by_party.iter().flatten().count() + 1 == self.by_party.len()
        {
            self.begins = Some(now);
        }
        if self.begins.is_some() {
            let (role, mut links) = self.split(net);
            role.on_turn(&mut links, now);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        match self.begins {
            Some(_) => self.role.deadline(),
            None => Some(self.connect_by),
        }
    }

    fn stopping(&self) -> bool {
        match self.begins {
            Some(_) => self.role.is_done(),
            None => self.now >= self.connect_by,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_messages_are_refused() {
        assert!(Received::read(&[1; MESSAGE_BYTES_MIN - 1]).is_none());
        let message = [2, 7, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0];
        let message = Received::read(&message).unwrap();
        assert_eq!(
            (message.kind, message.number, message.operations()),
            (2, 7, 5)
        );
    }
}
