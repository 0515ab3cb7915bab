//! Reads that nobody orders.

use super::*;
use crate::client::Freshness;

/// Begins a read with token 7, and returns what the client sends.
fn read(client: &mut TestClient, freshness: Freshness) -> Vec<SentQuery> {
    let begun = client.core.read(b"?", freshness, 7, client.now);
    begun.unwrap();
    client.flush();
    std::mem::take(&mut client.sink.queries)
}

/// The number of the client's n-th read.
fn number(nth: u64) -> u64 {
    (1 << 63 | crate::client::core::mix(SEED) >> 2) + nth
}

/// A learner answers the client's n-th read, from a state with `decree`.
fn answer(client: &mut TestClient, from: u16, nth: u64, decree: u64, reply: &[u8]) {
    let answer = Message::Answer {
        number: number(nth),
        decree: Decree(decree),
        newest: false,
        reply: Some(reply),
    };
    client.receive(from, &answer);
}

fn frontier(client: &mut TestClient, from: u16, nth: u64, decree: u64) {
    let (number, decree) = (number(nth), Decree(decree));
    client.receive(from, &Message::Frontier { number, decree });
}

fn answered(decree: u64, reply: &[u8]) -> [(u64, Ended); 1] {
    [(7, Ended::Answered(Some((decree, Some(reply.to_vec())))))]
}

const UNANSWERED: [(u64, Ended); 1] = [(7, Ended::Answered(None))];

#[test]
fn two_equal_answers_end_a_read_and_raise_the_floor() {
    let mut client = TestClient::open();
    let sent = read(&mut client, Freshness::Stale);
    assert_eq!(sent, [(vec![0, 1, 2, 3], Some((3, false)))], "its session");
    answer(&mut client, 0, 1, 8, b"a");
    answer(&mut client, 1, 1, 2, b"a");
    assert_eq!(client.ended(), [], "below the floor");
    assert_eq!(client.sink.queries, [(vec![1], Some((3, false)))]);
    answer(&mut client, 1, 1, 6, b"a");
    // Learner 0 may lie about decree 8: nobody else has reached it.
    assert_eq!(client.ended(), []);
    answer(&mut client, 2, 1, 7, b"a");
    assert_eq!(client.ended(), answered(7, b"a"));
    client.sink.queries.clear();
    let sent = read(&mut client, Freshness::Stale);
    assert_eq!(sent, [(vec![0, 1, 2, 3], Some((7, false)))]);
    let later = read(&mut client, Freshness::After(Decree(20)));
    assert_eq!(later[0].1, Some((20, false)));
}

#[test]
fn answers_and_frontiers_for_other_processes_of_the_identity_do_not_count() {
    let mut client = TestClient::open();
    read(&mut client, Freshness::Fresh);
    // A client of release 0.1, and one with the next seed.
    let other = (1 << 63 | crate::client::core::mix(SEED + 1) >> 2) + 1;
    for (number, from) in [1, other]
        .into_iter()
        .flat_map(|n| (0..4).map(move |i| (n, i)))
    {
        let decree = Decree(5);
        let answer = Message::Answer {
            number,
            decree,
            newest: false,
            reply: Some(b"theirs"),
        };
        client.receive(from, &Message::Frontier { number, decree });
        client.receive(from, &answer);
    }
    (0..2).for_each(|from| answer(&mut client, from, 1, 6, b"mine"));
    assert_eq!(client.ended(), [], "no frontier has come");
    (0..3).for_each(|from| frontier(&mut client, from, 1, 6));
    assert_eq!(client.ended(), answered(6, b"mine"));
}

#[test]
fn a_call_raises_the_floor() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.executed(&[0, 1], seq, b"1");
    let sent = read(&mut client, Freshness::Stale);
    assert_eq!(sent[0].1, Some((9, false)));
}

#[test]
fn the_newest_state_needs_the_frontiers_of_acceptors() {
    let mut client = TestClient::open();
    let sent = read(&mut client, Freshness::Fresh);
    let expected = [(vec![0, 1, 2, 3], Some((3, true))), (vec![4, 5], None)];
    assert_eq!(sent, expected);
    for learner in [0, 1, 2] {
        answer(&mut client, learner, 1, 5, b"old");
    }
    frontier(&mut client, 0, 1, 5);
    frontier(&mut client, 4, 1, 6);
    assert_eq!(client.ended(), []);
    frontier(&mut client, 5, 1, 6);
    assert_eq!(client.ended(), [], "decree 6 may be decided");
    let again = std::mem::take(&mut client.sink.queries);
    assert_eq!(again, [(vec![0, 1, 2], Some((6, false)))]);
    for learner in [0, 1] {
        answer(&mut client, learner, 1, 6, b"new");
    }
    assert_eq!(client.ended(), answered(6, b"new"));
}

