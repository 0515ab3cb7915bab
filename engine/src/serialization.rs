//! Encodes a value behind the bytes that say what it is.

use serde::Serialize;

/// For our own types, whose encoding cannot fail.
pub(crate) fn prefixed(prefix: &[u8], value: &impl Serialize) -> Vec<u8> {
    let mut bytes = prefix.to_vec();
    postcard::to_extend(value, &mut bytes).expect("memory takes any value");
    bytes
}
