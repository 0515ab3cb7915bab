//! A link of datagrams that is up. `link/datagram_handshake.rs` brings it up.
//!
//! * A datagram that does not verify changes nothing. So a forged or replayed Hello takes no link
//!   down; only a newer proved link replaces an older one.
//! * The receiver requests missing fragments of large messages, and the sender retransmits them
//!   (`retransmission`).
//! * A link sends smaller datagrams while its path drops large ones (`link/size_probe.rs`).
//! * A Close ends the link. A link is also down after a long silence, so a quiet side sends Credits
//!   (`net/datagrams.rs` has the times).

use std::time::Instant;

use super::datagram_handshake::DatagramHandshake;
use super::handshake::push_plain_refusal;
use super::size_probe::{LARGE_ARRIVED, PROBE, SMALL_ARRIVED, SizeProbe};
use super::{Link, State, Step};
use crate::flow::Flow;
use crate::fragments::Fragments;
use crate::hello::{Local, echo_of};
use crate::packet::{
    CONTROL_COUNTERS, FRAGMENT_BYTES_MIN, Header, PACKET_BYTES_MIN, PacketKind, frames, split,
    wire_u32,
};
use crate::refusal::{LinkError, read_refusal};
use crate::retransmission::{self, MissingRange, RETRANSMIT_BYTES_MAX, SentMessages};

pub(super) struct Datagrams {
    flow: Flow,
    pub(super) fragments: Fragments,
    /// Sealed packets that are sent before the data and need no credit.
    control: Vec<u8>,
    pub(super) handshake: DatagramHandshake,
    /// Messages that the peer may request again.
    sent: SentMessages,
    /// The ranges of the next request. Kept to avoid allocation.
    missing: Vec<MissingRange>,
    size_probe: SizeProbe,
}

impl Datagrams {
    /// Keeps a message that was sent in fragments, for retransmission.
    pub fn keep(&mut self, id: u64, parts: &[&[u8]]) {
        self.sent.insert(id, parts);
    }
}

impl Link {
    /// Makes this a link of datagrams, before it sends anything. `receive_bytes` is the size of our
    /// receive buffer.
    pub fn over_datagrams(mut self, receive_bytes: usize) -> Self {
        let handshake = match &mut self.state {
            State::Dialled { hello, .. } => DatagramHandshake::of_dialler(hello, self.limits),
            _ => DatagramHandshake::default(),
        };
        self.outbox.bytes.clear();
        self.datagrams = Some(Box::new(Datagrams {
            flow: Flow::new(receive_bytes),
            fragments: Fragments::default(),
            control: Vec::new(),
            handshake,
            sent: SentMessages::default(),
            missing: Vec::new(),
            size_probe: SizeProbe::default(),
        }));
        self.retransmit_hello();
        self
    }

    /// Queues a Credit. It also serves as a keep-alive.
    pub fn push_credit(&mut self) {
        if let Some(datagrams) = &mut self.datagrams {
            let body = datagrams.flow.credit_body();
            self.push_control(PacketKind::Credit, &body);
        }
    }

    pub fn push_close(&mut self) {
        self.push_control(PacketKind::Close, &[]);
    }

    /// Queues a packet that is sent before the data, if the link is up.
    fn push_control(&mut self, kind: PacketKind, body: &[u8]) {
        if let (State::Up(session), Some(datagrams)) = (&mut self.state, &mut self.datagrams) {
            let out = &mut datagrams.control;
            session.sealer.push_control(out, kind, body);
        }
    }

    /// When to call [`request_missing`](Self::request_missing); none if nothing is missing.
    pub fn request_missing_at(&self) -> Option<Instant> {
        self.datagrams.as_ref()?.fragments.request_missing_at()
    }

