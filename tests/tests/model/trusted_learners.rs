//! The algorithm with learners that never fail: three correct acceptors, a liar, two learners, three rounds.
//!
//! The liar has voted for everything. Every leader lies, and proposes to each acceptor any value that the
//! learners' answers allow. Each message may arrive at any later time, or never.

use stateright::{Model, Path, Property};
use twostep_sim::trusted_learners::{ACCEPTORS, Learner, allows};

use super::search::{Searchable, holds, must_find};

const ONE_VALUE: &str = "one value is learned";
const ROUNDS: usize = 3;

#[derive(Clone)]
struct TrustedLearners {
    count: fn(Learner, u64, u8, usize) -> Option<Learner>,
    allows: fn(&[Option<Learner>], u8) -> bool,
}

const RIGHT: TrustedLearners = TrustedLearners {
    count: Learner::count,
    allows,
};

#[derive(Clone, Debug, Default, PartialEq, Hash)]
struct State {
    /// By round and correct acceptor.
    votes: [[Option<u8>; ACCEPTORS - 1]; ROUNDS],
    /// By round and learner.
    reports: [[Option<Learner>; 2]; ROUNDS],
    learners: [Learner; 2],
    /// A bit for each value that a learner ever learned.
    learned: u8,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Vote { acceptor: usize, value: u8 },
    Report { learner: usize },
    Learn { learner: usize, value: u8 },
}

impl Model for TrustedLearners {
    type State = State;
    /// A step, and its round.
    type Action = (Step, usize);

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Self::Action>) {
        for round in 0..ROUNDS {
            actions.extend((0..2).map(|learner| (Step::Report { learner }, round)));
            for value in 0..2 {
                actions.extend((0..2).map(|learner| (Step::Learn { learner, value }, round)));
                let votes = (0..ACCEPTORS - 1).map(|acceptor| Step::Vote { acceptor, value });
                actions.extend(votes.map(|vote| (vote, round)));
            }
        }
    }

    fn next_state(&self, state: &State, (step, round): Self::Action) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Vote { acceptor, value } => {
                let has_voted = state.votes[round..]
                    .iter()
                    .any(|votes| votes[acceptor].is_some());
                if has_voted || round > 0 && !(self.allows)(&state.reports[round], value) {
                    return None;
                }
                next.votes[round][acceptor] = Some(value);
            }
            Step::Report { learner } => {
                next.learners[learner] = state.learners[learner].report(round as u64)?;
                next.reports[round][learner] = Some(next.learners[learner]);
            }
            Step::Learn { learner, value } => {
                let votes = state.votes[round]
                    .iter()
                    .filter(|vote| **vote == Some(value));
                let (before, votes) = (state.learners[learner], 1 + votes.count());
                next.learners[learner] = (self.count)(before, round as u64, value, votes)?;
                next.learned |= 1 << value;
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_VALUE, |_, state: &State| state.learned != 0b11),
            Property::sometimes("the first round decides", |_, state: &State| {
                state.learned != 0 && state.reports == State::default().reports
            }),
            Property::sometimes(
                "a later round overrules a quorum that nobody saw",
                |_, state: &State| {
                    state.votes[0] == [Some(0); ACCEPTORS - 1] && state.learned == 0b10
                },
            ),
        ]
    }
}

impl Searchable for TrustedLearners {
    fn size(&self) -> String {
        format!("n={ACCEPTORS}, {ROUNDS} rounds")
    }

    fn explain(&self, path: Path<State, Self::Action>) -> String {
        format!("{:?}", path.into_actions())
    }
}

#[test]
fn trusted_learners_agree() {
    holds("trusted learners", RIGHT);
}

#[test]
fn wrong_trusted_learners_are_found() {
    let no_promise = TrustedLearners {
        count: |learner, _, value, votes| learner.count(learner.round, value, votes),
        ..RIGHT
    };
    let one_answer = TrustedLearners {
        allows: |reports, value| reports.iter().any(|report| allows(&[*report], value)),
        ..RIGHT
    };
    let two_votes = TrustedLearners {
        count: |learner, round, value, votes| learner.count(round, value, votes + 1),
        ..RIGHT
    };
    for (name, mutant) in [
        ("an answer is no promise", no_promise),
        ("the leader waits for one learner", one_answer),
        ("two votes decide", two_votes),
    ] {
        must_find(name, &mutant, ONE_VALUE);
    }
}
