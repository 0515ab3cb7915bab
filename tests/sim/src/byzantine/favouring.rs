//! Byzantine nodes that let one correct learner learn, and no other.
//!
//! Their leader proposes to all acceptors but f correct ones, and as slowly as it can without being
//! replaced. Their acceptors vote to the favourite only. Their learners acknowledge what the
//! favourite does. So f+1 learners have learned each decree and everybody sees progress, but the
//! other correct learners always lack one vote, and have one learner only to pull from.

use std::collections::{BTreeSet, VecDeque};

use twostep_engine::machine::To;
use twostep_engine::message::{Message, Status};
use twostep_engine::types::{Decree, NodeId, NodeSet, Party, Regency, Time, Timestamp};

use super::leading::Proposal;
use super::replica::Context;
use super::{Strategy, common};

/// One of these nodes. All of them choose the same favourite.
#[derive(Default)]
pub struct Favourer {
    waiting: VecDeque<Proposal>,
    proposed: BTreeSet<(Regency, Decree)>,
    next: Time,
    /// What it acknowledged because the favourite did.
    acknowledged: Decree,
}

/// Proposals that wait, and sent ones that it remembers.
const PROPOSALS_MAX: usize = 1024;

impl Strategy for Favourer {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let To::Nodes(nodes) = to else { return false };
        if let Some(mut proposal) = Proposal::of(to, message) {
            proposal.to = common(nodes, receivers(ctx));
            let place = proposal.place();
            if self.proposed.contains(&place) {
                ctx.lie(proposal.to, &proposal.message());
            } else if self.waiting.len() < PROPOSALS_MAX {
                self.next = self.next.max(ctx.now);
                if !self.waiting.iter().any(|waiting| waiting.place() == place) {
                    self.waiting.push_back(proposal);
                }
            }
            return true;
        }
        let favoured = matches!(
            message,
            Message::Accepted { .. }
                | Message::Pulled { .. }
                | Message::Fetched { .. }
                | Message::Checkpoint(_)
        );
        if favoured {
            let favourite = NodeSet::one(favourite(ctx));
            ctx.withhold(To::Nodes(nodes.minus(favourite)));
            ctx.send(common(nodes, favourite), message);
        }
        favoured
    }

    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Party::Node(from) = from else { return true };
        match message {
            Message::Ack { learned, .. } | Message::Status(Status { learned, .. })
                if from == favourite(ctx) =>
            {
                ctx.collusion.progress = ctx.collusion.progress.max(*learned);
            }
            // Requests that the favourite executed are settled as soon as one more learner says so.
            Message::AskSettled { names, .. } if ctx.node.learns() => {
                ctx.lie(NodeSet::one(from), &Message::Settled { names: *names });
            }
            _ => {}
        }
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        let learned = ctx.collusion.progress;
        if ctx.node.learns() && learned > self.acknowledged {
            self.acknowledged = learned;
            let everyone = ctx.node.configuration.nodes();
            ctx.lie(
                everyone,
                &Message::Ack {
                    learned,
                    time: Timestamp::NONE,
                },
            );
        }
        if self.next > ctx.now {
            return;
        }
        if let Some(proposal) = self.waiting.pop_front() {
            self.next = ctx.now + ctx.node.timeout * 8 / 10;
            ctx.lie(proposal.to, &proposal.message());
            self.proposed.insert(proposal.place());
            if self.proposed.len() > PROPOSALS_MAX {
                self.proposed.pop_first();
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        (!self.waiting.is_empty()).then_some(self.next)
    }
}

/// Who gets proposals: all acceptors but f correct ones, and the favourite.
fn receivers(ctx: &Context<'_>) -> NodeSet {
    let configuration = &ctx.node.configuration;
    let members = super::common(ctx.collusion.members, configuration.nodes());
    let correct = configuration.acceptors().minus(members);
    let some = correct.len() - configuration.f();
    let some: NodeSet = correct.iter().take(some).collect();
    some.union(members).union(NodeSet::one(favourite(ctx)))
}

fn favourite(ctx: &Context<'_>) -> NodeId {
    let learners = ctx.node.configuration.learners();
    let mut correct = learners.minus(ctx.collusion.members).iter();
    correct.next().expect("most learners are correct")
}
