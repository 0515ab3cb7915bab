//! The notes of the decrees that a learner has executed before their decision.
//!
//! The executor adds a note, and the loop adds the vote on which it rests. Together they say: if the
//! values of this chain are decided, the decree has this note. That stays true after a rollback.
//!
//! *Bound.* A learner executes at most the depth of a chain beyond its last decided decree.

use std::collections::VecDeque;

use super::notes::{ExecutedDecree, Note};
use crate::protocol::vote::Vote;

#[derive(Debug, Default)]
pub(crate) struct TentativeNotes {
    /// Ascending by decree.
    notes: VecDeque<(ExecutedDecree, Option<Vote>)>,
    last_replaced: u64,
}

impl TentativeNotes {
    pub fn add(&mut self, new: ExecutedDecree) {
        self.drop_from(new.note.decree);
        self.notes.push_back((new, None));
    }

    /// Returns false if the decree is decided and executed by now.
    pub fn on_answered(&mut self, vote: Vote) -> bool {
        let mut all = self.notes.iter_mut();
        let found = all.rfind(|(one, _)| one.note.decree == vote.decree.0);
        found.map(|(_, own)| *own = Some(vote)).is_some()
    }

    /// None until the node has answered.
    pub fn get(&self, decree: u64) -> Option<(&ExecutedDecree, Vote)> {
        let (one, vote) = self
            .notes
            .iter()
            .rfind(|(one, _)| one.note.decree == decree)?;
        Some((one, (*vote)?))
    }

    /// The newest decree that the node has answered, or 0.
    pub fn newest(&self) -> u64 {
        let newest = self.notes.iter().rev().find_map(|(_, vote)| *vote);
        newest.map_or(0, |vote| vote.decree.0)
    }

    /// The newest decree whose tentative note may have been wrong. Followers need its body again.
    pub fn last_replaced(&self) -> u64 {
        self.last_replaced
    }

    pub fn on_executed(&mut self, note: &Note) {
        while let Some((old, _)) = self
            .notes
            .pop_front_if(|(one, _)| one.note.decree <= note.decree)
        {
            if old.note != *note {
                self.last_replaced = self.last_replaced.max(note.decree);
            }
        }
    }

    pub fn clear(&mut self) {
        self.drop_from(0);
    }

    fn drop_from(&mut self, decree: u64) {
        while let Some((old, _)) = self.notes.pop_back_if(|(one, _)| one.note.decree >= decree) {
            self.last_replaced = self.last_replaced.max(old.note.decree);
        }
    }
}
