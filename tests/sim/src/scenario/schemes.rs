//! Faults that show only in a world that suits them. Independent draws would hardly ever make one.

use twostep_engine::configuration::Roles;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;

use super::{ClientLoad, Fault, FaultKind, OPERATIONS_MIN, Scenario, corrupt_some, is_restart};
use crate::byzantine::clients::{BAD_SIGNATURE, ByzantineClient};
use crate::byzantine::{SEEMS_BUSY, STAYS_BUSY};
use crate::random::Random;
use crate::topology::{Topology, node_id};

/// How liars that keep the lead leave work undone. With the first one no request is tracked.
const NEGLECTS: [&str; 4] = [
    "favouring-leader",
    "backdating-leader",
    "censoring-leader",
    "slow-leader",
];

/// The liar of a world in which a learner misses a replacement.
const STRANDING: [&str; 1] = ["snapshot-withholder"];

/// Nodes whose messages take this long are not on a LAN. Nanoseconds.
const DISTANT_NS: u64 = 1_000_000;

impl Scenario {
    /// Turns some scenarios into one of these.
    pub(super) fn add_scheme(&mut self, roles: &[Roles], random: &mut Random) {
        let lean = self.model == FaultModel::Lean;
        let lies = |node| {
            self.byzantine_nodes
                .iter()
                .any(|one| one.node == NodeId(node))
        };
        let same_members = self.faults.iter().all(|fault| !fault.what.ends_epoch());
        if lies(0) && lies(1) && self.f > 1 && random.chance(600) {
            self.keep_the_lead(roles, random);
        } else if lean && lies(0) && random.chance(120) {
            self.pad_tags();
        } else if lean && same_members && self.clients.count > 1 && random.chance(100) {
            self.trust_a_liar();
        } else if self.archives
            && self.model != FaultModel::Crash
            && same_members
            && random.chance(200)
        {
            self.damage_a_state(roles, random);
        } else if self.model != FaultModel::Crash && lies(0) && same_members && random.chance(150) {
            self.hold_calls(random);
        }
    }

    /// In some worlds with changes, a liar that signs no snapshot is the only fault, until a learner misses a replacement.
    pub(super) fn strand_a_learner(&mut self, random: &mut Random) {
        let fits = self.model != FaultModel::Crash && self.f == 1 && !self.few_learners;
        let mut faults = self.faults.iter().copied();
        if let Some(change) = faults.find(|fault| fault.what == FaultKind::Reconfigure)
            && fits
            && self.topology == Topology::Shared
            && self.first_node_lies()
            && random.chance(400)
        {
            self.keep_liars(|node| node == NodeId(0));
            self.byzantine_nodes[0].strategies = STRANDING.to_vec();
            self.faults = vec![change];
        }
    }

    pub(crate) fn strands_a_learner(&self) -> bool {
        matches!(&self.byzantine_nodes[..], [liar] if liar.strategies == STRANDING)
    }

