//! Handshakes between two links of datagrams, with losses and forgeries.

use twostep_crypto::{Identity, MacKey, Party};

use super::super::test_end::{End, MTU, converse, good_pair, limits, node, pair};
use super::*;
use crate::hello::cookie_packet;
use crate::packet::Sealer;
use crate::refusal::Refusal;

#[test]
fn lost_handshake_packets_are_retransmitted() {
    // The Hello, its answer, the Proof and two Credits: every subset is lost the first time.
    for lost in 0..32u32 {
        let (mut a, mut b) = pair(MTU);
        let mut count = 0;
        for _ in 0..10 {
            converse(&mut a, &mut b, |_| {
                count += 1;
                count > 5 || lost >> (count - 1) & 1 == 0
            });
            a.link.retransmit_hello();
            // As the loop does on a quiet link.
            a.link.push_credit();
        }
        assert!(a.up && b.up, "with the losses {lost:05b}");
        a.send(b"hello");
        converse(&mut a, &mut b, |_| true);
        assert_eq!(b.received, [b"hello"]);
    }
}

#[test]
fn packets_of_strangers_change_nothing() {
    let (mut a, mut b) = good_pair();
    let hello = Hello::new(&a.local, node(2), [8; 16])
        .0
        .to_datagram(MTU as u64);
    let hello = join(&hello, [0; COOKIE_BYTES]);
    let mut forged = Vec::new();
    let mut sealer = Sealer::new(MacKey::from_bytes([0; 32]), limits(MTU));
    sealer.push(&mut forged, &[b"forged"], &[]);
    sealer.seal(&mut forged);
    let refusal = Header::new(PacketKind::Refuse, HEADER_BYTES + 2, 0, MAGIC);
    let mut refusal = refusal.to_bytes().to_vec();
    refusal.extend([3, 0]);
    let mut closing = Vec::new();
    sealer.push_control(&mut closing, PacketKind::Close, &[]);
    let strange = [&hello[..], &forged, &refusal, &closing, &[7; 100], &[0; 33]];
    for datagram in strange {
        a.receive(datagram);
        b.receive(datagram);
    }
    assert_eq!((a.strays, b.strays), (strange.len(), strange.len()));
    assert!(a.outgoing().is_empty() && b.outgoing().is_empty());
    // The same during a handshake.
    let (mut c, mut d) = pair(MTU);
    let first = c.outgoing();
    for datagram in strange.iter().filter(|datagram| datagram[..] != hello[..]) {
        c.receive(datagram);
    }
    d.receive(&first[0]);
    for datagram in strange {
        d.receive(datagram);
    }
    let mut other = pair(MTU).1;
    other.receive(&hello[..]);
    for datagram in other.outgoing() {
        c.receive(&datagram);
    }
    converse(&mut c, &mut d, |_| true);
    assert!(c.up && d.up);
}

#[test]
fn an_answer_is_at_most_three_times_as_long_as_the_question() {
    let (mut a, mut b) = pair(MTU);
    let hello = a.outgoing().remove(0);
    let mut sent = 0;
    for _ in 0..10 {
        b.receive(&hello);
        let answer: usize = b.outgoing().iter().map(Vec::len).sum();
        assert!(answer <= 2 * hello.len(), "{answer} bytes");
        sent += answer;
    }
    b.link.refuse(&LinkError::malformed(&"x".repeat(1000)));
    sent += b.outgoing().iter().map(Vec::len).sum::<usize>();
    assert!(sent <= 10 * 3 * hello.len());
    let (_, mut silent) = pair(MTU);
    silent.link.refuse(&LinkError::handshake_timeout(5.0));
    assert!(silent.outgoing().is_empty(), "it knows no Hello");
}

#[test]
fn both_sides_learn_of_different_datagram_sizes() {
    let (mut a, mut b) = pair(1472);
    converse(&mut a, &mut b, |_| true);
    assert_eq!(b.refused, Some(Refusal::Mtu));
    assert!(
        matches!(a.link.unverified_refusal(), Some(UnverifiedRefusal::ByPeer(refused)) if refused.reason == Refusal::Mtu)
    );
}

