//! Reassembly on datagrams: fragments are lost and overtake each other, so several messages are
//! incomplete at once.
//!
//! The link requests missing fragments when no more of a message arrives for a while
//! (`fragments/request_timing.rs`). A message is complete when its runs of bytes are as long as it.
//! The end of a message may only wait in a queue, or for credit. So the link first requests a little
//! of it, and the rest only if that retransmission is the last to bring new bytes.
//! When a newer message needs room, the oldest incomplete one is dropped, and its late fragments
//! are ignored.
//!
//! Bounds: a link holds at most `message_bytes_max` bytes of incomplete messages. Memory grows with
//! the bytes that arrived, not with the length that a fragment announces: otherwise one datagram of
//! small fragments could make us allocate hundreds of megabytes. For the same reason a packet may
//! start few messages, and a fragment has a minimum length. A buffer is at most twice as large as
//! its content or its message.

mod request_timing;

use std::ops::Range;
use std::time::Instant;

use crate::packet::{FRAGMENT_BYTES_MIN, Fragment, PacketError};
use crate::replay::ReplayWindow;
use crate::retransmission::{MISSING_RANGES_MAX, MissingRange};
use request_timing::{RequestState, RoundTrip};

const MESSAGES_MAX: usize = 32;
/// Most runs of one message. A message with more has lost too much to complete.
const RUNS_MAX: usize = 256;
/// Most messages that one packet may start. An honest packet ends one message, whose other
/// fragments it overtook, and starts the next.
const STARTED_PER_PACKET_MAX: usize = 2;
/// How much of a silent end the receiver requests, until the answer shows that the end is lost.
const END_PROBE_BYTES: usize = 2048;
const SPARE_MAX: usize = 2;
const SPARE_BYTES_MAX: usize = 2 << 20;
/// A spare buffer up to this size serves messages of any size.
const SPARE_FOR_ALL_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct Fragments {
    messages: Vec<PartialMessage>,
    /// Total length of `messages` when complete.
    bytes: usize,
    /// Fragments of messages up to this id are late: they start nothing.
    dropped_up_to: u64,
    /// Ids of complete messages. Retransmitted fragments of these start nothing either.
    complete: ReplayWindow,
    packet: u64,
    newest_packet: u64,
    /// Messages that `packet` has started.
    started: usize,
    round_trip: RoundTrip,
    spare: Vec<Vec<u8>>,
    spare_runs: Vec<Vec<ByteRun>>,
}

#[derive(Debug)]
struct PartialMessage {
    id: u64,
    total: usize,
    arrived: usize,
    /// Ascending, without overlap. Runs that touch are joined unless the later one is longer.
    runs: Vec<ByteRun>,
    /// The newest packet with a fragment of this message.
    packet: u64,
    /// Whether a retransmission has brought the furthest bytes so far.
    is_end_lost: bool,
    requests: RequestState,
}

/// Bytes of a message without a gap.
#[derive(Debug)]
struct ByteRun {
    start: usize,
    bytes: Vec<u8>,
}

impl ByteRun {
    fn end(&self) -> usize {
        self.start + self.bytes.len()
    }
}

impl Fragments {
    /// The following fragments belong to the packet with this counter, or with 0 to a retransmission.
    pub fn next_packet(&mut self, counter: u64) {
        self.packet = counter;
        self.newest_packet = self.newest_packet.max(counter);
        self.started = 0;
    }

