//! One source is silent or slow, in the cases where it is hard to notice.

use futures_util::FutureExt;

use super::*;
use crate::order::fetcher::transfer::Arrival;

const SILENT: Lie = Lie::Skips(1);

/// Items are longer than the first question assumed, so others bring that piece in several parts.
#[test]
fn a_silent_source_takes_no_room_in_a_small_window() {
    let link = || Link::new(&Lengths(vec![1000; 300]), 200, 500 * MB);
    let beside = Link {
        lie: SILENT,
        ..link()
    };
    assert_at_most_twice_as_long(beside, link(), 256 << 10);
}

/// The fetcher never learns the round trip of f+1 sources, because it spares the leader.
#[test]
fn in_mode_crash_one_source_shows_that_the_other_is_late() {
    let items = Lengths(vec![1000; 300]);
    let link = || Link::new(&items, 20, 500 * MB).in_mode_crash((NodeId(2), MS * 20));
    let beside = Link {
        lie: SILENT,
        ..link()
    };
    assert_at_most_twice_as_long(beside, link(), 16 << 10);
}

/// Compared with these digests, each piece of any source would seem to wait in a queue.
#[test]
fn quick_digests_of_one_slow_source_do_not_shrink_the_flight() {
    let link = || Link::new(&Lengths(vec![20_000; 100]), 200, 500 * MB);
    let beside = Link {
        lie: Lie::Takes(140),
        ..link().in_mode_crash((LIAR, MS))
    };
    let alone = link().in_mode_crash((LIAR, MS * 200));
    assert_at_most_twice_as_long(beside, alone, Bounds::CLIENT.window_bytes);
}

/// At first there is only one item, so no later answer can show that the source is late.
#[test]
fn a_source_that_answers_just_before_the_copy_is_suspended() {
    let items = Lengths(vec![100_000; 40]);
    let mut link = Link::new(&items, 200, 500 * MB);
    link.lie = Lie::Takes(250);
    let nodes = link.view.0.learners();
    let mut fetcher = Fetcher::new(0, 0, Bounds::CLIENT);
    fetcher.on_round_trips(&link.surveyed);
    for known in [Lengths(items.0[..1].to_vec()), items] {
        while fetcher.next() < known.end() {
            let fetched = fetcher.fetch(&mut link, nodes, &known).now_or_never();
            assert!(!fetched.unwrap().is_empty());
        }
        assert_eq!(link.questions[&LIAR], 1);
    }
}

/// The short answer has taken just one round trip, so the link is not the reason for any delay.
#[test]
fn a_piece_that_is_a_hundred_times_longer_gets_no_hundred_round_trips() {
    let items = Lengths(vec![100_000, 1000]);
    let mut link = Link::new(&items, 200, 500 * MB);
    let mut sizing = Sizing::default();
    sizing.on_items(1, items.of(0));
    let mut long = Transfer::new(LIAR, sizing.piece(&items, 0..1, Bounds::CLIENT));
    long.ask(&mut link, &items, 1, items.of(0));
    let short = Arrival {
        source: NodeId(2),
        first: 1,
        serial: 2,
        bytes: items.of(1),
        took: link.round_trip,
    };
    long.compare(&short, link.round_trip);
    let tolerated = long.late_at().unwrap().since(link.now);
    assert!(tolerated < link.round_trip * 2, "{tolerated:?}");
}

#[track_caller]
fn assert_at_most_twice_as_long(mut beside: Link, mut alone: Link, window_bytes: usize) {
    let bounds = Bounds {
        window_bytes,
        ..Bounds::CLIENT
    };
    let percent = 100 * alone.rate(bounds) / beside.rate(bounds);
    assert!(percent <= 200, "{percent} %");
}