/// All forgeries of an attacker that sees the question of `a` and knows every public key.
fn forged(a: &End, question: &[u8]) -> Vec<Vec<u8>> {
    let (hello, _) = split_datagram(question).unwrap();
    let echo = echo_of(hello);
    let mut strange = Hello::new(&a.local, node(1), [9; 16]).0;
    let of_another = join(&strange.to_datagram(echo), [0; COOKIE_BYTES]);
    (strange.from, strange.boot) = (node(2), [6; 16]);
    let unknown_key = join(&strange.to_datagram(echo), [0; COOKIE_BYTES]);
    let public = Identity::from_seed([2; 32]).public();
    (strange.sign, strange.agree) = (*public.sign.as_bytes(), public.agree);
    let unproved = join(&strange.to_datagram(echo), [3; COOKIE_BYTES]);
    strange.cluster.0[0] ^= 1;
    let other_cluster = join(&strange.to_datagram(echo), [3; COOKIE_BYTES]);
    let mut refusal = Vec::new();
    super::super::push_plain_refusal(&mut refusal, echo, &LinkError::bad_proof().to_body());
    let nonce = hello.last_chunk().unwrap();
    let cookie = cookie_packet(nonce, [5; COOKIE_BYTES]).to_vec();
    let mut other_version = cookie.clone();
    other_version[4] = 9;
    let hellos = [of_another, unknown_key, unproved, other_cluster].map(|hello| hello.to_vec());
    [&hellos[..], &[refusal, cookie, other_version]].concat()
}

#[test]
fn no_forged_answer_ends_an_attempt_before_the_proved_one_comes() {
    let all = {
        let mut a = pair(MTU).0;
        let question = a.outgoing().remove(0);
        forged(&a, &question)
    };
    assert_eq!(all.len(), 7);
    for first in 0..all.len() {
        let (mut a, mut b) = pair(MTU);
        let question = a.outgoing().remove(0);
        a.receive(&forged(&a, &question)[first]);
        assert!(!a.up && a.refused.is_none() && a.refused_us.is_none());
        assert!(a.link.retransmit_hello() || !a.outgoing().is_empty());
        b.receive(&question);
        converse(&mut a, &mut b, |_| true);
        assert!(a.up && b.up, "after forgery {first}");
        a.send(b"hello");
        converse(&mut a, &mut b, |_| true);
        assert_eq!(b.received, [b"hello"]);
    }
}

#[test]
fn only_a_few_answers_per_question_are_read() {
    let (mut a, mut b) = pair(MTU);
    let question = a.outgoing().remove(0);
    let flood = forged(&a, &question);
    for _ in 0..1000 {
        // This answer costs a key agreement: a good key without its proof.
        a.receive(&flood[2]);
    }
    assert_eq!(a.strays, 1000);
    b.receive(&question);
    let answer = b.outgoing();
    a.receive(&answer[0]);
    assert!(!a.up, "nothing more is looked at now");
    a.link.retransmit_hello();
    a.receive(&answer[0]);
    assert!(a.up, "but with the next question");
}

#[test]
fn a_cookie_is_returned_at_once_and_a_newer_one_replaces_it() {
    let (mut a, mut b) = pair(MTU);
    let question = a.outgoing().remove(0);
    assert_eq!(question[HELLO_BYTES..], [0; COOKIE_BYTES]);
    let nonce = *split_datagram(&question).unwrap().0.last_chunk().unwrap();
    for cookie in [[5; COOKIE_BYTES], [4; COOKIE_BYTES]] {
        a.receive(&cookie_packet(&nonce, cookie));
        let again = a.outgoing();
        assert_eq!(again.len(), 1);
        assert_eq!(again[0][..HELLO_BYTES], question[..HELLO_BYTES]);
        assert_eq!(again[0][HELLO_BYTES..], cookie);
        a.receive(&cookie_packet(&nonce, cookie));
        assert!(a.outgoing().is_empty(), "the cookie is not new");
    }
    // Nobody can make a cookie without having seen the question.
    a.receive(&cookie_packet(&[0; 16], [3; COOKIE_BYTES]));
    assert!(a.outgoing().is_empty());
    // Neither the key nor the identity of a question depends on the cookie.
    b.receive(&question);
    a.link.retransmit_hello();
    converse(&mut a, &mut b, |_| true);
    assert!(a.up && b.up && b.strays == 0);
}

#[test]
fn a_proof_cannot_serve_as_the_tag_of_a_packet() {
    let (mut a, mut b) = pair(MTU);
    b.receive(&a.outgoing()[0]);
    let answer = b.outgoing().remove(0);
    // The bytes that the proof covers, with the proof at the position of a packet's tag.
    let proof = &answer[HELLO_BYTES..];
    let packet = [&answer[..16], proof, &answer[16..HELLO_BYTES]].concat();
    assert_eq!(packet.len(), answer.len());
    a.receive(&answer);
    assert!(a.up);
    let strays = a.strays;
    a.receive(&packet);
    assert_eq!(a.strays, strays + 1);
    assert!(
        a.refused.is_none()
            && a.link.peer().map(|peer| peer.party) == Some(Party::Node(twostep_crypto::NodeId(2)))
    );
}
