//! The record of a run: a hash over all events, to compare runs, and lines for people.

use std::fmt;

use twostep_engine::types::{NodeId, Time};

/// The hash covers this many leading bytes of a message. They include the value of a `Propose`, and
/// so its body.
const HEAD_BYTES: usize = 96;
/// The hasher gets the events in blocks of this size, which is far cheaper than one by one.
const BLOCK_BYTES: usize = 16 << 10;

#[derive(Debug, Default)]
pub struct Trace {
    /// The time of new events and lines.
    pub now: Time,
    hasher: blake3::Hasher,
    block: Vec<u8>,
    /// The number of hashed events.
    pub events: u64,
    lines: Option<Vec<Line>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub at: Time,
    pub text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>14}  {}", self.at.0, self.text)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceEvent {
    Arrived = 1,
    Stored = 2,
    Executed = 3,
    Tick = 4,
    ClientTurn = 5,
    /// The node answers a question of its replica.
    Question = 6,
    /// A fault begins or ends.
    Fault = 7,
}

impl Trace {
    pub fn new(keep_lines: bool) -> Trace {
        Trace {
            lines: keep_lines.then(Vec::new),
            ..Trace::default()
        }
    }

    /// Adds an event of a node to the hash.
    pub fn event(&mut self, kind: TraceEvent, node: NodeId, bytes: &[u8]) {
        self.event_of(kind, u64::from(node.0), bytes);
    }

    /// Adds an event to the hash. `who` is the number of a node or client.
    pub fn event_of(&mut self, kind: TraceEvent, who: u64, bytes: &[u8]) {
        self.events += 1;
        self.block.extend_from_slice(&self.now.0.to_le_bytes());
        self.block.extend_from_slice(&who.to_le_bytes());
        self.block.push(kind as u8);
        self.block
            .extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        self.block
            .extend_from_slice(&bytes[..bytes.len().min(HEAD_BYTES)]);
        if self.block.len() >= BLOCK_BYTES {
            self.hasher.update(&self.block);
            self.block.clear();
        }
    }

    pub fn keeps_lines(&self) -> bool {
        self.lines.is_some()
    }

    /// Adds a line. Calls `text` only if the trace keeps lines.
    pub fn line(&mut self, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(Line {
                at: self.now,
                text: text(),
            });
        }
    }

    pub fn take_lines(&mut self) -> Vec<Line> {
        self.lines.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// The hash of all events so far, in hexadecimal.
    pub fn hash(&self) -> String {
        let mut hasher = self.hasher.clone();
        hasher.update(&self.block);
        hasher.finalize().to_hex().to_string()
    }
}
