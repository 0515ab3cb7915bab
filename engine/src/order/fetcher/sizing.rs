//! How much to ask for. The bytes in flight grow until answers queue up on the link, as in TCP Vegas,
//! because replies to calls wait in the same queue.

use std::ops::Range;
use std::time::Duration;

use super::ready::ITEM_BYTES;
use super::{Bounds, Catalog};
use crate::order::messages::{DECREES_MAX, PIECE_BYTES_MAX};

/// The least piece that it asks for, on a slow link.
const PIECE_BYTES_MIN: usize = 16 << 10;
/// What the link can carry is divided into this many answers at least.
const ANSWERS_MIN: usize = 4;
/// An answer may queue for one round trip, and for this long.
const QUEUEING_MAX: Duration = Duration::from_millis(50);

/// What one source is asked for at a time.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub items: Range<u64>,
    pub expected_bytes: usize,
    /// Of the first answer.
    pub bytes_max: usize,
    /// Its share of the window.
    pub reserved_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Sizing {
    flight_bytes: usize,
    /// Sums over recent answers, in which older ones count less. Both are scaled alike.
    bytes: usize,
    items: usize,
}

impl Default for Sizing {
    fn default() -> Sizing {
        Sizing {
            flight_bytes: PIECE_BYTES_MAX,
            bytes: 0,
            items: 0,
        }
    }
}

impl Sizing {
    /// What may be in flight.
    pub fn flight_bytes(&self, bounds: Bounds) -> usize {
        self.flight_bytes
            .min(bounds.window_bytes)
            .max(PIECE_BYTES_MIN)
    }

    /// Whether it can ask for no less than an answer of this length.
    pub fn is_least(&self, bytes: usize) -> bool {
        self.flight_bytes.max(bytes) <= PIECE_BYTES_MIN
    }

    pub fn item_bytes(&self) -> Option<usize> {
        self.bytes.checked_div(self.items)
    }

    /// The longest answer, if `wanted` bytes would save a further question.
    pub fn answer_bytes(&self, bounds: Bounds, wanted: usize) -> usize {
        let flight = self.flight_bytes(bounds);
        let usual = (flight / ANSWERS_MIN)
            .min(bounds.piece_bytes)
            .max(PIECE_BYTES_MIN);
        let longest = (self.flight_bytes / ANSWERS_MIN)
            .min(flight)
            .min(PIECE_BYTES_MAX);
        usual.max(wanted.min(longest))
    }

    /// The first of these items. It expects them to fill half an answer, so that few answers are cut.
    pub fn piece(&self, catalog: &impl Catalog, missing: Range<u64>, bounds: Bounds) -> Piece {
        let each = self.item_bytes().unwrap_or(0);
        let expected = |number| catalog.known_bytes(number).max(each);
        let (first, mut bytes, mut count) = (missing.start, expected(missing.start), 1);
        let bytes_max = self.answer_bytes(bounds, 2 * bytes);
        for number in first + 1..missing.end.min(first + DECREES_MAX) {
            if bytes + expected(number) > bytes_max / 2 {
                break;
            }
            (bytes, count) = (bytes + expected(number), count + 1);
        }
        Piece {
            items: first..first + count as u64,
            expected_bytes: bytes.min(bytes_max),
            bytes_max,
            reserved_bytes: bytes.max(bytes_max) + count * ITEM_BYTES,
        }
    }

    pub fn on_items(&mut self, count: usize, bytes: usize) {
        self.items = self.items * 3 / 4 + count * 16;
        self.bytes = self.bytes * 3 / 4 + bytes * 16;
    }

    pub fn on_answer(
        &mut self,
        bytes: usize,
        took: Duration,
        round_trip: Duration,
        bounds: Bounds,
    ) {
        let (queued, allowed) = (took.saturating_sub(round_trip), round_trip + QUEUEING_MAX);
        self.flight_bytes = if queued > 8 * allowed {
            self.flight_bytes(bounds) / 4
        } else if queued > allowed {
            self.flight_bytes(bounds).saturating_sub(bytes / 2)
        } else {
            let growth = if queued > allowed / 3 {
                bytes / 2
            } else {
                3 * bytes
            };
            (self.flight_bytes + growth).min(bounds.window_bytes.saturating_mul(ANSWERS_MIN))
        };
    }

    pub fn on_loss(&mut self, bounds: Bounds) {
        self.flight_bytes = self.flight_bytes(bounds) / 4;
    }
}
