//! Two links of datagrams over memory, on paths that drop large or random datagrams.

use std::time::{Duration, Instant};

use twostep_crypto::SplitMix;

use super::super::Link;
use super::super::test_end::{End, RECEIVE_BYTES, converse, encrypting, limits, local, node};
use crate::hello::Local;
use crate::packet::{DATAGRAM_BYTES, Header, PACKET_BYTES_MIN, PacketKind};

const CHECK_EVERY: Duration = Duration::from_millis(50);
const MESSAGE: [u8; 5000] = [7; 5000];

struct Path {
    a: End,
    b: End,
    now: Instant,
}

impl Path {
    fn new(a: Local, b: Local) -> Path {
        let dialled = Link::dial(&a, node(2), [1; 16], limits(DATAGRAM_BYTES), 8 << 20);
        let accepted = Link::accept([2; 16], limits(DATAGRAM_BYTES), 8 << 20);
        let mut a = End::new(a, dialled.over_datagrams(RECEIVE_BYTES));
        let mut b = End::new(b, accepted.over_datagrams(RECEIVE_BYTES));
        converse(&mut a, &mut b, |_| true);
        let now = Instant::now();
        Path { a, b, now }
    }

    /// `a` sends a large message at each of these checks. Returns its largest data packet at the last.
    fn run(&mut self, checks: usize, mut passes: impl FnMut(&[u8]) -> bool) -> usize {
        let mut largest = 0;
        for _ in 0..checks {
            (self.now, largest) = (self.now + CHECK_EVERY, 0);
            self.b.received.clear();
            self.a.link.forget_under_way();
            self.a.send(&MESSAGE);
            self.a.link.probe_size(self.now);
            converse(&mut self.a, &mut self.b, |datagram| {
                if PacketKind::holds_messages(Header::read(datagram).kind) {
                    largest = largest.max(datagram.len());
                }
                passes(datagram)
            });
        }
        largest
    }
}

#[test]
fn datagrams_shrink_while_the_path_drops_large_ones() {
    let narrow = |datagram: &[u8]| datagram.len() <= 1372;
    for (a, b) in [(local(1, 9), local(2, 9)), (encrypting(1), encrypting(2))] {
        let mut path = Path::new(a, b);
        assert_eq!(path.run(30, |_| true), DATAGRAM_BYTES);
        assert!(!path.a.link.take_narrow_report());
        for is_first in [true, false] {
            assert_eq!(path.run(30, narrow), PACKET_BYTES_MIN);
            assert_eq!(path.b.received, [MESSAGE]);
            assert_eq!(path.a.link.take_narrow_report(), is_first);
            assert_eq!(path.run(22, |_| true), DATAGRAM_BYTES);
        }
    }
}

#[test]
fn random_loss_shrinks_nothing() {
    let (mut path, mut random) = (Path::new(local(1, 9), local(2, 9)), SplitMix(3));
    for _ in 0..4000 {
        let largest = path.run(1, |_| !random.next_u64().is_multiple_of(20));
        assert_eq!(largest, DATAGRAM_BYTES);
    }
}

#[test]
fn a_queue_that_takes_only_the_first_of_two_probes_shrinks_nothing() {
    let (mut path, mut probes) = (Path::new(local(1, 9), local(2, 9)), 0);
    let largest = path.run(200, |datagram| {
        let is_probe = Header::read(datagram).kind == 2 && datagram.get(32) == Some(&1);
        probes += usize::from(is_probe);
        !is_probe || probes % 2 == 1
    });
    assert_eq!((largest, probes), (DATAGRAM_BYTES, 20));
}

#[test]
fn a_peer_that_ignores_probes_gets_full_datagrams_and_two_probes_a_second() {
    let (mut path, mut probes) = (Path::new(local(1, 9), local(2, 9)), 0);
    let largest = path.run(200, |datagram| {
        let is_probe = Header::read(datagram).kind == PacketKind::Proof as u16;
        probes += usize::from(is_probe);
        !is_probe
    });
    assert_eq!((largest, probes), (DATAGRAM_BYTES, 20));
}

#[test]
fn small_messages_cause_no_probe() {
    let Path { mut a, mut b, now } = Path::new(local(1, 9), local(2, 9));
    a.send(&[1; 1000]);
    converse(&mut a, &mut b, |_| true);
    assert!(!a.link.probe_size(now));
}

#[test]
fn the_bytes_of_probes_and_answers_are_pinned() {
    let mut path = Path::new(local(1, 9), local(2, 9));
    let mut bodies = Vec::new();
    path.run(2, |datagram| {
        if Header::read(datagram).kind == 2 {
            bodies.push(datagram[32..].to_vec());
        }
        true
    });
    let large = [&[1][..], &[0; 1439]].concat();
    assert_eq!(bodies, [large, vec![1], vec![3], vec![2]]);
}