    /// Whether the clocks of correct nodes may go back.
    pub(crate) fn sets_clocks(&self) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|fault| matches!(fault.what, FaultKind::Clocks { .. } | FaultKind::Slips(_)))
    }

    /// In some worlds with tentative execution, the first leader splits the chains of the learners.
    pub(super) fn split_chains(&mut self, random: &mut Random) {
        if self.grows_chains()
            && self.limits.checkpoint_every > 5
            && self.first_node_lies()
            && random.chance(500)
        {
            self.mislead_learners("chain-splitter");
        }
    }

    /// Chains grow only between distant nodes, and while several decrees are in flight.
    pub(super) fn grows_chains(&self) -> bool {
        self.tuning.tentative
            && self.topology == Topology::Shared
            && self.links.delay_max_ns >= DISTANT_NS
            && self.clients.late_max.is_none()
    }

    pub(super) fn first_node_lies(&self) -> bool {
        self.byzantine_nodes.iter().any(|one| one.node == NodeId(0))
    }

    /// With even links and quick nodes, tentative answers arrive before the final ones.
    pub(crate) fn favour_tentative_answers(&mut self) {
        self.links.delay_min_ns = self.links.delay_max_ns * 9 / 10;
        self.syncs.delay_max_ns /= 16;
        self.execution_max_ns /= 16;
        self.links.loss_per_mille = 0;
        self.links.late_per_mille = 0;
    }

    /// The first leader, which lies, becomes the only liar and plays this strategy on calm links.
    pub(super) fn mislead_learners(&mut self, strategy: &'static str) {
        self.keep_liars(|node| node == NodeId(0));
        self.byzantine_nodes[0].strategies = vec![strategy];
        self.byzantine_clients.clear();
        self.favour_tentative_answers();
        // The other faults wait, because most of them would cost the liar its lead.
        for fault in &mut self.faults {
            fault.at += OPERATIONS_MIN;
        }
        self.tuning.in_flight_max = self.tuning.in_flight_max.max(4);
        // Most bundles increment the shared counter, so their replies depend on the decree before.
        self.clients = ClientLoad {
            sessions: 1,
            pipeline: 6,
            rest_max_ns: self.links.delay_max_ns * 4,
            put_per_mille: 0,
            read_per_mille: 0,
            ..self.clients
        };
    }

    /// Corrupts the state of some learners that would stop, also in mode `lean` and beside liars.
    pub(super) fn mix_corruption(&mut self, roles: &[Roles], random: &mut Random) {
        if self.model != FaultModel::Crash {
            corrupt_some(random, roles, &mut self.faults);
        }
    }

    fn keep_the_lead(&mut self, roles: &[Roles], random: &mut Random) {
        let neglect = if random.chance(400) {
            NEGLECTS[0]
        } else {
            *random.pick(&NEGLECTS)
        };
        if neglect == NEGLECTS[0] && random.chance(600) {
            // With several calls at a time, proposers always track a request, and no other work would count.
            (
                self.clients.count,
                self.clients.sessions,
                self.clients.pipeline,
            ) = (1, 1, 1);
            self.byzantine_clients.clear();
        }
        for liar in &mut self.byzantine_nodes {
            match roles.get(usize::from(liar.node.0)) {
                Some(roles) if roles.proposer => liar.strategies = vec!["lead-keeper", neglect],
                Some(_) if neglect == NEGLECTS[0] => liar.strategies = vec![neglect],
                Some(_) | None => {}
            }
        }
    }

    /// The first leader is slow and nothing else, and no fault takes the lead from it.
    fn hold_calls(&mut self, random: &mut Random) {
        let mut strategy = *random.pick(&["call-holder", "call-hoarder"]);
        if random.chance(500) {
            // As on a LAN, a call takes a small part of T0. Otherwise the liar would often lose its lead by chance.
            strategy = *random.pick(&[SEEMS_BUSY, STAYS_BUSY]);
            if strategy == STAYS_BUSY {
                // The manual's bound assumes the default ratio. A client's pauses between hurried calls follow its time-out.
                self.clients.retry = self.tuning.t0 * 2 / 5;
            }
            self.links.delay_min_ns /= 16;
            self.links.delay_max_ns /= 16;
            self.syncs.delay_max_ns /= 16;
            (self.execution_max_ns, self.turn_ns) = (self.execution_max_ns / 16, self.turn_ns / 16);
        }
        self.keep_liars(|node| node == NodeId(0));
        self.byzantine_nodes[0].strategies = vec![strategy];
        self.byzantine_clients.clear();
        self.faults.clear();
        (self.links.loss_per_mille, self.links.late_per_mille) = (0, 0);
        self.syncs.hang_per_mille = 0;
        // In a small window, a request would soon be overdue by the count of decrees.
        self.limits.window = self.limits.window.max(256);
        self.tuning.log_decrees_max = self.tuning.log_decrees_max.max(256);
    }

    /// The first leader pads tags, and snapshots are due by bytes.
    fn pad_tags(&mut self) {
        let liars = self.byzantine_nodes.iter_mut();
        for liar in liars.filter(|one| one.node == NodeId(0)) {
            liar.strategies = vec!["tag-padder"];
        }
        self.limits.snapshot_every = self.limits.checkpoint_every << 20;
    }

    /// A trusted client lies. Nodes may restart, but none is faulty (lean.md, "Trusted clients").
    fn trust_a_liar(&mut self) {
        self.remove_faulty_nodes();
        let (client, strategy) = (self.clients.count - 1, BAD_SIGNATURE.name);
        self.byzantine_clients = vec![ByzantineClient { client, strategy }];
    }

    /// A learner with a short log in memory needs a snapshot. It is the only faulty node.
    fn damage_a_state(&mut self, roles: &[Roles], random: &mut Random) {
        self.remove_faulty_nodes();
        let learners: Vec<usize> = (0..roles.len())
            .filter(|node| roles[*node].learner)
            .collect();
        let what = FaultKind::Corrupt {
            node: node_id(*random.pick(&learners)),
        };
        let at = random.below(OPERATIONS_MIN);
        self.faults.push(Fault { at, what });
        self.faults.sort_by_key(|fault| fault.at);
    }

    pub(super) fn remove_faulty_nodes(&mut self) {
        self.keep_liars(|_| false);
        self.faults.retain(|fault| match fault.what {
            FaultKind::Crash { .. } => is_restart(fault),
            FaultKind::Loss { .. } | FaultKind::Corrupt { .. } => false,
            _ => true,
        });
    }
}
