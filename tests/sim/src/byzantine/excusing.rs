//! Leaders that look for an excuse to be slow (protocol.md section 4, "Turn-around"). A lying client
//! gives them work.

use std::collections::VecDeque;
use std::time::Duration;

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{NodeId, NodeSet, Party, Time};

use super::replica::{Context, Delayed};
use super::{ACCOMPLICE, Strategy};

/// Eight intervals of the default length.
const PERIOD_NS: u64 = 4_000_000_000;

/// It serves its accomplice at once. While that one calls, it holds retries for `PER_CENT` of T, and the
/// first copies of other clients ever longer.
#[derive(Default)]
pub(super) struct SeemsBusy<const PER_CENT: u32> {
    /// The first and the last call of the accomplice.
    helped: Option<(Time, Time)>,
}

impl<const PER_CENT: u32> Strategy for SeemsBusy<PER_CENT> {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (&Message::Submit { retry, bundle }, true) = (message, ctx.node.leads()) else {
            return true;
        };
        let (now, timeout) = (ctx.now, ctx.node.timeout);
        let is_help = is_of_accomplice(bundle, ctx);
        if is_help && !retry {
            self.helped.get_or_insert((now, now)).1 = now;
            return true;
        }
        let Some((first, _)) = self
            .helped
            .filter(|(_, last)| now.since(*last) < timeout * 4)
        else {
            return true;
        };
        let held = if retry || PER_CENT > 100 {
            timeout * PER_CENT / 100
        } else {
            (now.since(first) / 8).min(timeout * 7)
        };
        let bundle = bundle.to_vec();
        ctx.deliver_at(now + held, from, Delayed::Submit { retry, bundle });
        false
    }
}

/// It serves its accomplice at once. In 11 of 65 periods it holds other calls until the period ends, and otherwise
/// each retry for 0.9·T0.
#[derive(Default)]
pub(super) struct BurstFaker;

impl Strategy for BurstFaker {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (now, t0) = (ctx.now, ctx.node.t0);
        // Late periods harm most if they are apart, because clients pause after each.
        let (period, within) = (now.0 / PERIOD_NS, now.0 % PERIOD_NS);
        let is_late = (period % 65).is_multiple_of(6);
        hold_others(from, message, ctx, |retry| match retry {
            _ if is_late => Duration::from_nanos(PERIOD_NS - within),
            true => t0 * 9 / 10,
            false => t0 * 7,
        })
    }
}

/// It serves its accomplice at once, and holds each other call for eight T0. The accomplice has made earlier leaders slow.
#[derive(Default)]
pub(super) struct Heir;

impl Strategy for Heir {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let held = ctx.node.t0 * 8;
        hold_others(from, message, ctx, |_| held)
    }
}

/// As leader: holds a bundle that is not the accomplice's. `held` gets whether it is a retry. Returns false if it does.
fn hold_others(
    from: Party,
    message: &Message<'_>,
    ctx: &mut Context<'_>,
    held: impl FnOnce(bool) -> Duration,
) -> bool {
    let (&Message::Submit { retry, bundle }, true) = (message, ctx.node.leads()) else {
        return true;
    };
    if is_of_accomplice(bundle, ctx) {
        return true;
    }
    let (at, bundle) = (ctx.now + held(retry), bundle.to_vec());
    ctx.deliver_at(at, from, Delayed::Submit { retry, bundle });
    false
}

pub(super) fn is_of_accomplice(bundle: &[u8], ctx: &Context<'_>) -> bool {
    ctx.node.bundle(bundle).is_some_and(|bundle| {
        let mut requests = bundle.view().requests();
        requests.any(|one| one.operation.starts_with(ACCOMPLICE))
    })
}

/// It tells each client that its links are full.
#[derive(Default)]
pub(super) struct Throttler;

impl Strategy for Throttler {
    fn on_receive(&mut self, from: Party, _: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if let Party::Client(client) = from {
            let (regency, bytes) = (ctx.node.regency, 0);
            ctx.lie_to(To::Client(client), &Message::Grant { regency, bytes });
        }
        true
    }

    fn on_send(&mut self, _: To, message: &Message<'_>, _: &mut Context<'_>) -> bool {
        matches!(message, Message::Grant { .. })
    }
}

/// As node 0 it orders everything at once, but only node 1 gets enough votes. The other learners fall ever
/// further behind, and it answers no client itself.
#[derive(Default)]
pub(super) struct LearnerDelayer {
    held: VecDeque<(Time, NodeSet, Message<'static>)>,
}

impl Strategy for LearnerDelayer {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (To::Nodes(to), true) = (to, ctx.node.leads()) else {
            return ctx.node.leads();
        };
        let (prompt, copy) = match message.clone() {
            Message::Propose {
                regency,
                decree,
                value,
                seal,
                body,
            } => (
                to.minus(NodeSet::one(NodeId(3))),
                Message::Propose {
                    regency,
                    decree,
                    value,
                    seal,
                    body,
                },
            ),
            Message::Accepted {
                regency,
                decree,
                value,
            } => (
                NodeSet::one(NodeId(1)),
                Message::Accepted {
                    regency,
                    decree,
                    value,
                },
            ),
            other => return matches!(other, Message::Pulled { .. } | Message::ProposeShard { .. }),
        };
        ctx.send(prompt, message);
        let due = ctx.now + (ctx.now.since(Time(0)) / 16).min(ctx.node.timeout * 7);
        self.held.push_back((due, to.minus(prompt), copy));
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        while let Some((_, to, message)) = self.held.pop_front_if(|(due, ..)| *due <= ctx.now) {
            ctx.lie(to, &message);
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.held.front().map(|(due, ..)| *due)
    }
}
