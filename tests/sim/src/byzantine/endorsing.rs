//! Strategies in a leader change of mode `lean` (lean.md).

use twostep_crypto::{Digest, Signed};
use twostep_engine::machine::To;
use twostep_engine::message::wire::voucher_digest;
use twostep_engine::message::{
    BoundPlan, EndorsedPlan, Endorsement, Message, NewRegency, Report, Verdict,
};
use twostep_engine::types::{NodeId, NodeSet, Party, Regency};

use super::Strategy;
use super::replica::Context;
use super::voting::fit_plan;

/// Endorses plans that follow from no voucher, and shows them as endorsed by others.
#[derive(Default)]
pub struct FalseEndorser;

impl Strategy for FalseEndorser {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let To::Nodes(to) = to else { return false };
        match message {
            Message::Endorse(signed) => endorse_another_plan(to, signed, ctx),
            // The true endorsements, under a plan that binds one decree less or one more.
            Message::Endorsed(endorsed) => {
                let mut forged = endorsed.clone();
                if forged.plan.bound.pop().is_none() {
                    let noop = ctx.node.noop().value();
                    forged.plan.bound.push((forged.plan.low.next(), noop));
                }
                ctx.lie(to, &Message::Endorsed(forged));
            }
            _ => return false,
        }
        true
    }
}

fn endorse_another_plan(to: NodeSet, own: &Signed<Endorsement>, ctx: &mut Context<'_>) {
    let cluster = &ctx.node.configuration;
    let (regency, low) = (own.content.regency, ctx.node.low);
    let binds = ctx.random.chance(500);
    let bound = binds.then(|| (low.next(), ctx.node.noop().value()));
    let plan = BoundPlan {
        regency,
        low,
        bound: bound.into_iter().collect(),
    };
    let regency = *ctx
        .random
        .pick(&[regency, regency, regency, Regency(u64::MAX)]);
    let signed = ctx.node.sign(Endorsement {
        regency,
        plan: plan.digest(&cluster.scope()),
    });
    let signers: Vec<NodeId> = if ctx.random.chance(500) {
        vec![ctx.node.me]
    } else {
        cluster.acceptors().iter().take(cluster.f() + 1).collect()
    };
    let endorsements = signers
        .into_iter()
        .map(|node| (node, signed.signature))
        .collect();
    ctx.lie(
        to,
        &Message::Endorsed(Box::new(EndorsedPlan { plan, endorsements })),
    );
    let deceived = ctx.sample(to, 700);
    ctx.lie(deceived, &Message::Endorse(signed));
    ctx.send(to.minus(deceived), &Message::Endorse(own.clone()));
}

/// Causes disputes with its reports, and judges them itself. As a new leader it shows a voucher with
/// a dispute, and a verdict that it has made or changed.
#[derive(Default)]
pub struct VerdictForger {
    /// The voucher with its false report, and the digest that verdicts on it name.
    disputed: Option<(NewRegency, Digest)>,
}

impl Strategy for VerdictForger {
    fn on_receive(&mut self, _from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (Message::Verdict(verdict), Some((disputed, digest))) = (message, &self.disputed)
        else {
            return true;
        };
        if verdict.content.voucher == *digest {
            let mut verdict = verdict.clone();
            if ctx.random.chance(700) {
                verdict.content = own_verdict(&disputed.voucher, ctx).content;
            }
            show(disputed, vec![verdict], ctx);
        }
        true
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let To::Nodes(to) = to else { return false };
        match message {
            Message::Report(report) => {
                let report = rival_report(&report.content, ctx);
                ctx.lie(to, &Message::Report(Box::new(report.clone())));
                // It cannot know the leader's voucher, but it may know all reports for one.
                let mut known = ctx.collusion.reports(report.content.regency);
                known.insert(ctx.node.me, report);
                let voucher: Vec<_> = known.into_values().collect();
                let verdict = own_verdict(&voucher, ctx);
                ctx.lie(to, &Message::Verdict(verdict));
                true
            }
            Message::NewRegency(new) => {
                let known = self.disputed.as_ref();
                let first = known.is_none_or(|(known, _)| known.regency != new.regency);
                if first {
                    self.dispute(new, ctx);
                }
                // The true voucher follows with the first repeat.
                first
            }
            _ => false,
        }
    }
}

impl VerdictForger {
    fn dispute(&mut self, new: &NewRegency, ctx: &mut Context<'_>) {
        let mut disputed = new.clone();
        let me = Party::Node(ctx.node.me);
        if let Some(own) = disputed.voucher.iter_mut().find(|one| one.signer == me) {
            *own = rival_report(&own.content, ctx);
        }
        let acceptors = ctx.node.configuration.acceptors();
        ctx.lie(acceptors, &Message::Dispute(disputed.voucher.clone()));
        let own = own_verdict(&disputed.voucher, ctx);
        let digest = own.content.voucher;
        show(&disputed, Vec::new(), ctx);
        for report in &disputed.voucher {
            let verdict = Signed {
                signer: report.signer,
                ..own.clone()
            };
            show(&disputed, vec![verdict], ctx);
        }
        self.disputed = Some((disputed, digest));
    }
}

fn show(new: &NewRegency, verdicts: Vec<Signed<Verdict>>, ctx: &mut Context<'_>) {
    let some = ctx.sample(ctx.node.configuration.acceptors(), 600);
    let forged = NewRegency {
        verdicts,
        ..new.clone()
    };
    ctx.lie(some, &Message::NewRegency(Box::new(forged)));
}

/// Reports a NOOP for each vote, and for the next decree, which others may have voted for.
fn rival_report(report: &Report, ctx: &mut Context<'_>) -> Signed<Report> {
    let mut lie = report.clone();
    let low = lie.low.as_ref().map_or(0, |low| low.decree.0);
    let top = low + ctx.node.configuration.limits().window;
    let next = lie.votes.last().copied().filter(|last| last.decree.0 < top);
    lie.votes.extend(next.map(|mut vote| {
        vote.decree = vote.decree.next();
        vote
    }));
    // What a plan binds must stay, or the report is not valid.
    let bound = lie.plan.as_ref().map_or(&[][..], |plan| &plan.plan.bound);
    for vote in &mut lie.votes {
        if bound.iter().all(|(decree, _)| *decree != vote.decree) {
            vote.value = ctx.node.noop().value();
        }
    }
    fit_plan(&mut lie, ctx);
    ctx.node.sign(lie)
}

/// Says that just the values of its own report are genuine.
fn own_verdict(voucher: &[Signed<Report>], ctx: &Context<'_>) -> Signed<Verdict> {
    let own = voucher
        .iter()
        .filter(|one| one.signer == Party::Node(ctx.node.me));
    let votes = own.flat_map(|one| &one.content.votes);
    ctx.node.sign(Verdict {
        voucher: voucher_digest(&ctx.node.configuration.scope(), voucher),
        genuine: votes.map(|vote| (vote.decree, vote.value)).collect(),
    })
}
