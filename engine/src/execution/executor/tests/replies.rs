//! Replies that exceed a limit: that of one reply, of a decree, or of a message.

use super::*;

/// Replies of 200 bytes. A decree has room for two.
fn tight() -> Configuration {
    configuration(Limits {
        reply_bytes_max: 240,
        decree_reply_bytes_max: 520,
        ..Limits::default()
    })
}

#[test]
fn a_reply_above_the_limit_is_never_sent() {
    let (configuration, mut executor) = counting(small());
    let session = id(1, 0);
    let calls = [
        open(7),
        call(session, 1, &[15]),
        call(session, 2, &[16]),
        call(session, 2, &[16]),
    ];
    let executed = executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &calls)]));
    let expected = [
        line(session, 1, 1, "= 1..............."),
        line(session, 2, 1, "ExecutedReplyGone"),
        line(session, 2, 1, "ExecutedReplyGone"),
    ];
    assert_eq!(lines(executed.replies)[1..], expected);
    assert_eq!(executor.machine().0, 2);
}

#[test]
fn replies_beyond_the_limit_of_a_decree_are_digests_and_a_retry_fetches_them() {
    let (configuration, mut executor) = counting(tight());
    let scope = configuration.scope();
    let session = id(1, 0);
    let calls: Vec<Request<'_>> = (1..=64).map(|seq| call(session, seq, &[199])).collect();
    let requests = [&[open(7)], calls.as_slice()].concat();
    let executed = executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &requests)]));
    let full = |number: u64| format!("{number}{}", ".".repeat(199));
    for (line, number) in lines(executed.replies)[1..].iter().zip(1..) {
        let digest = reply_digest(&scope, full(number).as_bytes());
        let expected = match number {
            1 | 2 => format!("= {}", full(number)),
            _ => format!("{:?}", Outcome::ExecutedDigest(digest)),
        };
        assert_eq!(line.4, expected, "operation {number}");
    }
    assert_eq!(executor.machine().0, 64, "all of them are executed");

    // A duplicate costs its client 25 bytes and must not cause long replies.
    let duplicates = vec![calls[0]; 1000];
    let executed = executor.execute(Decree(2), &batch(&configuration, &[(ALICE, &duplicates)]));
    assert!(executed.replies.bytes().len() < 1000 * 64 + 520);

    let retry = bundle(&configuration, ALICE, &calls[40..]);
    let found = lines(executor.lookup(&retry).unwrap());
    let expected = [41, 42].map(|seq| line(session, seq, 1, &format!("= {}", full(seq))));
    assert_eq!(found, expected, "as many full replies as fit");
    let repeated = bundle(&configuration, ALICE, &duplicates);
    assert!(executor.lookup(&repeated).unwrap().bytes().len() <= 520);
}

#[test]
fn replies_that_exceed_one_message_fill_several() {
    let configuration = configuration(Limits {
        body_bytes_max: 8192,
        request_bytes_max: 1024,
        reply_bytes_max: 1024,
        ..Limits::default()
    });
    let bytes_max = Bounds::of(&configuration).replies_bytes_max();
    let mut executor = Executor::new(&configuration, Count::default());
    let session = id(1, 0);
    let calls: Vec<_> = (1..=60).map(|seq| call(session, seq, &[255; 2])).collect();
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &[open(7)])]));
    let holds = |replies: &Replies| {
        let lengths: Vec<_> = (replies.groups())
            .map(|(_, entries)| entries.bytes().len())
            .collect();
        assert!(lengths.len() > 1, "{lengths:?}");
        assert!(lengths.iter().all(|length| *length <= bytes_max));
        assert_eq!(lines(replies).len(), 60, "none is missing");
    };
    let all = batch(&configuration, &[(ALICE, &calls)]);
    holds(executor.execute(Decree(2), &all).replies);
    let retried = bundle(&configuration, ALICE, &calls);
    holds(executor.lookup(&retried).unwrap());
}

#[test]
fn replies_no_longer_than_their_digest_are_always_sent_in_full() {
    let (configuration, mut executor) = counting(tight());
    let session = id(1, 0);
    let calls = (1..=64).map(|seq| call(session, seq, &[30]));
    let requests: Vec<_> = std::iter::once(open(7)).chain(calls).collect();
    let executed = executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &requests)]));
    assert!(executed.replies.bytes().len() > 520);
    let last = format!("= 64{}", ".".repeat(30));
    assert_eq!(lines(executed.replies)[64].4, last);
}

/// How many long replies of this client there are, and how many are gone.
fn long_and_gone(replies: &Replies, of: ClientId) -> (usize, usize) {
    let lines = lines(replies);
    let of_client = lines.iter().filter(|line| line.0 == of);
    let outcomes = of_client.map(|line| line.4.as_str());
    let (gone, long): (Vec<_>, Vec<_>) =
        outcomes.partition(|outcome| *outcome == "ExecutedReplyGone");
    (long.len(), gone.len())
}

#[test]
fn duplicates_cost_a_decree_no_more_than_its_budget() {
    let (configuration, mut executor) = counting(tight());
    let alice = id(1, 0);
    let bob = id(1, 2);
    let first = [open(7), call(alice, 1, &[199])];
    let opened = batch(&configuration, &[(ALICE, &first), (BOB, &[open(7)])]);
    executor.execute(Decree(1), &opened);

    let duplicates = vec![first[1]; 1000];
    let calls = [call(bob, 1, &[199])];
    let body = batch(&configuration, &[(ALICE, &duplicates), (BOB, &calls)]);
    let replies = executor.execute(Decree(2), &body).replies;
    let fit = (32 * 520) / 200 + 520 / 200;
    assert_eq!(long_and_gone(replies, ALICE), (fit, 0));
    assert_eq!(long_and_gone(replies, BOB), (1, 0), "it has its own share");
    let retry = bundle(&configuration, ALICE, &duplicates[..1]);
    assert!(
        executor.lookup(&retry).is_some(),
        "the reply is still there"
    );
}

#[test]
fn new_operations_cost_a_decree_no_more_than_its_budget() {
    let (configuration, mut executor) = counting(tight());
    let alice = id(1, 0);
    let bob = id(1, 1001);
    let calls = (1..=1000).map(|seq| call(alice, seq, &[190]));
    let greedy: Vec<_> = std::iter::once(open(7)).chain(calls).collect();
    let others = [open(7), call(bob, 1, &[190]), call(bob, 2, &[1])];
    let body = batch(&configuration, &[(ALICE, &greedy), (BOB, &others)]);
    let replies = executor.execute(Decree(1), &body).replies;
    let (long, gone) = long_and_gone(replies, ALICE);
    assert!(long < 100 && long + gone == 1001, "{long} and {gone}");
    assert_eq!(long_and_gone(replies, BOB), (3, 0), "it has its own share");
    assert_eq!(executor.machine().0, 1002, "all of them are executed");
}
