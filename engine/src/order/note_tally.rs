//! When a follower may believe the note of a decree (`engine/docs/lean.md`, "Followers").
//!
//! | it has | why the note is true |
//! |---|---|
//! | f+1 equal digests after the decision | one sender is correct |
//! | n − f equal votes for a chain, and f+1 equal digests among them | the votes decide the chain, and a correct learner has executed it |
//!
//! In the second row, a learner that sends the digest after the decision counts as a voter. If it is
//! correct, the note is true anyway. If it lies, it could have sent the vote, too.

use super::held::ChainVote;
use crate::configuration::Configuration;
use crate::equal_answers::EqualAnswers;
use crate::execution::link::NoteDigest;
use crate::types::{NodeId, NodeSet, Time};

/// Who must agree in one epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Thresholds {
    epoch: u32,
    acceptors: NodeSet,
    learners: NodeSet,
    votes: usize,
    notes: usize,
}

/// What the learners have said about one decree.
#[derive(Debug, Default)]
pub(super) struct NoteTally {
    decided: EqualAnswers<NoteDigest>,
    /// An acceptor that is no learner sends no digest.
    tentative: EqualAnswers<(ChainVote, Option<NoteDigest>)>,
    /// With the time at which enough answers were equal.
    pub agreed: Option<(NoteDigest, Time)>,
}

impl Thresholds {
    pub fn of(configuration: &Configuration) -> Thresholds {
        Thresholds {
            epoch: configuration.epoch().0,
            acceptors: configuration.acceptors(),
            learners: configuration.learners(),
            votes: configuration.quorums().learn,
            notes: configuration.quorums().reply,
        }
    }

    /// The acceptors that are no learners.
    pub fn bare_voters(&self) -> NodeSet {
        self.acceptors.minus(self.learners)
    }

    fn can_decide(&self, voters: NodeSet) -> bool {
        voters.len() - voters.minus(self.acceptors).len() >= self.votes
    }
}

impl NoteTally {
    /// `vote` is None for a digest after the decision.
    pub fn add(
        &mut self,
        from: NodeId,
        vote: Option<ChainVote>,
        digest: Option<NoteDigest>,
        thresholds: &Thresholds,
        now: Time,
    ) {
        match (vote, digest) {
            (None, Some(digest)) => self.decided.add(from, digest),
            (Some(vote), _) if vote.epoch == thresholds.epoch => {
                self.tentative.add(from, (vote, digest));
            }
            // Another epoch has other acceptors.
            _ => return,
        }
        if self.agreed.is_some() {
            return;
        }
        let after_decision = self
            .decided
            .agreed(thresholds.notes, |digest| Some(*digest));
        let agreed = after_decision
            .map(|(digest, _)| digest)
            .or_else(|| self.before_decision(thresholds));
        self.agreed = agreed.map(|digest| (digest, now));
    }

    pub fn has_tentative_of(&self, node: NodeId) -> bool {
        self.tentative.of(NodeSet::one(node)).next().is_some()
    }

    /// Whether some learner calls the decree decided.
    pub fn is_claimed(&self) -> bool {
        self.decided.count() > 0
    }

    fn before_decision(&self, thresholds: &Thresholds) -> Option<NoteDigest> {
        let mut notes = self
            .tentative
            .iter()
            .filter_map(|&(vote, digest)| Some((vote, digest?)));
        let found = notes.find(|&(vote, digest)| {
            let decided = self.decided.senders(|other| *other == digest);
            let voters = self.tentative.senders(|other| other.0 == vote);
            let noted = self
                .tentative
                .senders(|other| *other == (vote, Some(digest)));
            thresholds.can_decide(voters.union(decided))
                && noted.union(decided).len() >= thresholds.notes
        });
        found.map(|(_, digest)| digest)
    }
}
