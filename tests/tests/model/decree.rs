//! One decree as a stateright model: its states, its steps, its properties.

use stateright::{Model, Property};
use twostep_engine::protocol::ordering::rules::{Rules, VoteDecision};
use twostep_engine::quorum::{FaultModel, Quorums};
use twostep_engine::types::NodeId;
use twostep_sim::rules::RuleSet;

use super::acceptor::{Acceptor, ModelValue, Plan, REGENCIES_MAX, Vote};
use super::learners::Learners;
use super::properties::properties;
use super::voucher::{Plans, ReportKinds, Signers, Table};

/// Which reductions are on; see the page of the test for why each keeps every violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reduction {
    /// Acceptors are interchangeable: a state is a bag of them, kept sorted.
    pub symmetric: bool,
    /// A leader shows its voucher at the moment of its proposal: one step, and no plan to remember.
    pub merged: bool,
}

pub const REDUCED: Reduction = Reduction {
    symmetric: true,
    merged: true,
};

#[derive(Clone)]
pub struct OneDecree {
    /// The thresholds; the test may set ones that [`Quorums::new`] refuses.
    pub quorums: Quorums,
    pub rules: RuleSet,
    pub learners: Learners,
    reduction: Reduction,
    /// Whether the leaders lie. In mode `fab` they do, unless a test clears this.
    pub leaders_lie: bool,
    /// The liars are f in mode `fab`, none in mode `crash`.
    pub signers: Signers,
    /// Vouchers for regency 1, 2, … and for the one after the last.
    tables: Vec<Table>,
}

/// A state: what each correct acceptor knows and sent, and in mode `crash` what each leader
/// proposed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    pub acceptors: Vec<Acceptor>,
    /// Mode `crash`: the one proposal of each regency's leader. In mode `fab` every leader proposes
    /// everything to everybody.
    pub proposed: [Option<ModelValue>; REGENCIES_MAX],
    /// What it proposed before a crash, one bit for each value (`forgetful.rs`).
    pub forgotten: [u8; REGENCIES_MAX],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Gather: it promises the regency and reports.
    Enter(u8),
    /// NewRegency as a step of its own: it enters if it must, and keeps the plan.
    Keep(u8, Plan),
    /// Propose: it votes. With [`Reduction::merged`] the leader's voucher comes with it and proves
    /// the plan.
    Vote(u8, ModelValue, Option<Plan>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Act(usize, Step),
    /// Mode `crash`: the leader of a regency proposes, once, what some voucher allows.
    Lead(u8, ModelValue, Plan),
}

impl State {
    /// All that the correct leader of a regency has proposed, one bit for each value.
    pub fn proposals(&self, regency: u8) -> u8 {
        let regency = usize::from(regency);
        self.forgotten[regency] | self.proposed[regency].map_or(0, |value| 1 << value.0)
    }
}

impl OneDecree {
    /// A model of two values with both reductions.
    pub fn new(quorums: Quorums, rules: RuleSet, regencies: u8) -> OneDecree {
        OneDecree::with(quorums, rules, regencies, 2, REDUCED)
    }

    pub fn with(
        quorums: Quorums,
        rules: RuleSet,
        regencies: u8,
        value_count: u8,
        reduction: Reduction,
    ) -> OneDecree {
        assert!(usize::from(regencies) <= REGENCIES_MAX, "a state has room");
        let kinds = ReportKinds { value_count };
        let tables = (1..=regencies)
            .map(|regency| Table::new(&rules, &quorums, kinds, regency))
            .collect();
        let liars = quorums.model.liars(quorums.f);
        let repeat = rules.voucher(&quorums, &vec![NodeId(0); quorums.report]);
        let vote = |psn| {
            let value = ModelValue(0);
            Vote { psn, value }.reported()
        };
        let learners = Learners {
            learn: rules.learn(&quorums),
            liars,
            regencies,
            value_count,
            adds_regencies: rules.counts(vote(0), vote(1)),
        };
        OneDecree {
            quorums,
            rules,
            learners,
            reduction,
            leaders_lie: quorums.model == FaultModel::Fab,
            signers: Signers { liars, repeat },
            tables,
        }
    }

    pub fn kinds(&self) -> ReportKinds {
        ReportKinds {
            value_count: self.learners.value_count,
        }
    }

    /// The vouchers for a regency above 0.
    pub fn table(&self, regency: u8) -> &Table {
        &self.tables[usize::from(regency) - 1]
    }

    /// The acceptor after one step; `None` if the rules refuse it or it changes nothing.
    pub fn after(&self, acceptor: Acceptor, step: Step) -> Option<Acceptor> {
        match step {
            Step::Enter(regency) => {
                (regency > acceptor.promised).then(|| acceptor.entered(regency))
            }
            Step::Keep(regency, plan) => {
                let mut entered = if regency > acceptor.promised {
                    acceptor.entered(regency)
                } else {
                    acceptor
                };
                // A second NewRegency of a regency is ignored, and one of an old regency is
                // refused.
                let news = regency == entered.promised && entered.plan.is_none();
                entered.plan = Some(plan);
                news.then_some(entered)
            }
            Step::Vote(regency, value, Some(plan)) => {
                acceptor.voted(&self.rules, regency, value, Some(plan))
            }
            Step::Vote(regency, value, None) => {
                let plan = if acceptor.promised == 0 {
                    Some(Plan::Free)
                } else {
                    acceptor.plan
                };
                // Without the plan of its own regency it only keeps the proposal.
                (regency <= acceptor.promised)
                    .then(|| acceptor.voted(&self.rules, regency, value, plan))?
            }
        }
    }

