//! Gives liars the strategies of rare paths, and leads the cluster onto these paths.

use twostep_engine::configuration::Roles;
use twostep_engine::quorum::FaultModel;

use super::{Fault, FaultKind, OPERATIONS_MIN, Scenario};
use crate::byzantine::RARE_STRATEGIES;
use crate::random::Random;
use crate::topology::node_id;

pub(super) const SHARD_LIAR: &str = "shard-liar";
const PROMISE_LIAR: &str = "promise-liar";

impl Scenario {
    /// `wanted`: a strategy that a node plays already. No other one shall hide its effect.
    pub(super) fn add_rare_lies(
        &mut self,
        roles: &[Roles],
        wanted: Option<&str>,
        full: bool,
        random: &mut Random,
    ) {
        let lean = self.model == FaultModel::Lean || self.spares > 0;
        for liar in self.byzantine_nodes.iter_mut().filter(|_| wanted.is_none()) {
            let roles = roles.get(usize::from(liar.node.0)).unwrap_or(&Roles::ALL);
            for entry in RARE_STRATEGIES.iter().filter(|entry| (entry.fits)(roles)) {
                let per_mille = match entry.name {
                    SHARD_LIAR if full => 700,
                    "false-endorser" | "verdict-forger" if !lean => 0,
                    _ => 150,
                };
                if random.chance(per_mille) {
                    liar.strategies.insert(0, entry.name);
                }
            }
        }
        self.lose_disks_beside_a_liar(roles.len(), random);
    }

    /// Lying learners also delay the bodies and chunks that their other strategies let pass.
    pub(super) fn add_slow_sources(&mut self, roles: &[Roles]) {
        for liar in &mut self.byzantine_nodes {
            let roles = roles.get(usize::from(liar.node.0)).unwrap_or(&Roles::ALL);
            if roles.learner {
                liar.strategies.push("slow-source");
            }
        }
    }

    /// Only a node without its disk asks for promises, and it counts among the f. So one liar stays
    /// of the first members, and the other faults are lost disks.
    fn lose_disks_beside_a_liar(&mut self, members: usize, random: &mut Random) {
        let is_member = |node| (0..members).map(node_id).any(|member| member == node);
        let mut liars = self.byzantine_nodes.iter();
        let liar = liars.find(|one| is_member(one.node) && one.strategies.contains(&PROMISE_LIAR));
        let Some(liar) = liar.map(|one| one.node).filter(|_| self.f > 1) else {
            return;
        };
        if !self.victims().is_empty() {
            return;
        }
        self.keep_liars(|node| node == liar || !is_member(node));
        for _ in 0..random.between(1, 3) {
            let node = node_id(random.count(0, members - 1));
            let after = random.times(self.tuning.t0, 0, 4);
            let at = random.below(OPERATIONS_MIN);
            let what = FaultKind::Loss { node, after };
            self.faults
                .extend((node != liar).then_some(Fault { at, what }));
        }
        self.faults.sort_by_key(|fault| fault.at);
    }
}
