//! A key appends twice only if a call with that key is still open, or begins, after its lifetime.
//!
//! A lifetime ends at a place of the order, but a call ends on the recorder's clock. Other calls
//! link the two: if an operation stands within the lifetime, the key was alive when its call began.

use std::collections::BTreeMap;
use std::time::Duration;

use super::order::{Operation, Order, Sent};
use super::{Answer, Breach, Call, Guarantee, Moment, Place};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'h> {
    client: &'h str,
    bytes: &'h [u8],
}

/// Two successive appends under one key. The cluster of the order decided the second one.
pub(super) struct Repeat<'h> {
    key: Key<'h>,
    first: Place,
    second: Place,
}

pub(super) fn append_once(order: &Order<'_>) -> Result<(), Breach> {
    let calls = calls_by_key(order);
    for repeat in repeats(order) {
        let Repeat { key, first, second } = repeat;
        let old_until = order.history.last_decree_before_version_4;
        let restores = &order.history.restores[order.decider(first)..order.decider(second)];
        if restores
            .iter()
            .any(|restore| restore.last_decree <= old_until)
        {
            // A backup of a version before 4 passes on no keys.
            continue;
        }
        let fact = format!(
            "the key \"{}\" of {} appended at {first} and at {second}",
            key.bytes.escape_ascii(),
            calls[&key][0].name
        );
        let Some(alive) = last_sign_of_life(order, &repeat) else {
            return Guarantee::Once.broken(format!("{fact}, within its lifetime"));
        };
        let has_late_copies = second.decree <= old_until;
        let explains = |call: &&Call| {
            call.began <= order.operations[&second].known
                && (!call.ended_before(alive) || has_late_copies && call.answer == Answer::Unknown)
        };
        if !calls[&key].iter().any(explains) {
            let what = format!("{fact}, although its calls had ended within its lifetime");
            return Guarantee::Once.broken(what);
        }
    }
    Ok(())
}

/// The answer that a key was used for other bytes is true.
pub(super) fn were_taken(order: &Order<'_>) -> Result<(), Breach> {
    let (calls, complete_at) = (calls_by_key(order), order.complete_at());
    for call in order
        .calls
        .iter()
        .filter(|one| one.answer == Answer::KeyTaken && one.cluster == order.cluster)
    {
        let took_it = |other: &&Call| {
            let is_known = Sent::all_of(other).any(|one| order.places.contains_key(&one.content()));
            other.operations != call.operations
                && !call.ended_before(other.began)
                && (is_known || !call.ended_before(complete_at))
        };
        let others = key_of(call).and_then(|key| calls.get(&key));
        if !others.is_some_and(|others| others.iter().any(took_it)) {
            let what = format!(
                "{} got KeyTaken, but its key had appended no other bytes",
                call.name
            );
            return Guarantee::Never.broken(what);
        }
    }
    Ok(())
}

pub(super) fn repeats<'h>(order: &Order<'h>) -> Vec<Repeat<'h>> {
    let mut newest = BTreeMap::new();
    let repeats = order.operations.iter().filter_map(|(&second, operation)| {
        let key = key_appended_by(operation)?;
        let first = newest.insert(key, second)?;
        (order.decider(second) == order.cluster).then_some(Repeat { key, first, second })
    });
    repeats.collect()
}

/// The last moment at which the first lifetime had provably not ended. None if the second append
/// itself stands within that lifetime.
fn last_sign_of_life(order: &Order<'_>, repeat: &Repeat<'_>) -> Option<Moment> {
    let (lifetime, first) = (order.history.key_lifetime, &order.operations[&repeat.first]);
    let began = |one: &Operation<'_>| one.origin.map_or(Moment(0), |sent| sent.call.began);
    let is_other = |key: &Key<'_>| key.client == repeat.key.client && *key != repeat.key;
    let mut later_keys = 0;
    if !order.covers(repeat.first, repeat.second) {
        // Each other call may have appended where nobody has read.
        let keys = order.calls.iter().copied().filter_map(key_of);
        later_keys = keys.filter(is_other).count();
    }
    let mut alive = began(first);
    for (_, later) in order.operations.range(repeat.first.next()..=repeat.second) {
        let age_ns = match (first.time_ns, later.time_ns) {
            (Some(first), Some(later)) => later.saturating_sub(first),
            _ => later.known.0.saturating_sub(began(first).0),
        };
        if later_keys >= lifetime.later_keys || Duration::from_nanos(age_ns) >= lifetime.duration {
            return Some(alive);
        }
        alive = alive.max(began(later));
        later_keys += usize::from(key_appended_by(later).as_ref().is_some_and(is_other));
    }
    None
}

/// Leaves out the calls whose answers say that they append nothing.
fn calls_by_key<'h>(order: &Order<'h>) -> BTreeMap<Key<'h>, Vec<&'h Call>> {
    let mut calls: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for call in order.calls.iter().copied().filter(|call| call.may_append()) {
        if let Some(key) = key_of(call) {
            calls.entry(key).or_default().push(call);
        }
    }
    calls
}

fn key_of(call: &Call) -> Option<Key<'_>> {
    let (client, bytes) = (&call.client, call.key.as_ref()?);
    Some(Key { client, bytes })
}

/// The first operation of a batch stands for all of it.
fn key_appended_by<'h>(operation: &Operation<'h>) -> Option<Key<'h>> {
    key_of(operation.origin.filter(|sent| sent.position == 0)?.call)
}
