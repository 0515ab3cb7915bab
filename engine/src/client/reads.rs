//! Reads that are not ordered: which answers the client believes (protocol.md section 12).
//! [`crate::protocol::reads`] has the half of the nodes.
//!
//! The client takes a reply that f+1 learners gave equally (mode `crash`: one), each from a state
//! with a decree in `[floor, R]`. The highest of these decrees is its next floor.
//!
//! | rule | why |
//! |---|---|
//! | f+1 equal replies | one of them is from a correct learner |
//! | none below the floor | the state has all that the client has seen |
//! | none above R, the newest decree that f+1 replicas have reached | a liar cannot put the next floor out of reach |
//! | the *highest* of them is the next floor | nobody knows which of the replies is from a correct learner, and so from which state. No later read shows an older one |
//! | a read of the newest state has the `frontier`-th smallest frontier of all acceptors as its floor, at least | this many frontiers never hide a decided decree ([`Quorums::frontier`](crate::quorum::Quorums)) |

use std::ops::Range;

use crate::equal_answers::EqualAnswers;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// How new the state must be that answers a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It has all that this client has seen: its calls, and its earlier reads. It may lack what others
    /// have just changed. etcd calls such reads serializable.
    Stale,
    /// The same, and the state has this decree: one that another client has seen.
    After(Decree),
    /// It has every call of any client that ended before the read began. Such reads are
    /// linearizable.
    Fresh,
}

/// How a read ended that was not ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOutcome<'a> {
    /// Enough learners gave this answer.
    Answered {
        /// A read that names this decree sees no older state. The answer itself may be from a slightly older one, but not from
        /// before the decree that the read asked for.
        decree: Decree,
        /// `None` if the state machine has no answer, or one above `reply_bytes_max`.
        reply: Option<&'a [u8]>,
    },
    /// Too few equal answers came in time. Let the cluster order the question
    /// ([`ClientCore::ask`](super::ClientCore::ask)).
    Unanswered,
}

/// A read under way.
#[derive(Debug)]
pub(super) struct Read {
    /// The host's name for it.
    pub(super) token: u64,
    pub(super) question: Vec<u8>,
    pub(super) fresh: bool,
    /// The client has seen this decree.
    pub(super) floor: Decree,
    /// When the present round began, and when it times out.
    pub(super) begun: Time,
    pub(super) due: Time,
    /// How many rounds may follow this one.
    pub(super) repeats_left: u8,
    /// The learners that got the question in this round, and those that got it a second time.
    pub(super) asked: NodeSet,
    pub(super) asked_again: NodeSet,
    /// Those that got it in earlier rounds. None in the first round.
    asked_before: Option<NodeSet>,
    /// The acceptors that got `AskFrontier`.
    pub(super) asked_for_frontier: NodeSet,
    answers: EqualAnswers<Answer>,
    /// Ascending, one of each acceptor.
    frontiers: Vec<Decree>,
    told_frontier: NodeSet,
}

#[derive(Debug)]
struct Answer {
    decree: Decree,
    reply: Option<Vec<u8>>,
}

impl Read {
    pub(super) fn new(
        token: u64,
        question: &[u8],
        fresh: bool,
        floor: Decree,
        wait: Range<Time>,
    ) -> Read {
        Read {
            token,
            question: question.to_vec(),
            fresh,
            floor,
            begun: wait.start,
            due: wait.end,
            repeats_left: 0,
            asked: NodeSet::EMPTY,
            asked_again: NodeSet::EMPTY,
            asked_before: None,
            asked_for_frontier: NodeSet::EMPTY,
            answers: EqualAnswers::default(),
            frontiers: Vec::new(),
            told_frontier: NodeSet::EMPTY,
        }
    }

    /// Begins another round. Answers to the earlier ones still count.
    pub(super) fn repeat(&mut self, wait: Range<Time>) {
        let before = self.asked_before.unwrap_or(NodeSet::EMPTY);
        self.asked_before = Some(before.union(self.asked));
        self.asked = NodeSet::EMPTY;
        self.asked_again = NodeSet::EMPTY;
        self.asked_for_frontier = NodeSet::EMPTY;
        self.repeats_left -= 1;
        (self.begun, self.due) = (wait.start, wait.end);
    }

    pub(super) fn is_persistent(&self) -> bool {
        self.repeats_left > 0 || self.is_repeated()
    }

    pub(super) fn is_repeated(&self) -> bool {
        self.asked_before.is_some()
    }

    pub(super) fn has_asked(&self, node: NodeId) -> bool {
        self.asked.contains(node) || self.asked_before.is_some_and(|them| them.contains(node))
    }

    /// A leader with its lease has named the newest decree. That replaces the frontiers.
    pub(super) fn on_newest(&mut self, decree: Decree) {
        self.fresh = false;
        self.floor = self.floor.max(decree);
    }

    pub(super) fn on_answer(&mut self, from: NodeId, decree: Decree, reply: Option<&[u8]>) {
        let reply = reply.map(<[u8]>::to_vec);
        self.answers.add(from, Answer { decree, reply });
    }

