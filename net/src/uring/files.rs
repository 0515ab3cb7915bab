//! Writes to a file in the ring, one at a time.

use std::io;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use io_uring::{opcode, types};

use super::UringDriver;
use super::slot::{Operation, error_of, tag};
use crate::driver::FileWrite;

#[derive(Default)]
pub(super) struct FileSlot {
    /// The kernel reads its buffer until there is a result.
    write: Option<FileWrite>,
    result: Option<i32>,
    /// Whether a write has ended since the last wait returned.
    pub is_news: bool,
}

impl FileSlot {
    pub fn is_free(&self) -> bool {
        self.write.is_none()
    }

    pub fn is_in_flight(&self) -> bool {
        self.write.is_some() && self.result.is_none()
    }

    pub fn completed(&mut self, result: i32) {
        (self.result, self.is_news) = (Some(result), true);
    }

    /// Never frees the buffer, because the kernel may still read it.
    pub fn leak(&mut self) {
        if let Some(write) = self.write.take() {
            std::mem::forget(write.buffer);
        }
    }
}

impl UringDriver {
    pub(super) fn begin_file_write(&mut self, write: FileWrite) {
        assert!(self.file.is_free(), "one write is in flight at a time");
        let write = self.file.write.insert(write);
        let bytes = &write.buffer[write.range.clone()];
        // A longer write is short, and its caller must handle that anyway.
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let entry = opcode::Write::new(types::Fd(write.file.as_raw_fd()), bytes.as_ptr(), length)
            .offset(write.offset)
            .build()
            .user_data(tag(Operation::WriteFile, 0));
        // SAFETY: the buffer is on the heap, so it stays in place when the driver moves. The slot
        // gives it up only with the result, and the driver leaks it if it ends before.
        unsafe { self.ring.push(entry) };
    }

    pub(super) fn end_file_write(
        &mut self,
        patience: Duration,
    ) -> Option<(FileWrite, io::Result<usize>)> {
        let until = (!patience.is_zero()).then(|| Instant::now() + patience);
        while self.file.is_in_flight() {
            let left = until?.checked_duration_since(Instant::now())?;
            self.enter(Some(left)).ok()?;
        }
        let result = self.file.result.take()?;
        let written = usize::try_from(result).map_err(|_| error_of(-result));
        self.file.write.take().map(|write| (write, written))
    }
}
