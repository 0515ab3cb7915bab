//! A hash or a sorted set, decoded. In the store it is one value: `TYPED_MARK | kind u8 | pairs`.
//!
//! The pairs are a list in postcard's format. A score is the eight bytes of its float, little endian.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use indexmap::IndexMap;
use twostep_engine::store::key_value::transaction::TYPED_MARK;

pub const HASH: u8 = b'h';
pub const SORTED_SET: u8 = b'z';
/// What a decoded pair takes besides its name and value. Bytes.
const PAIR_OVERHEAD_BYTES: usize = 160;

/// The new value of each name, or none to remove it.
pub type Changes<'a> = IndexMap<&'a [u8], Option<Vec<u8>>>;

/// Fields keep the order in which they were added. Members are sorted by score, and then by name.
pub struct Collection {
    pub kind: u8,
    /// Whether it differs from the value that it was decoded from.
    pub is_changed: bool,
    /// Each value with its place in `order`.
    values: HashMap<Arc<[u8]>, (i64, Vec<u8>)>,
    order: BTreeSet<(i64, Arc<[u8]>)>,
    pairs_bytes: usize,
}

/// The name that TYPE gives.
pub fn type_of(value: &[u8]) -> &'static str {
    match value.strip_prefix(TYPED_MARK) {
        Some([HASH, ..]) => "hash",
        Some([SORTED_SET, ..]) => "zset",
        _ => "string",
    }
}

pub fn score_of(value: &[u8]) -> f64 {
    value.try_into().map_or(0.0, f64::from_le_bytes)
}

impl Collection {
    /// An absent key has no pairs. None if the value has another type.
    pub fn decode(kind: u8, value: Option<&[u8]>) -> Option<Collection> {
        let pairs: Vec<(&[u8], &[u8])> = match value {
            Some(value) => {
                postcard::from_bytes(value.strip_prefix(TYPED_MARK)?.strip_prefix(&[kind])?).ok()?
            }
            None => Vec::new(),
        };
        let mut collection = Collection {
            kind,
            is_changed: false,
            values: HashMap::with_capacity(pairs.len()),
            order: BTreeSet::new(),
            pairs_bytes: 0,
        };
        for (name, value) in pairs {
            collection.put(name, Some(value.to_vec()));
        }
        Some(collection)
    }

    /// The bytes with which its value begins.
    pub fn header(&self) -> Vec<u8> {
        [TYPED_MARK, &[self.kind]].concat()
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut value = self.header();
        postcard::to_extend(&Vec::from_iter(self.pairs()), &mut value)
            .expect("memory takes any pairs");
        value
    }

    /// The length of its value in the store after these changes.
    pub fn encoded_bytes(&self, changes: &Changes<'_>) -> usize {
        let (mut count, mut bytes) = (self.len(), self.pairs_bytes);
        for (name, new) in changes {
            let (old, new) = (self.get(name), new.as_deref());
            count = count + usize::from(new.is_some()) - usize::from(old.is_some());
            bytes = bytes + pair_bytes(name, new) - pair_bytes(name, old);
        }
        TYPED_MARK.len() + 1 + varint_bytes(count) + bytes
    }

    /// About what it takes in memory.
    pub fn memory_bytes(&self) -> usize {
        self.pairs_bytes + (self.len() + 1) * PAIR_OVERHEAD_BYTES
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.values.get(name).map(|(_, value)| &value[..])
    }

    pub fn pairs(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        self.order.iter().map(|(_, name)| self.pair(name))
    }

    /// The members with a score from `min` to `max`, both included.
    pub fn by_score(&self, min: f64, max: f64) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        let (start, end) = (place_of(min), place_of(max) + 1);
        let bounds = (start, Arc::default())..(end.max(start), Arc::default());
        self.order.range(bounds).map(|(_, name)| self.pair(name))
    }

    pub fn rank(&self, name: &[u8]) -> Option<usize> {
        let (name, (place, _)) = self.values.get_key_value(name)?;
        Some(self.order.range(..(*place, Arc::clone(name))).count())
    }

    pub fn apply(&mut self, changes: Changes<'_>) {
        self.is_changed = true;
        for (name, value) in changes {
            self.put(name, value);
        }
    }

    fn pair<'a>(&'a self, name: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        (name, &self.values[name].1)
    }

    fn put(&mut self, name: &[u8], value: Option<Vec<u8>>) {
        let mut place = self.order.last().map_or(0, |(last, _)| last + 1);
        if let Some((name, (old_place, old))) = self.values.remove_entry(name) {
            self.pairs_bytes -= pair_bytes(&name, Some(&old));
            self.order.remove(&(old_place, name));
            place = old_place;
        }
        let Some(value) = value else { return };
        if self.kind == SORTED_SET {
            place = place_of(score_of(&value));
        }
        self.pairs_bytes += pair_bytes(name, Some(&value));
        let name = Arc::from(name);
        self.order.insert((place, Arc::clone(&name)));
        self.values.insert(name, (place, value));
    }
}

/// Sorts as the score does. Both zeros are equal, and the result is below `i64::MAX`.
fn place_of(score: f64) -> i64 {
    let magnitude = score.abs().min(f64::INFINITY).to_bits().cast_signed();
    if score < 0.0 { -magnitude } else { magnitude }
}

fn pair_bytes(name: &[u8], value: Option<&[u8]>) -> usize {
    let bytes = |one: &[u8]| varint_bytes(one.len()) + one.len();
    value.map_or(0, |value| bytes(name) + bytes(value))
}

fn varint_bytes(number: usize) -> usize {
    number.max(1).ilog2() as usize / 7 + 1
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_hash_is_the_list_of_its_fields_and_knows_its_length(
            steps in prop::collection::vec((0..200u8, prop::option::weighted(0.9, 0..300usize)), 0..400)
        ) {
            let (mut hash, mut list) = (Collection::decode(HASH, None).unwrap(), IndexMap::new());
            let mut foretold = hash.encoded_bytes(&Changes::new());
            for (name, length) in steps {
                let (name, value) = ([name], length.map(|length| vec![name; length]));
                let changes = Changes::from([(&name[..], value.clone())]);
                foretold = hash.encoded_bytes(&changes);
                hash.apply(changes);
                match value {
                    Some(value) => list.insert(name.to_vec(), value),
                    None => list.shift_remove(&name[..]),
                };
            }
            let mut value = hash.header();
            postcard::to_extend(&Vec::from_iter(list), &mut value).unwrap();
            prop_assert_eq!(foretold, value.len());
            prop_assert_eq!(&hash.encode(), &value);
            prop_assert_eq!(Collection::decode(HASH, Some(&value)).unwrap().encode(), value);
        }
    }
}
