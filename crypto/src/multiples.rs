//! Tables of the multiples of a point, for the keys whose signatures a process checks most often.
//!
//! A client that signs each small bundle makes each node check one signature for each decree. With
//! tables, that takes 64 additions in place of 253 doublings and about 70 additions.
//!
//! *Cost.* A table has 640 KiB, and takes as long as about 20 checks. All nodes would pause for that at the
//! same decree, so each check adds only one row. A process has at most nine tables. All inputs are public,
//! so the time may depend on them.

use std::iter::successors;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use curve25519_dalek::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek::edwards::EdwardsPoint;
use curve25519_dalek::scalar::Scalar;
use ed25519_dalek::VerifyingKey;

/// A scalar has this many digits, each from −127 to 128.
const DIGITS: usize = 32;
const DIGIT_MAX: usize = 128;
const KEYS_MAX: usize = 8;
/// A key gets its table at this score. So no sequence of keys makes tables cost more than a third.
const SCORE_MAX: u32 = 64;

static OF_BASEPOINT: Multiples = Multiples([const { OnceLock::new() }; DIGITS]);
static FREQUENT: Mutex<FrequentKeys> = Mutex::new(FrequentKeys(Vec::new()));

/// Returns s·B − k·A for the basepoint B and the key A.
pub(crate) fn difference(s: &Scalar, k: &Scalar, key: &VerifyingKey) -> EdwardsPoint {
    let table = FREQUENT
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .count(key.as_bytes());
    let minus_a = -key.to_edwards();
    match table {
        Some(table) if OF_BASEPOINT.grow(&ED25519_BASEPOINT_POINT) && table.grow(&minus_a) => {
            OF_BASEPOINT.times(s) + table.times(k)
        }
        _ => EdwardsPoint::vartime_double_scalar_mul_basepoint(k, &minus_a, s),
    }
}

/// Row i has the multiples of 256^i times the point, from 0 to `DIGIT_MAX`. Rows are made in their order.
#[derive(Default)]
struct Multiples([OnceLock<Vec<EdwardsPoint>>; DIGITS]);

impl Multiples {
    /// Adds the next row. Returns true if the table was complete already.
    fn grow(&self, point: &EdwardsPoint) -> bool {
        let Some(next) = self.0.iter().position(|row| row.get().is_none()) else {
            return true;
        };
        self.0[next].get_or_init(|| {
            let half = next.checked_sub(1).map(|last| self.row(last)[DIGIT_MAX]);
            let unit = half.map_or(*point, |half| half + half);
            let sums = successors(Some(EdwardsPoint::default()), |sum| Some(sum + unit));
            let mut row = Vec::with_capacity(DIGIT_MAX + 1);
            row.extend(sums.take(DIGIT_MAX + 1));
            row
        });
        false
    }

    fn row(&self, number: usize) -> &[EdwardsPoint] {
        self.0[number].get().expect("the row was made")
    }

    fn times(&self, scalar: &Scalar) -> EdwardsPoint {
        let mut carry = false;
        // All loads come before the first addition, so that their cache misses overlap.
        let terms: [_; DIGITS] = std::array::from_fn(|row| {
            let digit = usize::from(scalar.as_bytes()[row]) + usize::from(carry);
            carry = digit > DIGIT_MAX;
            let magnitude = digit.min(2 * DIGIT_MAX - digit);
            (carry, self.row(row)[magnitude])
        });
        assert!(!carry, "a scalar is below 2^253");
        let mut sum = EdwardsPoint::default();
        for (is_negative, term) in &terms {
            sum = if *is_negative { sum - term } else { sum + term };
        }
        sum
    }
}

/// Finds the frequent keys with the algorithm of Misra and Gries.
struct FrequentKeys(Vec<Candidate>);

struct Candidate {
    key: [u8; 32],
    score: u32,
    table: Option<Arc<Multiples>>,
}

impl FrequentKeys {
    /// Counts a check. Returns the place of the key's table, if the key has earned one.
    fn count(&mut self, key: &[u8; 32]) -> Option<Arc<Multiples>> {
        if let Some(known) = self.0.iter_mut().find(|known| known.key == *key) {
            known.score = SCORE_MAX.min(known.score + 1);
            if known.score == SCORE_MAX {
                known.table.get_or_insert_default();
            }
            return known.table.clone();
        }
        if self.0.len() < KEYS_MAX {
            self.0.push(Candidate {
                key: *key,
                score: 1,
                table: None,
            });
        } else {
            self.0.iter_mut().for_each(|known| known.score -= 1);
            self.0.retain(|known| known.score > 0);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use curve25519_dalek::constants::EIGHT_TORSION;

    use super::*;

    #[test]
    fn a_table_multiplies_as_the_library_does_also_with_torsion_and_long_carries() {
        let point = ED25519_BASEPOINT_POINT * Scalar::from(7_u8) + EIGHT_TORSION[1];
        let table = Multiples::default();
        (0..DIGITS).for_each(|_| assert!(!table.grow(&point)));
        assert!(table.grow(&point));
        for byte in 0..=u8::MAX {
            let mut repeated = [byte; 32];
            repeated[31] &= 0x0f;
            for bytes in [repeated, *blake3::hash(&[byte]).as_bytes()] {
                let scalar = Scalar::from_bytes_mod_order(bytes);
                assert_eq!(table.times(&scalar), point * scalar);
                assert_eq!(table.times(&-scalar), point * -scalar);
            }
        }
    }

    #[test]
    fn only_a_frequent_key_earns_a_table_and_it_loses_it_when_it_is_idle() {
        let (mut keys, frequent) = (FrequentKeys(Vec::new()), [200; 32]);
        let crowd = (0..100).cycle().take(1000).map(|number| [number; 32]);
        for key in crowd.clone() {
            assert!(keys.count(&key).is_none() && keys.0.len() <= KEYS_MAX);
            keys.count(&frequent);
        }
        assert!(keys.count(&frequent).is_some());
        crowd.for_each(|key| drop(keys.count(&key)));
        assert!(keys.count(&frequent).is_none());
    }
}
