//! Tests of retries, of calls without an answer, and of a change of the leader.

use super::*;

#[test]
fn retries_are_signed_go_to_all_nodes_and_back_off() {
    let (mut client, _) = TestClient::with_sent_call();
    let start = client.now;
    let mut waits = Vec::new();
    let mut before = start;
    for _ in 0..7 {
        let sent = client.pass();
        let expected = SentRequest {
            to: vec![0, 1, 2, 3],
            retry: true,
            proof: "signature",
            kind: RequestKind::Operation,
            session: SESSION,
            seq: 1,
            operation: b"incr".to_vec(),
        };
        if sent.is_empty() {
            break;
        }
        assert_eq!(sent, [expected]);
        waits.push((client.now - before).as_millis());
        before = client.now;
    }
    assert_eq!(waits, [100, 200, 400, 800, 1600], "doubling");
    // Then the deadline of the call.
    assert_eq!(client.now, start + Duration::from_secs(5));
    assert_eq!(client.ended(), [(5, Ended::Unknown(1))]);
    assert_eq!(client.core.deadline(), None);
    assert_eq!(client.core.counters().retries, 5);
    client.executed(&[0, 1], 1, b"1");
    assert_eq!(client.ended(), [], "it has ended already");
}

/// Only a client's retry makes the proposers replace a leader. So a client must not wait for a link
/// to the leader before it begins.
#[test]
fn a_client_starts_without_any_one_node() {
    for missing in 0..6 {
        let mut client = TestClient::new();
        client.core.link_down(NodeId(missing), client.now);
        assert!(client.core.reachable(), "without node {missing}");
        client.core.open_session(1000, client.now).unwrap();
        let mut sent = client.flush();
        if missing == 0 {
            assert_eq!((&sent[0].to[..], sent[0].retry), (&[1][..], false));
            sent = client.pass();
            assert_eq!((&sent[0].to[..], sent[0].retry), (&[1, 2, 3][..], true));
        }
        assert_eq!(sent.len(), 1);
    }
    let mut client = TestClient::new();
    for node in [1, 2, 3] {
        client.core.link_down(NodeId(node), client.now);
    }
    assert!(!client.core.reachable(), "one learner may lie");
}

impl TestClient {
    fn wants_signature(&mut self, from: u16, regency: u64, bundle: Digest) {
        let regency = Regency(regency);
        self.receive(from, &Message::WantSignature { regency, bundle });
    }
}

#[test]
fn a_client_signs_what_it_sent_and_nothing_else() {
    let mut client = TestClient::open();
    client.call(b"incr", 5);
    assert_eq!(client.flush()[0].proof, "tags");
    let sent = client.sink.digest;
    client.wants_signature(0, 0, Digest([9; 32]));
    assert_eq!(client.sink.signed, [], "it never sent that");
    assert_eq!(client.core.counters().refused, 1);
    // A node that does not lead gets the signature, but cannot make the client sign everything.
    client.wants_signature(3, 0, sent);
    assert_eq!(client.sink.signed, [(vec![3], sent)]);
    client.call(b"incr", 6);
    assert_eq!(client.gathered()[0].proof, "tags");
}

#[test]
fn the_leader_can_make_a_client_sign_until_another_one_leads() {
    let (mut client, _) = TestClient::with_sent_call();
    let sent = client.sink.digest;
    client.wants_signature(0, 0, sent);
    client.wants_signature(0, 0, sent);
    assert_eq!(client.sink.signed.len(), 2, "it may have been lost");
    let again = client.flush();
    assert_eq!(again.len(), 1);
    // The client retransmits at once what it sent with tags.
    assert_eq!(
        (again[0].proof, again[0].retry, again[0].seq),
        ("signature", true, 1)
    );
    client.call(b"incr", 6);
    assert_eq!(client.gathered()[0].proof, "signature");
    for from in [1, 2] {
        client.busy(from, 1, 0);
    }
    client.flush();
    client.call(b"incr", 7);
    let sent = client.gathered();
    assert_eq!((sent[0].proof, &sent[0].to), ("tags", &vec![1]));
}

