//! Checks that an untyped state machine can read its own snapshots, before a snapshot replaces the
//! journal.
//!
//! A node has only one instance of the state machine. So that instance restores an image of its
//! present state, and the executor compares the digests. The check runs for the first snapshot
//! after each start and each change of release.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::Executor;
use crate::execution::state_machine::{
    ChunkSource, SnapshotReader, StateMachine, StateTrouble, TroubleKind,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadBack {
    Never,
    Due,
    /// The check has passed in this release.
    Proved(u32),
}

/// An image up to this size is buffered before `restore` begins, so that reading and restoring do
/// not compete for a lock.
const BUFFERED_BYTES_MAX: usize = 256 << 20;

/// Yields the chunks of an image, and skips empty ones as a stored snapshot does.
struct Replay {
    buffered: VecDeque<Vec<u8>>,
    rest: Option<Box<dyn SnapshotReader>>,
}

impl Replay {
    fn of(image: Box<dyn SnapshotReader>) -> io::Result<Replay> {
        let mut replay = Replay {
            buffered: VecDeque::new(),
            rest: Some(image),
        };
        let mut bytes = 0;
        let mut chunk = Vec::new();
        while bytes < BUFFERED_BYTES_MAX && replay.read(&mut chunk)? {
            bytes += chunk.len();
            replay.buffered.push_back(std::mem::take(&mut chunk));
        }
        Ok(replay)
    }

    fn read(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        while let Some(image) = self.rest.as_mut().filter(|_| chunk.is_empty()) {
            if !image.next(chunk)? {
                self.rest = None;
            }
        }
        Ok(!chunk.is_empty())
    }
}

impl ChunkSource for Replay {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let Some(buffered) = self.buffered.pop_front() else {
            return self.read(chunk);
        };
        *chunk = buffered;
        Ok(true)
    }
}

/// An image that must not become a snapshot, and why.
struct Unreadable(String);

impl SnapshotReader for Unreadable {
    fn next(&mut self, _: &mut Vec<u8>) -> io::Result<bool> {
        Err(io::Error::other(self.0.clone()))
    }
}

impl<S: StateMachine> Executor<S> {
    pub(crate) fn read_snapshots_back(&mut self) {
        self.read_back = ReadBack::Due;
    }

    /// An image of the state. Reading it fails if the state machine could not restore it.
    pub(super) fn checked_snapshot(&mut self) -> Box<dyn SnapshotReader> {
        let proved = ReadBack::Proved(self.release);
        if self.read_back == ReadBack::Never || self.read_back == proved {
            return self.machine.snapshot();
        }
        let before = self.machine.digest();
        let image = self.machine.snapshot();
        let restored = catch_unwind(AssertUnwindSafe(|| {
            self.machine.restore(&mut Replay::of(image)?)
        }));
        let restored = restored.unwrap_or_else(|_| Err(io::Error::other("`restore` panicked")));
        let is_intact = self.machine.digest() == before;
        let why = match restored {
            Ok(()) if is_intact => {
                self.read_back = proved;
                return self.machine.snapshot();
            }
            Ok(()) => "`restore` gives a state with another digest".to_owned(),
            Err(error) => error.to_string(),
        };
        let what = "the state machine cannot read its own snapshot back".to_owned();
        let image = Unreadable(format!("{what}: {why}"));
        if !is_intact {
            let kind = TroubleKind::Interrupted;
            let why = format!("{why}. Correct `snapshot` or `restore`, and start that program");
            self.failed = Some(StateTrouble { kind, what, why });
        }
        Box::new(image)
    }
}
