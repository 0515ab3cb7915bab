//! The newest decrees of a learner. The executor adds them, and other threads serve and save them.
//!
//! *Cost.* One reference to each recent batch. The learner's log holds the same bodies.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use twostep_net::WakeUp;

use super::changes::{ChangedKeys, Ranges};
use super::history::History;
use super::link::{Link, Summary};
use super::members::Members;
use super::notes::{Assembled, ExecutedDecree, Note};
use super::offsets::Offsets;
use super::retention::RetentionTable;
use super::retention::weight::{Tally, Weight};
use super::settings::AgreedSettings;
use super::state_machine::SnapshotReader;
use super::tentative_notes::TentativeNotes;
use super::usage::UsageTable;
use crate::clients::ClientDirectory;
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::message::batch::Batch;
use crate::platform::wait_until;
use crate::protocol::vote::Vote;
use crate::types::{Decree, Digest, Timestamp};

/// What a decree costs beside its body, with the unused part of a small buffer. Bytes.
const DECREE_BYTES: usize = 1024;
/// If the disk hangs and more notes wait, the oldest ones are lost. Bytes.
const UNSAVED_BYTES_MAX: usize = 512 << 20;
/// How long a thread blocks for the notes before a state.
const SAVED_WITHIN: Duration = Duration::from_secs(2);

/// The executor's end.
#[derive(Debug, Default)]
pub struct RecentDecrees {
    shared: SharedDecrees,
    /// Of the decree that is being executed.
    next: Note,
    /// The bytes of one note.
    scratch: Vec<u8>,
    /// What that decree has changed.
    pub(crate) changed: ChangedKeys,
    pub(crate) tally: Tally,
    /// The count after that decree. None before protocol version 5.
    pub(crate) offsets: Option<Offsets>,
}

/// The end of the other threads.
#[derive(Clone, Debug, Default)]
pub struct SharedDecrees(Arc<Watched>);

#[derive(Debug, Default)]
struct Watched {
    recent: Mutex<Recent>,
    changed: Condvar,
    /// [`Recent::saved`], for a loop that takes no lock.
    saved: AtomicU64,
    /// It rises with each decree, each tentative one, and each snapshot that takes their place.
    steps: AtomicU64,
    /// Of the task that saves notes.
    saver: Mutex<Option<WakeUp>>,
    retention: Mutex<RetentionTable>,
    usage: Mutex<UsageTable>,
    settings: Mutex<AgreedSettings>,
    members: Mutex<Arc<Members>>,
    history: Mutex<History>,
}

