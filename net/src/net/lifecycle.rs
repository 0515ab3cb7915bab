//! The life of a connection: accepted or connected, handshake, up, refused or lost.
//!
//! ```text
//!  accepted ──────────────► Handshake ──► Up ──► gone
//!  dialled ──► Connecting ──►   │          │
//!                               └─ refuse ─┴──► Lingering ──► gone
//! ```

use std::io;
use std::time::Duration;

use twostep_crypto::{ClientId, Party};

use super::Net;
use super::origin::LinkOrigin;
use super::table::{Connection, Phase};
use crate::driver::Key;
use crate::fault::Direction;
use crate::link::{Link, LinkId, Reassembled, Step};
use crate::packet::{Fragment, split};
use crate::refusal::{LinkDown, LinkError, Refused, RemoteEnd};

/// How long a refused peer may take to read the reason.
const LINGER: Duration = Duration::from_secs(1);

const ACCEPTS_PER_TURN: usize = 64;

/// When to accept again after the operating system ran out of resources.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The reason may be that the node speaks TCP.
const DATAGRAM_HINT: &str = " (over UDP; `transport` must be the same in all cluster files)";

impl Net {
    /// There is room to write, or a connection attempt has ended.
    pub(crate) fn on_writable(&mut self, link: LinkId) {
        let Some(connection) = self.connection_mut(link) else {
            return;
        };
        if connection.phase == Phase::Connecting {
            match self.driver.connected(Key(link.index())) {
                Ok(true) => {
                    if let Some(connection) = self.connection_mut(link) {
                        connection.phase = Phase::Handshake;
                    }
                }
                Ok(false) => return,
                Err(error) => return self.drop_connection(link, LinkDown::Io(error)),
            }
        }
        if let Some(connection) = self.connection_mut(link) {
            connection.writable = true;
        }
        self.mark_dirty(link);
    }

    /// Accepts waiting connections, up to a bound, so that a flood of them does not delay the turn.
    pub(crate) fn accept_all(&mut self, listener: Key) {
        for _ in 0..ACCEPTS_PER_TURN {
            let key = self.take_slot();
            match self.driver.accept(listener, key) {
                Ok(_) => self.accepted_at(key),
                Err(error) => {
                    self.free_slot(key.0);
                    if error.kind() == io::ErrorKind::WouldBlock {
                        return;
                    }
                    if !concerns_one_connection(&error) {
                        // Out of descriptors or memory. No event will report the waiting
                        // connections, so try again later.
                        self.accept_again = Some(self.now + ACCEPT_PAUSE);
                        return;
                    }
                }
            }
        }
        // More connections may wait, and no event will report them.
        self.accept_again = Some(self.now);
    }

