//! Where operations stand among each other: batches are whole, and the order follows real time.

use super::order::{Content, Order, START, Sent};
use super::{Breach, Call, Guarantee, Packing, Place};

/// Each operation of a batch stands between its neighbours. Calls under a name may cut the same
/// operations into other batches, so `producers/` judges those.
pub(super) fn batches_are_whole(order: &Order<'_>) -> Result<(), Breach> {
    for (place, operation) in &order.operations {
        if let Some(sent) = operation.origin.filter(|one| one.call.sequenced.is_none())
            && let Some(content) = missing_neighbour(order, sent, *place)
        {
            let what = format!(
                "the batch of {} lacks {content} beside {place}",
                sent.call.name
            );
            return Guarantee::WholeBatches.broken(what);
        }
    }
    Ok(())
}

/// An operation of the same batch that should stand beside this place, and does not.
pub(super) fn missing_neighbour<'h>(
    order: &Order<'h>,
    sent: Sent<'h>,
    place: Place,
) -> Option<Content<'h>> {
    let call = Some(sent.call).filter(|call| call.packing == Packing::Whole)?;
    [-1_i8, 1].into_iter().find_map(|step| {
        let neighbour = sent.position.checked_add_signed(step.into());
        let position = neighbour.filter(|one| *one < call.operations.len())?;
        let content = Sent { call, position }.content();
        let may_be_at = |index| {
            let beside = Place { index, ..place };
            match order.operations.get(&beside) {
                Some(other) => other.content == content,
                None => !order.covers(beside, beside),
            }
        };
        let index = place.index.checked_add_signed(step.into());
        (!index.is_some_and(may_be_at)).then_some(content)
    })
}

/// Each operation of a split input stands behind its predecessor.
pub(super) fn inputs_leave_prefixes(order: &Order<'_>) -> Result<(), Breach> {
    for (place, operation) in &order.operations {
        if let Some(Sent { call, position }) = operation.origin
            && let Some(position) = position.checked_sub(1)
            && call.packing == Packing::Split
            && order.covers(START, *place)
        {
            let content = Sent { call, position }.content();
            if !order.places_of(content).iter().any(|other| other < place) {
                let what = format!("the input of {} lacks {content} before {place}", call.name);
                return Guarantee::WholeBatches.broken(what);
            }
        }
    }
    Ok(())
}

pub(super) fn follows_real_time(order: &Order<'_>) -> Result<(), Breach> {
    let mut latest: Option<(Place, &Call)> = None;
    for (place, operation) in &order.operations {
        if let Some((before, call)) = latest.filter(|(_, call)| operation.known < call.began) {
            return Guarantee::RealTime.broken(format!(
                "{} began after a user knew of {} at {place}, but stands at {before}",
                call.name, operation.content
            ));
        }
        if let Some(Sent { call, .. }) = operation.origin
            && latest.is_none_or(|(_, latest)| latest.began < call.began)
        {
            latest = Some((*place, call));
        }
    }
    Ok(())
}
