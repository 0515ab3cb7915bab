//! Saves executed decrees, once their records are durable in the journal.
//!
//! Startup may still reject the state machine, and saved links would preserve its wrong results. So
//! new notes wait until startup has succeeded. They do not wait if their queue is half full, or if
//! the state is kept on disk and must not get ahead of them.
//!
//! The keeper holds each note until the note is synced. After an error, it retries in a new part,
//! from the first unsynced note on. Meanwhile the journal keeps the bodies, and no snapshot covers
//! these decrees. If too many notes wait, the journal counts as full.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rangemap::RangeSet;
use tracing::{info, warn};

use super::part::{Place, Stored};
use super::part_writer::{Flush, PartWriter, SegmentFile, paths};
use super::retention::{OwnLimits, PartLimits};
use super::shared::{EpochFiles, KeptOrder, SegmentId};
use super::shelf::Shelf;
use crate::disk::aside::is_rot;
use crate::disk::file_system::{self, Access};
use crate::disk::folder::File;
use crate::disk::lock;
use crate::execution::link::Link;
use crate::execution::notes::Note;
use crate::journal::archive::body_in;
use crate::journal::segment::file_name;
use crate::platform::{self, Next, Task};
use crate::types::Decree;

const SAVE_EVERY: Duration = Duration::from_millis(200);
/// The first pause while a snapshot waits for notes. It grows, because the journal may hang.
const URGENT_PAUSE_MIN: Duration = Duration::from_millis(2);
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// The keeper syncs early once it holds this many notes, to bound its memory.
const UNSYNCED_MAX: usize = 8192;
/// The keeper hard-links a segment with a body of at least this size. Smaller bodies are cheaper to
/// copy.
const LINKED_BYTES_MIN: usize = 4 << 10;
/// How many decrees ahead the keeper looks for a body in an earlier segment.
const REORDERED_MAX: usize = 256;

pub(super) struct Keeper {
    order: Arc<KeptOrder>,
    shelf: Arc<Shelf>,
    own_limits: OwnLimits,
    limits: PartLimits,
    /// Whether the state outlives the process.
    is_state_kept: bool,
    /// How far the keeper has written, and how far it has synced.
    written: Position,
    synced: Position,
    /// The notes after `synced`. The first `added` of them are written.
    unsynced: VecDeque<(Note, Option<Link>)>,
    added: usize,
    /// The decrees missing from the last part of an earlier run. Startup may execute them again.
    holes: Option<RangeSet<u64>>,
    part: Option<ActivePart>,
    /// The newest segment that may already have a hard link.
    linked: SegmentId,
    /// The newest segment with a large body, and the offset of the first one. Its link may have to wait.
    delayed_link: Option<(SegmentId, u64)>,
    /// The segment of the last decree, if the keeper has copied a body from it.
    source: Option<OpenSegment>,
    synced_at: Instant,
    urgent_pause: Duration,
    /// These two buffers are reused, to avoid allocations for each decree.
    note_buffer: Vec<u8>,
    entry_buffer: Vec<u8>,
}

struct ActivePart {
    writer: PartWriter,
    begun_at: Instant,
}

struct OpenSegment {
    id: SegmentId,
    file: Box<dyn File>,
}

/// The newest decree that is in a part or in a gap, and the newest certificate.
#[derive(Clone, Copy, Default)]
struct Position {
    decree: u64,
    certified: u64,
}

