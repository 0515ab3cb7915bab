//! The acceptor: votes for at most one value per regency and decree.
//!
//! | event | rule (protocol.md section 3) |
//! |---|---|
//! | `Propose(r, d, v)` | vote if [`vote_rule`] allows it, `d` is open, and the body is held and authentic |
//! | `Stored(vote)` | send `Accepted(r, d, v)` to every learner |
//! | after T0/4, T0/2, then each T0 | retransmit to each learner that has not acknowledged `d` |
//! | a checkpoint c is certified | `low := c`; everything up to c is pruned |
//!
//! Two learn quorums share a correct acceptor, which votes once per `(r, d)`. So one regency
//! decides at most one value. Across regencies, a promise keeps this safe: an acceptor that reports
//! to a new leader never votes in a lower regency again.
//!
//! Cost: each decree costs one journal record, and one message to each learner. Each leader change
//! costs one signature.
//!
//! [`vote_rule`]: crate::protocol::ordering::rules::vote_rule

use std::sync::Arc;
use std::time::Duration;

use crate::machine::Refusal;
use crate::message::batch::Batch;
use crate::message::{EndorsedPlan, ReportedVote};
use crate::protocol::ordering::rules::{AcceptorState, Rules, VoteDecision};
use crate::protocol::plan::Plan;
use crate::protocol::vote::{Proposal, Vote};
use crate::protocol::window::Window;
use crate::quorum::{Choice, Reported};
use crate::timing::retransmission::{Earliest, Resend};
use crate::types::{Decree, Regency, Time, Timestamp, Value};

#[derive(Debug)]
pub struct Acceptor {
    /// The acceptor never votes in a regency below this one.
    promised: Regency,
    /// What the acceptor may vote for in the promised regency. None until the leader has shown its
    /// voucher.
    plan: Option<Plan>,
    /// Mode `lean`: the newest plan that it adopted, of the regency of all its votes.
    endorsed: Option<Arc<EndorsedPlan>>,
    votes: Window<Option<OpenVote>>,
    /// The highest decree for which it ever voted.
    highest: Decree,
    /// The highest regency in which it holds a vote, and its highest decree there.
    newest: (Regency, Decree),
    /// When the first vote is due for retransmission.
    resend: Earliest,
}

#[derive(Debug)]
struct OpenVote {
    proposal: Proposal,
    /// Whether the vote is durable and was sent.
    sent: bool,
    resend: Resend,
}

impl Acceptor {
    /// An acceptor that has promised nothing. In regency 0 it may vote for any value in each
    /// decree.
    pub fn new(window: u64) -> Acceptor {
        let nothing = std::iter::empty();
        Acceptor::restore(
            window,
            Decree::NONE,
            Regency(0),
            Some(Plan::open()),
            nothing,
        )
    }

    /// Restores an acceptor from its journal. It retransmits all these votes, because it does not
    /// know which ones it sent.
    pub fn restore(
        window: u64,
        low: Decree,
        promised: Regency,
        plan: Option<Plan>,
        votes: impl Iterator<Item = Proposal>,
    ) -> Acceptor {
        let mut acceptor = Acceptor {
            promised,
            plan,
            endorsed: None,
            votes: Window::empty(low, window),
            highest: low,
            newest: (Regency(0), Decree::NONE),
            resend: Earliest::default(),
        };
        for proposal in votes {
            let decree = proposal.decree;
            acceptor.vote(proposal);
            let vote = acceptor.votes.entry_mut(decree).expect("just voted there");
            (vote.sent, vote.resend) = (true, Resend::overdue());
            acceptor.resend.note(&vote.resend);
        }
        acceptor
    }

