//! Strategies of leaders.

use std::collections::{BTreeMap, VecDeque};

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{Decree, NodeId, NodeSet, Party, Regency, Time, Value};
use twostep_net::pool::Body;

use super::replica::{Context, LocalNode};
use super::{Every, Strategy, common};

/// A proposal that a leader is about to send to nodes.
pub(super) struct Proposal {
    pub to: NodeSet,
    pub regency: Regency,
    pub decree: Decree,
    pub value: Value,
    pub body: Body,
}

impl Proposal {
    /// The proposal in a message, if it is one.
    pub fn of(to: To, message: &Message<'_>) -> Option<Proposal> {
        match (to, message) {
            (
                To::Nodes(to),
                Message::Propose {
                    regency,
                    decree,
                    value,
                    body,
                    ..
                },
            ) => Some(Proposal {
                to,
                regency: *regency,
                decree: *decree,
                value: *value,
                body: body.clone(),
            }),
            _ => None,
        }
    }

    pub fn place(&self) -> (Regency, Decree) {
        (self.regency, self.decree)
    }

    pub fn message(&self) -> Message<'static> {
        Message::Propose {
            regency: self.regency,
            decree: self.decree,
            value: self.value,
            seal: None,
            body: self.body.clone(),
        }
    }
}

/// Proposes different values for one decree: one to 2f+1 acceptors, another to f, a third to the
/// rest. With `ALL_DIFFERENT` each acceptor gets another value.
#[derive(Default)]
pub struct Equivocator<const ALL_DIFFERENT: bool> {
    /// Which nodes get which variant, so that a retransmission repeats the same lie. If empty, all
    /// get the truth.
    variants: BTreeMap<(Regency, Decree), Vec<(usize, NodeSet)>>,
}

/// Proposals whose variants an equivocator remembers.
const PROPOSALS_MAX: usize = 2048;

impl<const ALL_DIFFERENT: bool> Equivocator<ALL_DIFFERENT> {
    fn draw(ctx: &mut Context<'_>) -> Vec<(usize, NodeSet)> {
        if ctx.random.chance(400) {
            return Vec::new();
        }
        let configuration = &ctx.node.configuration;
        let f = configuration.f();
        let me = NodeSet::one(ctx.node.me);
        let mut acceptors: Vec<NodeId> = configuration.acceptors().minus(me).iter().collect();
        let learners = configuration.learners().minus(configuration.acceptors());
        let order = ctx.random.draw(&mut acceptors, usize::MAX);
        if ALL_DIFFERENT {
            let variants = order.iter().enumerate();
            return variants
                .map(|(number, node)| (number, NodeSet::one(*node)))
                .collect();
        }
        // The first 2f+1 get the true proposal, or fewer if 2f others would not be left. The leader
        // itself votes for any of the values.
        let first = (2 * f + 1).min(order.len().saturating_sub(2 * f));
        let second = (first + f).min(order.len());
        vec![
            (0, order[first..second].iter().copied().collect()),
            (1, order[second..].iter().copied().collect()),
            (0, ctx.sample(learners, 400)),
        ]
    }
}

impl<const ALL_DIFFERENT: bool> Strategy for Equivocator<ALL_DIFFERENT> {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Some(proposal) = Proposal::of(to, message) else {
            return false;
        };
        let place = proposal.place();
        let variants = self
            .variants
            .entry(place)
            .or_insert_with(|| Self::draw(ctx));
        let mut rest = proposal.to;
        for (number, nodes) in variants {
            let deceived = common(rest, *nodes);
            rest = rest.minus(deceived);
            let lie = ctx.node.propose_variant(place, &proposal.body, *number);
            ctx.lie(deceived, &lie);
        }
        ctx.send(rest, message);
        if self.variants.len() > PROPOSALS_MAX {
            self.variants.pop_first();
        }
        true
    }
}

/// Proposes values for the whole window, each to some acceptors only, and never proposes them
/// again.
#[derive(Default)]
pub struct Poisoner {
    poisoned: Option<Regency>,
}

impl Strategy for Poisoner {
    fn on_send(&mut self, _to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Message::Propose {
            regency,
            decree,
            body,
            ..
        } = message
        else {
            return false;
        };
        // It seldom begins with the first decree of a regency, so that some are decided below the
        // poisoned ones.
        if self.poisoned >= Some(*regency) || !ctx.random.chance(200) {
            return false;
        }
        self.poisoned = Some(*regency);
        let window = ctx.node.configuration.limits().window;
        let acceptors = ctx.node.configuration.acceptors();
        for poisoned in decree.0 + 1..=ctx.node.low.plus(window).0 {
            let place = (*regency, Decree(poisoned));
            let first = ctx.sample(acceptors, 500);
            let numbers = [ctx.random.count(0, 2), ctx.random.count(0, 2)];
            ctx.lie(first, &ctx.node.propose_variant(place, body, numbers[0]));
            if ctx.random.chance(500) {
                let lie = ctx.node.propose_variant(place, body, numbers[1]);
                ctx.lie(acceptors.minus(first), &lie);
            }
        }
        false
    }
}

