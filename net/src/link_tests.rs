//! Two links over memory: the handshake and its refusals.

use proptest::prelude::*;
use twostep_crypto::{ClusterId, Epoch, MacKey, Party, PublicIdentity, Scope};

use super::test_end::{self, End, encrypting, identity, local, local_that_knows, node};
use super::*;
use crate::hello::Directory;
use crate::refusal::Refusal;

const LIMITS: PacketLimits = PacketLimits {
    packet_bytes_max: 4096,
    message_bytes_max: 100_000,
};
const SEND_MAX: usize = 300_000;

/// Carries bytes both ways until both ends are silent, `chunk` bytes at a time.
fn converse(a: &mut End, b: &mut End, chunk: usize) {
    loop {
        let moved = carry(a, b, chunk) + carry(b, a, chunk);
        if moved == 0 {
            return;
        }
    }
}

fn carry(from: &mut End, to: &mut End, chunk: usize) -> usize {
    let bytes = from.link.outgoing().to_vec();
    for part in bytes.chunks(chunk) {
        to.receive(part);
    }
    from.link.sent(bytes.len());
    bytes.len()
}

fn pair(dialler: Local, acceptor: Local, expects: u8) -> (End, End) {
    let dial = Link::dial(&dialler, node(expects), [1; 16], LIMITS, SEND_MAX);
    let accept = Link::accept([2; 16], LIMITS, SEND_MAX);
    (End::new(dialler, dial), End::new(acceptor, accept))
}

fn good_pair() -> (End, End) {
    pair(local(1, 9), local(2, 9), 2)
}

fn is_readable(bytes: &[u8]) -> bool {
    bytes.windows(8).any(|part| part == [5; 8])
}

#[test]
fn encryption_hides_and_guards_all_of_a_message_even_its_gaps() {
    let (mut a, mut b) = pair(encrypting(1), encrypting(2), 2);
    converse(&mut a, &mut b, 7);
    let (message, gaps) = (vec![5; 9000], [10..3000, 5000..8000]);
    assert_eq!(a.link.send(&[&message], &gaps), SendOutcome::Queued);
    assert!(!is_readable(a.link.outgoing()));
    converse(&mut a, &mut b, 1000);
    assert_eq!(b.link.send(&[&message], &gaps), SendOutcome::Queued);
    assert_eq!(b.received, [message]);
    let mut changed = b.link.outgoing().to_vec();
    changed[1000] ^= 1;
    a.receive(&changed);
    assert_eq!(a.refused, Some(Refusal::BadTag));
}

#[test]
fn an_encrypted_datagram_can_replace_a_lost_proof_and_counts_once() {
    let (mut a, mut b) = test_end::pair_of(encrypting(1), encrypting(2), test_end::MTU);
    test_end::converse(&mut a, &mut b, |packet| {
        PacketKind::is_hello(Header::read(packet).kind)
    });
    assert!(a.up && !b.up);
    a.send(&[5; 100]);
    let datagram = a.outgoing().concat();
    assert!(!is_readable(&datagram));
    b.receive(&datagram.repeat(2));
    assert_eq!((b.received, b.strays), (vec![vec![5; 100]], 1));
}

#[test]
fn both_sides_learn_that_only_one_encrypts() {
    for (dialler, acceptor) in [(encrypting(1), local(2, 9)), (local(1, 9), encrypting(2))] {
        let (mut a, mut b) = pair(dialler, acceptor, 2);
        converse(&mut a, &mut b, 1000);
        assert_eq!([a.refused_us, b.refused], [Some(Refusal::Encryption); 2]);
    }
}

#[test]
fn an_ephemeral_key_of_a_man_in_the_middle_gets_no_link() {
    let (mut a, mut b) = pair(encrypting(1), encrypting(2), 2);
    let mut hello = Hello::read(a.link.outgoing()).unwrap();
    a.link.sent(HELLO_BYTES);
    hello.agree = identity(3).public().agree;
    b.receive(&hello.to_packet());
    converse(&mut a, &mut b, 1000);
    assert!(!a.up && !b.up);
}

