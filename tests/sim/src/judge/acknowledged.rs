//! The answer *appended* is true: the operation is in each stream that covers its place.

use super::order::{Operation, Order, START, Sent};
use super::{Answer, Breach, Guarantee, Moment, Place};

/// Adds what answers say to the order: places that nobody has read, and when users knew of them.
pub(super) fn add(order: &mut Order<'_>) -> Result<(), Breach> {
    for sent in acknowledged(order) {
        let ended = sent.call.ended.unwrap_or(Moment::NEVER);
        let receipt = sent.receipt();
        let from = receipt.as_ref().map_or(START, |told| *told.start());
        let is_exact = receipt.as_ref().is_some_and(|told| *told.end() == from);
        if is_exact && !order.covers(from, from) {
            let new = Operation {
                content: sent.content(),
                time_ns: None,
                source: &sent.call.name,
                known: ended,
                origin: None,
            };
            order.insert(from, new);
        }
        let found = first_place(order, sent);
        if let Some(told) = receipt
            && (from < START || found.is_none() && (is_exact || order.covers(from, *told.end())))
        {
            return missing(sent, "the order");
        }
        // The answer may mean an earlier copy, unless streams show that there is none.
        let meant = found.filter(|place| is_exact || order.covers(from, *place));
        if let Some(operation) = meant.and_then(|place| order.operations.get_mut(&place)) {
            operation.known = operation.known.min(ended);
        }
    }
    Ok(())
}

/// This also holds for answers that name no place.
pub(super) fn are_in_the_order(order: &Order<'_>) -> Result<(), Breach> {
    let complete_at = order.complete_at();
    for sent in acknowledged(order) {
        if sent.call.ended_before(complete_at) && first_place(order, sent).is_none() {
            return missing(sent, "the order");
        }
    }
    Ok(())
}

pub(super) fn are_in_current_streams(order: &Order<'_>) -> Result<(), Breach> {
    let acknowledged = acknowledged(order);
    for (stream, at, last) in order.current_streams() {
        for sent in acknowledged.iter().filter(|one| one.call.ended_before(at)) {
            let found = first_place(order, *sent).filter(|one| order.covers(START, *one));
            let told = sent.receipt().map(|told| *told.start());
            if found.or(told).is_some_and(|place| place > last) {
                return missing(*sent, &stream.name);
            }
        }
    }
    Ok(())
}

/// A restore may have lost an operation, unless its receipt names a place in the backup.
fn acknowledged<'h>(order: &Order<'h>) -> Vec<Sent<'h>> {
    let is_promised = |sent: &Sent<'_>| match sent.receipt() {
        Some(told) => *told.end() <= order.shared_with(sent.call.cluster),
        None => sent.call.answer == Answer::Appended && sent.call.cluster == order.cluster,
    };
    let all = order.calls.iter().copied().flat_map(Sent::all_of);
    all.filter(is_promised).collect()
}

/// The first known place of an operation that fits its receipt.
fn first_place<'h>(order: &Order<'h>, sent: Sent<'h>) -> Option<Place> {
    let receipt = sent.receipt();
    let mut places = order.places_of(sent.content()).iter().copied();
    places.find(|place| receipt.as_ref().is_none_or(|told| told.contains(place)))
}

fn missing(sent: Sent<'_>, holder: &str) -> Result<(), Breach> {
    let place = match sent.receipt() {
        Some(told) if told.start() == told.end() => format!(" at {}", told.start()),
        Some(told) => format!(" in decree {}", told.start().decree),
        None => String::new(),
    };
    Guarantee::Acknowledged.broken(format!(
        "{} was acknowledged, but {holder} lacks {}{place}",
        sent.call.name,
        sent.content()
    ))
}