/// Proposes in regencies and for decrees where it must not.
#[derive(Default)]
pub struct Stale {
    every: Every,
    newest: Option<(Decree, Body)>,
}

impl Strategy for Stale {
    fn on_receive(&mut self, _from: Party, message: &Message<'_>, _ctx: &mut Context<'_>) -> bool {
        if let Message::Propose { decree, body, .. } = message {
            self.newest = Some((*decree, body.clone()));
        }
        true
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Some(proposal) = Proposal::of(to, message) else {
            return false;
        };
        self.newest = Some((proposal.decree, proposal.body.clone()));
        // Above regency 0 a plan binds most of the first proposals.
        if proposal.regency == Regency(0) || !ctx.random.chance(200) {
            return false;
        }
        let number = ctx.random.count(0, 2);
        let lie = ctx
            .node
            .propose_variant(proposal.place(), &proposal.body, number);
        ctx.lie(proposal.to, &lie);
        ctx.random.chance(500)
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        let Some((newest, body)) = self.newest.clone() else {
            return;
        };
        if !self.every.due(ctx.now, ctx.node.t0 / 2) {
            return;
        }
        let node = ctx.node;
        let proposers = node.configuration.proposers().len() as u64;
        let regency = *ctx.random.pick(&[
            node.own_regency(0),
            node.own_regency(node.round().saturating_sub(1)),
            node.own_regency(node.round() + 1),
            node.regency,
            node.own_regency(u64::MAX / proposers - 1),
            Regency(u64::MAX),
        ]);
        let (low, window) = (node.low, node.configuration.limits().window);
        let decree = *ctx.random.pick(&[
            Decree(0),
            low,
            low.next(),
            newest,
            newest.next(),
            low.plus(window),
            low.plus(window + 1),
            Decree(u64::MAX),
        ]);
        let number = ctx.random.count(0, 2);
        let everyone = node
            .configuration
            .acceptors()
            .union(node.configuration.learners());
        ctx.lie(
            everyone,
            &node.propose_variant((regency, decree), &body, number),
        );
    }
}

/// Proposes the bundles of honest clients with tags that only one acceptor can verify, and never
/// asks for signatures.
#[derive(Default)]
pub struct TagSpoiler;

impl Strategy for TagSpoiler {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if let (To::Client(_), Message::WantSignature { .. }) = (to, message) {
            ctx.withhold(to);
            return true;
        }
        let Some(mut proposal) = Proposal::of(to, message) else {
            return false;
        };
        let Some(spoilt) = ctx.node.with_bad_tags(&proposal.body) else {
            return false;
        };
        proposal.body = spoilt;
        ctx.lie(proposal.to, &proposal.message());
        true
    }
}

/// Holds back the agreed time while it leads, and serves everybody.
#[derive(Default)]
pub struct Backdater;

impl Strategy for Backdater {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Some(mut proposal) = Proposal::of(to, message) else {
            return false;
        };
        let Some(batch) = ctx.node.backdated(&proposal.body) else {
            return false;
        };
        (proposal.value, proposal.body) = (batch.value(), batch.body().clone());
        ctx.lie(proposal.to, &proposal.message());
        true
    }
}

/// Ignores the requests of some clients while it leads.
#[derive(Default)]
pub struct Censor;

impl Strategy for Censor {
    fn on_receive(&mut self, _from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Message::Submit { bundle, .. } = message else {
            return true;
        };
        if !ctx.node.leads() || !is_censored(ctx.node, bundle) {
            return true;
        }
        // Nobody gets the proposal that is missing. One correct learner is counted for all.
        let learners = ctx.node.configuration.learners();
        if let Some(learner) = learners.iter().find(|node| *node != ctx.node.me) {
            ctx.withhold(To::Nodes(NodeSet::one(learner)));
        }
        false
    }
}

/// Half of the clients, by the first byte of their ids.
fn is_censored(node: &LocalNode, bundle: &[u8]) -> bool {
    let client = node.client_of(bundle);
    client.is_some_and(|client| client.0[0].is_multiple_of(2))
}

/// Proposes once in 1.01 T, where T is the current time-out of correct nodes.
#[derive(Default)]
pub struct Slow {
    waiting: VecDeque<Proposal>,
    next: Time,
}

/// Proposals that a slow leader keeps. It drops later ones until its replica retransmits them.
const WAITING_MAX: usize = 64;

impl Strategy for Slow {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Some(proposal) = Proposal::of(to, message) else {
            return false;
        };
        if self.waiting.is_empty() {
            self.next = self.next.max(ctx.now + ctx.node.timeout * 101 / 100);
        }
        let known = self
            .waiting
            .iter()
            .any(|waiting| (waiting.place(), &waiting.body) == (proposal.place(), &proposal.body));
        if !known && self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(proposal);
        }
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        if self.waiting.is_empty() || ctx.now < self.next {
            return;
        }
        self.next = ctx.now + ctx.node.timeout * 101 / 100;
        if let Some(proposal) = self.waiting.pop_front() {
            ctx.lie(proposal.to, &proposal.message());
        }
    }

    fn deadline(&self) -> Option<Time> {
        (!self.waiting.is_empty()).then_some(self.next)
    }
}
