//! Hosts the engine's pipeline for one generation, as the loop of a client does for a `Producer`.

use std::collections::VecDeque;

use twostep_engine::__private::producers::{
    Fate, Form, NamedAppend, Pipeline, Place, ProducerAnswer, Refusal, Settled,
};
use twostep_engine::__private::records::{Flaw, Queued};
use twostep_engine::client::{CallOutcome, ClientCore};
use twostep_engine::types::Time;

use super::outcome::{FIRST_TOKEN, Outcome};
use super::records::{Holding, Recorded, Records, STREAM, operation};
use crate::client::record_user::RecordUser;
use crate::judge::Moment;

pub(super) const TOKENS: u64 = Pipeline::TOKENS;
/// It pushes only while fewer operations than this are unsettled.
pub(super) const UNSETTLED_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Streamer {
    pub pipeline: Pipeline,
    holding: Holding,
    /// Their indexes in the records, the oldest first.
    unsettled: VecDeque<usize>,
}

impl Streamer {
    pub fn new(holding: Holding, user: &RecordUser) -> Streamer {
        let mut pipeline =
            Pipeline::new(STREAM, holding.generation, holding.next, None, FIRST_TOKEN);
        pipeline.allow_compression(user.may_compress);
        Streamer {
            pipeline,
            holding,
            unsettled: VecDeque::new(),
        }
    }

    pub fn unsettled(&self) -> usize {
        self.unsettled.len()
    }

    pub fn has_room(&self) -> bool {
        self.unsettled.len() < UNSETTLED_MAX && self.pipeline.refusal().is_none()
    }

    pub fn has_ended(&self) -> bool {
        self.unsettled.is_empty() && self.pipeline.refusal().is_some()
    }

    pub fn push(&mut self, count: usize, records: &mut Records, now: Time) {
        for _ in 0..count {
            let Holding { generation, next } = self.holding;
            let head = NamedAppend {
                name: STREAM,
                generation,
                sequence: next,
                form: Form::Pipelined,
            };
            let bytes = operation(STREAM, &format!("{next} of {generation}"));
            let (seed, mark) = (records.user.draw_seed(), records.user.draw_mark());
            let record = records.user.record(seed, &bytes);
            self.pipeline
                .push_queued(&Queued::of_record(&record, &mark));
            self.unsettled
                .push_back(records.begin_records(head, (&[record], &mark), now));
            self.holding.next += 1;
        }
    }

    /// The calls of compressed batches leave in the next turn, as if another thread had made them.
    pub fn turn(&mut self, core: &mut ClientCore, records: &mut Records, now: Time) {
        if !records.user.is_active() {
            self.pipeline.allow_compression(false);
        }
        self.pipeline.turn(core, now);
        while let Some((token, draft)) = self.pipeline.take_draft() {
            let call = draft.compressed();
            records
                .reached
                .note_times("pipeline compressed", call.is_some().into());
            self.pipeline.on_compressed(token, draft, call);
        }
    }

    pub fn on_outcome(&mut self, token: u64, outcome: &Outcome, records: &mut Records, now: Time) {
        match outcome {
            Outcome::Opened(session, result) => self.pipeline.on_opened(*session, *result),
            Outcome::Committed { decree, reply } => {
                records.on_committed(Recorded::Append(self.unsettled[0]), *decree);
                self.pipeline.on_done(
                    token,
                    CallOutcome::Committed {
                        decree: *decree,
                        reply: reply.as_deref(),
                    },
                );
            }
            Outcome::Failed(failure) => self.pipeline.on_done(token, *failure),
            Outcome::Read(_) => unreachable!("a pipeline reads nothing"),
        }
        match outcome.answer() {
            Some(ProducerAnswer::Appended {
                is_repeat: true, ..
            }) => records.reached.note("pipeline repeated a batch"),
            Some(ProducerAnswer::Appended { .. }) => records.reached.note("pipeline appended"),
            Some(ProducerAnswer::Refused(Refusal::Gap { .. })) => {
                records.reached.note("pipeline met a gap");
            }
            Some(ProducerAnswer::Refused(Refusal::Fenced)) => {
                records.reached.note("pipeline fenced");
            }
            Some(ProducerAnswer::Refused(Refusal::Flawed(Flaw::Compressed))) => {
                records.reached.note("pipeline fell back to plain batches");
            }
            _ => {}
        }
        self.settle(records, now);
    }

    /// Records the fates that have become final.
    pub fn settle(&mut self, records: &mut Records, now: Time) {
        let refusal = self.pipeline.refusal();
        assert!(
            matches!(
                refusal,
                None | Some(
                    Refusal::Fenced
                        | Refusal::Forbidden
                        | Refusal::Quota
                        | Refusal::Flawed(Flaw::TooLarge { .. })
                )
            ),
            "the only writer of a generation gave up with {refusal:?}"
        );
        while let Some(Settled {
            count,
            fate,
            offset,
        }) = self.pipeline.take_settled()
        {
            for (nth, call) in (0..).zip(self.unsettled.drain(..count)) {
                records.appends[call].ended = Some(Moment(now.0));
                match fate {
                    Fate::Appended(first) => records.on_appended(
                        call,
                        Place {
                            index: first.index + nth,
                            ..first
                        },
                        offset.map(|it| it + u64::from(nth)).into(),
                    ),
                    Fate::Never(refusal) => records.on_refused(call, refusal),
                    Fate::Unknown | Fate::FencedInDoubt => {
                        assert!(refusal.is_some(), "a pipeline retries until it is refused");
                    }
                }
            }
        }
    }
}
