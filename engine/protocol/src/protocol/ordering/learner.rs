//! The learner: counts votes, keeps the order, and helps other learners.
//!
//! | event | rule (protocol.md section 3) |
//! |---|---|
//! | equal `Accepted(r, d, v)` from a learn quorum | `d` is decided: `v` |
//! | equal `Pulled` values from f+1 learners, or values that end in a certified chain | decided as well |
//! | the next decree is decided and its body is held | it is learned: it joins the log, is delivered and acknowledged |
//! | a gap, every T0/4 | `Pull` values from all learners, and `Fetch` bodies from any node: the digest proves them |
//!
//! Bounded: one slot for each decree in `(learned, learned + W]`, with each acceptor's vote of its
//! highest regency and one answer of each learner. Votes of different regencies never count
//! together (protocol.md section 6, S6).

use std::collections::VecDeque;

use twostep_crypto::{Context, Scope};

use crate::machine::{Lie, Path};
use crate::message::batch::Batch;
use crate::protocol::ordering::log::Log;
use crate::protocol::ordering::rules::Rules;
use crate::protocol::vote::Vote;
use crate::protocol::window::{Reset, Window};
use crate::quorum::Reported;
use crate::types::{Decree, Digest, NodeId, NodeSet, Regency, Timestamp, Value};

#[derive(Debug)]
pub struct Learner {
    slots: Window<OpenDecree>,
    /// What it learned and still keeps.
    pub log: Log,
    chain: Digest,
    /// The latest time of all batches that it learned in this run.
    pub time: Timestamp,
    highest_decided: Decree,
    /// The values up to a certified checkpoint that are still above the window, ascending, and the learner
    /// that sent them.
    certified: (VecDeque<(Decree, Value)>, NodeId),
    scope: Scope,
    learn_quorum: usize,
    pull_quorum: usize,
}

#[derive(Debug)]
struct OpenDecree {
    /// By node: its vote of its highest regency.
    votes: Box<[Option<Reported>]>,
    /// By node: its answer to a pull.
    answers: Box<[Option<Value>]>,
    decided: Option<(Value, Path)>,
    /// A body, with the regency that proposed it.
    batch: Option<(Regency, Batch)>,
}

impl Reset for OpenDecree {
    fn reset(&mut self) {
        self.votes.fill(None);
        self.answers.fill(None);
        self.decided = None;
        self.batch = None;
    }
}

impl OpenDecree {
    fn holds(&self, value: Value) -> bool {
        let batch = self.batch.as_ref();
        batch.is_some_and(|(_, batch)| batch.value() == value)
    }

    /// The decided value, if its body is not held.
    fn lacks(&self) -> Option<Value> {
        let (value, _) = self.decided?;
        (!self.holds(value)).then_some(value)
    }
}

#[derive(Debug)]
pub struct Learned {
    pub decree: Decree,
    pub batch: Batch,
    pub path: Path,
}

impl Learner {
    /// `quorums`: how many equal votes, and how many equal answers to a pull, decide.
    pub fn new(
        scope: &Scope,
        window: u64,
        nodes: usize,
        quorums: (usize, usize),
        log: Log,
    ) -> Learner {
        let slot = || OpenDecree {
            votes: vec![None; nodes].into(),
            answers: vec![None; nodes].into(),
            decided: None,
            batch: None,
        };
        Learner {
            slots: Window::new(Decree::NONE, window, slot),
            log,
            chain: Digest::ZERO,
            time: Timestamp::NONE,
            highest_decided: Decree::NONE,
            certified: (VecDeque::new(), NodeId(0)),
            scope: scope.clone(),
            learn_quorum: quorums.0,
            pull_quorum: quorums.1,
        }
    }

    pub fn learned(&self) -> Decree {
        self.slots.base()
    }

    /// The running digest of the order up to [`Learner::learned`]: see [`chain`].
    pub fn chain(&self) -> Digest {
        self.chain
    }

    /// Whether a decree is above what is learned and inside the window.
    pub fn is_open(&self, decree: Decree) -> bool {
        self.slots.contains(decree)
    }

