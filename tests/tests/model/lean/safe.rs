//! With the right rules, mode `lean` stays safe and never gets stuck. Correct and lying nodes lead
//! in all orders.
//!
//! | model | states |
//! |---|---|
//! | n = 4, three regencies, eight orders of leaders | 361,964 |
//! | the same, and one value has a time far ahead | 1,324,946 |
//! | n = 4, three and four regencies, lying leaders | 49,854 and 3,553,272 |
//! | n = 9, two regencies, correct and lying leaders | 18,684 and 295,203 |

use twostep_sim::testing::lean;

use super::super::form::{Form, test_both_forms};
use super::super::search::holds;
use super::decree::{Leader, OneDecree};

/// Every order of lying and correct leaders.
pub fn orders(regencies: usize) -> impl Iterator<Item = Vec<Leader>> {
    let leader = |lies| {
        if lies { Leader::Lying } else { Leader::Correct }
    };
    (0..1_usize << regencies).map(move |order| {
        let lies = |regency: usize| order & (1 << regency) != 0;
        let leaders = (0..regencies).map(|regency| leader(lies(regency)));
        leaders.collect()
    })
}

#[test]
#[ignore = "slow"]
fn four_nodes_with_every_order_of_leaders() {
    let states = orders(3).map(|leaders| {
        let name = format!("mode lean, n=4, leaders {leaders:?}");
        holds(&name, OneDecree::new(lean(1), &leaders))
    });
    assert_eq!(states.sum::<usize>(), 361_964);
}

/// One value has a time far ahead, so correct acceptors do not vote for it before their clocks come near.
fn four_nodes_with_clocks(form: Form) {
    let (regencies, expected) = form.pick((2, 8967), (3, 1_324_946));
    let states = orders(regencies).map(|leaders| {
        let name = format!("mode lean with clocks, n=4, leaders {leaders:?}");
        holds(&name, OneDecree::new(lean(1), &leaders).with_clocks())
    });
    assert_eq!(states.sum::<usize>(), expected);
}

/// Lying leaders can do whatever correct ones do.
fn four_nodes_with_lying_leaders(form: Form) {
    let leaders = vec![Leader::Lying; form.pick(3, 4)];
    let name = format!("mode lean, n=4, leaders {leaders:?}");
    let states = holds(&name, OneDecree::new(lean(1), &leaders));
    assert_eq!(states, form.pick(49_854, 3_553_272));
}

/// In the small form the two liars vote and report, but do not lead.
fn nine_nodes_with_two_liars(form: Form) {
    let leaders = [form.pick(Leader::Correct, Leader::Lying); 2];
    let name = format!("mode lean, n=9, leaders {leaders:?}");
    let states = holds(&name, OneDecree::new(lean(2), &leaders));
    assert_eq!(states, form.pick(18_684, 295_203));
}

test_both_forms!(
    four_nodes_with_clocks,
    four_nodes_with_lying_leaders,
    nine_nodes_with_two_liars,
);
