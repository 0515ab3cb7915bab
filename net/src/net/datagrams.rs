//! What links of datagrams need over time: retransmission, keep-alives and time-outs. Streams need
//! none of it.
//!
//! The loop checks all these links a few times a second, and more often while one of them waits for
//! something.

use std::io;
use std::time::{Duration, Instant};

use twostep_crypto::Party;

use super::Net;
use super::table::{Connection, Liveness, Phase};
use crate::driver::{Driver, Key};
use crate::fault::{Direction, Faults};
use crate::link::{Link, LinkId, UnverifiedRefusal};
use crate::packet::{PACKET_BYTES_MIN, split};
use crate::refusal::LinkDown;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The interval while a link waits. We retransmit unanswered Hellos at this interval.
const CHECK_EVERY_WAITING: Duration = Duration::from_millis(50);
/// We send a Credit on a link after this much silence on our side.
const SEND_CREDIT_AFTER: Duration = Duration::from_millis(500);
/// A link is down after this much silence of the peer, which is six lost Credits in a row.
const DOWN_AFTER: Duration = Duration::from_secs(3);
/// A link is down after this much silence if the network also reports that the peer is unreachable.
/// That report alone may be forged.
const UNREACHABLE_DOWN_AFTER: Duration = Duration::from_millis(700);
/// How long to wait for credit until the packets in flight count as lost.
const CREDIT_TIMEOUT: Duration = Duration::from_millis(100);

/// How long we keep trying to connect after a refusal that may be forged.
const BELIEVE_REFUSAL_AFTER: Duration = Duration::from_millis(200);

const REQUEST_MISSING_EVERY: Duration = Duration::from_millis(1);

enum LinkAction {
    Nothing,
    Flush,
    Down(io::Error),
    Believe(UnverifiedRefusal),
}

impl Net {
    pub(super) fn with_transport(&self, link: Link) -> Link {
        if self.datagrams {
            link.over_datagrams(self.driver.receive_bytes())
        } else {
            link
        }
    }

    /// Checks the links soon, because one of them waits for something.
    pub(super) fn check_links_soon(&mut self) {
        if self.datagrams {
            let at = self.now + CHECK_EVERY_WAITING;
            self.check_next = Some(self.check_next.map_or(at, |next| next.min(at)));
        }
    }

    pub(super) fn check_links(&mut self) {
        let now = self.now;
        let mut waiting = false;
        for index in 0..self.slots.len() {
            let Some((link, connection)) = self.link_in_slot(index) else {
                continue;
            };
            let (mut credit_timed_out, mut has_probed) = (false, false);
            let action = match connection.phase {
                Phase::Up(party) => {
                    credit_timed_out = connection.credit_timed_out(now);
                    has_probed = connection.probe_size(party, now);
                    connection.check_liveness(now)
                }
                Phase::Handshake => connection.retransmit_handshake(now),
                Phase::Connecting | Phase::Lingering => LinkAction::Nothing,
            };
            waiting |= has_probed
                || connection.liveness.credit_wait_since.is_some()
                || connection.liveness.unreachable_since.is_some()
                || matches!(connection.phase, Phase::Connecting | Phase::Handshake);
            self.counters.credit_timeouts += u64::from(credit_timed_out);
            match action {
                LinkAction::Nothing if !credit_timed_out && !has_probed => {}
                LinkAction::Nothing | LinkAction::Flush => self.mark_dirty(link),
                LinkAction::Down(error) => self.drop_connection(link, LinkDown::Io(error)),
                LinkAction::Believe(UnverifiedRefusal::ByUs(error)) => self.refuse(link, &error),
                LinkAction::Believe(UnverifiedRefusal::ByPeer(refused)) => {
                    self.refused_us(link, refused);
                }
            }
        }
        let every = if waiting {
            CHECK_EVERY_WAITING
        } else {
            CHECK_EVERY
        };
        self.check_next = Some(now + every);
    }

    pub(super) fn request_missing_by(&mut self, at: Option<Instant>) {
        self.request_missing_next = [self.request_missing_next, at].into_iter().flatten().min();
    }

    pub(super) fn request_missing_fragments(&mut self) {
        let now = self.now;
        self.request_missing_next = None;
        for index in 0..self.slots.len() {
            let Some((link, connection)) = self.link_in_slot(index) else {
                continue;
            };
            let asks = connection.link.request_missing(now);
            let at = connection.link.request_missing_at();
            self.request_missing_by(at.map(|at| at.max(now + REQUEST_MISSING_EVERY)));
            if asks {
                self.counters.missing_requests += 1;
                self.mark_dirty(link);
            }
        }
    }

    pub(super) fn on_verified_packet(&mut self, link: LinkId) {
        let now = self.now;
        if let Some(connection) = self.connection_mut(link) {
            connection.liveness.received_at = now;
            connection.liveness.unreachable_since = None;
        }
    }

    /// If a link of datagrams is up, the error concerns a datagram that we sent. Anybody can forge
    /// it, so it does not end the link at once.
    pub(crate) fn read_failed(&mut self, link: LinkId, error: io::Error) {
        let now = self.now;
        if self.datagrams
            && let Some(connection) = self.connection_mut(link)
            && matches!(connection.phase, Phase::Up(_))
        {
            connection.liveness.unreachable_since.get_or_insert(now);
            return self.check_links_soon();
        }
        self.drop_connection(link, LinkDown::Io(error));
    }