    /// The lie that a vote shows, before it is counted. One of f+1 acceptors is correct: if they
    /// vote for other values than this learner was sent, the leader proposed two.
    pub fn lie_in(&self, acceptor: NodeId, vote: Vote, f: usize) -> Option<Lie> {
        let slot = self
            .slots
            .get(vote.decree)
            .filter(|slot| slot.decided.is_none())?;
        let same_regency = |held: &&Reported| held.psn == vote.regency;
        if let Some(before) = slot
            .votes
            .get(usize::from(acceptor.0))?
            .iter()
            .find(same_regency)
        {
            return (before.value != vote.value).then_some(Lie::TwoVotes);
        }
        let (regency, proposed) = slot.batch.as_ref()?;
        if *regency != vote.regency || proposed.value() == vote.value {
            return None;
        }
        let others = slot.votes.iter().flatten().filter(same_regency);
        (others
            .filter(|other| other.value != proposed.value())
            .count()
            == f)
            .then_some(Lie::TwoProposals)
    }

    /// Counts a vote. Returns whether it decided the decree.
    pub fn count_vote(&mut self, rules: &dyn Rules, acceptor: NodeId, vote: Vote) -> bool {
        let new = Reported {
            psn: vote.regency,
            value: vote.value,
        };
        let slot = self.slots.get_mut(vote.decree);
        let Some(slot) = slot.filter(|slot| slot.decided.is_none()) else {
            return false;
        };
        let Some(newest) = slot.votes.get_mut(usize::from(acceptor.0)) else {
            return false;
        };
        if newest.is_some_and(|newest| newest.psn >= new.psn) {
            return false;
        }
        *newest = Some(new);
        let votes = slot.votes.iter().flatten();
        let equal = votes.filter(|vote| rules.counts(**vote, new)).count();
        let decides = equal >= self.learn_quorum;
        if decides {
            slot.decided = Some((new.value, Path::Votes));
            self.highest_decided = self.highest_decided.max(vote.decree);
        }
        decides
    }

    /// Counts an answer to a pull. Returns whether to fetch the body from its sender: the answer
    /// decided the decree, or is the first with the value that votes had decided.
    pub fn count_answer(&mut self, learner: NodeId, decree: Decree, value: Value) -> bool {
        let Some(slot) = self.slots.get_mut(decree) else {
            return false;
        };
        let Some(answer) = slot.answers.get_mut(usize::from(learner.0)) else {
            return false;
        };
        let before = answer.replace(value);
        let answers = slot.answers.iter().flatten();
        let equal = answers.filter(|answer| **answer == value).count();
        if let Some((decided, _)) = slot.decided {
            return decided == value && before != Some(value) && equal == 1;
        }
        let decides = equal >= self.pull_quorum;
        if decides {
            slot.decided = Some((value, Path::Pull));
            self.highest_decided = self.highest_decided.max(decree);
        }
        decides
    }

    /// Decides the values from `first` on, which end in a certified chain. Their sender has the bodies.
    pub fn decide_certified(&mut self, first: Decree, values: Vec<Value>, sender: NodeId) {
        let values = (first.0..).map(Decree).zip(values);
        self.certified = (values.collect(), sender);
        self.open_certified();
    }

    /// Decides those that are in the window now.
    fn open_certified(&mut self) {
        let (values, sender) = &mut self.certified;
        let top = self.slots.top();
        while let Some((decree, value)) = values.pop_front_if(|(decree, _)| *decree <= top) {
            if let Some(slot) = self.slots.get_mut(decree) {
                slot.decided.get_or_insert((value, Path::Pull));
                slot.answers[usize::from(sender.0)] = Some(value);
                self.highest_decided = self.highest_decided.max(decree);
            }
        }
    }

    /// Whether a decree is open and decided.
    pub(crate) fn is_decided(&self, decree: Decree) -> bool {
        self.slots
            .get(decree)
            .is_some_and(|slot| slot.decided.is_some())
    }

    /// Whether an open decree up to this one is not decided.
    pub fn lacks_values_up_to(&self, decree: Decree) -> bool {
        let mut open = self.slots.decrees().take_while(|open| *open <= decree);
        open.any(|open| {
            self.slots
                .get(open)
                .is_some_and(|slot| slot.decided.is_none())
        })
    }

    /// Whether the body of this vote is of use: it is the decided one, or the first of its regency.
    /// A second one does not replace it: otherwise a liar could make learners fetch for ever.
    pub fn wants(&self, vote: Vote) -> bool {
        let slot = self.slots.get(vote.decree);
        slot.is_some_and(|slot| match (slot.decided, &slot.batch) {
            (Some((decided, _)), _) => decided == vote.value && !slot.holds(decided),
            (None, held) => held.as_ref().is_none_or(|(of, _)| *of < vote.regency),
        })
    }

