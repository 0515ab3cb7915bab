//! Each operation in the order comes from a call, and that call's answer was not *never*.

use std::collections::BTreeMap;

use super::order::{Content, Order, Sent};
use super::{Answer, Breach, Call, Guarantee, Place, Scope};

/// Finds the earliest call that may have appended each operation.
pub(super) fn add(order: &mut Order<'_>) -> Result<(), Breach> {
    let senders = senders(&order.calls);
    let deciders = Vec::from_iter(order.operations.keys().map(|place| order.decider(*place)));
    for ((place, operation), decider) in order.operations.iter_mut().zip(deciders) {
        let content = operation.content;
        let all = senders.get(&content).map_or(&[][..], Vec::as_slice);
        if all.is_empty() && order.history.unrecorded_clients.contains(content.client) {
            continue;
        }
        let has_begun =
            |sent: &Sent<'_>| sent.call.cluster == decider && sent.call.began <= operation.known;
        let begun = Vec::from_iter(all.iter().copied().filter(has_begun));
        let denial = all
            .iter()
            .rfind(|sent| sent.call.answer == Answer::Never(Scope::Key));
        let is_denied = |sent: &Sent<'_>| denial.is_some_and(|no| sent.call.began < no.call.began);
        let mut allowed = begun.iter().filter(|sent| !is_denied(sent));
        operation.origin = allowed.find(|sent| may_be_at(**sent, *place)).copied();
        if operation.origin.is_some() {
            continue;
        }
        let fact = format!("{} has {content} at {place}", operation.source);
        let refused = denial.or(begun.iter().find(|sent| !sent.call.may_append()));
        return match (refused, begun.first()) {
            (_, None) => Guarantee::NoInvention.broken(format!("{fact}, which no call had sent")),
            (Some(Sent { call, .. }), _) => {
                Guarantee::Never.broken(format!("{} got {:?}, but {fact}", call.name, call.answer))
            }
            (None, Some(Sent { call, .. })) => {
                Guarantee::Once.broken(format!("{} got another place, but {fact}", call.name))
            }
        };
    }
    Ok(())
}

/// Without a key, each copy of an operation needs a call of its own.
pub(super) fn calls_append_once(order: &Order<'_>) -> Result<(), Breach> {
    for (content, all) in senders(&order.calls) {
        let calls = all.iter().filter(|sent| sent.call.may_append()).count();
        let places = order.places_of(content);
        if places.len() > calls && all.iter().all(|sent| sent.call.key.is_none()) {
            return Guarantee::Once.broken(format!(
                "{content} has {} places from {} on, but only {calls} calls may have appended it",
                places.len(),
                places[0]
            ));
        }
    }
    Ok(())
}

/// The calls that sent each content, the earliest first.
fn senders<'h>(calls: &[&'h Call]) -> BTreeMap<Content<'h>, Vec<Sent<'h>>> {
    let mut calls = calls.to_vec();
    calls.sort_by_key(|call| call.began);
    let mut senders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for sent in calls.into_iter().flat_map(Sent::all_of) {
        senders.entry(sent.content()).or_default().push(sent);
    }
    senders
}

/// A call that outlasts the lifetime of its key may append twice, so `keys.rs` judges its places.
pub(super) fn may_be_at(sent: Sent<'_>, place: Place) -> bool {
    let fits = sent.receipt().is_none_or(|told| told.contains(&place));
    sent.call.may_append() && (fits || sent.call.key.is_some())
}
