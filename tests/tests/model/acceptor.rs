//! A correct acceptor of the model, in a few bytes: what the rules read, and what it sent.
//!
//! Links lose and reorder, so a message may arrive at any later time. The acceptor keeps everything
//! that it sent, and the network needs no state of its own.

use twostep_engine::protocol::ordering::rules::{AcceptorState, Rules, VoteDecision};
use twostep_engine::quorum::{Choice, Reported};
use twostep_engine::types::{Digest, Regency, Value};
use twostep_sim::rules::RuleSet;

use super::learners::Voter;

/// The largest number of regencies that a state has room for.
pub const REGENCIES_MAX: usize = 5;

/// A value of the decree: 0 is A, 1 is B and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModelValue(pub u8);

impl ModelValue {
    pub fn engine_value(self) -> Value {
        Value(Digest([self.0; 32]))
    }

    pub fn of(value: Value) -> ModelValue {
        ModelValue(value.0.0[0])
    }
}

impl std::fmt::Display for ModelValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", char::from(b'A' + self.0))
    }
}

/// A vote for the decree; in a report, the newest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote {
    pub psn: u8,
    pub value: ModelValue,
}

impl Vote {
    pub fn reported(self) -> Reported {
        Reported {
            psn: Regency(u64::from(self.psn)),
            value: self.value.engine_value(),
        }
    }
}

/// What a voucher binds: [`Choice`] in one byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Plan {
    #[default]
    Free,
    Must(ModelValue),
}

impl Plan {
    pub fn of(choice: Choice) -> Plan {
        match choice {
            Choice::Free => Plan::Free,
            Choice::Must(value) => Plan::Must(ModelValue::of(value)),
        }
    }

    pub fn allows(self, value: ModelValue) -> bool {
        self == Plan::Free || self == Plan::Must(value)
    }

    pub fn choice(self) -> Choice {
        match self {
            Plan::Free => Choice::Free,
            Plan::Must(value) => Choice::Must(value.engine_value()),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acceptor {
    pub promised: u8,
    /// The plan of that regency; kept only where plans and proposals are steps of their own.
    pub plan: Option<Plan>,
    pub vote: Option<Vote>,
    /// Per regency: the report that it sent on entering it, if it entered it; inside, the vote
    /// reported.
    pub reports: [Option<Option<Vote>>; REGENCIES_MAX],
    /// Per regency: the values in the votes that it sent to learners, one bit for each.
    pub sent_votes: [u8; REGENCIES_MAX],
}

impl Acceptor {
    /// Enters a regency: promises it and reports.
    pub fn entered(mut self, regency: u8) -> Acceptor {
        assert!(regency > self.promised, "a regency is entered once");
        self.promised = regency;
        self.plan = None;
        self.reports[usize::from(regency)] = Some(self.vote);
        self
    }

    /// The acceptor after it votes for this proposal with this plan; `None` if it does not vote. A
    /// proposal of a higher regency comes with that regency's voucher, so the acceptor enters
    /// first.
    pub fn voted(
        mut self,
        rules: &RuleSet,
        regency: u8,
        value: ModelValue,
        plan: Option<Plan>,
    ) -> Option<Acceptor> {
        if regency > self.promised {
            self = self.entered(regency);
        }
        if self.judged(rules, regency, value, plan) != Some(VoteDecision::Vote) {
            return None;
        }
        self.vote = Some(Vote {
            psn: regency,
            value,
        });
        self.sent_votes[usize::from(regency)] |= 1 << value.0;
        Some(self)
    }

    /// The verdict of the vote rule on a proposal, given this plan; `None` if the rule refuses it.
    pub fn judged(
        &self,
        rules: &RuleSet,
        regency: u8,
        value: ModelValue,
        plan: Option<Plan>,
    ) -> Option<VoteDecision> {
        let state = AcceptorState {
            promised: Regency(u64::from(self.promised)),
            plan: plan.map(Plan::choice),
            vote: self.vote.map(Vote::reported),
        };
        rules
            .vote(&state, Regency(u64::from(regency)), value.engine_value())
            .ok()
    }
}

impl Voter for Acceptor {
    fn promised(&self) -> u8 {
        self.promised
    }

    fn sent_votes(&self) -> &[u8; REGENCIES_MAX] {
        &self.sent_votes
    }
}
