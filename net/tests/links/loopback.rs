//! Loops over loopback: messages of all sizes, restarts, replaced links, slow readers, injected
//! faults.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::{
    Loop, PATIENCE, PAUSE, PAUSE_ME, PAUSE_ME_FOR_GOOD, Seen, Setup, client, identity, node, pair,
    reserved_address,
};
use twostep_crypto::NodeId;
use twostep_net::{
    Address, Direction, FaultRule, LinkDown, Net, NetError, PeerState, Refusal, RemoteEnd,
    SendOutcome, Transport,
};

fn message(number: u32, len: usize) -> Vec<u8> {
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.resize(len.max(4), number.to_le_bytes()[0]);
    bytes
}

fn ten_thousand_messages_and_some_of_a_mebibyte_are_echoed_in_order() {
    let (a, _b, link) = pair(Setup::node(1), Setup::node(2).echoing());
    let len = |number: u32| {
        if number.is_multiple_of(1000) {
            1 << 20
        } else {
            (number as usize * 37) % 300
        }
    };
    let mut next = 0;
    for batch in 0..20 {
        a.ask(move |net| {
            for number in batch * 500..(batch + 1) * 500 {
                let outcome = net.send(link, &message(number, len(number)));
                assert_eq!(outcome, SendOutcome::Queued);
            }
        });
        while next < (batch + 1) * 500 {
            let echo = a.until_message();
            assert!(echo == message(next, len(next)), "message {next}");
            next += 1;
        }
    }
    let counters = a.counters();
    let messages = (counters.messages_out, counters.messages_in);
    assert_eq!(messages, (10_000, 10_000));
    // A large message needs many datagrams of 1,472 bytes.
    let datagrams = match crate::config().transport {
        Transport::Tcp => 0,
        Transport::Udp => (12 << 20) / 1400,
    };
    let sealed = counters.packets_out;
    assert!(sealed < 1_000 + datagrams, "{sealed} packets");
    let writes = counters.syscalls.writes;
    assert!(writes < 2_000, "{writes} writes");
    assert!(counters.macs >= counters.packets_in + counters.packets_out);
}

fn one_message_in_parts_arrives_as_one() {
    let (a, b, link) = pair(Setup::node(1), Setup::node(2));
    let outcome = a.ask(move |net| net.send_parts(link, &[b"in ", b"", b"parts"]));
    assert_eq!(outcome, SendOutcome::Queued);
    assert_eq!(b.until_message(), b"in parts");
}

fn both_ways_at_once_with_messages_above_the_socket_buffers() {
    let (a, b, link) = pair(Setup::node(1), Setup::node(2));
    let back = b.ask(|net| net.link_to(NodeId(1))).unwrap();
    for number in 0..10 {
        a.send(link, message(number, 1 << 20));
        b.send(back, message(number + 100, 1 << 20));
    }
    for number in 0..10 {
        assert!(b.until_message() == message(number, 1 << 20));
        assert!(a.until_message() == message(number + 100, 1 << 20));
    }
}

fn a_restarted_peer_is_dialled_again_and_shows_another_boot_nonce() {
    let listen = reserved_address();
    let peer = || Setup {
        listen,
        ..Setup::node(2)
    };
    let (a, b, link) = pair(Setup::node(1), peer());
    let boot = a.ask(move |net| net.peer(link).unwrap().boot);
    assert_eq!(boot, b.boot);
    b.stop();
    let (end, why) = a.until_down();
    assert_eq!(end, RemoteEnd::Proved(node(2)));
    assert!(matches!(why, LinkDown::Closed | LinkDown::Io(_)), "{why}");
    let outcome = a.ask(move |net| net.send(link, b"to nobody"));
    assert_eq!(outcome, SendOutcome::NoLink);
    a.until("a refused dial", |net| {
        net.peers().any(|peer| {
            peer.last_error
                .is_some_and(|error| error.starts_with("cannot connect to"))
        })
    });
    let b = peer().start();
    let link = a.until_up(node(2));
    assert_ne!(a.ask(move |net| net.peer(link).unwrap().boot), boot);
    a.send(link, b"again".to_vec());
    assert_eq!(b.until_message(), b"again");
}

