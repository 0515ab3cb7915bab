//! What our uses of postcard have in common.

use std::error::Error;
use std::io;

use serde::Serialize;

/// Encodes a value behind the bytes that say what it is. For our own types, whose encoding cannot fail.
pub(crate) fn prefixed(prefix: &[u8], value: &impl Serialize) -> Vec<u8> {
    let mut bytes = prefix.to_vec();
    postcard::to_extend(value, &mut bytes).expect("memory takes any value");
    bytes
}

/// postcard's own text is only the name of a variant.
pub(crate) fn malformed_frame(error: impl Error) -> io::Error {
    io::Error::other(format!("a frame of the snapshot is malformed: {error:?}"))
}
