//! Saves the notes of executed decrees, once their records are durable in the journal.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tracing::{info, warn};

use super::opening::Found;
use super::retention::Retention;
use super::shared::{EpochFiles, KeptOrder};
use super::shelf::{self, Place, Record};
use crate::disk::file_system::{self, Access};
use crate::disk::folder::{DiskFolder, File};
use crate::disk::lock;
use crate::execution::notes::Note;
use crate::journal::archive::EntryLocation;
use crate::journal::segment::file_name;
use crate::platform::{self, Next, Task};
use crate::types::Decree;

const SAVE_EVERY: Duration = Duration::from_millis(200);
/// While a snapshot waits for notes.
const HURRIED_EVERY: Duration = Duration::from_millis(2);
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// A longer part ends. The server reads all notes of a part at once. Bytes.
const NOTES_BYTES_MAX: usize = 1 << 20;
/// Room for the notes between two writes, at 3,000 decrees a second. Bytes.
const UNWRITTEN_BYTES: usize = 128 << 10;

pub(super) struct Keeper {
    folder: PathBuf,
    order: Arc<KeptOrder>,
    retention: Retention,
    /// The newest decree that it has saved or given up, and the newest certificate.
    last: u64,
    certified: u64,
    /// The newest note that it has taken. After a restart the executor repeats notes.
    taken: u64,
    part: Option<OpenPart>,
    synced_at: Instant,
    is_failing: bool,
    /// The bytes of one note.
    scratch: Vec<u8>,
}

struct OpenPart {
    file: Box<dyn File>,
    /// The salt of its segment. None if it has no second name of one.
    salt: Option<u64>,
    next: u64,
    bytes: usize,
    unwritten: Vec<u8>,
    is_synced: bool,
}

impl OpenPart {
    fn add(&mut self, record: &Record<'_>) {
        let before = self.unwritten.len();
        record.write(&mut self.unwritten);
        self.bytes += self.unwritten.len() - before;
    }

    fn write(&mut self, syncs: bool) -> io::Result<()> {
        if !self.unwritten.is_empty() {
            self.is_synced = false;
            let offset = self.bytes - self.unwritten.len();
            self.file.write_at(&self.unwritten, offset as u64)?;
            self.unwritten.clear();
        }
        if syncs && !std::mem::replace(&mut self.is_synced, true) {
            self.file.sync()?;
        }
        Ok(())
    }
}

impl Task for Keeper {
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Next {
        let is_due = now >= self.synced_at + SYNC_EVERY;
        let syncs = is_stopping || is_due || self.order.recent.lock().is_awaited();
        let saved = self.save(syncs);
        self.note_outcome(saved);
        self.order.written.store(self.last, Ordering::Release);
        if syncs {
            self.order.recent.on_saved(self.taken);
        }
        if is_stopping {
            return Next::Never;
        }
        if is_due {
            self.synced_at = platform::now();
            if self.order.expires.load(Ordering::Acquire) {
                self.retention.apply(&self.folder, &self.order);
            }
        }
        let is_awaited = self.order.recent.lock().is_awaited();
        let pause = if is_awaited {
            HURRIED_EVERY
        } else {
            SAVE_EVERY
        };
        Next::At(platform::now() + pause)
    }
}

impl Keeper {
    /// Goes on after the last sound note.
    pub fn open(
        folder: PathBuf,
        found: Found,
        order: Arc<KeptOrder>,
        retention: Retention,
    ) -> Keeper {
        let Found { parts, last, .. } = found;
        *lock(&order.parts) = parts;
        order.written.store(last, Ordering::Release);
        Keeper {
            folder,
            order,
            retention,
            last,
            certified: 0,
            taken: 0,
            part: None,
            synced_at: platform::now(),
            is_failing: false,
            scratch: Vec::new(),
        }
    }

