//! Strategies in a leader change, and floods.

use std::collections::VecDeque;

use twostep_crypto::Signed;
use twostep_engine::machine::To;
use twostep_engine::message::{
    HandOver, Message, NewRegency, ProofOfLeadership, RegencyVote, Report, Status,
};
use twostep_engine::types::{ClientId, Decree, NodeSet, Party, Regency};

use super::replica::Context;
use super::voting::{false_report, invented_value};
use super::{Every, Strategy, common};

/// Shows invalid vouchers, or two valid ones.
#[derive(Default)]
pub struct VoucherForger {
    /// The second voucher and who gets it, so that a retransmission repeats the same lie.
    second: Option<(NewRegency, NodeSet)>,
}

impl Strategy for VoucherForger {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (To::Nodes(to), Message::NewRegency(new)) = (to, message) else {
            return false;
        };
        let newer = |(second, _): &(NewRegency, NodeSet)| second.regency == new.regency;
        if !self.second.as_ref().is_some_and(newer) {
            let forged = forge(new, ctx);
            let nodes = ctx.sample(ctx.node.configuration.acceptors(), 500);
            self.second = Some((forged, nodes));
        }
        let Some((forged, nodes)) = &self.second else {
            return false;
        };
        // The false voucher arrives first, at nodes without a plan.
        let deceived = common(to, *nodes);
        ctx.lie(deceived, &Message::NewRegency(Box::new(forged.clone())));
        // Sometimes the true one follows. The false one must not have changed anything by then.
        let both = ctx.random.chance(300);
        ctx.send(if both { to } else { to.minus(deceived) }, message);
        true
    }
}

fn forge(new: &NewRegency, ctx: &mut Context<'_>) -> NewRegency {
    let needed = new.voucher.len();
    let mut forged = new.clone();
    match ctx.random.below(7) {
        // Another valid voucher: of other reporters, and with another report of this node.
        0..=2 => {
            let mut reports = ctx.collusion.reports(new.regency);
            for report in &new.voucher {
                if let Some(signer) = report.signer.node() {
                    reports.entry(signer).or_insert_with(|| report.clone());
                }
            }
            if let Some(own) = reports.get(&ctx.node.me) {
                let lie = false_report(&own.content.clone(), ctx);
                reports.insert(ctx.node.me, ctx.node.sign(lie));
            }
            let own = reports.remove(&ctx.node.me);
            let mut others: Vec<Signed<Report>> = reports.into_values().collect();
            let room = needed - usize::from(own.is_some()).min(needed);
            let mut voucher = ctx.random.draw(&mut others, room);
            voucher.extend(own);
            voucher.sort_by_key(|report| report.signer.node());
            forged.voucher = voucher;
        }
        // One signer for all reports.
        3 => {
            let own = ctx.node.sign(empty_report(new.regency));
            forged.voucher = vec![own; needed];
        }
        // Its own signature under the names of others.
        4 => {
            let acceptors = ctx.node.configuration.acceptors();
            let own = ctx.node.sign(empty_report(new.regency));
            let named = acceptors.iter().take(needed).map(|node| Signed {
                signer: Party::Node(node),
                ..own.clone()
            });
            forged.voucher = named.collect();
        }
        // One report too few.
        5 => {
            forged.voucher.pop();
        }
        // The voucher of an earlier regency.
        _ => match ctx.collusion.voucher_below(new.regency) {
            Some(older) => forged.voucher.clone_from(&older.voucher),
            None => forged.voucher.clear(),
        },
    }
    forged
}

fn empty_report(regency: Regency) -> Report {
    Report {
        regency,
        low: None,
        plan: None,
        votes: Vec::new(),
    }
}

/// Signs all reports of its voucher itself, without votes, and proposes values that such a voucher
/// would allow. The wire codec refuses a voucher with a repeated signer, so this one sends a single
/// report, which the replicas of [`crate::mutants`] repeat.
#[derive(Default)]
pub struct RepeatedSigner;

impl Strategy for RepeatedSigner {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        match (to, message) {
            (To::Nodes(to), Message::NewRegency(new)) => {
                let mut forged = new.clone();
                forged.voucher = vec![ctx.node.sign(empty_report(new.regency))];
                ctx.lie(to, &Message::NewRegency(forged));
                true
            }
            (
                To::Nodes(to),
                Message::Propose {
                    regency,
                    decree,
                    body,
                    ..
                },
            ) if *regency > Regency(0) => {
                let lie = ctx.node.propose_variant((*regency, *decree), body, 1);
                ctx.lie(to, &lie);
                true
            }
            _ => false,
        }
    }
}

/// Sends proofs of leadership that only it has signed.
#[derive(Default)]
pub struct ProofForger {
    every: Every,
}

impl Strategy for ProofForger {
    fn tick(&mut self, ctx: &mut Context<'_>) {
        if !self.every.due(ctx.now, ctx.node.t0 / 2) {
            return;
        }
        let proposers = ctx.node.configuration.proposers();
        let round = ctx.node.round() + 1 + ctx.random.below(3);
        let regency = ctx.node.own_regency(round);
        let own = ctx.node.sign(RegencyVote { regency });
        let needed = 2 * ctx.node.configuration.f() + 1;
        let forged = ctx.random.chance(500);
        let votes = proposers.iter().take(needed).map(|node| Signed {
            signer: if forged {
                Party::Node(*node)
            } else {
                own.signer
            },
            ..own.clone()
        });
        let proof = ProofOfLeadership {
            votes: votes.collect(),
        };
        let everyone = ctx.node.configuration.nodes();
        let acceptors = ctx.node.configuration.acceptors();
        match ctx.random.below(3) {
            0 => ctx.lie(everyone, &Message::Proof(proof)),
            1 => ctx.lie(everyone, &Message::Denied(proof)),
            _ => ctx.lie(acceptors, &Message::Gather { regency, proof }),
        }
    }
}

