use std::ops::Range;

use proptest::prelude::*;
use twostep_crypto::MacKey;

use super::*;
use crate::pool::Pool;
use crate::reassembly::Reassembly;

const LIMITS: PacketLimits = PacketLimits {
    packet_bytes_max: 2048,
    message_bytes_max: 20_000,
};

fn key() -> MacKey {
    MacKey::from_bytes([7; 32])
}

fn sealed(messages: &[Vec<u8>]) -> Vec<u8> {
    let messages: Vec<_> = messages
        .iter()
        .map(|message| (message.clone(), vec![]))
        .collect();
    sealed_gapped(&messages)
}

fn sealed_gapped(messages: &[(Vec<u8>, Vec<Range<usize>>)]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut sealer = Sealer::new(key(), LIMITS);
    for (message, gaps) in messages {
        let (front, back) = message.split_at(message.len() / 3);
        sealer.push(&mut out, &[front, &[], back], gaps);
    }
    sealer.seal(&mut out);
    out
}

fn opened(mut bytes: &[u8]) -> Result<Vec<Vec<u8>>, PacketError> {
    let mut opener = Opener::new(key());
    let (mut reassembly, pool) = (Reassembly::new(LIMITS.message_bytes_max), Pool::new(0));
    let mut messages = Vec::new();
    while let Some(packet) = split(bytes, LIMITS.packet_bytes_max)? {
        for frame in opener.open(packet)? {
            match frame {
                Frame::Whole(message) => messages.push(message.to_vec()),
                Frame::Fragment(fragment) => {
                    messages.extend(reassembly.add(&fragment, &pool)?.map(|body| body.to_vec()));
                }
            }
        }
        bytes = &bytes[packet.len()..];
    }
    assert!(bytes.is_empty(), "sealed bytes are whole packets");
    Ok(messages)
}

#[test]
fn small_messages_share_a_packet_and_its_tag() {
    let out = sealed(&[b"one".to_vec(), Vec::new(), b"three".to_vec()]);
    assert_eq!(out.len(), HEADER_BYTES + 3 * FRAME_HEADER_BYTES + 8);
    assert_eq!(
        opened(&out).unwrap(),
        [b"one".to_vec(), Vec::new(), b"three".to_vec()]
    );
}

#[test]
fn packet_kinds_have_the_numbers_of_their_places() {
    for (code, kind) in (0..).zip(PacketKind::ALL) {
        assert_eq!(kind as u16, code);
        assert_eq!(PacketKind::from_code(code), Some(kind));
    }
    assert_eq!(PacketKind::from_code(12), None);
}

#[test]
fn every_flipped_bit_is_refused() {
    let out = sealed(&[b"message".to_vec()]);
    for bit in 0..out.len() * 8 {
        let mut bad = out.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        let outcome = split(&bad, LIMITS.packet_bytes_max).map(|packet| {
            packet.map(|packet| Opener::new(key()).open(packet).map(Iterator::count))
        });
        assert!(!matches!(outcome, Ok(Some(Ok(_)))), "bit {bit}");
    }
}

#[test]
fn a_tag_covers_everything_but_the_gaps() {
    let message: Vec<u8> = (0..100).collect();
    let gap = 30..70;
    let out = sealed_gapped(&[(b"first".to_vec(), vec![]), (message, vec![gap.clone()])]);
    let gap_at = HEADER_BYTES + 2 * FRAME_HEADER_BYTES + 5 + gap.start;
    for bit in 0..out.len() * 8 {
        let mut bad = out.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        let left_out = (gap_at..gap_at + gap.len()).contains(&(bit / 8));
        let packet = split(&bad, LIMITS.packet_bytes_max).ok().flatten();
        let frames = packet.and_then(|packet| Opener::new(key()).open(packet).ok());
        assert_eq!(frames.is_some(), left_out, "bit {bit}");
        if let Some(Frame::Whole(message)) = frames.and_then(|mut frames| frames.nth(1)) {
            assert_eq!(message[bit / 8 - gap_at + gap.start], bad[bit / 8]);
        }
    }
}

