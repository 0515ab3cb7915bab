//! The latest 64 requests of one session, with their decrees and replies.

use super::fingerprint::Fingerprint;
use super::lapsed::ExecutedSeqs;
use crate::types::{Decree, Seq};

/// The most entries of a session.
const ENTRIES: usize = 64;
/// The table distinguishes this many seqs up to the largest executed one. A client may run as far
/// ahead.
pub const SEQS: u64 = ENTRIES as u64;
/// Replies up to this length are stored in their entry. Bytes.
const SHORT_BYTES_MAX: usize = 22;
/// The least free space after the replies of a session were compacted. Bytes.
const SPARE_BYTES_MIN: usize = 64;

/// The executed requests of one session in `(max − 64, max]`.
///
/// Entries hold short replies. Longer ones stand in `bytes`, one after another. Forgotten ones
/// leave holes there, and when `bytes` is full, the others are compacted. So a warm session
/// allocates nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The largest executed seq, 0 if none.
    max: u64,
    /// Bit i is set if `max − i` was executed.
    executed: u64,
    /// By seq modulo 64. It grows as needed, so that sessions with few requests are small.
    entries: Vec<Entry>,
    bytes: Vec<u8>,
    /// The length of all stored replies.
    reply_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    operation: Fingerprint,
    decree: Decree,
    reply: KeptReply,
}

/// The stored reply of an entry.
#[derive(Clone, Copy, Debug)]
enum KeptReply {
    Gone,
    Short {
        len: u8,
        bytes: [u8; SHORT_BYTES_MAX],
    },
    At {
        start: usize,
        len: usize,
    },
}

impl KeptReply {
    fn len(&self) -> usize {
        match self {
            KeptReply::Gone => 0,
            KeptReply::Short { len, .. } => usize::from(*len),
            KeptReply::At { len, .. } => *len,
        }
    }
}

// The documentation of the session table states this size.
const _: () = assert!(size_of::<Entry>() == 48);

const VACANT: Entry = Entry {
    operation: Fingerprint::NONE,
    decree: Decree::NONE,
    reply: KeptReply::Gone,
};

/// What a session knows about a seq.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SeqState<'a> {
    New,
    /// Executed, with the reply if it is still stored.
    Executed {
        decree: Decree,
        reply: Option<&'a [u8]>,
    },
    /// Executed with another operation.
    Reused,
    /// Below the window, or 0.
    Stale,
    /// More than 64 above the largest executed one.
    TooFar,
}