/// Withholds proofs and votes, and sends the proofs when they are old.
#[derive(Default)]
pub struct Hoarder {
    proofs: VecDeque<ProofOfLeadership>,
    every: Every,
}

const PROOFS_MAX: usize = 16;

impl Strategy for Hoarder {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let To::Nodes(nodes) = to else { return false };
        match message {
            Message::Proof(proof) | Message::Denied(proof) => {
                if self.proofs.back() != Some(proof) && self.proofs.len() < PROOFS_MAX {
                    self.proofs.push_back(proof.clone());
                }
                ctx.withhold(to);
                true
            }
            Message::RegencyVote(_) => {
                ctx.withhold(to);
                true
            }
            Message::Gather { .. } => {
                let kept = ctx.sample(nodes, 300);
                ctx.withhold(To::Nodes(kept));
                ctx.send(nodes.minus(kept), message);
                true
            }
            _ => false,
        }
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        if self.proofs.is_empty() || !self.every.due(ctx.now, ctx.node.t0 * 3) {
            return;
        }
        if let Some(proof) = self.proofs.pop_front() {
            let some = ctx.sample(ctx.node.configuration.nodes(), 500);
            ctx.lie(some, &Message::Proof(proof));
        }
    }
}

/// Votes for regencies far away.
#[derive(Default)]
pub struct Inflater {
    every: Every,
}

impl Strategy for Inflater {
    fn tick(&mut self, ctx: &mut Context<'_>) {
        if !self.every.due(ctx.now, ctx.node.t0) {
            return;
        }
        let now = ctx.node.regency.0;
        let regency = match ctx.random.below(4) {
            0 => now.saturating_add(1),
            1 => now.saturating_add(1 + ctx.random.below(1000)),
            _ => u64::MAX,
        };
        let vote = ctx.node.sign(RegencyVote {
            regency: Regency(regency),
        });
        ctx.lie(ctx.node.proposers(), &Message::RegencyVote(vote));
    }
}

/// Hands its place over as often as it can, to another liar if there is one, and tells only some of
/// the proposers.
#[derive(Default)]
pub struct Restless {
    every: Every,
}

impl Strategy for Restless {
    fn tick(&mut self, ctx: &mut Context<'_>) {
        if !ctx.node.leads() || !self.every.due(ctx.now, ctx.node.t0 / 8) {
            return;
        }
        let (from, proposers) = (ctx.node.regency, ctx.node.proposers());
        let friends = ctx.collusion.members.minus(NodeSet::one(ctx.node.me));
        let mut later = (1..proposers.len() as u64).map(|later| Regency(from.0 + later));
        let friend = later.find(|to| friends.contains(ctx.node.configuration.leader(*to)));
        let any = Regency(from.0 + ctx.random.between(1, proposers.len() as u64));
        let to = friend.unwrap_or(any);
        let signed = ctx.node.sign(HandOver { from, to });
        let some = ctx.sample(proposers.minus(friends), 500);
        ctx.lie(
            some.union(common(proposers, friends)),
            &Message::HandOver(signed),
        );
    }
}

/// Sends many useless messages.
#[derive(Default)]
pub struct Flooder {
    every: Every,
}

/// Messages at a time.
const FLOOD: usize = 8;

impl Strategy for Flooder {
    fn tick(&mut self, ctx: &mut Context<'_>) {
        if !self.every.due(ctx.now, ctx.node.t0 / 8) {
            return;
        }
        for _ in 0..FLOOD {
            let number = ctx.random.word() >> ctx.random.below(64);
            let (regency, decree) = (Regency(number), Decree(number));
            let value = invented_value(ctx);
            let node = ctx.node;
            let vote = || node.sign(RegencyVote { regency });
            let (client, bundle) = (ClientId([7; 16]), value.0);
            let message = match ctx.random.below(9) {
                0 => Message::RegencyVote(vote()),
                1 => Message::Gather {
                    regency,
                    proof: ProofOfLeadership {
                        votes: vec![vote()],
                    },
                },
                2 => Message::Accepted {
                    regency,
                    decree,
                    value,
                },
                3 => Message::Pull {
                    first: decree,
                    count: u32::MAX,
                },
                4 => Message::Fetch { decree, value },
                5 => Message::NackAuth {
                    regency: ctx.node.regency,
                    decree: ctx.node.low.next(),
                    client,
                    bundle,
                },
                6 => Message::AckAuth {
                    regency,
                    decree,
                    bundle,
                },
                7 => Message::BundleSignature {
                    client,
                    bundle,
                    signature: vote().signature,
                },
                _ => Message::Status(Status {
                    regency,
                    low: decree,
                    learned: decree,
                    ..Status::default()
                }),
            };
            ctx.lie_to_all(&message);
        }
    }
}
