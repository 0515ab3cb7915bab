//! Finds what `order_bytes` lets a node delete.

use twostep_protocol::__private::Rule;

use crate::node::order::part::{Part, stored_bytes};
use crate::node::order::shelf::Shelf;
use crate::node::order::upkeep::Upkeep;

/// The most parts that one turn reads to find their size.
const MEASURED_MAX: usize = 8;
/// Bytes other than operations may exceed `order_bytes` by this much. Only a cluster with an agreed
/// retention limits such waste at the source.
const WASTED_BYTES_MAX: u64 = 1 << 30;

#[derive(Default)]
pub(super) struct SizeLimit {
    /// The operations from this part on fill the limit. This decree never decreases, even though
    /// the table's marks thin out and waste grows.
    filled_from: u64,
}

/// The first decree that stays, or 0.
#[derive(Clone, Copy, Default)]
pub(super) struct SizeFloor {
    pub floor: u64,
    /// A learner with the same limit keeps the decrees from here on, wherever its parts begin.
    pub common: u64,
}

impl SizeLimit {
    /// None while the sizes of parts are unknown.
    pub fn floor(&mut self, upkeep: &Upkeep, bytes_max: u64) -> Option<SizeFloor> {
        let shelf = &*upkeep.shelf;
        let mut floor = newest_part_with(shelf, bytes_max, Open::Uncounted)?;
        if Rule::AgreedRetention.holds_in(upkeep.order.configuration().version()) {
            let table = upkeep.order.recent.retention();
            let filled_after = table.decree_before(bytes_max).unwrap_or(0);
            let wasted = table.wasted_bytes().min(WASTED_BYTES_MAX);
            let marked_from = table.marked_from();
            drop(table);
            let earlier = shelf
                .lock()
                .parts()
                .range(..=filled_after)
                .next_back()
                .map(|it| *it.0);
            let mut with_waste =
                newest_part_with(shelf, bytes_max.saturating_add(wasted), Open::Uncounted)?;
            if wasted < WASTED_BYTES_MAX {
                // The waste is an estimate, so it decides only where there are no marks.
                with_waste = with_waste.min(marked_from);
            }
            self.filled_from = self.filled_from.max(earlier.unwrap_or(0)).max(with_waste);
            floor = floor.min(self.filled_from);
        }
        let common = match newest_part_with(shelf, bytes_max, Open::Counted)? {
            0 => 0,
            first => shelf.lock().extent(first).end,
        };
        Some(SizeFloor { floor, common })
    }
}

/// Whether the keeper's open part counts towards a size.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Open {
    Counted,
    Uncounted,
}

/// The newest part that holds `bytes_min` together with all later parts, or 0. None while sizes are
/// unknown.
fn newest_part_with(shelf: &Shelf, bytes_min: u64, open: Open) -> Option<u64> {
    let contents = shelf.lock();
    let mut parts = contents.parts().clone();
    parts.retain(|first, bytes| {
        !contents.is_open(*first) || open == Open::Counted && bytes.is_some()
    });
    drop(contents);
    let mut sum = 0;
    let mut measured = 0;
    for (first, bytes) in parts.into_iter().rev() {
        sum += match bytes {
            Some(bytes) => bytes,
            None if measured == MEASURED_MAX => return None,
            None => {
                measured += 1;
                measure(shelf, first)
            }
        };
        if sum >= bytes_min {
            return Some(first);
        }
    }
    Some(0)
}

/// Measures a part. An unreadable part counts as empty, so that retention errs towards keeping
/// more.
fn measure(shelf: &Shelf, first: u64) -> u64 {
    let end = shelf.lock().extent(first).end;
    let bytes = Part::open(&shelf.folder, first).map_or(0, |part| {
        let stored = (first..end.min(part.end())).filter_map(|decree| part.decree(decree));
        stored.map(|one| stored_bytes(one.note, one.length)).sum()
    });
    shelf.lock().set_bytes(first, Some(bytes));
    bytes
}
