//! Packets: how a link frames and authenticates messages. No I/O.
//!
//! ```text
//! packet    length u32 | version u16 | kind u16 | counter u64 | tag [16] | frames …
//! frame     len u32 | message
//! fragment  len u32 | message id u64 | offset u32 | total u32 | part of a message
//! ```
//!
//! Numbers are little endian. `length` counts the whole packet, `len` counts what follows it. Bit
//! 31 of `len` marks a fragment.
//!
//! The tag is keyed BLAKE3 with the link key of that direction, one per packet. It covers
//! everything except itself and the `gaps`: large bytes whose digest the packet contains.
//!
//! On an encrypted link, data packets have no gaps. AES-256-GCM encrypts their frames and makes their
//! tags. The other kinds hold no messages, and stay as they are.
//!
//! No counter is valid twice, so a replayed packet is refused. A message above the packet limit
//! travels in fragments.
//!
//! On a stream, counters ascend strictly, and one message is reassembled at a time (`reassembly`).
//! On datagrams, counters are valid in any order within a window (`replay`), and several messages
//! are reassembled at once (`fragments`). Close, Credit and RequestMissing packets and
//! retransmitted fragments have counters of their own, from 2^63 on and strictly ascending, since
//! they leave before waiting data.
//!
//! Sealing and opening work in place. [`crate::link`] describes the handshake.

mod gaps;
mod opener;
mod sealer;

use twostep_crypto::WIRE_VERSION;

pub use gaps::GAP_BYTES_MIN;
pub use opener::Opener;
pub use sealer::Sealer;

use gaps::GAPS_MAX;

pub const HEADER_BYTES: usize = 32;
pub const FRAME_HEADER_BYTES: usize = 4;
pub const FRAGMENT_HEADER_BYTES: usize = FRAME_HEADER_BYTES + 16;

/// The smallest packet limit: every IPv6 path carries such datagrams (RFC 9000 section 14). All
/// handshake packets fit.
pub const PACKET_BYTES_MIN: usize = 1200;
/// The largest packet limit on datagrams: the payload of one IP packet.
pub const DATAGRAM_BYTES_MAX: usize = 65_000;
/// The usual packet limit on datagrams. It fits into an Ethernet frame.
pub const DATAGRAM_BYTES: usize = 1472;
/// Counters from here on belong to packets that may leave before waiting data.
pub(crate) const CONTROL_COUNTERS: u64 = 1 << 63;

/// The longest list of gaps that a sender writes.
pub(crate) const LIST_BYTES_MAX: usize = gaps::list_bytes(GAPS_MAX);

pub(crate) const FRAGMENT_FLAG: u32 = 1 << 31;
/// Precedes a Hello in what its proof covers. No packet starts with these bytes: they would be too
/// large a length.
const ANSWER_CONTEXT: &[u8] = b"twostep answers ";
/// Bytes of the header that the tag covers.
const COVERED_BYTES: usize = 16;
/// Only the last fragment of a message may be shorter. On datagrams the receiver enforces this.
pub(crate) const FRAGMENT_BYTES_MIN: usize = 512;
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum PacketKind {
    Data = 0,
    /// Who dials whom, and the nonces of the link key.
    Hello = 1,
    /// Shows that the sender has the link key. With a body, it probes the size of datagrams.
    Proof = 2,
    /// Says why the sender closes the connection.
    Refuse = 3,
    /// Ends the link without a reason. Datagrams only.
    Close = 4,
    /// The newest packet received, and how much may be in flight. Datagrams only.
    Credit = 5,
    /// Data with parts that the tag does not cover.
    Gapped = 6,
    /// A stranger must repeat its Hello with this cookie. Datagrams only.
    Cookie = 7,
    /// Names missing parts of large messages. Datagrams only.
    RequestMissing = 8,
    /// Asks for a part of a [public page](crate::public_pages), in place of a Hello.
    AskPage = 9,
    /// That part.
    Page = 10,
    /// The Hello of a side that encrypts.
    EncryptingHello = 11,
}

