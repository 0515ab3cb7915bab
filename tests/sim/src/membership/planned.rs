//! Changes as `twostep cluster` plans them: the admin chooses the nodes, the mode and f, and the
//! tool gives out the roles.

use twostep_engine::__private::assign_roles;
use twostep_engine::configuration::{Configuration, Roles, Successor};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet};

use super::{ATTEMPTS, Candidates, Membership, shuffled};
use crate::random::Random;
use crate::topology::Classes;

impl Membership {
    /// Draws an epoch that the tool would plan after `now`, and that tolerates its faulty nodes.
    pub(crate) fn draw_planned(
        now: &Configuration,
        candidates: &Candidates,
        random: &mut Random,
    ) -> Membership {
        let same = Membership::of(now);
        let next = (0..ATTEMPTS).find_map(|_| {
            if random.chance(400) {
                same.try_replacing(now, candidates, random)
            } else {
                same.try_resizing(now, candidates, random)
            }
        });
        next.unwrap_or(same)
    }

    /// Lets the tool give out the roles to `nodes`, starting from the roles in `self`. None if it
    /// would refuse, or if the result has too many faulty nodes or too few with the state.
    pub(crate) fn planned(
        &self,
        now: &Configuration,
        nodes: NodeSet,
        candidates: &Candidates,
    ) -> Option<Membership> {
        let mut successor = self.successor(now, NodeId(0));
        assign_roles(&mut successor, now, nodes);
        let roles = successor.members.iter().map(|member| member.roles);
        let mut next = Membership {
            roles: roles.collect(),
            ..*self
        };
        next.roles.resize(self.roles.len(), Roles::default());
        let (stay, needed) = successor.staying_learners(now);
        let holders = candidates
            .holders
            .iter()
            .filter(|node| stay.contains(*node));
        // The oldest holder stays, so that parties that slept still know a member.
        let keeps_state = stay.contains(candidates.holders.iter().next()?)
            && stay.len() >= needed
            && holders.count() > next.f;
        (next.nodes() == nodes && keeps_state && next.tolerates(candidates)).then_some(next)
    }

    /// As `cluster replace` does, but the new node has a new number.
    fn try_replacing(
        &self,
        now: &Configuration,
        candidates: &Candidates,
        random: &mut Random,
    ) -> Option<Membership> {
        let old = *shuffled(self.nodes(), random).first()?;
        let new = candidates.draw_spares(1, random)?.iter().next()?;
        let mut next = self.with_places_for(NodeSet::one(new));
        next.roles.swap(old.0.into(), new.0.into());
        next.planned(now, next.nodes(), candidates)
    }

    /// As `cluster add`, `remove` and `set` do. Mostly the nodes suffice to keep the roles apart.
    fn try_resizing(
        &self,
        now: &Configuration,
        candidates: &Candidates,
        random: &mut Random,
    ) -> Option<Membership> {
        let (model, f) = self.draw_size(random);
        let mut classes = Classes::of(model, f);
        if self.learners().len() < Classes::of(self.model, self.f).learners {
            classes = classes.with_few_learners(f);
        }
        let shared = if random.chance(300) {
            random.count(1, classes.learners)
        } else {
            0
        };
        let count = classes.acceptors + classes.learners - shared;
        let stay = shuffled(self.nodes(), random).into_iter().take(count);
        let stay: NodeSet = stay.collect();
        let join = candidates.draw_spares(count - stay.len(), random)?;
        let roles = self.with_places_for(join).roles;
        Membership { model, f, roles }.planned(now, stay.union(join), candidates)
    }

    fn with_places_for(&self, nodes: NodeSet) -> Membership {
        let places = nodes.iter().map(|node| usize::from(node.0) + 1);
        let mut wider = self.clone();
        let places = places.fold(self.roles.len(), usize::max);
        wider.roles.resize(places, Roles::default());
        wider
    }

    fn tolerates(&self, candidates: &Candidates) -> bool {
        let classes = [
            self.with(|roles| roles.acceptor),
            self.with(|roles| roles.proposer),
            self.learners(),
        ];
        let has_few_faulty =
            |class: &NodeSet| class.len() - class.minus(candidates.faulty).len() <= self.f;
        let has_liars = self.nodes().minus(candidates.liars) != self.nodes();
        classes.iter().all(has_few_faulty) && !(has_liars && self.model == FaultModel::Crash)
    }
}

impl Candidates {
    /// Draws among the first spares, because a change lists all places up to the last node.
    fn draw_spares(&self, count: usize, random: &mut Random) -> Option<NodeSet> {
        let drawn = random.draw(&mut self.spares.iter().take(count + 2).collect(), count);
        (drawn.len() == count).then(|| drawn.into_iter().collect())
    }
}

/// Lets the node lead first that the tool would choose.
pub(crate) fn plan_first_leader(next: &mut Successor, now: &Configuration, nodes: NodeSet) {
    let mut planned = next.clone();
    assign_roles(&mut planned, now, nodes);
    let leader = planned.first_leader;
    if next.members[usize::from(leader.0)].roles.proposer {
        next.first_leader = leader;
    }
}
