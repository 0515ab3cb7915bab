//! When a learner makes the block that is due, and when it first asks who is up.

use std::time::{Duration, Instant};

use twostep_engine::NodeId;
use twostep_engine::types::NodeSet;

use crate::abci::block::Header;
use crate::abci::turns::Turns;

/// If a block is late by this time, a learner asks who is up. It asks again as often.
pub const LOOK_EVERY: Duration = Duration::from_millis(250);

/// What a learner knows about its next block.
pub struct View<'a> {
    pub newest: &'a Header,
    /// None while no block is needed, or the application is not ready for one.
    pub due_at: Option<Instant>,
    /// When the oldest waiting transaction came.
    pub waits_since: Option<Instant>,
    /// Whether the application has committed no block since its start.
    pub is_cold: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Wait(Duration),
    /// Take a census of the learners, and tell them these wishes.
    Ask {
        wants_block: bool,
        wants_turn: bool,
    },
    Make,
}

pub struct Schedule {
    me: NodeId,
    learners: NodeSet,
    /// When the next block first became due.
    first_due_at: Option<Instant>,
    /// Since then it is due, a quorum can make it, and this learner has not failed at it.
    due_since: Option<Instant>,
    asked_at: Option<Instant>,
}

impl Schedule {
    pub fn new(me: NodeId, learners: NodeSet) -> Schedule {
        Schedule {
            me,
            learners,
            first_due_at: None,
            due_since: None,
            asked_at: None,
        }
    }

    pub fn on_block(&mut self, turns: &mut Turns, now: Instant) {
        turns.on_height_took(now - self.first_due_at.take().unwrap_or(now));
        self.due_since = None;
    }

    pub fn step(&mut self, view: &View<'_>, turns: &Turns, now: Instant) -> Step {
        if view.due_at.is_none_or(|at| at > now) {
            self.due_since = None;
            return Step::Wait(view.due_at.map_or(LOOK_EVERY, |at| at - now));
        }
        self.first_due_at.get_or_insert(now);
        let is_named = self.is_named(turns);
        let wants_turn = turns.starves(view.waits_since, now)
            || turns.knows_neglected_wish((self.me, self.learners.len()), now);
        // A learner that has not approved its newest block may lag.
        let is_current = !view.newest.is_genesis() && turns.seen == view.newest.hash;
        // Only a wish protects its turn from a rival that names it and then overtakes it.
        let needs_wish = wants_turn && turns.is_shunned(self.me, now);
        if is_named && is_current && !needs_wish {
            return Step::Make;
        }
        let late_at = turns.heard_at.max(*self.due_since.get_or_insert(now)) + LOOK_EVERY;
        let wants_block = wants_turn || view.is_cold;
        let first = if wants_block || is_named {
            now
        } else {
            late_at
        };
        let ask_at = self.asked_at.map_or(first, |at| first.max(at + LOOK_EVERY));
        if ask_at > now {
            return Step::Wait(ask_at - now);
        }
        self.asked_at = Some(now);
        Step::Ask {
            wants_block,
            wants_turn,
        }
    }

    /// Takes the learners that are `able` to make the block, or None without a quorum. Returns whether this
    /// learner makes it now.
    pub fn on_census(&mut self, able: Option<NodeSet>, turns: &Turns, now: Instant) -> bool {
        let Some((able, due_since)) = able.zip(self.due_since) else {
            self.due_since = None;
            return false;
        };
        let late_at = turns.heard_at.max(due_since) + LOOK_EVERY;
        let turn_at = late_at + turns.patience() * turns.rank(self.me, able);
        !turns.is_judging() && (self.is_named(turns) || turn_at <= now)
    }

    /// The learner asks who is up before its next attempt, and lets those before it in the ring try first.
    pub fn on_failure(&mut self, turns: &mut Turns, now: Instant) {
        turns.seen.clear();
        (self.due_since, self.asked_at) = (None, Some(now));
    }

    fn is_named(&self, turns: &Turns) -> bool {
        turns.rank(self.me, self.learners) == 0
    }
}