#[test]
fn an_unknown_call_can_be_called_again_under_its_number() {
    let mut client = TestClient::open();
    client.call(b"incr", 5);
    while client.ended().is_empty() {
        client.pass();
    }
    let mut again = |seq| {
        let (session, now) = (client.session, client.now);
        client.core.call_again(session, seq, b"incr", 6, now)
    };
    assert_eq!(again(Seq(2)), Err(CallRefused::NotAgain(Seq(2))));
    assert_eq!(again(Seq(1)), Ok(Seq(1)));
    assert_eq!(client.flush()[0].seq, 1);
    client.executed(&[0, 1], 1, b"1");
    assert_eq!(client.ended(), [(6, committed(b"1"))]);
}

#[test]
fn calls_that_were_never_sent_end_as_busy() {
    let mut client = TestClient::open();
    client
        .sink
        .configuration
        .nodes()
        .iter()
        .for_each(|node| client.core.link_down(node, client.now));
    client.call(b"incr", 5);
    client.core.open_session(6, client.now).unwrap();
    while client.core.unresolved() > 0 {
        assert_eq!(client.pass(), [], "there is no link");
    }
    assert_eq!(
        client.ended(),
        [(5, Ended::Busy), (6, Ended::Opened(Err(OpenError::Busy)))]
    );
}

#[test]
fn calls_go_through_another_proposer_while_the_leader_has_no_link() {
    let mut client = TestClient::open();
    client.core.link_down(NodeId(0), client.now);
    client.call(b"zero", 4);
    let sent = client.flush();
    assert_eq!(
        (&sent[0].to[..], sent[0].retry, sent[0].proof),
        (&[1][..], false, "signature")
    );
    client.executed(&[1, 2], 1, b"1");
    client.core.link_up(NodeId(0));
    client.call(b"one", 5);
    assert_eq!(client.flush()[0].to, [0]);
    client.core.link_down(NodeId(0), client.now);
    let now = client.now;
    let sent = client.pass();
    assert_eq!(sent[0].to, [1, 2, 3], "the leader may be dead");
    assert_eq!(client.now, now, "the client does not wait for a time-out");
    client.call(b"two", 6);
    let mut sent = (0..6).flat_map(|_| client.pass());
    let two = sent.find(|sent| sent.retry && sent.operation == b"two");
    assert_eq!(
        two.expect("the client does not wait for ever").to,
        [1, 2, 3]
    );
    client.core.link_up(NodeId(0));
    assert_eq!(client.flush(), [], "two was sent already");
}

#[test]
fn refusals_end_a_call_that_was_sent_once() {
    for (outcome, why) in [
        (Outcome::TooFar, Rejection::TooFar),
        (Outcome::SeqReused, Rejection::SeqReused),
        (Outcome::SessionLapsed, Rejection::SessionLapsed),
    ] {
        let (mut client, seq) = TestClient::with_sent_call();
        client.replies(&[0], seq, 9, outcome);
        client.replies(&[0], seq, 10, outcome);
        assert_eq!(client.ended(), [], "one learner counts once");
        client.replies(&[2], seq, 9, outcome);
        assert_eq!(client.ended(), [(5, Ended::Rejected(why))]);
        let next = client.try_call(b"incr");
        if why == Rejection::SessionLapsed {
            assert_eq!(next, Err(CallRefused::SessionLapsed));
        } else {
            assert_eq!(next, Ok(Seq(2)));
        }
    }
}

#[test]
fn a_dropped_session_proves_that_no_copy_was_executed() {
    let (mut client, seq) = TestClient::with_sent_call();
    assert!(client.pass()[0].retry);
    client.replies(&[0, 2], seq, 9, Outcome::SessionLapsed);
    let lapsed = Ended::Rejected(Rejection::SessionLapsed);
    assert_eq!(client.ended(), [(5, lapsed)]);
}

/// A Byzantine leader ordered the only copy twice, and dropped the session in between. The first
/// replies were lost.
#[test]
fn learners_that_no_longer_know_a_session_leave_the_outcome_unknown() {
    let (mut client, seq) = TestClient::with_sent_call();
    client.replies(&[0, 2], seq, 9, Outcome::Stale);
    assert_eq!(client.ended(), [(5, Ended::Unknown(1))]);
    assert_eq!(client.try_call(b"incr"), Err(CallRefused::SessionLapsed));
}

