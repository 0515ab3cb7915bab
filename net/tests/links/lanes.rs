//! What a node with several loops needs: a shared address, and loops that do not read while they
//! are full.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{Loop, PATIENCE, Setup, node, pair, reserved_address};
use twostep_net::{NetError, SendOutcome, free_address};

fn loops_that_share_an_address_serve_every_connection_once() {
    let addr = free_address(reserved_address()).unwrap();
    let share = || {
        let mut setup = Setup::node(9);
        (setup.listen, setup.shared) = (addr, true);
        setup.start()
    };
    let lanes = [share(), share()];
    let peers: Vec<Loop> = (1..=8).map(|id| Setup::node(id).start()).collect();
    for peer in &peers {
        peer.ask(move |net| net.dial(node(9), addr));
        peer.until_up(node(9));
    }
    // The side that dialled is up first.
    let end = Instant::now() + PATIENCE;
    for peer in &peers {
        let me = peer.me.node().unwrap();
        let served = || {
            let served = lanes
                .iter()
                .filter(|lane| lane.ask(move |net| net.link_to(me)).is_some());
            served.count()
        };
        while served() == 0 && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(served(), 1, "{me}");
    }
    let mut sum = lanes[0].counters();
    sum.add(&lanes[1].counters());
    assert_eq!((sum.links_up, sum.accepted), (8, 8));
    let taken = free_address(addr);
    assert!(matches!(taken, Err(NetError::AddressInUse(taken)) if taken == addr));
    let mut stranger = Setup::node(9).reactor();
    assert!(matches!(
        stranger.listen(addr),
        Err(NetError::AddressInUse(_))
    ));
}

fn a_loop_without_room_reads_nothing_and_loses_nothing() {
    const MESSAGES: u32 = 200;
    let is_full = Arc::new(AtomicBool::new(false));
    let mut setup = Setup::node(2);
    setup.is_full = Arc::clone(&is_full);
    let (a, b, link) = pair(Setup::node(1), setup);
    is_full.store(true, Ordering::Release);
    let before = b.counters();
    a.ask(move |net| {
        for number in 0..MESSAGES {
            assert_eq!(net.send(link, &number.to_le_bytes()), SendOutcome::Queued);
        }
    });
    std::thread::sleep(Duration::from_millis(50));
    let waiting = b.counters();
    assert_eq!(waiting.messages_in, before.messages_in);
    let turns = waiting.turns - before.turns;
    assert!(turns < 20, "it sleeps meanwhile: {turns} turns");
    is_full.store(false, Ordering::Release);
    // Whoever makes room wakes the loop.
    b.tell(|_| {});
    for number in 0..MESSAGES {
        assert_eq!(b.until_message(), number.to_le_bytes());
    }
}

fn a_loop_that_runs_out_of_room_reads_no_further_link_and_begins_with_those_it_left_out() {
    const PEERS: u8 = 5;
    let is_full = Arc::new(AtomicBool::new(false));
    let mut setup = Setup::node(9);
    (setup.is_full, setup.full_after_one) = (Arc::clone(&is_full), true);
    let full = setup.start();
    let peers: Vec<Loop> = (1..=PEERS).map(|id| Setup::node(id).start()).collect();
    let links: Vec<_> = peers
        .iter()
        .map(|peer| {
            peer.dial(&full);
            full.until_up(peer.me);
            peer.until_up(full.me)
        })
        .collect();
    is_full.store(true, Ordering::Release);
    for (peer, link) in peers.iter().zip(&links) {
        peer.send(*link, vec![peer.me.node().unwrap().0.to_le_bytes()[0]]);
    }
    // When a loop answers, it has written the messages of its previous turn. When they have arrived
    // is unknown, since the receiver does not read, so allow the kernel some time.
    for one in &peers {
        one.ask(|_| ());
    }
    thread::sleep(Duration::from_millis(200));
    for _ in 0..2 {
        full.ask(|_| ());
    }
    let mut senders = Vec::new();
    for round in 0..2 * PEERS {
        is_full.store(false, Ordering::Release);
        // Waits for a turn that began with room.
        full.ask(|_| ());
        let message = full.until_message();
        // When the loop answers, it has finished the reads of its previous turn.
        full.ask(|_| ());
        let more = full.events.try_recv();
        assert!(more.is_err(), "with room for one message, also {more:?}");
        let from = usize::from(message[0]) - 1;
        if round < PEERS {
            peers[from].send(links[from], message.clone());
        }
        senders.push(message[0]);
    }
    for half in senders.chunks_mut(usize::from(PEERS)) {
        half.sort_unstable();
        assert_eq!(half, (1..=PEERS).collect::<Vec<u8>>());
    }
}

crate::common::link_tests!(
    loops_that_share_an_address_serve_every_connection_once,
    a_loop_without_room_reads_nothing_and_loses_nothing,
    a_loop_that_runs_out_of_room_reads_no_further_link_and_begins_with_those_it_left_out,
);
