//! Counts lost and duplicated increments. A counter is a key that calls only read or increment by
//! 1, so each increment returns another value.
//!
//! - *Lost*: after a reply with value `v`, a later call finds less than `v`. The largest such
//!   difference is the number of lost increments.
//! - *Duplicates*: values that two increments returned although nothing was lost, and the excess of
//!   the counter over the number of calls.
//!
//! *Cost*: a sort and one pass for each counter.

use super::pending::Step;
use super::register::{Op, Reply, Stored};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counted {
    /// Acknowledged increments that have no effect any more.
    pub lost: u64,
    /// Effects without a call.
    pub duplicates: u64,
}

/// Checks the calls of one key; none if it is no counter.
pub fn count(steps: &[Step]) -> Option<Counted> {
    let is_count = |step: &Step| matches!(step.op, Op::Add(1) | Op::Get);
    if !steps.iter().all(is_count) || !steps.iter().any(|step| step.op == Op::Add(1)) {
        return None;
    }
    let mut reply: Vec<(u64, i64)> = steps.iter().filter_map(acknowledged).collect();
    reply.sort_unstable();
    let mut reply = reply.into_iter().peekable();
    let mut by_invocation: Vec<&Step> = steps.iter().collect();
    by_invocation.sort_by_key(|step| step.invoked);
    let (mut floor, mut highest) = (0, 0);
    let mut counted = Counted::default();
    let mut values = Vec::new();
    for step in by_invocation {
        while let Some((_, value)) = reply.next_if(|(answered, _)| *answered < step.invoked) {
            floor = floor.max(value);
        }
        let Some(found) = found(step) else { continue };
        counted.lost = counted.lost.max(floor.abs_diff(found.min(floor)));
        let reached = found.saturating_add(i64::from(step.op != Op::Get));
        highest = highest.max(reached);
        if step.op != Op::Get && found >= floor {
            values.push(reached);
        }
    }
    values.sort_unstable();
    let repeated = values.windows(2).filter(|pair| pair[0] == pair[1]).count() as u64;
    let made = steps.iter().filter(|step| step.op != Op::Get).count() as u64;
    counted.duplicates = repeated + highest.unsigned_abs().saturating_sub(made);
    Some(counted)
}

/// The time of an increment's reply, and the value in it.
fn acknowledged(step: &Step) -> Option<(u64, i64)> {
    match (step.op, step.reply) {
        (Op::Add(_), Some(Reply::Number(value))) => Some((step.answered, value)),
        _ => None,
    }
}

/// The value before the step, if the reply tells it.
fn found(step: &Step) -> Option<i64> {
    match step.reply? {
        Reply::Number(value) => value.checked_sub(1),
        Reply::Value(Stored::Number(value)) => Some(value),
        Reply::Absent => Some(0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(invoked: u64, answered: u64, value: i64) -> Step {
        Step::new(
            invoked,
            Some(answered),
            Op::Add(1),
            Some(Reply::Number(value)),
        )
    }

    fn get(invoked: u64, answered: u64, value: i64) -> Step {
        let reply = match value {
            0 => Reply::Absent,
            value => Reply::Value(Stored::Number(value)),
        };
        Step::new(invoked, Some(answered), Op::Get, Some(reply))
    }

    fn counted(steps: &[Step]) -> (u64, u64) {
        let counted = count(steps).expect("it is a counter");
        (counted.lost, counted.duplicates)
    }

    #[test]
    fn correct_counters_are_clean() {
        assert_eq!(counted(&[add(1, 2, 1), add(3, 4, 2), get(5, 6, 2)]), (0, 0));
        assert_eq!(counted(&[add(1, 5, 2), add(2, 6, 1), get(3, 4, 1)]), (0, 0));
        let open = Step::new(1, None, Op::Add(1), None);
        assert_eq!(counted(&[open, add(3, 4, 2), get(5, 6, 2)]), (0, 0));
        assert_eq!(counted(&[open, get(5, 6, 0), get(7, 8, 1)]), (0, 0));
    }

    #[test]
    fn an_acknowledged_value_that_is_gone_is_lost() {
        assert_eq!(counted(&[add(1, 2, 1), add(3, 4, 2), get(5, 6, 0)]), (2, 0));
        // The counter starts again: 3 are lost, and the repeated value is no duplicate.
        assert_eq!(
            counted(&[add(1, 2, 1), add(3, 4, 2), add(5, 6, 3), add(7, 8, 1)]),
            (3, 0)
        );
    }

    #[test]
    fn an_effect_without_a_call_is_a_duplicate() {
        assert_eq!(counted(&[add(1, 2, 1), get(3, 4, 2)]), (0, 1));
        assert_eq!(counted(&[add(1, 2, 1), add(3, 4, 3)]), (0, 1));
        assert_eq!(counted(&[add(1, 5, 1), add(2, 6, 1)]), (0, 1));
    }

    #[test]
    fn keys_with_other_operations_are_not_counters() {
        let put = Step::new(1, Some(2), Op::Put(Stored::Number(1)), Some(Reply::Done));
        assert_eq!(count(&[add(3, 4, 2), put]), None);
        assert_eq!(count(&[get(3, 4, 2)]), None);
    }
}
