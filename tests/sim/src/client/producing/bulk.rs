//! A named producer that gets thousands of operations at once. The judge sees each burst as one call.

use twostep_engine::__private::producers::{
    Fate, Form, NamedAppend, Pipeline, ProducerAnswer, ProducerRequest, Settled,
};
use twostep_engine::client::{CallOutcome, ClientCore, ClientEffects};
use twostep_engine::types::{ClientId, Time};

use super::gateway::{Body, Gateway, Request};
use super::outcome::{FIRST_TOKEN, Outcome};
use super::records::{Holding, Records, STREAM, operation};
use crate::judge::{Answer, Moment, NameRequest, Receipt};

#[derive(Debug)]
pub(crate) struct Bulk {
    /// It only opens the name.
    gateway: Gateway,
    opened: Option<(Pipeline, Holding)>,
    /// The operations of the newest burst without an answer.
    pub unsettled: usize,
    /// The first fate that was not an append.
    pub failure: Option<Fate>,
    pub records: Records,
}

impl Bulk {
    pub fn new(client: ClientId, place: usize) -> Bulk {
        let (mut gateway, mut records) = (Gateway::default(), Records::new(client, place));
        gateway.submit(Request {
            recorded: records.begin_name_call(NameRequest::Open, STREAM, Time(0)),
            body: Body::Ordered(ProducerRequest::Open {
                name: STREAM,
                seen: 0,
            }),
        });
        Bulk {
            gateway,
            opened: None,
            unsettled: 0,
            failure: None,
            records,
        }
    }

    pub fn is_open(&self) -> bool {
        self.opened.is_some()
    }

    pub fn push(&mut self, count: usize, bytes_each: usize, now: Time) {
        assert_eq!(self.unsettled, 0, "one burst follows the other");
        let (pipeline, holding) = self.opened.as_mut().expect("the name is open");
        let head = NamedAppend {
            name: STREAM,
            generation: holding.generation,
            sequence: holding.next,
            form: Form::Pipelined,
        };
        let width = bytes_each.saturating_sub(operation(STREAM, "").len());
        let sequences = (holding.next..).take(count);
        let operations =
            Vec::from_iter(sequences.map(|number| operation(STREAM, &format!("{number:width$}"))));
        operations.iter().for_each(|one| pipeline.push(one));
        holding.next += count as u64;
        self.unsettled = count;
        self.records.begin_append(head, operations, now);
    }

    pub fn turn(&mut self, core: &mut ClientCore, fx: &mut dyn ClientEffects, now: Time) {
        self.gateway.turn(core, fx, now);
        if let Some((pipeline, _)) = &mut self.opened {
            pipeline.turn(core, now);
        }
    }

    pub fn deadline(&self) -> Option<Time> {
        let pipeline = self.opened.as_ref().and_then(|(one, _)| one.deadline());
        self.gateway.deadline().or(pipeline)
    }

    pub(in crate::client) fn on_outcome(&mut self, token: u64, outcome: &Outcome, now: Time) {
        let Some((pipeline, _)) = &mut self.opened else {
            return self.on_opening(token, outcome, now);
        };
        match outcome {
            Outcome::Opened(session, result) => pipeline.on_opened(*session, *result),
            Outcome::Committed { decree, reply } => {
                let (decree, reply) = (*decree, reply.as_deref());
                pipeline.on_done(token, CallOutcome::Committed { decree, reply });
            }
            Outcome::Failed(failure) => pipeline.on_done(token, *failure),
            Outcome::Read(_) => unreachable!("a pipeline reads nothing"),
        }
        while let Some(Settled {
            count,
            fate,
            offset,
        }) = pipeline.take_settled()
        {
            let Fate::Appended(first) = fate else {
                self.failure.get_or_insert(fate);
                continue;
            };
            let call = self.records.appends.last_mut().expect("a burst has begun");
            call.receipts.push(Receipt {
                decree: first.decree,
                index: Some(first.index),
                count,
                offset: offset.into(),
            });
            self.unsettled -= count;
            if self.unsettled == 0 {
                call.answer = Answer::Appended;
                call.ended = Some(Moment(now.0));
            }
        }
    }

    fn on_opening(&mut self, token: u64, outcome: &Outcome, now: Time) {
        let Some(call) = self.gateway.on_outcome(token, outcome, &mut self.records) else {
            return;
        };
        self.records.on_answer(call, outcome, now);
        if let Some(ProducerAnswer::Opened { generation, next }) = outcome.answer() {
            let session = self.gateway.take_session();
            let pipeline = Pipeline::new(STREAM, generation, next, session, FIRST_TOKEN);
            self.opened = Some((pipeline, Holding { generation, next }));
        }
    }
}