impl History {
    #[inline]
    pub(super) fn find(&self, seq: Seq, operation: Fingerprint) -> SeqState<'_> {
        if seq.0 > self.max {
            return if seq.0 - self.max > SEQS {
                SeqState::TooFar
            } else {
                SeqState::New
            };
        }
        let below = self.max - seq.0;
        if seq.0 == 0 || below >= SEQS {
            return SeqState::Stale;
        }
        if self.executed & (1 << below) == 0 {
            return SeqState::New;
        }
        let entry = &self.entries[place(seq.0)];
        if entry.operation != operation {
            return SeqState::Reused;
        }
        SeqState::Executed {
            decree: entry.decree,
            reply: self.reply(entry),
        }
    }

    pub(super) fn executed_in(&self, seq: Seq) -> Option<Decree> {
        let below = self.max.checked_sub(seq.0)?;
        let is_kept = below < SEQS && self.executed & (1 << below) != 0;
        is_kept.then(|| self.entries[place(seq.0)].decree)
    }

    pub(super) fn executed(&self) -> ExecutedSeqs {
        ExecutedSeqs {
            max: self.max,
            bits: self.executed,
        }
    }

    pub(super) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// Notes the execution of a new seq, and forgets the entries that leave the window.
    #[inline]
    pub(super) fn execute(&mut self, seq: Seq, operation: Fingerprint, decree: Decree) {
        if seq.0 > self.max {
            self.advance(seq.0);
        }
        let bit = 1 << (self.max - seq.0);
        assert_eq!(self.executed & bit, 0, "a seq is executed once");
        self.executed |= bit;
        let place = place(seq.0);
        if place >= self.entries.len() {
            self.entries.resize(place + 1, VACANT);
        }
        self.entries[place] = Entry {
            operation,
            decree,
            reply: KeptReply::Gone,
        };
    }

    /// Stores the reply of a seq that was just executed.
    #[inline]
    pub(super) fn keep(&mut self, seq: Seq, reply: &[u8]) {
        self.reply_bytes += reply.len();
        match u8::try_from(reply.len()) {
            Ok(len) if reply.len() <= SHORT_BYTES_MAX => {
                // In place: the processor stalls if it reads a short copy back as a whole.
                let (kept, bytes) = (&mut self.entries[place(seq.0)].reply, [0; SHORT_BYTES_MAX]);
                *kept = KeptReply::Short { len, bytes };
                if let KeptReply::Short { bytes, .. } = kept {
                    bytes[..reply.len()].copy_from_slice(reply);
                }
            }
            _ => {
                self.make_room(reply.len());
                let (start, len) = (self.bytes.len(), reply.len());
                self.bytes.extend_from_slice(reply);
                self.entries[place(seq.0)].reply = KeptReply::At { start, len };
            }
        }
    }

    /// Forgets the replies of the smallest seqs until at most `bytes` are left. Empty replies stay.
    #[inline]
    pub(super) fn forget_down_to(&mut self, bytes: usize) {
        if self.reply_bytes <= bytes {
            return;
        }
        for seq in self.seqs() {
            if self.entries[place(seq)].reply.len() > 0 {
                self.forget(seq);
            }
            if self.reply_bytes <= bytes {
                break;
            }
        }
        if self.reply_bytes == 0 {
            // The session is idle, and others need its memory.
            self.bytes = Vec::new();
        }
    }

    /// Writes the content. It does not depend on where replies are stored.
    pub(super) fn write_canonical(&self, sink: &mut impl FnMut(&[u8])) {
        sink(&self.max.to_le_bytes());
        sink(&self.executed.to_le_bytes());
        for seq in self.seqs() {
            let entry = &self.entries[place(seq)];
            sink(entry.operation.as_bytes());
            sink(&entry.decree.0.to_le_bytes());
            match self.reply(entry) {
                None => sink(&[0]),
                Some(reply) => {
                    sink(&[1]);
                    sink(&(reply.len() as u64).to_le_bytes());
                    sink(reply);
                }
            }
        }
    }

    /// Decodes what [`History::write_canonical`] wrote, and takes it off `unread`; none if it is
    /// incomplete.
    pub(super) fn read_canonical(
        unread: &mut &[u8],
        reply_bytes_max: usize,
    ) -> Result<Option<History>, &'static str> {
        let mut rest = *unread;
        let (Some(max), Some(executed)) = (number(&mut rest), number(&mut rest)) else {
            return Ok(None);
        };
        // The largest seq must be executed, and none below 1.
        let seqs = executed.checked_ilog2().map_or(0, |top| u64::from(top) + 1);
        if (max == 0) != (executed == 0) || (max > 0 && executed & 1 == 0) || seqs > max {
            return Err("a session executed impossible seqs");
        }
        let mut history = History {
            max,
            ..History::default()
        };
        for seq in (History {
            executed,
            max,
            ..History::default()
        })
        .seqs()
        {
            let (Some(operation), Some(decree)) = (array(&mut rest), number(&mut rest)) else {
                return Ok(None);
            };
            history.execute(Seq(seq), Fingerprint::from_bytes(operation), Decree(decree));
            match array(&mut rest) {
                None => return Ok(None),
                Some([0]) => {}
                Some([1]) => {
                    let Some(len) = number(&mut rest) else {
                        return Ok(None);
                    };
                    let len = usize::try_from(len).unwrap_or(usize::MAX);
                    if len > reply_bytes_max.saturating_sub(history.reply_bytes) {
                        return Err("a session keeps too many bytes of replies");
                    }
                    let Some((reply, behind)) = rest.split_at_checked(len) else {
                        return Ok(None);
                    };
                    history.keep(Seq(seq), reply);
                    rest = behind;
                }
                Some(_) => return Err("a reply has an unknown flag"),
            }
        }
        *unread = rest;
        Ok(Some(history))
    }

    /// The executed seqs of the window, ascending.
    fn seqs(&self) -> impl Iterator<Item = u64> + use<> {
        let (max, mut rest) = (self.max, self.executed);
        std::iter::from_fn(move || {
            let below = rest.checked_ilog2()?;
            rest &= !(1 << below);
            Some(max - u64::from(below))
        })
    }

    fn reply<'a>(&'a self, entry: &'a Entry) -> Option<&'a [u8]> {
        match &entry.reply {
            KeptReply::Gone => None,
            KeptReply::Short { len, bytes } => Some(&bytes[..usize::from(*len)]),
            KeptReply::At { start, len } => Some(&self.bytes[*start..*start + *len]),
        }
    }

    /// Moves the end of the window up to `max`.
    #[inline]
    fn advance(&mut self, max: u64) {
        if max == self.max + 1 {
            if self.executed >> (SEQS - 1) != 0 {
                self.forget(max - SEQS);
            }
            (self.max, self.executed) = (max, self.executed << 1);
            return;
        }
        for seq in self.seqs() {
            if max - seq < SEQS || self.reply_bytes == 0 {
                break;
            }
            self.forget(seq);
        }
        let by = u32::try_from(max - self.max).unwrap_or(u32::MAX);
        self.executed = self.executed.checked_shl(by).unwrap_or(0);
        self.max = max;
    }

    fn forget(&mut self, seq: u64) {
        let entry = &mut self.entries[place(seq)];
        self.reply_bytes -= std::mem::replace(&mut entry.reply, KeptReply::Gone).len();
    }

    /// Makes room for `len` bytes. After each compaction, half of the stored length fits before the
    /// next one, so each reply moves twice on average.
    fn make_room(&mut self, len: usize) {
        if self.bytes.capacity() - self.bytes.len() >= len {
            return;
        }
        self.move_together();
        let wanted = self.bytes.len() + len.max(self.bytes.len() / 2).max(SPARE_BYTES_MIN);
        if self.bytes.capacity() < wanted {
            self.bytes.reserve_exact(wanted - self.bytes.len());
        } else if self.bytes.capacity() / 4 > wanted {
            self.bytes.shrink_to(wanted);
        }
    }

    fn move_together(&mut self) {
        let mut order = [(0, 0); ENTRIES];
        let mut count = 0;
        for seq in self.seqs() {
            if let KeptReply::At { start, .. } = self.entries[place(seq)].reply {
                order[count] = (start, place(seq));
                count += 1;
            }
        }
        let order = &mut order[..count];
        order.sort_unstable();
        let mut end = 0;
        for (start, place) in order {
            if let KeptReply::At { start: at, len } = &mut self.entries[*place].reply {
                self.bytes.copy_within(*start..*start + *len, end);
                *at = end;
                end += *len;
            }
        }
        self.bytes.truncate(end);
    }
}

fn number(rest: &mut &[u8]) -> Option<u64> {
    array(rest).map(u64::from_le_bytes)
}

fn array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, behind) = rest.split_first_chunk()?;
    *rest = behind;
    Some(*taken)
}

fn place(seq: u64) -> usize {
    (seq % SEQS) as usize
}
