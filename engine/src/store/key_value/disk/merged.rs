//! The entries of a store on disk at one moment: the database, and the changes that it lacks.

use std::io;
use std::iter::Peekable;
use std::sync::Arc;

use redb::{OwnedAccessGuard, OwnedRange};

use super::database::Committed;
use super::tables::Bytes;
use super::trouble::io_error;
use super::waiting::{Changes, Waiting};
use crate::store::key_value::image::Entries;

type Stored = (OwnedAccessGuard<Bytes>, OwnedAccessGuard<Bytes>);

/// Both parts ascend.
pub(super) struct Merged {
    stored: OwnedRange<Bytes, Bytes>,
    /// The next entry of `stored`.
    next: Option<Stored>,
    /// The newest last. The thread that reads the entries joins them.
    layers: Vec<Arc<Waiting>>,
    waiting: Peekable<Changes>,
}

impl Merged {
    pub fn new(committed: &Committed, layers: Vec<Arc<Waiting>>) -> io::Result<Merged> {
        let mut stored = committed.range_owned(..).map_err(io_error)?;
        Ok(Merged {
            next: next_of(&mut stored)?,
            stored,
            layers,
            waiting: Waiting::default().into_changes().peekable(),
        })
    }
}

impl Entries for Merged {
    fn next(&mut self, mut sink: impl FnMut(&[u8], &[u8])) -> io::Result<bool> {
        if let Some(newest) = self.layers.pop() {
            let mut all = Arc::unwrap_or_clone(newest);
            while let Some(older) = self.layers.pop() {
                all.add_older(&older);
            }
            self.waiting = all.into_changes().peekable();
        }
        loop {
            let stored = self.next.as_ref().map(|(key, _)| key.value());
            let waiting = self.waiting.peek().map(|(key, _)| &**key);
            let Some(key) = stored.into_iter().chain(waiting).min() else {
                return Ok(false);
            };
            let (is_stored, is_changed) = (stored == Some(key), waiting == Some(key));
            let stored = if is_stored {
                std::mem::replace(&mut self.next, next_of(&mut self.stored)?)
            } else {
                None
            };
            if is_changed {
                if let Some((key, Some(value))) = self.waiting.next() {
                    sink(&key, &value);
                    return Ok(true);
                }
            } else if let Some((key, value)) = stored {
                sink(key.value(), value.value());
                return Ok(true);
            }
        }
    }
}

pub(super) fn next_of(stored: &mut OwnedRange<Bytes, Bytes>) -> io::Result<Option<Stored>> {
    stored.next().transpose().map_err(io_error)
}