    /// Its votes for open decrees, ascending.
    pub fn votes(&self) -> impl Iterator<Item = Vote> + '_ {
        let votes = self.votes.entries();
        votes.map(|(_, open)| open.proposal.vote())
    }

    /// The latest time among its votes for open decrees.
    pub(crate) fn latest_time(&self) -> Option<Timestamp> {
        let votes = self.votes.entries();
        votes.map(|(_, open)| open.proposal.batch.time()).max()
    }

    pub fn promised(&self) -> Regency {
        self.promised
    }

    pub fn plan_held(&self) -> bool {
        self.plan.is_some()
    }

    /// Applies the vote rule to a proposal. The node does this first, because the body costs more
    /// to parse and verify.
    pub fn judge(&self, rules: &dyn Rules, vote: Vote) -> Result<VoteDecision, Refusal> {
        let (regency, decree) = (vote.regency, vote.decree);
        let open = self.votes.get(decree).ok_or(Refusal::OutsideWindow)?;
        // All decrees up to the base of the plan are decided, but the plan does not name their
        // values. The window moves past them once the certificate is stored.
        let base = self.plan.as_ref().map_or(Decree::NONE, Plan::base);
        if regency == self.promised && decree <= base {
            return Err(Refusal::OutsideWindow);
        }
        let state = AcceptorState {
            promised: self.promised,
            plan: self.plan.as_ref().map(|plan| plan.choice(decree)),
            vote: open.as_ref().map(|open| Reported {
                psn: open.proposal.regency,
                value: open.proposal.batch.value(),
            }),
        };
        rules.vote(&state, regency, vote.value)
    }

    /// Casts a vote that [`Acceptor::judge`] allowed. The caller stores it, then sends it.
    pub fn vote(&mut self, proposal: Proposal) {
        self.has_voted(proposal.decree);
        self.newest = self.newest.max((proposal.regency, proposal.decree));
        let slot = self.votes.get_mut(proposal.decree);
        *slot.expect("judged before: the decree is open") = Some(OpenVote {
            proposal,
            sent: false,
            resend: Resend::default(),
        });
    }

    /// Others may have seen its vote for this decree, although it no longer needs it.
    pub fn has_voted(&mut self, decree: Decree) {
        self.highest = self.highest.max(decree);
    }

    /// The highest decree for which it ever voted.
    pub fn highest(&self) -> Decree {
        self.highest
    }

    /// The highest decree for which it voted in this regency, unless it has voted in a later one.
    pub(crate) fn highest_in(&self, regency: Regency) -> Option<Decree> {
        (self.newest.0 == regency).then_some(self.newest.1)
    }

    /// Notes that the node sent the vote for the first time. Does nothing if a newer vote has
    /// replaced it.
    pub fn mark_sent(&mut self, vote: Vote, now: Time, t0: Duration) {
        let open = self.votes.entry_mut(vote.decree);
        if let Some(open) = open.filter(|open| open.proposal.regency == vote.regency) {
            (open.sent, open.resend) = (true, Resend::said(now, t0));
            self.resend.note(&open.resend);
        }
    }

    /// Its newest vote for an open decree, sent or not.
    pub fn vote_for(&self, decree: Decree) -> Option<Vote> {
        self.votes.entry(decree).map(|open| open.proposal.vote())
    }

    /// Whether its newest vote for an open decree was sent.
    pub fn has_sent(&self, decree: Decree) -> bool {
        self.votes.entry(decree).is_some_and(|open| open.sent)
    }

    pub fn deadline(&self) -> Option<Time> {
        self.resend.at()
    }

    /// Calls `send` with each vote that is due, except for `acknowledged` decrees.
    pub fn retransmit(
        &mut self,
        now: Time,
        t0: Duration,
        acknowledged: impl Fn(Decree) -> bool,
        mut send: impl FnMut(Vote),
    ) {
        let mut next = Earliest::default();
        for decree in self.votes.decrees() {
            let open = self.votes.entry_mut(decree);
            let Some(open) = open.filter(|open| open.resend.at().is_some()) else {
                continue;
            };
            if acknowledged(decree) {
                open.resend.stop();
            } else if open.resend.due(now, t0) {
                send(open.proposal.vote());
            }
            next.note(&open.resend);
        }
        self.resend = next;
    }

    pub fn body(&self, decree: Decree, value: Value) -> Option<&Batch> {
        let batch = &self.votes.entry(decree)?.proposal.batch;
        (batch.value() == value).then_some(batch)
    }

    /// Promises never to vote in a regency below `regency`. Panics unless `regency` is above the
    /// earlier promise. Returns the votes that the report must name.
    pub fn promise(&mut self, regency: Regency) -> Vec<ReportedVote> {
        assert!(regency > self.promised, "promises rise");
        self.promised = regency;
        self.plan = None;
        let report = |proposal: &Proposal| ReportedVote {
            decree: proposal.decree,
            psn: proposal.regency,
            value: proposal.batch.value(),
            seal: proposal.seal,
        };
        let open = self.votes.entries();
        open.map(|(_, open)| report(&open.proposal)).collect()
    }

    /// Mode `lean`: the newest plan that it adopted. A report names it.
    pub fn endorsed_plan(&self) -> Option<&EndorsedPlan> {
        self.endorsed.as_deref()
    }

    /// Mode `lean`: the endorsed plan takes the place of all earlier votes.
    pub fn adopt_endorsed(&mut self, endorsed: Arc<EndorsedPlan>) {
        self.votes.clear();
        self.plan = Some(Plan::from(&endorsed.plan));
        self.endorsed = Some(endorsed);
    }

    /// Mode `lean`, after a restart: the plan to which its votes belong. It still holds if the
    /// regency is the same.
    pub fn restore_endorsed(&mut self, endorsed: EndorsedPlan) {
        if endorsed.plan.regency == self.promised {
            self.plan = Some(Plan::from(&endorsed.plan));
        }
        self.endorsed = Some(Arc::new(endorsed));
    }

    /// The highest decree that the plan of its regency names.
    pub(super) fn plan_top(&self) -> Decree {
        self.plan.as_ref().map_or(Decree::NONE, |plan| plan.top)
    }

    /// Stores the plan of the promised regency, unless the acceptor already has one.
    pub fn adopt(&mut self, plan: Plan) {
        self.plan.get_or_insert(plan);
    }

    /// Whether the plan fixes the value of a decree. If so, a correct acceptor has verified its
    /// requests.
    pub fn is_bound(&self, decree: Decree) -> bool {
        let plan = self.plan.as_ref();
        plan.is_some_and(|plan| matches!(plan.choice(decree), Choice::Must(_)))
    }

    /// Votes for decrees above `low`, and for none above `end`: the epoch ends there.
    pub fn advance(&mut self, low: Decree, end: Decree) {
        self.votes.advance(low);
        self.votes.cut(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Certificate;
    use crate::message::Ending;
    use crate::protocol::ordering::rules::Standard;
    use crate::protocol::testing::scope;
    use crate::types::Digest;

    const A: Value = Value(Digest([1; 32]));
    const B: Value = Value(Digest([2; 32]));

    fn plan(top: u64) -> Plan {
        Plan {
            top: Decree(top),
            ..Plan::open()
        }
    }

    fn judge(
        acceptor: &Acceptor,
        regency: u64,
        decree: u64,
        value: Value,
    ) -> Result<VoteDecision, Refusal> {
        let vote = Vote::new(Regency(regency), Decree(decree), value);
        acceptor.judge(&Standard, vote)
    }

    fn vote_for_noop(acceptor: &mut Acceptor, regency: u64, decree: u64) {
        acceptor.vote(Proposal::new(
            Regency(regency),
            Decree(decree),
            Batch::noop(&scope()),
        ));
    }

    #[test]
    fn a_second_plan_of_a_regency_is_ignored() {
        let must = |value| Plan {
            choices: [(Decree(1), Choice::Must(value))].into(),
            ..plan(1)
        };
        let mut acceptor = Acceptor::new(8);
        acceptor.promise(Regency(1));
        assert!(!acceptor.plan_held());
        assert_eq!(judge(&acceptor, 1, 1, A), Err(Refusal::NoPlan));
        acceptor.adopt(must(A));
        acceptor.adopt(must(B));
        acceptor.adopt(Plan::open());
        assert_eq!(judge(&acceptor, 1, 1, A), Ok(VoteDecision::Vote));
        assert_eq!(judge(&acceptor, 1, 1, B), Err(Refusal::AgainstPlan));
        assert!(acceptor.is_bound(Decree(1)) && !acceptor.is_bound(Decree(2)));

        acceptor.promise(Regency(2));
        assert!(!acceptor.plan_held(), "a plan serves one regency");
        assert!(!acceptor.is_bound(Decree(1)));
    }

    #[test]
    fn a_promise_names_every_open_vote_and_covers_every_decree() {
        let mut acceptor = Acceptor::new(8);
        for decree in [3, 1, 8] {
            vote_for_noop(&mut acceptor, 0, decree);
        }
        acceptor.advance(Decree(2), Decree(u64::MAX));
        let named = |votes: Vec<ReportedVote>| -> Vec<(u64, u64)> {
            let name = |vote: &ReportedVote| (vote.decree.0, vote.psn.0);
            votes.iter().map(name).collect()
        };
        assert_eq!(named(acceptor.promise(Regency(2))), [(3, 0), (8, 0)]);
        let noop = Batch::noop(&scope()).value();
        for decree in 3..=10 {
            // protocol.md section 6, S1 and L4: it votes for nothing below its promise.
            for regency in [0, 1] {
                let refused = Err(Refusal::OldRegency);
                assert_eq!(judge(&acceptor, regency, decree, noop), refused);
            }
        }
        acceptor.adopt(Plan::open());
        vote_for_noop(&mut acceptor, 2, 8);
        assert_eq!(named(acceptor.promise(Regency(7))), [(3, 0), (8, 2)]);
        assert_eq!(acceptor.promised(), Regency(7));
    }

    #[test]
    fn decrees_up_to_the_base_of_the_plan_are_closed_before_the_window_moves() {
        // Such a decree is decided. But few acceptors still report votes for it, so the plan calls
        // it free.
        let mut acceptor = Acceptor::new(8);
        acceptor.promise(Regency(1));
        let low = Certificate {
            decree: Decree(4),
            chain: Digest([3; 32]),
            ending: Ending::OPEN,
            signatures: Vec::new(),
        };
        acceptor.adopt(Plan {
            low: Some(low),
            ..plan(4)
        });
        assert_eq!(judge(&acceptor, 1, 4, A), Err(Refusal::OutsideWindow));
        assert_eq!(judge(&acceptor, 1, 5, A), Ok(VoteDecision::Vote));
    }

    #[test]
    #[should_panic(expected = "promises rise")]
    fn a_promise_for_a_regency_is_made_once() {
        let mut acceptor = Acceptor::new(8);
        acceptor.promise(Regency(2));
        acceptor.promise(Regency(2));
    }
}
