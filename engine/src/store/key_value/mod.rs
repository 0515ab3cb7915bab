//! A replicated key-value store: the default state machine, so that users can try everything
//! without code.
//!
//! | operation | reply |
//! |---|---|
//! | [`Operation::Put`] | `Done` |
//! | [`Operation::Get`] | `Value` or `Absent` |
//! | [`Operation::Delete`] | `Done` or `Absent` |
//! | [`Operation::Increment`] | `Number`, the new one; an absent key counts from 0 |
//! | [`Operation::CompareAndSwap`] | `Done`, or `Mismatch` with the present value |
//! | [`Operation::encode_for`]: a put or swap with a time to live | the same |
//! | a [`transaction`]: many steps at once | one reply for each step |
//! | those on a [`lease`] | see there |
//!
//! An invalid operation gets [`KeyValueReply::Error`] and changes nothing. Numbers are stored as
//! decimal text, so that `get` can show them. Keys have 1 to [`KEY_BYTES_MAX`] bytes.
//! A value must fit a reply, which adds one byte, so `reply_bytes_max` bounds the values.
//!
//! [`KeyValue`] keeps its state in memory, [`DiskKeyValue`] in a database, for states larger than
//! the memory. Both have the same replies and snapshots, so one cluster may use both.
//!
//! *Cost* of [`KeyValue`]. The state is a B+ tree with up to 64 entries in a page. Keys and values
//! of up to 22 bytes lie in the page. A put allocates only for a new page, for a new longer key, or
//! for a longer value whose length changes. A snapshot copies one pointer. While it is read, the first
//! write to each page copies its 3 KiB. [`KeyValue::digest`] reads everything. After a savepoint, both
//! stores keep the old value of each key that they change.

mod bytes;
pub(crate) mod changes;
mod codec;
mod deadlines;
pub mod disk;
mod image;
pub mod lease;
mod lease_table;
mod leasing;
mod living;
mod look_ahead;
mod map;
mod page;
pub(crate) mod pages;
mod patches;
mod steps;
pub mod transaction;
mod tree;
mod undo;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use crate::execution::changes::ChangedKeys;
use crate::execution::executor::image_digest;
use crate::execution::state_machine::{
    ChunkSource, Context, LOOKS_AHEAD_BYTES, SnapshotReader, StateMachine, Undo, Unsupported,
};
use crate::types::{Digest, Timestamp};

pub use codec::{BadReply, KEY_BYTES_MAX, KeyValueError, KeyValueReply, Operation};
pub use disk::{DATABASE_FILE, DiskKeyValue};

use changes::Noted;
use deadlines::Deadlines;
use image::Image;
use living::Living;
use map::Map;
use pages::Pages;
use undo::UndoLog;

/// A replicated map from keys to values in memory. See the [module](self).
#[derive(Clone, Debug, Default)]
pub struct KeyValue {
    pages: Pages,
    deadlines: Deadlines,
    /// The changes since the savepoint, if there is one.
    undo: Option<UndoLog>,
    changed: ChangedKeys,
}

impl KeyValue {
    pub fn new() -> KeyValue {
        KeyValue::default()
    }

    /// The number of stored keys. Some may have run out.
    pub fn len(&self) -> usize {
        self.pages.len()
    }

    pub fn is_empty(&self) -> bool {
        self.pages.len() == 0
    }

    /// The value that an ordered get would find in the newest decree.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let Ok(value) = self.living(self.deadlines.ordered_now()).get(key);
        value
    }

    fn living(&self, now: Option<Timestamp>) -> Living<'_, Pages> {
        let (map, deadlines) = (&self.pages, &self.deadlines);
        Living {
            map,
            deadlines,
            now,
        }
    }
}

impl StateMachine for KeyValue {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        let undoable = (&mut self.deadlines, &mut self.undo);
        let (map, changed) = (&mut self.pages, &mut self.changed);
        let Ok(()) = steps::execute(
            &mut Noted { map, changed },
            undoable,
            context,
            operation,
            reply,
        );
    }

    fn lend(&mut self, operation: &Arc<Vec<u8>>) {
        self.pages.lend(operation);
    }

    fn execute_migrated(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        // That store refused all but the plain operations.
        if Operation::decode(operation).is_ok() {
            self.execute(context, operation, reply);
        }
    }

    fn enter_version(&mut self, version: u32) {
        self.deadlines.enter_version(version);
    }

    fn begin(&mut self, time: Timestamp) {
        self.pages.copy_one_borrowed();
        let undoable = (&mut self.deadlines, &mut self.undo);
        let (map, changed) = (&mut self.pages, &mut self.changed);
        let Ok(()) = steps::begin(&mut Noted { map, changed }, undoable, time);
    }

    fn take_changed_keys(&mut self, keys: &mut Vec<u8>) -> bool {
        self.changed.take(keys) & self.deadlines.leases.changed.take(keys)
    }

    fn wake_at(&self) -> Option<Timestamp> {
        self.deadlines.next()
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        let Ok(()) = steps::query(&self.living(self.deadlines.ordered_now()), question, reply);
        Ok(())
    }

    fn query_at(
        &self,
        time: Timestamp,
        question: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<(), Unsupported> {
        let Ok(()) = steps::query(&self.living(Some(time)), question, reply);
        Ok(())
    }

    fn digest(&self) -> Digest {
        image_digest(&mut *self.snapshot()).expect("memory can be read")
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        let (counts, entries) = self.deadlines.behind(self.pages.entries());
        Box::new(Image::new(counts, entries))
    }

    fn snapshot_bytes(&self) -> u64 {
        self.pages.bytes()
    }

    fn look_ahead(&self, operations: &[&[u8]]) {
        look_ahead::look_ahead(&self.pages, operations);
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        let (mut pages, mut deadlines) = (Pages::default(), self.deadlines.emptied());
        let keep = |key: &[u8], value: &[u8]| {
            pages.put(key, value);
            Ok(())
        };
        image::read(chunks, keep, |entry| deadlines.restore(entry))?;
        (self.pages, self.deadlines) = (pages, deadlines);
        Ok(())
    }

    fn undo(&mut self) -> Option<&mut dyn Undo> {
        Some(self)
    }
}

impl Undo for KeyValue {
    fn savepoint(&mut self) {
        self.undo = Some(UndoLog::default());
        self.deadlines.savepoint();
    }

    fn roll_back(&mut self) {
        let changes = self.undo.take().unwrap_or_default();
        let Ok(()) = changes.roll_back(&mut self.pages);
        self.deadlines.roll_back();
    }

    fn release(&mut self) {
        self.undo = None;
        self.deadlines.release();
    }
}

impl Map for Pages {
    type Value<'a> = &'a [u8];
    type Failure = Infallible;

    #[inline]
    fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, Infallible> {
        Ok(Pages::get(self, key))
    }

    fn load(&self, keys: &[&[u8]]) {
        if self.bytes() > LOOKS_AHEAD_BYTES {
            Pages::load(self, keys);
        }
    }

    fn count(&self) -> Result<u64, Infallible> {
        Ok(self.len() as u64)
    }

    fn key_after(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(Pages::key_after(self, key).map(<[u8]>::to_vec))
    }

    #[inline]
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Infallible> {
        Pages::put(self, key, value);
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Result<bool, Infallible> {
        Ok(Pages::remove(self, key))
    }
}

#[cfg(test)]
mod backlog_tests;
#[cfg(test)]
mod lease_tests;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod transaction_tests;