    /// Whether a decree is decided for this value and the body is not held.
    pub fn lacks_body(&self, decree: Decree, value: Value) -> bool {
        let slot = self.slots.get(decree);
        slot.is_some_and(|slot| slot.lacks() == Some(value))
    }

    /// Whether it holds a body of another value for a decree.
    pub fn holds_another_body(&self, decree: Decree, value: Value) -> bool {
        let slot = self.slots.get(decree);
        slot.is_some_and(|slot| slot.batch.is_some() && !slot.holds(value))
    }

    /// Keeps a body that it wants.
    pub fn keep(&mut self, regency: Regency, decree: Decree, batch: Batch) {
        if let Some(slot) = self.slots.get_mut(decree) {
            slot.batch = Some((regency, batch));
        }
    }

    /// The acceptors that voted for an open decree in this regency.
    pub fn voters(&self, decree: Decree, regency: Regency) -> NodeSet {
        let votes = self.slots.get(decree).map(|slot| &slot.votes);
        let nodes = votes.into_iter().flatten().zip((0..).map(NodeId));
        let voted = nodes.filter(|(vote, _)| vote.is_some_and(|vote| vote.psn == regency));
        voted.map(|(_, node)| node).collect()
    }

    /// The next decree, if only its body is lacking.
    pub fn waits_for_body(&self) -> Option<(Decree, Value)> {
        let decree = self.learned().next();
        Some((decree, self.slots.get(decree)?.lacks()?))
    }

    /// The open decrees that are decided and whose bodies are not held, ascending.
    pub fn lacking_bodies(&self) -> impl Iterator<Item = (Decree, Value)> + '_ {
        let lacking = |decree| Some((decree, self.slots.get(decree)?.lacks()?));
        self.slots.decrees().filter_map(lacking)
    }

    pub fn highest_decided(&self) -> Decree {
        self.highest_decided
    }

    /// The learners that answered a pull with this value: they hold the body.
    pub fn answered(&self, decree: Decree, value: Value) -> impl Iterator<Item = NodeId> + '_ {
        let answers = self.slots.get(decree).map(|slot| &slot.answers);
        let nodes = answers.into_iter().flatten().zip((0..).map(NodeId));
        nodes.filter_map(move |(answer, node)| (*answer == Some(value)).then_some(node))
    }

    /// Learns the next decree, if it is decided and its body is held.
    pub fn advance(&mut self) -> Option<Learned> {
        let decree = self.learned().next();
        let slot = self.slots.get_mut(decree)?;
        let (value, path) = slot.decided?;
        let (_, batch) = slot.batch.take_if(|(_, batch)| batch.value() == value)?;
        self.append(decree, batch.clone());
        Some(Learned {
            decree,
            batch,
            path,
        })
    }

    /// Learns the next decree again, which this node had learned before it restarted.
    pub fn relearn(&mut self, decree: Decree, batch: Batch) {
        assert_eq!(decree, self.learned().next(), "learners learn in order");
        self.append(decree, batch);
        self.highest_decided = self.highest_decided.max(decree);
    }

    fn append(&mut self, decree: Decree, batch: Batch) {
        self.slots.advance(decree);
        self.chain = chain(&self.scope, self.chain, decree, batch.value());
        self.time = self.time.max(batch.time());
        self.log.push(decree, batch);
        self.open_certified();
    }

    /// Goes on above a certified snapshot with this chain, unless that much is learned already.
    pub fn resume(&mut self, decree: Decree, chain: Digest) {
        if decree <= self.learned() {
            return;
        }
        self.slots.advance(decree);
        self.log.resume(decree);
        self.chain = chain;
        self.highest_decided = self.highest_decided.max(decree);
        self.open_certified();
    }

    /// A body that it holds: of a learned decree, or of an open one.
    pub fn body(&self, decree: Decree, value: Value) -> Option<&Batch> {
        let kept = self.slots.get(decree).and_then(|slot| slot.batch.as_ref());
        let kept = kept.map(|(_, batch)| batch);
        kept.or_else(|| self.log.get(decree))
            .filter(|batch| batch.value() == value)
    }
}

