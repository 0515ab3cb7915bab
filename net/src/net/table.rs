//! The connections of a loop by slot. The index of a slot is the key of its socket. Index and
//! generation together make a link id, which is never reused.

use std::time::Instant;

use twostep_crypto::Party;

use super::Net;
use crate::driver::Key;
use crate::link::{Link, LinkId};
use crate::tcp::bbr::Restarts;

pub(super) struct ConnectionSlot {
    pub(super) generation: u32,
    pub(super) socket: SlotUse,
}

impl ConnectionSlot {
    pub(super) fn connection(&mut self, index: u32) -> Option<(LinkId, &mut Connection)> {
        match &mut self.socket {
            SlotUse::Connection(connection) => {
                Some((LinkId::new(index, self.generation), connection))
            }
            SlotUse::Free | SlotUse::Listener => None,
        }
    }
}

pub(super) enum SlotUse {
    Free,
    Listener,
    Connection(Box<Connection>),
}

pub(crate) struct Connection {
    pub link: Link,
    /// An incomplete packet; all that was read and not opened, if the link was paused.
    pub rest: Vec<u8>,
    /// Until when the loop opens nothing more of this link.
    pub paused: Option<Instant>,
    /// Whole packets may be in `rest`.
    pub unopened: bool,
    pub(super) phase: Phase,
    pub(super) accepted: bool,
    pub(super) writable: bool,
    pub(super) dirty: bool,
    pub(super) ready: bool,
    pub read_closed: bool,
    pub(super) liveness: Liveness,
    pub(super) bbr_restarts: Restarts,
    /// Whether a stream may have large segments in flight.
    pub(super) may_stall: bool,
}

impl Connection {
    pub fn is_up(&self) -> bool {
        matches!(self.phase, Phase::Up(_))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The operating system has not connected us yet.
    Connecting,
    Handshake,
    Up(Party),
    /// Refused. We write the reason and ignore what arrives, until the peer closes or the time is
    /// up.
    Lingering,
}

/// What a link of datagrams needs for its time-outs. A stream keeps only `received_at`.
#[derive(Clone, Copy)]
pub(crate) struct Liveness {
    pub received_at: Instant,
    pub sent_at: Instant,
    /// Since when the network reports that the peer is unreachable. Any verified packet clears it.
    pub unreachable_since: Option<Instant>,
    pub credit_wait_since: Option<Instant>,
    /// Since when there is an unverified refusal of a link that we dial.
    pub refused_since: Option<Instant>,
}

impl Liveness {
    pub fn new(now: Instant) -> Self {
        Self {
            received_at: now,
            sent_at: now,
            unreachable_since: None,
            credit_wait_since: None,
            refused_since: None,
        }
    }
}

impl Net {
    /// Gives all present and future links of clients room for a message of this length.
    pub fn allow_client_messages(&mut self, message_bytes: usize) {
        self.limits.client_message_bytes_max = message_bytes;
        let send_bytes = self.limits.packet.wire_bytes_max(message_bytes);
        for slot in &mut self.slots {
            if let SlotUse::Connection(connection) = &mut slot.socket {
                connection.link.widen_queue(send_bytes);
            }
        }
    }

    pub(crate) fn is_listener(&self, key: Key) -> bool {
        let slot = self.slots.get(key.0 as usize);
        slot.is_some_and(|slot| matches!(slot.socket, SlotUse::Listener))
    }

    pub(crate) fn connection(&self, link: LinkId) -> Option<&Connection> {
        let slot = self.slots.get(link.index() as usize)?;
        match &slot.socket {
            SlotUse::Connection(connection)
                if LinkId::new(link.index(), slot.generation) == link =>
            {
                Some(connection)
            }
            _ => None,
        }
    }

    pub(crate) fn connection_mut(&mut self, link: LinkId) -> Option<&mut Connection> {
        let slot = self.slots.get_mut(link.index() as usize)?;
        let (found, connection) = slot.connection(link.index())?;
        (found == link).then_some(connection)
    }

    pub(super) fn link_in_slot(&mut self, index: usize) -> Option<(LinkId, &mut Connection)> {
        let slot = &mut self.slots[index];
        slot.connection(u32::try_from(index).expect("slots are counted in 32 bits"))
    }

    pub(crate) fn link_at(&self, index: u32) -> Option<LinkId> {
        let slot = self.slots.get(index as usize)?;
        matches!(slot.socket, SlotUse::Connection(_)).then(|| LinkId::new(index, slot.generation))
    }

    pub(crate) fn is_up(&self, link: LinkId) -> bool {
        self.connection(link).is_some_and(Connection::is_up)
    }

    /// Puts a new connection into its slot and starts the time-out of its handshake.
    pub(super) fn enter(&mut self, key: Key, link: Link, phase: Phase, accepted: bool) -> LinkId {
        let slot = &mut self.slots[key.0 as usize];
        slot.socket = SlotUse::Connection(Box::new(Connection {
            link,
            rest: Vec::new(),
            paused: None,
            unopened: false,
            phase,
            accepted,
            writable: phase != Phase::Connecting,
            dirty: false,
            bbr_restarts: Restarts::new(self.now),
            may_stall: false,
            ready: false,
            read_closed: false,
            liveness: Liveness::new(self.now),
        }));
        let id = LinkId::new(key.0, slot.generation);
        self.half_open += 1;
        self.check_links_soon();
        let end = self.now + self.limits.handshake_max;
        if !accepted {
            self.attempts.push_back((end, id));
            return id;
        }
        self.handshakes.push_back((end, id));
        if self.handshakes.len() > 4 * self.limits.half_open_max {
            // Entries of finished handshakes stay until their time. Fast churn must not pile them
            // up.
            let mut handshakes = std::mem::take(&mut self.handshakes);
            handshakes.retain(|&(_, link)| {
                self.connection(link).is_some_and(|connection| {
                    matches!(connection.phase, Phase::Connecting | Phase::Handshake)
                })
            });
            self.handshakes = handshakes;
        }
        id
    }

    pub(super) fn release(&mut self, link: LinkId) {
        if self.connection(link).is_some() {
            self.driver.close(Key(link.index()));
            self.free_slot(link.index());
        }
    }

    pub(super) fn take_slot(&mut self) -> Key {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(ConnectionSlot {
                generation: 0,
                socket: SlotUse::Free,
            });
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 connections")
        });
        Key(index)
    }

    pub(super) fn free_slot(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        slot.socket = SlotUse::Free;
        slot.generation = slot.generation.wrapping_add(1);
        self.freed.push(index);
    }
}