#[test]
fn a_busy_leader_delays_calls_and_ends_none() {
    let (mut client, _) = TestClient::with_sent_call();
    let first = client.now;
    client.now = client.core.gathers_until();
    client.busy(1, 0, 40);
    client.call(b"two", 6);
    assert_eq!(client.flush().len(), 1, "only the leader can delay calls");
    client.busy(0, 0, 40);
    client.call(b"three", 7);
    let asked = client.now;
    assert_eq!(client.flush(), []);
    assert_eq!(client.pass().len(), 1);
    assert_eq!((client.now - asked).as_millis(), 40);
    // A leader that is always busy gets at most one more time-out.
    loop {
        client.busy(0, 0, u32::MAX);
        if !client.pass().is_empty() {
            break;
        }
        // A lying leader must not silence the client.
        assert!((client.now - first).as_millis() <= 200);
    }
    assert_eq!((client.now - first).as_millis(), 200);
    assert_eq!(client.ended(), []);
}

#[test]
fn the_client_believes_in_a_new_leader_once_two_replicas_do() {
    let (mut client, _) = TestClient::with_sent_call();
    client.busy(3, u64::MAX, 0);
    assert_eq!(client.core.leader(), NodeId(0), "one replica is not enough");
    assert_eq!(client.flush(), []);
    client.receive(
        2,
        &Message::Replies {
            regency: Regency(5),
            entries: ReplyEntries::new(&[]),
        },
    );
    // 5 mod 4 proposers.
    assert_eq!(
        (client.core.regency(), client.core.leader()),
        (Regency(5), NodeId(1))
    );
    let sent = client.flush();
    // The client retransmits at once what the old leader got.
    assert_eq!((sent[0].seq, sent[0].retry), (1, true));
    client.call(b"two", 6);
    let sent = client.gathered();
    assert_eq!((sent[0].seq, &sent[0].to[..]), (2, &[1][..]));
}

/// A bundle without calls counted as in flight for ever. Under load, the client then waited for its
/// answer and sent nothing more.
#[test]
fn a_call_that_only_retries_carried_blocks_no_others() {
    let (mut client, answer_time) = (TestClient::new(), Duration::from_millis(1));
    client.session = client.core.open_session(1, client.now).unwrap();
    let nonce = client.flush()[0].seq;
    client.now = client.now + answer_time;
    client.answers_open(&[0, 1], nonce, 3, Outcome::Opened(SESSION));
    client.core.link_down(NodeId(0), client.now);
    let seq = client.call(b"retransmitted to the others", 5);
    client.pass();
    client.core.link_up(NodeId(0));
    client.flush();
    client.finds(&[1, 2], seq, 9, Outcome::Executed(b"1"));
    client.now = client.now + Duration::from_secs(11);
    for token in 0..60 {
        client.call(&[7; 1024], token);
    }
    while let sent @ [_, ..] = &client.flush()[..] {
        client.now = client.now + answer_time * 2;
        for SentRequest { seq, .. } in sent {
            client.replies(&[0, 1], *seq, 9 + seq, Outcome::Executed(b"1"));
        }
    }
    assert_eq!(client.core.unresolved(), 0);
}

#[test]
fn a_replaced_open_is_not_in_flight() {
    let mut client = TestClient::new();
    client.core.open_session(1, client.now).unwrap();
    let old = client.flush().remove(0);
    assert!(client.pass()[0].retry);
    let refused = entry(old.session, old.seq, 70_000, Outcome::Stale);
    client.receive_replies(&[0, 1], &refused);
    let new = client.flush().remove(0);
    let opened = entry(new.session, new.seq, 70_002, Outcome::Opened(SESSION));
    client.receive_replies(&[1, 2], &opened);
    assert_eq!(client.ended(), [(1, Ended::Opened(Ok(SESSION)))]);
    assert!(client.core.pacer.window.is_empty());
}

#[test]
fn a_closed_session_takes_no_calls_along_that_a_busy_leader_delays() {
    let mut client = TestClient::open();
    let closed = client.session;
    client.open_session();
    client.busy(0, 0, 40);
    client.call(b"delayed", 5);
    client.core.close_session(closed, &mut client.sink);
    let kinds = |sent: Vec<SentRequest>| sent.iter().map(|one| one.kind).collect::<Vec<_>>();
    assert_eq!(kinds(client.flush()), [RequestKind::Close]);
    assert_eq!(kinds(client.pass()), [RequestKind::Operation]);
}

