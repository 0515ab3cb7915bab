//! The keys, headers and null values of a batch. Plain operations take no byte here.
//!
//! ```text
//! list        for each record that has any: plain records before it | length | attributes
//! attributes  2 × (length of the key + 1, or 0) + is_null | key | header …
//! header      length | name in UTF-8 | length + 1, or 0 | value
//! ```
//!
//! All numbers are LEB128 of at most five bytes.

use super::record::Record;

/// The most bytes of the number with which an entry of a list begins.
pub(crate) const GAP_BYTES_MAX: usize = 3;

/// What one record has beside its operation. The default is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes<'a> {
    pub key: Option<&'a [u8]>,
    pub is_null: bool,
    headers: &'a [u8],
    /// The length of its encoding.
    bytes: usize,
}

/// Gives the attributes of one record after the other.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AttributeList<'a> {
    rest: &'a [u8],
    /// How many plain records precede the next entry. None until that number is read.
    gap: Option<usize>,
}

impl<'a> Attributes<'a> {
    pub fn headers(self) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> {
        let mut rest = self.headers;
        std::iter::from_fn(move || take_header(&mut rest))
    }

    pub fn to_record(self, operation: &[u8]) -> Record {
        let own = |(name, value): (&str, Option<&[u8]>)| (name.into(), value.map(Vec::from));
        Record {
            key: self.key.map(Vec::from),
            value: (!self.is_null).then(|| operation.to_vec()),
            headers: self.headers().map(own).collect(),
        }
    }
}

impl<'a> AttributeList<'a> {
    pub fn new(list: &'a [u8]) -> AttributeList<'a> {
        AttributeList {
            rest: list,
            gap: None,
        }
    }

    /// The attributes of the next record. None if the list is malformed.
    #[inline]
    pub fn take(&mut self) -> Option<Attributes<'a>> {
        if self.rest.is_empty() && self.gap.is_none() {
            return Some(Attributes::default());
        }
        let gap = self.gap.take().or_else(|| take_number(&mut self.rest))?;
        if gap > 0 {
            self.gap = Some(gap - 1);
            return Some(Attributes::default());
        }
        let bytes = take_number(&mut self.rest)?;
        let mut entry = self.rest.split_off(..bytes)?;
        let first = take_number(&mut entry)?;
        Some(Attributes {
            key: take_nullable(first / 2, &mut entry)?,
            is_null: first % 2 == 1,
            headers: entry,
            bytes,
        })
    }
}

/// Checks a list against its operations. Returns the length of the longest record with its attributes.
pub(crate) fn check<'a>(list: &[u8], operations: impl Iterator<Item = &'a [u8]>) -> Option<usize> {
    let mut list = AttributeList::new(list);
    let mut longest = 0;
    for operation in operations {
        let mut attributes = list.take()?;
        if attributes.is_null && !operation.is_empty() {
            return None;
        }
        while !attributes.headers.is_empty() {
            take_header(&mut attributes.headers)?;
        }
        longest = longest.max(operation.len() + attributes.bytes);
    }
    (list.rest.is_empty() && list.gap.is_none()).then_some(longest)
}

/// The entry of a record, without the number of plain records before it. Empty for a plain record.
pub(crate) fn entry_of(record: &Record) -> Vec<u8> {
    entry_with(
        record.key.as_deref(),
        record.value.is_none(),
        headers_of(record),
    )
}

pub(crate) fn headers_of(record: &Record) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
    let headers = record.headers.iter();
    headers.map(|(name, value)| (name.as_str(), value.as_deref()))
}

/// The same from the parts of a record.
pub(crate) fn entry_with<'a>(
    key: Option<&[u8]>,
    is_null: bool,
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
) -> Vec<u8> {
    let mut headers = headers.peekable();
    if key.is_none() && headers.peek().is_none() && !is_null {
        return Vec::new();
    }
    let length = |field: Option<&[u8]>| field.map_or(0, |bytes| bytes.len() + 1);
    let mut body = Vec::new();
    write_number(2 * length(key) + usize::from(is_null), &mut body);
    body.extend_from_slice(key.unwrap_or_default());
    for (name, value) in headers {
        write_number(name.len(), &mut body);
        body.extend_from_slice(name.as_bytes());
        write_number(length(value), &mut body);
        body.extend_from_slice(value.unwrap_or_default());
    }
    let mut entry = Vec::with_capacity(5 + body.len());
    write_number(body.len(), &mut entry);
    entry.append(&mut body);
    entry
}

/// Writes the entries of consecutive records as a list.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListWriter {
    gap: usize,
}

impl ListWriter {
    pub fn add(&mut self, entry: impl ExactSizeIterator<Item = u8>, list: &mut Vec<u8>) {
        if entry.len() == 0 {
            self.gap += 1;
        } else {
            write_number(std::mem::take(&mut self.gap), list);
            list.extend(entry);
        }
    }
}

fn take_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, Option<&'a [u8]>)> {
    let length = take_number(rest)?;
    let name = str::from_utf8(rest.split_off(..length)?).ok()?;
    Some((name, take_nullable(take_number(rest)?, rest)?))
}

#[expect(clippy::option_option, reason = "a field is malformed, null or there")]
fn take_nullable<'a>(number: usize, rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match number.checked_sub(1) {
        Some(length) => rest.split_off(..length).map(Some),
        None => Some(None),
    }
}

/// All releases must take the same bytes as valid, so this depends on no library.
fn take_number(rest: &mut &[u8]) -> Option<usize> {
    let mut number = 0_u64;
    for shift in (0..35).step_by(7) {
        let byte = rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return u32::try_from(number).ok().map(|number| number as usize);
        }
    }
    None
}

fn write_number(mut number: usize, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}