    /// Adds a fragment. Returns its message if that is complete now; return the buffer with
    /// [`give_back`](Self::give_back). Ignores bytes that arrived before.
    pub fn add(
        &mut self,
        fragment: &Fragment<'_>,
        message_bytes_max: usize,
        now: Instant,
    ) -> Result<Option<Vec<u8>>, PacketError> {
        let (id, bytes) = (fragment.id, fragment.bytes);
        let refused = PacketError::Fragment(id, fragment.offset, fragment.total);
        let (start, total) = (fragment.offset as usize, fragment.total as usize);
        let end = start + bytes.len();
        let short = bytes.is_empty() || end < total && bytes.len() < FRAGMENT_BYTES_MIN;
        if short || end > total || total > message_bytes_max {
            return Err(refused);
        }
        let known = self.messages.iter().position(|message| message.id == id);
        let at = match known {
            Some(at) => at,
            None if id <= self.dropped_up_to || self.complete.has(id) => return Ok(None),
            None if self.started == STARTED_PER_PACKET_MAX => return Err(refused),
            None if self.make_room(id, total, message_bytes_max) => {
                self.add_message(id, total, now)
            }
            None => return Ok(None),
        };
        let message = &mut self.messages[at];
        if message.total != total {
            return Err(refused);
        }
        message.packet = message.packet.max(self.packet);
        self.round_trip.on_fragment(&mut message.requests, now);
        let is_original = self.packet > 0;
        if is_original || end > message.furthest() {
            message.is_end_lost = !is_original;
        }
        message.put(start, bytes, &mut self.spare);
        if message.arrived == total {
            self.complete.take(id);
            return Ok(Some(self.complete(at)));
        }
        if message.runs.len() > RUNS_MAX {
            self.drop_message(at);
        }
        Ok(None)
    }

    /// When to request missing fragments; none if nothing is incomplete.
    pub fn request_missing_at(&self) -> Option<Instant> {
        let waiting = self.messages.iter().filter_map(|one| one.requests.due());
        waiting.min()
    }

    /// Adds the ranges to request at `now`, up to [`MISSING_RANGES_MAX`] in all, and counts them as
    /// requested.
    pub fn missing_ranges(&mut self, now: Instant, missing_ranges: &mut Vec<MissingRange>) {
        for message in &mut self.messages {
            if missing_ranges.len() == MISSING_RANGES_MAX {
                return;
            }
            if message.requests.due().is_none_or(|at| at > now) {
                continue;
            }
            // Bytes after the newest fragment may not have been sent yet, unless a newer packet has
            // arrived.
            let overtaken = self.newest_packet > message.packet;
            let quiet = self.round_trip.is_quiet(&message.requests, now);
            let before = missing_ranges.len();
            let end = match quiet {
                _ if overtaken => message.total,
                true if message.is_end_lost => message.total,
                true => message.total.min(message.furthest() + END_PROBE_BYTES),
                false => 0,
            };
            for gap in message.missing(end) {
                if missing_ranges.len() < MISSING_RANGES_MAX {
                    missing_ranges.push(MissingRange::new(message.id, &gap));
                }
            }
            if missing_ranges.len() > before {
                self.round_trip.on_request(&mut message.requests, now);
            } else {
                self.round_trip.await_end(&mut message.requests);
            }
        }
    }

    pub fn give_back(&mut self, mut buffer: Vec<u8>) {
        if self.spare.len() < SPARE_MAX && buffer.capacity() <= SPARE_BYTES_MAX {
            buffer.clear();
            self.spare.push(buffer);
        }
    }

    /// Drops older messages to make room for message `id`. False if that is itself too old.
    fn make_room(&mut self, id: u64, total: usize, bytes_max: usize) -> bool {
        while self.messages.len() == MESSAGES_MAX || self.bytes + total > bytes_max {
            let oldest = (0..self.messages.len()).min_by_key(|&at| self.messages[at].id);
            let oldest = oldest.expect("one message alone is within the limit");
            if self.messages[oldest].id > id {
                self.dropped_up_to = self.dropped_up_to.max(id);
                break;
            }
            self.drop_message(oldest);
        }
        id > self.dropped_up_to
    }

    fn add_message(&mut self, id: u64, total: usize, now: Instant) -> usize {
        self.started += 1;
        self.messages.push(PartialMessage {
            id,
            total,
            arrived: 0,
            runs: self.spare_runs.pop().unwrap_or_default(),
            packet: self.packet,
            is_end_lost: false,
            requests: RequestState::new(now),
        });
        self.bytes += total;
        self.messages.len() - 1
    }

    fn complete(&mut self, at: usize) -> Vec<u8> {
        let mut message = self.messages.swap_remove(at);
        self.bytes -= message.total;
        let (first, rest) = message.runs.split_first_mut().expect("it has arrived");
        let mut whole = std::mem::take(&mut first.bytes);
        for run in rest {
            append(&mut whole, &run.bytes, message.total);
        }
        assert_eq!(whole.len(), message.total, "runs do not overlap");
        self.keep(message.runs);
        whole
    }

