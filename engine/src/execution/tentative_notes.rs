//! The notes of the decrees that a learner has executed before their decision.
//!
//! The executor adds a note, and the loop adds the vote on which it rests. Together they say: if the
//! values of this chain are decided, the decree has this note. That stays true after a rollback.
//!
//! *Bound.* A learner executes at most the depth of a chain beyond its last decided decree.

use std::collections::VecDeque;

use super::notes::ExecutedDecree;
use crate::protocol::vote::Vote;

/// Ascending by decree.
#[derive(Debug, Default)]
pub(crate) struct TentativeNotes(VecDeque<(ExecutedDecree, Option<Vote>)>);

impl TentativeNotes {
    pub fn add(&mut self, new: ExecutedDecree) {
        self.0.retain(|(one, _)| one.note.decree < new.note.decree);
        self.0.push_back((new, None));
    }

    /// Returns false if the decree is decided and executed by now.
    pub fn on_answered(&mut self, vote: Vote) -> bool {
        let mut all = self.0.iter_mut();
        let found = all.rfind(|(one, _)| one.note.decree == vote.decree.0);
        found.map(|(_, own)| *own = Some(vote)).is_some()
    }

    /// None until the node has answered.
    pub fn get(&self, decree: u64) -> Option<(&ExecutedDecree, Vote)> {
        let (one, vote) = self.0.iter().rfind(|(one, _)| one.note.decree == decree)?;
        Some((one, (*vote)?))
    }

    /// The newest decree that the node has answered, or 0.
    pub fn newest(&self) -> u64 {
        let newest = self.0.iter().rev().find_map(|(_, vote)| *vote);
        newest.map_or(0, |vote| vote.decree.0)
    }

    pub fn on_executed(&mut self, decree: u64) {
        self.0.retain(|(one, _)| one.note.decree > decree);
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}
