//! Operations that come in parts.

use std::time::Duration;

use super::*;
use crate::execution::stream::{Page, PageQuestion, Position, take_operations};
use crate::message::part::Part;

/// In pieces: a put of "value" under "k".
const PUT: [&[u8]; 3] = [b"\x01\x01\0k", b"va", b"lue"];

fn imaging() -> Configuration {
    configuration(Limits {
        checkpoint_every: 1,
        snapshot_every: 1,
        ..Limits::default()
    })
}

/// Orders these pieces in one decree, and returns the last outcome.
fn send(executor: &mut Executor<KeyValue>, places: &[usize]) -> String {
    let part = |place: &usize| {
        let offset = u32::try_from(PUT[..*place].concat().len()).unwrap();
        Part {
            is_last: *place == 2,
            offset,
            bytes: PUT[*place],
        }
        .to_bytes()
    };
    let parts: Vec<_> = places.iter().map(part).collect();
    let requests = places.iter().zip(&parts).map(|(place, part)| Request {
        kind: RequestKind::Part,
        ..call(id(1, 0), *place as u64 + 1, part)
    });
    let batch = batch(&imaging(), &[(ALICE, &Vec::from_iter(requests))]);
    lines(executor.execute(executor.executed().next(), &batch).replies)
        .pop()
        .unwrap()
        .4
}

fn begun() -> Executor<KeyValue> {
    let mut executor = Executor::new(&imaging(), KeyValue::new());
    executor.keep_stream(1 << 20);
    executor.execute(Decree(1), &batch(&imaging(), &[(ALICE, &[open(1)])]));
    assert_eq!(send(&mut executor, &[0, 0]), "= ");
    executor
}

#[test]
fn the_last_part_commits_once_also_after_a_snapshot() {
    let mut first = begun();
    let mut second = Executor::new(&imaging(), KeyValue::new());
    let snapshot = Snapshot {
        decree: Decree(2),
        chain: Digest::ZERO,
        results: first.results(),
        root: Digest::ZERO,
    };
    // The transaction grows before the image is read.
    let image = first.take_image().unwrap();
    let digest = first.state_digest();
    send(&mut first, &[0, 1]);
    second.install(&snapshot, &mut Chunks(image)).unwrap();
    assert_eq!(second.state_digest(), digest);
    send(&mut second, &[0, 1]);
    for executor in [&mut first, &mut second] {
        assert!(executor.machine().is_empty());
        assert_eq!(
            [send(executor, &[2, 2]), send(executor, &[0, 1, 2])],
            ["= \0"; 2]
        );
        assert_eq!(executor.machine().get(b"k"), Some(&b"value"[..]));
        assert_eq!((executor.operations(), executor.wake_at()), (1, None));
    }
    let mut answer = Vec::new();
    PageQuestion {
        from: Position::at(1),
        until: 9,
    }
    .answer(&first.stream().lock(), ALICE, 1000, &mut answer);
    let mut page = postcard::from_bytes::<Option<Page>>(&answer)
        .unwrap()
        .unwrap();
    let followed = take_operations(&mut page.bytes)
        .into_iter()
        .map(|one| one.operation);
    assert_eq!(Vec::from_iter(followed), [PUT.concat()]);
}

#[test]
fn a_gap_or_a_long_pause_drops_the_transaction_for_good() {
    for (pause_s, parts) in [(0, &[2][..]), (61, &[1, 2])] {
        let mut executor = begun();
        assert!(executor.wake_at().is_some());
        executor.time = executor.time + Duration::from_secs(pause_s);
        assert_eq!(
            [send(&mut executor, parts), send(&mut executor, &[1, 2])],
            ["SessionLapsed"; 2]
        );
        assert!(executor.machine().is_empty() && executor.transactions.is_empty());
    }
}

#[test]
fn one_client_gets_half_of_the_room() {
    let executor = begun();
    let mut open = OpenTransactions::default();
    let part = Part {
        is_last: false,
        offset: 0,
        bytes: b"ab",
    };
    assert_eq!(part.to_bytes(), b"\0\0\0\0\0ab");
    let taken = [(1, 0), (1, 1), (2, 2), (3, 3)].map(|(client, session)| {
        let context = executor.context(
            ClientId([client; 16]),
            &call(id(1, session), 1, b""),
            Decree(1),
            Timestamp(1),
        );
        open.takes(&context, &part, 2) && open.add(&context, &part).is_none()
    });
    assert_eq!(taken, [true, false, true, false]);
}