    pub(super) fn on_frontier(&mut self, from: NodeId, decree: Decree) {
        if self.told_frontier.insert(from) {
            let place = self.frontiers.partition_point(|one| *one < decree);
            self.frontiers.insert(place, decree);
        }
    }

    /// The decree that the state must have. None while too few acceptors have told their frontier. More of
    /// them can only lower it.
    pub(super) fn needed(&self, frontier: usize) -> Option<Decree> {
        if !self.fresh {
            return Some(self.floor);
        }
        let shown = self.frontiers.get(frontier - 1)?;
        Some(self.floor.max(*shown))
    }

    /// The reply that enough learners gave from states with decrees in `[needed, newest]`, with the highest
    /// of these.
    pub(super) fn agreed(
        &self,
        needed: Decree,
        newest: Decree,
        quorum: usize,
    ) -> Option<(Decree, Option<&[u8]>)> {
        let (reply, senders) = self.answers.agreed(quorum, |one| {
            (needed..=newest)
                .contains(&one.decree)
                .then_some(one.reply.as_deref())
        })?;
        Some((self.answers.of(senders).map(|one| one.decree).max()?, reply))
    }

    /// Forgets the answers from states without the decree `needed`, and returns who gave them. Does so once
    /// for each learner: the next answer of a correct one is new enough.
    pub(super) fn take_outdated(&mut self, needed: Decree) -> NodeSet {
        let outdated = self
            .answers
            .senders(|one| one.decree < needed)
            .minus(self.asked_again);
        self.answers.remove(outdated);
        self.asked_again = self.asked_again.union(outdated);
        outdated
    }

    /// Whether all learners of this round have answered.
    pub(super) fn is_complete(&self) -> bool {
        !self.asked.is_empty() && self.asked.minus(self.answers.senders(|_| true)).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEWEST: Decree = Decree(9);

    /// A read whose answers are from learners 0, 1, …
    fn read(fresh: bool, answers: &[(u64, &[u8])]) -> Read {
        let mut read = Read::new(0, b"?", fresh, Decree(4), Time(0)..Time(1));
        for (from, (decree, reply)) in (0..).map(NodeId).zip(answers) {
            read.on_answer(from, Decree(*decree), Some(reply));
        }
        read
    }

    fn agreed(answers: &[(u64, &[u8])]) -> Option<u64> {
        let read = read(false, answers);
        let (decree, reply) = read.agreed(Decree(4), NEWEST, 2)?;
        assert_eq!(reply, Some(&b"a"[..]));
        Some(decree.0)
    }

    #[test]
    fn the_highest_decree_of_the_equal_replies_in_range_counts() {
        assert_eq!(agreed(&[(5, b"a"), (7, b"b")]), None);
        assert_eq!(agreed(&[(5, b"a"), (7, b"b"), (6, b"a")]), Some(6));
        assert_eq!(agreed(&[(3, b"a"), (5, b"a")]), None, "below the floor");
        assert_eq!(agreed(&[(10, b"a"), (5, b"a")]), None, "out of reach");
        assert_eq!(agreed(&[(10, b"a"), (9, b"a"), (4, b"a")]), Some(9));
    }

    #[test]
    fn a_learner_counts_once_with_its_last_answer() {
        let mut read = read(false, &[(5, b"a")]);
        read.on_answer(NodeId(0), Decree(6), Some(b"a"));
        assert!(read.agreed(Decree(4), NEWEST, 2).is_none());
        read.on_answer(NodeId(1), Decree(5), None);
        assert!(read.agreed(Decree(4), NEWEST, 2).is_none());
        read.on_answer(NodeId(1), Decree(5), Some(b"a"));
        let agreed = read.agreed(Decree(4), NEWEST, 2);
        assert_eq!(agreed, Some((Decree(6), Some(&b"a"[..]))));
        assert_eq!(read.take_outdated(Decree(6)), NodeSet::one(NodeId(1)));
        assert!(read.agreed(Decree(4), NEWEST, 2).is_none());
        read.on_answer(NodeId(1), Decree(5), None);
        assert!(read.take_outdated(Decree(6)).is_empty(), "it lies");
    }

    #[test]
    fn the_newest_state_has_the_third_smallest_frontier() {
        let mut read = read(true, &[]);
        let mut after = |from, decree| {
            read.on_frontier(NodeId(from), Decree(decree));
            read.needed(3).map(|decree| decree.0)
        };
        assert_eq!(after(0, u64::MAX), None);
        assert_eq!(after(1, 7), None);
        assert_eq!(after(1, 8), None, "an acceptor counts once");
        assert_eq!(after(2, 6), Some(u64::MAX), "a liar is among them");
        assert_eq!(after(3, 6), Some(7), "more of them correct that");
        assert_eq!(after(4, 1), Some(6));
        assert_eq!(after(5, 2), Some(6));
        assert_eq!(after(6, 3), Some(4), "not below what the client has seen");
    }
}
