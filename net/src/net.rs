//! The links of one loop: connections, peers to dial, and messages to write.
//!
//! A service receives [`Net`] in its callbacks, to send, dial and close. The
//! [reactor](crate::reactor) reads and schedules the turns. All I/O goes through the [`Driver`].

mod attempts;
mod datagrams;
mod lifecycle;
pub(crate) mod origin;
mod peers;
mod stalls;
mod table;
mod transfer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use twostep_crypto::{ClientId, Identity, MacKey, Party, SplitMix};

use crate::address::Lookups;
use crate::choice::OpenedDriver;
use crate::config::{Limits, ReactorConfig, Transport};
use crate::counters::Counters;
use crate::driver::{Driver, Key};
use crate::fault::{DelayedMessage, Direction, Faults};
use crate::hello::Local;
use crate::link::{Link, LinkId, PeerIdentity, SendOutcome};
use crate::packet::DATAGRAM_BYTES_MAX;
use crate::pool::{Body, LazyPool, Pool};
use crate::refusal::{LinkDown, LinkError, RemoteEnd};

pub use peers::PeerState;

use peers::Peer;
use table::{ConnectionSlot, Phase, SlotUse};

pub struct Net {
    pub(crate) local: Local,
    pub(crate) driver: Box<dyn Driver>,
    driver_why: String,
    limits: Limits,
    datagrams: bool,
    slots: Vec<ConnectionSlot>,
    free: Vec<u32>,
    /// Slots freed in this turn. Events of the turn may still name them, so they are reused from
    /// the next turn on.
    freed: Vec<u32>,
    half_open: usize,
    client_links: usize,
    peers: BTreeMap<Party, Peer>,
    clients: BTreeMap<ClientId, usize>,
    /// Accepted connections by the deadline of their handshake. Some may be up or gone already.
    handshakes: VecDeque<(Instant, LinkId)>,
    /// The same for our own attempts. They stand apart, so that strangers cannot push them out.
    attempts: VecDeque<(Instant, LinkId)>,
    /// Refused connections, by the time when we close them.
    lingering: VecDeque<(Instant, LinkId)>,
    accept_again: Option<Instant>,
    /// The links that are not read until a time.
    paused: BTreeSet<(Instant, LinkId)>,
    /// When a stream to each of these peers has last stalled.
    stalled_at: BTreeMap<Party, Instant>,
    /// When to check links of datagrams, or the streams that may stall.
    check_next: Option<Instant>,
    request_missing_next: Option<Instant>,
    dial_next: Option<Instant>,
    lookups: Lookups,
    /// Links with something to write.
    dirty: Vec<u32>,
    pub(crate) ready: Vec<u32>,
    pub(crate) downs: VecDeque<(LinkId, RemoteEnd, LinkDown)>,
    faults: Faults,
    /// Large messages get their buffers here.
    pool: LazyPool,
    pub(crate) counters: Counters,
    random: SplitMix,
    nonce_key: MacKey,
    nonces: u64,
    now: Instant,
}

impl Net {
    pub(crate) fn new(
        local: Local,
        opened: OpenedDriver,
        config: &ReactorConfig,
        random_seed: u64,
        nonce_key: MacKey,
    ) -> Self {
        let limits = config.limits;
        limits.check();
        let datagrams = config.transport == Transport::Udp;
        assert!(
            !datagrams || limits.packet.packet_bytes_max <= DATAGRAM_BYTES_MAX,
            "packet_bytes_max of {} exceeds the {DATAGRAM_BYTES_MAX} bytes of a datagram",
            limits.packet.packet_bytes_max
        );
        Self {
            local,
            lookups: Lookups::new(opened.driver.wake_up()),
            driver: opened.driver,
            driver_why: opened.why,
            limits,
            datagrams,
            slots: Vec::new(),
            free: Vec::new(),
            freed: Vec::new(),
            half_open: 0,
            client_links: 0,
            peers: BTreeMap::new(),
            clients: BTreeMap::new(),
            handshakes: VecDeque::new(),
            attempts: VecDeque::new(),
            lingering: VecDeque::new(),
            accept_again: None,
            paused: BTreeSet::new(),
            stalled_at: BTreeMap::new(),
            check_next: None,
            request_missing_next: None,
            dial_next: None,
            dirty: Vec::new(),
            ready: Vec::new(),
            downs: VecDeque::new(),
            faults: Faults::new(config.fault_seed),
            pool: LazyPool::default(),
            counters: Counters::default(),
            random: SplitMix(random_seed),
            nonce_key,
            nonces: 0,
            now: Instant::now(),
        }
    }

