//! Searches every state of a model, and says what it finds.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Instant;

use stateright::{Checker, Expectation, HasDiscoveries, Model, Path};

use super::counterexample::explain;
use super::properties::{AGREEMENT, DecreeModel};

/// A model that stateright can search.
pub trait Searchable:
    Model<
        State: Clone + Debug + PartialEq + Hash + Send + Sync + 'static,
        Action: Copy + Debug + PartialEq,
    > + Send
    + Sync
    + 'static
{
    /// How large the model is.
    fn size(&self) -> String;

    /// A path in words.
    fn explain(&self, path: Path<Self::State, Self::Action>) -> String;
}

impl<M> Searchable for M
where
    M: DecreeModel<
            State: Clone + Debug + PartialEq + Hash + Send + Sync + 'static,
            Action: Copy + Debug + PartialEq,
        > + Send
        + Sync
        + 'static,
{
    fn size(&self) -> String {
        let (first, learners) = (&self.init_states()[0], self.learners());
        let acceptors = learners.liars + M::acceptors(first).len();
        format!("n={acceptors}, {} regencies", learners.regencies)
    }

    fn explain(&self, path: Path<M::State, M::Action>) -> String {
        explain(self, path)
    }
}

/// Checks every property in every state, and returns the number of states.
#[track_caller]
pub fn holds(name: &str, model: impl Searchable) -> usize {
    let start = Instant::now();
    let failed = HasDiscoveries::AnyFailures;
    let checker = model.checker().finish_when(failed).spawn_bfs().join();
    for property in checker.model().properties() {
        let always = matches!(property.expectation, Expectation::Always);
        if let Some(path) = checker.discovery(property.name).filter(|_| always) {
            let text = checker.model().explain(path);
            panic!("{name}, violated: {}\n{text}", property.name);
        }
    }
    checker.assert_properties();
    let states = checker.unique_state_count();
    let steps = checker.max_depth() - 1;
    println!(
        "{name}: {states} states, at most {steps} steps deep: all properties hold ({:.1?})",
        start.elapsed()
    );
    states
}

/// A shortest path to a state where a property is violated.
pub struct Violation {
    pub steps: usize,
    /// The path in words.
    pub trace: String,
}

/// Searches for a shortest path to a state where the property is violated. stateright shows the last
/// one that it finds in a row, so each search goes less deep than the one before, until one finds
/// nothing.
pub fn search<M: Searchable + Clone>(
    name: &str,
    model: &M,
    property: &'static str,
) -> Option<Violation> {
    let start = Instant::now();
    let mut found = None;
    let mut depth = usize::MAX;
    loop {
        let violated = HasDiscoveries::AnyOf(BTreeSet::from([property]));
        let checker = model.clone().checker().finish_when(violated);
        let checker = checker.target_max_depth(depth).spawn_bfs().join();
        let Some(path) = checker.discovery(property) else {
            break;
        };
        depth = path.clone().into_states().len();
        found = Some((path, checker.unique_state_count()));
    }
    let (path, states) = found?;
    let steps = depth - 1;
    let trace = model.explain(path);
    let (size, took) = (model.size(), start.elapsed());
    println!(
        "violated: {property}: {name}, {size}: {steps} steps; {states} states, {took:.1?}\n{trace}"
    );
    Some(Violation { steps, trace })
}

/// The property must be violated in this model. Returns the number of steps.
#[track_caller]
pub fn must_find(name: &str, model: &(impl Searchable + Clone), property: &'static str) -> usize {
    let found = search(name, model, property);
    let found = found.unwrap_or_else(|| panic!("{name} survived, {}", model.size()));
    if property == AGREEMENT {
        for decided in ["A learner decides A", "A learner decides B"] {
            assert!(found.trace.contains(decided), "{}", found.trace);
        }
    }
    found.steps
}
