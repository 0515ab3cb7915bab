//! The handshake on streams, and the keys and checks that datagrams share with it.

use twostep_crypto::{EphemeralKey, Party, WIRE_VERSION, link_keys};

use super::{Link, PeerIdentity, Session, State, Step};
use crate::hello::{Hello, Local, MAGIC, key_nonce};
use crate::packet::{HEADER_BYTES, Header, Opener, PacketKind, PacketLimits, Sealer, split};
use crate::public_pages::{self, QUESTION_BYTES_MAX};
use crate::reassembly::Reassembly;
use crate::refusal::{DETAIL_BYTES_MAX, LinkError, read_refusal};

impl Link {
    /// Reads the first packet of `bytes` on a stream that is not up.
    pub(super) fn handshake<'a>(
        &mut self,
        local: &Local,
        bytes: &'a [u8],
    ) -> Result<Step<'a>, LinkError> {
        let Some(packet) = handshake_packet(bytes)? else {
            return Ok(Step::Incomplete);
        };
        if self.show_page(local, packet) {
            return Ok(Step::Handshake(packet.len()));
        }
        let header = Header::read(packet);
        if header.kind == PacketKind::Refuse as u16 {
            // The peer may have sealed it with a key that we lack, perhaps for the very reason that
            // it reports.
            self.end();
            let refused = read_refusal(&packet[HEADER_BYTES..], false);
            return Ok(Step::RefusedUs(refused));
        }
        match &mut self.state {
            State::Dialled {
                expects,
                hello,
                ephemeral,
            } => {
                let theirs = read_answer(packet, header, *expects)?;
                let hellos = (hello.as_slice(), packet);
                let session = session(
                    local,
                    &theirs,
                    hellos,
                    ephemeral.as_ref(),
                    self.limits,
                    false,
                )?;
                self.state = State::Proving {
                    dialled: true,
                    session,
                };
                Ok(Step::Handshake(packet.len()))
            }
            State::Accepted { nonce, claimed } => {
                let theirs = read_hello(packet, header)?;
                *claimed = Some(theirs.from);
                let (ours, ephemeral) = Hello::new(local, theirs.from, *nonce);
                let ours = ours.to_packet();
                let mut session = session(
                    local,
                    &theirs,
                    (&ours, packet),
                    ephemeral.as_ref(),
                    self.limits,
                    false,
                )?;
                self.outbox.bytes.extend_from_slice(&ours);
                session
                    .sealer
                    .push_packet(&mut self.outbox.bytes, PacketKind::Proof, &[]);
                self.state = State::Proving {
                    dialled: false,
                    session,
                };
                Ok(Step::Handshake(packet.len()))
            }
            State::Proving { dialled, session } => {
                if header.kind != PacketKind::Proof as u16 {
                    return Err(LinkError::unexpected("a proof", header.kind));
                }
                let body = session
                    .opener
                    .check(packet)
                    .map_err(|_| LinkError::bad_proof())?;
                if !body.is_empty() {
                    return Err(LinkError::malformed("a proof with a body"));
                }
                if *dialled {
                    session
                        .sealer
                        .push_packet(&mut self.outbox.bytes, PacketKind::Proof, &[]);
                }
                self.go_up();
                Ok(Step::Up(packet.len()))
            }
            State::Reading => Err(LinkError::unexpected("a question", header.kind)),
            State::Up(_) | State::Ended { .. } => Ok(Step::Incomplete),
        }
    }

    /// Answers the packet if it asks for a public page. Returns whether it does.
    pub(super) fn show_page(&mut self, local: &Local, packet: &[u8]) -> bool {
        let may_ask = matches!(self.state, State::Accepted { .. } | State::Reading);
        if !may_ask || !public_pages::is_question(packet) {
            return false;
        }
        // One note for each connection, so the limits of handshakes also bound the notes.
        if !matches!(self.state, State::Reading)
            && let Some(note) = public_pages::note(packet)
        {
            local.directory.on_note(note);
        }
        self.state = State::Reading;
        // A reader sends no credit: its next question shows that it has room.
        self.forget_under_way();
        // One answer at a time: a peer that does not read them costs no memory.
        if self.outbox.pending() == 0 {
            let datagrams = self.datagrams.is_some();
            public_pages::answer(packet, &*local.directory, datagrams, &mut self.outbox.bytes);
        }
        true
    }

    /// The peer has proved that it has the key.
    pub(super) fn go_up(&mut self) {
        let State::Proving { session, .. } =
            std::mem::replace(&mut self.state, State::Ended { party: None })
        else {
            unreachable!("asked while proving")
        };
        self.state = State::Up(session);
    }
}