    pub fn now(&self) -> Instant {
        self.now
    }

    pub fn me(&self) -> Party {
        self.local.me
    }

    /// New links prove these keys. Those that are up stay.
    pub fn set_identity(&mut self, identity: Arc<Identity>) {
        self.local.identity = identity;
    }

    /// Receives large messages into buffers of this pool from now on.
    pub fn use_pool(&mut self, pool: Pool) {
        self.pool = LazyPool(pool.into());
    }

    /// Random, drawn when the process started. It lets peers tell a restart from a reconnect.
    pub fn boot(&self) -> [u8; 16] {
        self.local.boot
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Queues a message on `link`, to be written at the end of the turn. Never blocks.
    pub fn send(&mut self, link: LinkId, message: &[u8]) -> SendOutcome {
        self.send_parts(link, &[message])
    }

    pub fn send_parts(&mut self, link: LinkId, parts: &[&[u8]]) -> SendOutcome {
        self.send_gapped(link, parts, &[])
    }

    /// As [`send_parts`](Self::send_parts), but the packet's tag does not cover the `gaps`, which
    /// ascend within the joined parts. Use it only for bytes that the receiver checks against a
    /// digest or tag in the rest of the message. A gap pays off from
    /// [`GAP_BYTES_MIN`](crate::packet::GAP_BYTES_MIN) on.
    pub fn send_gapped(
        &mut self,
        link: LinkId,
        parts: &[&[u8]],
        gaps: &[Range<usize>],
    ) -> SendOutcome {
        if self.faults.is_active()
            && let Some(outcome) = self.send_through_faults(link, parts)
        {
            return outcome;
        }
        self.send_now(link, parts, gaps)
    }

    /// As [`send_gapped`](Self::send_gapped), for the message of `head` and `body`. A TCP link that
    /// is not encrypted writes a large body from its own buffer.
    pub fn send_shared(
        &mut self,
        link: LinkId,
        head: &[u8],
        body: &Body,
        gaps: &[Range<usize>],
    ) -> SendOutcome {
        if self.faults.is_active() {
            return self.send_gapped(link, &[head, body], gaps);
        }
        self.queue(link, |link| link.send_shared(head, body, gaps))
    }

    /// Writes what the socket takes at once, then ends the link. If we dialled the peer, we dial it
    /// again.
    pub fn close(&mut self, link: LinkId) {
        if let Some(connection) = self.connection_mut(link) {
            connection.link.push_close();
            self.flush_link(link.index());
            self.drop_connection(link, LinkDown::ClosedHere);
        }
    }

    /// Reads nothing more of a link for this long, so that its peer slows down. What is left of a
    /// packet that was opened already is lost. A pause never shortens an earlier one.
    pub fn pause(&mut self, link: LinkId, time: Duration) {
        let until = self.now + time;
        if let Some(connection) = self.connection_mut(link)
            && connection.paused.is_none_or(|before| before < until)
        {
            if let Some(before) = connection.paused.replace(until) {
                self.paused.remove(&(before, link));
            }
            self.paused.insert((until, link));
            self.driver.pause_reads(Key(link.index()), true);
        }
    }

    pub fn peer(&self, link: LinkId) -> Option<&PeerIdentity> {
        self.connection(link)?.link.peer()
    }

    pub fn queued_bytes(&self, link: LinkId) -> usize {
        self.connection(link)
            .map_or(0, |connection| connection.link.queued_bytes())
    }

    pub fn counters(&self) -> Counters {
        let mut counters = self.counters;
        counters.syscalls = self.driver.syscalls();
        counters
    }

    pub fn faults(&mut self) -> &mut Faults {
        &mut self.faults
    }

    pub fn driver_name(&self) -> &'static str {
        self.driver.name()
    }