impl PacketKind {
    const ALL: [PacketKind; 12] = [
        PacketKind::Data,
        PacketKind::Hello,
        PacketKind::Proof,
        PacketKind::Refuse,
        PacketKind::Close,
        PacketKind::Credit,
        PacketKind::Gapped,
        PacketKind::Cookie,
        PacketKind::RequestMissing,
        PacketKind::AskPage,
        PacketKind::Page,
        PacketKind::EncryptingHello,
    ];

    /// The kind with this number in a header, if our version knows it.
    pub(crate) fn from_code(code: u16) -> Option<PacketKind> {
        Self::ALL.get(usize::from(code)).copied()
    }

    pub(crate) fn is_hello(kind: u16) -> bool {
        kind == PacketKind::Hello as u16 || kind == PacketKind::EncryptingHello as u16
    }

    /// Whether a packet with this kind in its header contains messages.
    #[must_use]
    pub fn holds_messages(kind: u16) -> bool {
        kind == PacketKind::Data as u16 || kind == PacketKind::Gapped as u16
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Length of the whole packet.
    pub length: u32,
    pub version: u16,
    /// A [`PacketKind`], as the sender wrote it.
    pub kind: u16,
    /// Ascends within a link and direction. [`crate::link`] describes its use in a Hello.
    pub counter: u64,
    /// The MAC, or the magic bytes if there is no key yet.
    pub tag: [u8; 16],
}

impl Header {
    /// A header with our protocol version.
    pub fn new(kind: PacketKind, length: usize, counter: u64, tag: [u8; 16]) -> Self {
        Self {
            length: wire_u32(length),
            version: WIRE_VERSION,
            kind: kind as u16,
            counter,
            tag,
        }
    }

    pub fn read(packet: &[u8]) -> Self {
        Self {
            length: read_u32(packet, 0),
            version: read_u16(packet, 4),
            kind: read_u16(packet, 6),
            counter: read_u64(packet, 8),
            tag: read_field(packet, 16),
        }
    }

    pub fn to_bytes(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[0..4].copy_from_slice(&self.length.to_le_bytes());
        bytes[4..6].copy_from_slice(&self.version.to_le_bytes());
        bytes[6..8].copy_from_slice(&self.kind.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.counter.to_le_bytes());
        bytes[16..32].copy_from_slice(&self.tag);
        bytes
    }
}

/// The limits of a link, for both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketLimits {
    pub packet_bytes_max: usize,
    /// Most bytes of one message, whole or in fragments.
    pub message_bytes_max: usize,
}

impl Default for PacketLimits {
    /// 64 KiB packets, 8 MiB messages.
    fn default() -> Self {
        Self {
            packet_bytes_max: 64 * 1024,
            message_bytes_max: 8 * 1024 * 1024,
        }
    }
}

impl PacketLimits {
    /// Panics on limits that cannot work: they are our own configuration.
    pub(crate) fn check(&self) {
        assert!(
            self.packet_bytes_max >= PACKET_BYTES_MIN,
            "packet_bytes_max is at least {PACKET_BYTES_MIN}, not {}",
            self.packet_bytes_max
        );
        let largest = self.packet_bytes_max.max(self.message_bytes_max);
        assert!(
            largest < FRAGMENT_FLAG as usize,
            "packets and messages are below 2^31 bytes, not {largest}"
        );
    }

    /// Most bytes that a message adds to a send buffer, with all headers and lists of gaps.
    pub fn wire_bytes_max(&self, message_bytes: usize) -> usize {
        let overhead = HEADER_BYTES + FRAGMENT_HEADER_BYTES + LIST_BYTES_MAX;
        let per_packet = self.packet_bytes_max - overhead;
        // The first fragment may fill up an open packet, which makes one packet more.
        let packets = message_bytes.div_ceil(per_packet) + 1;
        message_bytes + packets * overhead
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PacketError {
    #[error("a packet length of at least {HEADER_BYTES} bytes was expected, not {0}")]
    TooShort(usize),
    #[error("a packet of at most {max} bytes was expected, not {length}")]
    TooLong { length: usize, max: usize },
    #[error("wire version {WIRE_VERSION} was expected, not {0}")]
    Version(u16),
    #[error("the packet's tag does not verify")]
    BadTag,
    #[error("the list of what the packet's tag leaves out does not fit the packet")]
    Gaps,
    #[error(
        "a packet counter above {last} was expected, not {counter}: the packet was played back"
    )]
    Replayed { counter: u64, last: u64 },
    /// A frame exceeds its packet, or lacks its header.
    #[error("a frame at byte {0} does not fit into its packet")]
    Frame(usize),
    #[error(
        "fragment {0} at offset {1} of {2} bytes does not continue a message within the limits"
    )]
    Fragment(u64, u32, u32),
}

