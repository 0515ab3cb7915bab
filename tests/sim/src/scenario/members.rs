//! Which mixed worlds have members, and the leader and the change that suit them.

use twostep_engine::configuration::PROTOCOL_VERSION;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;

use super::layout::ScenarioInLayout;
use super::resources::MembersPlan;
use super::{FaultKind, Scenario};
use crate::byzantine::clients::BAD_SIGNATURE;
use crate::byzantine::{LATE_ORDERER, RARE_STRATEGIES, STRATEGIES};
use crate::random::Random;

/// Of the mixed seeds that may reach protocol version 5.
const PER_MILLE: u64 = 300;

impl ScenarioInLayout {
    /// Changes nothing unless the seed draws members.
    pub(super) fn draw_members(mut self, seed: u64) -> ScenarioInLayout {
        let (random, scenario) = (&mut Random::fork(seed, "mix members"), &mut self.scenario);
        let ends = scenario.faults.iter().any(|fault| fault.what.ends_epoch());
        // The worlds with a single client need it to make one call at a time.
        let fits = self.day.is_none()
            && scenario.clients.count > 1
            && (scenario.version == PROTOCOL_VERSION || ends);
        if !fits || !random.chance(PER_MILLE) {
            return self;
        }
        self.resources.members = Some(MembersPlan {
            signatures: *random.pick(&[1, 2, 2, 2]),
            hostile_requests: *random.pick(&[10, 10, 30, 100]),
            flaw: None,
        });
        if scenario.has_scheme() {
            return self;
        }
        let may_lie = scenario.model != FaultModel::Crash
            && self.layout.roles(scenario)[0].proposer
            && (scenario.first_node_lies() || scenario.spares == 0);
        if may_lie && random.chance(500) {
            scenario.order_late();
        }
        if !ends && random.chance(400) {
            scenario.add_ends(FaultKind::Renew, random);
        }
        self
    }
}

impl Scenario {
    /// Whether a liar follows a scheme, which another lie or a change would spoil.
    fn has_scheme(&self) -> bool {
        let mut played = self.byzantine_nodes.iter().flat_map(|one| &one.strategies);
        let is_plain = |name: &&str| {
            let mut plain = STRATEGIES.iter().chain(&RARE_STRATEGIES);
            *name == "slow-source" || plain.any(|entry| entry.name == *name)
        };
        let mut clients = self.byzantine_clients.iter();
        !played.all(is_plain) || clients.any(|one| one.strategy == BAD_SIGNATURE.name)
    }

    /// The first leader tells no other lie, which would cost it the lead.
    fn order_late(&mut self) {
        self.let_first_node_lie();
        let liars = self.byzantine_nodes.iter_mut();
        for liar in liars.filter(|one| one.node == NodeId(0)) {
            liar.strategies = vec![LATE_ORDERER];
        }
    }
}