    /// Every plan that the leader of a regency can prove in this state.
    fn plans(&self, state: &State, regency: u8) -> Plans {
        if regency == 0 {
            let mut free = Plans::default();
            free.insert(Plan::Free);
            return free;
        }
        self.table(regency).plans(&state.acceptors, self.signers)
    }

    /// The steps by which one acceptor may vote for one value in one regency, given what its leader
    /// can prove.
    fn votes(
        &self,
        acceptor: Acceptor,
        regency: u8,
        plans: Plans,
        value: ModelValue,
    ) -> Option<Step> {
        let step = |plan| Step::Vote(regency, value, plan);
        if !self.reduction.merged {
            return self.after(acceptor, step(None)).map(|_| step(None));
        }
        // With several plans that allow it, the vote is the same: one step is enough.
        plans
            .iter(self.learners.value_count)
            .map(|plan| step(Some(plan)))
            .find(|step| self.after(acceptor, *step).is_some())
    }

    fn lying_leader_steps(&self, state: &State, regency: u8, actions: &mut Vec<Action>) {
        let plans = self.plans(state, regency);
        for (place, acceptor) in self.distinct(state) {
            if !self.reduction.merged && regency > 0 {
                for plan in plans.iter(self.learners.value_count) {
                    let keep = Step::Keep(regency, plan);
                    if self.after(acceptor, keep).is_some() {
                        actions.push(Action::Act(place, keep));
                    }
                }
            }
            for value in self.learners.values() {
                if let Some(vote) = self.votes(acceptor, regency, plans, value) {
                    actions.push(Action::Act(place, vote));
                }
            }
        }
    }

    fn correct_leader_steps(&self, state: &State, regency: u8, actions: &mut Vec<Action>) {
        if state.proposed[usize::from(regency)].is_none() {
            let plans = self.plans(state, regency);
            for value in self.learners.values() {
                let mut plans = plans.iter(self.learners.value_count);
                if let Some(plan) = plans.find(|plan| plan.allows(value)) {
                    actions.push(Action::Lead(regency, value, plan));
                }
            }
        }
        // The leader's plan is believed: nothing else binds the acceptor.
        let mut believed = Plans::default();
        believed.insert(Plan::Free);
        for (place, acceptor) in self.distinct(state) {
            let proposed = |value: &ModelValue| state.proposals(regency) & (1 << value.0) != 0;
            let values = self.learners.values().filter(proposed);
            let votes = values.filter_map(|value| self.votes(acceptor, regency, believed, value));
            actions.extend(votes.map(|vote| Action::Act(place, vote)));
        }
    }

    /// The acceptors and their places; of equal ones the first, if they are interchangeable.
    fn distinct<'a>(&self, state: &'a State) -> impl Iterator<Item = (usize, Acceptor)> + 'a {
        let symmetric = self.reduction.symmetric;
        let acceptors = &state.acceptors;
        acceptors
            .iter()
            .copied()
            .enumerate()
            .filter(move |(place, acceptor)| {
                !symmetric || *place == 0 || acceptors[place - 1] != *acceptor
            })
    }

    /// For all reports of liars, `select` yields a plan. The leader can get a value that fits it,
    /// no correct acceptor refuses it, and they are enough to decide without any liar.
    pub fn never_stuck(&self, state: &State) -> bool {
        let next = self.learners.regencies;
        let plans = self
            .table(next)
            .plans_if_all_enter(&state.acceptors, self.signers);
        let accepted = |plan: Plan, value: ModelValue| {
            state.acceptors.iter().all(|acceptor| {
                let entered = Acceptor {
                    promised: next,
                    ..*acceptor
                };
                entered.judged(&self.rules, next, value, Some(plan)) == Some(VoteDecision::Vote)
            })
        };
        // A bound value was voted by enough correct acceptors to fetch its body from: `must` of
        // which all but the liars are correct (2f+1 and f+1 in mode `fab`, 1 and 1 in mode
        // `crash`).
        let held = |value: ModelValue| {
            let holds = |vote: Option<Vote>| vote.is_some_and(|vote| vote.value == value);
            let holders = state.acceptors.iter().filter(|a| holds(a.vote)).count();
            holders + self.signers.liars >= self.quorums.must.max(1 + self.signers.liars)
        };
        let enough = state.acceptors.len() >= self.learners.learn;
        enough
            && plans
                .iter(self.learners.value_count)
                .all(|plan| match plan {
                    Plan::Free => self.learners.values().all(|value| accepted(plan, value)),
                    Plan::Must(value) => held(value) && accepted(plan, value),
                })
    }
}

impl Model for OneDecree {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let correct = self.quorums.acceptors - self.signers.liars;
        vec![State {
            acceptors: vec![Acceptor::default(); correct],
            proposed: [None; REGENCIES_MAX],
            forgotten: [0; REGENCIES_MAX],
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for regency in 0..self.learners.regencies {
            for (place, acceptor) in self.distinct(state) {
                if regency > acceptor.promised {
                    actions.push(Action::Act(place, Step::Enter(regency)));
                }
            }
            if self.leaders_lie {
                self.lying_leader_steps(state, regency, actions);
            } else {
                self.correct_leader_steps(state, regency, actions);
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Act(place, step) => {
                next.acceptors[place] = self.after(state.acceptors[place], step)?;
                if self.reduction.symmetric {
                    next.acceptors.sort_unstable();
                }
            }
            Action::Lead(regency, value, _) => {
                next.proposed[usize::from(regency)] = Some(value);
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties()
    }
}
