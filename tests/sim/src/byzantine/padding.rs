//! A leader that gives the body of one value another length at each node. The value does not cover
//! authenticators. In mode `lean` a good signature makes up for any tags, and nodes cut off those that are too many.

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::message::batch::{Authenticator, Batch, Malformed, TAG_BYTES};
use twostep_engine::types::NodeSet;
use twostep_net::pool::Body;

use super::Strategy;
use super::leading::Proposal;
use super::replica::{Context, LocalNode};

/// Each node gets this many tags more than the one before it.
const STEP: usize = 24;
/// Where the length of the authenticator stands in a bundle.
const LENGTH_AT: usize = 5;

/// It signs no snapshot, and passes no certificate on.
#[derive(Default)]
pub(super) struct SnapshotWithholder;

impl Strategy for SnapshotWithholder {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let withholds = matches!(
            message,
            Message::Snapshot(_) | Message::SnapshotCertificate(_)
        );
        if withholds {
            ctx.withhold(to);
        }
        withholds
    }
}

/// It signs no snapshot, so those of the correct learners must be equal.
#[derive(Default)]
pub struct TagPadder;

impl Strategy for TagPadder {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        if SnapshotWithholder.on_send(to, message, ctx) {
            return true;
        }
        let Some(mut proposal) = Proposal::of(to, message) else {
            return false;
        };
        let body = proposal.body.clone();
        for node in proposal.to.iter() {
            let longer = padded(ctx.node, &body, usize::from(node.0) * STEP);
            ctx.collusion
                .reached
                .note_times("tags padded", u64::from(longer.is_some()));
            proposal.body = longer.unwrap_or_else(|| body.clone());
            ctx.lie(NodeSet::one(node), &proposal.message());
        }
        true
    }
}

/// The body with more tags in its last bundle. None if that bundle takes no tags, or the body gets too long.
fn padded(node: &LocalNode, body: &Body, tags: usize) -> Option<Body> {
    let (scope, limits) = (node.configuration.scope(), node.configuration.limits());
    let batch = Batch::parse(body.clone(), &scope, limits, |_, _| Ok::<(), Malformed>(())).ok()?;
    let last = batch.bundles().last()?;
    if matches!(
        last.authenticator,
        Authenticator::None | Authenticator::Signature(_)
    ) {
        return None;
    }
    let mut bytes = body.to_vec();
    let length = bytes[body.len() - last.encoded().len() + LENGTH_AT..].first_chunk_mut()?;
    let more = u16::try_from(tags * TAG_BYTES).ok()?;
    *length = u16::from_le_bytes(*length).checked_add(more)?.to_le_bytes();
    bytes.resize(bytes.len() + usize::from(more), 0);
    (bytes.len() <= limits.body_bytes_max as usize).then(|| Body::from_vec(bytes))
}
