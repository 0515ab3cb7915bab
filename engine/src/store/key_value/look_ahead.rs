//! Loads the entries of the next keys into the processor's caches.
//!
//! A lookup in a large tree waits for memory at each level. Lookups of many keys, level by level, wait
//! for all of them at once.

use arrayvec::ArrayVec;

use super::codec::{Operation, split_ttl};
use super::pages::Pages;
use super::transaction::{Step, TAG};
use super::tree::AHEAD_MAX;

/// Of one transaction. The entries of more keys would leave the caches before they are used.
const STEPS_MAX: usize = 256;

pub(super) fn look_ahead(pages: &Pages, operations: &[&[u8]]) {
    use Operation::{CompareAndSwap, Delete, Get, Increment, Put};
    let mut keys = ArrayVec::<&[u8], AHEAD_MAX>::new();
    let mut add = |key| {
        keys.push(key);
        if keys.is_full() {
            pages.load(&keys.take());
        }
    };
    for &operation in operations {
        if let [TAG, _, steps @ ..] = operation {
            let mut rest = steps;
            for _ in 0..STEPS_MAX {
                let Ok((step, after)) = postcard::take_from_bytes::<Step<'_>>(rest) else {
                    break;
                };
                add(step.key);
                rest = after;
            }
        } else if let Ok(
            Get { key }
            | Put { key, .. }
            | Delete { key }
            | Increment { key, .. }
            | CompareAndSwap { key, .. },
        ) = split_ttl(operation).and_then(|(_, plain)| Operation::decode(plain))
        {
            add(key);
        }
    }
    if keys.len() > 1 {
        pages.load(&keys);
    }
}