fn a_newer_connection_of_a_node_replaces_the_older() {
    let (a, b, _) = pair(Setup::node(1), Setup::node(2));
    // A second process with the same identity, as after a restart whose old connection is still
    // open.
    let twin = Setup::node(1).start();
    a.ask(|net| net.undial(node(2)));
    a.until_down();
    a.dial(&b);
    a.until_up(node(2));
    // The side that dials is up first. The twin must not overtake its proof.
    b.until_up(node(1));
    twin.dial(&b);
    twin.until_up(node(2));
    let (_, why) = a.until_down();
    assert!(
        matches!(&why, LinkDown::RefusedUs(refused) if refused.reason == Refusal::Replaced),
        "{why}"
    );
    a.ask(|net| net.undial(node(2)));
    b.until("the replacement", |net| {
        net.counters().refused(Refusal::Replaced) >= 1 && net.link_to(NodeId(1)).is_some()
    });
}

fn two_processes_with_one_identity_are_named() {
    let server = Setup::node(2).start();
    let twins = [Setup::node(1).start(), Setup::node(1).start()];
    for twin in &twins {
        twin.dial(&server);
    }
    for twin in &twins {
        let named = |why: LinkDown| {
            let words =
                "it refused us: another process uses our identity, node 1, too; stop one of them";
            why.to_string().starts_with(words)
        };
        while !named(twin.until_down().1) {}
    }
    assert!(server.counters().refused(Refusal::TwoProcesses) >= 2);
}

/// The second address stands for the one that a machine gets under its old name.
fn names_are_resolved_at_each_dial_and_one_that_fails_concerns_one_peer() {
    let (a, b) = (Setup::node(1).start(), Setup::node(2).start());
    let dial = |party, address: String| {
        let address: Address = address.parse().unwrap();
        a.ask(move |net| net.dial(party, address));
    };
    dial(node(3), "gone.invalid:1".to_owned());
    let (end, why) = a.until_down();
    assert_eq!(end, RemoteEnd::Dialled(node(3)));
    assert!(matches!(why, LinkDown::Unresolved { .. }), "{why}");
    dial(node(2), format!("localhost:{}", b.addr.port()));
    a.until_up(node(2));
    a.until("further attempts", |net| {
        let why = |peer: PeerState| peer.last_error.unwrap_or_default();
        let mut peers = net.peers().filter(|peer| peer.party == node(3));
        peers.any(|peer| why(peer).starts_with("cannot resolve gone.invalid"))
    });
    a.ask(|net| net.undial(node(3)));
    b.stop();
    let (end, _) = a.until_down();
    assert_eq!(
        end,
        RemoteEnd::Proved(node(2)),
        "one report for all failures"
    );
}

fn a_client_may_hold_several_connections_up_to_a_bound() {
    let server = Setup::node(1)
        .limits(|limits| limits.links_per_client_max = 2)
        .start();
    let clients: Vec<Loop> = (0..2).map(|_| Setup::client(101).start()).collect();
    for one in &clients {
        one.dial(&server);
        one.until_up(node(1));
        server.until_up(client(101));
    }
    let third = Setup::client(101).start();
    third.dial(&server);
    // The client is up before the server has received its proof.
    let (_, why) = third.until_down();
    assert!(
        matches!(&why, LinkDown::RefusedUs(refused) if refused.reason == Refusal::TooManyLinks),
        "{why}"
    );
    let counters = server.counters();
    let refusals: u64 = counters.refusals().map(|(_, count)| count).sum();
    assert_eq!(counters.refused(Refusal::TooManyLinks), refusals);
    let other = Setup::client(102).start();
    other.dial(&server);
    other.until_up(node(1));
}

