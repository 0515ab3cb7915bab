//! The sending half of a link's packets: appends messages to a send buffer and seals packets in
//! place.

use std::ops::Range;

use twostep_crypto::{Cipher, MacKey, Tag};

use super::gaps::{self, GAPS_MAX, Gaps};
use super::{
    ANSWER_CONTEXT, CONTROL_COUNTERS, COVERED_BYTES, FRAGMENT_BYTES_MIN, FRAGMENT_FLAG,
    FRAGMENT_HEADER_BYTES, FRAME_HEADER_BYTES, HEADER_BYTES, Header, PacketKind, PacketLimits,
    wire_u32,
};
use crate::outbox::Outbox;
use crate::pool::Body;

pub struct Sealer {
    key: MacKey,
    cipher: Option<Cipher>,
    limits: PacketLimits,
    counter: u64,
    /// The newest control counter.
    control: u64,
    message_id: u64,
    /// Start of the packet in the buffer that still accepts frames.
    open: Option<usize>,
    gaps: Gaps,
}

impl Sealer {
    pub fn new(key: MacKey, limits: PacketLimits) -> Self {
        limits.check();
        Self {
            key,
            cipher: None,
            limits,
            counter: 0,
            control: CONTROL_COUNTERS,
            message_id: 0,
            open: None,
            gaps: Gaps::default(),
        }
    }

    /// Encrypts all messages from now on.
    pub(crate) fn encrypt_with(&mut self, cipher: Cipher) {
        self.cipher = Some(cipher);
    }

    /// Seals the open packet, and limits the length of further ones.
    pub(crate) fn limit_packets(&mut self, out: &mut Vec<u8>, packet_bytes_max: usize) {
        if packet_bytes_max != self.limits.packet_bytes_max {
            self.seal(out);
            self.limits.packet_bytes_max = packet_bytes_max;
        }
    }

    /// Appends one message, given in parts. The tag does not cover the `gaps`, which ascend within
    /// the joined parts. Panics if the message exceeds `message_bytes_max`.
    pub fn push(&mut self, out: &mut Vec<u8>, parts: &[&[u8]], gaps: &[Range<usize>]) {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        assert!(
            total <= self.limits.message_bytes_max,
            "a message of {total} bytes exceeds the limit"
        );
        let gaps = if self.cipher.is_some() { &[] } else { gaps };
        let list = gaps::list_bytes(gaps.len().min(GAPS_MAX));
        if HEADER_BYTES + FRAME_HEADER_BYTES + total + list > self.limits.packet_bytes_max {
            return self.push_fragments(out, parts, total, gaps);
        }
        if self.room(out) < FRAME_HEADER_BYTES + total + list {
            self.seal(out);
        }
        self.begin(out);
        out.extend_from_slice(&wire_u32(total).to_le_bytes());
        self.leave_out(out, gaps, 0..total);
        for part in parts {
            out.extend_from_slice(part);
        }
    }

    /// Whether [`push_shared`](Self::push_shared) takes a message with this head.
    pub(crate) fn shares(&self, head: &[u8]) -> bool {
        self.cipher.is_none() && head.len() < FRAGMENT_BYTES_MIN
    }

    /// Appends the message of `head` and `body`, and copies only its head.
    pub(crate) fn push_shared(
        &mut self,
        out: &mut Outbox,
        head: &[u8],
        body: &Body,
        gaps: &[Range<usize>],
    ) {
        self.message_id += 1;
        let (mut offset, total) = (0, head.len() + body.len());
        while offset < total {
            let end = offset + self.begin_fragment(&mut out.bytes, offset, total, gaps);
            out.bytes
                .extend_from_slice(head.get(offset..).unwrap_or_default());
            let part = body.slice(offset.saturating_sub(head.len())..end - head.len());
            let place = out.bytes.len();
            self.seal_around(&mut out.bytes, &part);
            out.share(place, part);
            offset = end;
        }
    }

    /// The id of the newest message that was sent in fragments.
    pub(crate) fn split_messages(&self) -> u64 {
        self.message_id
    }

