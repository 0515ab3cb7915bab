//! Tests of bundles, and of the bounds of calls and sessions.

use std::collections::VecDeque;

use super::*;

#[test]
fn a_flush_makes_one_bundle_and_more_only_when_a_body_is_full() {
    let mut client = TestClient::open();
    client.sink.bundles = 0;
    for token in 0..10 {
        client.call(b"small", token);
    }
    assert_eq!(client.flush().len(), 10);
    assert_eq!(client.sink.bundles, 1);
    for token in 0..20 {
        client.call(&[7; 1024], token);
    }
    let seqs: Vec<u64> = client.gathered().iter().map(|sent| sent.seq).collect();
    // All of them, in order; each bundle fits a body (the sink checks).
    assert_eq!(seqs, (11..=30).collect::<Vec<_>>());
    assert_eq!(client.sink.bundles, 1 + 3);
    let refused = client.try_call(&[7; 1025]);
    assert_eq!(
        refused,
        Err(CallRefused::TooLarge {
            found: 1025,
            limit: 1024
        })
    );
}

#[test]
fn the_window_blocks_at_64_and_frees_in_order() {
    let mut client = TestClient::open();
    for token in 0..64 {
        client.call(b"x", token);
    }
    assert_eq!(client.core.room(client.session), 0);
    assert_eq!(client.try_call(b"x"), Err(CallRefused::WouldBlock));
    client.flush();
    client.executed(&[0, 1], 2, b"");
    assert_eq!(client.ended(), [(1, Ended::Committed(9, Some(Vec::new())))]);
    // 65 − 64 is not resolved.
    assert_eq!(client.try_call(b"x"), Err(CallRefused::WouldBlock));
    client.executed(&[0, 1], 1, b"");
    assert_eq!(client.core.room(client.session), 2);
    assert_eq!(client.try_call(b"x"), Ok(Seq(65)));
}

#[test]
fn closing_ends_every_call_and_voids_the_handle() {
    let mut client = TestClient::open();
    client.call(b"sent", 5);
    client.flush();
    client.call(b"unsent", 6);
    client.core.close_session(client.session, &mut client.sink);
    assert_eq!(
        client.ended(),
        [
            (5, Ended::Unknown(1)),
            (6, Ended::Rejected(Rejection::NeverSent))
        ]
    );
    assert_eq!(client.try_call(b"x"), Err(CallRefused::Closed));
    let next = client.core.open_session(8, client.now).unwrap();
    assert_eq!(next.index(), client.session.index(), "used again");
    assert_ne!(next, client.session);
    // Another session has the slot now.
    assert_eq!(client.try_call(b"x"), Err(CallRefused::Closed));
    let sent = client.flush();
    let kinds: Vec<_> = sent.iter().map(|sent| (sent.kind, sent.seq)).collect();
    assert_eq!(kinds.len(), 2, "nothing else of the old session");
    // The client has used the numbers 1 and 2.
    assert!(kinds.contains(&(RequestKind::Close, 3)));
    assert_eq!(client.flush(), []);
    client.core.close_session(next, &mut client.sink);
    assert_eq!(
        client.ended(),
        [(8, Ended::Opened(Err(OpenError::Unknown)))]
    );
    assert_eq!(
        (client.core.unresolved(), client.core.deadline()),
        (0, None)
    );
}

#[test]
fn sessions_are_bounded() {
    let mut client = TestClient::with(FaultModel::Fab, Admission::Mac, |tuning| {
        tuning.sessions_max = 2;
    });
    let now = client.now;
    let first = client.core.open_session(1, now).unwrap();
    assert!(client.core.open_session(2, now).is_ok());
    assert_eq!(
        client.core.open_session(3, now),
        Err(CallRefused::TooManySessions)
    );
    // "Close one."
    client.core.close_session(first, &mut client.sink);
    client.core.open_session(3, now).unwrap();
}

#[test]
fn opens_are_split_into_bundles_that_nodes_take() {
    let mut client = TestClient::open();
    client.sink.bundles = 0;
    for token in 0..130 {
        client.core.open_session(token, client.now).unwrap();
    }
    assert_eq!(client.flush().len(), 130);
    assert_eq!(client.sink.bundles, 3, "64, 64 and 2");
}

#[test]
fn signed_and_link_admission() {
    for (admission, signed) in [(Admission::Signed, false), (Admission::Mac, true)] {
        let mut client = TestClient::with(FaultModel::Fab, admission, |tuning| {
            tuning.signed = signed;
        });
        client.open_session();
        client.call(b"x", 1);
        assert_eq!(client.flush()[0].proof, "signature");
    }
    let mut client = TestClient::with(FaultModel::Crash, Admission::Link, |_| {});
    client.open_session();
    client.call(b"x", 1);
    assert_eq!(
        (client.flush()[0].proof, client.pass()[0].proof),
        ("none", "none")
    );
    client.executed(&[2], 1, b"1");
    // One reply is enough if no node lies.
    assert_eq!(client.ended().len(), 1);
}