fn both_sides_learn_of_a_mismatch() {
    let stranger = |setup: Setup, reason: Refusal, words: &str| {
        let b = Setup::node(2).start();
        let a = setup.start();
        a.dial(&b);
        let (end, why) = b.until_down();
        let LinkDown::Refused(ours) = &why else {
            panic!("{why}")
        };
        assert_eq!((end, ours.reason), (RemoteEnd::Claimed(a.me), reason));
        let (end, why) = a.until_down();
        let LinkDown::RefusedUs(refused) = &why else {
            panic!("{why}")
        };
        assert_eq!((end, refused.reason), (RemoteEnd::Dialled(b.me), reason));
        assert!(refused.detail.contains(words), "{refused}");
        a.until("the reason in the peer's state", move |net| {
            net.peers().any(|peer| {
                peer.party == node(2)
                    && peer.link.is_none()
                    && peer
                        .last_error
                        .is_some_and(|error| error.contains(reason.name()))
            })
        });
        assert!(b.counters().refused(reason) >= 1 && a.counters().refused_us(reason) >= 1);
    };
    let mut other_cluster = Setup::node(1);
    other_cluster.cluster = 2;
    let words = "it belongs to cluster 010101010101…, we are of 020202020202…";
    stranger(other_cluster, Refusal::Cluster, words);
    let mut unlisted = Setup::node(1);
    unlisted.me = node(77);
    let words = "does not list us, node 77";
    stranger(unlisted, Refusal::UnknownParty, words);
    let mut other_key = Setup::node(1);
    other_key.seed = 9;
    let words = "lists another key for us, node 1";
    stranger(other_key, Refusal::UnknownKey, words);
}

fn a_node_that_is_replaced_between_its_hello_and_its_proof_gets_no_link() {
    static IS_REPLACED: AtomicBool = AtomicBool::new(false);
    let mut listener = Setup::node(2);
    listener.directory = |_| {
        let is_replaced = IS_REPLACED.swap(true, Ordering::Relaxed);
        Some(identity(if is_replaced { 9 } else { 1 }).public())
    };
    let (replaced, listener) = (Setup::node(1).start(), listener.start());
    replaced.dial(&listener);
    listener.until("the refusal", |net| {
        net.counters().refused(Refusal::UnknownKey) > 0
    });
    assert_eq!(listener.counters().links_up, 0);
}

fn a_slow_reader_costs_bounded_memory_and_nobody_else() {
    let (a, b, slow) = pair(Setup::node(1), Setup::node(2));
    let c = Setup::node(3).start();
    a.dial(&c);
    let quick = a.until_up(node(3));
    let (release, hold) = std::sync::mpsc::channel::<()>();
    b.tell(move |_| {
        let released = hold.recv_timeout(PATIENCE);
        assert!(released.is_ok(), "the test releases the loop");
    });
    let bound = a.ask(|net| net.limits().send_bytes_max);
    let mut dropped = 0;
    let end = Instant::now() + PATIENCE / 2;
    while dropped < 20 {
        assert!(Instant::now() < end, "the send buffer fills up");
        let outcome = a.try_send(slow, vec![1; 1 << 20]);
        dropped += u64::from(outcome == SendOutcome::Dropped);
        assert!(a.ask(move |net| net.queued_bytes(slow)) <= bound);
    }
    assert_eq!(a.counters().dropped_full, dropped);
    a.send(quick, b"not held up".to_vec());
    assert_eq!(c.until_message(), b"not held up");
    release.send(()).unwrap();
    a.until("the drain", move |net| net.queued_bytes(slow) == 0);
    a.send(slow, b"still up".to_vec());
    while b.until_message() != b"still up" {}
}

fn a_paused_link_delays_nobody_else() {
    let (a, b, paused) = pair(Setup::node(1), Setup::node(2));
    let c = Setup::node(3).start();
    b.dial(&c);
    c.until_up(node(2));
    let other = c.ask(|net| net.link_to(NodeId(2))).unwrap();
    a.ask(move |net| {
        for message in [PAUSE_ME_FOR_GOOD, &message(7, 100_000)] {
            assert_eq!(net.send(paused, message), SendOutcome::Queued);
        }
    });
    assert_eq!(b.until_message(), PAUSE_ME_FOR_GOOD);
    c.send(other, b"not held up".to_vec());
    assert_eq!(b.until_message(), b"not held up");
}

