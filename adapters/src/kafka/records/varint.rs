//! Zigzag varints, and the fields that begin with one.

/// None if it is cut short, or longer than ten bytes.
#[inline]
pub(super) fn take(rest: &mut &[u8]) -> Option<i64> {
    let mut zigzag = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = rest.split_off_first()?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

#[inline]
pub(super) fn take_count(rest: &mut &[u8]) -> Option<usize> {
    usize::try_from(take(rest)?).ok()
}

#[inline]
#[expect(clippy::option_option, reason = "a field is malformed, null or there")]
pub(super) fn take_field<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match take(rest)? {
        -1 => Some(None),
        length => rest.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

#[inline]
pub(super) fn put_count(count: usize, out: &mut Vec<u8>) {
    let mut zigzag = count << 1;
    while zigzag >= 0x80 {
        out.push(zigzag.to_le_bytes()[0] | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag.to_le_bytes()[0]);
}

#[inline]
pub(super) fn put_field(field: Option<&[u8]>, out: &mut Vec<u8>) {
    const MINUS_ONE: u8 = 1;
    let Some(bytes) = field else {
        return out.push(MINUS_ONE);
    };
    put_count(bytes.len(), out);
    out.extend_from_slice(bytes);
}

#[inline]
pub(super) fn count_bytes(count: usize) -> usize {
    (count << 1 | 1).ilog2() as usize / 7 + 1
}

#[inline]
pub(super) fn field_bytes(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| count_bytes(bytes.len()) + bytes.len())
}
