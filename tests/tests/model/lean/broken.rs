//! Wrong rules and wrong thresholds of mode `lean`: the model must find each.
//!
//! Each test says how many steps the shortest path has. One decree and two regencies are enough for
//! the first ones; those that confuse the plans of two regencies need three.

use twostep_engine::quorum::Quorums;
use twostep_sim::rules::{
    ACCEPT_BELOW_PROMISE, DISPUTED_LEADER_REPORTS, LEARN_QUORUM_LESS_ONE, NO_REFEREE, OLDEST_PLAN,
    RIGHT, RuleSet, SECOND_VOTE, SEVERAL_ARE_FREE, VOTES_OF_ALL_PLANS,
};
use twostep_sim::testing::lean;

use super::super::form::{Form, test_both_forms};
use super::super::properties::{AGREEMENT, NEVER_STUCK};
use super::super::search::{must_find, search};
use super::decree::{Check, Leader, OneDecree};

const TWO: [Leader; 2] = [Leader::Lying; 2];
const THREE: [Leader; 3] = [Leader::Lying; 3];

/// The rules must break agreement with two lying leaders. Returns the number of steps.
#[track_caller]
fn breaks(name: &str, quorums: Quorums, rules: RuleSet) -> usize {
    let model = OneDecree::with(quorums, rules, &TWO, None);
    must_find(name, &model, AGREEMENT)
}

/// Agreement must break with three lying leaders, and not with two.
#[track_caller]
fn breaks_with_three(name: &str, rules: RuleSet, left_out: Option<Check>) -> usize {
    let model = |leaders| OneDecree::with(lean(1), rules, leaders, left_out);
    let found = search(name, &model(&TWO), AGREEMENT);
    assert!(found.is_none(), "two are too few");
    must_find(name, &model(&THREE), AGREEMENT)
}

#[test]
fn a_disputed_leader_that_reports() {
    let name = "the report of a leader that proposed two values counts";
    assert_eq!(breaks(name, lean(1), DISPUTED_LEADER_REPORTS), 6);
}

#[test]
fn several_values_that_leave_a_decree_free() {
    let name = "several reported values leave the decree free";
    assert_eq!(breaks(name, lean(1), SEVERAL_ARE_FREE), 10);
}

#[test]
fn one_report_less_that_binds() {
    let quorums = Quorums { must: 1, ..lean(1) };
    assert_eq!(breaks("2f−1 equal reports bind", quorums, RIGHT), 8);
}

#[test]
fn vouchers_of_one_report_less() {
    let quorums = Quorums {
        report: 2,
        ..lean(1)
    };
    assert_eq!(breaks("vouchers of n−f−1 reports", quorums, RIGHT), 6);
}

#[test]
fn learners_that_believe_one_vote_less() {
    let name = "one vote less decides";
    assert_eq!(breaks(name, lean(1), LEARN_QUORUM_LESS_ONE), 2);
}

#[test]
fn votes_below_the_promise() {
    let name = "votes below the promise";
    assert_eq!(breaks(name, lean(1), ACCEPT_BELOW_PROMISE), 6);
}

#[test]
fn two_votes_in_one_regency() {
    let name = "two votes in one regency";
    assert_eq!(breaks(name, lean(1), SECOND_VOTE), 4);
}

/// The first leader is correct, and a liar disputes what it proposed.
#[test]
fn nobody_asks_the_referee() {
    let leaders = [Leader::Correct, Leader::Lying];
    let model = OneDecree::with(lean(1), NO_REFEREE, &leaders, None);
    assert_eq!(must_find("nobody asks the referee", &model, AGREEMENT), 9);
}

#[test]
fn votes_before_the_plan_is_endorsed() {
    let name = "votes before f+1 acceptors endorsed the plan";
    let left_out = Some(Check::EndorsementsBeforeVote);
    assert_eq!(breaks_with_three(name, RIGHT, left_out), 8);
}

#[test]
fn reports_with_plans_that_nobody_endorsed() {
    let name = "reports show plans that nobody endorsed";
    let left_out = Some(Check::EndorsedPlansInReports);
    assert_eq!(breaks_with_three(name, RIGHT, left_out), 6);
}

#[test]
fn reports_that_do_not_fit_their_plan() {
    let name = "a report leaves out a bound vote";
    let left_out = Some(Check::BoundVotesInReports);
    assert_eq!(breaks_with_three(name, RIGHT, left_out), 10);
    let name = "a report names a value against its plan";
    let left_out = Some(Check::OtherVotesInReports);
    assert_eq!(breaks_with_three(name, RIGHT, left_out), 8);
}

#[test]
fn votes_below_the_newest_plan_that_count() {
    let name = "votes of all regencies count, as in mode F";
    assert_eq!(breaks_with_three(name, VOTES_OF_ALL_PLANS, None), 8);
    let name = "the reports with the oldest plan count";
    assert_eq!(breaks_with_three(name, OLDEST_PLAN, None), 8);
}

/// One acceptor less than 5f−1. No binding number makes it safe.
fn one_acceptor_less(form: Form) {
    let bind = |f, must| {
        let acceptors = 5 * f - 2;
        let quorums = Quorums {
            acceptors,
            learn: acceptors - f,
            report: acceptors - f,
            must,
            ..lean(f)
        };
        breaks(&format!("{must} equal reports bind"), quorums, RIGHT)
    };
    for must in 1..=2 {
        bind(1, must);
    }
    for must in form.pick(4..=4, 1..=6) {
        bind(2, must);
    }
}

/// A liar binds a correct leader to a time far ahead, and nobody votes for that.
#[test]
fn reports_with_times_far_ahead() {
    let model = OneDecree::with(lean(1), RIGHT, &TWO, Some(Check::TimesInReports));
    must_find(
        "reports with any time count",
        &model.with_clocks(),
        NEVER_STUCK,
    );
}

/// The search for stuck states finds one too. A liar shows one acceptor another voucher than the
/// leader, and the acceptor waits for a proposal that never comes.
#[test]
fn a_second_voucher_that_a_liar_shows() {
    let left_out = Some(Check::VoucherFromLeader);
    let model = OneDecree::with(lean(1), RIGHT, &TWO, left_out);
    must_find("anybody may show a voucher", &model, NEVER_STUCK);
}

test_both_forms!(
    #[ignore = "slow"]
    one_acceptor_less,
);
