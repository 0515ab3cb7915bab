use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use super::*;
use crate::store::key_value::page::ENTRIES_MAX;

type Plain = BTreeMap<Vec<u8>, Vec<u8>>;

/// Numbers that look random, and differ for all inputs.
fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (number ^ (number >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

/// Random keys, ascending ones, long ones with a common prefix, and short ones that differ only in
/// the zeros at their end.
const SHAPES: [fn(u64) -> Vec<u8>; 4] = [
    |number| mixed(number).to_be_bytes().to_vec(),
    |number| format!("key:{number:012}").into_bytes(),
    |number| format!("{}/a/long/way/down/to/the/{number}", number % 3).into_bytes(),
    |number| {
        let zeros = vec![0; usize::try_from(number % 7).unwrap()];
        [(number / 7).to_string().as_bytes(), &zeros].concat()
    },
];

fn assert_same(pages: &Pages, plain: &Plain) {
    let ((count, mut entries), mut expected) = (pages.entries(), plain.iter());
    let mut check = |key: &[u8], value: &[u8]| {
        let (one, other) = expected.next().unwrap();
        assert_eq!((key, value), (&one[..], &other[..]));
    };
    while entries.next(&mut check).unwrap() {}
    assert_eq!((expected.next(), count), (None, plain.len() as u64));
    assert_eq!(pages.first_key(), plain.keys().next().map(Vec::as_slice));
    for (rank, key) in plain.keys().enumerate().step_by(97) {
        assert_eq!(pages.count_low(|one| one < key.as_slice()), rank);
    }
}

#[test]
fn pages_behave_like_a_map_and_copies_do_not_change() {
    const KEYS: u64 = 8000;
    for shape in SHAPES {
        let (mut pages, mut plain, mut copies) = (Pages::default(), Plain::new(), Vec::new());
        // The tree grows to three levels, shrinks to two, and grows again.
        for (phase, puts_per_cent) in [(0, 100), (1, 50), (2, 0), (3, 0), (4, 0), (5, 80)] {
            for step in 0..KEYS {
                let drawn = mixed(phase * KEYS + step) >> 16;
                let key = shape(drawn % KEYS);
                if drawn / KEYS % 100 < puts_per_cent {
                    let len = [0, 22, 23, 40][usize::try_from(step % 4).unwrap()];
                    let value = vec![drawn.to_be_bytes()[3]; len];
                    pages.put(&key, &value);
                    plain.insert(key, value);
                } else {
                    assert_eq!(pages.remove(&key), plain.remove(&key).is_some());
                }
                let other = shape(mixed(drawn) % KEYS);
                assert_eq!(pages.get(&other), plain.get(&other).map(Vec::as_slice));
                let mut after = plain.range::<Vec<u8>, _>((Excluded(&other), Unbounded));
                assert_eq!(
                    pages.key_after(&other),
                    after.next().map(|(key, _)| &key[..])
                );
            }
            copies.push((pages.clone(), plain.clone()));
        }
        assert!(plain.keys().all(|key| pages.remove(key)));
        copies.push((pages, Plain::new()));
        for (pages, plain) in &copies {
            assert_same(pages, plain);
        }
    }
}

#[test]
fn pages_stay_filled_in_any_order_and_after_removals() {
    const KEYS: u64 = 10_000;
    let fill_per_cent =
        |pages: &Pages| pages.len() * 100 / (pages.tree.as_ref().unwrap().pages() * ENTRIES_MAX);
    let orders: [fn(u64) -> u64; 3] = [|at| at, |at| !at, mixed];
    for (order, least) in orders.into_iter().zip([80, 45, 60]) {
        let (mut pages, key) = (Pages::default(), |at| order(at).to_be_bytes());
        (0..KEYS).for_each(|at| pages.put(&key(at), b""));
        assert!(fill_per_cent(&pages) >= least, "{}", fill_per_cent(&pages));
        assert!((0..KEYS).all(|at| at % 50 == 0 || pages.remove(&key(at))));
        assert!(fill_per_cent(&pages) >= 20, "{}", fill_per_cent(&pages));
    }
}

#[test]
fn a_few_writes_beside_an_image_copy_no_leaf() {
    let (mut pages, mut plain, key) = (Pages::default(), Plain::new(), SHAPES[1]);
    let mut write = |pages: &mut Pages, every: usize, value: u8| {
        for key in (0..1000).step_by(every).map(key) {
            pages.put(&key, &[value]);
            plain.insert(key, vec![value]);
        }
        assert_same(pages, &plain);
        (pages.clone(), plain.clone())
    };
    // A short value lies in its leaf.
    let leaf = |pages: &Pages| pages.get(&key(501)).unwrap().as_ptr();
    let images =
        [(1, 0), (10, 1), (5, 2), (2, 3)].map(|(every, value)| write(&mut pages, every, value));
    assert_eq!(
        images
            .each_ref()
            .map(|(image, _)| leaf(image) == leaf(&images[0].0)),
        [true, true, true, false]
    );
    for (image, plain) in &images {
        assert_same(image, plain);
    }
}
