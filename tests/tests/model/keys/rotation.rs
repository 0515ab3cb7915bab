//! A client gets new keys twice (`engine/docs/members.md`, "New keys").
//!
//! A thief has each of its old keys, and a hostile client has its own. They write any header, any mark
//! and any session. The leader may order each bundle that anybody could ever have made, at any time and
//! any number of times. So the state needs no network. Learners see only the digested bytes, so a step
//! names any keys whose signature a correct acceptor takes for these bytes.

use stateright::{Checker, Model, Path, Property};

use super::rules::{Acceptor, KEYS, Names, Rule, all_names, client_of};
use super::scene::{HOSTILE, OWNER, ROTATIONS};

const SESSIONS_MAX: usize = 4;
const THIEF: &str = "only a client's present keys act for it";
const FOLLOWER: &str = "a follower reports the client for which a call ran";

#[derive(Clone)]
struct Rotation {
    rule: Rule,
    acceptor: Acceptor,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    generation: usize,
    /// The client of each session so far. None once it has ended.
    sessions: Vec<Option<usize>>,
    /// What the last step did: the keys that signed, and the client for which they acted.
    acted: Option<(usize, usize)>,
    /// The client that a follower reports, if a call has run in the last step.
    reported: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Request {
    Open,
    Call(usize),
    Close(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Rotate,
    Order {
        signer: usize,
        names: Names,
        request: Request,
    },
}

impl Model for Rotation {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend((state.generation < ROTATIONS).then_some(Step::Rotate));
        let sessions = 0..state.sessions.len();
        let requests = sessions.flat_map(|it| [Request::Call(it), Request::Close(it)]);
        let open = (state.sessions.len() < SESSIONS_MAX).then_some(Request::Open);
        let requests = Vec::from_iter(requests.chain(open));
        for (names, signer) in all_names().flat_map(|names| KEYS.map(|keys| (names, keys))) {
            // The owner signs nothing with keys that it has yet to get.
            let exists = signer <= state.generation || signer == HOSTILE;
            if exists && self.rule.accepts(self.acceptor, names, signer) {
                steps.extend(requests.iter().map(|&request| Step::Order {
                    signer,
                    names,
                    request,
                }));
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = State {
            acted: None,
            reported: None,
            ..state.clone()
        };
        let Step::Order {
            signer,
            names,
            request,
        } = step
        else {
            next.generation += 1;
            for session in &mut next.sessions {
                session.take_if(|client| *client == OWNER);
            }
            return Some(next);
        };
        let verdict = self.rule.verdict(state.generation, names);
        let client = match request {
            Request::Open => *next.sessions.push_mut(verdict.opens),
            Request::Call(session) => {
                let (client, reported) = verdict.runs?;
                next.reported = Some(reported);
                state.sessions[session].filter(|it| *it == client)
            }
            Request::Close(session) => {
                next.sessions[session].take_if(|it| Some(*it) == verdict.closes)
            }
        };
        next.acted = Some((signer, client?));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(THIEF, |_, state: &State| {
                state.acted.is_none_or(|(signer, client)| {
                    client_of(signer) == client && (client != OWNER || signer == state.generation)
                })
            }),
            Property::always(FOLLOWER, |_, state: &State| {
                state.reported.is_none() || state.reported == state.acted.map(|it| it.1)
            }),
            Property::sometimes("the owner calls with its last keys", |_, state: &State| {
                state.acted == Some((ROTATIONS, OWNER)) && state.reported.is_some()
            }),
            Property::sometimes("the hostile client calls", |_, state: &State| {
                state.reported == Some(HOSTILE)
            }),
        ]
    }
}

/// The steps that violate a property. None if it holds in all states.
fn violation(rule: Rule, acceptor: Acceptor, property: &'static str) -> Option<Vec<Step>> {
    let checker = Rotation { rule, acceptor }.checker().spawn_bfs().join();
    checker.discovery(property).map(Path::into_actions)
}

#[test]
fn nothing_of_a_thief_runs_and_followers_report_the_right_client() {
    for acceptor in [Acceptor::Fab, Acceptor::Lean, Acceptor::Bound] {
        let rule = Rule::Built;
        let checker = Rotation { rule, acceptor }.checker().spawn_bfs().join();
        checker.assert_properties();
        assert!(checker.unique_state_count() > 500);
    }
}

#[test]
fn dropping_the_sessions_lets_a_thief_in() {
    let steps = violation(Rule::DropSessions, Acceptor::Fab, THIEF).unwrap();
    assert!(steps.contains(&Step::Rotate), "{steps:?}");
}

#[test]
fn a_generation_in_place_of_the_digest_fails_only_for_a_bound_value() {
    for acceptor in [Acceptor::Fab, Acceptor::Lean] {
        assert_eq!(violation(Rule::Generation, acceptor, THIEF), None);
    }
    let steps = violation(Rule::Generation, Acceptor::Bound, THIEF).unwrap();
    assert!(steps.contains(&Step::Rotate), "{steps:?}");
}

#[test]
fn an_unchecked_header_misleads_followers() {
    assert_eq!(violation(Rule::AnyHeader, Acceptor::Lean, THIEF), None);
    assert!(violation(Rule::AnyHeader, Acceptor::Lean, FOLLOWER).is_some());
}