fn a_paused_link_loses_the_rest_of_one_packet_and_continues() {
    let (a, b, paused) = pair(Setup::node(1), Setup::node(2));
    let large = message(7, 100_000);
    let sent = Instant::now();
    let last = large.clone();
    a.ask(move |net| {
        for message in [PAUSE_ME, b"in the same packet", &last] {
            assert_eq!(net.send(paused, message), SendOutcome::Queued);
        }
    });
    assert_eq!(b.until_message(), PAUSE_ME);
    assert!(b.until_message() == large);
    assert!(sent.elapsed() >= PAUSE, "{:?}", sent.elapsed());
    a.send(paused, b"as usual".to_vec());
    assert_eq!(b.until_message(), b"as usual");
}

fn links_of_a_client_that_does_not_read_share_a_bound() {
    let server = Setup::node(2).start();
    let bound = server.ask(|net| net.limits().send_bytes_max);
    let mut queued = 0;
    let clients: Vec<Loop> = (0..6).map(|_| Setup::client(101).start()).collect();
    for one in &clients {
        one.dial(&server);
        let link = server.until_up(one.me);
        queued += server.ask(move |net| {
            while net.send(link, &[0; 60_000]) == SendOutcome::Queued {}
            net.queued_bytes(link)
        });
    }
    assert!(queued <= 3 * bound, "{queued} bytes");
}

fn a_message_above_the_limit_is_not_sent() {
    let (a, _b, link) = pair(Setup::node(1), Setup::node(2));
    let outcome = a.try_send(link, vec![0; (8 << 20) + 1]);
    assert_eq!(outcome, SendOutcome::TooLarge);
    assert_eq!(a.counters().dropped_too_large, 1);
}

fn set_rule(of: &Loop, direction: Direction, rule: FaultRule) {
    of.ask(move |net: &mut Net| net.faults().set_everyone(direction, rule));
}

fn faults_cut_one_way_duplicate_and_delay_and_end() {
    let (a, b, link) = pair(Setup::node(1), Setup::node(2));
    let back = b.ask(|net| net.link_to(NodeId(1))).unwrap();
    set_rule(&a, Direction::Out, FaultRule::cut());
    a.send(link, b"lost".to_vec());
    b.send(back, b"the other way".to_vec());
    assert_eq!(a.until_message(), b"the other way");

    let twice = FaultRule {
        duplicate_ppm: 1_000_000,
        ..FaultRule::default()
    };
    set_rule(&a, Direction::Out, twice);
    a.send(link, b"twice".to_vec());
    assert_eq!([b.until_message(), b.until_message()], [b"twice", b"twice"]);

    let delay = Duration::from_millis(80);
    let late = FaultRule {
        delay_min: delay,
        delay_max: delay,
        ..FaultRule::default()
    };
    for (slow, direction) in [(&a, Direction::Out), (&b, Direction::In)] {
        a.ask(|net| net.faults().clear());
        set_rule(slow, direction, late);
        let sent = Instant::now();
        a.send(link, b"late".to_vec());
        assert_eq!(b.until_message(), b"late");
        assert!(sent.elapsed() >= delay, "{:?}", sent.elapsed());
    }

    b.ask(|net| net.faults().clear());
    a.send(link, b"as usual".to_vec());
    assert_eq!(b.until_message(), b"as usual");
    assert_eq!(a.ask(|net| net.faults().counts().lost), 1);
}

fn loss_loses_about_its_share() {
    let (a, b, link) = pair(Setup::node(1), Setup::node(2));
    let loss = FaultRule {
        loss_ppm: 300_000,
        ..FaultRule::default()
    };
    set_rule(&a, Direction::Out, loss);
    a.ask(move |net| {
        for number in 0..2_000 {
            assert_eq!(net.send(link, &message(number, 8)), SendOutcome::Queued);
        }
        net.faults().clear();
        assert_eq!(net.send(link, b"end"), SendOutcome::Queued);
    });
    let mut received = 0;
    while b.until_message() != b"end" {
        received += 1;
    }
    assert!(
        (1_300..1_500).contains(&received),
        "{received} of 2000 arrived"
    );
}