#[test]
fn messages_arrive_in_both_directions_however_the_bytes_are_split() {
    for chunk in [1, 7, 100_000] {
        let (mut a, mut b) = good_pair();
        let early = a.link.send(&[b"early"], &[]);
        assert_eq!(early, SendOutcome::NoLink, "before the proof");
        converse(&mut a, &mut b, chunk);
        assert!(a.up && b.up);
        assert_eq!(a.link.peer().unwrap().party, node(2));
        let peer = b.link.peer().unwrap();
        assert_eq!((peer.party, peer.boot), (node(1), [1; 16]));
        let large = vec![5; 90_000];
        assert_eq!(a.link.send(&[b"he", b"llo"], &[]), SendOutcome::Queued);
        a.send(&large);
        assert_eq!(b.link.send(&[b""], &[]), SendOutcome::Queued);
        converse(&mut a, &mut b, chunk);
        assert_eq!(b.received, [b"hello".to_vec(), large]);
        assert_eq!(a.received, [Vec::new()]);
    }
}

fn assert_refused(mut a: End, mut b: End, by_acceptor: bool, reason: Refusal) {
    converse(&mut a, &mut b, 1000);
    let (refuser, other) = if by_acceptor { (b, a) } else { (a, b) };
    assert_eq!(refuser.refused, Some(reason));
    assert_eq!(other.refused_us, Some(reason), "the peer learns the reason");
    assert!(refuser.link.peer().is_none() && other.link.peer().is_none());
}

#[test]
fn every_mismatch_is_refused_by_name_on_both_sides() {
    let (a, b) = pair(local(1, 9), local(2, 8), 2);
    assert_refused(a, b, true, Refusal::Cluster);

    let mut later = local(2, 9);
    later.scope = Scope::new(ClusterId([9; 32]), Epoch(1));
    let (a, b) = pair(local(1, 9), later, 2);
    assert_refused(a, b, true, Refusal::Epoch);

    let (a, b) = pair(local(1, 9), local_that_knows(2, 9, &[(2, 2)]), 2);
    assert_refused(a, b, true, Refusal::UnknownParty);

    let (a, b) = pair(local(1, 9), local_that_knows(2, 9, &[(1, 7)]), 2);
    assert_refused(a, b, true, Refusal::UnknownKey);

    let (a, b) = pair(local_that_knows(1, 9, &[(2, 7)]), local(2, 9), 2);
    assert_refused(a, b, false, Refusal::UnknownKey);

    let (a, b) = pair(local(1, 9), local(2, 9), 3);
    assert_refused(a, b, true, Refusal::WrongParty);

    let (a, b) = pair(local(2, 9), local(2, 9), 2);
    assert_refused(a, b, true, Refusal::SameParty);
}

/// A dialler that shows the keys of node 1 but does not have them.
fn impostor() -> (End, End) {
    let (mut a, b) = good_pair();
    let mut hello = Hello::new(&a.local, node(2), [1; 16]).0;
    a.local.identity = identity(3).into();
    hello.boot = [4; 16];
    let packet = hello.to_packet();
    a.link = Link::accept([0; 16], LIMITS, SEND_MAX);
    a.link.outbox.bytes.extend_from_slice(&packet);
    a.link.state = State::Dialled {
        ephemeral: None,
        expects: node(2),
        hello: Box::new(packet),
    };
    (a, b)
}

/// A packet that was sealed with a wrong key.
fn forged(kind: PacketKind) -> Vec<u8> {
    let mut packet = Vec::new();
    Sealer::new(MacKey::from_bytes([0; 32]), LIMITS).push_packet(&mut packet, kind, &[]);
    packet
}

