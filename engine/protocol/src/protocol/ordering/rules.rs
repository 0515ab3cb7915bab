//! The rules that tests replace with deliberately wrong versions: pure functions of small data.
//!
//! | rule | default | what a wrong one breaks (protocol.md section 6) |
//! |---|---|---|
//! | an acceptor votes | [`vote_rule`] | S1: votes below the promise |
//! | votes count together | equal votes, [`Quorums::learn`] of them | S6: votes of different regencies |
//! | reports make a voucher | [`voucher_rule`] | S3: one signer several times |
//! | a voucher binds | [`select`] | S7: pairs of value and psn |
//! | mode `lean`: a decree is disputed | [`names_two_values`] | the report of a lying leader hides what was chosen |
//! | a leader chooses a time | the (f+1)-th smallest clock | f wrong clocks decide it |
//! | mode `lean`: a node keeps a time when its clock is set back | only one that f+1 clocks reached | clocks that slip one after the other add up |
//! | an acceptor looks at its clock | unless a value is bound; in mode `lean` always | a recovery after clocks were set back |
//! | a leader holds back the time | f+1 learners say so | one of them deposes good leaders |
//! | a node without its disk abstains | see [`crate::protocol::lost_disk`] | S12: until a window has passed |
//!
//! A replica and the exhaustive model use the same [`Rules`], so the model checks what runs. A
//! replica holds [`Standard`] in a box, so each rule costs one indirect call.

use crate::machine::Refusal;
use crate::protocol::lost_disk::RejoinPoint;
use crate::quorum::{Choice, FaultModel, Quorums, Reported, names_two_values, select};
use crate::types::{Decree, NodeId, NodeSet, Regency, Value};

/// What the vote rule knows of an acceptor and one open decree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptorState {
    pub promised: Regency,
    /// What the plan of that regency says of the decree. None while the acceptor lacks the plan.
    pub plan: Option<Choice>,
    pub vote: Option<Reported>,
}

/// What an acceptor does about a proposal that it does not refuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteDecision {
    /// It makes the vote durable, then sends it to the learners.
    Vote,
    /// It has voted so already, and only sends the vote again.
    Retransmit,
}

/// Judges a proposal for an open decree (protocol.md section 3, "Acceptor on Propose(r, d, v)").
pub fn vote_rule(
    state: &AcceptorState,
    regency: Regency,
    value: Value,
) -> Result<VoteDecision, Refusal> {
    if regency < state.promised {
        return Err(Refusal::OldRegency);
    }
    let plan = state.plan.filter(|_| regency == state.promised);
    match plan.ok_or(Refusal::NoPlan)? {
        Choice::Must(bound) if bound != value => return Err(Refusal::AgainstPlan),
        Choice::Must(_) | Choice::Free => {}
    }
    match state.vote.filter(|vote| vote.psn == regency) {
        Some(vote) if vote.value != value => Err(Refusal::SecondValue),
        Some(_) => Ok(VoteDecision::Retransmit),
        None => Ok(VoteDecision::Vote),
    }
}

/// Whether one report of each signer makes a voucher: exactly n − f, of different acceptors. One
/// key that signs all of them proves nothing (protocol.md section 6, S3).
pub fn voucher_rule(quorums: &Quorums, signers: &[NodeId]) -> bool {
    let distinct: NodeSet = signers.iter().copied().collect();
    signers.len() == quorums.report && distinct.len() == quorums.report
}

/// All rules. The defaults are those of protocol.md section 3.
pub trait Rules {
    /// See [`vote_rule`].
    fn vote(
        &self,
        state: &AcceptorState,
        regency: Regency,
        value: Value,
    ) -> Result<VoteDecision, Refusal> {
        vote_rule(state, regency, value)
    }

    fn learn(&self, quorums: &Quorums) -> usize {
        quorums.learn
    }

    /// Whether two votes for a decree count together: if they are equal, regency included (S6).
    fn counts(&self, earlier: Reported, new: Reported) -> bool {
        earlier == new
    }

    /// See [`voucher_rule`].
    fn voucher(&self, quorums: &Quorums, signers: &[NodeId]) -> bool {
        voucher_rule(quorums, signers)
    }

    /// What the reports of a voucher bind; see [`select`].
    fn select(&self, quorums: &Quorums, reports: &[Option<Reported>], genuine: &[Value]) -> Choice {
        select(quorums, reports, genuine)
    }

    /// Mode `lean`: whether these reports dispute what their leader proposed for a decree. Then its
    /// own report must not be in the voucher.
    fn disputes(&self, reports: &[Option<Reported>]) -> bool {
        names_two_values(reports)
    }

    /// Mode `lean`: whether a report with this newest plan says anything in a voucher whose reports
    /// have these.
    fn is_newest(&self, plan: Regency, plans: &[Regency]) -> bool {
        plans.iter().all(|other| *other <= plan)
    }