/// The first packet in `bytes`, or none while it is incomplete. Refuses a bad length as soon as its
/// four bytes are there.
pub fn split(bytes: &[u8], packet_bytes_max: usize) -> Result<Option<&[u8]>, PacketError> {
    if bytes.len() < 4 {
        return Ok(None);
    }
    let length = read_u32(bytes, 0) as usize;
    if length < HEADER_BYTES {
        return Err(PacketError::TooShort(length));
    }
    if length > packet_bytes_max {
        return Err(PacketError::TooLong {
            length,
            max: packet_bytes_max,
        });
    }
    Ok(bytes.get(..length))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    Whole(&'a [u8]),
    Fragment(Fragment<'a>),
}

/// A part of a message that exceeds the packet limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fragment<'a> {
    /// Ascends with each message that the sender splits.
    pub id: u64,
    /// Position of `bytes` in the message.
    pub offset: u32,
    /// Length of the whole message.
    pub total: u32,
    pub bytes: &'a [u8],
}

/// The frames of a packet, already checked.
#[derive(Clone, Debug)]
pub struct Frames<'a> {
    rest: &'a [u8],
}

impl<'a> Frames<'a> {
    /// The frames in `bytes`, up to the first one that does not fit.
    pub(crate) fn unchecked(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }
}

impl<'a> Iterator for Frames<'a> {
    type Item = Frame<'a>;

    fn next(&mut self) -> Option<Frame<'a>> {
        let (frame, rest) = next_frame(self.rest)?;
        self.rest = rest;
        Some(frame)
    }
}

pub fn frames(body: &[u8]) -> Result<Frames<'_>, PacketError> {
    let mut rest = body;
    while !rest.is_empty() {
        let at = body.len() - rest.len();
        rest = next_frame(rest).ok_or(PacketError::Frame(at))?.1;
    }
    Ok(Frames { rest: body })
}

fn next_frame(bytes: &[u8]) -> Option<(Frame<'_>, &[u8])> {
    let (head, rest) = bytes.split_at_checked(FRAME_HEADER_BYTES)?;
    let word = read_u32(head, 0);
    let (content, rest) = rest.split_at_checked((word & !FRAGMENT_FLAG) as usize)?;
    if word & FRAGMENT_FLAG == 0 {
        return Some((Frame::Whole(content), rest));
    }
    let (head, bytes) = content.split_at_checked(FRAGMENT_HEADER_BYTES - FRAME_HEADER_BYTES)?;
    Some((Frame::Fragment(fragment(head, bytes)), rest))
}

/// `head`: the header of the fragment, without its length.
pub(crate) fn fragment<'a>(head: &[u8], bytes: &'a [u8]) -> Fragment<'a> {
    Fragment {
        id: read_u64(head, 0),
        offset: read_u32(head, 8),
        total: read_u32(head, 12),
        bytes,
    }
}

/// A length on the wire. The checked limits keep it below 2^31.
pub(crate) fn wire_u32(length: usize) -> u32 {
    u32::try_from(length).expect("lengths are bounded by the packet and message limits")
}

pub(crate) fn read_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(read_field(bytes, at))
}

pub(crate) fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(read_field(bytes, at))
}

pub(crate) fn read_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(read_field(bytes, at))
}

pub(crate) fn read_field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[at..at + N]);
    field
}

#[cfg(test)]
#[path = "packet_tests.rs"]
mod tests;
