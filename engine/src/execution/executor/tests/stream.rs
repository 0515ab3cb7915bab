//! What followers get.

use super::*;
use crate::execution::stream::{Page, PageQuestion, Position, take_operations};

#[test]
fn the_stream_has_each_executed_operation_once_and_forgets_old_decrees() {
    let configuration = configuration(Limits {
        reply_bytes_max: 100,
        ..Limits::default()
    });
    let mut executor = Executor::new(&configuration, Count::default());
    executor.keep_stream(3000);
    let long = [b'0'; 250];
    let first = call(id(1, 0), 1, &long);
    let second = call(id(1, 0), 2, b"1");
    let refused = call(id(9, 9), 1, b"");
    for requests in [&[open(1)][..], &[first], &[first, refused, open(2), second]] {
        executor.execute(
            executor.executed().next(),
            &batch(&configuration, &[(ALICE, requests)]),
        );
    }
    let mut from = Position::at(2);
    let mut bytes = Vec::new();
    let mut ask = |from| {
        executor.answer_query(BOB, 0, &PageQuestion { from, until: 3 }.to_bytes());
        assert!(executor.reply.len() <= 100);
        postcard::from_bytes::<Option<Page>>(&executor.reply).unwrap()
    };
    assert!(ask(Position::at(1)).is_none());
    while from.decree <= 3 {
        let page = ask(from).unwrap();
        bytes.extend(page.bytes);
        from = page.next;
    }
    let found = take_operations(&mut bytes).into_iter();
    let found: Vec<_> = found
        .map(|one| (one.decree.0, one.index, one.operation))
        .collect();
    assert_eq!(found, [(2, 0, long.to_vec()), (3, 3, b"1".to_vec())]);
}
