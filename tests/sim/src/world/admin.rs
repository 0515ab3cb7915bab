//! The admin of a world, client 0, and the new nodes that its changes name.
//!
//! ```text
//! change ─► ordered ─► each new node connects as a client and orders its Ready ─► the epoch ends
//!              └─► some decrees later, the admin may withdraw the change or send another one
//! ```

use std::sync::Arc;

use twostep_engine::__private::awaited_learners;
use twostep_engine::configuration::{PROTOCOL_VERSION, Roles, Successor};
use twostep_engine::message::admin::{AdminRequest, Change, NumberedChange, SignedChange};
use twostep_engine::message::batch::Batch;
use twostep_engine::protocol::DiskHistory;
use twostep_engine::types::{ClientId, Decree, NodeId, NodeSet, Timestamp};

use super::World;
use crate::checkers::Finding;
use crate::client::SimClient;
use crate::membership::planned::plan_first_leader;
use crate::membership::{Candidates, Membership};
use crate::random::Random;
use crate::scenario::layout::Layout;
use crate::scenario::{FaultKind, Scenario};
use crate::topology::{node_id, node_identity};

pub(super) struct Admin {
    random: Random,
    /// Chooses between the next protocol version and the newest one.
    version_random: Random,
    /// It stays until the cluster has it. A second change may be ordered after the first one has
    /// taken effect, and learners refuse a lower version.
    wanted_version: u32,
    /// Nodes that no change has named yet.
    spares: NodeSet,
    /// The change that waits for a learner, as the admins' tool does.
    held: Option<Change>,
    /// The request that is not ordered yet.
    sent: Option<Vec<u8>>,
    /// What it sends this many decrees after that one.
    second: Option<(u64, Change)>,
    /// The new nodes that start as soon as an ordered change names them.
    invited: NodeSet,
    /// The epochs before and after its last change.
    pub between: Vec<Membership>,
    /// The learner that loses its messages once the end is known.
    late: Option<NodeId>,
}

impl Admin {
    pub fn new(scenario: &Scenario, layout: Layout, seed: u64) -> Admin {
        let spares = (layout.roles(scenario).len()..).take(scenario.spares);
        Admin {
            random: Random::fork(seed, "admin"),
            version_random: Random::fork(seed, "version steps"),
            wanted_version: 0,
            spares: spares.map(node_id).collect(),
            held: None,
            sent: None,
            second: None,
            invited: NodeSet::EMPTY,
            between: Vec::new(),
            late: None,
        }
    }

    pub fn is_busy(&self) -> bool {
        self.held.is_some() || self.sent.is_some() || self.second.is_some()
    }

    /// Whether a later request is still to be ordered. The invited nodes may belong to that one, and
    /// must not let the present plan take effect.
    fn may_replace_plan(&self) -> bool {
        self.held.is_some()
            || self.sent.is_some()
            || matches!(self.second, Some((_, Change::NextEpoch(_))))
    }

    /// Whether it counts decrees until it sends its second request.
    pub fn waits(&self) -> bool {
        self.held.is_none() && self.sent.is_none() && self.second.is_some()
    }
}

