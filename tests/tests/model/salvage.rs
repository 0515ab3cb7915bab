//! A salvage in each state of one decree, from each set of f+1 or more correct acceptors (protocol.md
//! section 17). A value counts as acknowledged once the liars can complete its n − f votes, which also
//! covers tentative answers.

use std::collections::HashSet;
use std::hash::Hash;

use twostep_engine::__private::salvage::{Claim, Testimony, salvageable};
use twostep_engine::quorum::{Quorums, Reported};
use twostep_engine::types::{Digest, NodeId, Regency, Value};
use twostep_sim::rules::RIGHT;
use twostep_sim::testing::{crash, fab, lean};

use super::acceptor::Vote;
use super::decree::OneDecree;
use super::form::{Form, test_both_forms};
use super::lean::decree::{Leader, OneDecree as LeanDecree};
use super::lean::safe::orders;
use super::learners::Voter;
use super::properties::DecreeModel;

type SalvageRule = fn(&Quorums, usize, &[Reported]) -> Vec<Value>;
type CandidateRule = fn(&Testimony, &Quorums, Value, &dyn Fn(Regency) -> NodeId) -> bool;

/// What some survivors hold, and what clients may have been told.
#[derive(PartialEq, Eq, Hash)]
struct Disaster {
    votes: Vec<Option<Vote>>,
    acknowledged: Option<[u8; 32]>,
}

struct Disasters {
    quorums: Quorums,
    all: HashSet<Disaster>,
}

impl Disasters {
    fn of<M: DecreeModel<State: Clone + Eq + Hash>>(quorums: Quorums, model: &M) -> Disasters {
        let (mut waiting, learners) = (model.init_states(), model.learners());
        let mut seen: HashSet<_> = waiting.iter().cloned().collect();
        let mut all = HashSet::new();
        while let Some(state) = waiting.pop() {
            let next = model.next_states(&state).into_iter();
            waiting.extend(next.filter(|next| seen.insert(next.clone())));
            let acceptors = M::acceptors(&state);
            let chosen = learners.chosen(acceptors).pop();
            let newest = Vec::from_iter(acceptors.iter().map(|acceptor| {
                (0..learners.regencies).rev().find_map(|psn| {
                    let value = learners.values().find(|it| acceptor.has_voted(psn, *it))?;
                    Some(Vote { psn, value })
                })
            }));
            all.extend((1..1_u32 << newest.len()).map(|set| {
                let survivors = (0..newest.len()).filter(|place| set & (1 << place) != 0);
                let mut votes = Vec::from_iter(survivors.map(|place| newest[place]));
                votes.sort_unstable();
                Disaster {
                    votes,
                    acknowledged: chosen.map(|it| it.engine_value().0.0),
                }
            }));
        }
        let Quorums { model, f, .. } = quorums;
        println!(
            "salvage, {model}, f={f}: {} states, {} disasters",
            seen.len(),
            all.len()
        );
        Disasters { quorums, all }
    }

    fn outcomes(
        &self,
        rule: SalvageRule,
        survivors: usize,
    ) -> impl Iterator<Item = (&Disaster, Vec<Value>)> {
        let enough = self
            .all
            .iter()
            .filter(move |it| it.votes.len() >= survivors);
        enough.map(move |disaster| {
            let votes = Vec::from_iter(disaster.votes.iter().flatten().map(|it| it.reported()));
            (disaster, rule(&self.quorums, disaster.votes.len(), &votes))
        })
    }

    /// Whether the rule ever drops an acknowledged value, with at least this many survivors.
    fn loses(&self, rule: SalvageRule, survivors: usize) -> bool {
        self.outcomes(rule, survivors).any(|(disaster, values)| {
            disaster
                .acknowledged
                .is_some_and(|told| values.iter().all(|it| it.0.0 != told))
        })
    }

    fn disputes(&self, survivors: usize) -> bool {
        self.outcomes(salvageable, survivors)
            .any(|(_, values)| values.len() > 1)
    }

    /// Whether `is_candidate` ever rules an acknowledged value out, if one liar joins the correct survivors to n − f
    /// or more. `lies` says of each regency whether that liar leads it.
    fn is_deceived(&self, lies: &[bool], is_candidate: CandidateRule) -> bool {
        let liar = NodeId(20);
        let absent = NodeId(21);
        let leader = |regency: Regency| match lies.get(usize::try_from(regency.0).unwrap()) {
            Some(false) => absent,
            _ => liar,
        };
        let enough = self.all.iter();
        let mut enough = enough.filter(|it| it.votes.len() + 1 >= self.quorums.report);
        enough.any(|disaster| {
            let Some(told) = disaster.acknowledged.map(|it| Value(Digest(it))) else {
                return false;
            };
            let survivors = (0..).map(NodeId).zip(&disaster.votes);
            let truth = Vec::from_iter(survivors.clone().filter_map(|(node, vote)| {
                let Reported { psn, value } = vote.as_ref()?.reported();
                Some(Claim {
                    node: Some(node),
                    value,
                    regency: Some(psn),
                })
            }));
            let values = truth
                .iter()
                .map(|it| it.value)
                .chain([told, Value(Digest([9; 32]))]);
            let regencies = (0..=lies.len() as u64)
                .map(|it| Some(Regency(it)))
                .chain([None]);
            let invented = values
                .flat_map(|value| regencies.clone().map(move |regency| Some((value, regency))));
            // A liar that poses as another node cannot sign.
            let poses = [(liar, true), (absent, false), (NodeId(0), false)];
            let mut all = invented
                .chain([None])
                .flat_map(|lie| poses.map(|pose| (lie, pose)));
            all.any(|(lie, (node, are_identified))| {
                let lie = lie.map(|(value, regency)| Claim {
                    node: Some(node),
                    value,
                    regency,
                });
                let testimony = Testimony {
                    claims: truth.iter().copied().chain(lie).collect(),
                    witnesses: survivors.clone().map(|it| it.0).chain([node]).collect(),
                    are_identified,
                    plan: None,
                };
                !is_candidate(&testimony, &self.quorums, told, &leader)
            })
        })
    }

