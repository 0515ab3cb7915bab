//! Two links of datagrams over memory, with loss, disorder and forgeries.

use std::time::{Duration, Instant};

use super::super::test_end::{End, MTU, RECEIVE_BYTES, converse, good_pair};
use crate::link::SendOutcome;
use crate::packet::{FRAGMENT_BYTES_MIN, HEADER_BYTES};
use crate::retransmission::RETRANSMIT_BYTES_MAX;
use twostep_crypto::SplitMix;

#[test]
fn loss_disorder_and_duplicates_change_no_message() {
    let (mut a, mut b) = good_pair();
    let mut random = SplitMix(7);
    let message = |number: u64| {
        let size = [20, 700, 3_000, 65_536][usize::try_from(number % 4).unwrap()];
        let mut bytes = number.to_le_bytes().to_vec();
        bytes.resize(size, number.to_le_bytes()[0]);
        bytes
    };
    let (mut whole, mut lost, mut doubled) = (Vec::new(), 0, 0);
    for round in 0..100 {
        let numbers = round * 8..round * 8 + 8;
        for number in numbers.clone() {
            a.send(&message(number));
        }
        // Each datagram is duplicated, one in twenty is lost, and the order is random.
        let mut way: Vec<_> = a
            .outgoing()
            .into_iter()
            .flat_map(|one| [one.clone(), one])
            .collect();
        for at in (1..way.len()).rev() {
            let other = usize::try_from(random.next_u64() % (at as u64 + 1)).unwrap();
            way.swap(at, other);
        }
        let loses = round % 2 == 1;
        let before = b.received.len();
        for datagram in way {
            if loses && random.next_u64().is_multiple_of(20) {
                lost += 1;
                continue;
            }
            doubled += 1;
            b.receive(&datagram);
        }
        if !loses {
            assert_eq!(b.received.len() - before, 8, "nothing was lost");
        }
        whole.extend(numbers);
        converse(&mut a, &mut b, |_| true);
    }
    assert!(lost > 100 && b.strays > doubled / 3);
    let mut numbers = Vec::new();
    for bytes in &b.received {
        let number = u64::from_le_bytes(bytes[..8].try_into().unwrap());
        assert!(*bytes == message(number), "message {number} changed");
        numbers.push(number);
    }
    let count = numbers.len();
    numbers.sort_unstable();
    numbers.dedup();
    assert_eq!(numbers.len(), count, "none arrives twice");
    assert!(a.refused.is_none() && b.refused.is_none());
}

/// Carries datagrams both ways, except the one with this number, counted from 1.
fn converse_without(a: &mut End, b: &mut End, lost: usize) {
    let mut count = 0;
    converse(a, b, |_| {
        count += 1;
        count != lost
    });
}

fn carry_only_the_first(a: &mut End, b: &mut End) {
    let mut is_first = true;
    converse(a, b, |_| std::mem::take(&mut is_first));
}

#[test]
fn a_lost_fragment_loses_one_message_of_64_kib_and_not_the_next() {
    let (mut a, mut b) = good_pair();
    for fill in [1, 2] {
        a.send(&vec![fill; 65_536]);
    }
    converse_without(&mut a, &mut b, 20);
    assert_eq!(b.received, [vec![2; 65_536]]);
}

/// Carries messages while one in `one_in` datagrams is lost, and requests missing fragments.
/// Returns the number of rounds.
fn deliver_all(a: &mut End, b: &mut End, one_in: u64, messages: usize) -> usize {
    let mut random = SplitMix(11);
    let mut now = Instant::now();
    for round in 0..1000 {
        converse(a, b, |_| !random.next_u64().is_multiple_of(one_in));
        if b.received.len() >= messages {
            return round;
        }
        now = now.max(b.link.request_missing_at().expect("something is missing"));
        b.link.request_missing(now);
    }
    panic!("{} of {messages} messages arrived", b.received.len());
}

#[test]
fn lost_fragments_are_retransmitted_until_the_message_is_complete() {
    let (mut a, mut b) = good_pair();
    let gap = 100..9_000;
    for fill in 1..=10 {
        let parts: [&[u8]; 2] = [&[fill; 500], &[fill; 18_000]];
        let sent = a.link.send(&parts, std::slice::from_ref(&gap));
        assert_eq!(sent, SendOutcome::Queued);
    }
    // Each message has 16 fragments, and nine in ten messages lose at least one.
    let rounds = deliver_all(&mut a, &mut b, 8, 10);
    assert!((1..60).contains(&rounds), "{rounds} rounds");
    let mut fills: Vec<u8> = b.received.iter().map(|message| message[0]).collect();
    for message in &b.received {
        assert_eq!(*message, vec![message[0]; 18_500]);
    }
    fills.sort_unstable();
    assert_eq!(fills, (1..=10).collect::<Vec<u8>>(), "each once");
    assert!(b.link.request_missing_at().is_none() && a.refused.is_none() && b.refused.is_none());
}

