//! A leader may propose before its own sync, in all three modes. Each condition of that is needed.

use twostep_sim::rules::RIGHT;
use twostep_sim::testing::{crash, fab, lean};

use super::acceptor::Acceptor;
use super::decree::{self, Step};
use super::forgetful::{Condition, Forgetful, Leaders, ONE_VALUE};
use super::form::{Form, test_both_forms};
use super::lean::decree::{self as lean_decree, Leader};
use super::properties::AGREEMENT;
use super::search::{holds, must_find, search};

impl Leaders for decree::OneDecree {
    fn is_correct(&self, _: u8) -> bool {
        !self.leaders_lie
    }

    fn shows_vouchers(&self) -> bool {
        self.signers.liars > 0
    }

    fn proposes(action: &decree::Action) -> Option<u8> {
        match action {
            decree::Action::Lead(regency, ..) => Some(*regency),
            decree::Action::Act(..) => None,
        }
    }

    fn proposals(state: &decree::State, regency: u8) -> u8 {
        state.proposals(regency)
    }

    fn forget_proposal(state: &mut decree::State, regency: u8) {
        state.forgotten[usize::from(regency)] = state.proposals(regency);
        state.proposed[usize::from(regency)] = None;
    }

    fn unsynced(&self, state: &decree::State, action: &decree::Action) -> Option<(u8, Acceptor)> {
        let decree::Action::Act(place, step @ Step::Vote(regency, ..)) = *action else {
            return None;
        };
        let before = state.acceptors[place];
        let (after, vote) = (self.after(before, step)?, before.vote);
        Some((regency, Acceptor { vote, ..after }))
    }

    fn replace(state: &mut decree::State, place: usize, acceptor: Acceptor) {
        state.acceptors[place] = acceptor;
        state.acceptors.sort_unstable();
    }
}

impl Leaders for lean_decree::OneDecree {
    fn is_correct(&self, regency: u8) -> bool {
        self.leaders[usize::from(regency)] == Leader::Correct
    }

    fn shows_vouchers(&self) -> bool {
        true
    }

    fn proposes(action: &lean_decree::Action) -> Option<u8> {
        match action {
            lean_decree::Action::Lead(regency, ..) => Some(*regency),
            _ => None,
        }
    }

    fn proposals(state: &lean_decree::State, regency: u8) -> u8 {
        state.proposals(regency)
    }

    fn forget_proposal(state: &mut lean_decree::State, regency: u8) {
        state.forgotten[usize::from(regency)] = state.proposals(regency);
        state.proposed[usize::from(regency)] = None;
    }

    fn unsynced(
        &self,
        state: &lean_decree::State,
        action: &lean_decree::Action,
    ) -> Option<(u8, Self::Acceptor)> {
        let lean_decree::Action::Vote(place, regency, value) = *action else {
            return None;
        };
        Some((regency, state.acceptors[place].told(regency, value)))
    }

    fn replace(state: &mut lean_decree::State, place: usize, acceptor: Self::Acceptor) {
        state.acceptors[place] = acceptor;
        state.acceptors.sort_unstable();
    }
}

fn in_lean(leaders: &[Leader], left_out: Option<Condition>) -> Forgetful<lean_decree::OneDecree> {
    let model = lean_decree::OneDecree::new(lean(1), leaders);
    Forgetful { model, left_out }
}

fn in_fab(regencies: u8, left_out: Option<Condition>) -> Forgetful<decree::OneDecree> {
    let mut model = decree::OneDecree::new(fab(1), RIGHT, regencies);
    model.leaders_lie = false;
    Forgetful { model, left_out }
}

fn in_crash(regencies: u8, left_out: Option<Condition>) -> Forgetful<decree::OneDecree> {
    let model = decree::OneDecree::new(crash(1), RIGHT, regencies);
    Forgetful { model, left_out }
}

fn it_is_safe_in_mode_lean_with_every_order_of_leaders(form: Form) {
    let (regencies, expected) = form.pick((2, 5202), (3, 1_326_362));
    let states = super::lean::safe::orders(regencies).map(|leaders| {
        let name = format!("mode lean, leaders {leaders:?} that forget");
        holds(&name, in_lean(&leaders, None))
    });
    assert_eq!(states.sum::<usize>(), expected);
}

fn it_is_safe_in_modes_fab_and_crash(form: Form) {
    let (regencies, expected) = form.pick((2, [2476, 33_168]), (3, [463_232, 1_835_520]));
    let states = [
        holds("mode F, leaders that forget", in_fab(regencies, None)),
        holds(
            "mode crash, leaders that forget",
            in_crash(regencies + 1, None),
        ),
    ];
    assert_eq!(states, expected);
}

fn each_condition_is_needed_in_mode_lean(form: Form) {
    let leaders = [Leader::Correct; 3];
    for condition in [
        Condition::LeadFirst,
        Condition::StepsBack,
        Condition::VoteAfterSync,
    ] {
        let model = in_lean(&leaders[..2], Some(condition));
        must_find(
            &format!("mode lean without {condition:?}"),
            &model,
            AGREEMENT,
        );
    }
    let model = in_lean(&leaders, Some(Condition::VoucherFirst));
    let property = form.pick(ONE_VALUE, AGREEMENT);
    must_find("mode lean without VoucherFirst", &model, property);
}

#[test]
fn each_condition_is_needed_in_mode_crash() {
    for condition in [
        Condition::LeadFirst,
        Condition::StepsBack,
        Condition::VoteAfterSync,
    ] {
        let model = in_crash(2, Some(condition));
        must_find(
            &format!("mode crash without {condition:?}"),
            &model,
            AGREEMENT,
        );
    }
}

/// Its rules tolerate any leader. So a second value does no harm, but convicts a correct node.
#[test]
fn each_condition_is_needed_in_mode_fab() {
    let model = in_fab(2, Some(Condition::VoteAfterSync));
    must_find("mode F without VoteAfterSync", &model, AGREEMENT);
    for condition in [
        Condition::LeadFirst,
        Condition::VoucherFirst,
        Condition::StepsBack,
    ] {
        let (name, model) = (
            format!("mode F without {condition:?}"),
            in_fab(2, Some(condition)),
        );
        must_find(&name, &model, ONE_VALUE);
        assert!(search(&name, &model, AGREEMENT).is_none());
    }
}

test_both_forms!(
    it_is_safe_in_mode_lean_with_every_order_of_leaders,
    it_is_safe_in_modes_fab_and_crash,
    each_condition_is_needed_in_mode_lean,
);
