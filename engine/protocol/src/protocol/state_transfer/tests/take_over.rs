//! When one source is asked for the pieces that another one owes, if the pieces differ in length.

use std::collections::BTreeSet;
use std::time::Duration;

use super::scene::MS;
use crate::protocol::state_transfer::sources::{Allowance, Sources};
use crate::types::{NodeId, NodeSet, Time};

/// Node 0 owes the even pieces below 8, and node 1 the odd ones.
struct TwoSources {
    sources: Sources,
    missing: BTreeSet<u64>,
    longest: u64,
}

impl TwoSources {
    fn new() -> TwoSources {
        let mut two = TwoSources {
            sources: Sources::default(),
            missing: (0..8).collect(),
            longest: 0,
        };
        assert_eq!(two.requests_at(0), 8);
        two
    }

    fn answer(&mut self, piece: u64, length: u64, ms: u32) {
        let node = NodeId((piece % 2).try_into().unwrap());
        assert!(
            self.sources
                .on_answer(node, piece, length, Time(0) + MS * ms)
        );
        self.missing.remove(&piece);
        self.longest = self.longest.max(length);
    }

    fn requests_at(&mut self, ms: u32) -> usize {
        let nodes = NodeSet::from_iter([0, 1].map(NodeId));
        let allowance = Allowance {
            window: 64..=64,
            rate: None,
            timeout: MS * 1000,
            first_patience: Duration::ZERO,
            longest: self.longest,
        };
        let missing = self.missing.iter().map(|piece| (*piece, nodes));
        let now = Time(0) + MS * ms;
        self.sources.assign(missing, nodes, &allowance, now).len()
    }
}

#[test]
fn a_source_takes_nothing_over_while_it_owes_as_old_a_piece() {
    let mut two = TwoSources::new();
    two.answer(0, 500, 20);
    assert_eq!(two.requests_at(500), 0);
}

#[test]
fn a_source_keeps_its_pieces_while_it_sends_as_many_bytes() {
    let mut two = TwoSources::new();
    for piece in [0, 2, 4, 6] {
        two.answer(piece, 5000, 50);
    }
    two.answer(1, 40_000, 100);
    assert_eq!(two.requests_at(200), 0);
    assert_eq!(two.requests_at(300), 1, "it has fallen behind");
}

#[test]
fn very_quick_answers_do_not_make_a_source_impatient() {
    let mut two = TwoSources::new();
    for piece in [0, 2, 4, 6] {
        two.answer(piece, 500, 1);
    }
    assert_eq!(two.requests_at(30), 0);
    assert_eq!(two.requests_at(40), 1);
}

#[test]
fn a_source_takes_one_piece_over_and_the_others_only_if_that_was_short() {
    for (length, took, taken) in [(500, 10, 3), (200_000, 400, 0)] {
        let mut two = TwoSources::new();
        for piece in [0, 2, 4, 6] {
            two.answer(piece, 500, 10);
        }
        assert_eq!(two.requests_at(100), 1);
        assert_eq!(two.requests_at(105), 0);
        let at = Time(0) + MS * (100 + took);
        assert!(two.sources.on_answer(NodeId(0), 1, length, at));
        two.missing.remove(&1);
        assert_eq!(two.requests_at(100 + took), taken);
    }
}
