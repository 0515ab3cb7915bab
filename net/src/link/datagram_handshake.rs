//! The handshake by datagrams, which the network may lose, duplicate or forge.
//!
//! ```text
//! dialler                                               acceptor
//!   Hello (mtu, no cookie), retransmitted ───────────►  stores nothing
//!   ◄─────────────────────────────── Cookie (echo)
//!   Hello (mtu, cookie) ─────────────────────────────►  opens a link, derives the link key
//!   ◄──────────────────────── Hello (echo), proof
//!   Proof, Credit, data ─────────────────────────────►  up when one of these verifies
//! ```
//!
//! * Only a Hello with a valid cookie becomes a link. The driver checks that (`cookie`).
//! * The counter field of the dialler's Hello holds its maximum datagram size, and both sides must
//!   agree. In answers without a key the field holds half of the question's nonce. It shows that
//!   the sender has seen the question, so nobody can answer by guessing addresses.
//! * An attacker on the path can forge an answer. So the dialler trusts only an answer with a valid
//!   proof, which brings the link up at once. A newer cookie replaces an older one. A refusal
//!   counts only if no proved answer arrives for a while, and the dialler retransmits its Hello
//!   meanwhile.
//! * An answer costs a key agreement, so the dialler reads only a few between two transmissions of
//!   its Hello.
//! * An answer to a question with a cookie is at most three times as long: 214 bytes, and less than
//!   434 for a refusal.

use twostep_crypto::WIRE_VERSION;

use super::handshake::{read_answer, read_hello, session};
use super::{Link, State, Step};
use crate::cookie::COOKIE_BYTES;
use crate::hello::{
    DATAGRAM_HELLO_BYTES, HELLO_BYTES, Hello, Local, MAGIC, echo_of, split_datagram,
};
use crate::packet::{HEADER_BYTES, Header, PacketKind, PacketLimits, wire_u32};
use crate::refusal::{LinkError, Refused, read_refusal};

/// Most answers and cookies to read between two transmissions of the Hello.
const ANSWERS_READ_MAX: u32 = 8;

/// A refusal of a link that we dialled. It may be forged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UnverifiedRefusal {
    /// We would refuse the peer that answered.
    ByUs(LinkError),
    ByPeer(Refused),
}

/// What both sides have sent so far.
#[derive(Default)]
pub(super) struct DatagramHandshake {
    /// Our question or our answer.
    ours: Option<Box<[u8; DATAGRAM_HELLO_BYTES]>>,
    /// The newest Hello of the peer, without its cookie or proof.
    pub theirs: Option<Box<[u8; HELLO_BYTES]>>,
    refusal: Option<UnverifiedRefusal>,
    answers_read: u32,
}

impl DatagramHandshake {
    /// Prepares the dialler's question, and changes its Hello to that of a datagram.
    pub fn of_dialler(hello: &mut [u8; HELLO_BYTES], limits: PacketLimits) -> Self {
        hello[..4].copy_from_slice(&wire_u32(DATAGRAM_HELLO_BYTES).to_le_bytes());
        hello[8..16].copy_from_slice(&mtu_of(limits).to_le_bytes());
        Self {
            ours: Some(join(hello, [0; COOKIE_BYTES])),
            ..Self::default()
        }
    }

    /// Whether the sender has seen our Hello.
    fn is_answer(&self, header: Header) -> bool {
        let ours = self.ours.as_ref().and_then(|ours| ours.first_chunk());
        ours.is_some_and(|ours| echo_of(ours) == header.counter)
    }

    fn may_read_answer(&mut self) -> bool {
        self.answers_read += 1;
        self.answers_read <= ANSWERS_READ_MAX
    }
}

impl Link {
    /// Retransmits our Hello if we dialled and the link is not up.
    pub fn retransmit_hello(&mut self) -> bool {
        let (State::Dialled { .. }, Some(datagrams)) = (&self.state, &mut self.datagrams) else {
            return false;
        };
        datagrams.handshake.answers_read = 0;
        match &datagrams.handshake.ours {
            Some(ours) if self.outbox.pending() == 0 => {
                self.outbox.bytes.extend_from_slice(&ours[..]);
                true
            }
            _ => false,
        }
    }

