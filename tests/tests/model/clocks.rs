//! The clocks of mode `lean` with n = 4 and f = 1: which time a node keeps (protocol.md section
//! 11).
//!
//! Three times are enough: the right one, one far ahead, and the one to which all clocks are set back. One
//! wall clock at a time is wrong, and may show any of them. It may be repaired, and then another one may
//! slip, any number of times. A node hears f+1, n − f or all clocks at once, and may restart.
//! It may vote for the right time, and drop that vote.
//!
//! - *A repaired clock is right*: a node whose wall clock is right never shows the time far ahead.
//! - *Nothing is forgotten*: after all clocks were set back, nodes that knew the right time still show it,
//!   and so does a node that hears f+1 of them. So all accept the values for which they voted.
//! - *A voter keeps its time*: a node shows the time of its vote, whatever it has heard since.
//! - *No vote is far ahead*, whatever a leader proposes. That leader is a second fault here, so nodes need
//!   this rule only if f > 1.

use std::collections::BTreeSet;

use twostep_engine::protocol::ordering::rules::Rules;
use twostep_sim::rules::{KEEPS_OWN_CLOCK, RIGHT, RuleSet};

const NODES: usize = 4;
const F: usize = 1;
const BACK: u64 = 1;
const NOW: u64 = 2;
const FAR: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    wall: u64,
    kept: u64,
    reached: u64,
    /// Whether it holds a vote for the right time.
    has_voted: bool,
    /// Whether it has heard f+1 nodes show the right time since its start.
    knows: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// What right wall clocks show.
    right: u64,
    /// Sorted.
    nodes: [Node; NODES],
}

impl Node {
    fn started(wall: u64) -> Node {
        Node {
            wall,
            kept: 0,
            reached: 0,
            has_voted: false,
            knows: false,
        }
    }

    fn shown(self) -> u64 {
        self.wall.max(self.kept)
    }

    fn latest_vote(self) -> u64 {
        self.shown().min(self.kept.max(self.reached))
    }

    fn set(self, wall: u64, rules: &RuleSet) -> Node {
        let kept = self.kept.max(rules.kept_clock(self.wall, self.reached));
        let kept = if self.has_voted { kept.max(NOW) } else { kept };
        Node { wall, kept, ..self }
    }

    /// The node keeps what others show once its own clock is behind that.
    fn heard(self, clocks: &[u64], rules: &RuleSet) -> Node {
        let reached = rules.reached_clock(F, clocks);
        let is_behind = reached > self.shown();
        Node {
            kept: if is_behind { reached } else { self.kept },
            reached,
            knows: clocks.iter().filter(|clock| **clock >= NOW).count() > F,
            ..self
        }
    }
}

fn next_states(state: State, rules: &RuleSet) -> Vec<State> {
    let State { right, nodes } = state;
    let mut next = Vec::new();
    if nodes.iter().all(|node| node.wall == NOW) {
        let nodes = nodes.map(|node| node.set(BACK, rules));
        next.push(State { right: BACK, nodes });
    }
    for (place, node) in nodes.into_iter().enumerate() {
        let others = || (0..NODES).filter(move |other| *other != place);
        let mut after = vec![Node::started(node.wall)];
        let has_voted = !node.has_voted && node.shown() >= NOW && right == NOW;
        after.push(Node { has_voted, ..node });
        if others().all(|other| nodes[other].wall == right) {
            after.extend([BACK, NOW, FAR].map(|wall| node.set(wall, rules)));
        }
        for silent in others().map(Some).chain([None]) {
            let heard = (0..NODES).filter(|other| Some(*other) != silent);
            let mut clocks: Vec<u64> = heard.map(|other| nodes[other].shown()).collect();
            clocks.sort_unstable();
            after.push(node.heard(&clocks, rules));
        }
        for other in others() {
            let mut clocks = [node.shown(), nodes[other].shown()];
            clocks.sort_unstable();
            let reached = node.reached.max(rules.reached_clock(F, &clocks));
            after.push(Node { reached, ..node });
        }
        next.extend(after.into_iter().map(|node| {
            let mut nodes = nodes;
            nodes[place] = node;
            State { right, nodes }
        }));
    }
    next.iter_mut().for_each(|one| one.nodes.sort_unstable());
    next
}

/// The number of all states, or the property that one of them breaks.
fn search(rules: &RuleSet) -> Result<usize, &'static str> {
    search_with_votes(rules, Node::latest_vote)
}

/// `latest_vote` is the latest time for which a node would vote.
fn search_with_votes(
    rules: &RuleSet,
    latest_vote: impl Fn(Node) -> u64,
) -> Result<usize, &'static str> {
    let start = State {
        right: NOW,
        nodes: [Node::started(NOW); NODES],
    };
    let (mut seen, mut waiting) = (BTreeSet::from([start]), vec![start]);
    while let Some(state) = waiting.pop() {
        for node in state.nodes {
            if node.wall == state.right && node.shown() == FAR {
                return Err("a repaired clock is right");
            }
            if latest_vote(node) == FAR {
                return Err("no vote is far ahead");
            }
            if node.has_voted && node.shown() < NOW {
                return Err("a voter keeps its time");
            }
            if node.knows && node.shown() < NOW {
                return Err("nothing is forgotten");
            }
        }
        let next = next_states(state, rules).into_iter();
        waiting.extend(next.filter(|next| seen.insert(*next)));
    }
    Ok(seen.len())
}

#[test]
fn clocks_that_slip_one_after_the_other_do_not_add_up() {
    assert_eq!(search(&RIGHT), Ok(84_794));
}

#[test]
fn a_node_that_keeps_its_own_clock_or_none() {
    assert_eq!(
        search_with_votes(&KEEPS_OWN_CLOCK, |_| NOW),
        Err("a repaired clock is right")
    );
    let keeps_none = RuleSet {
        kept_clock: |_, _| 0,
        ..RIGHT
    };
    assert_eq!(search(&keeps_none), Err("nothing is forgotten"));
}

#[test]
fn a_node_that_votes_by_its_own_clock_alone() {
    assert_eq!(
        search_with_votes(&RIGHT, Node::shown),
        Err("no vote is far ahead")
    );
}
