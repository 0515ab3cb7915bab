//! Liars that leave votes open, or say that they have one (protocol.md section 4, "Open votes").

use std::collections::BTreeMap;

use twostep_engine::machine::To;
use twostep_engine::message::{Message, Status};
use twostep_engine::types::{Decree, NodeSet, Party, Regency};

use super::leading::Proposal;
use super::replica::{Context, Delayed};
use super::{Every, Strategy, proposal};

/// Serves all calls, keeps a NOOP at the end of the window, and never fills the gap below it. With
/// `LONE`, only one acceptor gets that NOOP.
#[derive(Default)]
pub(super) struct GapLeaver<const LONE: bool> {
    every: Every,
    /// Who got the NOOP of each open decree.
    planted: BTreeMap<(Regency, Decree), NodeSet>,
    /// The highest proposal of its replica.
    proposed: (Regency, Decree),
}

impl<const LONE: bool> Strategy for GapLeaver<LONE> {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        match *message {
            _ if !ctx.node.leads() => true,
            Message::Status(status) if status.voted > self.proposed.1 => {
                let voted = self.proposed.1;
                ctx.deliver_at(ctx.now, from, Delayed::Status(Status { voted, ..status }));
                false
            }
            Message::AskProposal { decree, .. } => decree <= self.proposed.1,
            _ => true,
        }
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Some(proposal) = Proposal::of(to, message) else {
            return false;
        };
        self.proposed = self.proposed.max(proposal.place());
        // A second value would convict it.
        let Some(deceived) = self.planted.get(&proposal.place()) else {
            return false;
        };
        ctx.send(proposal.to.minus(*deceived), message);
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        let node = ctx.node;
        let end = node.low.plus(node.configuration.limits().window);
        let place = (node.regency, end);
        let has_begun = self.proposed.0 == node.regency && self.proposed < place;
        if !node.leads() || !has_begun || !self.every.due(ctx.now, node.t0 / 4) {
            return;
        }
        let others = node.configuration.acceptors().minus(NodeSet::one(node.me));
        let count = if LONE { 1 } else { others.len() };
        let deceived = others.iter().take(count).collect();
        self.planted
            .retain(|open, _| *open > (node.regency, node.low));
        self.planted.insert(place, deceived);
        ctx.lie(deceived, &proposal(node.regency, end, &node.noop()));
    }
}

/// Tells all but the leader that it has voted at the end of the window. It pauses now and then,
/// because a run ends only when the order rests.
#[derive(Default)]
pub(super) struct VoteClaimer {
    statuses: u32,
}

/// It lies in the first `LYING` of each `PERIOD` statuses.
const LYING: u32 = 12;
const PERIOD: u32 = 64;

impl Strategy for VoteClaimer {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (To::Nodes(nodes), Message::Status(status)) = (to, message) else {
            return false;
        };
        self.statuses += 1;
        if self.statuses % PERIOD > LYING {
            return false;
        }
        let configuration = &ctx.node.configuration;
        let voted = status.low.plus(configuration.limits().window);
        let deceived = nodes.minus(NodeSet::one(configuration.leader(ctx.node.regency)));
        ctx.lie(deceived, &Message::Status(Status { voted, ..*status }));
        ctx.send(nodes.minus(deceived), message);
        true
    }
}
