//! With the production rules one order goes through both epochs, whatever becomes of the change.
//!
//! | model | states |
//! |---|---|
//! | K = 1, W = 2, modes `crash`, `lean` and `fab` | 7,322, 7,322 and 54,396 |
//! | K = 2, W = 4, mode `crash` | 738,975 |
//! | K = 2, W = 4, mode `fab`, at most one change is ready | 9,921,310 |

use twostep_engine::configuration::Limits;
use twostep_engine::quorum::Quorums;
use twostep_engine::types::Decree;
use twostep_sim::testing::{crash, fab, lean, limits};

use super::super::form::{Form, test_both_forms};
use super::super::search::holds;
use super::order::{Change, Order};
use super::two_epochs::TwoEpochs;

/// Each decree in which the next epoch may be ready, alone and with each later change up to the end.
fn orders(limits: Limits, changes: &[Change]) -> Vec<Order> {
    let mut orders = Vec::new();
    for ready in (1..=limits.checkpoint_every).map(Decree) {
        let first = (ready, Change::Ready);
        orders.push(Order::new(limits, &[first]));
        for next in (ready.0 + 1..=limits.end_of_epoch(ready).0).map(Decree) {
            let order = |change: &Change| Order::new(limits, &[first, (next, *change)]);
            orders.extend(changes.iter().map(order));
        }
    }
    orders
}

/// Searches all orders, with the same acceptors in the next epoch and with others. Returns the number of states.
fn check(name: &str, quorums: Quorums, orders: Vec<Order>) -> usize {
    let correct = quorums.acceptors - quorums.model.liars(quorums.f);
    let mut states = 0;
    for order in orders {
        for staying in [0, correct] {
            let name = format!("{name}, {:?}, {staying} acceptors stay", order.changes);
            states += holds(&name, TwoEpochs::new(quorums, order.clone(), staying));
        }
    }
    println!("{name}: {states} states");
    states
}

#[test]
fn one_order_in_small_windows() {
    let orders = || orders(limits(2, 1, 1), &[Change::Withdraw, Change::Ready]);
    assert_eq!(check("mode crash, K=1, W=2", crash(1), orders()), 7_322);
    assert_eq!(check("mode lean, K=1, W=2", lean(1), orders()), 7_322);
    assert_eq!(check("mode F, K=1, W=2", fab(1), orders()), 54_396);
}

fn one_order_in_larger_windows(form: Form) {
    let orders = |changes| orders(limits(4, 2, 2), changes);
    if form == Form::Small {
        let all = orders(&[Change::Withdraw, Change::Ready]);
        assert_eq!(check("mode crash, K=2, W=4", crash(1), all), 738_975);
    } else {
        let withdrawn = orders(&[Change::Withdraw]);
        assert_eq!(check("mode F, K=2, W=4", fab(1), withdrawn), 9_921_310);
    }
}

test_both_forms!(
    #[ignore = "slow"]
    one_order_in_larger_windows,
);