#[test]
fn a_question_is_ordered_if_the_answers_differ_or_are_late() {
    let mut client = TestClient::open();
    read(&mut client, Freshness::Stale);
    for (learner, reply) in [b"a", b"b", b"c", b"d"].into_iter().enumerate() {
        assert_eq!(client.ended(), []);
        answer(&mut client, u16::try_from(learner).unwrap(), 1, 5, reply);
    }
    assert_eq!(client.ended(), UNANSWERED, "no more answers will come");
    read(&mut client, Freshness::Stale);
    client.pass();
    assert_eq!(client.ended(), UNANSWERED);
    answer(&mut client, 0, 2, 5, b"a");
    answer(&mut client, 1, 2, 5, b"a");
    assert_eq!(client.ended(), [], "it has ended");

    let question = client.core.ask(client.session, b"?", 8, client.now);
    let (seq, sent) = (question.unwrap().0, client.flush());
    assert_eq!((sent[0].kind, sent[0].seq), (RequestKind::Query, seq));
    client.executed(&[0, 1], seq, b"a");
    assert_eq!(client.ended(), [(8, committed(b"a"))]);
}

#[test]
fn one_learner_is_enough_if_none_lies() {
    let mut client = TestClient::with(FaultModel::Crash, Admission::Link, |_| {});
    let sent = read(&mut client, Freshness::Stale);
    assert_eq!(sent, [(vec![0], Some((0, false)))]);
    client.core.link_down(NodeId(0), client.now);
    client.flush();
    let sent = std::mem::take(&mut client.sink.queries);
    assert_eq!(sent, [(vec![1], Some((0, false)))], "that one is gone");
    answer(&mut client, 2, 1, 5, b"a");
    assert_eq!(client.ended(), [], "nobody asked it");
    answer(&mut client, 1, 1, 5, b"a");
    assert_eq!(client.ended(), answered(5, b"a"));
    // A learner that hangs is not asked again.
    read(&mut client, Freshness::Stale);
    client.pass();
    assert_eq!(client.ended(), UNANSWERED);
    let sent = read(&mut client, Freshness::Stale);
    assert_eq!(sent, [(vec![2], Some((5, false)))]);
}

#[test]
fn a_leader_with_its_lease_answers_alone() {
    let mut client = TestClient::with(FaultModel::Crash, Admission::Link, |tuning| {
        tuning.read_lease = true;
    });
    client.status(1, 4, 9);
    let sent = read(&mut client, Freshness::Fresh);
    assert_eq!(sent, [(vec![1], Some((0, true))), (vec![0, 2], None)]);
    let answer = |newest| Message::Answer {
        number: number(1),
        decree: Decree(9),
        newest,
        reply: Some(b"a"),
    };
    client.receive(1, &answer(false));
    assert_eq!(client.ended(), [], "it has no lease");
    client.receive(1, &answer(true));
    assert_eq!(client.ended(), answered(9, b"a"));
}

/// Reads as a new follower does, from learners that answer after `round_trip`. Returns how many
/// reads it took. They begin with the n-th.
fn reads_until_answered(client: &mut TestClient, first: u64, round_trip: Duration) -> u64 {
    for nth in first..first + 10 {
        read(client, Freshness::Fresh);
        let arrival = client.now + round_trip;
        if client.core.deadline().is_some_and(|due| due < arrival) {
            client.pass();
            assert_eq!(client.ended(), UNANSWERED);
            continue;
        }
        client.now = arrival;
        (0..3).for_each(|from| frontier(client, from, nth, 5));
        (0..2).for_each(|from| answer(client, from, nth, 5, b"a"));
        assert_eq!(client.ended(), answered(5, b"a"));
        return nth - first + 1;
    }
    panic!("no read waits for {round_trip:?}");
}

fn with_defaults() -> TestClient {
    TestClient::with(FaultModel::Fab, Admission::Mac, |tuning| {
        *tuning = ClientTuning::default();
    })
}

#[test]
fn a_distant_client_that_only_reads_gets_answers() {
    for (one_way_ms, reads) in [(1, 1), (120, 1), (300, 1), (700, 2), (950, 3)] {
        let (mut client, round_trip) = (with_defaults(), Duration::from_millis(2 * one_way_ms));
        assert_eq!(reads_until_answered(&mut client, 1, round_trip), reads);
        let next = reads_until_answered(&mut client, reads + 1, round_trip);
        assert_eq!(next, 1, "it has measured {round_trip:?}");
    }
}

#[test]
fn the_timeout_of_reads_follows_the_round_trip_up_and_down() {
    let (mut client, ms) = (with_defaults(), Duration::from_millis(1));
    assert_eq!(reads_until_answered(&mut client, 1, ms), 1);
    assert_eq!(reads_until_answered(&mut client, 2, 600 * ms), 3);
    for nth in 5..25 {
        assert_eq!(reads_until_answered(&mut client, nth, ms), 1);
    }
    read(&mut client, Freshness::Fresh);
    assert_eq!(client.core.deadline(), Some(client.now + 200 * ms));
}

