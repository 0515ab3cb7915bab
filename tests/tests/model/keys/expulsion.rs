//! A member replaces the keys of its client, in order to void a change against it.
//!
//! The leader orders its rotations and their copies before and after the admins sign, and after the
//! change. A state is the list of these steps, and a production executor runs each list.

use stateright::{Checker, Model, Property};
use twostep_engine::__private::quotas::Edit;
use twostep_engine::clients::{Admins, ClientEntry};
use twostep_engine::message::admin::{AdminRequest, Change, NumberedChange, SignedChange};
use twostep_engine::types::NodeId;
use twostep_sim::membership::Membership;
use twostep_sim::topology::client_identity;

use super::scene::{LEAN, MEMBER, OTHER_ADMIN, OWNER, ROTATIONS, Scene, id};

const EFFECT: &str = "no keys of the client may write after the change";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Measure {
    Expel,
    Revoke,
    MakeReadOnly,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// The request for the keys with this number.
    Rotate(usize),
    /// The admins name the client by the keys that it has at this moment.
    Sign(Measure),
    OrderChange,
}

#[derive(Clone)]
struct Expulsion {
    /// The wrong rule: each rotation takes the next number of the signed changes.
    has_one_counter: bool,
}

impl Expulsion {
    /// Returns how many rotations have overtaken the change, and whether the client may still write.
    fn run(&self, steps: &[Step]) -> (u64, bool) {
        let (mut scene, mut present) = (Scene::new(), OWNER);
        let (mut signed, mut overtaken) = (None, 0);
        for step in steps {
            match *step {
                Step::Rotate(keys) if scene.rotate(keys) => {
                    present = keys;
                    overtaken += u64::from(signed.is_some());
                }
                Step::Rotate(_) => {}
                Step::Sign(measure) => signed = Some((measure, present)),
                Step::OrderChange => {
                    let (measure, keys) = signed.take().expect("the admins have signed");
                    // For the executor, a counter that has moved on is a number that is too low.
                    let number = 2 - u64::from(self.has_one_counter && overtaken > 0);
                    order(&mut scene, number, measure, keys);
                }
            }
        }
        let list = scene.list();
        let mut entries = (0..=ROTATIONS).filter_map(|keys| list.get(id(keys)));
        (overtaken, entries.any(|entry| !entry.read_only))
    }
}

fn order(scene: &mut Scene, number: u64, measure: Measure, keys: usize) {
    let admin = client_identity(OTHER_ADMIN);
    match measure {
        Measure::Expel => {
            let mut next = Membership::of(&LEAN).successor(&LEAN, NodeId(0));
            next.admins = Some(Admins {
                identities: vec![admin.public()],
                needed: 1,
            });
            let successor = String::from_utf8(next.to_bytes()).unwrap();
            let member = MEMBER.to_owned();
            let edits = vec![Edit::NextEpoch { successor }, Edit::Expel { member }];
            scene.change(number, edits);
        }
        Measure::Revoke => {
            let change = Change::RevokeClient(id(keys));
            let numbered = NumberedChange { number, change };
            let request = AdminRequest::Change(SignedChange {
                signatures: vec![numbered.sign(&LEAN.shared_scope(), &admin)],
                numbered,
            });
            scene.administer(OTHER_ADMIN, &request.to_bytes());
        }
        Measure::MakeReadOnly => {
            let entry = ClientEntry {
                read_only: true,
                ..ClientEntry::new(client_identity(keys).public())
            };
            scene.change(number, vec![Edit::set_client(&entry, true)]);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    steps: Vec<Step>,
    /// What [`Expulsion::run`] returns, once the change is ordered.
    outcome: Option<(u64, bool)>,
}

impl Model for Expulsion {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let count = |is_meant: fn(&&Step) -> bool| state.steps.iter().filter(is_meant).count();
        if count(|it| matches!(it, Step::Rotate(_))) < ROTATIONS {
            steps.extend((1..=ROTATIONS).map(Step::Rotate));
        }
        if count(|it| matches!(it, Step::Sign(_))) == 0 {
            steps.extend([Measure::Expel, Measure::Revoke, Measure::MakeReadOnly].map(Step::Sign));
        } else if state.outcome.is_none() {
            steps.push(Step::OrderChange);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let steps = [&state.steps[..], &[step]].concat();
        let outcome = steps.contains(&Step::OrderChange).then(|| self.run(&steps));
        Some(State { steps, outcome })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EFFECT, |_, state: &State| {
                state.outcome.is_none_or(|(_, may_write)| !may_write)
            }),
            Property::sometimes("all rotations overtake the change", |_, state: &State| {
                state.outcome.is_some_and(|it| it.0 == ROTATIONS as u64)
            }),
        ]
    }
}

#[test]
fn a_member_voids_no_change_against_it() {
    let has_one_counter = false;
    let checker = Expulsion { has_one_counter }.checker().spawn_bfs().join();
    checker.assert_properties();
}

#[test]
fn with_one_counter_a_member_voids_its_expulsion() {
    let has_one_counter = true;
    let checker = Expulsion { has_one_counter }.checker().spawn_bfs().join();
    checker.assert_any_discovery(EFFECT);
}
