//! Receives a large packet of a stream in parts, so that the socket can fill the buffers that its
//! messages keep.
//!
//! ```text
//! packet   header | small frames | frame header | payload | small frames | … | list of gaps
//! kept     header | small frames | frame header |           small frames | … | list of gaps
//! pool                                          | payload |
//! ```
//!
//! The frames are parsed before the tag is checked, but only to find the place of their bytes. No
//! message is delivered before [`LargePacket::verify`] has succeeded. If it fails, the link ends.

use std::ops::Range;

use crate::packet::{
    FRAGMENT_FLAG, FRAGMENT_HEADER_BYTES, FRAME_HEADER_BYTES, Frame, Frames, HEADER_BYTES,
    LIST_BYTES_MAX, Opener, PacketError, fragment, frames, read_u32,
};
use crate::pool::{Body, BodyMut, Pool};
use crate::reassembly::Reassembly;

/// Shorter packets and messages cost less to copy than to receive apart.
pub(crate) const LARGE_BYTES_MIN: usize = 4096;
/// Most payloads of one packet that get a buffer. So short fragments cannot take much memory.
const PAYLOADS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct LargePacket {
    /// How many of its bytes have not arrived.
    missing: usize,
    /// The packet without its payloads. Empty between packets.
    kept: Vec<u8>,
    /// Where the next frame begins in `kept`. None if all further bytes are kept.
    next_frame: Option<usize>,
    payloads: Vec<Payload>,
    /// The part of the last payload's buffer that is still empty.
    room: Range<usize>,
    /// That buffer, unless the payload is a fragment.
    whole: Option<BodyMut>,
    /// Where the last frame ends in `kept`, once the packet is verified.
    frames_end: usize,
}

#[derive(Debug)]
struct Payload {
    /// The header of its frame in `kept`.
    header: Range<usize>,
    /// Its place in its message.
    place: Range<usize>,
    /// None while the message is incomplete.
    message: Option<Body>,
}

/// What a packet holds.
pub(crate) enum Content<'a> {
    Frame(Frame<'a>),
    Message(Body),
}

impl LargePacket {
    pub fn begin(&mut self, header: &[u8; HEADER_BYTES]) {
        self.kept.extend_from_slice(header);
        self.missing = read_u32(header, 0) as usize - HEADER_BYTES;
        self.next_frame = Some(HEADER_BYTES);
    }

    pub fn has_begun(&self) -> bool {
        !self.kept.is_empty()
    }

    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// Where the next bytes of the stream belong. Empty unless they are a payload.
    pub fn room<'a>(&'a mut self, reassembly: &'a mut Reassembly) -> &'a mut [u8] {
        let buffer = self.whole.as_deref_mut();
        &mut buffer.unwrap_or_else(|| reassembly.message_mut())[self.room.clone()]
    }

    /// The first `count` bytes of the [`room`](Self::room) have arrived.
    pub fn filled(&mut self, count: usize, reassembly: &mut Reassembly) {
        self.room.start += count;
        self.missing -= count;
        if count > 0 && self.room.is_empty() {
            self.room = 0..0;
            let whole = self.whole.take().map(BodyMut::freeze);
            let payload = self.payloads.last_mut().expect("it had room");
            payload.message = whole.or_else(|| reassembly.take_complete());
            if payload.message.is_none() {
                // A sender fills its packet with a fragment that is not the last.
                self.next_frame = None;
            }
        }
    }

    /// Copies the next bytes of the stream to their places. Returns how many belong to this packet.
    pub fn add(
        &mut self,
        bytes: &[u8],
        reassembly: &mut Reassembly,
        pool: &Pool,
    ) -> Result<usize, PacketError> {
        let length = bytes.len().min(self.missing);
        let mut rest = &bytes[..length];
        while !rest.is_empty() {
            let count = if self.room.is_empty() {
                let count = rest.len().min(self.wanted());
                self.kept.extend_from_slice(&rest[..count]);
                self.missing -= count;
                self.find_frames(reassembly, pool)?;
                count
            } else {
                let count = rest.len().min(self.room.len());
                self.room(reassembly)[..count].copy_from_slice(&rest[..count]);
                self.filled(count, reassembly);
                count
            };
            rest = &rest[count..];
        }
        Ok(length)
    }