    /// Which of these clocks gives a new value its time. They are those of n − f acceptors or more, ascending
    /// (protocol.md section 11).
    fn clock(&self, f: usize, clocks: &[u64]) -> u64 {
        clocks[f]
    }

    /// Which of the same clocks a correct one has reached.
    fn reached_clock(&self, f: usize, clocks: &[u64]) -> u64 {
        clocks[clocks.len() - 1 - f]
    }

    /// Mode `lean`: which time a node keeps when its wall clock, which showed `own`, is set.
    /// `reached` is the last result of [`reached_clock`](Self::reached_clock).
    fn kept_clock(&self, own: u64, reached: u64) -> u64 {
        own.min(reached)
    }

    /// Whether an acceptor looks at its clock before it votes. In mode `fab`, f+1 correct acceptors
    /// did for what is `bound`. In mode `lean` perhaps none did.
    fn looks_at_clock(&self, model: FaultModel, bound: bool) -> bool {
        match model {
            FaultModel::Fab => !bound,
            FaultModel::Lean => true,
            FaultModel::Crash => false,
        }
    }

    /// How many learners must say that the time is late.
    fn late(&self, quorums: &Quorums) -> usize {
        quorums.progress
    }

    /// Until when a node without its disk abstains, whose newest certified checkpoint is `low`.
    /// `found` is what the others' promises say, once enough have answered.
    fn rejoin_point(
        &self,
        found: Option<RejoinPoint>,
        _low: Decree,
        _window: u64,
    ) -> Option<RejoinPoint> {
        found
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Standard;

impl Rules for Standard {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Digest;

    const A: Value = Value(Digest([1; 32]));
    const B: Value = Value(Digest([2; 32]));
    const FREE: Option<Choice> = Some(Choice::Free);

    fn vote(psn: u64, value: Value) -> Reported {
        Reported {
            psn: Regency(psn),
            value,
        }
    }

    fn judge(
        promised: u64,
        plan: Option<Choice>,
        vote: Option<Reported>,
        proposed: Reported,
    ) -> Result<VoteDecision, Refusal> {
        let state = AcceptorState {
            promised: Regency(promised),
            plan,
            vote,
        };
        vote_rule(&state, proposed.psn, proposed.value)
    }

    #[test]
    fn one_value_per_regency() {
        let voted = Some(vote(0, A));
        assert_eq!(judge(0, FREE, None, vote(0, A)), Ok(VoteDecision::Vote));
        assert_eq!(
            judge(0, FREE, voted, vote(0, A)),
            Ok(VoteDecision::Retransmit)
        );
        assert_eq!(judge(0, FREE, voted, vote(0, B)), Err(Refusal::SecondValue));
        assert_eq!(judge(1, FREE, voted, vote(1, B)), Ok(VoteDecision::Vote));
    }

    #[test]
    fn a_report_promises_every_lower_regency() {
        // protocol.md section 6, S1: the printed rule allows a first vote for psn 0 even then.
        assert_eq!(judge(1, FREE, None, vote(0, A)), Err(Refusal::OldRegency));
    }

    #[test]
    fn no_vote_without_the_plan_or_against_it() {
        assert_eq!(judge(1, None, None, vote(1, A)), Err(Refusal::NoPlan));
        assert_eq!(judge(1, FREE, None, vote(2, A)), Err(Refusal::NoPlan));
        let (must, voted) = (Some(Choice::Must(A)), Some(vote(0, B)));
        assert_eq!(judge(1, must, voted, vote(1, B)), Err(Refusal::AgainstPlan));
        assert_eq!(judge(1, must, voted, vote(1, A)), Ok(VoteDecision::Vote));
    }

    #[test]
    fn a_voucher_is_n_minus_f_reports_of_different_acceptors() {
        let quorums = Quorums::new(FaultModel::Fab, 1, 6, 4, 4).expect("the sizes of the model");
        let complete = |signers: &[u16]| {
            let signers: Vec<NodeId> = signers.iter().copied().map(NodeId).collect();
            Standard.voucher(&quorums, &signers)
        };
        assert!(complete(&[0, 1, 2, 3, 4]) && complete(&[5, 3, 1, 0, 4]));
        assert!(!complete(&[0, 1, 2, 3]), "4f");
        assert!(!complete(&[0, 1, 2, 3, 4, 5]), "n");
        assert!(!complete(&[0, 1, 2, 3, 3]), "S3");
        assert!(!complete(&[2; 5]), "S3");
        assert!(!complete(&[0, 1, 2, 3, 4, 4]), "one too many");
    }

    #[test]
    fn votes_of_different_regencies_do_not_count_together() {
        assert!(Standard.counts(vote(1, A), vote(1, A)));
        assert!(!Standard.counts(vote(0, A), vote(1, A)), "S6");
        assert!(!Standard.counts(vote(1, B), vote(1, A)));
    }
}