#[derive(Debug, Default)]
pub struct Recent {
    /// Without a gap.
    decrees: VecDeque<(ExecutedDecree, Option<Link>)>,
    bytes: usize,
    bytes_max: usize,
    pub executed: u64,
    /// The decrees after that one.
    pub(crate) tentative: TentativeNotes,
    /// Those of that decree.
    pub(crate) results: Option<Digest>,
    /// The count after that decree.
    pub(crate) offsets: Offsets,
    /// The decree of the state with which execution began.
    pub(crate) resumed: u64,
    /// The newest decree of the states that snapshots have replaced.
    pub(crate) replaced: u64,
    /// Until it has executed this decree, the node has no state.
    pub(crate) needed: u64,
    /// Followers get no operation up to this decree, although the memory may still hold it.
    pub(crate) expired: u64,
    pub clients: Arc<ClientDirectory>,
    /// None unless a thread saves notes.
    unsaved: Option<VecDeque<(Note, Option<Link>)>>,
    pub(crate) unsaved_bytes: usize,
    /// That thread needs nothing more of the decrees up to this one.
    saved: u64,
    /// A snapshot waits for the notes up to this decree.
    awaited: u64,
    waiting: Option<WakeUp>,
    pub(crate) ranges: Ranges,
    /// The loops that hold questions. The next step wakes them once.
    pub(crate) holding: Vec<WakeUp>,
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
        let mut recent = self.shared.lock();
        recent.needed = configuration.base().0;
        recent.tentative.clear();
    }

    /// Execution goes on after a snapshot of this decree.
    pub fn resume(&mut self, decree: Decree, clients: &Arc<ClientDirectory>) {
        let mut recent = self.shared.lock();
        recent.decrees.clear();
        recent.tentative.clear();
        recent.results = None;
        recent.offsets = self.offsets.take().unwrap_or_default();
        recent.replaced = recent.replaced.max(recent.executed);
        (recent.bytes, recent.executed, recent.resumed) = (0, decree.0, decree.0);
        recent.clients = Arc::clone(clients);
        recent.ranges.on_decree(decree.0, &ChangedKeys::default());
        self.shared.on_step(&mut recent);
    }

    /// The next decree does not execute this request.
    pub fn skip(&mut self, index: u32) {
        self.next.skipped.push(index);
    }

    /// This request of the next decree commits an operation that came in parts.
    pub fn assembled(&mut self, operation: Assembled) {
        self.next.assembled.push(operation);
    }

    /// Followers get other bytes in place of these requests of the next decree, or nothing.
    pub(crate) fn substitute(&mut self, all: std::collections::BTreeMap<u32, Option<Vec<u8>>>) {
        let Note {
            skipped, assembled, ..
        } = &mut self.next;
        assembled.retain(|(index, _)| !all.contains_key(index));
        for (index, bytes) in all {
            match bytes {
                Some(bytes) => assembled.push((index, Arc::new(bytes))),
                None => skipped.push(index),
            }
        }
        skipped.sort_unstable();
        assembled.sort_unstable_by_key(|(index, _)| *index);
    }

    /// Whether followers get each operation of the next decree as its body has it.
    pub(crate) fn is_note_plain(&self) -> bool {
        self.next.skipped.is_empty() && self.next.assembled.is_empty()
    }

    /// The state machine has executed this decree before its decision. Its note will be plain.
    pub(crate) fn add_tentative(
        &mut self,
        when: (Decree, Timestamp),
        (batch, length): (&Batch, usize),
    ) {
        let note = self.plain_note(when, (batch, length));
        let batch = batch.clone();
        self.shared
            .lock()
            .tentative
            .add(ExecutedDecree { note, batch });
    }

    fn plain_note(
        &self,
        (decree, time): (Decree, Timestamp),
        (batch, length): (&Batch, usize),
    ) -> Note {
        Note {
            decree: decree.0,
            time: time.0,
            value: batch.value().0.0,
            length,
            skipped: Vec::new(),
            assembled: Vec::new(),
            ..self.next
        }
    }

    /// What the next decree counts, once all its requests are executed.
    pub(crate) fn weight(&self, batch: &Batch, length: usize) -> Weight {
        Weight::of(&self.next, batch, length, self.tally)
    }

    /// `length` is that of the body, as all learners count it.
    pub fn push(
        &mut self,
        (decree, time): (Decree, Timestamp),
        (batch, length): (&Batch, usize),
        clients: &Arc<ClientDirectory>,
    ) {
        let outcome = Digest::ZERO;
        self.finish((decree, time), (batch, length), clients, (None, outcome));
    }

    /// The same with the digest of the replies. Returns the results of the decree, which cover its note
    /// if the results `before` it are given.
    pub(crate) fn finish(
        &mut self,
        (decree, time): (Decree, Timestamp),
        (batch, length): (&Batch, usize),
        clients: &Arc<ClientDirectory>,
        (before, outcome): (Option<Digest>, Digest),
    ) -> Digest {
        let note = Note {
            skipped: std::mem::take(&mut self.next.skipped),
            assembled: std::mem::take(&mut self.next.assembled),
            ..self.plain_note((decree, time), (batch, length))
        };
        let link = before.map(|before| Link { before, outcome });
        let linked = link.and_then(|link| {
            self.scratch.clear();
            self.scratch.shrink_to(DECREE_BYTES);
            note.write(&mut self.scratch);
            Summary::of(&note, &self.scratch, Some(link)).results()
        });
        let (results, mut recent) = (linked.unwrap_or(outcome), self.shared.lock());
        (recent.executed, recent.results) = (decree.0, Some(results));
        if let Some(offsets) = self.offsets.take() {
            recent.offsets = offsets;
        }
        if !Arc::ptr_eq(&recent.clients, clients) {
            recent.clients = Arc::clone(clients);
        }
        recent.tentative.on_executed(&note);
        recent.queue(&note, link);
        if recent.bytes_max > 0 {
            let batch = batch.clone();
            recent.keep(ExecutedDecree { note, batch }, link);
        }
        recent.ranges.on_decree(decree.0, &self.changed);
        self.shared.on_step(&mut recent);
        results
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
        Some(self.decrees.front()?.0.note.decree)
    }

    /// The decrees from this one on. None if the memory begins after it.
    pub fn since(&self, decree: u64) -> Option<impl Iterator<Item = &ExecutedDecree>> {
        let first = usize::try_from(decree.checked_sub(self.oldest()?)?).ok()?;
        let later = self.decrees.range(first.min(self.decrees.len())..);
        Some(later.map(|(one, _)| one))
    }

    pub(crate) fn get(&self, decree: u64) -> Option<&(ExecutedDecree, Option<Link>)> {
        self.decrees
            .get(usize::try_from(decree.checked_sub(self.oldest()?)?).ok()?)
    }

    fn keep(&mut self, new: ExecutedDecree, link: Option<Link>) {
        let bytes = |one: &ExecutedDecree| one.batch.body().len() + bytes_beside_body(&one.note);
        self.bytes += bytes(&new);
        self.decrees.push_back((new, link));
        while self.bytes > self.bytes_max
            && let Some((oldest, _)) = self.decrees.pop_front()
        {
            self.bytes -= bytes(&oldest);
        }
    }

    fn queue(&mut self, note: &Note, link: Option<Link>) {
        let Some(unsaved) = &mut self.unsaved else {
            return;
        };
        self.unsaved_bytes += bytes_beside_body(note);
        unsaved.push_back((note.clone(), link));
        while self.unsaved_bytes > UNSAVED_BYTES_MAX
            && let Some((oldest, _)) = unsaved.pop_front()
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
        self.take_linked(is_due).map(|(note, _)| note)
    }

    pub(crate) fn take_linked(
        &mut self,
        is_due: impl FnOnce(&Note) -> bool,
    ) -> Option<(Note, Option<Link>)> {
        let (note, link) = self.unsaved.as_mut()?.pop_front_if(|one| is_due(&one.0))?;
        self.unsaved_bytes -= bytes_beside_body(&note);
        Some((note, link))
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.unsaved_bytes > UNSAVED_BYTES_MAX / 2
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        self.unsaved.as_ref().is_some_and(|notes| !notes.is_empty())
    }

    /// Whether the notes up to this decree are durable, or nobody saves any.
    fn has_saved(&self, decree: u64) -> bool {
        self.unsaved.is_none() || self.saved >= decree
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

    /// Only the executor changes it. It waits for this lock after each decree, so hold it briefly.
    pub(crate) fn retention(&self) -> MutexGuard<'_, RetentionTable> {
        lock(&self.0.retention)
    }

    /// Only the executor changes it. It waits for this lock for each bundle, so hold it briefly.
    pub(crate) fn usage(&self) -> MutexGuard<'_, UsageTable> {
        lock(&self.0.usage)
    }

    /// Only the executor changes them.
    pub(crate) fn settings(&self) -> MutexGuard<'_, AgreedSettings> {
        lock(&self.0.settings)
    }

    /// The executor's table, after its last change.
    pub(crate) fn members(&self) -> MutexGuard<'_, Arc<Members>> {
        lock(&self.0.members)
    }

    /// Only the executor changes it.
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.0.history)
    }

    /// The node has answered tentatively with this vote, whose value names the chain. Followers get the note.
    pub(crate) fn on_tentative_answer(&self, vote: Vote) {
        let mut recent = self.lock();
        if recent.tentative.on_answered(vote) {
            self.on_step(&mut recent);
        }
    }

    /// The same for an acceptor that is no learner.
    pub(crate) fn on_bare_vote(&self, epoch: u32, vote: Vote) {
        let mut recent = self.lock();
        if recent.tentative.add_bare_vote(epoch, vote) {
            self.on_step(&mut recent);
        }
    }

    fn on_step(&self, recent: &mut Recent) {
        self.0.steps.fetch_add(1, Ordering::Release);
        recent.holding.drain(..).for_each(|waker| waker.wake());
    }

    pub(crate) fn steps(&self) -> u64 {
        self.0.steps.load(Ordering::Acquire)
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

    /// Whether the notes up to this decree are durable. If not, it hurries them, and wakes `waker` afterwards.
    pub(crate) fn hurry(&self, decree: u64, waker: Option<&WakeUp>) -> bool {
        let mut recent = self.lock();
        if recent.has_saved(decree) {
            return true;
        }
        if decree < recent.awaited {
            // The thread of an ended epoch must not displace that of the next one.
            return false;
        }
        recent.waiting = waker.cloned();
        let is_new = std::mem::replace(&mut recent.awaited, decree) != decree;
        drop(recent);
        if is_new {
            self.wake();
        }
        false
    }

    /// The notes up to this decree are synced.
    pub fn on_saved(&self, decree: u64) {
        let mut recent = self.lock();
        recent.saved = decree;
        let is_due = !recent.is_awaited();
        let waiting = recent.waiting.take_if(|_| is_due);
        drop(recent);
        waiting.iter().for_each(WakeUp::wake);
        self.0.saved.store(decree, Ordering::Release);
        self.0.changed.notify_all();
    }

    pub(crate) fn saved(&self) -> u64 {
        self.0.saved.load(Ordering::Acquire)
    }
}

struct AfterNotes {
    awaited: Option<(SharedDecrees, u64)>,
    state: Box<dyn SnapshotReader>,
}

impl SnapshotReader for AfterNotes {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        if let Some((shared, decree)) = self.awaited.take()
            && !shared.hurry(decree, None)
        {
            let (waits, changed) = (
                |recent: &mut Recent| !recent.has_saved(decree),
                &shared.0.changed,
            );
            let block = || drop(changed.wait_timeout_while(shared.lock(), SAVED_WITHIN, waits));
            wait_until(|| !waits(&mut shared.lock()), block);
        }
        self.state.next(chunk)
    }
}
