//! Votes for regencies, with f = 1, while nodes lose their disks in turn (protocol.md section 5.5).
//!
//! Four proposers vote for regencies and enter those that three votes prove. Node 4 only accepts.
//! One node at a time loses its disk, collects answers at any time, and takes part again as the
//! production function [`regency_floor`] allows. If a proposer lies, it has voted for everything,
//! answers anything, and only node 4 loses its disk.
//!
//! | checked | where |
//! |---|---|
//! | a node takes part in no regency below its forgotten promise | each return |
//! | no correct proposer denies a vote that it once signed | every state |
//! | nodes that keep serving keep nobody out: the node returns, or a leader change brings it back | every state |

use std::collections::HashSet;

use twostep_engine::protocol::restart::lost_disk::regency_floor;
use twostep_engine::quorum::Quorums;
use twostep_engine::types::Regency;
use twostep_sim::testing::fab;

use super::form::{Form, test_both_forms};

const PROPOSERS: usize = 4;
const LIAR: usize = 3;
const ACCEPTOR: usize = 4;

/// One rule for a node that lost its disk.
#[derive(Clone, Copy)]
struct Rule {
    /// See [`regency_floor`].
    floor: fn(&Quorums, bool, &mut [Regency]) -> Regency,
    /// Whether a proposer that returns votes for the next regency.
    votes_for_next: bool,
}