    /// Appends the bytes in `range` of message `id` once more as fragments, with control counters.
    /// Datagrams only.
    pub(crate) fn push_retransmission(
        &mut self,
        out: &mut Vec<u8>,
        id: u64,
        message: &[u8],
        range: Range<usize>,
    ) {
        let room = self.limits.packet_bytes_max - HEADER_BYTES - FRAGMENT_HEADER_BYTES;
        let mut at = range.start;
        while at < range.end {
            let left = range.end - at;
            // The rest must not be shorter than a fragment may be.
            let bytes = if left <= room {
                left
            } else {
                room.min(left - FRAGMENT_BYTES_MIN)
            };
            let start = out.len();
            out.extend_from_slice(&[0; HEADER_BYTES]);
            put_fragment_header(out, id, at, message.len(), bytes);
            out.extend_from_slice(&message[at..at + bytes]);
            self.control += 1;
            self.seal_packet(PacketKind::Data, self.control, &mut out[start..]);
            at += bytes;
        }
    }

    /// Seals the open packet, if there is one.
    pub fn seal(&mut self, out: &mut Vec<u8>) {
        if !self.gaps.is_empty() {
            self.seal_around(out, &[]);
        } else if let Some(start) = self.open.take() {
            self.counter += 1;
            self.seal_packet(PacketKind::Data, self.counter, &mut out[start..]);
        }
    }

    /// Seals the open packet of a link that is not encrypted. Its frames end with `shared`, which is
    /// not in `out`.
    fn seal_around(&mut self, out: &mut Vec<u8>, shared: &[u8]) {
        let start = self.open.take().expect("a packet is open");
        let kind = if self.gaps.is_empty() {
            PacketKind::Data
        } else {
            PacketKind::Gapped
        };
        let frames_bytes = out.len() - start - HEADER_BYTES;
        self.gaps.write(out);
        self.counter += 1;
        let length = out.len() - start + shared.len();
        let mut header = Header::new(kind, length, self.counter, [0; 16]);
        let (frames, list) = out[start + HEADER_BYTES..].split_at(frames_bytes);
        header.tag = gaps::tag(&self.key, &header.to_bytes(), [frames, shared, list], list).0;
        out[start..start + HEADER_BYTES].copy_from_slice(&header.to_bytes());
    }

    /// Appends one sealed packet of another kind.
    pub fn push_packet(&mut self, out: &mut Vec<u8>, kind: PacketKind, body: &[u8]) {
        self.seal(out);
        self.counter += 1;
        self.append_packet(out, kind, self.counter, body);
    }

    /// Appends one sealed packet to `out`, a buffer that is sent before the data. Datagrams only.
    pub fn push_control(&mut self, out: &mut Vec<u8>, kind: PacketKind, body: &[u8]) {
        self.control += 1;
        self.append_packet(out, kind, self.control, body);
    }

    /// As [`push_control`](Self::push_control), with zeros behind `body` up to a packet of `length`
    /// bytes.
    pub(crate) fn push_padded(
        &mut self,
        out: &mut Vec<u8>,
        kind: PacketKind,
        body: &[u8],
        length: usize,
    ) {
        let start = out.len();
        out.resize(start + length, 0);
        out[start + HEADER_BYTES..][..body.len()].copy_from_slice(body);
        self.control += 1;
        self.seal_packet(kind, self.control, &mut out[start..]);
    }

    /// Proves with a Hello that we have the key. Its context differs from any packet header, so the
    /// proof cannot serve as a packet's tag.
    pub(crate) fn proof_of(&self, hello: &[u8]) -> Tag {
        self.key.tag(&[ANSWER_CONTEXT, hello])
    }

    pub fn packets(&self) -> u64 {
        self.counter + (self.control - CONTROL_COUNTERS)
    }

    /// Free bytes in the open packet, or in a new one.
    fn room(&self, out: &[u8]) -> usize {
        let used = self.open.map_or(HEADER_BYTES, |start| out.len() - start);
        self.limits.packet_bytes_max - used - self.gaps.list_bytes()
    }

