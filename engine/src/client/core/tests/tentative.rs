//! Replies that come with votes, before their decree is decided.

use super::*;
use crate::types::Value;

/// A client in mode `lean` that has sent a call, and the number of that.
fn calling() -> (TestClient, u64) {
    let mut client = TestClient::with(FaultModel::Lean, Admission::Signed, |_| {});
    client.open_session();
    let seq = client.call(b"incr", 5);
    client.flush();
    (client, seq)
}

/// A node votes for a value in decree 9, and replies to the call.
fn vote(client: &mut TestClient, from: u16, seq: u64, regency: u64, value: u8, reply: &[u8]) {
    let bytes = entry(SESSION, seq, 9, Outcome::Executed(reply));
    let message = Message::Tentative {
        regency: Regency(regency),
        decree: Decree(9),
        value: Value(Digest([value; 32])),
        entries: ReplyEntries::new(&bytes),
    };
    client.receive(from, &message);
}

#[test]
fn a_call_commits_with_three_equal_votes_and_replies() {
    let (mut client, seq) = calling();
    for from in [0, 1, 1] {
        vote(&mut client, from, seq, 0, 1, b"1");
        assert_eq!(
            client.ended(),
            [],
            "f+1 nodes may be one liar and one that is outvoted"
        );
    }
    vote(&mut client, 3, seq, 0, 1, b"1");
    assert_eq!(client.ended(), [(5, committed(b"1"))]);
    client.executed(&[0, 1, 3], seq, b"1");
    vote(&mut client, 2, seq, 0, 1, b"1");
    assert_eq!(client.ended(), [], "it has ended");
}

#[test]
fn votes_that_differ_do_not_count_together() {
    let (mut client, seq) = calling();
    for from in [0, 1] {
        vote(&mut client, from, seq, 0, 1, b"1");
    }
    vote(&mut client, 2, seq, 1, 1, b"1");
    vote(&mut client, 2, seq, 0, 2, b"1");
    assert_eq!(client.ended(), []);
    // The ordinary replies still end the call.
    client.executed(&[0, 1], seq, b"1");
    assert_eq!(client.ended(), [(5, committed(b"1"))]);
}

#[test]
fn a_decided_value_needs_f_plus_one_equal_replies() {
    let (mut client, seq) = calling();
    for (from, reply) in [(0, b"1"), (1, b"2"), (2, b"3")] {
        vote(&mut client, from, seq, 0, 1, reply);
    }
    assert_eq!(client.ended(), []);
    vote(&mut client, 3, seq, 0, 1, b"2");
    assert_eq!(client.ended(), [(5, committed(b"2"))]);
}

#[test]
fn in_mode_fab_acceptors_that_are_not_learners_add_votes_and_no_replies() {
    let (mut client, seq) = TestClient::with_sent_call();
    for from in [4, 5] {
        vote(&mut client, from, seq, 0, 1, b"lie");
    }
    assert_eq!(client.core.wanted_links().len(), 4);
    for from in [0, 1] {
        vote(&mut client, from, seq, 0, 1, b"1");
    }
    assert_eq!(client.ended(), [], "four of five votes");
    assert_eq!(client.core.wanted_links().len(), 6);
    vote(&mut client, 2, seq, 0, 1, b"1");
    assert_eq!(client.ended(), [(5, committed(b"1"))]);
}