#[test]
fn a_packet_takes_a_bounded_list_of_gaps() {
    let gaps: Vec<Range<usize>> = (0..200).map(|at| 5 * at..5 * at + 4).collect();
    let message = vec![1; 1000];
    let mut out = sealed_gapped(&[(message.clone(), gaps)]);
    assert_eq!(opened(&out).unwrap(), [message]);
    let count = out.len() - 2;
    assert_eq!(usize::from(read_u16(&out, count)), gaps::GAPS_MAX);
    out[count] -= 1;
    assert_eq!(opened(&out), Err(PacketError::BadTag), "one entry less");
    out[count + 1] = 0xff;
    assert_eq!(opened(&out), Err(PacketError::Gaps), "too long a list");
}

#[test]
fn a_replayed_packet_is_refused() {
    let out = sealed(&[b"message".to_vec()]);
    let mut opener = Opener::new(key());
    assert_eq!(opener.open(&out).unwrap().count(), 1);
    let (counter, last) = (1, 1);
    let replayed = PacketError::Replayed { counter, last };
    assert_eq!(opener.open(&out).unwrap_err(), replayed);
}

#[test]
fn a_bad_length_is_refused_before_the_packet_is_complete() {
    assert_eq!(split(&[1, 0, 0], 2048), Ok(None));
    let error = |length: u32| split(&length.to_le_bytes(), 2048).unwrap_err();
    assert_eq!(error(31), PacketError::TooShort(31));
    let (length, max) = (2049, 2048);
    assert_eq!(error(2049), PacketError::TooLong { length, max });
    assert_eq!(split(&2048u32.to_le_bytes(), 2048), Ok(None));
}

#[test]
fn frames_that_exceed_their_packet_are_refused() {
    assert_eq!(frames(&[1, 0, 0]).unwrap_err(), PacketError::Frame(0));
    let outcome = frames(&[0, 0, 0, 0, 2, 0, 0, 0, 9]);
    assert_eq!(outcome.unwrap_err(), PacketError::Frame(4));
    let short_fragment = (FRAGMENT_FLAG | 15).to_le_bytes();
    let short_fragment = [&short_fragment[..], &[0; 15]].concat();
    let outcome = frames(&short_fragment);
    assert_eq!(outcome.unwrap_err(), PacketError::Frame(0));
}

proptest! {
    #[test]
    fn sealed_messages_open_unchanged(lengths in prop::collection::vec(prop_oneof![0usize..100, 1900..2100usize, 0..20_000usize], 0..12)) {
        let messages: Vec<Vec<u8>> = lengths.iter().enumerate().map(|(i, &len)| (0..len).map(|at| u8::try_from((at * 7 + i) % 251).unwrap()).collect()).collect();
        let bytes = sealed(&messages);
        prop_assert!(bytes.len() <= lengths.iter().map(|&len| LIMITS.wire_bytes_max(len)).sum());
        prop_assert_eq!(opened(&bytes).unwrap(), messages);
    }

    #[test]
    fn sealed_messages_with_gaps_open_unchanged(lengths in prop::collection::vec(prop_oneof![0usize..100, 1900..2100usize, 0..20_000usize], 0..12), step in 1usize..900, gap in 1usize..900) {
        let message = |len: usize| (0..len).map(|at| u8::try_from(at % 251).unwrap()).collect::<Vec<u8>>();
        let gaps = |len: usize| (step..len).step_by(step + gap).map(|at| at..len.min(at + gap)).collect::<Vec<_>>();
        let messages: Vec<_> = lengths.iter().map(|&len| (message(len), gaps(len))).collect();
        let bytes = sealed_gapped(&messages);
        prop_assert!(bytes.len() <= lengths.iter().map(|&len| LIMITS.wire_bytes_max(len)).sum());
        let messages: Vec<_> = messages.into_iter().map(|(message, _)| message).collect();
        prop_assert_eq!(opened(&bytes).unwrap(), messages);
    }

    #[test]
    fn arbitrary_bytes_are_refused_or_incomplete(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        if let Ok(Some(packet)) = split(&bytes, LIMITS.packet_bytes_max) {
            prop_assert!(Opener::new(key()).open(packet).is_err());
        }
    }

    #[test]
    fn arbitrary_frames_never_panic_nor_exceed_the_limit(body in prop::collection::vec(prop_oneof![Just(0u8), Just(128), any::<u8>()], 0..200)) {
        if let Ok(parsed) = frames(&body) {
            let (mut reassembly, pool) = (Reassembly::new(64), Pool::new(0));
            for frame in parsed {
                if let Frame::Fragment(fragment) = frame
                    && let Ok(Some(message)) = reassembly.add(&fragment, &pool)
                {
                    prop_assert!(message.len() <= 64);
                }
            }
        }
    }
}