    /// Queues a request for fragments that have been missing for long enough. Returns whether there
    /// are any.
    pub fn request_missing(&mut self, now: Instant) -> bool {
        let Some(datagrams) = &mut self.datagrams else {
            return false;
        };
        let missing = &mut datagrams.missing;
        missing.clear();
        datagrams.fragments.missing_ranges(now, missing);
        if missing.is_empty() {
            return false;
        }
        let body = retransmission::write(missing);
        self.push_control(PacketKind::RequestMissing, &body);
        true
    }

    /// Queues a large and a small probe if they are due. Returns whether they are.
    pub fn probe_size(&mut self, now: Instant) -> bool {
        let (State::Up(session), Some(datagrams)) = (&mut self.state, &mut self.datagrams) else {
            return false;
        };
        let length = self.limits.packet_bytes_max;
        let is_due = length > PACKET_BYTES_MIN && datagrams.size_probe.take_due(now);
        if is_due {
            let (sealer, out) = (&mut session.sealer, &mut datagrams.control);
            sealer.push_padded(out, PacketKind::Proof, &[PROBE], length);
            sealer.push_control(out, PacketKind::Proof, &[PROBE]);
        }
        is_due
    }

    /// Whether the path has turned out to drop large datagrams. True at most once.
    pub fn take_narrow_report(&mut self) -> bool {
        let datagrams = self.datagrams.as_mut();
        datagrams.is_some_and(|datagrams| datagrams.size_probe.take_report())
    }

    pub fn control(&self) -> &[u8] {
        self.datagrams
            .as_ref()
            .map_or(&[], |datagrams| &datagrams.control)
    }

    /// The caller has written the [`control`](Self::control) packets.
    pub fn control_sent(&mut self) {
        if let Some(datagrams) = &mut self.datagrams {
            datagrams.control.clear();
        }
    }

    /// Seals the open packet. Returns the packets that may leave now, and whether more wait for
    /// credit.
    pub fn outgoing_within_credit(&mut self) -> (&[u8], bool) {
        if let State::Proving { session, .. } | State::Up(session) = &mut self.state {
            session.sealer.seal(&mut self.outbox.bytes);
        }
        let bytes = self.outbox.unsent();
        let allowed = self
            .datagrams
            .as_ref()
            .map_or(bytes.len(), |datagrams| datagrams.flow.allowed(bytes));
        (&bytes[..allowed], allowed < bytes.len())
    }

    /// The first `count` bytes of [`outgoing_within_credit`](Self::outgoing_within_credit) are
    /// written.
    pub fn sent_within_credit(&mut self, count: usize) {
        if let Some(datagrams) = &mut self.datagrams {
            datagrams.flow.sent(&self.outbox.unsent()[..count]);
            datagrams.size_probe.on_sent(count);
        }
        self.outbox.sent(count);
    }

    /// Counts the packets in flight as lost, because no Credit arrives.
    pub fn forget_under_way(&mut self) {
        if let Some(datagrams) = &mut self.datagrams {
            datagrams.flow.forget();
        }
    }

