//! A node that lies to clients about how much they may send, and when.

use std::collections::BTreeSet;

use twostep_engine::machine::To;
use twostep_engine::message::{Message, TOO_EARLY};
use twostep_engine::types::{ClientId, Party, Regency};

use super::replica::Context;
use super::{Every, Strategy};

/// What it grants. Bytes.
const GRANTS: [u32; 4] = [0, 1, 4096, u32::MAX];
/// The pauses that it demands. Milliseconds.
const PAUSES: [u32; 5] = [0, TOO_EARLY - 1, TOO_EARLY, u32::MAX, u32::MAX];
/// It repeats one grant and one pause for this long, so that they can take effect. In T0.
const REPEATS_T0: u32 = 8;

/// It orders all requests, so no proposer suspects it. It answers each bundle with a `Grant` and a
/// `Busy`, and also sends them unasked.
#[derive(Default)]
pub(super) struct PaceLiar {
    clients: BTreeSet<ClientId>,
    grant: Option<u32>,
    pause_ms: Option<u32>,
    redraw: Every,
    unasked: Every,
}

impl PaceLiar {
    fn lie(&self, client: ClientId, ctx: &mut Context<'_>) {
        let own = ctx.node.regency;
        let regency = *ctx.random.pick(&[own, own, Regency(0), Regency(u64::MAX)]);
        let grant = self.grant.map(|bytes| Message::Grant { regency, bytes });
        let busy = self.pause_ms.map(|retry_after_ms| Message::Busy {
            regency,
            retry_after_ms,
        });
        for lie in grant.iter().chain(&busy) {
            ctx.lie_to(To::Client(client), lie);
            let leads = u64::from(ctx.node.leads());
            let reached = &mut ctx.collusion.reached;
            reached.note_times("false grant or pause of a leader", leads);
        }
    }
}

impl Strategy for PaceLiar {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if let Party::Client(client) = from {
            self.clients.insert(client);
            if matches!(message, Message::Submit { .. }) {
                self.lie(client, ctx);
            }
        }
        true
    }

    /// It has no deadline: the replica inside ticks often enough.
    fn tick(&mut self, ctx: &mut Context<'_>) {
        if self.redraw.due(ctx.now, ctx.node.t0 * REPEATS_T0) {
            let random = &mut *ctx.random;
            self.grant = random.chance(700).then(|| *random.pick(&GRANTS));
            self.pause_ms = random.chance(700).then(|| *random.pick(&PAUSES));
        }
        if self.unasked.due(ctx.now, ctx.node.t0 / 4) {
            for client in &self.clients {
                self.lie(*client, ctx);
            }
        }
    }
}
