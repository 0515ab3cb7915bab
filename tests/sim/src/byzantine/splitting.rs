//! A leader that lets learners execute the same decree after different ones (lean.md, "Tentative
//! execution").
//!
//! ```text
//!                                decree d           decree d+1
//! the leader and f learners      requests           more requests    f+1 equal, false replies
//! all other acceptors            a NOOP, decided    the same ones    n − f equal votes
//! ```
//!
//! Only the chain tells a client that these replies and these votes do not belong together.

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{Decree, NodeSet};

use super::leading::Proposal;
use super::replica::Context;
use super::{Strategy, common, proposal};

/// It splits one of this many decrees, so that the learners can catch up in between.
const SPLIT_EVERY: u64 = 5;

#[derive(Default)]
pub(super) struct ChainSplitter;

impl Strategy for ChainSplitter {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if let Some(real) = Proposal::of(to, message).filter(|one| is_split(one.decree, ctx)) {
            split(&real, message, ctx);
            return true;
        }
        // Its replica has voted for the requests, and must not take the vote for the NOOP back.
        ctx.node.leads()
            && matches!(message, Message::Accepted { decree, .. } if is_split(*decree, ctx))
    }
}

/// No chain continues past a checkpoint.
fn is_split(decree: Decree, ctx: &Context<'_>) -> bool {
    let checkpoint_every = ctx.node.configuration.limits().checkpoint_every;
    decree.0.is_multiple_of(SPLIT_EVERY) && !decree.0.is_multiple_of(checkpoint_every)
}

/// The misled learners lack the leader's vote, so they learn the NOOP later than the others.
fn split(real: &Proposal, message: &Message<'_>, ctx: &mut Context<'_>) {
    let (learners, f) = (
        ctx.node.configuration.learners(),
        ctx.node.configuration.f(),
    );
    let misled: NodeSet = learners
        .minus(ctx.collusion.members)
        .iter()
        .take(f)
        .collect();
    let noop = ctx.node.noop();
    let vote = Message::Accepted {
        regency: real.regency,
        decree: real.decree,
        value: noop.value(),
    };
    ctx.send(common(real.to, misled), message);
    ctx.lie(
        real.to.minus(misled),
        &proposal(real.regency, real.decree, &noop),
    );
    ctx.lie(learners.minus(misled), &vote);
}
