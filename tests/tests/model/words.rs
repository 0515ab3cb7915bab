//! The steps of modes `fab` and `crash` in words.

use twostep_engine::quorum::FaultModel;

use super::acceptor::{Acceptor, Plan, Vote};
use super::counterexample::{name, voucher};
use super::decree::{Action, OneDecree, State, Step};
use super::learners::Learners;
use super::properties::DecreeModel;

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
        let Action::Act(place, step) = *action else {
            return None;
        };
        let after = self.after(state.acceptors[place], step);
        Some((place, after.expect("the step was possible")))
    }

    fn describe(
        &self,
        _: &State,
        action: &Action,
        named: &[Acceptor],
        who: Option<usize>,
    ) -> (String, String) {
        match (*action, who) {
            (Action::Act(_, step), Some(who)) => act(self, named, who, step),
            (Action::Lead(regency, value, plan), _) => (
                format!("the leader of regency {regency} proposes {value}"),
                shown(self, named, regency, plan),
            ),
            (Action::Act(..), None) => unreachable!("an acceptor acts"),
        }
    }
}

fn described(report: Option<Vote>) -> String {
    report.map_or_else(
        || "no vote".to_owned(),
        |vote| format!("{} in regency {}", vote.value, vote.psn),
    )
}

/// What an acceptor does, and the voucher that allows it.
fn act(model: &OneDecree, acceptors: &[Acceptor], who: usize, step: Step) -> (String, String) {
    let (acceptor, name) = (acceptors[who], name(who));
    let name_entering = |regency: u8| {
        if regency > acceptor.promised {
            let report = described(acceptor.vote);
            format!("{name} enters regency {regency} (its report: {report}) and")
        } else {
            name.clone()
        }
    };
    match step {
        Step::Enter(regency) => {
            let report = described(acceptor.vote);
            let what = format!("{name} enters regency {regency} (its report: {report})");
            (what, String::new())
        }
        Step::Keep(regency, plan) => {
            let what = format!("{} keeps its plan", name_entering(regency));
            (what, shown(model, acceptors, regency, plan))
        }
        Step::Vote(regency, value, plan) => {
            let mut what = format!(
                "{} votes {value} in regency {regency}",
                name_entering(regency)
            );
            if regency < acceptor.promised {
                what += &format!(", although it promised regency {}", acceptor.promised);
            }
            // In mode `crash` an acceptor sees no voucher: it believes the leader, whose own step
            // shows it.
            let why = plan
                .filter(|_| model.quorums.model == FaultModel::Fab)
                .map_or_else(String::new, |plan| shown(model, acceptors, regency, plan));
            (what, why)
        }
    }
}

/// The voucher with the fewest lies that proves a plan, and its signers.
fn shown(model: &OneDecree, acceptors: &[Acceptor], regency: u8, plan: Plan) -> String {
    if regency == 0 {
        return String::new();
    }
    let simplest = model
        .table(regency)
        .simplest(acceptors, model.signers, plan);
    let reports = simplest.counts.iter().enumerate().map(|(kind, needed)| {
        let report = model.kinds().report(kind);
        let sent = |(_, acceptor): &(usize, &Acceptor)| {
            acceptor.reports[usize::from(regency)] == Some(report)
        };
        let by = acceptors.iter().enumerate().filter(sent);
        (
            *needed,
            described(report),
            by.map(|(place, _)| place).collect(),
        )
    });
    voucher(reports, model.signers.repeat, plan)
}
