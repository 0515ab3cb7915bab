//! The algorithm of appendix C of "Fast Byzantine Paxos", for the lesson and the exhaustive model.
//!
//! With learners that never fail, 3f+1 acceptors decide in two message delays: a learner takes 2f+1
//! equal votes of one round. A new leader asks *all* learners what they have learned, and shows their
//! signed answers to the acceptors.
//!
//! The paper does not say that an answer is also a promise. It must be: votes of an earlier round may
//! still be on their way, and the learner could learn from them what the new leader never hears of.

/// Acceptors for one liar, and the equal votes that decide.
pub const ACCEPTORS: usize = 4;
pub const LEARN_QUORUM: usize = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Learner {
    /// It ignores votes of lower rounds.
    pub round: u64,
    pub learned: Option<u8>,
}

impl Learner {
    /// Answers the leader of `round`, unless it has answered a later one.
    pub fn report(self, round: u64) -> Option<Learner> {
        (round > self.round).then_some(Learner { round, ..self })
    }

    /// Counts the votes for one value in one round. None if it learns nothing.
    pub fn count(self, round: u64, value: u8, votes: usize) -> Option<Learner> {
        let learned = Some(value);
        (round >= self.round && votes >= LEARN_QUORUM).then_some(Learner { learned, ..self })
    }
}

/// Whether acceptors may vote for `value` after the first round. `reports`: the answer of each learner,
/// if it has come.
pub fn allows(reports: &[Option<Learner>], value: u8) -> bool {
    let agrees = |report: Learner| report.learned.is_none_or(|learned| learned == value);
    reports.iter().all(|report| report.is_some_and(agrees))
}
