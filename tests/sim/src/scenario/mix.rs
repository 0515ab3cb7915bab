//! The mixed draw of `twostep sim --faults all`: each seed draws all that the options leave open,
//! and all of it together.

use twostep_engine::quorum::FaultModel;

use super::layout::{Layout, ScenarioInLayout};
use super::rare_lies::SHARD_LIAR;
use super::resources::{RecordsPlan, Resources};
use super::{EpochChanges, Fault, FaultKind, Faults, Scenario, SimOptions};
use crate::random::Random;
use crate::topology::Topology;

/// Of the mixed seeds whose options allow an ordinary day.
const DAYS_PER_MILLE: u64 = 80;

/// The choices that hold for all seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mix {
    /// What is set here holds, and the seed draws the rest. Nodes and clients may always lie.
    pub fixed: SimOptions,
    /// Whether `fixed.few_learners` also holds if it is false.
    pub fixes_learners: bool,
}

impl Mix {
    /// The scenario of a seed in one of the topologies. For some seeds, `twostep sim` runs one with
    /// separate learners, or an ordinary day, instead.
    pub fn scenario(&self, seed: u64) -> Scenario {
        self.scenario_in(Layout::ByTopology, &self.options(seed), seed)
    }

    pub(crate) fn draw(&self, seed: u64) -> ScenarioInLayout {
        let mut drawn = self.draw_without_members(seed).draw_members(seed);
        if drawn.day.is_none() {
            drawn.resources.records = RecordsPlan::draw(&drawn.scenario, seed);
        }
        drawn
    }

    pub(crate) fn draw_without_members(&self, seed: u64) -> ScenarioInLayout {
        if self.allows_day() && Random::fork(seed, "mix day").chance(DAYS_PER_MILLE) {
            return ScenarioInLayout::of_day(seed);
        }
        let mut options = self.options(seed);
        // As `testnet` does, the draw refuses mode `lean` and tentative execution.
        let may_separate = options.model != Some(FaultModel::Lean)
            && self.fixed.topology.is_none()
            && !self.fixed.tentative;
        let mut layout = Layout::ByTopology;
        if may_separate && Random::fork(seed, "mix learners apart").chance(200) {
            layout = Layout::SeparateLearners;
            // Schemes that need learners that vote look at the topology.
            (options.topology, options.tentative) = (Some(Topology::Separate), false);
        }
        let scenario = self.scenario_in(layout, &options, seed);
        ScenarioInLayout {
            resources: Resources::draw(&scenario, seed),
            ..ScenarioInLayout::new(scenario, layout)
        }
    }

    /// A day has four nodes in mode `lean`, and none of the features that flags can demand.
    fn allows_day(&self) -> bool {
        let fixed = self.fixed;
        let open = SimOptions {
            model: fixed.model.filter(|model| *model == FaultModel::Lean),
            f: fixed.f.filter(|f| *f == 1),
            faults: fixed.faults,
            ..SimOptions::default()
        };
        fixed == open && !self.fixes_learners
    }

    fn scenario_in(&self, layout: Layout, options: &SimOptions, seed: u64) -> Scenario {
        // What only mixed worlds have is added here, so that pinned seeds of `Scenario::draw` keep
        // their worlds.
        let wanted = self.fixed.strategy;
        let mut scenario = Scenario::draw_in(layout, options, seed);
        let roles = &layout.roles(&scenario);
        let liars = scenario.byzantine_nodes.clone();
        if wanted.is_none() {
            scenario.add_scheme(roles, &mut Random::fork(seed, "schemes"));
        }
        if wanted.is_none() && scenario.byzantine_nodes == liars {
            scenario.split_chains(&mut Random::fork(seed, "mix chains"));
        }
        if wanted.is_none() && scenario.byzantine_nodes == liars {
            scenario.strand_a_learner(&mut Random::fork(seed, "mix stranding"));
        }
        let full = Random::fork(seed, "mix links").chance(120) || wanted == Some(SHARD_LIAR);
        if full {
            scenario.fill_links();
        }
        // Further lies would hide a scheme.
        let has_scheme = scenario.byzantine_nodes != liars;
        if !has_scheme {
            scenario.add_rare_lies(roles, wanted, full, &mut Random::fork(seed, "mix lies"));
        }
        let delays = Random::fork(seed, "true delaying senders").chance(180);
        if wanted.is_none() && !has_scheme && delays {
            scenario.add_slow_sources(roles);
        }
        // Earlier versions end an epoch by a timer.
        if !scenario.strands_a_learner() {
            scenario.draw_version(&mut Random::fork(seed, "mix versions"));
            scenario.draw_later_version(&mut Random::fork(seed, "later versions"));
        }
        scenario.mix_corruption(roles, &mut Random::fork(seed, "mix corruption"));
        scenario.mix_clients(seed);
        if wanted.is_none() && !has_scheme && !full {
            scenario.oppose_producers(seed);
        }
        // The results of an external state cover it, so it knows no silent damage.
        let is_damage = |fault: &Fault| matches!(fault.what, FaultKind::Corrupt { .. });
        scenario.tuning.snapshots_may_differ = Random::fork(seed, "mix external").chance(150)
            && !scenario.faults.iter().any(is_damage);
        scenario
    }