fn a_port_in_use_is_named_with_the_remedy() {
    let taken = Setup::node(1).start();
    let mut reactor = Setup::node(2).reactor();
    let error = reactor.listen(taken.addr).unwrap_err();
    assert!(matches!(error, NetError::AddressInUse(addr) if addr == taken.addr));
    let words = error.to_string();
    let remedy = words.contains(&taken.addr.to_string()) && words.contains("stop the process");
    assert!(remedy, "{words}");
}

fn a_closed_link_is_reported_and_dialled_again() {
    let (a, b, link) = pair(Setup::node(1), Setup::node(2));
    a.ask(move |net| net.close(link));
    assert!(
        matches!(a.until_down(), (end, LinkDown::ClosedHere) if end == RemoteEnd::Proved(node(2)))
    );
    assert!(matches!(b.until_down(), (end, LinkDown::Closed) if end == RemoteEnd::Proved(node(1))));
    assert_ne!(a.until_up(node(2)), link, "ids are never reused");
    a.ask(|net| net.undial(node(2)));
    assert!(matches!(a.until_down(), (_, LinkDown::ClosedHere)));
    let event = a.events.recv_timeout(Duration::from_millis(300));
    assert!(event.is_err(), "nobody dials any more");
    assert!(!matches!(b.next(), Seen::Message(..)));
}

fn idle_loops_sleep() {
    let (a, _b, _) = pair(Setup::node(1), Setup::node(2));
    let before = a.counters().turns;
    std::thread::sleep(Duration::from_millis(200));
    let turns = a.counters().turns - before;
    assert!(turns <= 4, "{turns} turns without work");
}

fn nodes_that_dial_each_other_settle_on_one_link() {
    let (a, b) = (Setup::node(1).start(), Setup::node(2).start());
    a.dial(&b);
    b.dial(&a);
    let mut quiet = 0;
    let end = Instant::now() + PATIENCE;
    while quiet < 10 {
        assert!(Instant::now() < end, "they settle in time");
        let before = a.counters().links_up + b.counters().links_up;
        std::thread::sleep(Duration::from_millis(50));
        let after = a.counters().links_up + b.counters().links_up;
        quiet = if before == after { quiet + 1 } else { 0 };
    }
    let link = a.ask(|net| net.link_to(NodeId(2))).expect("a link is up");
    a.send(link, b"settled".to_vec());
    assert_eq!(b.until_message(), b"settled");
}

fn undialling_leaves_links_that_the_other_side_opened() {
    let (a, b, link) = pair(Setup::node(1), Setup::node(2));
    b.ask(|net| net.undial(node(1)));
    a.send(link, b"still up".to_vec());
    assert_eq!(b.until_message(), b"still up");
}

crate::common::link_tests!(
    ten_thousand_messages_and_some_of_a_mebibyte_are_echoed_in_order,
    one_message_in_parts_arrives_as_one,
    both_ways_at_once_with_messages_above_the_socket_buffers,
    a_restarted_peer_is_dialled_again_and_shows_another_boot_nonce,
    a_newer_connection_of_a_node_replaces_the_older,
    two_processes_with_one_identity_are_named,
    names_are_resolved_at_each_dial_and_one_that_fails_concerns_one_peer,
    a_client_may_hold_several_connections_up_to_a_bound,
    both_sides_learn_of_a_mismatch,
    a_node_that_is_replaced_between_its_hello_and_its_proof_gets_no_link,
    a_slow_reader_costs_bounded_memory_and_nobody_else,
    a_paused_link_delays_nobody_else,
    a_paused_link_loses_the_rest_of_one_packet_and_continues,
    links_of_a_client_that_does_not_read_share_a_bound,
    a_message_above_the_limit_is_not_sent,
    faults_cut_one_way_duplicate_and_delay_and_end,
    loss_loses_about_its_share,
    a_port_in_use_is_named_with_the_remedy,
    a_closed_link_is_reported_and_dialled_again,
    idle_loops_sleep,
    nodes_that_dial_each_other_settle_on_one_link,
    undialling_leaves_links_that_the_other_side_opened,
);