#[test]
fn a_read_that_asks_again_gets_one_more_round_trip() {
    let (mut client, round_trip) = (with_defaults(), Duration::from_millis(600));
    reads_until_answered(&mut client, 1, round_trip);
    read(&mut client, Freshness::Fresh);
    let due = client.core.deadline().unwrap();
    (0..3).for_each(|from| frontier(&mut client, from, 2, 6));
    (0..4).for_each(|from| answer(&mut client, from, 2, 5, b"old"));
    assert_eq!(client.core.deadline(), Some(due + round_trip));
}

#[test]
fn a_read_also_asks_the_nodes_whose_links_come_up_later() {
    let mut client = TestClient::new();
    (2..6).for_each(|node| client.core.link_down(NodeId(node), client.now));
    let sent = read(&mut client, Freshness::Fresh);
    assert_eq!(sent, [(vec![0, 1], Some((0, true)))]);
    [2, 4]
        .map(NodeId)
        .into_iter()
        .for_each(|node| client.core.link_up(node));
    client.flush();
    client.flush();
    let expected = [(vec![2], Some((0, true))), (vec![4], None)];
    assert_eq!(client.sink.queries, expected);
}

fn read_persistently(client: &mut TestClient, freshness: Freshness) {
    let begun = client
        .core
        .read_persistently(b"?", freshness, 7, client.now);
    begun.unwrap();
    client.flush();
}

/// Lets all time-outs pass that come before this time. Returns the nodes that got each `Query`.
fn asked_until(client: &mut TestClient, until: Time) -> Vec<Vec<u16>> {
    while client.core.deadline().is_some_and(|due| due < until) {
        client.pass();
    }
    client.now = until;
    let sent = std::mem::take(&mut client.sink.queries).into_iter();
    sent.filter_map(|(to, query)| query.map(|_| to)).collect()
}

#[test]
fn a_persistent_read_takes_answers_that_come_long_after_retry_max() {
    let mut client = with_defaults();
    let (begun, second) = (client.now, Duration::from_secs(1));
    read_persistently(&mut client, Freshness::Fresh);
    asked_until(&mut client, begun + 3 * second);
    (0..3).for_each(|from| frontier(&mut client, from, 1, 5));
    answer(&mut client, 0, 1, 5, b"a");
    asked_until(&mut client, begun + 10 * second);
    assert_eq!(client.ended(), []);
    answer(&mut client, 1, 1, 5, b"a");
    assert_eq!(client.ended(), answered(5, b"a"));
    read(&mut client, Freshness::Fresh);
    let due = client.core.deadline();
    assert_eq!(due, Some(client.now + 2 * second), "nothing was measured");
}

#[test]
fn a_persistent_read_asks_the_next_learner_and_still_hears_the_first() {
    let mut client = TestClient::with(FaultModel::Crash, Admission::Link, |_| {});
    let until = client.now + Duration::from_secs(1);
    read_persistently(&mut client, Freshness::Stale);
    assert_eq!(asked_until(&mut client, until), [[0], [1]]);
    answer(&mut client, 2, 1, 5, b"b");
    assert_eq!(client.ended(), [], "nobody asked it");
    answer(&mut client, 0, 1, 5, b"a");
    assert_eq!(client.ended(), answered(5, b"a"));
}

#[test]
fn a_persistent_read_ends_after_eight_repeats() {
    let mut client = with_defaults();
    let until = client.now + Duration::from_secs(18);
    read_persistently(&mut client, Freshness::Stale);
    assert_eq!(asked_until(&mut client, until).len(), 9);
    assert_eq!(client.ended(), UNANSWERED);
}

#[test]
fn persistent_reads_leave_most_places_to_others() {
    let mut client = with_defaults();
    (0..256).for_each(|_| read_persistently(&mut client, Freshness::Fresh));
    client.pass();
    assert_eq!(client.core.unresolved(), 64);
}

#[test]
fn ordinary_reads_take_no_place_of_a_persistent_one() {
    let mut client = with_defaults();
    (0..255).for_each(|_| drop(read(&mut client, Freshness::Fresh)));
    read_persistently(&mut client, Freshness::Fresh);
    client.pass();
    assert_eq!(client.core.unresolved(), 1);
}

#[test]
fn a_lease_does_not_make_the_answer_of_another_learner_fresh() {
    let mut client = TestClient::with(FaultModel::Crash, Admission::Link, |tuning| {
        tuning.read_lease = true;
    });
    client.status(1, 4, 9);
    client.core.link_down(NodeId(1), client.now);
    let sent = read(&mut client, Freshness::Fresh);
    assert_eq!(sent[0], (vec![0], Some((0, true))));
    answer(&mut client, 0, 1, 5, b"old");
    client.core.link_up(NodeId(1));
    client.core.link_down(NodeId(0), client.now);
    client.flush();
    let newest = Message::Answer {
        number: number(1),
        decree: Decree(9),
        newest: true,
        reply: Some(b"new"),
    };
    client.receive(1, &newest);
    assert_eq!(client.ended(), answered(9, b"new"));
}
