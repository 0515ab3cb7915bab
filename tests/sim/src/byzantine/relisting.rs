//! A leader that orders the bundles of replaced keys (`engine/docs/members.md`, "New keys").

use std::sync::Arc;

use twostep_engine::message::Message;
use twostep_engine::types::Party;

use super::Strategy;
use super::replica::{Context, Delayed, LocalNode};

/// Its replica takes revoked keys for listed ones. It holds their bundles for up to 4·T0.
#[derive(Default)]
pub(super) struct LateOrderer;

impl Strategy for LateOrderer {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        relist(ctx.node);
        let (&Message::Submit { bundle, .. }, Party::Client(keys), Some(setup)) =
            (message, from, &ctx.node.setup)
        else {
            return true;
        };
        if !ctx.node.leads() || !setup.verifier.directory().has_revoked(keys) {
            return true;
        }
        ctx.collusion.reached.note("stolen bundle held by a leader");
        let (retry, bundle) = (false, bundle.to_vec());
        let at = ctx.now + ctx.random.times(ctx.node.t0 / 8, 0, 32);
        ctx.deliver_at(at, from, Delayed::Submit { retry, bundle });
        false
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        relist(ctx.node);
    }
}

/// Gives the replica the newest list of its host, with all revoked keys back in it.
fn relist(node: &LocalNode) {
    let (Some(own), Some(setup)) = (&node.own_verifier, &node.setup) else {
        return;
    };
    let true_list = setup.verifier.directory();
    if true_list.changes() > own.directory().changes() {
        let mut list = (*true_list).clone();
        true_list.revoked().for_each(|entry| list.set(*entry));
        own.update(&Arc::new(list));
    }
}