#[test]
fn a_long_gap_is_retransmitted_in_parts() {
    let (mut a, mut b) = good_pair();
    a.send(&[4; 199_000]);
    carry_only_the_first(&mut a, &mut b);
    let mut most = 0;
    while let Some(at) = b.link.request_missing_at() {
        b.link.request_missing(at + Duration::from_secs(1));
        b.outgoing().iter().for_each(|datagram| a.receive(datagram));
        let again = a.outgoing();
        most = most.max(again.iter().map(Vec::len).sum());
        again.iter().for_each(|datagram| b.receive(datagram));
    }
    assert_eq!(b.received, [vec![4; 199_000]]);
    assert!((100_000..150_000).contains(&most), "{most} bytes at once");
}

/// The receiver would refuse a shorter fragment, and end the link.
#[test]
fn the_last_room_for_retransmissions_makes_no_short_fragment() {
    let sizes = RETRANSMIT_BYTES_MAX - 8_000..RETRANSMIT_BYTES_MAX;
    for size in sizes.step_by(FRAGMENT_BYTES_MIN / 2) {
        let (mut a, mut b) = good_pair();
        let messages = [vec![1; size], vec![2; 20_000]];
        for message in &messages {
            a.send(message);
            carry_only_the_first(&mut a, &mut b);
        }
        let mut now = Instant::now();
        while b.link.request_missing_at().is_some() && b.refused.is_none() {
            now += Duration::from_secs(1);
            b.link.request_missing(now);
            converse(&mut a, &mut b, |_| true);
        }
        b.received.sort_unstable();
        assert!(b.refused.is_none() && b.received == messages, "{size}");
    }
}

#[test]
fn requests_without_an_answer_end() {
    let (mut a, mut b) = good_pair();
    a.send(&[1; 50_000]);
    converse_without(&mut a, &mut b, 5);
    let mut asked = 0;
    while let Some(at) = b.link.request_missing_at() {
        assert!(b.link.request_missing(at) && b.outgoing().len() == 1);
        asked += 1;
        assert!(asked < 20, "it ends");
    }
    assert!(asked > 3 && b.received.is_empty());
    a.send(&[2; 50_000]);
    converse(&mut a, &mut b, |_| true);
    assert_eq!(b.received, [vec![2; 50_000]]);
}

#[test]
fn a_forged_or_replayed_request_is_a_stray() {
    let (mut a, mut b) = good_pair();
    a.send(&[1; 50_000]);
    converse_without(&mut a, &mut b, 5);
    let at = b.link.request_missing_at().unwrap();
    b.link.request_missing(at);
    let want = b.outgoing().remove(0);
    let mut forged = want.clone();
    forged[HEADER_BYTES] ^= 1;
    a.receive(&forged);
    assert!(a.strays == 1 && a.outgoing().is_empty());
    a.receive(&want);
    let again = a.outgoing();
    assert_eq!(again.len(), 1);
    a.receive(&want);
    assert!(a.strays == 2 && a.outgoing().is_empty());
    b.receive(&again[0]);
    assert_eq!(b.received, [vec![1; 50_000]]);
}

/// One read returns many datagrams. Anybody who knows the addresses can add one.
#[test]
fn a_datagram_above_the_mtu_takes_no_other_datagram_with_it() {
    let (mut a, mut b) = good_pair();
    a.send(b"before");
    let mut read = a.outgoing().concat();
    let mut long = vec![0; MTU + 1];
    let length = u32::try_from(long.len()).unwrap();
    long[..4].copy_from_slice(&length.to_le_bytes());
    read.extend_from_slice(&long);
    a.send(b"behind");
    read.extend(a.outgoing().concat());
    b.receive(&read);
    assert_eq!(b.received, [b"before", b"behind"]);
    assert_eq!(b.strays, 1);
}

#[test]
fn a_verified_close_ends_the_link() {
    let (mut a, mut b) = good_pair();
    a.link.push_close();
    for datagram in a.outgoing() {
        b.receive(&datagram);
    }
    assert!(b.closed && b.link.peer().is_none());
}

#[test]
fn packets_leave_when_credit_arrives() {
    let (mut a, mut b) = good_pair();
    for _ in 0..40 {
        a.send(&[5; 99_000]);
    }
    let mut most = 0;
    let mut rounds = 0;
    while a.link.queued_bytes() > 0 {
        let way = a.outgoing();
        most = most.max(way.iter().map(|one| one.len() + 1024).sum());
        way.iter().for_each(|datagram| b.receive(datagram));
        b.outgoing().iter().for_each(|datagram| a.receive(datagram));
        rounds += 1;
        assert!(rounds < 100, "credit arrives");
    }
    assert!(most <= RECEIVE_BYTES / 2, "{most} bytes in flight");
    assert_eq!(b.received.len(), 40);
}
