//! The newest decrees of a learner. The executor adds them, and other threads serve and save them.
//!
//! *Cost.* One reference to each recent batch. The learner's log holds the same bodies.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use twostep_net::WakeUp;

use super::notes::{Assembled, ExecutedDecree, Note};
use super::state_machine::SnapshotReader;
use crate::clients::ClientDirectory;
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::message::batch::Batch;
use crate::platform::wait_until;
use crate::types::{Decree, Timestamp};

/// What a decree costs beside its body, with the unused part of a small buffer. Bytes.
const DECREE_BYTES: usize = 1024;
/// If the disk hangs and more notes wait, the oldest ones are lost. Bytes.
const UNSAVED_BYTES_MAX: usize = 512 << 20;
/// How long a snapshot waits for the notes before it.
const SAVED_WITHIN: Duration = Duration::from_secs(2);

/// The executor's end.
#[derive(Debug, Default)]
pub struct RecentDecrees {
    shared: SharedDecrees,
    /// Of the decree that is being executed.
    next: Note,
}

/// The end of the other threads.
#[derive(Clone, Debug, Default)]
pub struct SharedDecrees(Arc<Watched>);

#[derive(Debug, Default)]
struct Watched {
    recent: Mutex<Recent>,
    changed: Condvar,
    /// Of the task that saves notes.
    saver: Mutex<Option<WakeUp>>,
}

#[derive(Debug, Default)]
pub struct Recent {
    /// Without a gap.
    decrees: VecDeque<ExecutedDecree>,
    bytes: usize,
    bytes_max: usize,
    pub executed: u64,
    /// The decree of the state with which execution began.
    resumed: u64,
    /// Until it has executed this decree, the node has no state.
    pub(crate) needed: u64,
    pub clients: Arc<ClientDirectory>,
    /// None unless a thread saves notes.
    unsaved: Option<VecDeque<Note>>,
    unsaved_bytes: usize,
    /// That thread has synced, or given up, the notes up to this decree.
    saved: u64,
    /// A snapshot waits for the notes up to this decree.
    awaited: u64,
}

/// What a decree costs beside its body. Bytes.
pub fn bytes_beside_body(note: &Note) -> usize {
    note.assembled_bytes() + DECREE_BYTES
}

impl RecentDecrees {
    pub fn shared(&self) -> &SharedDecrees {
        &self.shared
    }

    /// The next decrees belong to this epoch.
    pub fn enter(&mut self, configuration: &Configuration) {
        self.next.cluster = configuration.cluster().0;
        self.next.epoch = configuration.epoch().0;
        self.next.release = configuration.release();
        self.shared.lock().needed = configuration.base().0;
    }

    /// Execution goes on after a snapshot of this decree.
    pub fn resume(&mut self, decree: Decree, clients: &Arc<ClientDirectory>) {
        let mut recent = self.shared.lock();
        recent.decrees.clear();
        (recent.bytes, recent.executed, recent.resumed) = (0, decree.0, decree.0);
        recent.clients = Arc::clone(clients);
    }

    /// The next decree does not execute this request.
    pub fn skip(&mut self, index: u32) {
        self.next.skipped.push(index);
    }

    /// This request of the next decree commits an operation that came in parts.
    pub fn assembled(&mut self, operation: Assembled) {
        self.next.assembled.push(operation);
    }

    /// `length` is that of the body, as all learners count it.
    pub fn push(
        &mut self,
        (decree, time): (Decree, Timestamp),
        (batch, length): (&Batch, usize),
        clients: &Arc<ClientDirectory>,
    ) {
        let note = Note {
            decree: decree.0,
            time: time.0,
            value: batch.value().0.0,
            length,
            skipped: std::mem::take(&mut self.next.skipped),
            assembled: std::mem::take(&mut self.next.assembled),
            ..self.next
        };
        let mut recent = self.shared.lock();
        recent.executed = decree.0;
        if !Arc::ptr_eq(&recent.clients, clients) {
            recent.clients = Arc::clone(clients);
        }
        recent.queue(&note);
        if recent.bytes_max > 0 {
            let batch = batch.clone();
            recent.keep(ExecutedDecree { note, batch });
        }
    }

