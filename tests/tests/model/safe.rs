//! The production rules: no state breaks agreement, none is stuck.
//!
//! | model | states |
//! |---|---|
//! | mode `fab`, n = 6, two regencies | 2,464 |
//! | mode `fab`, n = 6, three regencies | 703,700; 352,289 when A and B are exchanged freely |
//! | mode `crash`, n = 3, three and four regencies | 4,146 and 114,720 |
//!
//! The numbers are pinned: a change of the rules or of the model that loses or adds a state is a
//! decision.

use std::collections::HashSet;

use twostep_engine::quorum::Quorums;
use twostep_sim::rules::RIGHT;
use twostep_sim::testing::{crash, fab};

use super::decree::{OneDecree, REDUCED, Reduction, State};
use super::form::{Form, test_both_forms};
use super::search::holds;
use super::walk::{exchanged, orders, walk, without_plans};

fn standard(quorums: Quorums, regencies: u8) -> OneDecree {
    OneDecree::new(quorums, RIGHT, regencies)
}

/// protocol.md section 3 counts 352,289 states with three regencies. Its count takes a state and
/// the same state with A and B exchanged for one: of 703,700 states, those that equal their own
/// exchange (878) are counted whole and all others in pairs.
fn fab_with_two_and_three_regencies(form: Form) {
    match form {
        Form::Small => agree("mode F, n=6, two regencies", 2, 2_464, 1_254),
        Form::Full => agree("mode F, n=6, three regencies", 3, 703_700, 352_289),
    }
}

#[track_caller]
fn agree(name: &str, regencies: u8, states: usize, classes: usize) {
    assert_eq!(holds(name, standard(fab(1), regencies)), states);
    let walked = walk(&standard(fab(1), regencies));
    assert_eq!(walked.len(), states, "no fingerprints collided");
    let own = |state: &&State| exchanged((**state).clone()) == **state;
    let counted = (states + walked.iter().filter(own).count()) / 2;
    println!("{name}: {counted} states up to exchange of A and B");
    assert_eq!(counted, classes);
}

#[test]
#[ignore = "slow"]
fn fab_with_two_faults() {
    holds("mode F, f=2, n=11, two regencies", standard(fab(2), 2));
}

#[test]
#[ignore = "slow"]
fn fab_with_three_values() {
    let model = OneDecree::with(fab(1), RIGHT, 2, 3, REDUCED);
    holds("mode F, n=6, two regencies, three values", model);
}

fn crash_with_three_and_four_regencies(form: Form) {
    let regencies = form.pick(3, 4);
    let name = format!("mode crash, n=3, {regencies} regencies");
    let states = holds(&name, standard(crash(1), regencies));
    assert_eq!(states, form.pick(4_146, 114_720));
}

#[test]
fn crash_with_two_faults() {
    holds(
        "mode crash, f=2, n=5, three regencies",
        standard(crash(2), 3),
    );
}

/// Bags of acceptors stand for exactly the states with named acceptors.
#[test]
#[ignore = "slow"]
fn symmetry_loses_nothing() {
    let named = Reduction {
        symmetric: false,
        ..REDUCED
    };
    for (quorums, regencies) in [(fab(1), 2), (crash(1), 3)] {
        let bags = walk(&standard(quorums, regencies));
        let named = walk(&OneDecree::with(quorums, RIGHT, regencies, 2, named));
        assert_eq!(bags.iter().map(orders).sum::<usize>(), named.len());
        let sorted: HashSet<State> = named.into_iter().map(without_plans).collect();
        assert_eq!(sorted, bags);
    }
}

/// A leader that shows its voucher first and proposes later reaches no further state.
#[test]
#[ignore = "slow"]
fn merging_voucher_and_proposal_loses_nothing() {
    let apart = Reduction {
        merged: false,
        ..REDUCED
    };
    let model = || OneDecree::with(fab(1), RIGHT, 2, 2, apart);
    holds("mode F, n=6, two regencies, plans kept", model());
    let apart: HashSet<State> = walk(&model()).into_iter().map(without_plans).collect();
    assert_eq!(apart, walk(&standard(fab(1), 2)));
}

test_both_forms!(
    fab_with_two_and_three_regencies,
    crash_with_three_and_four_regencies,
);
