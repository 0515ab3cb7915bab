//! The steps of mode `lean` in words.

use super::super::acceptor::Plan;
use super::super::counterexample::{name, voucher};
use super::super::learners::Learners;
use super::super::properties::DecreeModel;
use super::acceptor::{Acceptor, FAR, Report};
use super::decree::{Action, OneDecree, State};

impl DecreeModel for OneDecree {
    type Acceptor = Acceptor;

    fn acceptors(state: &State) -> &[Acceptor] {
        &state.acceptors
    }

    fn learners(&self) -> &Learners {
        &self.learners
    }

    fn is_never_stuck(&self, state: &State) -> bool {
        self.never_stuck(state)
    }

    fn acts(&self, state: &State, action: &Action) -> Option<(usize, Acceptor)> {
        self.acted(state, *action)
    }

    fn describe(
        &self,
        state: &State,
        action: &Action,
        named: &[Acceptor],
        who: Option<usize>,
    ) -> (String, String) {
        let name = who.map(name).unwrap_or_default();
        let shown = |regency, plan| shown(self, state, named, regency, plan);
        match *action {
            Action::Enter(place, regency) => {
                let report = described(state.acceptors[place].taken);
                let what = format!("{name} enters regency {regency} (its report: {report})");
                (what, String::new())
            }
            Action::TakeUp(_, regency, plan) => {
                let mut what = format!("{name} takes up the endorsed plan of regency {regency}");
                if let Plan::Must(value) = plan {
                    what += &format!(" and votes {value}");
                }
                (what, shown(regency, plan))
            }
            Action::Vote(place, regency, value) => {
                let mut what = format!("{name} votes {value} in regency {regency}");
                let promised = state.acceptors[place].promised;
                if regency < promised {
                    what += &format!(", although it promised regency {promised}");
                }
                (what, String::new())
            }
            Action::VoteUnshown(_, regency, value, plan) => {
                let what =
                    format!("{name} votes {value} in regency {regency}, but cannot report it");
                (what, shown(regency, plan))
            }
            Action::CatchUp(_) => {
                let what = format!("the clock of {name} comes near the time of {FAR}");
                (what, String::new())
            }
            Action::Lead(regency, value, plan) => (
                format!("the leader of regency {regency} proposes {value}"),
                shown(regency, plan),
            ),
        }
    }
}

fn described(report: Report) -> String {
    let vote = match report.vote {
        Some(value) => value.to_string(),
        None => "no vote".to_owned(),
    };
    format!("{vote} in regency {}", report.plan)
}

/// The voucher with the fewest lies that proves a plan, and its signers.
fn shown(model: &OneDecree, state: &State, named: &[Acceptor], regency: u8, plan: Plan) -> String {
    if regency == 0 {
        return String::new();
    }
    let sent = |acceptor: &Acceptor| acceptor.reports[usize::from(regency)];
    let simplest = model
        .table(regency)
        .simplest(
            named.iter().filter_map(sent),
            &model.signers(state, regency),
            plan,
        )
        .expect("the step needed such a voucher");
    let reports = simplest.counts.iter().enumerate().map(|(kind, needed)| {
        let report = model.kinds().report(kind);
        let by = named.iter().enumerate();
        let by = by.filter(|(_, acceptor)| sent(acceptor) == Some(report));
        (
            *needed,
            described(report),
            by.map(|(place, _)| place).collect(),
        )
    });
    voucher(reports, false, plan)
}