    /// Each choice has its own stream, so that fixing one leaves the others as they are.
    pub fn options(&self, seed: u64) -> SimOptions {
        let chance = |part, per_mille| Random::fork(seed, part).chance(per_mille);
        let fixed = self.fixed;
        let model = fixed.model.unwrap_or_else(|| self.draw_model(seed));
        let epochs = match fixed.epochs {
            EpochChanges::None if chance("mix changes", 300) => EpochChanges::All,
            EpochChanges::None if chance("mix renewals", 70) => EpochChanges::Renewals,
            epochs => epochs,
        };
        // Mode `crash` has 2f+1 learners anyway, but a later epoch may have another mode.
        let may_have_few = model != FaultModel::Crash || epochs == EpochChanges::All;
        let draws_few = !self.fixes_learners && may_have_few && chance("mix learners", 300);
        let draws_tentative = model != FaultModel::Crash && chance("mix tentative", 500);
        // Two faults take four times as long to run, and later epochs may raise f.
        let large = chance(
            "mix f",
            if epochs == EpochChanges::All {
                100
            } else {
                220
            },
        );
        SimOptions {
            model: Some(model),
            f: fixed.f.or(Some(1 + usize::from(large))),
            faults: Faults::All,
            few_learners: fixed.few_learners || draws_few,
            tentative: fixed.tentative || draws_tentative,
            archives: fixed.archives || chance("mix archives", 250),
            visits: fixed.visits || chance("mix visits", 250),
            epochs,
            ..fixed
        }
    }

    /// A mode that fits the fixed choices.
    fn draw_model(&self, seed: u64) -> FaultModel {
        let random = &mut Random::fork(seed, "mix mode");
        let (crash, lean) = (random.chance(200), random.chance(550));
        let fixed = self.fixed;
        if crash && !fixed.tentative && fixed.strategy.is_none() && !self.fixes_learners {
            FaultModel::Crash
        } else if lean && fixed.topology != Some(Topology::Separate) {
            FaultModel::Lean
        } else {
            FaultModel::Fab
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_combination_of_the_features_is_drawn() {
        let drawn = (0..3000).map(|seed| Mix::default().options(seed));
        let lean = drawn.filter(|options| options.model == Some(FaultModel::Lean));
        let features = lean.map(|one| {
            let epochs = one.epochs == EpochChanges::All;
            [
                one.tentative,
                one.few_learners,
                one.archives,
                one.visits,
                epochs,
            ]
        });
        assert_eq!(features.collect::<BTreeSet<_>>().len(), 32);
    }

    #[test]
    fn fixed_choices_hold() {
        let fixed = SimOptions {
            f: Some(2),
            tentative: true,
            archives: true,
            epochs: EpochChanges::Renewals,
            ..SimOptions::default()
        };
        let mix = Mix {
            fixed,
            fixes_learners: true,
        };
        for seed in 0..100 {
            let scenario = mix.scenario(seed);
            assert!(scenario.model != FaultModel::Crash && scenario.f == 2);
            assert!(scenario.tuning.tentative && scenario.archives);
            assert!(!scenario.few_learners && scenario.spares == 0);
        }
    }
}