    pub fn unverified_refusal(&self) -> Option<&UnverifiedRefusal> {
        self.datagrams.as_ref()?.handshake.refusal.as_ref()
    }

    /// Reads a datagram while the link is not up.
    pub(super) fn on_handshake_datagram<'a>(
        &mut self,
        local: &Local,
        packet: &'a [u8],
        header: Header,
    ) -> Result<Step<'a>, LinkError> {
        if self.show_page(local, packet) {
            return Ok(Step::Handshake(packet.len()));
        }
        let stray = Ok(Step::Stray(packet.len()));
        let Some(datagrams) = &mut self.datagrams else {
            unreachable!("asked for a link of datagrams only")
        };
        let unkeyed = header.tag == MAGIC;
        let answers = unkeyed && datagrams.handshake.is_answer(header);
        let refuses = header.kind == PacketKind::Refuse as u16;
        match &self.state {
            State::Dialled { .. } if answers => {
                if !datagrams.handshake.may_read_answer() {
                    return stray;
                }
                if refuses {
                    let refused = read_refusal(&packet[HEADER_BYTES..], false);
                    return Ok(self.note_refusal(packet, UnverifiedRefusal::ByPeer(refused)));
                }
                if header.kind == PacketKind::Cookie as u16 {
                    return Ok(self.on_cookie(packet, header));
                }
                Ok(self.on_answer(local, packet, header))
            }
            State::Accepted { .. } | State::Proving { .. } if refuses && answers => {
                self.end();
                let refused = read_refusal(&packet[HEADER_BYTES..], false);
                Ok(Step::RefusedUs(refused))
            }
            State::Reading if header.kind == PacketKind::Close as u16 => Ok(Step::Closed),
            _ if unkeyed && refuses => stray,
            State::Accepted { .. } if unkeyed => self.on_hello(local, packet, header),
            State::Proving { .. } if unkeyed => {
                if self.retransmit_answer(packet) {
                    Ok(Step::Done(packet.len()))
                } else {
                    stray
                }
            }
            State::Proving { .. } => Ok(self.on_proof(packet)),
            _ => stray,
        }
    }

    fn note_refusal<'a>(&mut self, packet: &[u8], refusal: UnverifiedRefusal) -> Step<'a> {
        if let Some(datagrams) = &mut self.datagrams {
            datagrams.handshake.refusal.get_or_insert(refusal);
        }
        Step::Handshake(packet.len())
    }

    /// The dialler retransmits its Hello with this cookie. An earlier cookie may be forged or
    /// expired.
    fn on_cookie<'a>(&mut self, packet: &[u8], header: Header) -> Step<'a> {
        if header.version != WIRE_VERSION {
            let error = LinkError::version(header.version);
            return self.note_refusal(packet, UnverifiedRefusal::ByUs(error));
        }
        let Some(ours) = self
            .datagrams
            .as_mut()
            .and_then(|datagrams| datagrams.handshake.ours.as_mut())
            .filter(|_| packet.len() == HEADER_BYTES + COOKIE_BYTES)
        else {
            return Step::Stray(packet.len());
        };
        let (cookie, place) = (&packet[HEADER_BYTES..], &mut ours[HELLO_BYTES..]);
        if place != cookie {
            place.copy_from_slice(cookie);
            if self.outbox.pending() == 0 {
                self.outbox.bytes.extend_from_slice(&ours[..]);
            }
        }
        Step::Handshake(packet.len())
    }

    /// The dialler receives the acceptor's Hello.
    fn on_answer<'a>(&mut self, local: &Local, packet: &[u8], header: Header) -> Step<'a> {
        let (
            State::Dialled {
                expects,
                hello,
                ephemeral,
            },
            Some(datagrams),
        ) = (&self.state, &mut self.datagrams)
        else {
            unreachable!("asked for a link of datagrams that was dialled")
        };
        let split = split_datagram(packet);
        let theirs = split.map_or(&[][..], |(theirs, _)| theirs);
        let session = read_answer(theirs, header, *expects).and_then(|read| {
            let hellos = (&hello[..], theirs);
            session(local, &read, hellos, ephemeral.as_ref(), self.limits, true)
        });
        match (session, split) {
            (Ok(session), Some((theirs, proof))) if session.opener.is_proof_of(theirs, proof) => {
                self.state = State::Proving {
                    dialled: true,
                    session,
                };
                self.prove_and_go_up();
                Step::Up(packet.len())
            }
            // The sender does not have the key of the party that it claims to be.
            (Ok(_), _) => Step::Stray(packet.len()),
            (Err(error), _) => {
                // With this Hello a refusal of ours can show that we have seen it.
                datagrams.handshake.theirs = split.map(|(theirs, _)| Box::new(*theirs));
                self.note_refusal(packet, UnverifiedRefusal::ByUs(error))
            }
        }
    }

    /// The acceptor receives the dialler's Hello.
    fn on_hello<'a>(
        &mut self,
        local: &Local,
        packet: &[u8],
        header: Header,
    ) -> Result<Step<'a>, LinkError> {
        let (State::Accepted { nonce, claimed }, Some(datagrams)) =
            (&mut self.state, &mut self.datagrams)
        else {
            unreachable!("asked for a link of datagrams that was accepted")
        };
        let Some((question, _)) = split_datagram(packet) else {
            return read_hello(&[], header).map(|_| Step::Stray(packet.len()));
        };
        datagrams.handshake.theirs = Some(Box::new(*question));
        let theirs = read_hello(question, header)?;
        *claimed = Some(theirs.from);
        let (ours, ephemeral) = Hello::new(local, theirs.from, *nonce);
        let ours = ours.to_datagram(echo_of(question));
        let session = session(
            local,
            &theirs,
            (&ours, question),
            ephemeral.as_ref(),
            self.limits,
            true,
        )?;
        // This check is after that of the identity, so that strangers learn nothing else.
        if header.counter != mtu_of(self.limits) {
            return Err(LinkError::mtu(header.counter, self.limits.packet_bytes_max));
        }
        datagrams.handshake.ours = Some(join(&ours, session.sealer.proof_of(&ours).0));
        self.state = State::Proving {
            dialled: false,
            session,
        };
        self.retransmit_answer(packet);
        Ok(Step::Handshake(packet.len()))
    }

    /// Retransmits the answer if the question is the same, since the first answer may be lost.
    fn retransmit_answer(&mut self, packet: &[u8]) -> bool {
        let Some(DatagramHandshake {
            ours: Some(ours),
            theirs: Some(theirs),
            ..
        }) = self
            .datagrams
            .as_ref()
            .map(|datagrams| &datagrams.handshake)
        else {
            return false;
        };
        let same = split_datagram(packet).is_some_and(|(question, _)| *question == **theirs);
        // If the answer has not left yet, one is enough.
        if same && self.outbox.pending() == 0 {
            self.outbox.bytes.extend_from_slice(&ours[..]);
            return true;
        }
        false
    }

    /// The first packet that verifies proves the dialler. It may be a later one than the Proof.
    fn on_proof<'a>(&mut self, packet: &[u8]) -> Step<'a> {
        let State::Proving { session, .. } = &mut self.state else {
            unreachable!("asked while proving")
        };
        if session.opener.authenticate(&mut packet.to_vec()).is_err() {
            return Step::Stray(packet.len());
        }
        self.prove_and_go_up();
        // The link reads this packet again, now that it is up.
        Step::Up(0)
    }

    /// The peer is proved. A dialler sends its own proof.
    fn prove_and_go_up(&mut self) {
        if let State::Proving {
            dialled: true,
            session,
        } = &mut self.state
        {
            session
                .sealer
                .push_packet(&mut self.outbox.bytes, PacketKind::Proof, &[]);
        }
        self.go_up();
        self.push_credit();
    }
}

fn join(hello: &[u8; HELLO_BYTES], tail: [u8; COOKIE_BYTES]) -> Box<[u8; DATAGRAM_HELLO_BYTES]> {
    let mut packet = Box::new([0; DATAGRAM_HELLO_BYTES]);
    packet[..HELLO_BYTES].copy_from_slice(hello);
    packet[HELLO_BYTES..].copy_from_slice(&tail);
    packet
}

fn mtu_of(limits: PacketLimits) -> u64 {
    limits.packet_bytes_max as u64
}

#[cfg(test)]
#[path = "datagram_handshake_tests.rs"]
mod tests;
