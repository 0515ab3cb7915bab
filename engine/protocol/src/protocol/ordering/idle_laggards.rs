//! With 2f+1 learners: helps a learner that lacks a decree while the order is idle.
//!
//! f+1 learners may have acknowledged a decree, f of them liars. Then a single correct one has it, and
//! cannot convince the others. They need the votes of all correct acceptors, or a certified checkpoint.
//! In a busy cluster the next checkpoint comes by itself.
//!
//! | who | sees a learner that is up and stays behind | does |
//! |---|---|---|
//! | the leader | for an interval | repeats its next proposals to all acceptors, and fills the order up to the next checkpoint |
//! | every proposer | for three intervals | counts that as work that waits, so a leader that does neither is replaced |
//!
//! *Bounds.* A learner that pretends to be behind costs K NOOPs and [`REPEATED_MAX`] proposals per interval.

use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::proposer::message_bytes;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, NodeSet};

const HELPED_AFTER_INTERVALS: u32 = 1;
const WAITS_AFTER_INTERVALS: u32 = 3;

/// How many proposals the leader repeats for one learner.
const REPEATED_MAX: u64 = 16;

impl Ordering {
    /// Whether a learner waits for help from the leader, or the epoch has to go on.
    pub fn keeps_waiting(&self, turn: &Turn<'_>) -> bool {
        !self.laggards(WAITS_AFTER_INTERVALS, turn).is_empty() || self.goal(turn.member).is_some()
    }

    /// As leader: the checkpoint up to which to fill an idle order.
    pub fn fill_for_laggards(&self, turn: &Turn<'_>) -> Option<Decree> {
        let every = turn.member.configuration.limits().checkpoint_every;
        let progress = self.progress(turn.member);
        let waits = !self.laggards(HELPED_AFTER_INTERVALS, turn).is_empty();
        waits.then(|| Decree(progress.0.next_multiple_of(every)))
    }

    /// As leader: sends the next proposals that a laggard lacks to all acceptors again. Some may have missed
    /// them, or voted only in an earlier regency.
    pub fn repeat_for_laggards(&self, turn: &mut Turn<'_>) {
        let (member, regency) = (turn.member, self.regency);
        let Some(proposer) = self.proposer.as_ref().filter(|_| member.leads(regency)) else {
            return;
        };
        let laggards = self.laggards(HELPED_AFTER_INTERVALS, turn);
        let Some(learned) = laggards.iter().map(|node| self.acks.of(node)).min() else {
            return;
        };
        let (mut room, copies) = (proposer.room_to_repeat(), member.acceptors().len() as u64);
        for decree in (1..=REPEATED_MAX).map(|place| learned.plus(place)) {
            if let Some(batch) = proposer.sent(decree).filter(|_| room > 0) {
                let proposal = member.propose(regency, decree, batch.clone());
                turn.repeat_proposal(member.acceptors(), &proposal);
                room = room.saturating_sub(message_bytes(batch) * copies);
            }
        }
    }

    /// The learners that are up and have been behind f+1 others for at least this long. Those below the newest
    /// checkpoint are left out: they pull the certified values.
    fn laggards(&self, intervals: u32, turn: &Turn<'_>) -> NodeSet {
        let (member, low) = (turn.member, self.checkpoints.low);
        if member.quorums().pulls_suffice() {
            return NodeSet::EMPTY;
        }
        let progress = self.progress(member);
        let patience = member.interval() * intervals;
        let lags = |node: &NodeId| {
            let behind = (low..progress).contains(&self.acks.of(*node));
            behind && turn.peers.behind_for(*node, turn.now) >= patience
        };
        member.learners().iter().filter(lags).collect()
    }
}
