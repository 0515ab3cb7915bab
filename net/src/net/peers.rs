//! The peers of a loop: whom to dial and when, and why a link is missing.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use twostep_crypto::{NodeId, Party};

use super::Net;
use super::table::Phase;
use crate::address::Address;
use crate::link::{Link, LinkId};
use crate::refusal::{LinkDown, LinkError, RemoteEnd};
use crate::tcp::Backoff;

/// The state of a peer: of each node that was ever connected, and of each party that we dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    pub party: Party,
    /// Where we dial it, if we do.
    pub dialled: Option<Address>,
    pub link: Option<LinkId>,
    pub up_since: Option<Instant>,
    /// Why it is not connected.
    pub last_error: Option<String>,
    /// How often a link that was up has ended.
    pub links_lost: u64,
    /// The messages that found its send buffer full.
    pub messages_dropped: u64,
}

pub(super) struct Peer {
    pub(super) state: PeerState,
    /// The address of the last attempt to connect.
    pub(super) tried: Option<SocketAddr>,
    /// The number of attempts. A name can have several addresses, which take turns.
    attempts: usize,
    /// The process whose link a newer one replaced last, by its boot nonce.
    pub(super) replaced: Option<[u8; 16]>,
    pub(super) backoff: Backoff,
    pub(super) dial: Dial,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dial {
    Idle,
    At(Instant),
    /// The lookup of its name with this number is under way.
    LookUp(u64),
    Under(LinkId),
}

impl Net {
    pub fn link_to(&self, node: NodeId) -> Option<LinkId> {
        self.peers.get(&Party::Node(node))?.state.link
    }

    /// Connects to `party` at `address`, and reconnects after each loss until
    /// [`undial`](Self::undial). Each attempt resolves a name anew. [`crate::dials`] says which
    /// side dials.
    pub fn dial(&mut self, party: Party, address: impl Into<Address>) {
        let (now, address) = (self.now, address.into());
        let peer = self.peer_entry(party);
        if peer.state.dialled.as_ref() == Some(&address) {
            return;
        }
        peer.state.dialled = Some(address);
        peer.backoff = Backoff::new();
        if peer.state.link.is_none() && !matches!(peer.dial, Dial::Under(_)) {
            self.dial_at(party, now);
        }
    }

    /// Stops dialling `party`, and closes the connection if we opened it.
    pub fn undial(&mut self, party: Party) {
        let Some(peer) = self.peers.get_mut(&party) else {
            return;
        };
        let under_way = match peer.dial {
            Dial::Under(link) => Some(link),
            Dial::Idle | Dial::At(_) | Dial::LookUp(_) => None,
        };
        let up = peer.state.link;
        peer.state.dialled = None;
        peer.dial = Dial::Idle;
        for link in [under_way, up].into_iter().flatten() {
            if self
                .connection(link)
                .is_some_and(|connection| !connection.accepted)
            {
                self.close(link);
            }
        }
    }

    /// All peers, in the order of their ids.
    pub fn peers(&self) -> impl Iterator<Item = PeerState> + '_ {
        self.peers.values().map(|peer| peer.state.clone())
    }

    pub(super) fn dial_due(&mut self) {
        let now = self.now;
        let due: Vec<(Party, Address)> = self
            .peers
            .iter()
            .filter(|(_, peer)| matches!(peer.dial, Dial::At(at) if at <= now))
            .filter_map(|(&party, peer)| Some((party, peer.state.dialled.clone()?)))
            .collect();
        for (party, address) in due {
            match address {
                Address::Socket(addr) => self.connect(party, addr),
                Address::Name { .. } => self.look_up(party, &address),
            }
        }
        self.dial_next = self
            .peers
            .values()
            .filter_map(|peer| {
                if let Dial::At(at) = peer.dial {
                    Some(at)
                } else {
                    None
                }
            })
            .min();
    }

    fn look_up(&mut self, party: Party, address: &Address) {
        let started = self.lookups.start(party, address.clone());
        let peer = self.peer_entry(party);
        match started {
            Ok(lookup) => {
                peer.dial = Dial::LookUp(lookup);
                let waits = || format!("waiting for the name server to resolve {address}");
                peer.state.last_error.get_or_insert_with(waits);
            }
            Err(error) => self.unresolved(party, error),
        }
    }