    /// Notes the parts of `gaps` that lie in `part`, the bytes of a message that are appended next.
    fn leave_out(&mut self, out: &[u8], gaps: &[Range<usize>], part: Range<usize>) {
        let start = self.open.expect("a packet is open") + HEADER_BYTES;
        let at = out.len() - start;
        for gap in gaps {
            let (from, to) = (gap.start.max(part.start), gap.end.min(part.end));
            if from < to && self.gaps.room() > 0 {
                self.gaps.push(at + from - part.start..at + to - part.start);
            }
        }
    }

    fn begin(&mut self, out: &mut Vec<u8>) {
        if self.open.is_none() {
            self.open = Some(out.len());
            out.extend_from_slice(&[0; HEADER_BYTES]);
        }
    }

    fn push_fragments(
        &mut self,
        out: &mut Vec<u8>,
        parts: &[&[u8]],
        total: usize,
        gaps: &[Range<usize>],
    ) {
        self.message_id += 1;
        let mut offset = 0;
        let mut parts = parts.iter().copied();
        let mut part: &[u8] = &[];
        while offset < total {
            let bytes = self.begin_fragment(out, offset, total, gaps);
            let mut missing = bytes;
            while missing > 0 {
                if part.is_empty() {
                    part = parts.next().expect("the parts add up to the total");
                }
                let (now, later) = part.split_at(part.len().min(missing));
                out.extend_from_slice(now);
                missing -= now.len();
                part = later;
            }
            offset += bytes;
        }
    }

    /// Appends the header of the fragment at `offset` of the current message. Returns how many bytes
    /// of the message follow it.
    fn begin_fragment(
        &mut self,
        out: &mut Vec<u8>,
        offset: usize,
        total: usize,
        gaps: &[Range<usize>],
    ) -> usize {
        // The number of gaps depends on the fragment's length, so reserve room for all that it
        // may contain.
        let reach = (total - offset).min(self.limits.packet_bytes_max);
        let within = gaps
            .iter()
            .filter(|gap| gap.end > offset && gap.start < offset + reach);
        let list = gaps::list_bytes(within.count().min(GAPS_MAX));
        if self.room(out) < FRAGMENT_HEADER_BYTES + list + FRAGMENT_BYTES_MIN {
            self.seal(out);
        }
        self.begin(out);
        let bytes = (total - offset).min(self.room(out) - FRAGMENT_HEADER_BYTES - list);
        put_fragment_header(out, self.message_id, offset, total, bytes);
        self.leave_out(out, gaps, offset..offset + bytes);
        bytes
    }

    fn append_packet(&mut self, out: &mut Vec<u8>, kind: PacketKind, counter: u64, body: &[u8]) {
        let start = out.len();
        out.extend_from_slice(&[0; HEADER_BYTES]);
        out.extend_from_slice(body);
        self.seal_packet(kind, counter, &mut out[start..]);
    }

    /// Writes the header of `packet`, with its tag.
    fn seal_packet(&mut self, kind: PacketKind, counter: u64, packet: &mut [u8]) {
        let header = Header::new(kind, packet.len(), counter, [0; 16]);
        packet[..HEADER_BYTES].copy_from_slice(&header.to_bytes());
        let (header, body) = packet.split_at_mut(HEADER_BYTES);
        let covered = &header[..COVERED_BYTES];
        let tag = match (kind, &mut self.cipher) {
            (PacketKind::Data, Some(cipher)) => cipher.encrypt(counter, covered, body),
            _ => self.key.tag(&[covered, body]),
        };
        packet[COVERED_BYTES..HEADER_BYTES].copy_from_slice(&tag.0);
    }
}

fn put_fragment_header(out: &mut Vec<u8>, id: u64, offset: usize, total: usize, bytes: usize) {
    let length = wire_u32(FRAGMENT_HEADER_BYTES - FRAME_HEADER_BYTES + bytes) | FRAGMENT_FLAG;
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&id.to_le_bytes());
    out.extend_from_slice(&wire_u32(offset).to_le_bytes());
    out.extend_from_slice(&wire_u32(total).to_le_bytes());
}
