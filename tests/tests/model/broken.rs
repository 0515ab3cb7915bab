//! Wrong rules and wrong thresholds: the model must find each, or it checks nothing.
//!
//! The search is breadth first, so each trace is a shortest one. Those of S1 and S3 have the 12 and
//! 8 steps of protocol.md section 6. Two regencies are enough for all but S7 and the lowest psn of
//! mode `crash`, which need three.

use twostep_engine::quorum::Quorums;
use twostep_sim::rules::{
    ACCEPT_BELOW_PROMISE, LEARN_QUORUM_LESS_ONE, LOWEST_PSN, RIGHT, RuleSet, S1_LITERAL,
    S3_REPEATED_SIGNER, S6_ANY_REGENCY, S7_PAIRS, SECOND_VOTE, STUBBORN, WITHOUT_PLAN,
};
use twostep_sim::testing::{crash, fab};

use super::decree::{OneDecree, REDUCED, Reduction};
use super::form::{Form, test_both_forms};
use super::properties::{AGREEMENT, NEVER_STUCK};
use super::search::{must_find, search};

/// The property must be violated with two regencies, and in the full form also with three.
#[track_caller]
fn violates(
    form: Form,
    property: &'static str,
    name: &str,
    quorums: Quorums,
    rules: RuleSet,
) -> usize {
    if form == Form::Full {
        must_find(name, &OneDecree::new(quorums, rules, 3), property);
    }
    must_find(name, &OneDecree::new(quorums, rules, 2), property)
}

#[track_caller]
fn breaks(form: Form, name: &str, quorums: Quorums, rules: RuleSet) -> usize {
    violates(form, AGREEMENT, name, quorums, rules)
}

fn s1_a_report_of_no_vote_that_does_not_promise(form: Form) {
    let name = "S1, the literal rule (i)";
    assert_eq!(breaks(form, name, fab(1), S1_LITERAL), 12);
}

fn s3_a_voucher_with_a_repeated_signer(form: Form) {
    assert_eq!(
        breaks(form, "S3, repeated signers", fab(1), S3_REPEATED_SIGNER),
        8
    );
}

fn s6_a_learner_that_adds_across_regencies(form: Form) {
    breaks(
        form,
        "S6, votes of different psn added",
        fab(1),
        S6_ANY_REGENCY,
    );
}

fn s7_a_voucher_that_counts_pairs(form: Form) {
    let model = |regencies| OneDecree::new(fab(1), S7_PAIRS, regencies);
    let name = "S7, pairs of value and psn counted";
    let found = search(name, &model(2), AGREEMENT);
    assert!(found.is_none(), "two are too few");
    if form == Form::Full {
        must_find(name, &model(3), AGREEMENT);
    }
}

fn votes_below_the_promise(form: Form) {
    breaks(
        form,
        "votes below the promise",
        fab(1),
        ACCEPT_BELOW_PROMISE,
    );
    breaks(
        form,
        "mode crash, votes below the promise",
        crash(1),
        ACCEPT_BELOW_PROMISE,
    );
}

fn votes_against_the_plan(form: Form) {
    breaks(form, "votes against the plan", fab(1), WITHOUT_PLAN);
}

fn two_votes_in_one_regency(form: Form) {
    breaks(form, "two votes in one regency", fab(1), SECOND_VOTE);
}

fn learners_that_believe_one_vote_less(form: Form) {
    breaks(form, "one vote less decides", fab(1), LEARN_QUORUM_LESS_ONE);
    breaks(
        form,
        "mode crash, one vote less decides",
        crash(1),
        LEARN_QUORUM_LESS_ONE,
    );
}

fn one_more_or_one_less_to_bind(form: Form) {
    for must in [2, 4] {
        let name = format!("{must} equal reports bind instead of 3");
        breaks(form, &name, Quorums { must, ..fab(1) }, RIGHT);
    }
}

/// Neither the normal binding number is safe, nor the one that m − 2f would give.
fn vouchers_of_4f_reports(form: Form) {
    let fewer = Quorums {
        report: 4,
        ..fab(1)
    };
    for must in [3, 2] {
        let name = format!("vouchers of 4f reports, where {must} equal ones bind");
        breaks(form, &name, Quorums { must, ..fewer }, RIGHT);
    }
}

/// n = 5f.
fn five(must: usize) -> Quorums {
    Quorums {
        acceptors: 5,
        learn: 4,
        report: 4,
        must,
        ..fab(1)
    }
}

/// No binding number makes five acceptors safe, so 5f+1 is tight.
fn five_acceptors(form: Form) {
    for must in 1..=4 {
        let name = format!("five acceptors, where {must} equal reports bind");
        breaks(form, &name, five(must), RIGHT);
    }
}

#[test]
fn five_acceptors_with_plans_kept() {
    let apart = Reduction {
        merged: false,
        ..REDUCED
    };
    let model = OneDecree::with(five(2), RIGHT, 2, 2, apart);
    must_find("five acceptors, plans kept", &model, AGREEMENT);
}

/// The search for stuck states finds one too.
fn acceptors_that_never_change_their_vote(form: Form) {
    let name = "acceptors that stay with their first vote";
    violates(form, NEVER_STUCK, name, fab(1), STUBBORN);
}

fn crash_with_vouchers_of_f_reports(form: Form) {
    let quorums = Quorums {
        report: 1,
        ..crash(1)
    };
    breaks(form, "mode crash, vouchers of f reports", quorums, RIGHT);
}

#[test]
fn crash_that_selects_the_lowest_psn() {
    let model = |regencies| OneDecree::new(crash(1), LOWEST_PSN, regencies);
    let name = "mode crash, the lowest psn selected";
    let found = search(name, &model(2), AGREEMENT);
    assert!(found.is_none(), "two are too few");
    must_find(name, &model(3), AGREEMENT);
}

test_both_forms!(
    s1_a_report_of_no_vote_that_does_not_promise,
    s3_a_voucher_with_a_repeated_signer,
    s6_a_learner_that_adds_across_regencies,
    s7_a_voucher_that_counts_pairs,
    votes_below_the_promise,
    votes_against_the_plan,
    two_votes_in_one_regency,
    learners_that_believe_one_vote_less,
    one_more_or_one_less_to_bind,
    vouchers_of_4f_reports,
    five_acceptors,
    acceptors_that_never_change_their_vote,
    crash_with_vouchers_of_f_reports,
);
