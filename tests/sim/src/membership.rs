//! Who has which role in one epoch, and how a seed draws the next one.
//!
//! A new node gets a number that no other node had, so a number names one machine in all epochs.

pub(crate) mod planned;

use twostep_engine::configuration::{Admission, Configuration, Member, Roles, Successor};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet};

use crate::random::Random;
use crate::topology::{Classes, node_id, node_identity};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub model: FaultModel,
    pub f: usize,
    /// By node. A node without a role is no member.
    pub roles: Vec<Roles>,
}

/// The nodes from which the next epoch is drawn.
#[derive(Clone, Copy, Debug)]
pub struct Candidates {
    /// Nodes that no change has named yet.
    pub spares: NodeSet,
    /// Mode `crash` bears neither Byzantine nodes nor corrupt states.
    pub liars: NodeSet,
    /// The nodes that count among the f, now or later.
    pub faulty: NodeSet,
    /// The learners that have the state and are not faulty.
    pub holders: NodeSet,
    pub few_learners: bool,
}

impl Membership {
    pub fn of(cluster: &Configuration) -> Membership {
        Membership {
            model: cluster.model(),
            f: cluster.f(),
            roles: cluster.members().iter().map(|one| one.roles).collect(),
        }
    }

    pub fn nodes(&self) -> NodeSet {
        self.with(|roles| *roles != Roles::default())
    }

    pub fn learners(&self) -> NodeSet {
        self.with(|roles| roles.learner)
    }

    /// What the admin signs. `leader` leads first, if it still proposes.
    pub fn successor(&self, now: &Configuration, leader: NodeId) -> Successor {
        let addresses = vec!["127.0.0.1:1".to_owned(); self.roles.len()];
        let proposers = self.with(|roles| roles.proposer);
        let first = proposers.iter().min_by_key(|node| *node != leader);
        let mut next = Successor::of(now, addresses, first.expect("some node proposes"));
        let member = |(node, roles): (usize, &Roles)| Member {
            roles: *roles,
            public: node_identity(node).public(),
        };
        next.members = self.roles.iter().enumerate().map(member).collect();
        (next.model, next.f) = (self.model, self.f);
        next.admission = Admission::cheapest(self.model);
        next
    }

    /// The kinds of change from this epoch to the next one, for reports.
    pub fn differences(&self, next: &Membership, liars: NodeSet) -> Vec<String> {
        let (joined, left) = (
            next.nodes().minus(self.nodes()),
            self.nodes().minus(next.nodes()),
        );
        let lies = |nodes: NodeSet| nodes.minus(liars) != nodes;
        let stayed = self.nodes().minus(left);
        let mut places = stayed.iter().map(|node| usize::from(node.0));
        let other_roles = places.any(|place| self.roles[place] != next.roles[place]);
        let mode = format!("{} to {}", self.model, next.model);
        let kinds = [
            ("births", true),
            (&mode, self.model != next.model),
            ("f raised", self.f < next.f),
            ("f lowered", self.f > next.f),
            ("nodes joined", !joined.is_empty()),
            ("nodes left", !left.is_empty()),
            ("other roles", other_roles),
            ("liars joined", lies(joined)),
            ("liars in both", lies(self.nodes()) && lies(next.nodes())),
        ];
        let kinds = kinds.into_iter().filter(|(_, happened)| *happened);
        kinds.map(|(kind, _)| kind.to_owned()).collect()
    }

    /// Draws an epoch that may follow this one, and that bears its faulty nodes.
    pub fn draw_next(&self, candidates: &Candidates, random: &mut Random) -> Membership {
        let next = (0..ATTEMPTS).find_map(|_| self.try_next(candidates, random));
        next.unwrap_or_else(|| self.clone())
    }

    fn try_next(&self, candidates: &Candidates, random: &mut Random) -> Option<Membership> {
        let (model, f) = self.draw_size(random);
        let mut classes = Classes::of(model, f);
        if candidates.few_learners {
            classes = classes.with_few_learners(f);
        }
        let choose = |count, order: &[NodeId]| candidates.choose(model, f, count, order);
        let kept = self.draw_kept(candidates, f, random)?;
        let stay = self.nodes().iter().filter(|_| random.chance(850));
        let stay = stay.collect::<NodeSet>().union(kept);
        let join = candidates.spares.iter().take(random.count(0, 1)).collect();
        let rest = stay.union(join);
        let mut order = |first: NodeSet| {
            let spares = candidates.spares.iter().collect();
            [shuffled(first, random), shuffled(rest, random), spares].concat()
        };
        let learners = choose(classes.learners, &order(kept))?;
        let acceptors = choose(classes.acceptors, &order(join))?;
        let proposers = choose(classes.proposers, &order(acceptors))?;
        let last = learners.union(acceptors).iter().last()?;
        let places = self.roles.len().max(usize::from(last.0) + 1);
        let roles = (0..places).map(node_id).map(|node| Roles {
            proposer: proposers.contains(node),
            acceptor: acceptors.contains(node),
            learner: learners.contains(node),
        });
        let roles = roles.collect();
        let keeps = kept.minus(learners).is_empty();
        keeps.then_some(Membership { model, f, roles })
    }

    /// Most epochs have f = 1: two faults take four times as long to run.
    fn draw_size(&self, random: &mut Random) -> (FaultModel, usize) {
        let any = *random.pick(&[FaultModel::Fab, FaultModel::Lean, FaultModel::Crash]);
        let model = *random.pick(&[self.model, any]);
        let large = random.chance(if self.f == 1 { 100 } else { 300 });
        (model, if large { self.f.max(2) } else { 1 })
    }

    /// The learners that must go on: as many as section 9 asks for, f+1 of them with the state.
    /// The oldest holder is among them, so that parties that slept still know a member.
    fn draw_kept(&self, candidates: &Candidates, f: usize, random: &mut Random) -> Option<NodeSet> {
        let lies = self.model != FaultModel::Crash;
        let needed = (usize::from(lies) * self.f + f + 1).min(self.learners().len() - 1);
        let mut kept = NodeSet::one(candidates.holders.iter().next()?);
        for (count, among) in [(f + 1, candidates.holders), (needed, self.learners())] {
            let others = shuffled(among.minus(kept), random);
            let more = others.get(..count.saturating_sub(kept.len()))?;
            kept = kept.union(more.iter().copied().collect());
        }
        Some(kept)
    }

    fn with(&self, role: fn(&Roles) -> bool) -> NodeSet {
        let places = (0..self.roles.len()).filter(|place| role(&self.roles[*place]));
        places.map(node_id).collect()
    }
}

impl Candidates {
    /// Picks `count` nodes from `order`, at most f of them faulty.
    fn choose(
        &self,
        model: FaultModel,
        f: usize,
        count: usize,
        order: &[NodeId],
    ) -> Option<NodeSet> {
        let mut chosen = NodeSet::EMPTY;
        for node in order {
            let more = chosen.union(NodeSet::one(*node));
            let faulty = more.len() - more.minus(self.faulty).len();
            let barred = model == FaultModel::Crash && self.liars.contains(*node);
            if more.len() <= count && faulty <= f && !barred {
                chosen = more;
            }
        }
        (chosen.len() == count).then_some(chosen)
    }
}

fn shuffled(nodes: NodeSet, random: &mut Random) -> Vec<NodeId> {
    random.draw(&mut nodes.iter().collect(), nodes.len())
}

/// After this many draws that do not fit, the members stay.
const ATTEMPTS: usize = 16;
