//! Leaders that look for an excuse to be slow (protocol.md section 4, "Turn-around"). A lying client
//! gives them work.

use std::collections::VecDeque;
use std::time::Duration;

use twostep_engine::machine::To;
use twostep_engine::message::{HandOver, Message};
use twostep_engine::types::{NodeId, NodeSet, Party, Regency, Time};

use super::replica::{Context, Delayed};
use super::{ACCOMPLICE, Every, Strategy};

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

/// A leader that serves its accomplice at once. It holds other calls only while that makes it look busy.
#[derive(Default)]
struct Cover {
    /// The first and the last call of the accomplice.
    helped: Option<(Time, Time)>,
}

impl Cover {
    /// `held` gets whether the bundle is a retry. Returns false if it holds the message.
    fn hold_others(
        &mut self,
        (from, message): (Party, &Message<'_>),
        ctx: &mut Context<'_>,
        held: impl FnOnce(bool) -> Duration,
    ) -> bool {
        let (&Message::Submit { retry, bundle }, true) = (message, ctx.node.leads()) else {
            return true;
        };
        let now = ctx.now;
        let t0 = ctx.node.t0;
        self.helped.take_if(|(_, last)| now.since(*last) > t0 * 4);
        if is_of_accomplice(bundle, ctx) {
            self.helped.get_or_insert((now, now)).1 = now;
            return true;
        }
        if self
            .helped
            .is_none_or(|(first, _)| now.since(first) < t0 * 8)
        {
            return true;
        }
        let bundle = bundle.to_vec();
        ctx.deliver_at(now + held(retry), from, Delayed::Submit { retry, bundle });
        false
    }
}

/// In 11 of 66 periods it holds calls for more than half a period, and otherwise each retry for 0.9·T.
#[derive(Default)]
pub(super) struct BurstFaker(Cover);

impl Strategy for BurstFaker {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let now = ctx.now;
        let timeout = ctx.node.timeout;
        // Late periods harm most if they are apart, because clients pause after each.
        let period = now.0 / PERIOD_NS;
        let within = now.0 % PERIOD_NS;
        let is_late = (period % 66).is_multiple_of(6) && within < PERIOD_NS / 2;
        self.0
            .hold_others((from, message), ctx, |retry| match retry {
                _ if is_late => Duration::from_nanos(PERIOD_NS / 2 - within + PERIOD_NS / 8),
                true => timeout * 9 / 10,
                false => timeout * 7,
            })
    }
}

/// It holds each call for four intervals. The accomplice has made earlier leaders as slow.
#[derive(Default)]
pub(super) struct Heir(Cover);

impl Strategy for Heir {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let held = ctx.node.t0 * 4;
        self.0.hold_others((from, message), ctx, |_| held)
    }
}

/// It holds calls as [`Heir`] does, for ten periods. Then it hands the lead and those periods to the proposer before it,
/// so that a short burst deposes that one, and it leads again.
#[derive(Default)]
pub(super) struct Launderer {
    /// Its regency, and since when it leads.
    leads: Option<(Regency, Time)>,
    hand_overs: Every,
    holder: Heir,
}

impl Launderer {
    fn is_done(&self, now: Time) -> bool {
        self.leads
            .is_some_and(|(_, since)| now.since(since) >= Duration::from_nanos(10 * PERIOD_NS))
    }
}

impl Strategy for Launderer {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        self.is_done(ctx.now) || self.holder.on_receive(from, message, ctx)
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        let from = ctx.node.regency;
        let known = self.leads.filter(|(regency, _)| *regency == from);
        self.leads = ctx.node.leads().then(|| known.unwrap_or((from, ctx.now)));
        if self.is_done(ctx.now) && self.hand_overs.due(ctx.now, ctx.node.t0) {
            let to = Regency(from.0 + ctx.node.configuration.proposers().len() as u64 - 1);
            let signed = ctx.node.sign(HandOver { from, to });
            ctx.lie(ctx.node.proposers(), &Message::HandOver(signed));
        }
    }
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
