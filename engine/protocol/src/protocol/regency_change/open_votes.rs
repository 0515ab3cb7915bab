//! Votes that no decision has followed (protocol.md section 4, "Open votes").
//!
//! Such a vote raises the frontier of its acceptor, so fresh reads and new followers wait for its
//! decree. Without a writer they would wait for ever.
//!
//! | who | sees at an interval | does |
//! |---|---|---|
//! | the leader | that an acceptor names a vote, or a proposer asks for a decree, above its proposals | fills the order up to there |
//! | another proposer | that a named vote is still open | asks the leader for that decree |
//! | | the same for the third time | counts it as work that waits |
//!
//! One acceptor's word must count, because one vote can hold up a read. That acceptor may lie, and
//! tell everybody but the leader. So a proposer judges the leader only by what it has asked for.
//!
//! *Bounds.* A liar costs W NOOPs per interval.

use std::time::Duration;

use crate::message::{Message, Status};
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, Time};

/// By then the leader was asked twice, and had an interval to begin.
const WAITS_AFTER_INTERVALS: u32 = 3;
/// An older status is that of a node that is down or cut off.
const HEARD_INTERVALS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct OpenVotes {
    /// The highest decree that others have asked for since the last interval.
    asked: Decree,
    /// As leader: the decree up to which it fills the order.
    goal: Decree,
    /// The highest vote that any acceptor had named.
    named: Awaited,
    /// This node's highest vote in the regency.
    own: Awaited,
    /// Whether the leader owes the decree of `named`.
    is_owed: bool,
}

/// A decree that must be decided. Higher ones wait until it is, so they cannot renew its time.
#[derive(Debug, Default)]
struct Awaited(Option<(Decree, Time)>);

impl Awaited {
    /// Returns the decree and its age. Once `decided` has reached it, `highest` takes its place.
    fn follow(
        &mut self,
        highest: Decree,
        decided: Decree,
        now: Time,
    ) -> Option<(Decree, Duration)> {
        let open = self.0.filter(|(decree, _)| *decree > decided);
        self.0 = open.or_else(|| (highest > decided).then_some((highest, now)));
        self.0.map(|(decree, since)| (decree, now.since(since)))
    }
}

impl OpenVotes {
    /// Whether the leader has yet to bring the order from `common` to an open vote.
    pub fn keep_waiting(&self, common: Decree) -> bool {
        self.is_owed && self.named.0.is_some_and(|(decree, _)| decree > common)
    }
}

impl RegencyChange {
    /// Call it with each own `Status`.
    pub fn watch_open_votes(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (now, member, common) = (turn.now, turn.member, self.common());
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        let patience = suspicion.request_patience();
        let votes = &mut suspicion.open_votes;
        if statuses(turn).count() < member.quorums().learn {
            // No leader could decide anything, or this node would not hear of it.
            *votes = OpenVotes::default();
            return;
        }
        let last = last_votable(ordering.checkpoints.low, ordering, member);
        let named = statuses(turn).map(|status| status.voted);
        let named = named.filter(|voted| *voted <= last).max();
        let named = named.unwrap_or_default();
        votes.goal = votes.goal.max(named).max(std::mem::take(&mut votes.asked));

        let open = votes.named.follow(named, common, now);
        let is_open_for =
            |intervals: u32| open.filter(|(_, age)| *age >= member.interval() * intervals);
        votes.is_owed = is_open_for(WAITS_AFTER_INTERVALS).is_some();
        let own = ordering.highest_vote_in_regency();
        if let Some((decree, _)) = is_open_for(1).filter(|(decree, _)| *decree > own) {
            let (leader, holds_body) = (member.configuration.leader(ordering.regency), false);
            turn.send_to(leader, &Message::AskProposal { decree, holds_body });
        }

        // A correct leader leaves no gap below its own proposal, so other decrees excuse nothing.
        let own = votes.own.follow(own, common.max(ordering.learned()), now);
        if own.is_some_and(|(_, age)| age >= patience) && turn.outbox.is_writable() {
            votes.own = Awaited::default();
            turn.agenda.suspect = true;
        }
    }

    /// Another node waits for a decree. This one may not have proposed it.
    pub fn on_wanted(&mut self, decree: Decree, ordering: &Ordering, member: &Member) {
        let last = last_votable(ordering.highest_proposed(), ordering, member);
        if let Some(suspicion) = self.suspicion.as_mut().filter(|_| decree <= last) {
            suspicion.open_votes.asked = suspicion.open_votes.asked.max(decree);
        }
    }

    /// As leader: the decree up to which to fill an idle order.
    pub fn fill_for_open_votes(&self) -> Option<Decree> {
        Some(self.suspicion.as_ref()?.open_votes.goal)
    }
}

/// The recent statuses of the acceptors, this node's among them.
fn statuses<'t>(turn: &'t Turn<'_>) -> impl Iterator<Item = Status> + 't {
    let recent = |node: NodeId| {
        let (status, at) = turn.peers.status(node)?;
        (turn.now.since(at) <= turn.member.interval() * HEARD_INTERVALS).then_some(status)
    };
    turn.member.acceptors().iter().filter_map(recent)
}

/// No correct acceptor votes above this decree, unless a checkpoint above `low` is certified.
fn last_votable(low: Decree, ordering: &Ordering, member: &Member) -> Decree {
    let end = ordering.checkpoints.ending().end;
    low.plus(member.window()).min(end)
}
