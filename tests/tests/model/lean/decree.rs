//! One decree in mode `lean` as a stateright model: its states and its steps.
//!
//! | who | in the state |
//! |---|---|
//! | correct acceptor | its promise, the newest plan that it took up, its vote there, and what it sent |
//! | f liars | nothing: they have sent everything that endorsed plans allow |
//! | lying leaders | nothing: they proposed every value, with any tags |
//! | correct leaders | the one value that each proposed |
//! | endorsed plans | for each regency, all that a correct acceptor there could endorse |
//!
//! Leaders are acceptors. A lying one is among the f liars, so its report is missing from a voucher that
//! disputes its values. A correct one votes like any other correct acceptor, so it does not matter which of them
//! leads: eight orders of leaders stand for all orders of three regencies.
//!
//! With clocks, one value has a time far ahead (protocol.md section 11). A correct acceptor votes for it once
//! its clock has come near, and the others' clocks follow soon. A correct leader counts no report that names
//! it before.
//!
//! The model allows more steps than the protocol. An acceptor may endorse several plans of a regency, as
//! it may after a restart. Any node may show a voucher, and liars may use reports that nobody sent to
//! them. The rules are safe even then.

use stateright::{Model, Property};
use twostep_engine::protocol::ordering::rules::Rules;
use twostep_engine::quorum::Quorums;
use twostep_engine::types::NodeId;
use twostep_sim::rules::{RIGHT, RuleSet};

use super::super::acceptor::{ModelValue, Plan, REGENCIES_MAX};
use super::super::learners::{Learners, Voter as _};
use super::super::properties::properties;
use super::super::voucher::Plans;
use super::acceptor::{Acceptor, FAR, Report};
use super::voucher::{ReportKinds, Signers, Table};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    /// It proposes every value, and shows each acceptor what it likes.
    Lying,
    /// It proposes one value that fits its voucher.
    Correct,
}

/// What correct nodes check. The model leaves one check out to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// f+1 acceptors endorsed the plan that a report shows.
    EndorsedPlansInReports,
    /// A report has a vote for what its plan binds.
    BoundVotesInReports,
    /// A report has no other vote than its plan allows.
    OtherVotesInReports,
    /// f+1 acceptors endorse a plan before anybody votes. Otherwise nobody can show it in a report.
    EndorsementsBeforeVote,
    /// The leader itself shows its voucher. A liar that signs another report can make a second one.
    VoucherFromLeader,
    /// A leader would vote for the times of all values in the reports that it counts.
    TimesInReports,
}

#[derive(Clone)]
pub struct OneDecree {
    pub quorums: Quorums,
    pub rules: RuleSet,
    pub learners: Learners,
    /// Who leads each regency.
    pub leaders: Vec<Leader>,
    left_out: Option<Check>,
    /// Whether the clocks of correct nodes are behind the time of [`FAR`] at first.
    clocks: bool,
    /// Vouchers for regency 1, 2, … and for the one after the last.
    tables: Vec<Table>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The correct acceptors, sorted.
    pub acceptors: Vec<Acceptor>,
    /// What each correct leader proposed.
    pub proposed: [Option<ModelValue>; REGENCIES_MAX],
    /// What it proposed before a crash, one bit for each value (`forgetful.rs`).
    pub forgotten: [u8; REGENCIES_MAX],
    /// The plans that enough acceptors endorsed in each regency.
    pub endorsed: [Plans; REGENCIES_MAX],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// An acceptor enters a regency: it promises and reports.
    Enter(usize, u8),
    /// It takes up an endorsed plan, and votes for what this binds.
    TakeUp(usize, u8, Plan),
    Vote(usize, u8, ModelValue),
    /// It sends a vote that its reports cannot show. Only without one of the checks.
    VoteUnshown(usize, u8, ModelValue, Plan),
    /// The clock of an acceptor comes near the time of [`FAR`].
    CatchUp(usize),
    /// A correct leader proposes, once, what some voucher allows.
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
    /// A model of two values, with one leader for each regency.
    pub fn new(quorums: Quorums, leaders: &[Leader]) -> OneDecree {
        OneDecree::with(quorums, RIGHT, leaders, None)
    }

    pub fn with(
        quorums: Quorums,
        rules: RuleSet,
        leaders: &[Leader],
        left_out: Option<Check>,
    ) -> OneDecree {
        assert!(leaders.len() < REGENCIES_MAX, "a state has room");
        let repeated = vec![NodeId(0); quorums.report];
        assert!(!rules.voucher(&quorums, &repeated), "signers differ");
        let regencies = u8::try_from(leaders.len()).expect("regencies are few");
        let learners = Learners {
            learn: rules.learn(&quorums),
            liars: quorums.f,
            regencies,
            value_count: 2,
            adds_regencies: false,
        };
        let kinds = ReportKinds {
            value_count: learners.value_count,
        };
        let tables = (1..=regencies).map(|regency| Table::new(&rules, &quorums, kinds, regency));
        OneDecree {
            quorums,
            rules,
            learners,
            leaders: leaders.to_vec(),
            left_out,
            clocks: false,
            tables: tables.collect(),
        }
    }

