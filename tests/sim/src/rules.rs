//! Wrong rules (protocol.md section 6). The checkers and the exhaustive model must find a violation
//! with each.
//!
//! Each replaces functions of [`RIGHT`]; the rest is the production replica. The model in
//! `tests/tests/model` searches all histories of one decree, and [`crate::mutants`] runs whole
//! clusters.

use twostep_engine::machine::Refusal;
use twostep_engine::protocol::ordering::rules::{
    AcceptorState, Rules, Standard, VoteDecision, vote_rule, voucher_rule,
};
use twostep_engine::quorum::{Choice, FaultModel, Quorums, Reported, names_two_values, select};
use twostep_engine::types::{NodeId, Regency, Value};

/// The functions of the engine's [`Rules`]. All wrong rules have this one type, so the compiler
/// builds the replica once for all of them.
#[derive(Clone, Copy, Debug)]
pub struct RuleSet {
    pub vote: fn(&AcceptorState, Regency, Value) -> Result<VoteDecision, Refusal>,
    pub learn: fn(&Quorums) -> usize,
    pub counts: fn(Reported, Reported) -> bool,
    pub voucher: fn(&Quorums, &[NodeId]) -> bool,
    pub select: fn(&Quorums, &[Option<Reported>], &[Value]) -> Choice,
    pub disputes: fn(&[Option<Reported>]) -> bool,
    pub is_newest: fn(Regency, &[Regency]) -> bool,
    pub clock: fn(usize, &[u64]) -> u64,
    pub kept_clock: fn(u64, u64) -> u64,
    pub looks_at_clock: fn(FaultModel, bool) -> bool,
    pub late: fn(&Quorums) -> usize,
}

impl Rules for RuleSet {
    fn vote(
        &self,
        state: &AcceptorState,
        regency: Regency,
        value: Value,
    ) -> Result<VoteDecision, Refusal> {
        (self.vote)(state, regency, value)
    }
    fn learn(&self, quorums: &Quorums) -> usize {
        (self.learn)(quorums)
    }
    fn counts(&self, earlier: Reported, new: Reported) -> bool {
        (self.counts)(earlier, new)
    }
    fn voucher(&self, quorums: &Quorums, signers: &[NodeId]) -> bool {
        (self.voucher)(quorums, signers)
    }
    fn select(&self, quorums: &Quorums, reports: &[Option<Reported>], genuine: &[Value]) -> Choice {
        (self.select)(quorums, reports, genuine)
    }
    fn disputes(&self, reports: &[Option<Reported>]) -> bool {
        (self.disputes)(reports)
    }
    fn is_newest(&self, plan: Regency, plans: &[Regency]) -> bool {
        (self.is_newest)(plan, plans)
    }
    fn clock(&self, f: usize, clocks: &[u64]) -> u64 {
        (self.clock)(f, clocks)
    }
    fn kept_clock(&self, own: u64, reached: u64) -> u64 {
        (self.kept_clock)(own, reached)
    }
    fn looks_at_clock(&self, model: FaultModel, bound: bool) -> bool {
        (self.looks_at_clock)(model, bound)
    }
    fn late(&self, quorums: &Quorums) -> usize {
        (self.late)(quorums)
    }
}

/// The production rules.
pub const RIGHT: RuleSet = RuleSet {
    vote: vote_rule,
    learn: |quorums| Standard.learn(quorums),
    counts: |earlier, new| Standard.counts(earlier, new),
    voucher: voucher_rule,
    select,
    disputes: names_two_values,
    is_newest: |plan, plans| Standard.is_newest(plan, plans),
    clock: |f, clocks| Standard.clock(f, clocks),
    kept_clock: |own, reached| Standard.kept_clock(own, reached),
    looks_at_clock: |model, bound| Standard.looks_at_clock(model, bound),
    late: |quorums| Standard.late(quorums),
};

/// S1: an acceptor without a vote accepts psn 0 even after a report (the paper's rule (i), taken
/// literally).
pub const S1_LITERAL: RuleSet = RuleSet {
    vote: |state, regency, value| match state.vote {
        None if regency == Regency(0) => Ok(VoteDecision::Vote),
        _ => vote_rule(state, regency, value),
    },
    ..RIGHT
};

/// S3: a voucher may repeat signers.
pub const S3_REPEATED_SIGNER: RuleSet = RuleSet {
    voucher: |quorums, signers| signers.len() == quorums.report,
    ..RIGHT
};

/// S6: a learner counts votes of different regencies together.
pub const S6_ANY_REGENCY: RuleSet = RuleSet {
    counts: |earlier, new| earlier.value == new.value,
    ..RIGHT
};

/// S7: `select` counts equal pairs of value and psn.
pub const S7_PAIRS: RuleSet = RuleSet {
    select: |quorums, reports, _| {
        let pairs = || reports.iter().flatten();
        let binds =
            |pair: &&Reported| pairs().filter(|other| other == pair).count() >= quorums.must;
        let bound = pairs().find(binds);
        bound.map_or(Choice::Free, |pair| Choice::Must(pair.value))
    },
    ..RIGHT
};