    fn note_outcome(&mut self, saved: io::Result<()>) {
        let (was_failing, folder) = (self.is_failing, self.folder.display());
        match saved {
            Err(error) => {
                (self.part, self.is_failing) = (None, true);
                if !was_failing {
                    warn!(
                        "{folder}: cannot save the order: {error}; other nodes must serve these decrees to followers"
                    );
                }
            }
            Ok(()) if was_failing && self.part.is_some() => {
                self.is_failing = false;
                info!("{folder}: the order is saved again");
            }
            Ok(()) => {}
        }
    }

    fn save(&mut self, syncs: bool) -> io::Result<()> {
        let epochs = Arc::clone(&lock(&self.order.epochs));
        let newest = epochs
            .last_key_value()
            .map(|(epoch, files)| (*epoch, files.index.durable().0));
        let (last, mut outcome) = (self.last, Ok(()));
        let is_due = |note: &Note| {
            note.decree <= last || newest.is_some_and(|newest| (note.epoch, note.decree) <= newest)
        };
        loop {
            let Some(note) = self.order.recent.lock().take_unsaved(is_due) else {
                break;
            };
            self.order.forget_epochs_before(note.epoch);
            self.taken = note.decree;
            if note.decree <= self.last {
                continue;
            }
            self.last = note.decree;
            if let Some(files) = epochs.get(&note.epoch).filter(|_| outcome.is_ok())
                && let Some(place) = files.index.find(Decree(note.decree), note.value())
            {
                outcome = self.add(&note, files, place);
            }
        }
        outcome?;
        self.add_certificates(self.last);
        self.part.as_mut().map_or(Ok(()), |part| part.write(syncs))
    }

    fn add_certificates(&mut self, up_to: u64) {
        let Some(part) = &mut self.part else { return };
        for (decree, bytes) in lock(&self.order.certificates).iter() {
            if (self.certified + 1..=up_to).contains(decree) {
                part.add(&Record::Certificate {
                    decree: *decree,
                    bytes,
                });
                self.certified = *decree;
            }
        }
    }

    fn add(&mut self, note: &Note, files: &EpochFiles, place: EntryLocation) -> io::Result<()> {
        let decree = note.decree;
        let segment = || files.journal.join(file_name(place.segment));
        let fits = |part: &OpenPart| {
            let has_segment = part.salt.is_none_or(|salt| salt == place.salt);
            part.next == decree && has_segment && part.bytes < NOTES_BYTES_MAX
        };
        if !self.part.as_ref().is_some_and(fits) {
            self.add_certificates(decree - 1);
            self.part
                .take()
                .map_or(Ok(()), |mut full| full.write(true))?;
            let folder = DiskFolder::create(&self.folder)?;
            let notes = shelf::notes_path(&self.folder, decree);
            let file = file_system::open(&notes, Access::CreateNew)?;
            lock(&self.order.parts).insert(decree);
            let linked = file_system::link(&segment(), &shelf::bodies_path(&self.folder, decree));
            folder.sync()?;
            let salt = linked.ok().map(|()| place.salt);
            self.part = Some(OpenPart {
                file,
                salt,
                next: decree,
                bytes: 0,
                unwritten: Vec::with_capacity(UNWRITTEN_BYTES),
                is_synced: true,
            });
        }
        let part = self.part.as_mut().expect("it was just opened");
        let mut copy = Vec::new();
        let body = match part.salt {
            Some(_) => Place::Entry {
                salt: place.salt,
                offset: place.offset,
                bytes: place.bytes,
            },
            None if shelf::read_body(
                &*file_system::open(&segment(), Access::Read)?,
                place,
                &mut Vec::new(),
                &mut copy,
            ) =>
            {
                Place::Here(&copy)
            }
            None => return Err(io::ErrorKind::InvalidData.into()),
        };
        self.scratch.clear();
        note.write(&mut self.scratch);
        part.add(&Record::Decree {
            decree,
            length: note.length,
            note: &self.scratch,
            body,
        });
        part.next += 1;
        Ok(())
    }
}
