//! A correct acceptor of mode `lean`: what the rules read, and what it sent.

use twostep_engine::protocol::ordering::rules::{AcceptorState, Rules};
use twostep_engine::types::Regency;
use twostep_sim::rules::RuleSet;

use super::super::acceptor::{ModelValue, Plan, REGENCIES_MAX, Vote};
use super::super::learners::Voter;

/// What a report says: the regency of the newest plan that the acceptor took up, and its vote there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Report {
    pub plan: u8,
    pub vote: Option<ModelValue>,
}

/// The value with a time far ahead, in models with clocks.
pub const FAR: ModelValue = ModelValue(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acceptor {
    pub promised: u8,
    /// Whether its clock is too far behind the time of [`FAR`] to vote for that.
    pub behind: bool,
    /// What it would report now.
    pub taken: Report,
    /// What its newest plan binds.
    pub plan: Plan,
    /// Per regency: the report that it sent on entering it, if it entered it.
    pub reports: [Option<Report>; REGENCIES_MAX],
    /// Per regency: the values in the votes that it sent to learners, one bit for each.
    pub sent_votes: [u8; REGENCIES_MAX],
}

impl Acceptor {
    /// Enters a regency: promises it and reports.
    pub fn entered(mut self, regency: u8) -> Acceptor {
        assert!(regency > self.promised, "a regency is entered once");
        self.promised = regency;
        self.reports[usize::from(regency)] = Some(self.taken);
        self
    }

    /// The acceptor after it takes up the plan of its regency, with a vote for what it binds. `None` if
    /// it does not.
    pub fn taken_up(mut self, rules: &RuleSet, regency: u8, plan: Plan) -> Option<Acceptor> {
        if regency != self.promised || regency <= self.taken.plan {
            return None;
        }
        self.taken = Report {
            plan: regency,
            vote: None,
        };
        self.plan = plan;
        match plan {
            Plan::Free => Some(self),
            Plan::Must(value) => self.voted(rules, regency, value),
        }
    }

    /// The acceptor after it votes for this proposal. `None` if it does not.
    pub fn voted(mut self, rules: &RuleSet, regency: u8, value: ModelValue) -> Option<Acceptor> {
        let plan = (regency == self.taken.plan).then_some(self.plan);
        if !self.allows(rules, regency, value, plan) || self.taken.vote == Some(value) {
            return None;
        }
        self.taken.vote = Some(value);
        Some(self.told(regency, value))
    }

    /// The acceptor after it sends learners a vote, whether or not its reports will show it.
    pub fn told(mut self, regency: u8, value: ModelValue) -> Acceptor {
        self.sent_votes[usize::from(regency)] |= 1 << value.0;
        self
    }

    /// Whether the vote rule allows a vote, given this plan.
    pub fn allows(
        &self,
        rules: &RuleSet,
        regency: u8,
        value: ModelValue,
        plan: Option<Plan>,
    ) -> bool {
        if self.behind && value == FAR {
            return false;
        }
        let votes = self.sent_votes[usize::from(regency)];
        let first = u8::try_from(votes.trailing_zeros()).expect("a byte has few bits");
        let vote = (votes != 0).then_some(Vote {
            psn: regency,
            value: ModelValue(first),
        });
        let state = AcceptorState {
            promised: Regency(u64::from(self.promised)),
            plan: plan.map(Plan::choice),
            vote: vote.map(Vote::reported),
        };
        let regency = Regency(u64::from(regency));
        rules.vote(&state, regency, value.engine_value()).is_ok()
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
