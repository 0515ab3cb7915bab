use proptest::prelude::*;
use twostep_crypto::MacKey;

use super::*;
use crate::outbox::Outbox;
use crate::packet::{PacketLimits, Sealer};

const LIMITS: PacketLimits = PacketLimits {
    packet_bytes_max: 16_384,
    message_bytes_max: 60_000,
};

/// The length of a message, whether its body is shared, and whether it has gaps.
type Shape = (usize, bool, bool);

fn key() -> MacKey {
    MacKey::from_bytes([7; 32])
}

fn message(place: usize, length: usize) -> Vec<u8> {
    let byte = |at: usize| (place + at / 3).to_le_bytes()[0];
    (0..length).map(byte).collect()
}

fn sealed(shapes: &[Shape]) -> Vec<u8> {
    let (mut sealer, mut outbox) = (Sealer::new(key(), LIMITS), Outbox::new(usize::MAX));
    for (place, &(length, shared, gapped)) in shapes.iter().enumerate() {
        let bytes = message(place, length);
        let (head, body) = bytes.split_at(length.min(9));
        let starts = (20..length.saturating_sub(300)).step_by(350);
        let gaps: Vec<_> = starts.filter(|_| gapped).map(|at| at..at + 300).collect();
        if shared && !body.is_empty() {
            sealer.push_shared(&mut outbox, head, &Body::from_vec(body.to_vec()), &gaps);
        } else {
            sealer.push(&mut outbox.bytes, &[head, body], &gaps);
        }
    }
    sealer.seal(&mut outbox.bytes);
    let mut stream = Vec::new();
    while outbox.pending() > 0 {
        let before = stream.len();
        stream.extend(outbox.parts().flatten().take(7001));
        outbox.sent(stream.len() - before);
    }
    stream
}

/// Opens all packets in parts, with reads of `step` bytes.
fn opened(mut stream: &[u8], step: usize) -> Result<Vec<Vec<u8>>, PacketError> {
    let (mut opener, pool) = (Opener::new(key()), Pool::new(0));
    let mut reassembly = Reassembly::new(LIMITS.message_bytes_max);
    let (mut packet, mut messages) = (LargePacket::default(), Vec::new());
    while let Some((header, rest)) = stream.split_first_chunk() {
        let length = read_u32(header, 0) as usize;
        if length < HEADER_BYTES || length > stream.len() {
            return Err(PacketError::TooShort(length));
        }
        packet.begin(header);
        stream = rest;
        while !packet.is_complete() {
            let room = packet.room(&mut reassembly);
            let placed = room.len().min(step);
            room[..placed].copy_from_slice(&stream[..placed]);
            packet.filled(placed, &mut reassembly);
            let read = &stream[placed..stream.len().min(step)];
            stream = &stream[placed + packet.add(read, &mut reassembly, &pool)?..];
        }
        packet.verify(&mut opener, &reassembly)?;
        for content in packet.contents() {
            messages.extend(match content {
                Content::Message(body) => Some(body.to_vec()),
                Content::Frame(Frame::Whole(bytes)) => Some(bytes.to_vec()),
                Content::Frame(Frame::Fragment(fragment)) => {
                    reassembly.add(&fragment, &pool)?.map(|body| body.to_vec())
                }
            });
        }
        packet.clear();
    }
    Ok(messages)
}

fn shapes(gapped: impl Strategy<Value = bool>) -> impl Strategy<Value = Vec<Shape>> {
    let length = prop_oneof![0..40usize, 0..6000usize, 15_000..50_000usize];
    prop::collection::vec((length, any::<bool>(), gapped), 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn messages_arrive_whole_and_in_order_however_the_reads_cut_them(
        shapes in shapes(any::<bool>()),
        step in prop_oneof![1..30usize, 1..70_000usize],
    ) {
        let sent = shapes.iter().enumerate().map(|(place, shape)| message(place, shape.0));
        prop_assert!(opened(&sealed(&shapes), step) == Ok(sent.collect()));
    }

    #[test]
    fn a_changed_byte_is_refused(
        shapes in shapes(Just(false)),
        at in prop_oneof![0..64usize, any::<usize>()],
        bit in 0..8,
    ) {
        let mut stream = sealed(&shapes);
        let at = at % stream.len();
        stream[at] ^= 1u8 << bit;
        prop_assert!(opened(&stream, 5000).is_err());
    }
}