impl Task for Keeper {
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Next {
        let is_awaited = self.order.recent.lock().is_awaited();
        let flush = if is_stopping || is_awaited || now >= self.synced_at + SYNC_EVERY {
            Flush::Sync
        } else {
            Flush::NoSync
        };
        self.limits = self
            .own_limits
            .of_parts(self.order.recent.retention().setting());
        let saved = self.save(now, flush);
        let is_urgent = saved.is_ok() && self.order.recent.lock().is_awaited();
        let is_overflowing = saved.is_err() && self.order.recent.lock().is_half_full();
        if self
            .order
            .is_overflowing
            .swap(is_overflowing, Ordering::AcqRel)
            != is_overflowing
        {
            self.order.peers.wake_loop();
        }
        self.on_save_result(saved);
        let pause = if is_urgent {
            self.urgent_pause
        } else {
            SAVE_EVERY
        };
        self.urgent_pause = if is_urgent {
            SAVE_EVERY.min(pause + pause / 4)
        } else {
            URGENT_PAUSE_MIN
        };
        if is_stopping {
            Next::Never
        } else {
            Next::At(platform::now() + pause)
        }
    }
}

impl Keeper {
    /// Continues at the end of the shelf.
    pub fn new(
        order: Arc<KeptOrder>,
        shelf: Arc<Shelf>,
        holes: RangeSet<u64>,
        own_limits: OwnLimits,
        is_state_kept: bool,
    ) -> Keeper {
        let mut contents = shelf.lock();
        let start = Position {
            decree: contents.end() - 1,
            certified: 0,
        };
        // The part counts as open, so the scrub does not split it until the holes are settled.
        if let Some(last) = contents.reopen_last_part().filter(|_| !holes.is_empty()) {
            contents.suspect(last);
        }
        drop(contents);
        let first_hole = holes.first().map_or(u64::MAX, |hole| hole.start);
        order.recent.on_saved(start.decree.min(first_hole - 1));
        Keeper {
            order,
            shelf,
            own_limits,
            is_state_kept,
            limits: own_limits.of_parts(None),
            written: start,
            synced: start,
            unsynced: VecDeque::new(),
            added: 0,
            holes: Some(holes),
            part: None,
            linked: SegmentId::default(),
            delayed_link: None,
            source: None,
            synced_at: platform::now(),
            urgent_pause: URGENT_PAUSE_MIN,
            note_buffer: Vec::new(),
            entry_buffer: Vec::new(),
        }
    }

    fn on_save_result(&mut self, saved: io::Result<()>) {
        let folder = self.shelf.folder.display();
        let Err(error) = saved else {
            if self.unsynced.is_empty() && self.order.is_failing.swap(false, Ordering::AcqRel) {
                info!("{folder}: the order is saved again");
            }
            return;
        };
        if !self.order.is_failing.swap(true, Ordering::AcqRel) {
            warn!(
                "{folder}: cannot save the order: {error}; the node retries until it works, and the journal grows meanwhile"
            );
        }
        let part = self.part.take().map(|part| part.writer);
        let emptied = part.and_then(|part| {
            let start = part.decrees.start;
            (!part.abandon()).then_some(start)
        });
        self.written = self.synced;
        self.added = 0;
        let mut contents = self.shelf.lock();
        contents.close_part();
        emptied.map(|first| contents.remove_part(first));
        contents.rewind(self.synced.decree + 1);
    }

    fn save(&mut self, now: Instant, flush: Flush) -> io::Result<()> {
        let has_started = self.order.has_started.load(Ordering::Acquire);
        while self.added < self.unsynced.len() || self.take() {
            self.add_next(now)?;
            self.added += 1;
            if self.added >= UNSYNCED_MAX {
                self.sync()?;
            }
        }
        let recent = self.order.recent.lock();
        let has_unsaved = recent.has_unsaved();
        let executed = recent.executed;
        drop(recent);
        if !has_unsaved && has_started {
            if self.holes.take().is_some() && self.part.is_none() {
                self.shelf.lock().close_part();
            }
            // The node has installed a snapshot instead of executing these decrees.
            self.leave_gap(executed)?;
        }
        let is_old = |part: &ActivePart| now.duration_since(part.begun_at) >= self.limits.age;
        let is_wanted = self.shelf.lock().is_close_requested();
        if self.part.as_ref().is_some_and(|it| is_wanted || is_old(it)) {
            self.close_part()?;
        }
        if flush == Flush::Sync || self.order.is_failing.load(Ordering::Acquire) {
            self.sync()
        } else {
            self.write(Flush::NoSync)
        }
    }