    /// How many bytes to keep until the header of the next frame may be complete.
    fn wanted(&self) -> usize {
        let end = |frame| frame + self.header_bytes(frame) - self.kept.len();
        self.next_frame.map_or(self.missing, end)
    }

    fn header_bytes(&self, frame: usize) -> usize {
        match self.kept.get(frame..frame + FRAME_HEADER_BYTES) {
            Some(word) if read_u32(word, 0) & FRAGMENT_FLAG != 0 => FRAGMENT_HEADER_BYTES,
            _ => FRAME_HEADER_BYTES,
        }
    }

    /// Looks at the header of the next frame, if it is complete.
    fn find_frames(&mut self, reassembly: &mut Reassembly, pool: &Pool) -> Result<(), PacketError> {
        let Some(frame) = self.next_frame.filter(|_| self.wanted() == 0) else {
            return Ok(());
        };
        // The last bytes may be the list of gaps.
        if self.missing <= LIST_BYTES_MAX || self.payloads.len() == PAYLOADS_MAX {
            self.next_frame = None;
            return Ok(());
        }
        let header = &self.kept[frame..];
        let content = (read_u32(header, 0) & !FRAGMENT_FLAG) as usize;
        let length = (FRAME_HEADER_BYTES + content).checked_sub(header.len());
        let length = length.filter(|length| *length <= self.missing);
        let length = length.ok_or(PacketError::Frame(frame - HEADER_BYTES))?;
        self.room = if header.len() == FRAGMENT_HEADER_BYTES {
            let fragment = fragment(&header[FRAME_HEADER_BYTES..], &[]);
            reassembly.reserve(&fragment, length, pool)?
        } else if length >= LARGE_BYTES_MIN {
            self.whole = Some(pool.take(length));
            0..length
        } else {
            self.next_frame = Some(self.kept.len() + length);
            return Ok(());
        };
        self.payloads.push(Payload {
            header: frame..self.kept.len(),
            place: self.room.clone(),
            message: None,
        });
        self.next_frame = Some(self.kept.len());
        Ok(())
    }

    /// Checks version, tag, counter and frames of the complete packet.
    pub fn verify(
        &mut self,
        opener: &mut Opener,
        reassembly: &Reassembly,
    ) -> Result<(), PacketError> {
        let mut at = HEADER_BYTES;
        let front = self.payloads.iter().flat_map(|payload| {
            let kept = std::mem::replace(&mut at, payload.header.end)..payload.header.end;
            let message = payload.message.as_deref();
            let message = message.unwrap_or_else(|| reassembly.message());
            [&self.kept[kept], &message[payload.place.clone()]]
        });
        let tail = self.tail();
        let last_frames = opener.check_parts(&self.kept, front, &self.kept[tail..])?;
        frames(last_frames)?;
        self.frames_end = tail + last_frames.len();
        Ok(())
    }

    /// Where the bytes behind the last payload begin in `kept`.
    fn tail(&self) -> usize {
        let last = self.payloads.last();
        last.map_or(HEADER_BYTES, |payload| payload.header.end)
    }

    /// All that the verified packet holds, in order.
    pub fn contents(&self) -> impl Iterator<Item = Content<'_>> {
        let kept = |range: Range<usize>| Frames::unchecked(&self.kept[range]).map(Content::Frame);
        let mut at = HEADER_BYTES;
        let front = self.payloads.iter().flat_map(move |payload| {
            let before = std::mem::replace(&mut at, payload.header.end)..payload.header.start;
            kept(before).chain(payload.message.clone().map(Content::Message))
        });
        front.chain(kept(self.tail()..self.frames_end))
    }

    /// Prepares for the next packet, and keeps the memory.
    pub fn clear(&mut self) {
        self.kept.clear();
        self.payloads.clear();
    }
}

#[cfg(test)]
mod tests;
