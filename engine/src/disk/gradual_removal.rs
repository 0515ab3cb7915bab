//! Gives the space of large files back in small steps.
//!
//! A file system that discards freed blocks stalls all syncs meanwhile, for about half a second for
//! each gigabyte. The journals of the node would wait, and with them its clients. So the name of a file
//! goes at once, and the file then shrinks by 160 MiB a second.
//!
//! Whoever opens a file through a [`DiskFolder`](super::folder::DiskFolder) holds a shared lock on it.
//! Such a file does not shrink, nor does one with another name. If room is short, space returns at once.

#![expect(clippy::disallowed_methods, reason = "a thread shrinks real files")]

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;
use std::{fs, io, thread};

use rustix::fs::fstatvfs;

use super::mounted::mounted;

pub(super) const STEP_BYTES: u64 = 8 << 20;
const STEP_EVERY: Duration = Duration::from_millis(50);
/// Room is short below this. Bytes.
const FREE_BYTES_MIN: u64 = 4 << 30;
/// The most files that wait to shrink. Each needs a descriptor.
const WAITING_MAX: usize = 8;

/// Removes a file. A thread of the process frees its space, unless too many files wait for that.
pub(crate) fn remove_later(path: &Path) -> io::Result<()> {
    static WAITING: LazyLock<SyncSender<fs::File>> = LazyLock::new(|| {
        let (waiting, files) = sync_channel(WAITING_MAX);
        let work = move || files.iter().for_each(|file| shrink(&file, || false));
        // Without the thread, each file is closed at once.
        let _ = crate::platform::spawn_thread("removal", work);
        waiting
    });
    if let Some(file) = unlink(path)? {
        let _ = WAITING.try_send(file);
    }
    Ok(())
}

/// Removes a file, and frees its space before it returns. It stops waiting once `hurries` is true.
pub(crate) fn remove_now(path: &Path, hurries: impl Fn() -> bool) -> io::Result<()> {
    unlink(path).map(|file| file.iter().for_each(|file| shrink(file, &hurries)))
}

/// Returns the file if it is large, and nobody else has it.
pub(super) fn unlink(path: &Path) -> io::Result<Option<fs::File>> {
    if let Some(simulated) = mounted() {
        return simulated.remove_file(path).map(|()| None);
    }
    let file = fs::OpenOptions::new().write(true).open(path);
    fs::remove_file(path)?;
    Ok(file.ok().filter(|file| {
        let is_last = |about: fs::Metadata| about.len() > STEP_BYTES && about.nlink() == 0;
        file.metadata().is_ok_and(is_last) && file.try_lock().is_ok()
    }))
}

fn shrink(file: &fs::File, hurries: impl Fn() -> bool) {
    let mut len = file.metadata().map_or(0, |about| about.len());
    let has_room = || {
        let free = fstatvfs(file).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        free.is_ok_and(|free| free >= FREE_BYTES_MIN)
    };
    while len > 0 && has_room() && !hurries() {
        len = len.saturating_sub(STEP_BYTES);
        // The sync ends the transaction of the file system, which discards what it has freed.
        if file.set_len(len).and_then(|()| file.sync_all()).is_err() {
            return;
        }
        thread::sleep(STEP_EVERY);
    }
}