    pub fn with_clocks(mut self) -> OneDecree {
        self.clocks = true;
        self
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

    pub fn start(&self) -> State {
        let correct = self.quorums.acceptors - self.learners.liars;
        State {
            acceptors: vec![
                Acceptor {
                    behind: self.clocks,
                    ..Acceptor::default()
                };
                correct
            ],
            proposed: [None; REGENCIES_MAX],
            forgotten: [0; REGENCIES_MAX],
            endorsed: [Plans::default(); REGENCIES_MAX],
        }
    }

    fn checks(&self, check: Check) -> bool {
        self.left_out != Some(check)
    }

    /// Whether the leader of a regency proposed this value.
    fn is_proposed(&self, state: &State, regency: u8, value: ModelValue) -> bool {
        let lies = self.leaders[usize::from(regency)] == Leader::Lying;
        lies || state.proposals(regency) & (1 << value.0) != 0
    }

    /// Whether a correct node believes this report of a liar.
    pub fn can_lie(&self, state: &State, report: Report) -> bool {
        let fits = |plan| match (plan, report.vote) {
            (Plan::Free, _) => true,
            (Plan::Must(_), None) => !self.checks(Check::BoundVotesInReports),
            (Plan::Must(bound), Some(value)) => {
                bound == value || !self.checks(Check::OtherVotesInReports)
            }
        };
        let endorsed = state.endorsed[usize::from(report.plan)];
        report.plan == 0
            || !self.checks(Check::EndorsedPlansInReports)
            || endorsed.iter(self.learners.value_count).any(fits)
    }

    /// Who can sign reports for a regency.
    pub fn signers(&self, state: &State, regency: u8) -> Signers {
        let lying = |leader: &Leader| *leader == Leader::Lying;
        let kinds = 0..self.kinds().count(regency);
        let lies = kinds.map(|kind| self.can_lie(state, self.kinds().report(kind)));
        Signers {
            liars: self.learners.liars,
            correct: state.acceptors.len(),
            lies: lies.collect(),
            lying_leaders: self.leaders.iter().map(lying).collect(),
            genuine: (0..self.learners.regencies)
                .map(|regency| self.genuine(state, regency))
                .collect(),
        }
    }

    /// What a referee may find to be from the leader of a regency: one bit for each value.
    fn genuine(&self, state: &State, regency: u8) -> Vec<usize> {
        match self.leaders[usize::from(regency)] {
            _ if !self.quorums.has_seals() => vec![0],
            Leader::Lying => (0..1 << self.learners.value_count).collect(),
            Leader::Correct => vec![usize::from(state.proposals(regency))],
        }
    }

    /// Every plan that some voucher of these signers for this regency proves.
    fn provable(&self, state: &State, regency: u8, signers: &Signers) -> Plans {
        if regency == 0 {
            return Plans::of(Plan::Free);
        }
        let reports = reports(&state.acceptors, regency);
        self.table(regency).plans(reports, signers)
    }

    /// Those whose reports a correct leader counts.
    fn counted(&self, state: &State, regency: u8) -> Signers {
        let mut signers = self.signers(state, regency);
        if is_far(state) && self.checks(Check::TimesInReports) {
            for (lie, kind) in signers.lies.iter_mut().zip(0..) {
                *lie &= self.kinds().report(kind).vote != Some(FAR);
            }
        }
        signers
    }

    /// Endorses all that can be endorsed. The liars do, and with them one correct acceptor is enough.
    fn endorse(&self, state: &mut State) {
        let endorse = self.quorums.endorse.expect("mode lean endorses plans");
        assert_eq!(endorse, self.learners.liars + 1, "one correct acceptor");
        for regency in 1..self.learners.regencies {
            if state.acceptors.iter().any(|a| a.promised == regency) {
                // Anybody may show a voucher.
                let provable = self.provable(state, regency, &self.signers(state, regency));
                state.endorsed[usize::from(regency)].extend(provable);
            }
        }
    }

    /// The acceptor that takes a step, and the acceptor after it. `None` if it does not take it.
    pub fn acted(&self, state: &State, action: Action) -> Option<(usize, Acceptor)> {
        let rules = &self.rules;
        let (place, after) = match action {
            Action::Enter(place, regency) => {
                let acceptor = state.acceptors[place];
                let enters = regency > acceptor.promised;
                (place, enters.then(|| acceptor.entered(regency)))
            }
            Action::TakeUp(place, regency, plan) => {
                (place, state.acceptors[place].taken_up(rules, regency, plan))
            }
            Action::Vote(place, regency, value) => {
                (place, state.acceptors[place].voted(rules, regency, value))
            }
            Action::VoteUnshown(place, regency, value, plan) => {
                let acceptor = state.acceptors[place];
                let votes = acceptor.sent_votes[usize::from(regency)] == 0
                    && acceptor.promised == regency
                    && acceptor.allows(rules, regency, value, Some(plan));
                (place, votes.then(|| acceptor.told(regency, value)))
            }
            Action::CatchUp(place) => {
                let behind = false;
                let acceptor = state.acceptors[place];
                let after = Acceptor { behind, ..acceptor };
                (place, acceptor.behind.then_some(after))
            }
            Action::Lead(..) => return None,
        };
        Some((place, after?))
    }

    /// What an acceptor may do in a regency.
    fn steps(&self, state: &State, place: usize, regency: u8, actions: &mut Vec<Action>) {
        let acceptor = state.acceptors[place];
        actions.push(Action::Enter(place, regency));
        let proposed = |value: &ModelValue| self.is_proposed(state, regency, *value);
        let endorsed = state.endorsed[usize::from(regency)];
        for plan in endorsed.iter(self.learners.value_count) {
            if !matches!(plan, Plan::Must(bound) if !proposed(&bound)) {
                actions.push(Action::TakeUp(place, regency, plan));
            }
        }
        for value in self.learners.values().filter(proposed) {
            actions.push(Action::Vote(place, regency, value));
            if !self.checks(Check::EndorsementsBeforeVote) && acceptor.taken.plan < regency {
                let unshown = |plan| Action::VoteUnshown(place, regency, value, plan);
                actions.extend(endorsed.iter(self.learners.value_count).map(unshown));
            }
        }
    }

    fn lead(&self, state: &State, regency: u8, actions: &mut Vec<Action>) {
        let place = usize::from(regency);
        if self.leaders[place] == Leader::Lying || state.proposed[place].is_some() {
            return;
        }
        let provable = self.provable(state, regency, &self.counted(state, regency));
        let timely = |value: &ModelValue| *value != FAR || !is_far(state);
        for value in self.learners.values().filter(timely) {
            let mut plans = provable.iter(self.learners.value_count);
            if let Some(plan) = plans.find(|plan| plan.allows(value)) {
                actions.push(Action::Lead(regency, value, plan));
            }
        }
    }

    /// The reports of the correct acceptors make a voucher. Whatever fits the leader's voucher, all of
    /// them vote for it, and they are enough to decide. The leader has the bodies, because reports
    /// without them do not count.
    pub fn never_stuck(&self, state: &State) -> bool {
        let next = self.learners.regencies;
        let far = is_far(state);
        let reports = || state.acceptors.iter().map(|acceptor| acceptor.taken);
        let plans = |signers: &Signers| self.table(next).plans(reports(), signers);
        let signers = self.counted(state, next);
        let all = plans(&signers);
        let alone = plans(&Signers {
            liars: 0,
            ..signers
        });
        let votes = |plan, value| {
            state.acceptors.iter().all(|acceptor| {
                // If one clock has come near, the others are there soon.
                let acceptor = Acceptor {
                    behind: far,
                    ..*acceptor
                };
                let taken = acceptor.entered(next).taken_up(&self.rules, next, plan);
                taken.is_some_and(|taken| {
                    taken.has_voted(next, value) || taken.voted(&self.rules, next, value).is_some()
                })
            })
        };
        let decides = |plan| {
            let shown = if self.checks(Check::VoucherFromLeader) {
                Plans::of(plan)
            } else {
                all
            };
            let timely = |value: &ModelValue| *value != FAR || !far || plan == Plan::Must(FAR);
            let values = self.learners.values().filter(timely);
            let mut proposed = values.filter(|value| plan.allows(*value));
            proposed.all(|value| {
                let mut shown = shown.iter(self.learners.value_count);
                shown.all(|plan| votes(plan, value))
            })
        };
        state.acceptors.len() >= self.learners.learn
            && alone != Plans::default()
            && all.iter(self.learners.value_count).all(decides)
    }
}

/// Whether the time of [`FAR`] is far ahead of all correct clocks.
fn is_far(state: &State) -> bool {
    state.acceptors.iter().all(|acceptor| acceptor.behind)
}

/// The reports that these acceptors sent for a regency.
pub fn reports(acceptors: &[Acceptor], regency: u8) -> impl Iterator<Item = Report> + '_ {
    let report = move |acceptor: &Acceptor| acceptor.reports[usize::from(regency)];
    acceptors.iter().filter_map(report)
}

impl Model for OneDecree {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.start()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((0..state.acceptors.len()).map(Action::CatchUp));
        for regency in 0..self.learners.regencies {
            self.lead(state, regency, actions);
            for place in 0..state.acceptors.len() {
                // Of equal acceptors, one is enough.
                if place == 0 || state.acceptors[place - 1] != state.acceptors[place] {
                    self.steps(state, place, regency, actions);
                }
            }
        }
        actions.retain(|action| {
            matches!(action, Action::Lead(..)) || self.acted(state, *action).is_some()
        });
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        if let Action::Lead(regency, value, _) = action {
            next.proposed[usize::from(regency)] = Some(value);
        } else {
            let (place, after) = self.acted(state, action)?;
            next.acceptors[place] = after;
            next.acceptors.sort_unstable();
        }
        // Nothing else makes another voucher.
        if matches!(action, Action::Enter(..) | Action::Lead(..)) {
            self.endorse(&mut next);
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties()
    }
}
