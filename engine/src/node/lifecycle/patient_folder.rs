//! The folder of a state machine. On a full disk its writes wait for room, as those of the journal do.
//!
//! They fail during a start, and once the node ends. A failed sync is never repeated: it may have
//! dropped its bytes.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use tracing::{info, warn};

use crate::disk::folder::{File, Folder};
use crate::disk::mounted::is_mounted;
use crate::journal::writer::RETRY;
use crate::node::observe::stall::Stall;

#[derive(Clone, Debug)]
pub(super) struct PatientFolder {
    pub below: Arc<dyn Folder>,
    pub stall: Stall,
}

#[derive(Debug)]
struct PatientFile {
    below: Box<dyn File>,
    folder: PatientFolder,
}

impl PatientFolder {
    #[expect(clippy::disallowed_methods, reason = "it sleeps only on a real disk")]
    fn with_room<T>(&self, write: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let (path, mut has_waited) = (self.path().display(), false);
        loop {
            let written = write();
            let kind = written.as_ref().err().map(io::Error::kind);
            let is_full = matches!(
                kind,
                Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
            );
            // No task of the simulator can block.
            if !is_full || !self.stall.is_running() || is_mounted() {
                if has_waited && written.is_ok() {
                    info!("{path}: the state can be written again");
                }
                return written;
            }
            if !std::mem::replace(&mut has_waited, true) {
                warn!("{path}: the disk is full; the state waits for room");
            }
            std::thread::sleep(RETRY);
        }
    }

    fn patient(&self, below: Box<dyn File>) -> Box<dyn File> {
        let folder = self.clone();
        Box::new(PatientFile { below, folder })
    }
}

impl Folder for PatientFolder {
    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(self.patient(self.with_room(|| self.below.create(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(self.patient(self.below.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.with_room(|| self.below.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.below.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.below.list()
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.below.free_bytes()
    }

    fn path(&self) -> &Path {
        self.below.path()
    }
}

impl File for PatientFile {
    fn size(&self) -> io::Result<u64> {
        self.below.size()
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        self.below.preallocate(bytes)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.folder.with_room(|| self.below.set_len(bytes))
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.below.read_at(bytes, offset)
    }

    fn read_uncached(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.below.read_uncached(bytes, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.folder.with_room(|| self.below.write_at(bytes, offset))
    }

    fn write_uncached(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.folder
            .with_room(|| self.below.write_uncached(bytes, offset))
    }

    fn durable_handle(&self) -> Option<Arc<std::fs::File>> {
        self.below.durable_handle()
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn drop_cache(&self) {
        self.below.drop_cache();
    }
}