    /// Lets the reader of a state wait for the notes up to its decree. A start from that state could
    /// not make them again.
    pub fn after_notes(&self, state: Box<dyn SnapshotReader>) -> Box<dyn SnapshotReader> {
        let recent = self.shared.lock();
        if recent.unsaved.is_none() {
            return state;
        }
        let awaited = Some((self.shared.clone(), recent.executed));
        Box::new(AfterNotes { awaited, state })
    }
}

impl Recent {
    pub(crate) fn has_state(&self) -> bool {
        self.executed >= self.needed
    }

    pub fn keep_bytes(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    pub fn oldest(&self) -> Option<u64> {
        Some(self.decrees.front()?.note.decree)
    }

    /// The decrees from this one on. None if the memory begins after it.
    pub fn since(&self, decree: u64) -> Option<impl Iterator<Item = &ExecutedDecree>> {
        let first = usize::try_from(decree.checked_sub(self.oldest()?)?).ok()?;
        Some(self.decrees.range(first.min(self.decrees.len())..))
    }

    fn keep(&mut self, new: ExecutedDecree) {
        let bytes = |one: &ExecutedDecree| one.batch.body().len() + bytes_beside_body(&one.note);
        self.bytes += bytes(&new);
        self.decrees.push_back(new);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.decrees.pop_front()
        {
            self.bytes -= bytes(&oldest);
        }
    }

    fn queue(&mut self, note: &Note) {
        let Some(unsaved) = &mut self.unsaved else {
            return;
        };
        self.unsaved_bytes += bytes_beside_body(note);
        unsaved.push_back(note.clone());
        while self.unsaved_bytes > UNSAVED_BYTES_MAX
            && let Some(oldest) = unsaved.pop_front()
        {
            self.unsaved_bytes -= bytes_beside_body(&oldest);
        }
    }

    /// From now on the notes wait for [`take_unsaved`](Self::take_unsaved).
    pub fn begin_saving(&mut self) {
        self.unsaved.get_or_insert_default();
    }

    /// The oldest note that waits, if it `is_due`.
    pub fn take_unsaved(&mut self, is_due: impl FnOnce(&Note) -> bool) -> Option<Note> {
        let note = self.unsaved.as_mut()?.pop_front_if(|note| is_due(note))?;
        self.unsaved_bytes -= bytes_beside_body(&note);
        Some(note)
    }

    /// Whether the note of this decree is, or will be, queued for the disk.
    pub fn will_save(&self, decree: u64) -> bool {
        self.unsaved.is_some() && decree > self.resumed
    }

    /// Whether a snapshot waits for notes.
    pub fn is_awaited(&self) -> bool {
        self.awaited > self.saved
    }
}

impl SharedDecrees {
    pub fn lock(&self) -> MutexGuard<'_, Recent> {
        lock(&self.0.recent)
    }

    /// From now on the notes wait for the task that `saver` wakes.
    pub(crate) fn begin_saving_in(&self, saver: WakeUp) {
        *lock(&self.0.saver) = Some(saver);
        self.lock().begin_saving();
    }

    /// Waits for a snapshot that needs notes, at most this long.
    pub fn rest(&self, time: Duration) {
        drop(self.0.changed.wait_timeout(self.lock(), time));
    }

    pub fn wake(&self) {
        self.0.changed.notify_all();
        lock(&self.0.saver).iter().for_each(WakeUp::wake);
    }

    /// The notes up to this decree are synced, or given up.
    pub fn on_saved(&self, decree: u64) {
        self.lock().saved = decree;
        self.0.changed.notify_all();
    }
}

struct AfterNotes {
    awaited: Option<(SharedDecrees, u64)>,
    state: Box<dyn SnapshotReader>,
}

impl SnapshotReader for AfterNotes {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        if let Some((shared, decree)) = self.awaited.take() {
            shared.lock().awaited = decree;
            shared.wake();
            let waits = |recent: &mut Recent| recent.saved < decree;
            let changed = &shared.0.changed;
            let block = || drop(changed.wait_timeout_while(shared.lock(), SAVED_WITHIN, waits));
            wait_until(|| !waits(&mut shared.lock()), block);
            shared.lock().awaited = 0;
        }
        self.state.next(chunk)
    }
}
