//! What one append holds, as its caller gave it.

use crate::execution::append_batch::members_bytes;
use crate::execution::records::attributes::{ListWriter, entry_with, headers_of};
use crate::execution::records::record::Record;
use crate::execution::records::{PLAIN_RECORDS_MAX, RECORDS_MAX};

#[derive(Clone, Debug, Default)]
pub struct Content<'a> {
    pub(super) operations: Vec<&'a [u8]>,
    pub(super) attributes: Vec<u8>,
    /// For a named producer: empty, or at most 128 bytes.
    pub mark: &'a [u8],
    /// Whether the answer should have the agreed time.
    pub wants_time: bool,
    list: ListWriter,
}

impl<'a> Content<'a> {
    /// Records without keys and headers.
    pub fn of_operations(operations: &'a [impl AsRef<[u8]>]) -> Content<'a> {
        Content {
            operations: operations.iter().map(AsRef::as_ref).collect(),
            ..Content::default()
        }
    }

    /// The same with their keys, headers and null values.
    pub fn of_records(records: &'a [Record]) -> Content<'a> {
        let mut content = Content::default();
        content.operations.reserve_exact(records.len());
        for record in records {
            content.push(
                record.key.as_deref(),
                record.value.as_deref(),
                headers_of(record),
            );
        }
        content
    }

    /// Adds a record. It copies only the key and the headers.
    pub fn push<'b>(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&'a [u8]>,
        headers: impl Iterator<Item = (&'b str, Option<&'b [u8]>)>,
    ) {
        let entry = entry_with(key, value.is_none(), headers);
        self.list.add(entry.into_iter(), &mut self.attributes);
        self.operations.push(value.unwrap_or_default());
    }

    /// The number of records.
    pub fn count(&self) -> usize {
        self.operations.len()
    }

    /// Whether it has at most 65,536 records, and this many bytes with 25 for each.
    pub fn fits(&self, bytes_max: usize) -> bool {
        self.count() <= RECORDS_MAX && self.bytes() <= bytes_max
    }

    /// What it takes of a request.
    pub fn bytes(&self) -> usize {
        members_bytes(&self.operations) + self.attributes.len() + self.mark.len()
    }

    /// Whether only protocol version 5 can carry it.
    pub(crate) fn needs_annex(&self) -> bool {
        !self.attributes.is_empty()
            || !self.mark.is_empty()
            || self.wants_time
            || self.count() > PLAIN_RECORDS_MAX
    }
}
