//! A leader that lets learners roll back a batch of a producer, and then proposes the batch after it
//! (protocol.md section 15, "Tentative answers").
//!
//! ```text
//!                        decree d                   a pause        the next decree
//! f learners             batch 1, tentatively       a rollback     batch 2
//! all other acceptors    other requests, decided                   batch 2
//! ```
//!
//! Each learner must refuse batch 2 as a gap.

use twostep_engine::__private::producers::{Form, ProducerRequest};
use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::message::batch::Bundle;
use twostep_engine::types::{NodeSet, Party, Time};

use super::leading::Proposal;
use super::replica::{Context, Delayed};
use super::{Strategy, common, proposal};
use crate::requests::producer_request;

#[derive(Default)]
pub(super) struct BatchSkipper {
    /// The bundle with batch 1, until it is proposed. The replica gets only its retry.
    skipped: Option<Bundle>,
    /// The pause is shorter than a client's wait for its first retry.
    pauses_until: Time,
    /// Meanwhile the producer recovers.
    rests_until: Time,
}

impl Strategy for BatchSkipper {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (
            &Message::Submit {
                retry: false,
                bundle,
            },
            true,
        ) = (message, ctx.node.leads())
        else {
            return true;
        };
        let (batch, t0) = (ctx.node.bundle(bundle).filter(has_batch), ctx.node.t0);
        let at = if ctx.now < self.pauses_until {
            // Decree d needs some other request.
            if batch.is_none() && self.skipped.is_some() {
                return true;
            }
            self.pauses_until + t0 / 4
        } else if ctx.now < self.rests_until {
            self.skipped = None;
            return true;
        } else if batch.is_none() {
            return true;
        } else if self.skipped.is_none() {
            self.skipped = batch;
            return false;
        } else {
            self.pauses_until = ctx.now + t0 * 5 / 4;
            self.rests_until = ctx.now + ctx.random.times(t0, 4, 6);
            self.pauses_until
        };
        let bundle = bundle.to_vec();
        ctx.deliver_at(
            at,
            from,
            Delayed::Submit {
                retry: false,
                bundle,
            },
        );
        false
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let Some(real) = Proposal::of(to, message).filter(|_| ctx.now < self.pauses_until) else {
            return false;
        };
        let Some(batch) = self
            .skipped
            .take()
            .and_then(|bundle| ctx.node.with_only(&real.body, bundle))
        else {
            return false;
        };
        let configuration = &ctx.node.configuration;
        let correct = configuration.learners().minus(ctx.collusion.members);
        let misled: NodeSet = common(real.to, correct)
            .iter()
            .take(configuration.f())
            .collect();
        ctx.collusion
            .reached
            .note("batch of a producer skipped by a leader");
        ctx.lie(misled, &proposal(real.regency, real.decree, &batch));
        ctx.send(real.to.minus(misled), message);
        true
    }
}

fn has_batch(bundle: &Bundle) -> bool {
    bundle.view().requests().any(|request| {
        matches!(producer_request(&request), Some(ProducerRequest::Append { head, .. }) if head.form == Form::Pipelined)
    })
}
