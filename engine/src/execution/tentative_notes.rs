//! The notes of the decrees that a learner has executed before their decision.
//!
//! The executor adds a note, and the loop adds the vote on which it rests. Together they say: if the
//! values of this chain are decided, the decree has this note. That stays true after a rollback.
//!
//! An acceptor that is no learner has only votes.
//!
//! *Bound.* A learner executes at most the depth of a chain beyond its last decided decree.

use std::collections::VecDeque;

use super::notes::{ExecutedDecree, Note};
use crate::protocol::vote::Vote;

/// An acceptor keeps this many votes for followers. Older ones are decided by now.
const BARE_VOTES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct TentativeNotes {
    /// Ascending by decree.
    notes: VecDeque<(ExecutedDecree, Option<Vote>)>,
    last_replaced: u64,
    /// Those of an acceptor that is no learner, with their epochs. Ascending by decree.
    bare_votes: VecDeque<(u32, Vote)>,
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

    /// Returns false if it has this vote already.
    pub fn add_bare_vote(&mut self, epoch: u32, vote: Vote) -> bool {
        if self.bare_votes.back() == Some(&(epoch, vote)) {
            return false;
        }
        while self
            .bare_votes
            .pop_back_if(|(_, old)| old.decree >= vote.decree)
            .is_some()
        {}
        if self.bare_votes.len() == BARE_VOTES_MAX {
            self.bare_votes.pop_front();
        }
        self.bare_votes.push_back((epoch, vote));
        true
    }

    /// The first one from this decree on.
    pub fn bare_vote_from(&self, decree: u64) -> Option<(u32, Vote)> {
        let place = self
            .bare_votes
            .partition_point(|(_, vote)| vote.decree.0 < decree);
        self.bare_votes.get(place).copied()
    }

    /// The newest decree that the node has answered, or 0.
    pub fn newest(&self) -> u64 {
        let newest = self.notes.iter().rev().find_map(|(_, vote)| *vote);
        let bare = self.bare_votes.back().map(|(_, vote)| *vote);
        newest.or(bare).map_or(0, |vote| vote.decree.0)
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
        self.bare_votes.clear();
    }

    fn drop_from(&mut self, decree: u64) {
        while let Some((old, _)) = self.notes.pop_back_if(|(one, _)| one.note.decree >= decree) {
            self.last_replaced = self.last_replaced.max(old.note.decree);
        }
    }
}
