//! A state machine that does nothing, to measure the cost of ordering alone.

use std::io;

use crate::execution::state_machine::{ChunkSource, Context, SnapshotReader, StateMachine, Undo};
use crate::types::Digest;

/// Has no state, and replies to every operation with no bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Null;

impl StateMachine for Null {
    fn execute(&mut self, _context: &Context, _operation: &[u8], _reply: &mut Vec<u8>) {}

    fn digest(&self) -> Digest {
        Digest::ZERO
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Null)
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        if chunks.next(&mut Vec::new())? {
            let what =
                "an empty state has no chunks: this snapshot belongs to another state machine";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(())
    }

    fn undo(&mut self) -> Option<&mut dyn Undo> {
        // A box of no bytes allocates nothing.
        Some(Box::leak(Box::new(NothingToUndo)))
    }
}

/// If `Null` itself were an [`Undo`], programs could find two methods named `release` on it.
struct NothingToUndo;

impl Undo for NothingToUndo {
    fn savepoint(&mut self) {}

    fn roll_back(&mut self) {}

    fn release(&mut self) {}
}

impl SnapshotReader for Null {
    fn next(&mut self, _chunk: &mut Vec<u8>) -> io::Result<bool> {
        Ok(false)
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
