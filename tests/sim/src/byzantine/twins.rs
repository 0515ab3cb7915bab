//! Twins: two copies of one node, with one key and a disk each. Each copy follows the protocol.
//!
//! Together they vote, propose and report twice, each for the part of the network that it is
//! connected to. The strategy draws these parts anew every few T0, so that twins pass through
//! partitions, leaders and regencies. Each message of the second copy counts as a lie.

use std::collections::VecDeque;

use twostep_engine::execution::executor::Executor;
use twostep_engine::machine::{Effects, Input, Machine, Question, Record, To};
use twostep_engine::message::Message;
use twostep_engine::message::batch::Batch;
use twostep_engine::protocol::{Replica, Setup};
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{Decree, NodeSet, Party, RecordSeq, Time};

use super::replica::Context;
use super::{Every, Strategy, common};
use crate::factory::replica;

/// The second copy. The first one is the replica inside the Byzantine node.
#[derive(Default)]
pub struct Twins {
    second: Option<Second>,
    split: Split,
    redraw: Every,
}

/// Which nodes are connected to which copy.
#[derive(Clone, Copy, Default)]
struct Split {
    first: NodeSet,
    second: NodeSet,
    /// Whether messages to the other nodes are lost as well, not only those from them.
    both_ways: bool,
}

struct Second {
    replica: Replica,
    executor: Executor<KeyValue>,
}

impl Strategy for Twins {
    fn on_receive(&mut self, from: Party, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let (first, second) = match from {
            Party::Node(node) => (
                self.split.first.contains(node),
                self.split.second.contains(node),
            ),
            Party::Client(_) => {
                let side = ctx.random.below(4);
                (side != 0, side < 2)
            }
        };
        if second {
            let message = message.clone();
            self.step(Input::Message { from, message }, ctx);
        }
        first || self.second.is_none()
    }

    fn on_send(&mut self, to: To, message: &Message<'_>, ctx: &mut Context<'_>) -> bool {
        let To::Nodes(nodes) = to else { return false };
        if !self.split.both_ways {
            return false;
        }
        ctx.send(common(nodes, self.split.first), message);
        true
    }

    fn tick(&mut self, ctx: &mut Context<'_>) {
        if self.second.is_none() {
            self.second = ctx.node.setup.clone().map(Second::new);
        }
        let lasting = ctx.random.times(ctx.node.t0, 1, 6);
        if self.redraw.due(ctx.now, lasting) {
            self.split = Split::draw(ctx);
        }
        self.step(Input::Tick, ctx);
    }

    fn deadline(&self) -> Option<Time> {
        self.second.as_ref()?.replica.deadline()
    }
}

impl Twins {
    fn step(&mut self, input: Input<'_>, ctx: &mut Context<'_>) {
        if let Some(second) = &mut self.second {
            second.step(input, self.split, ctx);
        }
    }
}

impl Split {
    /// Connects each node to the first copy, to the second one or to both.
    fn draw(ctx: &mut Context<'_>) -> Split {
        let mut split = Split {
            both_ways: ctx.random.chance(500),
            ..Split::default()
        };
        for node in ctx.node.configuration.nodes().iter() {
            let side = ctx.random.below(5);
            if side < 3 {
                split.first.insert(node);
            }
            if side >= 2 {
                split.second.insert(node);
            }
        }
        split
    }
}

impl Second {
    fn new(setup: Setup) -> Second {
        let executor = Executor::new(&setup.configuration, KeyValue::default());
        let later = setup.configuration.base() > Decree::NONE;
        let mut replica = replica(setup);
        if later {
            replica.begin_without_state();
        }
        Second { replica, executor }
    }

    /// One step, and at once all that follows from it: the disk and the execution take no time.
    fn step(&mut self, input: Input<'_>, split: Split, ctx: &mut Context<'_>) {
        let now = ctx.now;
        let fx = &mut SecondEffects {
            ctx,
            split,
            stored: None,
            delivered: VecDeque::new(),
            questions: Vec::new(),
        };
        self.replica.step(now, input, fx);
        loop {
            if let Some(seq) = fx.stored.take() {
                self.replica.step(now, Input::Stored(seq), fx);
            } else if let Some((decree, batch)) = fx.delivered.pop_front() {
                let executed = self.executor.execute(decree, &batch);
                executed.feed(decree, |input| {
                    self.replica.step(now, input, fx);
                });
            } else if let Some(question) = fx.questions.pop() {
                if let Some(answer) = self.executor.answer(&question) {
                    self.replica.step(now, answer, fx);
                }
            } else {
                return;
            }
        }
    }
}

/// The effects of the second copy.
struct SecondEffects<'a, 'm> {
    ctx: &'a mut Context<'m>,
    split: Split,
    stored: Option<RecordSeq>,
    delivered: VecDeque<(Decree, Batch)>,
    questions: Vec<Question>,
}

impl Effects for SecondEffects<'_, '_> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        match to {
            To::Nodes(nodes) if self.split.both_ways => {
                self.ctx.lie(common(nodes, self.split.second), message);
            }
            To::Nodes(nodes) => self.ctx.lie(nodes, message),
            To::Client(_) => self.ctx.lie_to(to, message),
        }
    }

    fn store(&mut self, seq: RecordSeq, _record: &Record) {
        self.stored = Some(seq);
    }

    fn deliver(&mut self, decree: Decree, batch: &Batch) {
        self.delivered.push_back((decree, batch.clone()));
    }

    fn ask(&mut self, question: Question) {
        self.questions.push(question);
    }
}