#[test]
fn malformed_messages_change_nothing() {
    let mut client = TestClient::open();
    let seq = client.call(b"x", 1);
    client.flush();
    let bytes = entry(SESSION, seq, 9, Outcome::Executed(b"1"));
    for learner in 0..4 {
        for len in 0..bytes.len() {
            let entries = ReplyEntries::new(&bytes[..len]);
            let regency = Regency(0);
            client.receive(learner, &Message::Found { regency, entries });
        }
        client.receive(
            learner,
            &Message::Ack {
                learned: Decree(1),
                time: crate::types::Timestamp::NONE,
            },
        );
    }
    assert_eq!(client.ended(), []);
    // The empty one is well-formed, the Ack is not for clients.
    assert_eq!(client.core.counters().malformed, 4 * bytes.len() as u64);
}

#[test]
fn calls_are_collected_while_an_answer_is_due_if_bundles_queue() {
    let mut client = TestClient::open();
    let ms = Duration::from_millis(1);
    let answered = |client: &mut TestClient, seq: u64, decree: u64| {
        client.replies(&[1, 2], seq, decree, Outcome::Executed(b"1"));
    };
    // A lone bundle takes a millisecond, and a second one waits for the first.
    for decree in (10..100).step_by(2) {
        let pair = [1, 2].map(|token| {
            let seq = client.call(b"incr", token);
            assert_eq!(client.gathered().len(), 1);
            seq
        });
        for (seq, decree) in pair.into_iter().zip(decree..) {
            client.now = client.now + ms;
            answered(&mut client, seq, decree);
        }
    }
    assert_eq!(client.core.unresolved(), 0);
    let first = client.call(b"incr", 1);
    // Nothing is under way, so it is sent at once.
    assert_eq!(client.flush().len(), 1);
    let others = [2, 3].map(|token| client.call(b"incr", token));
    assert_eq!(client.flush(), [], "they wait for the first");
    assert!(client.core.gathers_until() > client.now);
    client.now = client.now + ms;
    answered(&mut client, first, 1_000);
    let bundles = client.sink.bundles;
    assert_eq!(client.flush().len(), 2);
    assert_eq!(client.sink.bundles, bundles + 1, "in one bundle");
    // A missing answer does not delay calls for long.
    client.call(b"incr", 4);
    assert_eq!(client.flush(), []);
    assert_eq!(client.pass().len(), 1);
    assert_eq!(client.core.unresolved(), others.len() + 1);
}

/// 60 calls are always open, but the cluster answers only one in 40 ms. Returns how many of them are
/// committed and busy within 8 s.
fn overloaded(deadline: Duration) -> (usize, usize) {
    let (mut client, mut sent) = (TestClient::new(), VecDeque::new());
    client.core.tuning.deadline = deadline;
    client.session = client.core.open_session(1, client.now).unwrap();
    let nonce = client.flush()[0].seq;
    client.now = client.now + Duration::from_millis(40);
    client.answers_open(&[0, 1], nonce, 3, Outcome::Opened(SESSION));
    client.ended();
    let (mut busy, mut committed) = (0, 0);
    let (mut seen, mut repeated) = (std::collections::BTreeSet::new(), 0);
    for token in 0..200 {
        while client.core.room(client.session) > 4 {
            client.call(&[7; 1024], token);
        }
        client.core.pacer.on_grant(2048, client.now);
        // A hurried call may have no other copy than its retry.
        for copy in client.flush() {
            if seen.insert(copy.seq) {
                sent.push_back(copy);
            } else {
                repeated += 1;
            }
        }
        client.now = client.now + Duration::from_millis(40);
        let first: SentRequest = sent.pop_front().expect("some calls fit");
        client.executed(&[0, 1], first.seq, b"1");
        for (_, ended) in client.ended() {
            match ended {
                Ended::Committed(..) => committed += 1,
                Ended::Busy => busy += 1,
                other => panic!("{other:?}"),
            }
        }
    }
    // The client hurries a few, since a leader could also be slow by its grants.
    assert!(repeated < 20, "{repeated}");
    (committed, busy)
}

#[test]
fn a_call_waits_for_room_and_is_busy_only_if_its_answer_would_be_late() {
    assert_eq!(overloaded(Duration::from_secs(30)), (200, 0));
    let (committed, busy) = overloaded(Duration::from_secs(1));
    assert!(committed == 200 && busy > 200, "{committed} {busy}");
}
