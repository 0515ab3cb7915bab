//! A leader that orders old bundles of a client, and none of its new ones (`engine/docs/gate.md`, "Usage").

use std::collections::BTreeSet;

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::{ClientId, Digest, Party};

use super::Strategy;
use super::replica::Context;

/// A test feeds it the old bundles. The first one that comes a second time names its victim.
#[derive(Default)]
pub(super) struct ReplayingCensor {
    seen: BTreeSet<Digest>,
    victim: Option<ClientId>,
}

impl Strategy for ReplayingCensor {
    fn on_receive(&mut self, _: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (&Message::Submit { retry, bundle }, true) = (message, ctx.node.leads()) else {
            return true;
        };
        let Some(bundle) = ctx.node.bundle(bundle) else {
            return true;
        };
        let client = Some(bundle.view().client);
        if self.seen.contains(&bundle.digest()) && !retry {
            self.victim = self.victim.or(client);
        } else if self.victim == client {
            return false;
        }
        self.seen.insert(bundle.digest());
        true
    }

    /// It never votes against itself.
    fn on_send(&mut self, _: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        matches!(message, Message::RegencyVote(_)) && ctx.node.leads()
    }
}