    /// Returns whether f+1 survivors may need the operator.
    fn check(&self) -> bool {
        let f = self.quorums.f;
        assert!(!self.loses(salvageable, f + 1));
        assert!(self.loses(salvageable, f), "f survivors are too few");
        assert!(!self.disputes(2 * f + 1));
        for (disaster, values) in self
            .outcomes(salvageable, f + 1)
            .filter(|it| it.1.len() > 1)
        {
            for value in values {
                let twin = Disaster {
                    votes: disaster.votes.clone(),
                    acknowledged: Some(value.0.0),
                };
                assert!(
                    self.all.contains(&twin),
                    "a better rule could settle {:?}",
                    twin.votes
                );
            }
        }
        self.disputes(f + 1)
    }
}

fn regencies(form: Form) -> u8 {
    form.pick(2, 3)
}

fn classic(quorums: Quorums, regencies: u8) -> Disasters {
    Disasters::of(quorums, &OneDecree::new(quorums, RIGHT, regencies))
}

fn mode_crash_settles_each_decree(form: Form) {
    assert!(!classic(crash(1), 3).check());
    assert!(!classic(crash(2), regencies(form)).check());
}

fn mode_fab_loses_nothing_and_may_need_a_choice(form: Form) {
    assert!(classic(fab(1), regencies(form)).check());
}

fn mode_lean_needs_a_choice_only_after_a_lying_leader(form: Form) {
    for leaders in orders(regencies(form).into()) {
        let disasters = Disasters::of(lean(1), &LeanDecree::new(lean(1), &leaders));
        assert_eq!(
            disasters.check(),
            leaders.contains(&Leader::Lying),
            "{leaders:?}"
        );
    }
    let leaders = vec![Leader::Lying; usize::from(regencies(form)) - 1];
    assert!(Disasters::of(lean(2), &LeanDecree::new(lean(2), &leaders)).check());
}

fn a_lying_backup_hides_no_acknowledged_value(form: Form) {
    let audit: CandidateRule =
        |testimony, quorums, value, leader| testimony.may_be_acknowledged(quorums, value, leader);
    let believing: CandidateRule = |testimony, quorums, value, _| {
        let votes = testimony.claims.iter().filter_map(|it| {
            let psn = it.regency?;
            let value = it.value;
            Some(Reported { psn, value })
        });
        salvageable(quorums, testimony.witnesses.len(), &Vec::from_iter(votes)).contains(&value)
    };
    let mut all = vec![(
        classic(fab(1), regencies(form)),
        vec![true; regencies(form).into()],
    )];
    for leaders in orders(regencies(form).into()) {
        let lies = Vec::from_iter(leaders.iter().map(|it| *it == Leader::Lying));
        all.push((
            Disasters::of(lean(1), &LeanDecree::new(lean(1), &leaders)),
            lies,
        ));
    }
    for (disasters, lies) in all {
        assert!(!disasters.is_deceived(&lies, audit), "{lies:?}");
        assert!(disasters.is_deceived(&lies, believing), "{lies:?}");
    }
}

#[test]
fn simpler_rules_lose_acknowledged_values() {
    let oldest: SalvageRule =
        |_, _, votes| Vec::from_iter(votes.iter().min_by_key(|it| it.psn).map(|it| it.value));
    let newest: SalvageRule =
        |_, _, votes| Vec::from_iter(votes.iter().max_by_key(|it| it.psn).map(|it| it.value));
    let unanimous: SalvageRule = |quorums, survivors, votes| {
        salvageable(
            quorums,
            survivors,
            if votes.len() == survivors { votes } else { &[] },
        )
    };
    let lean = Disasters::of(lean(1), &LeanDecree::new(lean(1), &[Leader::Lying; 2]));
    let (fab, crash) = (classic(fab(1), 2), classic(crash(1), 2));
    for disasters in [&lean, &fab, &crash] {
        assert!(disasters.loses(oldest, 2) && disasters.loses(unanimous, 2));
    }
    assert!(lean.loses(newest, 2) && fab.loses(newest, 2));
}

test_both_forms!(
    a_lying_backup_hides_no_acknowledged_value,
    mode_crash_settles_each_decree,
    mode_fab_loses_nothing_and_may_need_a_choice,
    mode_lean_needs_a_choice_only_after_a_lying_leader,
);
