//! Which bodies a learner lacks, and who probably has them. `body_sources` fetches them.
//!
//! ```text
//!  snapshot      log.base()    learned        learned + W
//!     ├─ refetching ─┤············├── the window ──┼── backlog ──┤
//! ```

use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::learner::Learner;
use crate::protocol::state_transfer::StateTransfer;
use crate::protocol::state_transfer::backlog::Backlog;
use crate::protocol::state_transfer::pull::{PULL_MAX, has_ended, known};
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeSet};

impl StateTransfer {
    /// Asks other nodes for the missing bodies, as far as their windows have room.
    pub fn fetch_bodies(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let Some(learner) = &ordering.learner else {
            return;
        };
        let (member, known) = (turn.member, known(ordering, turn.member));
        let leader = member.configuration.leader(ordering.regency);
        let missed_up_to = self
            .live
            .missed_up_to(leader, learner.learned(), known, turn);
        let missed_up_to = missed_up_to.max(learner.learned());
        self.review_backlog(learner, known, turn);
        if let Some(backlog) = &mut self.backlog
            && !backlog.begin_burst(learner, known, &self.bodies, &mut self.long_pulls, turn)
        {
            return self.bodies.sources.rest();
        }
        let mut missing = self.dropped_bodies(ordering);
        // Most gaps close by themselves before the first pull is due.
        if self.pull.up_to > Decree::NONE {
            let ahead = self.backlog.iter().flat_map(|it| it.lacking(learner));
            let lacking = learner.lacking_bodies().chain(ahead);
            missing.extend(lacking.filter(|(decree, value)| {
                !self.live.holds(*decree, *value) && ordering.body(*decree, *value).is_none()
            }));
        }
        // After the end of an epoch the leader may have left, and the others do not wait long.
        let missed = match has_ended(ordering) {
            true => missing.len(),
            false => missing.partition_point(|(decree, _)| *decree <= missed_up_to),
        };
        if missed < missing.len() {
            self.live.ping(leader, known, turn);
        }
        let learned_by_others = ordering
            .progress(member)
            .max(ordering.checkpoints.certified.low());
        let holders = |decree, value| {
            let have_learned = member.learners().minus(ordering.acks.lacking(decree));
            let learners = have_learned.union(learner.answered(decree, value).collect());
            // Above this, only acceptors and a learner that drips may have the body.
            match decree > learned_by_others {
                true => learners.union(member.acceptors()),
                false => learners,
            }
            .minus(NodeSet::one(member.me))
        };
        self.bodies.fetch(&missing[..missed], holders, turn);
    }

    /// Begins or ends the work on a [`Backlog`].
    fn review_backlog(&mut self, learner: &Learner, known: Decree, turn: &Turn<'_>) {
        let learned = learner.learned();
        if self.pull.at.is_none() || !self.bodies.is_distant() {
            self.backlog = None;
            return;
        }
        self.backlog
            .take_if(|backlog| backlog.is_over(learned, known, turn.member));
        if self.pull.times > 0 && known.since(learned) > PULL_MAX {
            self.backlog
                .get_or_insert_with(|| Backlog::new(learned, known, turn.now));
        }
    }
}
