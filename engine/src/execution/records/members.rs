//! The members of a batch, as calls and compressed blocks have them.
//!
//! ```text
//! member   length u32 | zeros [21] | operation
//! ```

pub(crate) const MEMBER_BYTES: usize = 25;
/// Where the header in a call says that an annex follows, and no operation.
pub(crate) const IS_ANNEX_AT: usize = 4;

pub(crate) fn member_header(operation: &[u8]) -> [u8; MEMBER_BYTES] {
    header_of(operation.len())
}

pub(crate) fn annex_header(length: usize) -> [u8; MEMBER_BYTES] {
    let mut header = header_of(length);
    header[IS_ANNEX_AT] = 1;
    header
}

pub(crate) fn header_of(length: usize) -> [u8; MEMBER_BYTES] {
    let length = u32::try_from(length).expect("it fits a request");
    let mut header = [0; MEMBER_BYTES];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header
}

/// Removes a member from the front, and returns its operation.
#[inline]
pub(crate) fn take_member<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.split_off(..MEMBER_BYTES)?.first_chunk()?;
    rest.split_off(..u32::from_le_bytes(*length) as usize)
}