/// The running digest of the order: `chain_d = H(chain_{d−1}, d, v)`.
pub fn chain(scope: &Scope, before: Digest, decree: Decree, value: Value) -> Digest {
    let mut hasher = scope.hasher(Context::Chain);
    hasher
        .update(&before.0)
        .update(&decree.0.to_le_bytes())
        .update(&value.0.0);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::ordering::rules::Standard;
    use crate::protocol::testing::scope;

    const D: Decree = Decree(1);

    fn noop() -> Batch {
        Batch::noop(&scope())
    }

    fn learner() -> Learner {
        Learner::new(&scope(), 8, 6, (5, 2), Log::new(64, 1 << 20))
    }

    /// Takes a vote for a NOOP; whether it decides.
    fn vote(learner: &mut Learner, node: u16, regency: u64, decree: Decree) -> bool {
        let vote = Vote::new(Regency(regency), decree, noop().value());
        learner.count_vote(&Standard, NodeId(node), vote)
    }

    /// Five acceptors vote for a NOOP.
    fn decide(learner: &mut Learner, decree: Decree) {
        let decided = (0..5).filter(|node| vote(learner, *node, 0, decree));
        assert_eq!(decided.count(), 1);
    }

    #[test]
    fn a_vote_counts_once_and_only_with_its_regency() {
        let mut learner = learner();
        for _ in 0..6 {
            assert!(!vote(&mut learner, 0, 0, D), "one acceptor, one vote");
        }
        for node in 1..4 {
            assert!(!vote(&mut learner, node, 0, D));
        }
        assert!(!vote(&mut learner, 4, 1, D), "another regency: S6");
        assert!(vote(&mut learner, 5, 0, D), "the fifth equal vote decides");
    }

    #[test]
    fn an_old_vote_does_not_replace_a_newer_one() {
        let mut learner = learner();
        vote(&mut learner, 0, 2, D);
        for node in 0..4 {
            assert!(!vote(&mut learner, node, 1, D));
        }
        assert!(!vote(&mut learner, 4, 1, D), "node 0 is at regency 2");
    }

    #[test]
    fn learning_is_in_order_and_needs_the_body() {
        let mut learner = learner();
        for decree in [2, 1] {
            decide(&mut learner, Decree(decree));
        }
        assert!(learner.advance().is_none(), "no body yet");
        learner.keep(Regency(0), Decree(2), noop());
        assert!(learner.advance().is_none(), "decree 1 comes first");
        assert!(learner.lacking_bodies().eq([(D, noop().value())]));
        learner.keep(Regency(0), D, noop());
        assert_eq!(learner.advance().unwrap().decree, D);
        assert_eq!(learner.advance().unwrap().decree, Decree(2));
        assert_eq!(learner.learned(), Decree(2));
    }

    #[test]
    fn the_chain_is_the_same_after_a_restart_and_after_a_snapshot() {
        let learn = |learner: &mut Learner, decree| {
            decide(learner, decree);
            learner.keep(Regency(0), decree, noop());
            assert_eq!(learner.advance().unwrap().decree, decree);
        };
        let (mut steady, mut restarted, mut installed) = (learner(), learner(), learner());
        for decree in (1..=9).map(Decree) {
            learn(&mut steady, decree);
            restarted.relearn(decree, noop());
        }
        assert_eq!(restarted.learned(), steady.learned());
        assert_eq!(restarted.chain(), steady.chain());
        assert!(!vote(&mut restarted, 0, 0, Decree(9)));

        vote(&mut installed, 0, 0, Decree(3));
        installed.resume(Decree(9), steady.chain());
        assert_eq!(installed.log.base(), Decree(9));
        for learner in [&mut steady, &mut restarted, &mut installed] {
            learn(learner, Decree(10));
        }
        assert_eq!(steady.chain(), restarted.chain());
        assert_eq!(steady.chain(), installed.chain());
        installed.resume(Decree(9), Digest::ZERO);
        assert_eq!(installed.learned(), Decree(10), "it is further already");
    }

    #[test]
    fn a_pull_needs_distinct_learners() {
        let mut learner = learner();
        let mut answer = |node| learner.count_answer(NodeId(node), D, noop().value());
        assert!(!answer(1));
        assert!(!answer(1), "the same learner twice is one");
        assert!(answer(3));
    }

    #[test]
    fn learners_that_answer_with_the_decided_value_hold_its_body() {
        let (mut learner, value) = (learner(), noop().value());
        decide(&mut learner, D);
        let mut answer = |node| learner.count_answer(NodeId(node), D, value);
        assert!(answer(2), "the body is fetched from the first one at once");
        assert!(!answer(2));
        assert!(!answer(3));
        assert!(learner.answered(D, value).eq([NodeId(2), NodeId(3)]));
    }
}
