//! Leaders that hold calls for just less than a time-out (protocol.md section 4, "Turn-around").

use std::time::Duration;

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{Party, Time};

use super::Strategy;
use super::replica::{Context, Delayed};

/// A call that is not retried waits this much longer than the one before, in per cent. The time-outs of
/// clients grow faster.
const GROWTH: u32 = 110;
/// It waits this many T at most: less than the longest time-out of a client.
const FIRST_COPY_T_MAX: u32 = 7;

/// Holds each retry for `PER_CENT` of T. It holds first copies ever longer, so that clients retry late.
/// Meanwhile it orders an old bundle again and again, so that no timer fires and it seems busy.
#[derive(Default)]
pub(super) struct CallHolder<const PER_CENT: u32> {
    first_copy: Duration,
    old: Option<(Party, Vec<u8>)>,
    /// When it repeats the old bundle next, and until when it holds calls.
    stuffs: Option<(Time, Time)>,
}

impl<const PER_CENT: u32> Strategy for CallHolder<PER_CENT> {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (&Message::Submit { retry, bundle }, true) = (message, ctx.node.leads()) else {
            return true;
        };
        let timeout = ctx.node.timeout;
        let of_retry = timeout * PER_CENT / 100;
        if !retry {
            let grown = (self.first_copy * GROWTH / 100).max(timeout / 2);
            self.first_copy = grown.min(timeout * FIRST_COPY_T_MAX);
        }
        let is_hoarded = retry || PER_CENT > 100;
        let at = ctx.now
            + if is_hoarded {
                of_retry
            } else {
                self.first_copy
            };
        if self.old.is_none() && !retry {
            // Nothing is old yet, so it serves this one.
            (self.old, self.stuffs) = (Some((from, bundle.to_vec())), Some((ctx.now, ctx.now)));
            return true;
        }
        if let Some((_, until)) = &mut self.stuffs {
            *until = at.max(*until);
        }
        let bundle = bundle.to_vec();
        ctx.deliver_at(at, from, Delayed::Submit { retry, bundle });
        false
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        match message {
            Message::Propose { .. } if self.deadline().is_some() => ctx.lie_to(to, message),
            // It never votes against itself.
            Message::RegencyVote(_) if ctx.node.leads() => {}
            _ => return false,
        }
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        let (Some((from, bundle)), Some((next, until))) = (&self.old, &mut self.stuffs) else {
            return;
        };
        if *next <= ctx.now {
            *next = ctx.now + ctx.node.t0 / 4;
            if ctx.now < *until && ctx.node.leads() {
                let (retry, bundle) = (false, bundle.clone());
                ctx.deliver_at(ctx.now, *from, Delayed::Submit { retry, bundle });
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        let (next, until) = self.stuffs?;
        (next < until).then_some(next)
    }
}