const RIGHT: Rule = Rule {
    floor: regency_floor,
    votes_for_next: true,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Node {
    entered: u64,
    /// The highest vote that it remembers.
    voted: u64,
    /// The highest vote that it ever signed. Others may hold it for ever.
    signed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lost {
    node: usize,
    promised: u64,
    answers: [Option<u64>; PROPOSERS],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    nodes: [Node; PROPOSERS + 1],
    lost: Option<Lost>,
}

struct RegencyVotes {
    rule: Rule,
    liar: bool,
    regencies: u64,
}

/// The `count`-th highest of some votes: so many proposers voted for it or a higher one.
fn wanted_by(count: usize, votes: impl Iterator<Item = u64>) -> u64 {
    let mut votes: Vec<u64> = votes.collect();
    votes.sort_unstable_by(|one, other| other.cmp(one));
    votes[count - 1]
}

impl RegencyVotes {
    fn signed(&self, state: &State) -> [u64; PROPOSERS] {
        let signed = |node: usize| {
            let lies = self.liar && node == LIAR;
            if lies {
                u64::MAX
            } else {
                state.nodes[node].signed
            }
        };
        std::array::from_fn(signed)
    }

    fn is_correct(&self, state: &State, node: usize) -> bool {
        let lies = self.liar && node == LIAR;
        !lies && state.lost.is_none_or(|lost| lost.node != node)
    }

    fn floor(&self, node: usize, answers: impl Iterator<Item = u64>) -> Option<u64> {
        let mut answers: Vec<Regency> = answers.map(Regency).collect();
        let enough = answers.len() >= 3;
        enough.then(|| (self.rule.floor)(&fab(1), node != ACCEPTOR, &mut answers).0)
    }

    fn next(&self, state: &State) -> Result<Vec<State>, String> {
        let mut next = Vec::new();
        let mut change = |node: usize, changed: Node| {
            let mut state = *state;
            state.nodes[node] = changed;
            next.push(state);
        };
        let signed = self.signed(state);
        let proved = wanted_by(3, signed.into_iter()).min(self.regencies);
        for (place, node) in state.nodes.into_iter().enumerate() {
            for entered in node.entered + 1..=proved {
                change(place, Node { entered, ..node });
            }
            if place == ACCEPTOR || !self.is_correct(state, place) {
                continue;
            }
            // It suspects its leader, or f+1 proposers want a higher regency.
            let suspects = node.voted.max(node.entered + 1);
            let amplifies = node.voted + 1..=wanted_by(2, signed.into_iter());
            for voted in amplifies.chain([suspects]) {
                if voted <= self.regencies {
                    let signed = voted.max(node.signed);
                    change(
                        place,
                        Node {
                            voted,
                            signed,
                            ..node
                        },
                    );
                }
            }
        }
        match state.lost {
            None => next.extend(self.losses(state)),
            Some(lost) => {
                next.extend(self.answers(state, lost));
                next.extend(self.returns(state, lost)?);
            }
        }
        Ok(next)
    }

    fn losses(&self, state: &State) -> impl Iterator<Item = State> {
        let first = if self.liar { ACCEPTOR } else { 0 };
        (first..=ACCEPTOR).map(|node| {
            let mut state = *state;
            let promised = state.nodes[node].entered;
            let signed = state.nodes[node].signed;
            state.nodes[node] = Node {
                signed,
                ..Node::default()
            };
            state.lost = Some(Lost {
                node,
                promised,
                answers: [None; PROPOSERS],
            });
            state
        })
    }

    fn answers(&self, state: &State, lost: Lost) -> Vec<State> {
        let mut next = Vec::new();
        for from in (0..PROPOSERS).filter(|from| *from != lost.node) {
            let node = state.nodes[from];
            let says = if self.is_correct(state, from) {
                node.voted.max(node.entered)..=node.voted.max(node.entered)
            } else {
                0..=self.regencies + 1
            };
            for answer in says.filter(|_| lost.answers[from].is_none()) {
                let (mut state, mut lost) = (*state, lost);
                lost.answers[from] = Some(answer);
                let entered = &mut state.nodes[lost.node].entered;
                *entered = node.entered.max(*entered);
                state.lost = Some(lost);
                next.push(state);
            }
        }
        next
    }

    fn returns(&self, state: &State, lost: Lost) -> Result<Option<State>, String> {
        let floor = self.floor(lost.node, lost.answers.into_iter().flatten());
        let mut node = state.nodes[lost.node];
        if floor.is_none_or(|floor| node.entered < floor) {
            return Ok(None);
        }
        if node.entered < lost.promised {
            return Err(format!("it breaks its promise: {state:?}"));
        }
        if lost.node != ACCEPTOR {
            node.voted = node.entered + u64::from(self.rule.votes_for_next);
            node.signed = node.signed.max(node.voted);
        }
        let mut state = *state;
        state.nodes[lost.node] = node;
        state.lost = None;
        Ok(Some(state))
    }

    /// Nobody denies a vote. If all others answer a node without its disk, it need not wait for
    /// ever.
    fn check(&self, state: &State) -> Result<(), String> {
        let correct = (0..PROPOSERS).filter(|node| self.is_correct(state, *node));
        let correct: Vec<Node> = correct.map(|node| state.nodes[node]).collect();
        let denies = |node: &Node| node.signed > node.voted.max(node.entered);
        if correct.iter().any(denies) {
            return Err(format!("it denies its vote: {state:?}"));
        }
        let Some(lost) = state.lost else {
            return Ok(());
        };
        let current = correct.iter().map(|node| node.entered).max().unwrap_or(0);
        let lies = self.liar.then_some(self.regencies + 1);
        let answers = correct.iter().map(|node| node.voted.max(node.entered));
        let floor = self.floor(lost.node, answers.chain(lies));
        let changes = correct.iter().filter(|node| node.voted > current).count();
        // Beside a liar a second faulty node and a lone vote are too much.
        let enough = if self.liar { 1 } else { 2 };
        if floor.is_some_and(|floor| floor > current) && changes < enough {
            return Err(format!("it is kept out: {state:?}"));
        }
        Ok(())
    }

    /// The same state with the correct proposers in order, since no rule reads their names. One
    /// without its disk comes first.
    fn sorted(&self, mut state: State) -> State {
        let mut answers = state.lost.map_or([None; PROPOSERS], |lost| lost.answers);
        let mut first = 0;
        if let Some(lost) = state.lost.as_mut().filter(|lost| lost.node != ACCEPTOR) {
            state.nodes.swap(0, lost.node);
            answers.swap(0, lost.node);
            (lost.node, first) = (0, 1);
        }
        let correct = first..PROPOSERS - usize::from(self.liar);
        let mut sorted: Vec<(Node, Option<u64>)> = correct
            .clone()
            .map(|node| (state.nodes[node], answers[node]))
            .collect();
        sorted.sort_unstable();
        for (node, proposer) in correct.zip(sorted) {
            (state.nodes[node], answers[node]) = proposer;
        }
        if let Some(lost) = &mut state.lost {
            lost.answers = answers;
        }
        state
    }

    /// Visits every state. Returns how many there are, or the first that is wrong.
    fn walk(&self) -> Result<usize, String> {
        let mut seen = HashSet::from([State::default()]);
        let mut waiting = vec![State::default()];
        while let Some(state) = waiting.pop() {
            self.check(&state)?;
            let next = self.next(&state)?.into_iter().map(|next| self.sorted(next));
            waiting.extend(next.filter(|next| seen.insert(*next)));
        }
        Ok(seen.len())
    }
}

fn walk(form: Form, rule: Rule, liar: bool) -> Result<usize, String> {
    let regencies = form.pick(2, 3);
    let model = RegencyVotes {
        rule,
        liar,
        regencies,
    };
    model.walk()
}

fn a_node_without_its_disk_keeps_its_promises_and_is_not_kept_out(form: Form) {
    for liar in [false, true] {
        let states = walk(form, RIGHT, liar).expect("no state is wrong");
        println!("votes for regencies, liar: {liar}: {states} states");
    }
}

fn a_floor_that_one_vote_sets_keeps_nodes_out(form: Form) {
    let floor = |_: &Quorums, _, voted: &mut [Regency]| *voted.iter().max().expect("answers");
    for liar in [false, true] {
        let wrong = walk(form, Rule { floor, ..RIGHT }, liar).expect_err("it is wrong");
        assert!(wrong.starts_with("it is kept out"), "{wrong}");
    }
}

fn a_floor_that_too_few_deny_breaks_promises(form: Form) {
    let floor = |quorums: &Quorums, _, voted: &mut [Regency]| {
        voted.sort_unstable();
        voted[2 * quorums.f - 1]
    };
    let wrong = walk(form, Rule { floor, ..RIGHT }, true).expect_err("it is wrong");
    assert!(wrong.starts_with("it breaks its promise"), "{wrong}");
}

fn a_proposer_that_returns_without_a_vote_denies_its_old_one(form: Form) {
    let rule = Rule {
        votes_for_next: false,
        ..RIGHT
    };
    let wrong = walk(form, rule, false).expect_err("it is wrong");
    assert!(wrong.starts_with("it denies its vote"), "{wrong}");
}

test_both_forms!(
    a_node_without_its_disk_keeps_its_promises_and_is_not_kept_out,
    a_floor_that_one_vote_sets_keeps_nodes_out,
    a_floor_that_too_few_deny_breaks_promises,
    a_proposer_that_returns_without_a_vote_denies_its_old_one,
);
