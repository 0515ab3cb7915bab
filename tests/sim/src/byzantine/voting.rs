//! Strategies of acceptors, and silence.

use twostep_crypto::Digest;
use twostep_engine::machine::To;
use twostep_engine::message::{Message, Report, ReportedVote};
use twostep_engine::protocol::ordering::vote::Vote;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeSet, Party, Regency, Value};

use super::replica::Context;
use super::{Strategy, common};

#[derive(Default)]
pub struct Silent;

impl Strategy for Silent {
    fn on_send(&mut self, to: To, _message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        ctx.withhold(to);
        true
    }
}

/// Claims that it cannot verify bundles that it can verify, and attests all bundles that others
/// doubt.
#[derive(Default)]
pub struct FalseDoubter;

impl Strategy for FalseDoubter {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let judges = ctx
            .node
            .configuration
            .acceptors()
            .union(ctx.node.proposers());
        match (from, message) {
            (
                _,
                &Message::Propose {
                    regency,
                    decree,
                    ref body,
                    ..
                },
            ) => {
                for (client, bundle) in ctx.node.bundles_of(body) {
                    let nack = Message::NackAuth {
                        regency,
                        decree,
                        client,
                        bundle,
                    };
                    ctx.lie(judges, &nack);
                }
            }
            (
                Party::Node(node),
                &Message::NackAuth {
                    regency,
                    decree,
                    bundle,
                    ..
                },
            ) => {
                let ack = Message::AckAuth {
                    regency,
                    decree,
                    bundle,
                };
                ctx.lie(NodeSet::one(node), &ack);
            }
            _ => {}
        }
        true
    }
}

#[derive(Default)]
pub struct DoubleVoter;

impl Strategy for DoubleVoter {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (
            To::Nodes(to),
            &Message::Accepted {
                regency,
                decree,
                value,
            },
        ) = (to, message)
        else {
            return false;
        };
        let value = other_value(ctx, decree, value);
        // A learner keeps only the newest vote of each acceptor: one for a later regency would
        // displace the true one.
        let regency = match ctx.random.below(8) {
            0 => Regency(regency.0.saturating_add(1)),
            1 => Regency(u64::MAX),
            2 => Regency(regency.0.saturating_sub(1)),
            _ => regency,
        };
        let deceived = ctx.sample(to, 500);
        let both = ctx.random.chance(300);
        ctx.lie(
            deceived,
            &Message::Accepted {
                regency,
                decree,
                value,
            },
        );
        ctx.send(if both { to } else { to.minus(deceived) }, message);
        true
    }
}

/// Reports votes that it did not cast, or hides its votes. Tells clients a wrong frontier.
#[derive(Default)]
pub struct Reporter;

impl Strategy for Reporter {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if let Message::Frontier { number, .. } = message {
            let decree = Decree(*ctx.random.pick(&[0, ctx.node.low.0 + 1, u64::MAX]));
            let number = *number;
            ctx.lie_to(to, &Message::Frontier { number, decree });
            return true;
        }
        let (To::Nodes(to), Message::Report(report)) = (to, message) else {
            return false;
        };
        let mut content = false_report(&report.content, ctx);
        fit_plan(&mut content, ctx);
        let report = ctx.node.sign(content);
        ctx.lie(to, &Message::Report(Box::new(report)));
        true
    }
}

/// Mode `lean`: makes a false report look valid, as far as one node can. Its votes are for the
/// regency of its plan, and those that it proposed itself have good tags.
pub(super) fn fit_plan(report: &mut Report, ctx: &Context<'_>) {
    if ctx.node.configuration.model() != FaultModel::Lean {
        return;
    }
    let planned = report.plan.as_ref().map(|plan| plan.plan.regency);
    let planned = planned.unwrap_or_default();
    let leads = ctx.node.configuration.leader(planned) == ctx.node.me;
    for vote in &mut report.votes {
        vote.psn = planned;
        if leads || vote.seal.is_none() {
            vote.seal = ctx.node.seal(Vote::new(planned, vote.decree, vote.value));
        }
    }
}

/// A false report for the same regency, valid in its form.
pub(super) fn false_report(report: &Report, ctx: &mut Context<'_>) -> Report {
    let mut lie = report.clone();
    let psn = Regency(report.regency.0.saturating_sub(1));
    match ctx.random.below(5) {
        // No votes.
        0 => lie.votes.clear(),
        // Neither votes nor a checkpoint.
        1 => {
            lie.low = None;
            lie.votes.clear();
        }
        // Other values, as new as possible.
        2 | 3 => {
            for vote in &mut lie.votes {
                vote.value = other_value(ctx, vote.decree, vote.value);
                vote.psn = psn;
            }
        }
        // Votes for the whole window.
        _ => {
            let low = lie.low.as_ref().map_or(0, |low| low.decree.0);
            let window = ctx.node.configuration.limits().window;
            let vote = |decree: Decree| ReportedVote {
                decree,
                psn,
                value: other_value(ctx, decree, Value(Digest::ZERO)),
                seal: None,
            };
            lie.votes = (low + 1..=low + window).map(Decree).map(vote).collect();
        }
    }
    lie
}

/// Another value than this one for a decree: a proposed one, if there is one. In mode `lean` a
/// report counts only if its values have bodies, and everybody has that of a NOOP.
fn other_value(ctx: &mut Context<'_>, decree: Decree, value: Value) -> Value {
    let rival = ctx.collusion.rival(decree, value);
    let lean = ctx.node.configuration.model() == FaultModel::Lean;
    rival.unwrap_or_else(|| match lean && ctx.random.chance(700) {
        true => ctx.node.noop().value(),
        false => invented_value(ctx),
    })
}

/// A value without a body.
pub(super) fn invented_value(ctx: &mut Context<'_>) -> Value {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&ctx.random.word().to_le_bytes());
    Value(Digest(bytes))
}

/// Proposes to as few acceptors as can decide, and serves no bodies.
#[derive(Default)]
pub struct Withholder;

impl Strategy for Withholder {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let To::Nodes(nodes) = to else { return false };
        match message {
            Message::Fetched { .. } => ctx.withhold(to),
            Message::Propose { .. } => {
                let acceptors = ctx.node.configuration.acceptors();
                let served = acceptors.len() - ctx.node.configuration.f();
                let served: NodeSet = acceptors.iter().take(served).collect();
                ctx.withhold(To::Nodes(nodes.minus(served)));
                ctx.send(common(nodes, served), message);
            }
            _ => return false,
        }
        true
    }
}
