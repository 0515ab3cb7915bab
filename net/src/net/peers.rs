//! The peers of a loop: whom to dial and when, and why a link is missing.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use twostep_crypto::{NodeId, Party};

use super::Net;
use super::attempts::Attempts;
use super::origin::LinkOrigin;
use super::table::Phase;
use crate::address::Address;
use crate::link::{Link, LinkId, dials};
use crate::race::ATTEMPT_DELAY;
use crate::refusal::{LinkDown, LinkError, RemoteEnd};
use crate::tcp::Backoff;

/// The node with the higher id waits this long before each attempt, so that dials seldom cross.
const HEAD_START: Duration = Duration::from_millis(250);
/// It also waits this long after its last dial has made a link. If a node before release 0.4.0 has lost
/// both links in a crossing, that node's next attempt then meets no other.
const REST_AFTER_LINK: Duration = Duration::from_secs(3);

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
    pub(super) attempts: Attempts,
    /// The process whose link a newer one replaced last, by its boot nonce.
    pub(super) replaced: Option<[u8; 16]>,
    /// How its link came up, while it has one.
    pub(super) origin: Option<LinkOrigin>,
    /// When a link that we dialled last came up.
    pub(super) reached_at: Option<Instant>,
    /// Whether another loop of this process has a link to it.
    is_linked_elsewhere: bool,
    pub(super) backoff: Backoff,
    pub(super) dial: Dial,
}

/// What starts the next attempt. Earlier ones may be in flight in each state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dial {
    Idle,
    /// A round begins then.
    At(Instant),
    /// A round is due, but the peer has a head start until then.
    Yielding(Instant),
    /// The lookup of its name with this number is under way.
    LookUp(u64),
    /// The next address of this round is due then.
    NextAddress(Instant),
}

impl Dial {
    fn due_at(self) -> Option<Instant> {
        match self {
            Dial::At(at) | Dial::Yielding(at) | Dial::NextAddress(at) => Some(at),
            Dial::Idle | Dial::LookUp(_) => None,
        }
    }
}

impl Net {
    pub fn link_to(&self, node: NodeId) -> Option<LinkId> {
        self.peers.get(&Party::Node(node))?.state.link
    }

    /// Connects to `party` at `address`, and reconnects after each loss until
    /// [`undial`](Self::undial). Each retry resolves the name again, and tries up to eight of its
    /// addresses, 250 ms apart. Two nodes may dial each other, and get one link.
    /// [`crate::dials`] says which side tries first.
    pub fn dial(&mut self, party: Party, address: impl Into<Address>) {
        let (now, address) = (self.now, address.into());
        let peer = self.peer_entry(party);
        if peer.state.dialled.as_ref() == Some(&address) {
            return;
        }
        peer.state.dialled = Some(address);
        peer.backoff = Backoff::new();
        if peer.state.link.is_none() {
            self.dial_at(party, now);
        }
    }

