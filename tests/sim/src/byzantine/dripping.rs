//! A learner that serves true bodies and chunks slowly (protocol.md section 5.4, "Sources").

use std::collections::VecDeque;

use twostep_engine::machine::To;
use twostep_engine::message::Message;
use twostep_engine::types::Time;

use super::Strategy;
use super::replica::Context;

/// The pauses between two answers: below the time-outs of bodies, and of chunks. In per cent of T0.
const PAUSES: [u32; 4] = [1, 5, 22, 90];

/// The most answers that wait. Further ones are lost.
const WAITING_MAX: usize = 512;

/// It answers pulls and offers snapshots at once, so that others choose it as their source.
#[derive(Default)]
pub(super) struct SlowSource {
    pause_per_cent: Option<u32>,
    waiting: VecDeque<(Time, To, Message<'static>)>,
}

impl Strategy for SlowSource {
    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let answer = match (to, message.clone()) {
            (
                To::Nodes(_),
                Message::Fetched {
                    decree,
                    value,
                    body,
                },
            ) => {
                ctx.collusion.reached.note("slow body for a node");
                Message::Fetched {
                    decree,
                    value,
                    body,
                }
            }
            (
                To::Nodes(_),
                Message::Chunk {
                    decree,
                    place,
                    bytes,
                },
            ) => {
                ctx.collusion.reached.note("slow chunk for a node");
                Message::Chunk {
                    decree,
                    place,
                    bytes,
                }
            }
            _ => return false,
        };
        let per_cent = *self
            .pause_per_cent
            .get_or_insert_with(|| *ctx.random.pick(&PAUSES));
        let after = self.waiting.back().map_or(ctx.now, |(at, ..)| *at);
        if self.waiting.len() < WAITING_MAX {
            self.waiting
                .push_back((after + ctx.node.t0 * per_cent / 100, to, answer));
        }
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        while let Some((_, to, answer)) = self.waiting.pop_front_if(|(at, ..)| *at <= ctx.now) {
            ctx.lie_to(to, &answer);
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.waiting.front().map(|(at, ..)| *at)
    }
}