    /// Takes the next note that is due and new. Returns false if there is none.
    fn take(&mut self) -> bool {
        let durable = self.order.durable();
        let has_started = self.order.has_started.load(Ordering::Acquire);
        let is_hole = |note: &Note| {
            self.holes
                .as_ref()
                .is_some_and(|it| it.contains(&note.decree))
        };
        loop {
            let last = self.written.decree;
            let mut recent = self.order.recent.lock();
            let may_save = has_started || self.is_state_kept || recent.is_half_full();
            let is_due = |note: &Note| match note.decree <= last {
                true => may_save || !is_hole(note),
                false => may_save && (note.epoch, note.decree) <= durable,
            };
            let Some((note, link)) = recent.take_linked(is_due) else {
                return false;
            };
            drop(recent);
            if is_hole(&note) {
                // Rewind, so that a new part replaces the old one from this hole on.
                self.synced.decree = note.decree - 1;
                self.written = self.synced;
            }
            // After a restart the executor repeats notes.
            if note.decree > self.written.decree {
                self.holes = None;
                self.unsynced.push_back((note, link));
                return true;
            }
        }
    }

    fn add_next(&mut self, now: Instant) -> io::Result<()> {
        let (note, link) = self.unsynced[self.added].clone();
        self.leave_gap(note.decree - 1)?;
        let epochs = Arc::clone(&lock(&self.order.epochs));
        let files = epochs.get(&note.epoch);
        let place = files.and_then(|it| it.index.find(Decree(note.decree), note.value()));
        let segment = || Some(files?.journal.join(file_name(place?.segment)));
        let id = SegmentId {
            epoch: note.epoch,
            number: place.map_or(0, |place| place.segment),
        };
        self.source.take_if(|open| open.id != id);
        let mut to_link = None;
        if note.length >= LINKED_BYTES_MIN && id > self.linked {
            // A hard link also keeps the bytes before the first large body on disk, so they must be few.
            self.delayed_link.take_if(|(of, _)| *of != id);
            let offset = place.map_or(0, |place| place.offset as u64);
            let (_, unused) = *self.delayed_link.get_or_insert((id, offset));
            // Lanes and lost messages make a node vote out of order. A body in the segment before would
            // end the linked part, and the rest of this segment would have to be copied.
            let returns = |it: &EpochFiles| {
                it.index
                    .returns_below(id.number, Decree(note.decree), REORDERED_MAX)
            };
            if !files.is_some_and(returns) {
                self.linked = id;
                to_link = segment().filter(|path| {
                    file_system::metadata(path)
                        .is_ok_and(|it| it.links == 1 && unused <= it.bytes / 8)
                });
            }
        }
        let salt = place.map(|place| place.salt);
        let bytes_max = self.limits.bytes.min(self.order.file_bytes_max());
        let fits = |part: &ActivePart| {
            !part.writer.is_full(bytes_max)
                && part.writer.segment().is_none_or(|own| Some(own) == salt)
        };
        if to_link.is_some() || !self.part.as_ref().is_some_and(fits) {
            self.close_part()?;
            let file = to_link.as_deref().zip(salt);
            self.begin_part(file.map(|(path, salt)| SegmentFile { path, salt }), now)?;
        }
        let part = &mut self.part.as_mut().expect("it was just begun").writer;
        let encoded = &mut self.note_buffer;
        let entry = &mut self.entry_buffer;
        let recent = part.segment().is_none().then(|| self.order.batch(&note));
        let body = match (&recent, place) {
            (None, Some(place)) => Some(Place::Entry {
                salt: place.salt,
                offset: place.offset,
                bytes: place.bytes,
            }),
            (Some(Some(batch)), _) => Some(Place::Here(batch.body())),
            (_, None) => None,
            (_, Some(place)) => {
                if self.source.is_none() {
                    let path = segment().expect("the index of its epoch has the place");
                    let file = unless_corrupt(file_system::open(&path, Access::Read))?;
                    self.source = file.map(|file| OpenSegment { id, file });
                }
                entry.resize(place.bytes, 0);
                let read = |source: &OpenSegment| source.file.read_at(entry, place.offset as u64);
                let read = unless_corrupt(self.source.as_ref().map(read).transpose())?;
                read.flatten()
                    .and_then(|()| body_in(entry, place))
                    .map(|(_, body)| Place::Here(body))
            }
        };
        let Some(body) = body else {
            return self.leave_gap(note.decree);
        };
        encoded.clear();
        note.write(encoded);
        part.add(Stored {
            note: encoded,
            length: note.length,
            body,
            link,
        })?;
        self.written.decree = note.decree;
        Ok(())
    }