    fn drop_message(&mut self, at: usize) {
        let message = self.messages.swap_remove(at);
        self.bytes -= message.total;
        self.dropped_up_to = self.dropped_up_to.max(message.id);
        self.keep(message.runs);
    }

    fn keep(&mut self, mut runs: Vec<ByteRun>) {
        for run in runs.drain(..) {
            if run.bytes.capacity() > 0 {
                self.give_back(run.bytes);
            }
        }
        if self.spare_runs.len() < SPARE_MAX {
            self.spare_runs.push(runs);
        }
    }
}

impl PartialMessage {
    /// Adds the new ones of `bytes`, which start at `start`.
    fn put(&mut self, start: usize, bytes: &[u8], spare: &mut Vec<Vec<u8>>) {
        let (mut at, end) = (start, start + bytes.len());
        while at < end {
            let place = self.runs.partition_point(|run| run.end() <= at);
            let next = self.runs.get(place).map(|run| run.start..run.end());
            let stop = match next {
                Some(run) if run.start <= at => {
                    at = run.end;
                    continue;
                }
                Some(run) => run.start.min(end),
                None => end,
            };
            self.insert(place, at, &bytes[at - start..stop - start], spare);
            at = stop;
        }
    }

    /// Inserts bytes before the run at `place`. None of them has arrived before.
    fn insert(&mut self, place: usize, start: usize, bytes: &[u8], spare: &mut Vec<Vec<u8>>) {
        self.arrived += bytes.len();
        if place > 0 && self.runs[place - 1].end() == start {
            self.extend(place - 1, bytes);
            self.join(place - 1);
        } else {
            let mut buffer = take_spare(spare, self.total);
            append(&mut buffer, bytes, self.total - start);
            let run = ByteRun {
                start,
                bytes: buffer,
            };
            self.runs.insert(place, run);
            self.join(place);
        }
    }

    fn furthest(&self) -> usize {
        self.runs.last().map_or(0, ByteRun::end)
    }

    /// The gaps between the runs, and after the last run up to `end`. No gap is shorter than a
    /// fragment may be.
    fn missing(&self, end: usize) -> impl Iterator<Item = Range<usize>> + '_ {
        let starts = self.runs.iter().map(|run| run.start);
        let starts = starts.chain([end]);
        let ends = std::iter::once(0).chain(self.runs.iter().map(ByteRun::end));
        ends.zip(starts)
            .filter(|(from, to)| from < to)
            .map(|(from, to)| {
                let to = to.max((from + FRAGMENT_BYTES_MIN).min(self.total));
                from.min(to.saturating_sub(FRAGMENT_BYTES_MIN))..to
            })
    }

    fn extend(&mut self, at: usize, bytes: &[u8]) {
        let run = &mut self.runs[at];
        append(&mut run.bytes, bytes, self.total - run.start);
    }

    /// Joins the run at `at` with following runs that touch it. It copies only shorter runs behind
    /// longer ones, so each byte is copied a logarithmic number of times in any order of fragments.
    fn join(&mut self, at: usize) {
        while let [run, next, ..] = &mut self.runs[at..]
            && run.end() == next.start
            && next.bytes.len() <= run.bytes.len()
        {
            let next = self.runs.remove(at + 1);
            self.extend(at, &next.bytes);
        }
    }
}

/// A spare buffer for a message of `total` bytes. The bounds do not count memory beyond the
/// message, so the buffer must not be much larger.
fn take_spare(spare: &mut Vec<Vec<u8>>, total: usize) -> Vec<u8> {
    let most = SPARE_FOR_ALL_BYTES.max(2 * total);
    let fits = spare.iter().position(|buffer| buffer.capacity() <= most);
    fits.map_or_else(Vec::new, |at| spare.swap_remove(at))
}

/// Appends `bytes` to a buffer that will hold at most `most` bytes. Its capacity doubles up to
/// that.
fn append(buffer: &mut Vec<u8>, bytes: &[u8], most: usize) {
    let needed = buffer.len() + bytes.len();
    if needed > buffer.capacity() {
        let capacity = (2 * needed).min(most).max(needed);
        buffer.reserve_exact(capacity - buffer.len());
    }
    buffer.extend_from_slice(bytes);
}

#[cfg(test)]
#[path = "fragments/tests.rs"]
mod tests;
