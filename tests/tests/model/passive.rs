//! Passive agents: three memories, and leaders that may stop between any two calls.
//!
//! A conditional write succeeds only on the state that its leader read, and no state comes twice. So
//! a read with its write is one step, which may happen at any later time. Its answer may be lost.
//! Two leaders may choose the same round. The steps call [`AgentState`], and so the rules of mode
//! `crash`.

use std::collections::BTreeSet;

use stateright::{Model, Path, Property};
use twostep_engine::passive::AgentState;
use twostep_engine::quorum::{FaultModel, Quorums};

use super::search::{Searchable, holds, must_find};

const ONE_VALUE: &str = "one value is decided";

#[derive(Clone)]
struct Passive {
    /// By leader. Each one wants its own number as the value.
    rounds: Vec<u64>,
    quorums: Quorums,
    query: fn(&AgentState, u64) -> Option<AgentState>,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
struct State {
    agents: [AgentState; 3],
    /// By leader and agent.
    reports: [[Option<AgentState>; 3]; 3],
    /// Round, value and agent.
    votes: BTreeSet<(u64, u8, usize)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Query,
    UnansweredQuery,
    Command,
}

impl Passive {
    fn new(rounds: &[u64]) -> Passive {
        Passive {
            rounds: rounds.to_vec(),
            quorums: Quorums::new(FaultModel::Crash, 1, 3, 3, 3).unwrap(),
            query: AgentState::query,
        }
    }

    fn decided(&self, state: &State) -> BTreeSet<u8> {
        let equal = |round, value| {
            state
                .votes
                .range((round, value, 0)..(round, value, 3))
                .count()
        };
        let decided = state
            .votes
            .iter()
            .filter(|(round, value, _)| equal(*round, *value) >= self.quorums.learn);
        decided.map(|(_, value, _)| *value).collect()
    }
}

impl Model for Passive {
    type State = State;
    /// The leader and the agent of a call.
    type Action = (Call, usize, usize);

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Self::Action>) {
        for call in [Call::Query, Call::UnansweredQuery, Call::Command] {
            actions.extend((0..3 * self.rounds.len()).map(|pair| (call, pair / 3, pair % 3)));
        }
    }

    fn next_state(&self, state: &State, (call, leader, agent): Self::Action) -> Option<State> {
        let (mut next, round) = (state.clone(), self.rounds[leader]);
        let reports: Vec<_> = state.reports[leader].iter().flatten().cloned().collect();
        let has_quorum = reports.len() == self.quorums.report;
        if call == Call::Command && has_quorum {
            let own = [u8::try_from(leader).unwrap()];
            let value = AgentState::bound(&self.quorums, &reports).unwrap_or(&own);
            next.agents[agent] = state.agents[agent].command(round, value)?;
            next.votes.insert((round, value[0], agent));
        } else {
            next.agents[agent] = (self.query)(&state.agents[agent], round)?;
            if call == Call::Query && !has_quorum {
                next.reports[leader][agent] = Some(next.agents[agent].clone());
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_VALUE, |model: &Self, state| {
                model.decided(state).len() <= 1
            }),
            Property::sometimes(
                "the last leader's value is decided",
                |model: &Self, state| model.decided(state).contains(&2),
            ),
        ]
    }
}

impl Searchable for Passive {
    fn size(&self) -> String {
        format!("n=3, rounds {:?}", self.rounds)
    }

    fn explain(&self, path: Path<State, Self::Action>) -> String {
        format!("{:?}", path.into_actions())
    }
}

#[test]
fn passive_agents_agree() {
    for rounds in [[1, 2, 3], [1, 1, 2], [1, 2, 2]] {
        holds(
            &format!("passive agents, rounds {rounds:?}"),
            Passive::new(&rounds),
        );
    }
}

#[test]
fn wrong_passive_agents_are_found() {
    let mut small = Passive::new(&[1, 2]);
    small.quorums.report = 1;
    let keeps_next = Passive {
        query: |state, _| Some(state.clone()),
        ..Passive::new(&[1, 2])
    };
    let shared_round = Passive {
        query: |state, round| {
            state
                .query(round)
                .or((state.next == round).then(|| state.clone()))
        },
        ..Passive::new(&[1, 1, 2])
    };
    for (name, mutant) in [
        ("a majority of one", small),
        ("a query keeps next", keeps_next),
        ("two leaders win one round", shared_round),
    ] {
        must_find(name, &mutant, ONE_VALUE);
    }
}
