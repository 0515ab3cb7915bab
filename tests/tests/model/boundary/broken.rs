//! Wrong rules: the model must find each.

use twostep_engine::configuration::Limits;
use twostep_engine::types::Decree;
use twostep_sim::testing::{crash, fab, limits};

use super::super::search::must_find;
use super::order::{Change, Order, Wrong};
use super::two_epochs::{FRESH_READS, GOES_ON, ONE_ORDER, TwoEpochs, VALID_REPORTS};

const READY: (Decree, Change) = (Decree(1), Change::Ready);

/// The rule must violate the property in modes `crash` and `fab`. Returns the numbers of steps.
#[track_caller]
fn breaks(
    property: &'static str,
    wrong: Wrong,
    limits: Limits,
    changes: &[(Decree, Change)],
) -> [usize; 2] {
    let order = Order {
        wrong: Some(wrong),
        ..Order::new(limits, changes)
    };
    [crash(1), fab(1)].map(|quorums| {
        let model = TwoEpochs::new(quorums, order.clone(), 0);
        must_find(&format!("{wrong:?}"), &model, property)
    })
}

#[test]
fn certificates_that_do_not_name_the_end() {
    let wrong = Wrong::SilentCertificates;
    assert_eq!(
        breaks(ONE_ORDER, wrong, limits(2, 1, 1), &[READY]),
        [11, 21]
    );
}

/// An acceptor may vote for the end, not know that it is one, and tell clients that nothing is newer.
#[test]
fn certificates_that_name_the_end_one_decree_late() {
    let wrong = Wrong::LateCertificates;
    assert_eq!(
        breaks(FRESH_READS, wrong, limits(2, 1, 1), &[READY]),
        [9, 17]
    );
}

/// Two decrees less make two orders. One less makes reads stale.
#[test]
fn an_end_that_is_too_early() {
    let wrong = Wrong::EarlierEnd(2);
    assert_eq!(breaks(ONE_ORDER, wrong, limits(3, 1, 1), &[READY]), [7, 13]);
    breaks(VALID_REPORTS, wrong, limits(3, 1, 1), &[READY]);
    let wrong = Wrong::EarlierEnd(1);
    assert_eq!(
        breaks(FRESH_READS, wrong, limits(4, 2, 2), &[READY]),
        [9, 17]
    );
}

#[test]
fn a_birth_below_the_end() {
    let wrong = Wrong::EarlyBirth;
    assert_eq!(breaks(ONE_ORDER, wrong, limits(4, 2, 2), &[READY]), [7, 13]);
}

#[test]
fn an_end_that_outlives_its_withdrawal() {
    let changes = [READY, (Decree(3), Change::Withdraw)];
    let wrong = Wrong::KeptEnd;
    assert_eq!(breaks(GOES_ON, wrong, limits(4, 2, 2), &changes), [4, 8]);
}
