//! Searches, for each key and each lock, an order of its calls that explains all results.
//!
//! Nobody sees the agreed time of a call. The cluster promises that it lies between 2·D before the
//! call and D after the answer. So a deadline is known only as a span, and within that span the
//! key may run out at any call. Once it has run out, it stays away.
//!
//! A lock has one holder at a time, and its fencing numbers rise. After more than f clocks were
//! wrong, only the fencing numbers and the order are judged.

use std::collections::{BTreeMap, HashSet};

use super::history::{Call, Head, Op};

/// The most states of the search for one key.
const STATES_MAX: usize = 1_000_000;
const NS_PER_MS: i64 = 1_000_000;

/// What is wrong with each key that has no order.
pub fn judge(head: &Head, calls: &[Call]) -> Vec<String> {
    let mut by_key = BTreeMap::<&str, Vec<&Call>>::new();
    for call in calls {
        by_key.entry(&call.request.key).or_default().push(call);
    }
    let wrong = by_key.into_iter().filter_map(|(key, mut calls)| {
        calls.sort_by_key(|call| call.invoked_ns);
        let why = search(head, &calls).err()?;
        Some(format!("{key}: {why}"))
    });
    wrong.collect()
}

/// The earliest and the latest possible agreed time.
type Span = (i64, i64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// Of a lock: the fencing number of its holder.
    value: Option<i64>,
    deadline: Option<Span>,
    /// The highest fencing number so far.
    fence: i64,
}

/// The search of Wing and Gong: the next call is one that began before any other had ended.
fn search(head: &Head, calls: &[&Call]) -> Result<(), String> {
    let mut stack = vec![(vec![false; calls.len()], State::default())];
    let (mut seen, mut stuck_at) = (HashSet::new(), (i64::MIN, 0));
    while let Some((done, state)) = stack.pop() {
        let open = || (0..calls.len()).filter(|place| !done[*place]);
        let ends = open().filter_map(|place| Some((calls[place].answered_ns?, place)));
        let Some(first_end) = ends.min() else {
            return Ok(());
        };
        stuck_at = stuck_at.max(first_end);
        for place in open().take_while(|place| calls[*place].invoked_ns <= first_end.0) {
            for next in steps(head, state, calls[place]) {
                let mut done = done.clone();
                done[place] = true;
                if seen.insert((done.clone(), next)) {
                    stack.push((done, next));
                }
            }
        }
        if seen.len() > STATES_MAX {
            return Err(format!("undecided after {STATES_MAX} states"));
        }
    }
    let call = serde_json::json!(calls[stuck_at.1]);
    Err(format!("no order explains {call}"))
}

/// The states in which this call may leave the key.
fn steps(head: &Head, state: State, call: &Call) -> impl Iterator<Item = State> {
    let (earliest, latest) = agreed_time(head, call);
    let lives = state.deadline.is_none_or(|(_, last)| earliest < last);
    let runs_out = state.deadline.is_some_and(|(first, _)| first <= latest);
    let before = [lives.then_some(state), runs_out.then(State::default)];
    before.into_iter().flatten().filter_map(move |before| {
        let (after, result) = execute(before, call, (earliest, latest))?;
        (call.answered_ns.is_none() || result == call.result).then_some(after)
    })
}

fn agreed_time(head: &Head, call: &Call) -> Span {
    let end = call.answered_ns.unwrap_or(i64::MAX);
    if head.clocks_wrong_from_ns.is_some_and(|from| from <= end) {
        return (i64::MIN, i64::MAX);
    }
    let earliest = match call.request.op {
        Op::GetFresh | Op::Listed => i64::MIN,
        _ => call.invoked_ns - 2 * head.clock_error_ns,
    };
    (earliest, end.saturating_add(head.clock_error_ns))
}

/// The next state and the result. None if a lock cannot pass on.
fn execute(state: State, call: &Call, time: Span) -> Option<(State, Option<i64>)> {
    let request = &call.request;
    let ttl_ns = request.ttl_ms * NS_PER_MS;
    let deadline = (time.0.saturating_add(ttl_ns), time.1.saturating_add(ttl_ns));
    let set = State {
        value: Some(request.value),
        deadline: (ttl_ns > 0).then_some(deadline),
        ..state
    };
    let with = |value| State { value, ..state };
    let exists = Some(i64::from(state.value.is_some()));
    Some(match request.op {
        Op::Get | Op::GetFresh => (state, state.value),
        Op::Listed => (state, exists),
        Op::Set => (set, None),
        Op::SetIfAbsent if state.value.is_some() => (state, Some(0)),
        Op::SetIfAbsent => (set, Some(1)),
        Op::Delete => (State::default(), exists),
        Op::Increment => {
            let sum = Some(state.value.unwrap_or(0) + 1);
            (with(sum), sum)
        }
        Op::Acquire => {
            let fence = call.result.filter(|fence| *fence > state.fence)?;
            let clocks_are_right = time.1 < i64::MAX;
            if state.value.is_some() && clocks_are_right {
                return None;
            }
            let held = with(Some(fence));
            (State { fence, ..held }, Some(fence))
        }
        Op::Release => (with(state.value.filter(|it| *it != request.value)), None),
    })
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    struct Case {
        name: String,
        legal: bool,
        clocks_wrong_from_ns: Option<i64>,
        calls: Vec<Call>,
    }

    /// Porcupine judges the same cases.
    #[test]
    fn small_histories_get_their_verdicts() {
        let cases = include_str!("../../../../../tests/porcupine/cases.json");
        for case in serde_json::from_str::<Vec<Case>>(cases).unwrap() {
            let head = Head::new(NS_PER_MS, case.clocks_wrong_from_ns, &case.calls);
            let wrong = judge(&head, &case.calls);
            assert_eq!(wrong.is_empty(), case.legal, "{}: {wrong:?}", case.name);
        }
    }
}
