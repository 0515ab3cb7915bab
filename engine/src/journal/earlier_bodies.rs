//! Gives the reader of a journal the bodies that its records refer to.
//!
//! A record may refer to any body of two windows, but nearly always to one of the last few. So only
//! those stay in memory, and the others are read again.

use std::collections::VecDeque;

use super::archive::EntryLocation;
use super::bodies::Bodies;
use super::error::JournalError;
use super::format::Entry;
use super::record::{self, ReadContext};
use super::segment::{self, file_name};
use crate::disk::folder::Folder;
use crate::message::batch::Batch;
use crate::types::{Decree, Value};

const KEPT_MAX: usize = 64;
const KEPT_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct EarlierBodies {
    locations: Bodies<EntryLocation>,
    /// The newest one is last.
    kept: VecDeque<(EntryLocation, Batch)>,
    kept_bytes: usize,
}

impl EarlierBodies {
    pub fn new(places: usize) -> EarlierBodies {
        EarlierBodies {
            locations: Bodies::new(places),
            kept: VecDeque::new(),
            kept_bytes: 0,
        }
    }

    pub fn put(&mut self, decree: Decree, batch: Batch, location: EntryLocation) {
        self.locations.put(decree, batch.value(), location);
        self.kept_bytes += batch.body().len();
        self.kept.push_back((location, batch));
        while (self.kept.len() > KEPT_MAX || self.kept_bytes > KEPT_BYTES_MAX)
            && let Some((_, oldest)) = self.kept.pop_front()
        {
            self.kept_bytes -= oldest.body().len();
        }
    }

    /// None if the reader has not met this body.
    pub fn find(
        &self,
        (decree, value): (Decree, Value),
        folder: &dyn Folder,
        reading: &ReadContext,
    ) -> Result<Option<Batch>, JournalError> {
        let Some(location) = self.locations.find(decree, value) else {
            return Ok(None);
        };
        match self.kept.iter().rfind(|(kept, _)| kept == location) {
            Some((_, batch)) => Ok(Some(batch.clone())),
            None => read_again(*location, folder, reading).map(Some),
        }
    }
}

fn read_again(
    at: EntryLocation,
    folder: &dyn Folder,
    reading: &ReadContext,
) -> Result<Batch, JournalError> {
    let (name, mut bytes) = (file_name(at.segment), vec![0; at.bytes]);
    let read = folder
        .open(&name)
        .and_then(|file| file.read_at(&mut bytes, at.offset as u64));
    read.map_err(|source| segment::failed(folder, &name, "read", source))?;
    let batch = Entry::at(&bytes, at.salt, at.offset).and_then(|entry| {
        let record = record::read(entry.header.kind, entry.payload, reading, |_, _| None).ok()?;
        record::batch(&record).map(|(_, batch)| batch.clone())
    });
    batch.ok_or_else(|| segment::changed(folder, at.segment, at.offset))
}
