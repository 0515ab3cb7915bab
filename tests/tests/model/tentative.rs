//! Two decrees and a change of leader: a client accepts a tentative answer to the second decree only if
//! the value that it rests on is the one that the first decree gets (lean.md, *Tentative execution*).
//!
//! The first decree is a whole model of one decree, with lying leaders. In the second one, each correct
//! acceptor may vote at any time, and then answers. That vote has one value: a client counts it as a
//! learner does, so the models of one decree cover it. A state has the answers of one regency, since a
//! client adds up no others. Liars send whatever makes the client accept.

use std::fmt::{Debug, Write as _};
use std::hash::Hash;

use stateright::{Model, Path, Property};
use twostep_sim::rules::RIGHT;
use twostep_sim::testing::{fab, lean};

use super::acceptor::ModelValue;
use super::decree;
use super::form::{Form, test_both_forms};
use super::lean::decree::{self as lean_decree, Leader};
use super::learners::Voter;
use super::properties::DecreeModel;
use super::search::{Searchable, holds, must_find};

const FINAL: &str = "no other value is chosen than the one that an accepted answer rests on";
/// The check is not empty.
const OVERLAPS: &str =
    "a client accepts an answer, and its senders had learned only what it does not name";

/// The model leaves one out to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    /// A node executes only a value that it has learned, or voted for durably.
    Voted,
    /// That vote is of the regency of the answer.
    SameRegency,
    /// A node that learns another value undoes what it has executed.
    Undone,
    /// The client compares the chains.
    Named,
    /// It needs n − f equal answers.
    Quorum,
    /// A node has learned each decree that its chain does not name.
    Covered,
}

#[derive(Clone)]
struct TwoDecrees<M> {
    first: M,
    /// Whether the first decree is part of the chain.
    is_named: bool,
    left_out: Option<Condition>,
}

