//! The roles of `twostep testnet --separate-learners`. [`Scenario`] and its topology are released
//! types that cannot name them, so the layout travels beside the scenario.

use twostep_engine::__private::RoleLayout;
use twostep_engine::configuration::Roles;
use twostep_engine::quorum::FaultModel;

use super::Scenario;
use crate::topology::{Classes, Topology};

/// What gives the nodes of a world their roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The topology of the scenario. Changes give out roles at random.
    ByTopology,
    /// The learners propose and do not vote. Changes give out roles as the admins' tool does.
    SeparateLearners,
}

/// A scenario and its layout. Only the layout knows the roles, not [`Scenario::roles`].
#[derive(Clone, Debug)]
pub struct ScenarioInLayout {
    pub scenario: Scenario,
    pub layout: Layout,
}

impl ScenarioInLayout {
    pub fn by_topology(scenario: Scenario) -> ScenarioInLayout {
        let layout = Layout::ByTopology;
        ScenarioInLayout { scenario, layout }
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