    /// Reads the first packet of `bytes`. Ends the connection if it must be refused.
    pub(crate) fn step<'a>(&mut self, link: LinkId, bytes: &'a mut [u8]) -> Option<Step<'a>> {
        let slot = self.slots.get_mut(link.index() as usize)?;
        let (found, connection) = slot.connection(link.index())?;
        if found != link || connection.phase == Phase::Lingering {
            return None;
        }
        if self.datagrams
            && self.faults.is_active()
            && let Phase::Up(party) = connection.phase
            && self.faults.loses_datagram(Direction::In, party)
            && let Ok(Some(lost)) = split(bytes, self.limits.packet.packet_bytes_max)
        {
            return Some(Step::Done(lost.len()));
        }
        match connection.link.receive(&self.local, bytes, &self.pool) {
            Ok(step) => {
                match &step {
                    Step::Data(..) | Step::Large(..) => {
                        self.counters.packets_in += 1;
                        self.counters.macs += 1;
                        if self.datagrams {
                            let credit_due = !connection.link.control().is_empty();
                            self.on_verified_packet(link);
                            if credit_due {
                                self.mark_dirty(link);
                            }
                        }
                    }
                    Step::Handshake(_) => self.mark_dirty(link),
                    Step::Up(_) => {
                        self.on_verified_packet(link);
                        self.mark_dirty(link);
                    }
                    Step::Done(_) => {
                        self.counters.packets_in += 1;
                        self.counters.macs += 1;
                        self.on_verified_packet(link);
                        // New credit may let packets leave.
                        self.mark_dirty(link);
                    }
                    Step::Stray(_) => self.counters.strays += 1,
                    Step::Closed => {
                        self.drop_connection(link, LinkDown::Closed);
                        return None;
                    }
                    Step::RefusedUs(refused) => {
                        let refused = refused.clone();
                        self.refused_us(link, refused);
                    }
                    Step::Incomplete | Step::Partial => {}
                }
                Some(step)
            }
            Err(error) => {
                self.refuse(link, &error);
                None
            }
        }
    }

    pub(crate) fn reassemble(
        &mut self,
        link: LinkId,
        fragment: &Fragment<'_>,
    ) -> Option<Reassembled> {
        let slot = self.slots.get_mut(link.index() as usize)?;
        let (_, connection) = slot
            .connection(link.index())
            .filter(|(id, _)| *id == link)?;
        let link_of = &mut connection.link;
        match link_of.reassemble(fragment, &self.pool, self.now) {
            Ok(None) => {
                let at = link_of.request_missing_at();
                self.request_missing_by(at);
                None
            }
            Ok(message) => message,
            Err(error) => {
                self.refuse(link, &error);
                None
            }
        }
    }

    /// Registers a link whose peer is proved. Returns the peer, or none if there are too many
    /// links, or if another link to that node stays.
    pub(crate) fn came_up(&mut self, link: LinkId) -> Option<Party> {
        let connection = self.connection(link)?;
        let peer = connection.link.peer()?;
        let (party, public, accepted) = (peer.party, peer.public, connection.accepted);
        // The directory may have changed since the Hello. A replaced node must not speak as its successor.
        if party.node().is_some() && self.local.directory.public(party) != Some(public) {
            self.refuse(link, &LinkError::unknown_key(party));
            return None;
        }
        if let Some(error) = self.local.refusal_of_unlisted(party) {
            self.refuse(link, &error);
            return None;
        }
        let origin = LinkOrigin::of(self, link)?;
        let present = self.peers.get(&party).and_then(|peer| peer.origin);
        if present.is_some_and(|present| present.outranks(&origin)) {
            self.refuse(link, &LinkError::crossed());
            return None;
        }
        if accepted && let Party::Client(client) = party {
            let (all, max) = (
                self.limits.client_links_max,
                self.limits.links_per_client_max,
            );
            if self.client_links >= all {
                self.refuse(link, &LinkError::too_many_links("of all clients", all));
                return None;
            }
            let count = self.clients.entry(client).or_default();
            if *count >= max {
                self.refuse(link, &LinkError::too_many_links("per client", max));
                return None;
            }
            *count += 1;
            self.client_links += 1;
            let message = self.limits.client_message_bytes_max;
            let message = self.limits.packet.wire_bytes_max(message);
            let send_bytes_max = (self.limits.send_bytes_max / *count).max(message);
            if let Some(connection) = self.connection_mut(link) {
                connection.link.limit_queue(send_bytes_max);
            }
        }
        if let Some(connection) = self.connection_mut(link) {
            connection.phase = Phase::Up(party);
        }
        self.half_open -= 1;
        self.counters.links_up += 1;
        if !accepted || party.node().is_some() {
            let now = self.now;
            let peer = self.peer_entry(party);
            peer.state.up_since = Some(now);
            peer.state.last_error = None;
            peer.origin = Some(origin);
            if peer.attempts.ended(link).is_some() {
                peer.reached_at = Some(now);
            }
            self.replace_link(party, link);
            self.cancel_dial(party);
        }
        Some(party)
    }

    /// Ends the links of the clients that the directory no longer lists.
    pub(crate) fn refuse_unlisted(&mut self) {
        let slots = (0..).zip(&mut self.slots);
        let refused = slots.filter_map(|(index, slot)| {
            let (link, connection) = slot.connection(index)?;
            let Phase::Up(party) = connection.phase else {
                return None;
            };
            Some((link, self.local.refusal_of_unlisted(party)?))
        });
        for (link, error) in Vec::from_iter(refused) {
            self.refuse(link, &error);
        }
    }

    /// Refuses the peer: counts it, tells it why, and leaves it time to read the reason.
    pub(crate) fn refuse(&mut self, link: LinkId, error: &LinkError) {
        if self.is_reader(link) {
            // Its time is over, or its place is needed. That is nobody's fault.
            return self.drop_connection(link, LinkDown::ClosedHere);
        }
        self.counters.refused[error.reason as usize] += 1;
        let may_linger = self.lingering.len() < self.limits.half_open_max;
        let end = self.now + LINGER;
        let Some(connection) = self.connection_mut(link) else {
            return;
        };
        let party = connection.link.claimed();
        let was = std::mem::replace(&mut connection.phase, Phase::Lingering);
        connection.link.refuse(error);
        connection.rest = Vec::new();
        self.leave(link, was, party, LinkDown::Refused(error.refused()));
        self.flush_link(link.index());
        // A socket that closes with unread bytes sends a reset, which can destroy the refusal on
        // its way. So the connection stays open for a while.
        if may_linger && was != Phase::Connecting {
            self.lingering.push_back((end, link));
        } else {
            self.release(link);
        }
    }

    pub(super) fn refused_us(&mut self, link: LinkId, refused: Refused) {
        self.counters.refused_us[refused.reason as usize] += 1;
        self.drop_connection(link, LinkDown::RefusedUs(refused));
    }

    pub(crate) fn drop_connection(&mut self, link: LinkId, why: LinkDown) {
        let Some(connection) = self.connection(link) else {
            return;
        };
        let (phase, party) = (connection.phase, connection.link.claimed());
        if phase != Phase::Lingering {
            self.leave(link, phase, party, why);
        }
        self.release(link);
    }

    pub(crate) fn ended(&mut self, link: LinkId) {
        if self
            .connection(link)
            .is_some_and(|connection| !connection.rest.is_empty())
        {
            self.refuse(
                link,
                &LinkError::malformed("the connection ended within a packet"),
            );
        }
        self.drop_connection(link, LinkDown::Closed);
    }

    pub(super) fn accepted_at(&mut self, key: Key) {
        self.counters.accepted += 1;
        let nonce = self.nonce();
        let link = Link::accept(nonce, self.limits.packet, self.limits.send_bytes_max);
        let link = self.with_transport(link);
        let link = self.enter(key, link, Phase::Handshake, true);
        if self.half_open > self.limits.half_open_max
            && let Some(oldest) = self.oldest_half_open()
        {
            // Honest handshakes take milliseconds, so the oldest one is the most suspicious.
            self.refuse(
                oldest,
                &LinkError::too_many_half_open(self.limits.half_open_max),
            );
        }
        // Bytes may have arrived before the socket was registered.
        self.mark_readable(link, false);
    }

    pub(super) fn oldest_half_open(&mut self) -> Option<LinkId> {
        while let Some((_, link)) = self.handshakes.pop_front() {
            let waits = |connection: &Connection| connection.phase == Phase::Handshake;
            if self.connection(link).is_some_and(waits) {
                return Some(link);
            }
        }
        None
    }

    /// Removes a connection that ended in phase `was` from all tables except its slot, and reports
    /// it.
    pub(super) fn leave(&mut self, link: LinkId, was: Phase, party: Option<Party>, why: LinkDown) {
        let accepted = self
            .connection(link)
            .is_some_and(|connection| connection.accepted);
        // Datagrams have no connection, so an attempt at a closed port ends in its handshake.
        let reached_nobody = was == Phase::Connecting
            || self.datagrams && was == Phase::Handshake && matches!(why, LinkDown::Io(_));
        match was {
            Phase::Connecting | Phase::Handshake => self.half_open -= 1,
            Phase::Up(up) => {
                self.counters.links_down += 1;
                self.note_stall(link, up, &why);
                if let Some(peer) = self.peers.get_mut(&up) {
                    peer.state.links_lost += 1;
                }
                if accepted && let Party::Client(client) = up {
                    self.client_left(client);
                }
            }
            Phase::Lingering => return,
        }
        let end = match (was, party) {
            (Phase::Up(party), _) => RemoteEnd::Proved(party),
            (_, Some(party)) if accepted => RemoteEnd::Claimed(party),
            (_, Some(party)) => RemoteEnd::Dialled(party),
            (_, None) => RemoteEnd::Unknown,
        };
        // A stranger's claim says nothing of a peer that we dial.
        let strange = |party: &Party| {
            let peer = self.peers.get(party);
            let dials = peer.is_some_and(|peer| peer.state.dialled.is_some());
            dials && matches!(end, RemoteEnd::Claimed(_))
        };
        if let Some(party) = party.filter(|party| !strange(party)) {
            let peer = self.peers.get(&party);
            let tried = peer.and_then(|peer| peer.attempts.address_of(link));
            let words = match (&why, tried) {
                (LinkDown::Io(error), Some(addr)) if reached_nobody => {
                    let hint = if self.datagrams { DATAGRAM_HINT } else { "" };
                    format!("cannot connect to {addr}: {error}{hint}")
                }
                _ if matches!(end, RemoteEnd::Claimed(_)) => format!("{end}: {why}"),
                _ => why.to_string(),
            };
            self.failed(party, link, words);
        }
        // `peers` shows failed attempts. A callback for each would only fill logs.
        if !reached_nobody && !self.is_reader(link) {
            self.downs.push_back((link, end, why));
        }
    }

    fn is_reader(&self, link: LinkId) -> bool {
        let connection = self.connection(link);
        connection.is_some_and(|connection| connection.link.is_reader())
    }

    pub(super) fn client_left(&mut self, client: ClientId) {
        if let Some(count) = self.clients.get_mut(&client) {
            *count -= 1;
            self.client_links -= 1;
            if *count == 0 {
                self.clients.remove(&client);
            }
        }
    }

    /// Unique per connection, and unpredictable: until the link has a key, the nonce alone shows
    /// that a refusal is genuine. So it is a keyed hash of a counter; one value of the jitter
    /// generator would reveal all later ones.
    pub(super) fn nonce(&mut self) -> [u8; 16] {
        self.nonces += 1;
        self.nonce_key.tag(&[&self.nonces.to_le_bytes()]).0
    }
}

