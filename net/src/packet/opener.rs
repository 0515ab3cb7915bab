//! The receiving half of a link's packets: checks version, tag and counter.

use twostep_crypto::{Cipher, MacKey, Tag, WIRE_VERSION};

use super::{
    ANSWER_CONTEXT, CONTROL_COUNTERS, COVERED_BYTES, Frames, HEADER_BYTES, Header, PacketError,
    PacketKind, frames, gaps,
};
use crate::replay::ReplayWindow;

pub struct Opener {
    key: MacKey,
    cipher: Option<Cipher>,
    counters: CounterRule,
}

enum CounterRule {
    /// Only counters above the newest one are valid.
    Stream { newest: u64 },
    /// Each counter within the window is valid once. Control counters must ascend.
    Datagrams {
        window: Box<ReplayWindow>,
        control: u64,
    },
}

impl Opener {
    /// For a stream.
    pub fn new(key: MacKey) -> Self {
        Self {
            key,
            cipher: None,
            counters: CounterRule::Stream { newest: 0 },
        }
    }

    pub fn of_datagrams(key: MacKey) -> Self {
        Self {
            key,
            cipher: None,
            counters: CounterRule::Datagrams {
                window: Box::default(),
                control: CONTROL_COUNTERS,
            },
        }
    }

    /// Takes only encrypted messages from now on.
    pub(crate) fn decrypt_with(&mut self, cipher: Cipher) {
        self.cipher = Some(cipher);
    }

    /// As [`check`](Self::check), for a link that may be encrypted. Decrypts in place.
    pub(crate) fn unseal<'a>(&mut self, packet: &'a mut [u8]) -> Result<&'a [u8], PacketError> {
        let counter = Header::read(packet).counter;
        let body = self.authenticate(packet)?;
        self.take(counter).map(|()| body)
    }

    /// As [`unseal`](Self::unseal), but leaves the counter valid.
    pub(crate) fn authenticate<'a>(
        &mut self,
        packet: &'a mut [u8],
    ) -> Result<&'a [u8], PacketError> {
        let Header {
            kind, counter, tag, ..
        } = Header::read(packet);
        match &mut self.cipher {
            Some(cipher) if PacketKind::holds_messages(kind) => {
                let (header, body) = packet.split_at_mut(HEADER_BYTES);
                let decrypted = cipher.decrypt(counter, &header[..COVERED_BYTES], body, Tag(tag));
                decrypted.map(|()| &*body).map_err(|_| PacketError::BadTag)
            }
            _ => self.verify(packet),
        }
    }

    /// Checks version, tag and counter of `packet`, which [`split`](super::split) returned. Returns
    /// its body.
    pub fn check<'a>(&mut self, packet: &'a [u8]) -> Result<&'a [u8], PacketError> {
        let body = self.verify(packet)?;
        self.take(Header::read(packet).counter).map(|()| body)
    }

    /// Whether the messages of the link are encrypted.
    pub(crate) fn decrypts(&self) -> bool {
        self.cipher.is_some()
    }

    /// As [`check`](Self::check), for a packet whose body is the joined `front`, and then `tail`.
    /// Returns `tail` without the list of gaps.
    pub(crate) fn check_parts<'a>(
        &mut self,
        header: &[u8],
        front: impl Iterator<Item = &'a [u8]>,
        tail: &'a [u8],
    ) -> Result<&'a [u8], PacketError> {
        let fields = Header::read(header);
        if fields.version != WIRE_VERSION {
            return Err(PacketError::Version(fields.version));
        }
        let list = if fields.kind == PacketKind::Gapped as u16 {
            gaps::find_list(tail, fields.length as usize - HEADER_BYTES).ok_or(PacketError::Gaps)?
        } else {
            &[]
        };
        if gaps::tag(&self.key, header, front.chain([tail]), list) != Tag(fields.tag) {
            return Err(PacketError::BadTag);
        }
        self.take(fields.counter)?;
        Ok(&tail[..tail.len() - list.len()])
    }

    fn take(&mut self, counter: u64) -> Result<(), PacketError> {
        let (taken, last) = match &mut self.counters {
            CounterRule::Stream { newest } => ascend(newest, counter),
            CounterRule::Datagrams { control, .. } if counter >= CONTROL_COUNTERS => {
                ascend(control, counter)
            }
            CounterRule::Datagrams { window, .. } => (window.take(counter), window.newest()),
        };
        if !taken {
            return Err(PacketError::Replayed { counter, last });
        }
        Ok(())
    }

    /// Checks version and tag of `packet`, but leaves its counter valid.
    fn verify<'a>(&self, packet: &'a [u8]) -> Result<&'a [u8], PacketError> {
        let header = Header::read(packet);
        if header.version != WIRE_VERSION {
            return Err(PacketError::Version(header.version));
        }
        let body = &packet[HEADER_BYTES..];
        let (body, tag) = if header.kind == PacketKind::Gapped as u16 {
            let list = gaps::find_list(body, body.len()).ok_or(PacketError::Gaps)?;
            let tag = gaps::tag(&self.key, packet, [body], list);
            (&body[..body.len() - list.len()], tag)
        } else {
            (body, self.key.tag(&[&packet[..COVERED_BYTES], body]))
        };
        if tag != Tag(header.tag) {
            return Err(PacketError::BadTag);
        }
        Ok(body)
    }

    /// Whether `proof` shows that the sender of `hello` has the key.
    pub(crate) fn is_proof_of(&self, hello: &[u8], proof: [u8; 16]) -> bool {
        self.key.tag(&[ANSWER_CONTEXT, hello]) == Tag(proof)
    }

    /// [Checks](Self::check) a data packet and parses its frames.
    pub fn open<'a>(&mut self, packet: &'a [u8]) -> Result<Frames<'a>, PacketError> {
        frames(self.check(packet)?)
    }
}

/// Accepts `counter` if it is above `newest`, which it then replaces. Also returns the previous
/// value.
fn ascend(newest: &mut u64, counter: u64) -> (bool, u64) {
    let last = *newest;
    *newest = last.max(counter);
    (counter > last, last)
}
