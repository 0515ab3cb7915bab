//! A leader that fills the links of its judges, so that their own round trips excuse it (protocol.md section 4).

use std::time::Duration;

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{Decree, Party, Time, Value};

use super::excusing::is_of_accomplice;
use super::replica::{Context, Delayed};
use super::{Every, Strategy};

/// Half of what a node serves to a peer in a quarter interval.
const JAM_BYTES: usize = 8 << 20;
const JAM_EVERY: Duration = Duration::from_millis(125);
const BODY_BYTES_MIN: usize = 8 << 10;
const HELD: Duration = Duration::from_secs(1);

/// Once its accomplice calls, it drops the first copies of other clients and holds their retries. Meanwhile it
/// fetches one body many times from each proposer.
#[derive(Default)]
pub(super) struct ProbeJammer {
    is_helped: bool,
    /// Its newest large proposal, and the length of that body.
    body: Option<(Decree, Value, usize)>,
    jams: Every,
    holds_until: Time,
}

impl Strategy for ProbeJammer {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        match *message {
            _ if !ctx.node.leads() => true,
            Message::Submit { retry, bundle } => {
                let is_help = is_of_accomplice(bundle, ctx);
                self.is_helped |= is_help;
                if is_help || !self.is_helped {
                    return true;
                }
                if retry {
                    self.holds_until = ctx.now + HELD;
                    let bundle = bundle.to_vec();
                    ctx.deliver_at(self.holds_until, from, Delayed::Submit { retry, bundle });
                }
                false
            }
            Message::Relay { .. } | Message::Fetched { .. } => !self.is_helped,
            _ => true,
        }
    }

    fn on_send(&mut self, _: To, message: &Message<'_>, _: &mut Context<'_>) -> bool {
        if let Message::Propose {
            decree,
            value,
            body,
            ..
        } = message
            && body.len() >= BODY_BYTES_MIN
        {
            self.body = Some((*decree, *value, body.len()));
        }
        false
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        if let Some((decree, value, len)) = self.body
            && ctx.now < self.holds_until
            && self.jams.due(ctx.now, JAM_EVERY)
        {
            for _ in 0..JAM_BYTES / len {
                ctx.lie(ctx.node.proposers(), &Message::Fetch { decree, value });
            }
        }
    }
}