    /// Turns the unwritten decrees through `up_to` into a gap, which the repair fills.
    fn leave_gap(&mut self, up_to: u64) -> io::Result<()> {
        if up_to > self.written.decree {
            self.close_part()?;
            self.shelf.lock().skip(self.written.decree + 1..up_to + 1);
            self.written.decree = up_to;
        }
        Ok(())
    }

    fn begin_part(&mut self, segment: Option<SegmentFile<'_>>, now: Instant) -> io::Result<()> {
        self.shelf.save()?;
        let folder = &self.shelf.folder;
        let first = self.written.decree + 1;
        let writer = PartWriter::create(paths(folder, first), first, segment)?;
        self.part = Some(ActivePart {
            writer,
            begun_at: now,
        });
        self.shelf.lock().begin_part(first);
        file_system::sync_folder(folder)
    }

    fn close_part(&mut self) -> io::Result<()> {
        if self.part.is_some() {
            self.sync()?;
        }
        if let Some(part) = self.part.take().map(|part| part.writer) {
            let first = part.decrees.start;
            let is_empty = part.decrees.is_empty() && !part.abandon();
            let mut contents = self.shelf.lock();
            contents.close_part();
            if is_empty {
                contents.remove_part(first);
            }
        }
        Ok(())
    }

    fn write(&mut self, flush: Flush) -> io::Result<()> {
        let writer = self.part.as_mut().map(|part| &mut part.writer);
        if let Some(part) = writer.filter(|it| !it.decrees.is_empty()) {
            for (decree, bytes) in lock(&self.order.certificates).iter() {
                if (self.written.certified + 1..=self.written.decree).contains(decree) {
                    part.add_certificate(*decree, bytes);
                    self.written.certified = *decree;
                }
            }
            part.write(flush)?;
            let mut contents = self.shelf.lock();
            contents.on_written(part.decrees.clone());
            contents.set_bytes(part.decrees.start, Some(part.bytes));
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.write(Flush::Sync)?;
        if self.part.is_none() && self.written.decree > self.synced.decree {
            self.shelf.save()?;
        }
        self.synced = self.written;
        self.synced_at = platform::now();
        let last = self
            .unsynced
            .drain(..std::mem::take(&mut self.added))
            .next_back();
        if let Some((note, _)) = last {
            self.order.forget_epochs_before(note.epoch);
        }
        if self.holes.as_ref().is_none_or(RangeSet::is_empty) {
            assert!(
                self.part
                    .as_ref()
                    .is_none_or(|part| part.writer.is_synced())
                    && self
                        .unsynced
                        .front()
                        .is_none_or(|(note, _)| note.decree > self.synced.decree),
                "a decree counts as saved only after its sync"
            );
            self.order.recent.on_saved(self.synced.decree);
        }
        Ok(())
    }
}

fn unless_corrupt<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_rot(&error) => Ok(None),
        result => result.map(Some),
    }
}
