//! Counts the learners' answers to a retried call.
//!
//! Answers are equal if they have the same decree and the same reply (protocol.md section 5.2).
//!
//! A learner that may still execute the request sends nothing. It answers the retried copy once its
//! decree is executed.

use twostep_crypto::{Context, digest_unscoped};

use crate::equal_answers::EqualAnswers;
use crate::message::{Outcome, Reply};
use crate::types::{Decree, Digest, NodeId, NodeSet, SessionId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyKind {
    /// Executed, with the digest of the reply.
    Executed(Digest),
    /// Executed, but the learner does not have the reply any more.
    ReplyGone,
    /// The session that an Open made.
    Opened(SessionId),
    /// No learner will ever execute it.
    SessionLapsed,
    SeqReused,
    Stale,
}

/// The answers to one call.
#[derive(Debug, Default)]
pub(super) struct Tally(EqualAnswers<(ReplyKind, Decree)>);

impl Tally {
    /// Prepares for the next call.
    pub(super) fn reset(&mut self) {
        self.0.clear();
    }

    /// Takes the answer of a learner. Returns whether `quorum` learners agree with it now.
    pub(super) fn add(&mut self, quorum: usize, from: NodeId, reply: &Reply<'_>) -> bool {
        ReplyKind::of(&reply.outcome).is_some_and(|kind| {
            self.0.add(from, (kind, reply.decree));
            self.0.senders(|one| *one == (kind, reply.decree)).len() >= quorum
        })
    }

    /// The learners that executed the request, as far as they say.
    pub(super) fn executed_by(&self) -> NodeSet {
        use ReplyKind::{SeqReused, SessionLapsed, Stale};
        self.0
            .senders(|(kind, _)| !matches!(kind, SessionLapsed | SeqReused | Stale))
    }
}

impl ReplyKind {
    /// `None` for outcomes that are not final.
    fn of(outcome: &Outcome<'_>) -> Option<ReplyKind> {
        Some(match outcome {
            Outcome::Executed(reply) => ReplyKind::Executed(digest_unscoped(Context::Reply, reply)),
            Outcome::ExecutedReplyGone => ReplyKind::ReplyGone,
            Outcome::Opened(session) => ReplyKind::Opened(*session),
            Outcome::SessionLapsed => ReplyKind::SessionLapsed,
            Outcome::SeqReused => ReplyKind::SeqReused,
            Outcome::Stale => ReplyKind::Stale,
            Outcome::ExecutedDigest(_) | Outcome::TooFar => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Seq;

    const QUORUM: usize = 2;

    #[derive(Default)]
    struct Answers {
        tally: Tally,
    }

    impl Answers {
        /// Whether enough learners agree with this answer now.
        fn add(&mut self, from: u16, decree: u64, outcome: Outcome<'_>) -> bool {
            let reply = Reply {
                session: SessionId::NONE,
                seq: Seq(1),
                decree: Decree(decree),
                outcome,
            };
            self.tally.add(QUORUM, NodeId(from), &reply)
        }
    }

    #[test]
    fn equal_answers_of_distinct_learners_win() {
        let mut answers = Answers::default();
        assert!(!answers.add(0, 5, Outcome::Executed(b"x")));
        // One learner counts once.
        assert!(!answers.add(0, 5, Outcome::Executed(b"x")));
        // Another decree is another answer.
        assert!(!answers.add(1, 6, Outcome::Executed(b"x")));
        // Another reply is another answer.
        assert!(!answers.add(2, 5, Outcome::Executed(b"y")));
        assert!(answers.add(3, 5, Outcome::Executed(b"x")));
    }

    #[test]
    fn refusals_count_if_they_are_final() {
        let mut answers = Answers::default();
        for learner in 0..4 {
            assert!(!answers.add(learner, 0, Outcome::TooFar));
        }
        assert!(!answers.add(0, 0, Outcome::SessionLapsed));
        assert!(!answers.add(1, 0, Outcome::Stale));
        assert!(answers.add(2, 0, Outcome::SessionLapsed));
        assert!(answers.tally.executed_by().is_empty());
        assert!(!answers.add(2, 5, Outcome::ExecutedReplyGone));
        assert!(answers.tally.executed_by().contains(NodeId(2)));
    }
}