/// An acceptor votes in a regency below the one that it promised.
pub const ACCEPT_BELOW_PROMISE: RuleSet = RuleSet {
    vote: |state, regency, value| {
        let promised = state.promised.min(regency);
        vote_rule(&AcceptorState { promised, ..*state }, regency, value)
    },
    ..RIGHT
};

/// 4f reports make a voucher. As many of them bind as before.
pub const VOUCHER_OF_4F: RuleSet = RuleSet {
    voucher: |quorums, signers| voucher_rule(&one_report_less(quorums), signers),
    select: |quorums, reports, genuine| select(&one_report_less(quorums), reports, genuine),
    ..RIGHT
};

fn one_report_less(quorums: &Quorums) -> Quorums {
    let report = quorums.report - 1;
    Quorums { report, ..*quorums }
}

/// A learner decides with one vote less.
pub const LEARN_QUORUM_LESS_ONE: RuleSet = RuleSet {
    learn: |quorums| quorums.learn - 1,
    ..RIGHT
};

// `tests/agreed_time.rs` runs those of section 11.

/// A new value gets the f-th smallest clock of the acceptors.
pub const SMALLEST_CLOCK: RuleSet = RuleSet {
    clock: |f, clocks| clocks[f - 1],
    ..RIGHT
};

/// A new value gets the f-th largest one.
pub const LARGEST_CLOCK: RuleSet = RuleSet {
    clock: |f, clocks| clocks[clocks.len() - f],
    ..RIGHT
};

/// Mode `lean`: a node keeps whatever its wall clock has shown.
pub const KEEPS_OWN_CLOCK: RuleSet = RuleSet {
    kept_clock: |own, _| own,
    ..RIGHT
};

/// Acceptors look at their clocks even if a value is bound.
pub const CLOCK_UNDER_MUST: RuleSet = RuleSet {
    looks_at_clock: |_, _| true,
    ..RIGHT
};

/// One learner is enough to say that the leader holds back the time.
pub const ONE_LATE_LEARNER: RuleSet = RuleSet {
    late: |quorums| quorums.learners,
    ..RIGHT
};

// Only the model searches the following.

/// An acceptor does not hold the leader to the plan.
pub const WITHOUT_PLAN: RuleSet = RuleSet {
    vote: |state, regency, value| {
        let plan = Some(Choice::Free);
        vote_rule(&AcceptorState { plan, ..*state }, regency, value)
    },
    ..RIGHT
};

/// An acceptor votes for each value that it is offered in a regency.
pub const SECOND_VOTE: RuleSet = RuleSet {
    vote: |state, regency, value| {
        let vote = state.vote.filter(|vote| vote.value == value);
        vote_rule(&AcceptorState { vote, ..*state }, regency, value)
    },
    ..RIGHT
};

/// An acceptor that voted once refuses every other value for ever: safe, and stuck.
pub const STUBBORN: RuleSet = RuleSet {
    vote: |state, regency, value| match state.vote {
        Some(vote) if vote.value != value => Err(Refusal::AgainstPlan),
        _ => vote_rule(state, regency, value),
    },
    ..RIGHT
};

/// Mode `crash`: `select` takes the value of the lowest psn.
pub const LOWEST_PSN: RuleSet = RuleSet {
    select: |_, reports, _| {
        let oldest = reports.iter().flatten().min_by_key(|report| report.psn);
        oldest.map_or(Choice::Free, |report| Choice::Must(report.value))
    },
    ..RIGHT
};

/// Mode `lean`: the report of a leader counts, although others name two values that it proposed.
pub const DISPUTED_LEADER_REPORTS: RuleSet = RuleSet {
    disputes: |_| false,
    ..RIGHT
};

/// Mode `lean`: nobody asks the referee, and what two acceptors dispute is free.
pub const NO_REFEREE: RuleSet = RuleSet {
    select: |quorums, reports, _| select(quorums, reports, &[]),
    ..RIGHT
};

/// Mode `lean`: several reported values leave the decree free.
pub const SEVERAL_ARE_FREE: RuleSet = RuleSet {
    select: |quorums, reports, genuine| {
        if names_two_values(reports) {
            return Choice::Free;
        }
        select(quorums, reports, genuine)
    },
    ..RIGHT
};

/// Mode `lean`: votes of all regencies count, as in mode `fab`.
pub const VOTES_OF_ALL_PLANS: RuleSet = RuleSet {
    is_newest: |_, _| true,
    disputes: |reports| {
        let named = || reports.iter().flatten();
        named().any(|one| named().any(|other| one.psn == other.psn && one.value != other.value))
    },
    ..RIGHT
};

/// Mode `lean`: the reports with the oldest plan count.
pub const OLDEST_PLAN: RuleSet = RuleSet {
    is_newest: |plan, plans| plans.iter().all(|other| *other >= plan),
    ..RIGHT
};
