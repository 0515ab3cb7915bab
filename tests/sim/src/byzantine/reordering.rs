//! A leader that reverses the bundles of its clients (protocol.md section 15).

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{Party, Time};

use super::Strategy;
use super::replica::{Context, Delayed};

/// Collects bundles for a quarter of T0, which no timer notices. Then it orders the newest first.
#[derive(Default)]
pub(super) struct Reorderer {
    /// When its replica gets the newest bundle.
    due: Time,
    has_reordered: bool,
}

impl Strategy for Reorderer {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (&Message::Submit { retry, bundle }, true) = (message, ctx.node.leads()) else {
            return true;
        };
        if self.due <= ctx.now {
            self.due = ctx.now + ctx.node.t0 / 4;
        } else {
            self.due = Time(self.due.0 - 1);
            self.has_reordered = true;
        }
        let bundle = bundle.to_vec();
        ctx.deliver_at(self.due, from, Delayed::Submit { retry, bundle });
        false
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let is_lie =
            matches!(message, Message::Propose { .. }) && std::mem::take(&mut self.has_reordered);
        if is_lie {
            ctx.collusion.reached.note("bundles reordered by a leader");
            ctx.lie_to(to, message);
        }
        is_lie
    }
}