    /// Reads the first datagram of `bytes`. Only a sealed datagram or a first Hello can cause an
    /// error.
    pub(super) fn receive_datagram<'a>(
        &mut self,
        local: &Local,
        bytes: &'a mut [u8],
    ) -> Result<Step<'a>, LinkError> {
        let packet = match split(bytes, usize::MAX) {
            // The datagrams behind it may be good ones.
            Ok(Some(packet)) if packet.len() > self.limits.packet_bytes_max => {
                return Ok(Step::Stray(packet.len()));
            }
            Ok(Some(packet)) => packet,
            Ok(None) if bytes.is_empty() => return Ok(Step::Incomplete),
            Ok(None) | Err(_) => return Ok(Step::Stray(bytes.len())),
        };
        let (length, header) = (packet.len(), Header::read(packet));
        let packet = &mut bytes[..length];
        let Some(datagrams) = &mut self.datagrams else {
            unreachable!("asked for a link of datagrams only")
        };
        let State::Up(session) = &mut self.state else {
            return self.on_handshake_datagram(local, packet, header);
        };
        let Ok(body) = session.opener.unseal(packet) else {
            return Ok(Step::Stray(length));
        };
        match PacketKind::from_code(header.kind) {
            Some(PacketKind::Data | PacketKind::Gapped) => {
                let frames = frames(body)?;
                let again = header.counter >= CONTROL_COUNTERS;
                // A retransmission does not show that later data has left.
                let newest = if again { 0 } else { header.counter };
                datagrams.fragments.next_packet(newest);
                if !again && datagrams.flow.received(header.counter, length) {
                    self.push_credit();
                }
                Ok(Step::Data(length, frames))
            }
            Some(PacketKind::Credit) => {
                if !datagrams.flow.credit(body) {
                    return Err(LinkError::malformed("a credit of another length"));
                }
                Ok(Step::Done(length))
            }
            Some(PacketKind::RequestMissing) => {
                let Some(missing) = retransmission::read(body) else {
                    return Err(LinkError::malformed(
                        "a request for fragments of another length",
                    ));
                };
                for range in missing {
                    // If there is no room now, the peer requests the rest again.
                    let room = RETRANSMIT_BYTES_MAX.saturating_sub(datagrams.control.len());
                    if room < FRAGMENT_BYTES_MIN {
                        break;
                    }
                    let most = wire_u32(room).saturating_add(range.from);
                    let range = MissingRange {
                        to: range.to.min(most),
                        ..range
                    };
                    if let Some((message, part)) = datagrams.sent.answer(range) {
                        let out = &mut datagrams.control;
                        session
                            .sealer
                            .push_retransmission(out, range.id, message, part);
                    }
                }
                Ok(Step::Done(length))
            }
            Some(PacketKind::Proof) => {
                self.on_probe_packet(body);
                Ok(Step::Done(length))
            }
            Some(PacketKind::Refuse) => {
                self.end();
                Ok(Step::RefusedUs(read_refusal(body, true)))
            }
            Some(PacketKind::Close) => {
                self.end();
                Ok(Step::Closed)
            }
            Some(
                PacketKind::Hello
                | PacketKind::EncryptingHello
                | PacketKind::Cookie
                | PacketKind::AskPage
                | PacketKind::Page,
            )
            | None => Err(LinkError::unexpected("data", header.kind)),
        }
    }

    /// Handles the body of a Proof on a link that is up.
    fn on_probe_packet(&mut self, body: &[u8]) {
        let (State::Up(session), Some(datagrams)) = (&mut self.state, &mut self.datagrams) else {
            return;
        };
        match body {
            [PROBE] => self.push_control(PacketKind::Proof, &[SMALL_ARRIVED]),
            [PROBE, ..] => self.push_control(PacketKind::Proof, &[LARGE_ARRIVED]),
            [answer @ (SMALL_ARRIVED | LARGE_ARRIVED)] => {
                datagrams.size_probe.on_answer(*answer == LARGE_ARRIVED);
                let bytes = if datagrams.size_probe.is_narrow() {
                    PACKET_BYTES_MIN
                } else {
                    self.limits.packet_bytes_max
                };
                session.sealer.limit_packets(&mut self.outbox.bytes, bytes);
            }
            // The dialler's proof arrived after later packets.
            _ => {}
        }
    }

    pub(super) fn refuse_by_datagram(&mut self, body: &[u8]) {
        if matches!(self.state, State::Up(_)) {
            return self.push_control(PacketKind::Refuse, body);
        }
        // The peer may lack the key, perhaps for the very reason that we report. But we know its
        // Hello.
        if !matches!(self.state, State::Ended { .. })
            && let Some(datagrams) = &mut self.datagrams
            && let Some(theirs) = &datagrams.handshake.theirs
        {
            push_plain_refusal(&mut datagrams.control, echo_of(theirs), body);
        }
    }
}

#[cfg(test)]
#[path = "datagrams_tests.rs"]
mod tests;
