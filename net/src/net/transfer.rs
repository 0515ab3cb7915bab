//! Moves bytes through the driver: from and to sockets, and to a file.

use std::io::{self, IoSlice};
use std::time::Duration;

use arrayvec::ArrayVec;

use super::table::Phase;
use super::{Net, stalls};
use crate::driver::{Driver, FileWrite, Key};
use crate::link::{Link, LinkId};
use crate::refusal::LinkDown;
use crate::tcp::segments::SMALL_SEGMENT_BYTES;

/// Most parts of one write. A full packet has two.
const PARTS_MAX: usize = 64;

impl Net {
    /// Whether the driver takes a [`FileWrite`] now. Only `io_uring` does, one at a time.
    pub fn takes_file_write(&self) -> bool {
        self.driver.takes_file_write()
    }

    /// Starts the write with the next wait. Its end causes a turn. Panics unless the driver
    /// [takes](Self::takes_file_write) it.
    pub fn write_file(&mut self, write: FileWrite) {
        self.driver.write_file(write);
    }

    /// The write with its result, if it ends within `patience`.
    pub fn written_file(&mut self, patience: Duration) -> Option<(FileWrite, io::Result<usize>)> {
        self.driver.written_file(patience)
    }

    /// Reads the rest of a large payload to its place, and further bytes into `scratch`. Returns the
    /// number of both.
    pub(crate) fn read(&mut self, link: LinkId, scratch: &mut [u8]) -> io::Result<usize> {
        let (index, key) = (link.index(), Key(link.index()));
        let connection = self.slots[index as usize].connection(index);
        let (_, connection) = connection.ok_or(io::ErrorKind::NotConnected)?;
        let payload = connection.link.payload_room();
        let room = payload.len();
        let count = match room {
            0 => self.driver.read(key, scratch)?,
            _ => self.driver.read_both(key, payload, scratch)?,
        };
        connection.link.payload_filled(count.min(room));
        if !self.datagrams {
            connection.liveness.received_at = self.now;
        }
        self.counters.bytes_in += count as u64;
        Ok(count)
    }

    pub(super) fn flush_link(&mut self, index: u32) {
        if self.datagrams {
            return self.flush_datagrams(index);
        }
        let slot = self.slots.get_mut(index as usize);
        let Some((link, connection)) = slot.and_then(|slot| slot.connection(index)) else {
            return;
        };
        connection.dirty = false;
        if !connection.writable {
            return;
        }
        let (restarts, driver) = (&mut connection.bbr_restarts, &mut self.driver);
        restarts.tend(self.now, || driver.tcp_socket(Key(index)));
        if !connection.may_stall && connection.link.queued_bytes() > SMALL_SEGMENT_BYTES.into() {
            connection.may_stall = true;
            self.check_next
                .get_or_insert(self.now + stalls::CHECK_EVERY);
        }
        let bytes_out = &mut self.counters.bytes_out;
        let outcome = write(&mut **driver, Key(index), &mut connection.link, bytes_out);
        let sealed = connection.link.newly_sealed();
        self.counters.packets_out += sealed;
        self.counters.macs += sealed;
        match outcome {
            Ok(()) if connection.phase == Phase::Lingering => {
                self.driver.shutdown_write(Key(index));
            }
            Ok(()) => {}
            // An event reports when there is room again.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => connection.writable = false,
            Err(error) => {
                self.drop_connection(link, LinkDown::Io(error));
            }
        }
    }
}

/// Writes all that waits at the link. `WouldBlock` if the socket takes less.
fn write(driver: &mut dyn Driver, key: Key, link: &mut Link, total: &mut u64) -> io::Result<()> {
    while link.queued_bytes() > 0 {
        let parts: ArrayVec<_, PARTS_MAX> = link
            .outgoing_parts()
            .take(PARTS_MAX)
            .map(IoSlice::new)
            .collect();
        let offered: usize = parts.iter().map(|part| part.len()).sum();
        let written = driver.write_parts(key, &parts);
        drop(parts);
        let count = written?;
        link.sent(count);
        *total += count as u64;
        if count < offered {
            return Err(io::ErrorKind::WouldBlock.into());
        }
    }
    Ok(())
}
