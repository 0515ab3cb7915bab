//! With the right rules, mode `lean` stays safe and never gets stuck. Correct and lying nodes lead
//! in all orders.
//!
//! | model | states |
//! |---|---|
//! | n = 4, three regencies, eight orders of leaders | 361,964 |
//! | the same, and one value has a time far ahead | 1,324,946 |
//! | n = 4, four regencies, lying leaders | 3,553,272 |
//! | n = 9, two regencies, lying leaders | 295,203 |

use twostep_sim::testing::lean;

use super::super::form::full;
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
        let name = format!("mode L, n=4, leaders {leaders:?}");
        holds(&name, OneDecree::new(lean(1), &leaders))
    });
    assert_eq!(states.sum::<usize>(), 361_964);
}

/// One value has a time far ahead, so correct acceptors do not vote for it before their clocks come near.
#[test]
fn four_nodes_with_clocks() {
    let (regencies, expected) = if full() { (3, 1_324_946) } else { (2, 8967) };
    let states = orders(regencies).map(|leaders| {
        let name = format!("mode L with clocks, n=4, leaders {leaders:?}");
        holds(&name, OneDecree::new(lean(1), &leaders).with_clocks())
    });
    assert_eq!(states.sum::<usize>(), expected);
}

/// Lying leaders can do whatever correct ones do.
#[test]
fn four_nodes_with_four_lying_leaders() {
    if full() {
        let model = OneDecree::new(lean(1), &[Leader::Lying; 4]);
        let states = holds("mode L, n=4, four lying leaders", model);
        assert_eq!(states, 3_553_272);
    }
}

#[test]
fn nine_nodes_with_two_liars() {
    if full() {
        let model = OneDecree::new(lean(2), &[Leader::Lying; 2]);
        let states = holds("mode L, n=9, two lying leaders", model);
        assert_eq!(states, 295_203);
    }
}
