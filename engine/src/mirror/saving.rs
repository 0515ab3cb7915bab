//! When a mirror saves its state, the task that writes it, and how a start finds it.
//!
//! It saves the images that the learners make, too. Unless the state machine is in another process,
//! it also saves one after a minute, if the decrees since the last one are worth it, and one at its end.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{info, warn};

use super::error::MirrorError;
use crate::client::saved_state::{self, Head, SavedState, StateWriter};
use crate::client::snapshot_fetch::fetch_snapshot_after;
use crate::configuration::Configuration;
use crate::disk::aside::aside_name;
use crate::disk::file_system;
use crate::execution::notes::ExecutedDecree;
use crate::execution::snapshot::Image;
use crate::execution::state_machine::StateMachine;
use crate::order::epoch_of;
use crate::order::links::Links;
use crate::order::replay::Replay;
use crate::platform::{self, Background, Next, Worker};
use crate::types::{Decree, Digest};

const SAVE_EVERY: Duration = Duration::from_secs(60);
/// An image out of turn costs at most this many times the bytes of the decrees before it.
const WRITES_MAX: u64 = 4;

pub struct Saving {
    file: PathBuf,
    /// Dropping it waits for the image.
    writing: Option<Worker>,
    saved: (Decree, Instant),
    /// Of the bodies since then.
    bytes: u64,
}

impl Saving {
    pub fn new(file: PathBuf) -> Saving {
        Saving {
            file,
            writing: None,
            saved: (Decree::NONE, platform::now()),
            bytes: 0,
        }
    }

    /// The saved state, if there is a sound one.
    pub fn open(&self) -> Result<Option<SavedState>, MirrorError> {
        open(&self.file).map_err(MirrorError::file(&self.file))
    }

    /// Fetches a certified snapshot, if the learners have one after this decree.
    pub async fn fetch(
        &mut self,
        links: &mut impl Links,
        after: Decree,
    ) -> Result<Option<SavedState>, MirrorError> {
        self.finish();
        let file = self.fetched();
        match fetch_snapshot_after(links, after, &file).await {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                warn!("{error}");
                Ok(None)
            }
            fetched => fetched.map_err(MirrorError::file(&file)),
        }
    }

    /// Installs what [`open`](Self::open) or [`fetch`](Self::fetch) returned. `epochs` must have its epoch.
    pub fn install<S: StateMachine>(
        &mut self,
        (mut saved, is_fetched): (SavedState, bool),
        replay: &mut Replay<S>,
        epochs: &[Arc<Configuration>],
    ) -> Result<(), MirrorError> {
        let (decree, results) = (saved.decree(), Digest(saved.head.results));
        let path = if is_fetched {
            self.fetched()
        } else {
            self.file.clone()
        };
        replay.enter(&epochs[saved.head.epoch as usize])?;
        let loaded = replay
            .executor
            .load(decree, results, &mut saved.frames, S::restore);
        if let Some(trouble) = replay.executor.trouble() {
            return Err(MirrorError::Replay(trouble.into()));
        }
        loaded.map_err(MirrorError::file(&path))?;
        self.on_installed(decree);
        info!("the state begins at the snapshot after decree {decree}");
        Ok(())
    }

    /// Makes the fetched state the saved one, after the state machine has read it.
    pub fn keep_fetched(&self) -> Result<(), MirrorError> {
        file_system::rename_durably(&self.fetched(), &self.file)
            .map_err(MirrorError::file(&self.file))?;
        remove_damaged(&self.file);
        Ok(())
    }

    fn fetched(&self) -> PathBuf {
        self.file.with_added_extension("fetched")
    }

    fn on_installed(&mut self, decree: Decree) {
        (self.saved, self.bytes) = ((decree, platform::now()), 0);
    }

    pub fn on_decree<S: StateMachine>(
        &mut self,
        decree: &ExecutedDecree,
        replay: &mut Replay<S>,
        epochs: &[Arc<Configuration>],
    ) {
        self.bytes += decree.note.length as u64;
        if let Some(image) = replay.executor.take_image().filter(|_| self.is_idle()) {
            self.save(image, replay, epochs);
        }
    }

    pub fn save_if_due<S: StateMachine>(
        &mut self,
        replay: &mut Replay<S>,
        epochs: &[Arc<Configuration>],
    ) {
        let pays = || WRITES_MAX * self.bytes >= replay.executor.machine().snapshot_bytes();
        if platform::since(self.saved.1) >= SAVE_EVERY && self.is_idle() && pays() {
            self.save_now(replay, epochs);
        }
    }

    pub fn save_at_end<S: StateMachine>(
        &mut self,
        replay: &mut Replay<S>,
        epochs: &[Arc<Configuration>],
    ) {
        self.finish();
        self.save_now(replay, epochs);
        self.finish();
    }

    /// Waits for the image that is being written.
    pub fn finish(&mut self) {
        self.writing = None;
    }

    fn is_idle(&self) -> bool {
        self.writing.as_ref().is_none_or(Worker::has_ended)
    }

    fn save_now<S: StateMachine>(&mut self, replay: &mut Replay<S>, epochs: &[Arc<Configuration>]) {
        if replay.executor.executed() > self.saved.0 && !replay.executor.machine().is_external() {
            self.save(replay.executor.image_now(), replay, epochs);
        }
    }

    /// `image` is that of the last decree.
    fn save<S: StateMachine>(
        &mut self,
        mut image: Image,
        replay: &Replay<S>,
        epochs: &[Arc<Configuration>],
    ) {
        let (decree, file) = (image.decree(), self.file.clone());
        let epoch = epoch_of(epochs, decree).expect("it has executed this decree");
        let head = Head::new(epoch, decree, replay.executor.results());
        self.on_installed(decree);
        let work = move |_: Instant, _: bool| {
            if let Err(error) = write(&file, head, &mut image) {
                warn!(
                    "{}: cannot save the state: {error}; a start will read more of the order",
                    file.display()
                );
            }
            Next::Never
        };
        self.writing = Background::new("snapshots")
            .start(work)
            .inspect_err(|error| warn!("cannot save the state: {error}"))
            .ok();
    }
}

fn write(file: &Path, head: Head, image: &mut Image) -> io::Result<()> {
    let (mut writer, mut chunk) = (StateWriter::create(file, head)?, Vec::new());
    while image.next(&mut chunk)? {
        writer.write(&chunk)?;
        chunk.clear();
    }
    writer.finish()?;
    remove_damaged(file);
    Ok(())
}

/// The saved state, checked from its first byte to its last. A damaged one is set aside.
fn open(file: &Path) -> io::Result<Option<SavedState>> {
    match saved_state::is_whole(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !file.is_symlink() => Ok(None),
        Ok(false) => {
            file_system::rename(file, &aside(file))?;
            warn!(
                "{}: damaged, so the mirror has set it aside, and fetches a snapshot",
                file.display()
            );
            Ok(None)
        }
        checked => checked.and_then(|_| SavedState::open(file).map(Some)),
    }
}

fn aside(file: &Path) -> PathBuf {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    file.with_file_name(aside_name(&name))
}

fn remove_damaged(file: &Path) {
    // Mostly there is none. The next save finds one that stays.
    let _ = file_system::remove_file(&aside(file));
}