    /// Stops dialling `party`, and closes the connection if we opened it.
    pub fn undial(&mut self, party: Party) {
        let Some(peer) = self.peers.get_mut(&party) else {
            return;
        };
        let in_flight = peer.attempts.cancel();
        let up = peer.state.link;
        peer.state.dialled = None;
        peer.dial = Dial::Idle;
        for link in in_flight.into_iter().chain(up) {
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

    pub(crate) fn set_linked_elsewhere(&mut self, node: NodeId, is_linked: bool) {
        let party = Party::Node(node);
        self.peer_entry(party).is_linked_elsewhere = is_linked;
        if is_linked {
            self.cancel_dial(party);
            let peer = self.peer_entry(party);
            (peer.state.last_error, peer.backoff) = (None, Backoff::new());
        } else {
            self.dial_again(party);
        }
    }

    /// Ends our attempts, because `party` has a link. They are not up at the peer either: the side
    /// that dials is up first.
    pub(super) fn cancel_dial(&mut self, party: Party) {
        let peer = self.peer_entry(party);
        peer.dial = Dial::Idle;
        for attempt in peer.attempts.cancel() {
            self.drop_connection(attempt, LinkDown::ClosedHere);
            // The service would log that the peer has no link.
            self.downs.retain(|(link, ..)| *link != attempt);
        }
    }

    pub(super) fn dial_due(&mut self) {
        let (now, me) = (self.now, self.me());
        for (party, peer) in &mut self.peers {
            if dials(*party, me) && matches!(peer.dial, Dial::At(at) if at <= now) {
                let rested = peer.reached_at.map_or(now, |at| at + REST_AFTER_LINK);
                peer.dial = Dial::Yielding(rested.max(now + HEAD_START));
            }
        }
        let due: Vec<(Party, Address)> = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.dial.due_at().is_some_and(|at| at <= now))
            .filter_map(|(&party, peer)| Some((party, peer.state.dialled.clone()?)))
            .collect();
        for (party, address) in due {
            match address {
                _ if matches!(self.peer_entry(party).dial, Dial::NextAddress(_)) => {
                    self.connect_next(party);
                }
                Address::Socket(addr) => self.begin_round(party, &[addr]),
                Address::Name { .. } => self.look_up(party, &address),
            }
        }
        self.dial_next = self
            .peers
            .values()
            .filter_map(|peer| peer.dial.due_at())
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
                Ok(addresses) => self.begin_round(found.party, &addresses),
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

    pub(crate) fn begin_round(&mut self, party: Party, addresses: &[SocketAddr]) {
        self.peer_entry(party).attempts.begin_round(addresses);
        self.connect_next(party);
    }

    /// If all addresses have an attempt in flight, the first failure schedules the next round.
    fn connect_next(&mut self, party: Party) {
        let next_at = self.now + ATTEMPT_DELAY;
        let peer = self.peer_entry(party);
        peer.dial = Dial::Idle;
        let Some(addr) = peer.attempts.next_address() else {
            return;
        };
        if peer.attempts.has_untried() {
            self.schedule(party, Dial::NextAddress(next_at));
        }
        self.connect(party, addr);
        // This attempt may hang, and an address that has refused must not wait for its end.
        let attempts = &self.peer_entry(party).attempts;
        if !attempts.has_untried() && attempts.needs_retry() {
            self.dial_again(party);
        }
    }

    fn connect(&mut self, party: Party, addr: SocketAddr) {
        self.counters.dialled += 1;
        let key = self.take_slot();
        match self.connect_to(party, key, addr) {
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
                self.peer_entry(party).attempts.started(link, addr);
            }
            Err(error) => {
                self.free_slot(key.0);
                let words = format!("cannot connect to {addr}: {error}");
                let words = self.peer_entry(party).attempts.note_failure(addr, words);
                self.failed(party, LinkId::NONE, words);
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
    pub(super) fn failed(&mut self, party: Party, link: LinkId, mut words: String) {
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
            (peer.state.link, peer.origin) = (None, None);
        }
        if let Some(addr) = peer.attempts.ended(link) {
            words = peer.attempts.note_failure(addr, words);
        }
        if peer.state.link.is_none() {
            peer.state.last_error = Some(words);
        }
        self.dial_again(party);
    }

    fn dial_again(&mut self, party: Party) {
        if let Some(peer) = self.peers.get_mut(&party)
            && peer.state.link.is_none()
            && peer.state.dialled.is_some()
        {
            match peer.dial {
                Dial::Idle => {
                    let at = peer.backoff.next(self.now, &mut self.random);
                    self.dial_at(party, at);
                }
                Dial::NextAddress(_) => self.schedule(party, Dial::NextAddress(self.now)),
                Dial::At(_) | Dial::Yielding(_) | Dial::LookUp(_) => {}
            }
        }
    }

    pub(super) fn dial_at(&mut self, party: Party, at: Instant) {
        self.schedule(party, Dial::At(at));
    }

    fn schedule(&mut self, party: Party, dial: Dial) {
        let peer = self.peer_entry(party);
        if peer.is_linked_elsewhere {
            return;
        }
        peer.dial = dial;
        self.dial_next = [self.dial_next, dial.due_at()].into_iter().flatten().min();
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
            attempts: Attempts::default(),
            replaced: None,
            origin: None,
            reached_at: None,
            is_linked_elsewhere: false,
            backoff: Backoff::new(),
            dial: Dial::Idle,
        })
    }
}
