//! The roles of `twostep testnet --separate-learners`. [`Scenario`] and its topology are released
//! types that cannot name them, so the layout travels beside the scenario.

use twostep_engine::__private::RoleLayout;
use twostep_engine::configuration::Roles;
use twostep_engine::quorum::FaultModel;

use super::Scenario;
use super::day::{self, Day};
use super::resources::Resources;
use crate::topology::{Classes, Topology};

/// What gives the nodes of a world their roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The topology of the scenario. Changes give out roles at random.
    ByTopology,
    /// The learners propose and do not vote. Changes give out roles as the admins' tool does.
    SeparateLearners,
}

/// A scenario and the draws that it cannot name. Only the layout knows the roles, not [`Scenario::roles`].
#[derive(Clone, Debug)]
pub struct ScenarioInLayout {
    pub scenario: Scenario,
    pub layout: Layout,
    pub resources: Resources,
    /// With a day, the run has its events and oracles in place of the usual phases.
    pub day: Option<Day>,
}

impl ScenarioInLayout {
    pub fn by_topology(scenario: Scenario) -> ScenarioInLayout {
        ScenarioInLayout::new(scenario, Layout::ByTopology)
    }

    pub(crate) fn of_day(seed: u64) -> ScenarioInLayout {
        let (scenario, resources, day) = day::draw(seed);
        ScenarioInLayout {
            resources,
            day: Some(day),
            ..ScenarioInLayout::by_topology(scenario)
        }
    }

    pub fn new(scenario: Scenario, layout: Layout) -> ScenarioInLayout {
        ScenarioInLayout {
            scenario,
            layout,
            resources: Resources::default(),
            day: None,
        }
    }
}

impl Layout {
    /// The roles of each node in the first epoch.
    pub fn roles(self, scenario: &Scenario) -> Vec<Roles> {
        let (model, f) = (scenario.model, scenario.f);
        self.roles_of(model, f, scenario.topology, scenario.few_learners)
    }

    pub(super) fn roles_of(
        self,
        model: FaultModel,
        f: usize,
        topology: Topology,
        few_learners: bool,
    ) -> Vec<Roles> {
        let mut classes = Classes::of(model, f);
        if few_learners {
            classes = classes.with_few_learners(f);
        }
        match self {
            Layout::ByTopology => classes.roles(topology),
            Layout::SeparateLearners => (0..classes.learners + classes.acceptors)
                .map(|node| RoleLayout::SeparateLearners.roles(model, f, classes.learners, node))
                .collect(),
        }
    }
}
