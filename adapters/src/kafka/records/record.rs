//! Reads one record without copying it.

use super::varint::{take, take_count, take_field};

#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    headers: &'a [u8],
}

impl<'a> Record<'a> {
    /// Removes a record from the front, and checks all of it. The gateway ignores its time and its offset.
    #[inline]
    pub fn take(rest: &mut &'a [u8]) -> Option<Record<'a>> {
        let mut fields = take_field(rest)??;
        let _attributes = fields.split_off_first()?;
        let _time_delta = take(&mut fields)?;
        let _offset_delta = take(&mut fields)?;
        let key = take_field(&mut fields)?;
        let value = take_field(&mut fields)?;
        let count = take_count(&mut fields)?;
        let headers = fields;
        for _ in 0..count {
            take_header(&mut fields)?;
        }
        fields.is_empty().then_some(Record {
            key,
            value,
            headers,
        })
    }

    pub fn headers(self) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> {
        let mut rest = self.headers;
        std::iter::from_fn(move || take_header(&mut rest))
    }
}

fn take_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, Option<&'a [u8]>)> {
    let name = str::from_utf8(take_field(rest)??).ok()?;
    Some((name, take_field(rest)?))
}