#[test]
fn a_dialler_without_its_private_keys_is_refused() {
    let (a, b) = impostor();
    // The impostor fails first: it cannot check the proof that it receives.
    assert_refused(a, b, false, Refusal::BadProof);

    let (mut a, mut b) = impostor();
    carry(&mut a, &mut b, 1000);
    let forged = forged(PacketKind::Proof);
    b.receive(&forged);
    assert_eq!(b.refused, Some(Refusal::BadProof));
    assert!(!b.up);
}

#[test]
fn a_recorded_handshake_cannot_be_replayed() {
    let (mut a, mut b) = good_pair();
    let mut recorded = a.link.outgoing().to_vec();
    carry(&mut a, &mut b, 1000);
    carry(&mut b, &mut a, 1000);
    recorded.extend_from_slice(a.link.outgoing());
    carry(&mut a, &mut b, 1000);
    assert!(b.up);
    b.link = Link::accept([3; 16], LIMITS, SEND_MAX);
    b.receive(&recorded);
    assert_eq!(b.refused, Some(Refusal::BadProof));
}

#[test]
fn data_before_the_proof_is_refused() {
    let (mut a, mut b) = good_pair();
    carry(&mut a, &mut b, 1000);
    let early = forged(PacketKind::Data);
    b.receive(&early);
    assert_eq!(b.refused, Some(Refusal::Unexpected));
}

#[test]
fn a_full_send_buffer_drops_and_never_grows() {
    let (mut a, mut b) = good_pair();
    converse(&mut a, &mut b, 1000);
    let message = vec![0; 10_000];
    let mut queued = 0;
    while a.link.send(&[&message], &[]) == SendOutcome::Queued {
        queued += 1;
    }
    assert!((25..30).contains(&queued), "{queued} messages");
    assert_eq!(a.link.send(&[&message], &[]), SendOutcome::Dropped);
    assert!(a.link.queued_bytes() <= SEND_MAX);
    let too_large = a.link.send(&[&vec![0; 100_001]], &[]);
    assert_eq!(too_large, SendOutcome::TooLarge);
    converse(&mut a, &mut b, 1000);
    assert_eq!(b.received.len(), queued);
    a.send(&message);
}

#[test]
fn an_unlisted_client_needs_an_open_directory_and_its_own_id() {
    struct Open;
    impl Directory for Open {
        fn public(&self, _: Party) -> Option<PublicIdentity> {
            None
        }
        fn open_to_clients(&self) -> bool {
            true
        }
    }
    let mine = identity(5).public();
    let (closed, mut open) = (local_that_knows(2, 9, &[]), local(2, 9));
    open.directory = Box::new(Open);
    let mut stranger = local(5, 9);
    stranger.me = Party::Client(mine.client_id());
    let hello = Hello::new(&stranger, node(2), [0; 16]).0;
    assert_eq!(hello.admit(&open).unwrap(), mine);
    let reason = |hello: &Hello, acceptor: &Local| hello.admit(acceptor).unwrap_err().reason;
    assert_eq!(reason(&hello, &closed), Refusal::UnknownParty);
    let other = Hello {
        from: Party::Client(identity(6).public().client_id()),
        ..hello
    };
    assert_eq!(reason(&other, &open), Refusal::UnknownParty);
    let as_node = Hello {
        from: node(1),
        ..hello
    };
    assert_eq!(reason(&as_node, &open), Refusal::UnknownParty);
}

proptest! {
    #[test]
    fn arbitrary_first_bytes_never_panic_nor_come_up(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let (_, mut b) = good_pair();
        b.receive(&bytes);
        prop_assert!(!b.up);
    }

    #[test]
    fn a_hello_with_any_bit_flipped_never_comes_up(bit in 0..HELLO_BYTES * 8) {
        let (mut a, mut b) = good_pair();
        let mut hello = a.link.outgoing().to_vec();
        hello[bit / 8] ^= 1 << (bit % 8);
        b.receive(&hello);
        a.link.sent(hello.len());
        converse(&mut a, &mut b, 1000);
        prop_assert!(!a.up && !b.up);
    }
}