    pub fn driver_why(&self) -> &str {
        &self.driver_why
    }

    pub(crate) fn begin_turn(&mut self, now: Instant) {
        self.now = now;
        self.counters.turns += 1;
        self.free.append(&mut self.freed);
    }

    pub(crate) fn listen(
        &mut self,
        listen: impl FnOnce(&mut dyn Driver, Key) -> io::Result<SocketAddr>,
    ) -> io::Result<SocketAddr> {
        let key = self.take_slot();
        match listen(&mut *self.driver, key) {
            Ok(addr) => {
                self.slots[key.0 as usize].socket = SlotUse::Listener;
                Ok(addr)
            }
            Err(error) => {
                self.free_slot(key.0);
                Err(error)
            }
        }
    }

    /// The next time at which `timers` has work.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let handshake = self.handshakes.front().map(|(end, _)| *end);
        let attempt = self.attempts.front().map(|(end, _)| *end);
        let linger = self.lingering.front().map(|(end, _)| *end);
        [
            handshake,
            attempt,
            linger,
            self.accept_again,
            self.paused.first().map(|(end, _)| *end),
            self.check_next,
            self.request_missing_next,
            self.dial_next,
            self.faults.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(crate) fn mark_readable(&mut self, link: LinkId, read_closed: bool) {
        if let Some(connection) = self
            .connection_mut(link)
            .filter(|connection| connection.phase != Phase::Connecting)
        {
            connection.read_closed |= read_closed;
            if !connection.ready {
                connection.ready = true;
                self.ready.push(link.index());
            }
        }
    }

    pub(crate) fn unmark_readable(&mut self, link: LinkId) {
        if let Some(connection) = self.connection_mut(link) {
            connection.ready = false;
        }
    }

    /// Runs everything that is due: time-outs, dials, requests for missing fragments, delayed
    /// messages. Returns a delayed message to deliver; call it until it returns none.
    pub(crate) fn timers(&mut self) -> Option<DelayedMessage> {
        let now = self.now;
        while let Some((_, link)) =
            pop_due(&mut self.attempts, now).or_else(|| pop_due(&mut self.handshakes, now))
        {
            match self.connection(link).map(|connection| connection.phase) {
                Some(Phase::Connecting) => {
                    let error = io::Error::new(
                        io::ErrorKind::TimedOut,
                        format!(
                            "no answer within {} s",
                            self.limits.handshake_max.as_secs_f32()
                        ),
                    );
                    self.drop_connection(link, LinkDown::Io(error));
                }
                Some(Phase::Handshake) => self.refuse(
                    link,
                    &LinkError::handshake_timeout(self.limits.handshake_max.as_secs_f32()),
                ),
                Some(Phase::Up(_) | Phase::Lingering) | None => {}
            }
        }
        while let Some((_, link)) = pop_due(&mut self.lingering, now) {
            self.release(link);
        }
        while let Some((end, link)) = self.paused.first().copied()
            && end <= now
        {
            self.paused.pop_first();
            if let Some(connection) = self.connection_mut(link) {
                connection.paused = None;
                let read_closed = connection.read_closed;
                self.driver.pause_reads(Key(link.index()), false);
                self.mark_readable(link, read_closed);
            }
        }
        if self.accept_again.is_some_and(|at| at <= now) {
            self.accept_again = None;
            for index in 0..self.slots.len() {
                let key = Key(u32::try_from(index).expect("slots are counted in 32 bits"));
                if self.is_listener(key) {
                    self.accept_all(key);
                }
            }
        }
        self.dial_found();
        if self.dial_next.is_some_and(|at| at <= now) {
            self.dial_due();
        }
        if self.check_next.is_some_and(|at| at <= now) {
            if self.datagrams {
                self.check_links();
            } else {
                self.reset_stalled_streams();
            }
        }
        if self.request_missing_next.is_some_and(|at| at <= now) {
            self.request_missing_fragments();
        }
        while let Some(held) = self.faults.due(now) {
            match held.direction {
                Direction::In => return Some(held),
                Direction::Out => {
                    let _ = self.send_now(held.link, &[&held.bytes], &[]);
                }
            }
        }
        None
    }

    pub(crate) fn flush(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for index in dirty.drain(..) {
            self.flush_link(index);
        }
        // A link that fails can mark others dirty meanwhile.
        std::mem::swap(&mut self.dirty, &mut dirty);
        self.dirty.append(&mut dirty);
    }

    /// How often to deliver a message now. Injected faults can lose, duplicate or delay it.
    pub(crate) fn deliveries_now(&mut self, link: LinkId, party: Party, bytes: &[u8]) -> u8 {
        if !self.faults.is_active() {
            return 1;
        }
        let fault = self.faults.next_fault(Direction::In, party);
        if fault.delay.is_zero() {
            return fault.copies;
        }
        for _ in 0..fault.copies {
            self.faults.delay_message(
                self.now + fault.delay,
                DelayedMessage {
                    direction: Direction::In,
                    link,
                    party,
                    bytes: bytes.to_vec(),
                },
            );
        }
        0
    }

    fn send_now(&mut self, link: LinkId, parts: &[&[u8]], gaps: &[Range<usize>]) -> SendOutcome {
        self.queue(link, |link| link.send(parts, gaps))
    }

    fn queue(&mut self, link: LinkId, send: impl FnOnce(&mut Link) -> SendOutcome) -> SendOutcome {
        let Some(connection) = self.connection_mut(link) else {
            return SendOutcome::NoLink;
        };
        let outcome = send(&mut connection.link);
        match outcome {
            SendOutcome::Queued => {
                self.counters.messages_out += 1;
                self.mark_dirty(link);
            }
            SendOutcome::Dropped => {
                if let Some(party) = connection.link.claimed()
                    && let Some(peer) = self.peers.get_mut(&party)
                {
                    peer.state.messages_dropped += 1;
                }
                self.counters.dropped_full += 1;
            }
            SendOutcome::TooLarge => self.counters.dropped_too_large += 1,
            SendOutcome::NoLink => {}
        }
        outcome
    }

    /// Applies injected faults to a message. Returns none if the message takes the usual way.
    fn send_through_faults(&mut self, link: LinkId, parts: &[&[u8]]) -> Option<SendOutcome> {
        let Phase::Up(party) = self.connection(link)?.phase else {
            return None;
        };
        if parts.iter().map(|part| part.len()).sum::<usize>() > self.limits.packet.message_bytes_max
        {
            return None;
        }
        let fault = self.faults.next_fault(Direction::Out, party);
        for copy in 0..fault.copies {
            if fault.delay.is_zero() {
                let outcome = self.send_now(link, parts, &[]);
                if copy + 1 == fault.copies {
                    return Some(outcome);
                }
            } else {
                self.faults.delay_message(
                    self.now + fault.delay,
                    DelayedMessage {
                        direction: Direction::Out,
                        link,
                        party,
                        bytes: parts.concat(),
                    },
                );
            }
        }
        Some(SendOutcome::Queued)
    }

    fn mark_dirty(&mut self, link: LinkId) {
        if let Some(connection) = self.connection_mut(link)
            && !connection.dirty
        {
            connection.dirty = true;
            self.dirty.push(link.index());
        }
    }
}

fn pop_due(queue: &mut VecDeque<(Instant, LinkId)>, now: Instant) -> Option<(Instant, LinkId)> {
    queue.pop_front_if(|(end, _)| *end <= now)
}
