//! Lets a state machine on disk keep its state across restarts.
//!
//! The state and the session table must belong to the same decree, or requests would not be
//! executed exactly once. So after some decrees the executor hands the state machine a *note*,
//! which it stores in one transaction with its state. The first chunk of a note is a [`KeptState`].
//! An image without a state follows.

use std::io;

use super::{Executor, schedule};
use crate::execution::snapshot::Image;
use crate::execution::state_machine::{
    Keeper, SnapshotReader, StateMachine, StateTrouble, TroubleKind,
};
use crate::types::{Decree, Digest};

/// The state is kept after this many bytes of bodies, which bounds the replay at startup.
pub(super) const KEEP_EVERY_BYTES: u64 = 16 << 20;

/// The decree after which a state machine has kept its state, and the snapshot schedule at that
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptState {
    pub decree: Decree,
    results: Digest,
    /// The last checkpoint at or before `decree`.
    pub checkpoint: CheckpointResults,
    /// The decrees of the newest image, and of the newest unscheduled image.
    pub imaged: Decree,
    pub extra: Decree,
    bytes_since_image: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CheckpointResults {
    pub decree: Decree,
    pub results: Digest,
}

impl KeptState {
    fn to_bytes(self) -> Vec<u8> {
        let results = self.checkpoint.results;
        let decrees = [self.decree, self.checkpoint.decree, self.imaged, self.extra];
        let decrees = decrees.map(|decree| decree.0.to_le_bytes());
        let bytes = self.bytes_since_image.to_le_bytes();
        [&self.results.0, &results.0, decrees.as_flattened(), &bytes].concat()
    }

    fn parse(bytes: &[u8]) -> Option<KeptState> {
        let (results, rest) = bytes.split_first_chunk()?;
        let (signed, rest) = rest.split_first_chunk()?;
        let (&[decree, checkpoint, imaged, extra, bytes], []) = rest.as_chunks() else {
            return None;
        };
        let number = |bytes| Decree(u64::from_le_bytes(bytes));
        Some(KeptState {
            decree: number(decree),
            results: Digest(*results),
            checkpoint: CheckpointResults {
                decree: number(checkpoint),
                results: Digest(*signed),
            },
            imaged: number(imaged),
            extra: number(extra),
            bytes_since_image: u64::from_le_bytes(bytes),
        })
    }
}

/// Tracks when the state machine must next keep its state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Keeping {
    /// The bytes of bodies executed since the state was last kept.
    bytes: u64,
    /// The last checkpoint that was executed, and its results. A start finds it in the journal.
    checkpoint: Option<CheckpointResults>,
}

struct Note {
    /// The first chunk, until it is read.
    header: Option<KeptState>,
    image: Image,
}

impl SnapshotReader for Note {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        match self.header.take() {
            Some(kept) => chunk.extend(kept.to_bytes()),
            None => return self.image.next(chunk),
        }
        Ok(true)
    }
}

struct NoState;

impl SnapshotReader for NoState {
    fn next(&mut self, _chunk: &mut Vec<u8>) -> io::Result<bool> {
        Ok(false)
    }
}

impl<S: StateMachine> Executor<S> {
    /// What the state machine has kept from an earlier run. Before it executes anything, the host
    /// must [`resume`](Self::resume), install a snapshot, or [`discard_kept`](Self::discard_kept).
    pub(crate) fn kept(&mut self) -> Result<Option<KeptState>, StateTrouble> {
        let Some(mut note) = self.machine.keeper().and_then(|keeper| keeper.note()) else {
            return Ok(None);
        };
        let unreadable = |why| StateTrouble {
            kind: TroubleKind::Failing,
            what: "cannot read the note of the database in the directory `state`".to_owned(),
            why,
        };
        let mut first = Vec::new();
        if !note
            .next(&mut first)
            .map_err(|why| unreadable(why.to_string()))?
        {
            return Ok(None);
        }
        let kept = KeptState::parse(&first).map(Some);
        kept.ok_or_else(|| unreadable("a newer release has written it".to_owned()))
    }

    /// Continues after the decree of the kept state. The executor must be in the epoch of that
    /// decree.
    pub(crate) fn resume(&mut self, kept: KeptState) -> io::Result<()> {
        let note = self.machine.keeper().and_then(|keeper| keeper.note());
        let mut note = note.ok_or(io::ErrorKind::NotFound)?;
        note.next(&mut Vec::new())?;
        self.load(kept.decree, kept.results, &mut *note, |_, _| Ok(()))?;
        self.schedule.imaged = kept.imaged;
        self.schedule.bytes = kept.bytes_since_image;
        self.schedule.extra = Some(kept.extra);
        self.keeping = Some(Keeping {
            bytes: 0,
            checkpoint: Some(kept.checkpoint),
        });
        Ok(())
    }

    /// Clears the state of an earlier run, unless the executor has already replaced it.
    pub(crate) fn discard_kept(&mut self) {
        if std::mem::take(&mut self.may_hold_kept)
            && let Some(keeper) = self.machine.keeper()
        {
            keeper.clear();
        }
    }

    /// From now on the state machine keeps its state, if it can. That needs a journal.
    pub(crate) fn begin_keeping(&mut self) {
        self.keeping = self
            .machine
            .keeper()
            .map(|_| self.keeping.unwrap_or_default());
    }

    /// Makes the state machine keep its state at the next checkpoint. The old kept state is useless
    /// after an installation or a change of epoch.
    pub(super) fn keep_soon(&mut self) {
        self.keeping = self.keeping.and(Some(Keeping {
            bytes: KEEP_EVERY_BYTES,
            checkpoint: None,
        }));
    }

    /// Counts an executed decree with a body of this length, and keeps the state if that is due.
    pub(super) fn keep_if_due(&mut self, length: u64) {
        let Some(keeping) = &mut self.keeping else {
            return;
        };
        keeping.bytes += schedule::cost(length);
        if self.schedule.imaged == self.executed {
            // The snapshot replaces the journal records that startup needs to verify an older kept
            // state.
            keeping.bytes = KEEP_EVERY_BYTES;
        }
        if self.executed.0.is_multiple_of(self.limits.checkpoint_every) {
            keeping.checkpoint = Some(CheckpointResults {
                decree: self.executed,
                results: self.results,
            });
        }
        let is_due = keeping.bytes >= KEEP_EVERY_BYTES && self.chain.is_empty();
        let Some(checkpoint) = keeping.checkpoint.filter(|_| is_due) else {
            return;
        };
        if self.machine.keeper().is_none_or(Keeper::is_busy) {
            return;
        }
        keeping.bytes = 0;
        let kept = KeptState {
            decree: self.executed,
            results: self.results,
            checkpoint,
            imaged: self.schedule.imaged,
            extra: self.schedule.extra.unwrap_or(Decree::NONE),
            bytes_since_image: self.schedule.bytes,
        };
        let note = Box::new(Note {
            header: Some(kept),
            image: self.image_with(Box::new(NoState)),
        });
        if let Some(keeper) = self.machine.keeper() {
            keeper.keep(note);
        }
    }
}