    /// Connects to the peers whose names are resolved.
    pub(super) fn dial_found(&mut self) {
        while let Some(found) = self.lookups.next() {
            let peer = self.peer_entry(found.party);
            // The peer may have connected meanwhile, or we dial another address.
            if peer.dial != Dial::LookUp(found.lookup) {
                continue;
            }
            match found.addresses {
                Ok(addresses) => {
                    let addr = addresses[peer.attempts % addresses.len()];
                    self.connect(found.party, addr);
                }
                Err(error) => self.unresolved(found.party, error),
            }
        }
    }

    /// Reports that the name of `party` has no address, once for all attempts that fail alike.
    fn unresolved(&mut self, party: Party, source: io::Error) {
        let peer = self.peer_entry(party);
        peer.dial = Dial::Idle;
        let Some(address) = peer.state.dialled.clone() else {
            return;
        };
        let why = LinkDown::Unresolved { address, source };
        let words = why.to_string();
        if peer.state.last_error.as_ref() != Some(&words) {
            self.downs
                .push_back((LinkId::NONE, RemoteEnd::Dialled(party), why));
        }
        self.failed(party, LinkId::NONE, words);
    }

    fn connect(&mut self, party: Party, addr: SocketAddr) {
        self.counters.dialled += 1;
        let peer = self.peer_entry(party);
        peer.tried = Some(addr);
        peer.attempts = peer.attempts.wrapping_add(1);
        let key = self.take_slot();
        match self.driver.connect(key, addr) {
            Ok(()) => {
                let nonce = self.nonce();
                let link = Link::dial(
                    &self.local,
                    party,
                    nonce,
                    self.limits.packet,
                    self.limits.send_bytes_max,
                );
                let link = self.with_transport(link);
                let link = self.enter(key, link, Phase::Connecting, false);
                self.peer_entry(party).dial = Dial::Under(link);
            }
            Err(error) => {
                self.free_slot(key.0);
                self.peer_entry(party).dial = Dial::Idle;
                self.failed(
                    party,
                    LinkId::NONE,
                    format!("cannot connect to {addr}: {error}"),
                );
            }
        }
    }

    /// Takes `newer` as the link of `party`, and ends an older one. A node that restarts replaces
    /// the link of its earlier process at most once. If that process comes back, two of them run.
    pub(super) fn replace_link(&mut self, party: Party, newer: LinkId) {
        let Some(older) = self.peer_entry(party).state.link.replace(newer) else {
            return;
        };
        let boot_of = |link| self.peer(link).map(|peer| peer.boot);
        let (before, now) = (boot_of(older), boot_of(newer));
        let peer = self.peer_entry(party);
        let error = if before != now && peer.replaced == now {
            LinkError::two_processes(party)
        } else {
            LinkError::replaced()
        };
        peer.replaced = before;
        self.refuse(older, &error);
    }

    /// Notes why `party` is not connected, and schedules the next dial.
    pub(super) fn failed(&mut self, party: Party, link: LinkId, words: String) {
        let now = self.now;
        let Some(peer) = self.peers.get_mut(&party) else {
            // Only a node of the directory gets an entry. Anybody can claim to be a node.
            if party.node().is_some() && self.local.directory.public(party).is_some() {
                self.peer_entry(party).state.last_error = Some(words);
            }
            return;
        };
        if peer.state.link == Some(link) {
            if let Some(since) = peer.state.up_since.take() {
                peer.backoff.was_up(since, now);
            }
            peer.state.link = None;
        }
        if peer.dial == Dial::Under(link) {
            peer.dial = Dial::Idle;
        }
        if peer.state.link.is_none() {
            peer.state.last_error = Some(words);
            if peer.state.dialled.is_some() && peer.dial == Dial::Idle {
                let at = peer.backoff.next(now, &mut self.random);
                self.dial_at(party, at);
            }
        }
    }

    pub(super) fn dial_at(&mut self, party: Party, at: Instant) {
        self.peer_entry(party).dial = Dial::At(at);
        self.dial_next = Some(self.dial_next.map_or(at, |next| next.min(at)));
    }

    pub(super) fn peer_entry(&mut self, party: Party) -> &mut Peer {
        self.peers.entry(party).or_insert_with(|| Peer {
            state: PeerState {
                party,
                dialled: None,
                link: None,
                up_since: None,
                last_error: None,
                links_lost: 0,
                messages_dropped: 0,
            },
            tried: None,
            attempts: 0,
            replaced: None,
            backoff: Backoff::new(),
            dial: Dial::Idle,
        })
    }
}