/// Appends a refusal without a MAC. On datagrams `counter` shows that we have seen the peer's
/// Hello.
pub(super) fn push_plain_refusal(out: &mut Vec<u8>, counter: u64, body: &[u8]) {
    let length = HEADER_BYTES + body.len();
    let header = Header::new(PacketKind::Refuse, length, counter, MAGIC);
    out.extend_from_slice(&header.to_bytes());
    out.extend_from_slice(body);
}

/// The first packet of `bytes`. Before the handshake is complete only small packets are valid.
fn handshake_packet(bytes: &[u8]) -> Result<Option<&[u8]>, LinkError> {
    split(
        bytes,
        QUESTION_BYTES_MAX.max(HEADER_BYTES + 2 + DETAIL_BYTES_MAX),
    )
    .map_err(|_| LinkError::not_twostep())
}

/// Reads the Hello of a peer that we dialled as `expects`.
pub(super) fn read_answer(
    packet: &[u8],
    header: Header,
    expects: Party,
) -> Result<Hello, LinkError> {
    let theirs = read_hello(packet, header)?;
    if theirs.from != expects {
        return Err(LinkError::reached_another(expects, theirs.from));
    }
    Ok(theirs)
}

pub(super) fn read_hello(packet: &[u8], header: Header) -> Result<Hello, LinkError> {
    if header.tag != MAGIC {
        return Err(LinkError::not_twostep());
    }
    if header.version != WIRE_VERSION {
        return Err(LinkError::version(header.version));
    }
    if !PacketKind::is_hello(header.kind) {
        return Err(LinkError::unexpected("a Hello", header.kind));
    }
    Hello::read(packet)
}

/// Checks the peer's claim and derives the keys from both Hello packets.
pub(super) fn session(
    local: &Local,
    theirs: &Hello,
    (our_hello, their_hello): (&[u8], &[u8]),
    ephemeral: Option<&EphemeralKey>,
    limits: PacketLimits,
    datagrams: bool,
) -> Result<Box<Session>, LinkError> {
    let public = theirs.admit(local)?;
    if theirs.to != local.me {
        return Err(LinkError::dialled_for_another(theirs.to, local.me));
    }
    let (scope, identity) = (&local.scope, &local.identity);
    let (ours, other) = (key_nonce(scope, our_hello), key_nonce(scope, their_hello));
    let weak = |_| LinkError::malformed("a key of low order");
    let keys =
        link_keys(scope, identity, local.me, theirs.from, &public, ours, other).map_err(weak)?;
    let ciphers = ephemeral.map(|key| key.ciphers(theirs.agree, &keys));
    let mut sealer = Sealer::new(keys.send, limits);
    let mut opener = if datagrams {
        Opener::of_datagrams(keys.receive)
    } else {
        Opener::new(keys.receive)
    };
    if let Some((send, receive)) = ciphers.transpose().map_err(weak)? {
        sealer.encrypt_with(send);
        opener.decrypt_with(receive);
    }
    Ok(Box::new(Session {
        peer: PeerIdentity {
            party: theirs.from,
            public,
            boot: theirs.boot,
        },
        sealer,
        opener,
        reassembly: Reassembly::new(limits.message_bytes_max),
        large: None,
    }))
}