impl World<'_> {
    /// Lets the admin ask for this epoch.
    pub fn reconfigure(&mut self, next: &Membership) {
        let change = self.invite(next);
        self.send_change(change);
    }

    /// Whether this fault has to wait, because the last change is still under way.
    pub(super) fn must_wait(&self, fault: FaultKind) -> bool {
        fault.ends_epoch() && self.changes()
    }

    pub(super) fn renew(&mut self) {
        self.reconfigure(&Membership::of(&self.configuration));
    }

    /// As `cluster set time=now` does.
    pub(super) fn set_time_back(&mut self, now: Timestamp) {
        let same = Membership::of(&self.configuration);
        let next = same.successor(&self.configuration, self.leader());
        self.admin.between = vec![same.clone(), same];
        self.send_change(Change::NextEpoch(next.to_bytes_setting_back(now)));
    }

    /// Gives the roles of a node to a correct spare one, if f+1 other learners have the state.
    pub(super) fn replace_node(&mut self, old: NodeId) {
        let (mut next, candidates) = (Membership::of(&self.configuration), self.candidates());
        let is_unused = |spare: &NodeId| usize::from(spare.0) >= next.roles.len();
        let new = candidates
            .spares
            .minus(candidates.faulty)
            .iter()
            .find(is_unused);
        let holders = candidates.holders.minus(NodeSet::one(old));
        let Some(new) = new.filter(|_| holders.len() > next.f) else {
            return;
        };
        next.roles.resize(usize::from(new.0) + 1, Roles::default());
        next.roles.swap(old.0.into(), new.0.into());
        if self.layout == Layout::SeparateLearners {
            let Some(planned) = next.planned(&self.configuration, next.nodes(), &candidates) else {
                return;
            };
            next = planned;
        }
        self.reached.note("node replaced in turn");
        self.reconfigure(&next);
    }

    /// Replaces a correct learner. Another one will miss the end of the epoch.
    fn replace_beside_a_late_learner(&mut self) {
        let mut correct = Vec::from_iter(self.correct_learners().iter());
        if let [old, late] = self.admin.random.draw(&mut correct, 2)[..] {
            self.replace_node(old);
            self.admin.late = Some(late);
        }
    }

    fn cut_late_learner_off(&mut self) {
        let has_end = self.end().is_some();
        if let Some(late) = self.admin.late.take_if(|_| has_end).map(NodeSet::one) {
            let others = self.configuration.nodes().minus(late);
            let lasting = self.admin.random.times(self.scenario.t0_max(), 10, 40);
            self.cut(late, others, lasting);
            self.cut(others, late, lasting);
            self.reached.note("learner cut off at the end of an epoch");
        }
    }

    /// Draws a change. The admin withdraws one in five, and one in five replaces another change.
    pub(super) fn draw_change(&mut self) {
        if self.scenario.strands_a_learner() {
            return self.replace_beside_a_late_learner();
        }
        let (now, candidates) = (Membership::of(&self.configuration), self.candidates());
        let random = &mut self.admin.random;
        let mut draw = || match self.layout {
            Layout::ByTopology => now.draw_next(&candidates, random),
            Layout::SeparateLearners => {
                Membership::draw_planned(&self.configuration, &candidates, random)
            }
        };
        let (next, other) = (draw(), draw());
        let (course, after) = (random.below(5), random.below(self.scenario.limits.window));
        let mut first = self.invite(&next);
        if course == 0 {
            self.admin.second = Some((after, Change::Withdraw));
        } else if course == 1 {
            self.admin.second = Some((after, first));
            // The second change may come too late, and must still fit. So the first one keeps the
            // members, or waits for a node that never starts.
            let waits = !other.nodes().minus(now.nodes()).is_empty();
            first = self.change_to(if waits { &other } else { &now });
        }
        self.send_change(first);
    }

    /// A correct learner is the first to deliver a decree.
    pub(super) fn on_ordered(&mut self, decree: Decree, batch: &Batch) -> Result<(), Finding> {
        self.retried.ordered(batch);
        self.traffic.on_ordered(batch.body().len());
        let execution = self.witness(decree, batch);
        if let Some(kept) = &mut self.kept_order {
            kept.push(execution.decree.clone());
        }
        let (endings, cluster) = (&mut self.statements.endings, &self.configuration);
        let hostile = self.members.hostile_admin();
        self.history
            .follow(&execution, &mut |client, request, barred| {
                // The oracle of the members demands that its changes are refused.
                if Some(client) != hostile {
                    endings.request(decree, (client, request), cluster, barred);
                }
            })?;
        endings.finish(decree, cluster);
        self.cut_late_learner_off();
        if self.order_random.is_some() {
            self.judge_record_settings(&execution)?;
            self.record_for_retention(&execution)?;
            self.draw_retention_calls();
        }
        let requests = std::mem::take(&mut self.history.admin_requests);
        let ordered = |sent: &mut Vec<u8>| requests.iter().any(|(_, request)| request == sent);
        self.admin.sent.take_if(ordered);
        if !requests.is_empty() {
            self.follow_plan(&requests);
        }
        if let Some(change) = self.admin.held.take() {
            self.send_change(change);
        } else if self.admin.sent.is_none() {
            match self.admin.second.take() {
                // From version 2 on, a change cannot take the place of one that waits.
                Some((0, change @ Change::NextEpoch(_)))
                    if self.statements.endings.plan.is_some()
                        && self.configuration.version() >= 2 =>
                {
                    self.admin.second = Some((0, change));
                    self.send_change(Change::Withdraw);
                }
                Some((0, change)) => self.send_change(change),
                later => self.admin.second = later.map(|(after, change)| (after - 1, change)),
            }
        }
        self.revoke_if_due();
        self.draw_for_members();
        self.draw_record_settings();
        Ok(())
    }

    /// Runs the clients of new nodes while the plan waits for one. They repeat their Ready.
    fn follow_plan(&mut self, ordered: &[(ClientId, Vec<u8>)]) {
        let plan = self.statements.endings.plan.as_ref();
        let absent = plan.map(|plan| plan.absent.clone()).unwrap_or_default();
        let first = self.scenario.clients.count
            + usize::from(self.retaining.hostile.is_some())
            + usize::from(self.members.are_drawn());
        for client in &mut self.clients[first..] {
            client.gone |= absent.is_empty();
            if ordered.iter().any(|(sender, _)| *sender == client.id()) {
                client.administer(AdminRequest::Ready.to_bytes());
            }
        }
        if absent.is_empty() || self.admin.may_replace_plan() {
            return;
        }
        for node in std::mem::take(&mut self.admin.invited).iter() {
            let (place, seed) = (self.clients.len(), self.admin.random.word());
            let identity = node_identity(usize::from(node.0));
            let (cluster, load) = (Arc::clone(&self.configuration), self.scenario.clients);
            let client = SimClient::newcomer(&cluster, load, identity, &self.pool, seed);
            self.client_places.insert(client.id(), place);
            self.clients.push(client);
            self.turns_at.push(None);
            self.schedule_turn(place, self.now);
        }
    }

    pub(super) fn candidates(&self) -> Candidates {
        let nodes = self.configuration.nodes().iter();
        let lost = nodes.filter(|node| {
            let host = &self.nodes[*node];
            host.faulty && host.disk_history == DiskHistory::LostDisk
        });
        let faulty = self
            .byzantine
            .union(self.scenario.victims())
            .union(lost.collect());
        let holds = |node: &NodeId| !self.is_behind(*node);
        let learners = self.configuration.learners().minus(faulty);
        Candidates {
            spares: self.admin.spares,
            liars: self.byzantine.union(self.scenario.corrupted()),
            faulty,
            holders: learners.iter().filter(holds).collect(),
            few_learners: self.scenario.few_learners,
        }
    }

    fn invite(&mut self, next: &Membership) -> Change {
        self.admin.invited = next.nodes().minus(self.configuration.nodes());
        self.admin.spares = self.admin.spares.minus(next.nodes());
        self.admin.between = vec![Membership::of(&self.configuration), next.clone()];
        self.change_to(next)
    }

    fn change_to(&mut self, next: &Membership) -> Change {
        self.trace.line(|| {
            let (nodes, learners) = (next.nodes(), next.learners());
            format!(
                "the admin plans mode {}, f = {}: {nodes:?}, learners {learners:?}",
                next.model, next.f
            )
        });
        let nodes = next.nodes();
        let mut next = next.successor(&self.configuration, self.leader());
        if self.layout == Layout::SeparateLearners {
            plan_first_leader(&mut next, &self.configuration, nodes);
        }
        if self.configuration.version() < PROTOCOL_VERSION && self.admin.random.chance(700) {
            let versions = [self.configuration.version() + 1, PROTOCOL_VERSION];
            if self.admin.wanted_version <= self.configuration.version() {
                self.admin.wanted_version = *self.admin.version_random.pick(&versions);
            }
            next.version = Some(self.admin.wanted_version);
        }
        Change::NextEpoch(next.to_bytes())
    }

    /// Whether the admins' tool would wait. This admin heeds it only beside a lying learner, and only
    /// while a node restarts. So worlds also have the changes of admins who do without the tool.
    fn is_premature(&self, change: &Change) -> bool {
        let Change::NextEpoch(next) = change else {
            return false;
        };
        let learners = self.configuration.learners();
        if self.restarting == 0 || learners.minus(self.byzantine) == learners {
            return false;
        }
        let next = Successor::parse(next).expect("the admin has encoded it");
        let ready = self.live_learners().union(self.byzantine);
        !awaited_learners(&self.configuration, &next, ready).is_empty()
    }

    pub(super) fn send_change(&mut self, change: Change) {
        if self.is_premature(&change) {
            self.reached.note("change waited for a learner");
            self.admin.held = Some(change);
            return;
        }
        if let Some(edits) = self.edits_around(&change) {
            return self.send_edits(edits);
        }
        let number = self.next_change_number();
        let numbered = NumberedChange { number, change };
        let (scope, signers) = (self.configuration.shared_scope(), self.members.signers());
        let signatures = signers
            .iter()
            .map(|admin| numbered.sign(&scope, admin))
            .collect();
        let request = AdminRequest::Change(SignedChange {
            numbered,
            signatures,
        });
        self.send_as_admin(request.to_bytes());
    }

    pub(super) fn next_change_number(&self) -> u64 {
        // Nodes may have executed more or less than the world has judged.
        if self.members.are_drawn() {
            return self.members.signed_among(self.judging.changes()) + 1;
        }
        let changes = self.nodes.0.iter().map(|host| host.changes);
        changes.fold(self.statements.endings.number, u64::max) + 1
    }

    /// The admin repeats the request until it is ordered.
    pub(super) fn send_as_admin(&mut self, request: Vec<u8>) {
        self.admin.sent = Some(request.clone());
        self.alert_hostile_admin();
        self.clients[0].administer(request);
        self.schedule_turn(0, self.now);
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::quorum::FaultModel;

    use super::*;
    use crate::factory::Honest;
    use crate::testing::{UNIT, UNIT_NS, open_sessions};
    use crate::topology::Topology;

    /// Otherwise they let the first change take effect, and leave before the second one waits for them.
    #[test]
    fn new_nodes_wait_for_a_second_change_that_is_in_flight() {
        let mut scenario = Scenario::unit(FaultModel::Crash, 1, Topology::Shared, UNIT_NS);
        scenario.spares = 1;
        let mut world = World::new(scenario, 1, &Honest, false);
        open_sessions(&mut world);
        let mut next = Membership::of(&world.configuration);
        next.roles.push(next.roles[0]);
        let change = world.invite(&next);
        world.admin.second = Some((u64::MAX, change.clone()));
        world.send_change(change.clone());
        let is_planned = |world: &World<'_>| world.statements.endings.plan.is_some();
        assert_eq!(world.run(UNIT * 100, is_planned), Ok(true));

        world.admin.second = None;
        world.send_change(change);
        world.follow_plan(&[]);
        assert_eq!(world.admin.invited.len(), 1, "no new node has started");
    }
}