/// Whether an accept error concerns only the connection that failed (Linux manual, accept(2)), not
/// our own resources. Anybody can cause these errors, so they must not delay other connections.
fn concerns_one_connection(error: &io::Error) -> bool {
    let kinds = [
        io::ErrorKind::ConnectionAborted,
        io::ErrorKind::ConnectionReset,
        io::ErrorKind::Interrupted,
        io::ErrorKind::HostUnreachable,
        io::ErrorKind::NetworkUnreachable,
        io::ErrorKind::NetworkDown,
        io::ErrorKind::PermissionDenied,
        io::ErrorKind::TimedOut,
    ];
    let codes = [libc::EPROTO, libc::ENOPROTOOPT, libc::EHOSTDOWN];
    kinds.contains(&error.kind())
        || error
            .raw_os_error()
            .is_some_and(|code| codes.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepting_pauses_for_our_own_resources_only() {
        for code in [
            libc::ECONNABORTED,
            libc::EINTR,
            libc::EHOSTUNREACH,
            libc::ENETUNREACH,
            libc::ENETDOWN,
            libc::EPERM,
            libc::EACCES,
            libc::EPROTO,
            libc::EHOSTDOWN,
        ] {
            let error = io::Error::from_raw_os_error(code);
            assert!(concerns_one_connection(&error), "{error}");
        }
        for code in [libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM] {
            let error = io::Error::from_raw_os_error(code);
            assert!(!concerns_one_connection(&error), "{error}");
        }
    }
}