/// What an answer says about the first decree, and what its sender executed there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Answer {
    named: ModelValue,
    executed: ModelValue,
    is_learned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State<S, A> {
    first: S,
    /// The regency of the answers.
    regency: u8,
    /// The acceptors of `first` with their answers, sorted.
    nodes: Vec<(A, Option<Answer>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action<A> {
    /// A step of the first decree, and the node that takes it.
    First(A, Option<usize>),
    Answer(usize, Answer),
}

trait First:
    DecreeModel<
        State: Clone + Debug + PartialEq + Hash + Send + Sync,
        Action: Copy + Debug + PartialEq,
        Acceptor: Debug + Ord + Hash + Send + Sync,
    > + Clone
    + Send
    + Sync
    + 'static
{
}

impl First for decree::OneDecree {}
impl First for lean_decree::OneDecree {}

type StateOf<M> = State<<M as Model>::State, <M as DecreeModel>::Acceptor>;

impl<M: First> TwoDecrees<M> {
    fn lacks(&self, condition: Condition) -> bool {
        self.left_out == Some(condition)
    }

    /// What a node may answer now.
    fn answers(&self, state: &StateOf<M>, node: &M::Acceptor) -> Vec<Answer> {
        let learners = self.first.learners();
        let chosen = learners.chosen(M::acceptors(&state.first));
        let ever_voted = |value| (0..=state.regency).any(|regency| node.has_voted(regency, value));
        let mut answers = Vec::new();
        for named in learners.values() {
            let mut add = |executed, is_learned| {
                answers.push(Answer {
                    named,
                    executed,
                    is_learned,
                });
            };
            let has_voted = node.has_voted(state.regency, named)
                || self.lacks(Condition::SameRegency) && ever_voted(named)
                || self.lacks(Condition::Voted);
            if has_voted && (self.is_named || self.lacks(Condition::Covered)) {
                add(named, false);
            }
            if chosen.contains(&named) {
                let stale = |value| self.lacks(Condition::Undone) && ever_voted(value);
                let executed = learners.values().filter(|it| *it == named || stale(*it));
                executed.for_each(|executed| add(executed, true));
            }
        }
        answers
    }

    /// The answers whose replies a client accepts. Liars repeat them.
    fn accepted<'a>(&'a self, state: &'a StateOf<M>) -> impl Iterator<Item = Answer> + 'a {
        let learners = self.first.learners();
        let needed = match self.lacks(Condition::Quorum) {
            true => learners.learn - 1,
            false => learners.learn,
        };
        let answers = || state.nodes.iter().filter_map(|(_, answer)| *answer);
        answers().filter(move |one| {
            let is_compared = self.is_named && !self.lacks(Condition::Named);
            let is_equal = |other: &Answer| other.named == one.named || !is_compared;
            answers().filter(is_equal).count() + learners.liars >= needed
        })
    }
}

impl<M: First> Model for TwoDecrees<M> {
    type State = StateOf<M>;
    type Action = Action<M::Action>;

    fn init_states(&self) -> Vec<StateOf<M>> {
        let first = self.first.init_states().remove(0);
        let nodes = Vec::from_iter(M::acceptors(&first).iter().map(|node| (*node, None)));
        let of = |regency| State {
            first: first.clone(),
            regency,
            nodes: nodes.clone(),
        };
        (0..self.first.learners().regencies).map(of).collect()
    }

    fn actions(&self, state: &StateOf<M>, actions: &mut Vec<Self::Action>) {
        let nodes = &state.nodes;
        let distinct = || (0..nodes.len()).filter(|at| *at == 0 || nodes[at - 1] != nodes[*at]);
        let mut steps = Vec::new();
        self.first.actions(&state.first, &mut steps);
        for step in steps {
            let Some((place, _)) = self.first.acts(&state.first, &step) else {
                actions.push(Action::First(step, None));
                continue;
            };
            let equal = distinct().filter(|at| nodes[*at].0 == M::acceptors(&state.first)[place]);
            actions.extend(equal.map(|at| Action::First(step, Some(at))));
        }
        for at in distinct() {
            if let (node, None) = &nodes[at]
                && node.promised() == state.regency
            {
                let answers = self.answers(state, node).into_iter();
                actions.extend(answers.map(|answer| Action::Answer(at, answer)));
            }
        }
    }

    fn next_state(&self, state: &StateOf<M>, action: Self::Action) -> Option<StateOf<M>> {
        let mut next = state.clone();
        match action {
            Action::First(step, who) => {
                next.first = self.first.next_state(&state.first, step)?;
                if let Some(who) = who {
                    next.nodes[who].0 = self.first.acts(&state.first, &step)?.1;
                }
            }
            Action::Answer(who, answer) => next.nodes[who].1 = Some(answer),
        }
        next.nodes.sort_unstable();
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(FINAL, |model: &Self, state: &StateOf<M>| {
                let chosen = model.first.learners().chosen(M::acceptors(&state.first));
                let mut accepted = model.accepted(state);
                accepted.all(|answer| chosen.iter().all(|value| *value == answer.executed))
            }),
            Property::sometimes(OVERLAPS, |model: &Self, state: &StateOf<M>| {
                let mut accepted = model.accepted(state).peekable();
                accepted.peek().is_some()
                    && accepted.all(|answer| answer.is_learned != model.is_named)
            }),
        ]
    }
}

impl<M: First> Searchable for TwoDecrees<M> {
    fn size(&self) -> String {
        format!("two decrees, {} regencies", self.first.learners().regencies)
    }

    fn explain(&self, path: Path<Self::State, Self::Action>) -> String {
        let mut text = String::new();
        for (state, action) in path.into_vec() {
            let line = match action {
                Some(Action::First(step, who)) => {
                    let named = Vec::from_iter(state.nodes.iter().map(|(node, _)| *node));
                    self.first.describe(&state.first, &step, &named, who).0
                }
                Some(Action::Answer(_, answer)) => format!(
                    "a node answers in regency {}: it names {}, and has executed {}",
                    state.regency, answer.named, answer.executed
                ),
                None => "the client has accepted replies that no learner will compute".to_owned(),
            };
            writeln!(text, "      {line}").expect("a string takes it");
        }
        text
    }
}

fn in_lean(regencies: usize, left_out: Option<Condition>) -> TwoDecrees<lean_decree::OneDecree> {
    let first = lean_decree::OneDecree::new(lean(1), &vec![Leader::Lying; regencies]);
    let is_named = left_out != Some(Condition::Covered);
    TwoDecrees {
        first,
        is_named,
        left_out,
    }
}

fn in_fab(left_out: Option<Condition>) -> TwoDecrees<decree::OneDecree> {
    let first = decree::OneDecree::new(fab(1), RIGHT, 2);
    let is_named = left_out != Some(Condition::Covered);
    TwoDecrees {
        first,
        is_named,
        left_out,
    }
}

fn no_answer_is_taken_back(form: Form) {
    let regencies = form.pick(2, 3);
    holds("mode lean, tentative chains", in_lean(regencies, None));
    let before_the_chain = TwoDecrees {
        is_named: false,
        ..in_lean(2, None)
    };
    holds("mode lean, a decree before the chain", before_the_chain);
    if form == Form::Full {
        holds("mode fab, tentative chains", in_fab(None));
    }
}

fn each_condition_is_needed(form: Form) {
    use Condition::{Covered, Named, Quorum, SameRegency, Undone, Voted};
    for condition in [Voted, SameRegency, Undone, Named, Quorum, Covered] {
        let name = format!("tentative chains without {condition:?}");
        must_find(&name, &in_lean(2, Some(condition)), FINAL);
        if form == Form::Full {
            must_find(&name, &in_fab(Some(condition)), FINAL);
        }
    }
}

test_both_forms!(no_answer_is_taken_back, each_condition_is_needed);
