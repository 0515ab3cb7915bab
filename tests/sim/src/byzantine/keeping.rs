//! Lying proposers that keep the lead among themselves.
//!
//! A liar whose successor is correct hands the lead back to a liar, and proposes nothing. Other strategies
//! decide which work the liars leave undone.

use twostep_engine::machine::To;
use twostep_engine::message::{HandOver, Message};
use twostep_engine::types::{Regency, Time};

use super::replica::Context;
use super::{Every, Strategy};

#[derive(Default)]
pub struct LeadKeeper {
    every: Every,
    /// The regency for which it sent its last hand-over, while it leads.
    handing: Option<Regency>,
}

impl Strategy for LeadKeeper {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let proposes = matches!(
            message,
            Message::Propose { .. } | Message::ProposeShard { .. }
        );
        let withholds = proposes && hand_back(ctx).is_some();
        if withholds {
            ctx.withhold(to);
        }
        withholds
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        let hand_over = hand_back(ctx);
        let before = std::mem::replace(&mut self.handing, hand_over.map(|one| one.from));
        let due = self.every.due(ctx.now, ctx.node.t0 / 4) || before != self.handing;
        if let Some(hand_over) = hand_over.filter(|_| due) {
            ctx.collusion.reached.note("liar hands the lead back");
            let signed = ctx.node.sign(hand_over);
            ctx.lie(ctx.node.proposers(), &Message::HandOver(signed));
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.handing.map(|_| self.every.0)
    }
}

/// If this node is the last of several liars in a row that lead: the hand-over to the first of them. A lone
/// liar hands over to the proposer before it.
fn hand_back(ctx: &Context<'_>) -> Option<HandOver> {
    let (from, configuration) = (ctx.node.regency, &ctx.node.configuration);
    let after = |count: u64| Regency(from.0 + count);
    let lies = |count: u64| {
        ctx.collusion
            .members
            .contains(configuration.leader(after(count)))
    };
    if !ctx.node.leads() || lies(1) {
        return None;
    }
    let last = configuration.proposers().len() as u64 - 1;
    let first = (2..=last).rev().take_while(|count| lies(*count)).last();
    let to = after(first.unwrap_or(last));
    Some(HandOver { from, to })
}