/// It orders what the other proposers pass on, so nobody replaces it.
#[test]
fn a_leader_that_ignores_first_copies_does_not_hold_all_other_calls_back() {
    let mut client = TestClient::new();
    let sessions = [0, 1, 2, 3, 4, 5, 6, 7].map(|number| {
        let session = client.core.open_session(1000, client.now).unwrap();
        let nonce = client.flush()[0].seq;
        client.now = client.now + Duration::from_millis(10);
        let opened = Outcome::Opened(SessionId::new(9, number));
        client.answers_open(&[0, 1], nonce, 3, opened);
        session
    });
    for session in sessions {
        client.session = session;
        for token in 0..60 {
            client.call(&[7; 1024], token);
        }
    }
    client.ended();
    while client.core.unresolved() > 0 {
        for sent in client.pass().into_iter().filter(|sent| sent.retry) {
            let reply = entry(sent.session, sent.seq, 9, Outcome::Executed(b"1"));
            client.receive_replies(&[0, 1], &reply);
        }
        // All nodes but the leader give receipts.
        if let Some(number) = client.sink.asked.take() {
            let decree = Decree(9);
            (1..4).for_each(|node| client.receive(node, &Message::Frontier { number, decree }));
        }
    }
    let ended = client.ended();
    assert_eq!(ended.len(), 8 * 60);
    assert!(ended.iter().all(|(_, how)| *how == committed(b"1")));
}

#[test]
fn a_call_that_a_former_leader_refuses_goes_to_all_without_a_timeout_and_only_once() {
    let (mut client, _) = TestClient::with_sent_call();
    let refused = client.now;
    client.busy(0, 1, 20);
    let mut passes = std::iter::repeat_with(|| client.pass());
    assert_eq!(
        passes.find(|sent| !sent.is_empty()).unwrap()[0].to,
        [0, 1, 2, 3]
    );
    assert_eq!((client.now - refused).as_millis(), 20);
    client.busy(0, 1, 0);
    assert_eq!(client.flush(), []);
}

#[test]
fn a_new_epoch_gets_unanswered_calls_without_a_timeout() {
    let (mut client, seq) = TestClient::with_sent_call();
    let (next, identity) = (
        client.sink.configuration.clone(),
        client.sink.identity.clone(),
    );
    client
        .core
        .enter(next.clone(), identity, client.now)
        .unwrap();
    next.nodes()
        .iter()
        .for_each(|node| client.core.link_up(node));
    assert_eq!(client.flush().first().map(|sent| sent.seq), Some(seq));
}

#[test]
fn a_session_is_claimed_when_it_opens_on_a_new_link_and_with_a_retry() {
    let (mut client, _) = TestClient::with_sent_call();
    let learners = Vec::from_iter(client.core.learners.iter().map(|node| node.0));
    assert_eq!(std::mem::take(&mut client.sink.claims), [&learners[..]]);
    client.call(b"incr", 6);
    client.core.link_up(NodeId(2));
    client.flush();
    assert_eq!(std::mem::take(&mut client.sink.claims), [[2]]);
    while !client.pass().iter().any(|sent| sent.retry) {}
    assert_eq!(client.sink.claims, [learners]);
}

/// Node 1 claims regency 1, and then loses its disk. No other node has heard of that regency.
#[test]
fn a_client_gives_up_a_regency_that_no_node_remembers() {
    let mut client = TestClient::with(FaultModel::Crash, Admission::Link, |_| {});
    client.open_session();
    client.status(1, 1, 0);
    let seq = client.call(b"incr", 5);
    assert_eq!(client.flush()[0].to, [1]);

    client.status(1, 0, 0);
    let again = client.flush();
    let reaches_leader = |sent: &SentRequest| sent.seq == seq && sent.to.contains(&0);
    assert!(again.iter().any(reaches_leader), "{again:?}");
    client.call(b"incr", 6);
    assert_eq!(client.gathered()[0].to, [0]);
}
