//! Offsets are dense and name one operation for ever. Keys, headers and null values arrive as sent.

use std::collections::BTreeMap;

use super::order::{Order, Sent};
use super::{Attributes, Breach, Guarantee, History, Offset, Place};

/// What somebody was told about the first operation from `place` on.
#[derive(Clone, Copy)]
struct Claim<'h> {
    source: &'h str,
    cluster: usize,
    place: Place,
    offset: Offset,
}

/// Counts the operations that streams show. The first cluster counts from 0. A restored one may
/// continue at any offset above all that earlier clusters have told.
pub(super) fn offsets_are_dense(order: &Order<'_>) -> Result<(), Breach> {
    let history = order.history;
    let places = Vec::from_iter(order.operations.keys().copied());
    let before = |place: Place| places.partition_point(|other| *other < place) as u64;
    let mut first_offsets = BTreeMap::from([(0, 0)]);
    for claim in claims(history).filter(|it| it.place <= order.shared_with(it.cluster)) {
        let Claim { source, place, .. } = claim;
        let decider = order.decider(place);
        let begins = match decider.checked_sub(1) {
            Some(restore) => Some(history.restores[restore].last_decree + 1),
            None => history.first_decree_with_offsets,
        };
        let begins = begins.map(Place::start_of).filter(|it| *it <= place);
        let (begins, offset) = match (begins, claim.offset) {
            (Some(begins), Offset::At(offset)) => (begins, offset),
            (None, Offset::At(_)) | (Some(_), Offset::Absent) => {
                let what = format!("{source} has the offset {:?} at {place}", claim.offset);
                return Guarantee::Offsets.broken(what);
            }
            _ => continue,
        };
        if begins < place && !order.covers(begins, place.previous()) {
            continue;
        }
        let count = before(place) - before(begins);
        let first = first_offsets.entry(decider).or_insert_with(|| {
            let least = highest_before(history, decider).map_or(0, |it| it + 1);
            offset.saturating_sub(count).max(least)
        });
        if offset != *first + count {
            return Guarantee::Offsets.broken(format!(
                "{source} has offset {offset} at {place}, but {count} operations precede it, and cluster {decider} counts from {first}"
            ));
        }
    }
    Ok(())
}

/// The calls that send the same bytes must send the same attributes, so the origin tells them.
pub(super) fn attributes_are_as_sent(order: &Order<'_>) -> Result<(), Breach> {
    let plain = Attributes::default();
    for stream in &order.history.streams {
        let shared = order.shared_with(stream.cluster);
        for entry in stream.entries.iter().filter(|one| one.place <= shared) {
            let operation = order.operations.get(&entry.place);
            let Some(Sent { call, position }) = operation.and_then(|one| one.origin) else {
                continue;
            };
            let sent = call.attributes.get(position).unwrap_or(&plain);
            if entry.attributes != *sent {
                let (got, sent) = (format!("{:?}", entry.attributes), format!("{sent:?}"));
                return Guarantee::Attributes.broken(format!(
                    "{} has {got:.200} at {}, but {} sent {sent:.200}",
                    stream.name, entry.place, call.name
                ));
            }
        }
    }
    Ok(())
}

/// The highest offset that a cluster before this one has told.
fn highest_before(history: &History, cluster: usize) -> Option<u64> {
    let earlier = claims(history).filter(|claim| claim.cluster < cluster);
    let offsets = earlier.filter_map(|claim| match claim.offset {
        Offset::At(offset) => Some(offset),
        Offset::Untold | Offset::Absent => None,
    });
    offsets.max()
}

fn claims(history: &History) -> impl Iterator<Item = Claim<'_>> {
    let of_streams = history.streams.iter().flat_map(|stream| {
        stream.entries.iter().map(|entry| Claim {
            source: &stream.name,
            cluster: stream.cluster,
            place: entry.place,
            offset: entry.offset,
        })
    });
    let of_answers = history.calls.iter().flat_map(|call| {
        call.receipts.iter().filter_map(|receipt| {
            let (decree, index) = (receipt.decree, receipt.index?);
            let is_excused = history.has_external_state && receipt.offset == Offset::Absent;
            (!is_excused).then_some(Claim {
                source: &call.name,
                cluster: call.cluster,
                place: Place { decree, index },
                offset: receipt.offset,
            })
        })
    });
    let of_lookups = history.lookups.iter().map(|lookup| Claim {
        source: &lookup.name,
        cluster: lookup.cluster,
        place: lookup.cursor.next(),
        offset: Offset::At(lookup.offset),
    });
    of_streams.chain(of_answers).chain(of_lookups)
}
