//! Handles that bypass the cache. Their writes are durable when they complete.
//!
//! A write in an `io_uring` may outlive its process. It keeps its handle open until it ends, and the
//! handle holds a shared lock. So the next process can wait for it.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a start waits for the writes of an earlier process"
)]

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a start waits for the last write of an earlier process. Readers hold the lock, too.
const PATIENCE: Duration = Duration::from_secs(5);

/// A second handle of `file`. None if the system or the file system has none.
#[cfg(target_os = "linux")]
pub(super) fn reopen(file: &File) -> Option<File> {
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::OpenOptionsExt;

    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    // rustix defines `OFlags::DSYNC` as `O_SYNC`, which also commits the file's times and costs a second flush.
    let flags = libc::O_DIRECT | libc::O_DSYNC;
    let direct = File::options().write(true).custom_flags(flags).open(path);
    let direct = direct.ok()?;
    direct.try_lock_shared().ok().map(|()| direct)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn reopen(_: &File) -> Option<File> {
    None
}

/// The same for reads. It takes no lock.
pub(super) fn reopen_to_read(file: &File) -> Option<File> {
    use std::os::fd::AsRawFd;

    use rustix::fs::{Mode, OFlags};

    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty())
        .ok()
        .map(File::from)
}

/// Waits until no earlier process writes to this file. Returns false if somebody still has it open.
pub(crate) fn await_writes(path: &Path) -> bool {
    if super::mounted::is_mounted() {
        return true;
    }
    let (Ok(file), until) = (File::open(path), Instant::now() + PATIENCE) else {
        return true;
    };
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        if Instant::now() > until {
            return false;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    true
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    #[ignore = "needs O_DIRECT"]
    fn a_write_syncs_its_data_and_not_the_times_of_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let direct = reopen(file.as_file()).expect("the file system takes direct writes");
        let flags = rustix::fs::fcntl_getfl(&direct).unwrap().bits();
        assert_eq!(flags.cast_signed() & libc::O_SYNC, libc::O_DSYNC);
    }

    #[test]
    #[ignore = "needs O_DIRECT"]
    fn a_start_waits_until_the_last_handle_is_closed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let direct = reopen(file.as_file()).expect("the file system takes direct writes");
        let is_closing = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::thread::sleep(Duration::from_millis(30));
                is_closing.store(true, Ordering::Release);
                drop(direct);
            });
            assert!(await_writes(file.path()) && is_closing.load(Ordering::Acquire));
        });
    }
}