    /// Tells all peers that the links end. With datagrams the end of a process does not show
    /// otherwise.
    pub(crate) fn close_all(&mut self) {
        if self.datagrams {
            for index in 0..self.slots.len() {
                if let Some((link, connection)) = self.link_in_slot(index) {
                    connection.link.push_close();
                    self.flush_datagrams(link.index());
                }
            }
        }
    }

    pub(super) fn flush_datagrams(&mut self, index: u32) {
        let slot = self.slots.get_mut(index as usize);
        let Some((_, connection)) = slot.and_then(|slot| slot.connection(index)) else {
            return;
        };
        connection.dirty = false;
        if connection.phase == Phase::Connecting {
            return;
        }
        let mut wrote = 0;
        if !connection.link.control().is_empty() {
            // If there is no room these packets are lost. Later ones make up for them.
            wrote += self
                .driver
                .write(Key(index), connection.link.control())
                .unwrap_or(0);
            connection.link.control_sent();
        }
        let mut waits = false;
        if connection.writable && connection.phase != Phase::Lingering {
            let (bytes, more) = connection.link.outgoing_within_credit();
            let allowed = bytes.len();
            let count = match connection.phase {
                _ if allowed == 0 => 0,
                Phase::Up(party) if self.faults.is_active() => {
                    write_some(&mut *self.driver, &mut self.faults, index, party, bytes)
                }
                _ => self.driver.write(Key(index), bytes).unwrap_or(0),
            };
            connection.link.sent_within_credit(count);
            connection.writable = count == allowed;
            waits = more;
            wrote += count;
        }
        let sealed = connection.link.newly_sealed();
        if wrote > 0 {
            connection.liveness.sent_at = self.now;
        }
        let begins = waits && connection.liveness.credit_wait_since.is_none();
        connection.liveness.credit_wait_since = match connection.liveness.credit_wait_since {
            // Packets still leave, so credit arrives.
            Some(since) if waits && wrote == 0 => Some(since),
            _ if waits => Some(self.now),
            _ => None,
        };
        self.counters.packets_out += sealed;
        self.counters.macs += sealed;
        self.counters.bytes_out += wrote as u64;
        if begins {
            self.check_links_soon();
        }
    }
}

/// Writes the datagrams that no injected fault loses. Returns the bytes of both kinds.
fn write_some(
    driver: &mut dyn Driver,
    faults: &mut Faults,
    index: u32,
    party: Party,
    bytes: &[u8],
) -> usize {
    let (mut done, mut at) = (0, 0);
    loop {
        let packet = split(&bytes[at..], usize::MAX).ok().flatten();
        let lost = packet.is_some_and(|_| faults.loses_datagram(Direction::Out, party));
        if (lost || packet.is_none()) && at > done {
            done += driver.write(Key(index), &bytes[done..at]).unwrap_or(0);
            if done < at {
                return done;
            }
        }
        let Some(packet) = packet else {
            return done;
        };
        at += packet.len();
        if lost {
            done = at;
        }
    }
}

impl Connection {
    /// Sends a keep-alive if we were silent, or finds that the link is down.
    fn check_liveness(&mut self, now: Instant) -> LinkAction {
        let Liveness {
            received_at,
            sent_at,
            unreachable_since,
            ..
        } = self.liveness;
        let since = |at: Instant| now.saturating_duration_since(at);
        if since(received_at) >= DOWN_AFTER {
            let words = format!("nothing has arrived for {} s", DOWN_AFTER.as_secs());
            return LinkAction::Down(io::Error::new(io::ErrorKind::TimedOut, words));
        }
        if unreachable_since.is_some_and(|at| since(at) >= UNREACHABLE_DOWN_AFTER) {
            return LinkAction::Down(io::ErrorKind::ConnectionRefused.into());
        }
        if since(sent_at) >= SEND_CREDIT_AFTER {
            self.link.push_credit();
            return LinkAction::Flush;
        }
        LinkAction::Nothing
    }

    /// Queues probes of the path if they are due, and returns whether they are.
    fn probe_size(&mut self, party: Party, now: Instant) -> bool {
        // Clients are many, so a node does not log their paths.
        if self.link.take_narrow_report() && party.node().is_some() {
            tracing::warn!(
                "the path to {party} drops large packets, so its link now sends datagrams of at most {PACKET_BYTES_MIN} bytes; to avoid the pause before that, set mtu = {PACKET_BYTES_MIN} in all cluster files"
            );
        }
        self.link.probe_size(now)
    }

    /// Retransmits our Hello, or accepts a refusal that no proof has contradicted in time.
    fn retransmit_handshake(&mut self, now: Instant) -> LinkAction {
        if let Some(refusal) = self.link.unverified_refusal() {
            let since = *self.liveness.refused_since.get_or_insert(now);
            if now.saturating_duration_since(since) >= BELIEVE_REFUSAL_AFTER {
                return LinkAction::Believe(refusal.clone());
            }
        }
        if self.link.retransmit_hello() {
            LinkAction::Flush
        } else {
            LinkAction::Nothing
        }
    }

    /// Whether credit has not arrived in time. Then the packets in flight count as lost.
    fn credit_timed_out(&mut self, now: Instant) -> bool {
        let long = |at: Instant| now.saturating_duration_since(at) >= CREDIT_TIMEOUT;
        let credit_timed_out = self.liveness.credit_wait_since.is_some_and(long);
        if credit_timed_out {
            self.link.forget_under_way();
            self.liveness.credit_wait_since = None;
        }
        credit_timed_out
    }
}
