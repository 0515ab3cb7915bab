//! Records the calls of producers for [`crate::judge`]. It reads their answers as the manual does.

use std::collections::BTreeMap;

use twostep_engine::__private::producers::{
    Form, Generation, NamedAppend, Place, ProducerAnswer, ProducerState, Refusal,
};
use twostep_engine::__private::records::Opening;
use twostep_engine::Record;
use twostep_engine::store::key_value::Operation;
use twostep_engine::types::{ClientId, Decree, Time};

use super::outcome::Outcome;
use crate::client::ClientAction;
use crate::client::record_user::{RecordUser, attributes_of, on_flaw};
use crate::judge::{
    self, Answer, Call, Moment, NameAnswer, NameCall, NameRequest, Offset, Packing, Receipt, Scope,
    Sequenced, Verdict,
};
use crate::reached::Reached;
use crate::requests::client_name;
use crate::workload::{encoded, number};

pub(super) const STREAM: &str = "stream";
pub(super) const LEDGER: &str = "ledger";
pub(crate) const NAMES: [&str; 2] = [STREAM, LEDGER];

#[derive(Debug)]
pub(crate) struct Records {
    client: String,
    place: usize,
    pub user: RecordUser,
    pub appends: Vec<Call>,
    pub name_calls: Vec<NameCall>,
    /// The number with which the store has answered each single append to `ledger`, or its repeat.
    pub replies: BTreeMap<usize, Option<i64>>,
    /// How many opens have succeeded.
    pub opens: usize,
    pub reached: Reached,
    pub actions: Vec<ClientAction>,
}

/// The index of a call in the records.
#[derive(Clone, Copy, Debug)]
pub(super) enum Recorded {
    Append(usize),
    Name(usize),
}

/// What a writer believes about a name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holding {
    pub generation: Generation,
    pub next: u64,
}

/// Each operation counts under its name, so the state shows one that ran twice or was not undone.
pub(super) fn operation(name: &str, text: &str) -> Vec<u8> {
    encoded(&Operation::Increment {
        key: name.as_bytes(),
        by: 1,
        padding: text.as_bytes(),
    })
}

/// What a list of names says about one of them.
pub(crate) fn shown(states: &[ProducerState], name: &str) -> NameAnswer {
    states
        .iter()
        .find(|one| one.name == name)
        .map_or(NameAnswer::Absent, |state| NameAnswer::Held {
            generation: state.generation.to_string(),
            next: state.next,
            last: state
                .last
                .map(|Place { decree, index }| judge::Place { decree, index }),
        })
}

impl Records {
    pub(super) fn new(client: ClientId, place: usize) -> Records {
        Records {
            client: client_name(client),
            place,
            user: RecordUser::of_old_release(),
            appends: Vec::new(),
            name_calls: Vec::new(),
            replies: BTreeMap::new(),
            opens: 0,
            reached: Reached::default(),
            actions: Vec::new(),
        }
    }

    /// Returns the index of the call.
    pub(super) fn begin_append(
        &mut self,
        head: NamedAppend<'_>,
        operations: Vec<Vec<u8>>,
        now: Time,
    ) -> usize {
        let NamedAppend {
            name,
            generation,
            sequence,
            form,
        } = head;
        self.appends.push(Call {
            name: format!(
                "sequence {sequence} of {name} from c{} at {} ns",
                self.place, now.0
            ),
            client: self.client.clone(),
            sequenced: Some(Sequenced {
                producer: name.to_owned(),
                generation: generation.to_string(),
                sequence,
                ..Sequenced::default()
            }),
            operations,
            packing: if form == Form::Pipelined {
                Packing::Split
            } else {
                Packing::Whole
            },
            began: Moment(now.0),
            ..Call::default()
        });
        self.appends.len() - 1
    }

    /// The same for records with a mark.
    pub(super) fn begin_records(
        &mut self,
        head: NamedAppend<'_>,
        (records, mark): (&[Record], &[u8]),
        now: Time,
    ) -> usize {
        let operations = records.iter().map(|one| one.operation().to_vec());
        let index = self.begin_append(head, operations.collect(), now);
        let call = &mut self.appends[index];
        call.attributes = records.iter().map(attributes_of).collect();
        call.sequenced.as_mut().expect("it has a name").mark = mark.to_vec();
        index
    }

    /// The call is malformed, so it must append nothing.
    pub(super) fn on_spoiled(&mut self, index: usize) {
        self.appends[index].answer = Answer::Never(Scope::Request);
    }

    fn is_spoiled(&self, index: usize) -> bool {
        !matches!(self.appends[index].answer, Answer::Unknown)
    }

    pub(super) fn begin_name_call(
        &mut self,
        request: NameRequest,
        name: &str,
        now: Time,
    ) -> Recorded {
        self.name_calls.push(NameCall {
            name: format!("{request:?} of {name} from c{} at {} ns", self.place, now.0),
            client: self.client.clone(),
            producer: name.to_owned(),
            request,
            began: Moment(now.0),
            ..NameCall::default()
        });
        Recorded::Name(self.name_calls.len() - 1)
    }

    /// A decree has executed a request that was sent no earlier than this call began.
    pub(super) fn on_committed(&mut self, call: Recorded, decree: Decree) {
        let began = match call {
            Recorded::Append(index) => self.appends[index].began,
            Recorded::Name(index) => self.name_calls[index].began,
        };
        self.actions.push(ClientAction::Committed {
            decree,
            called: Time(began.0),
        });
    }

    pub(super) fn on_answer(&mut self, call: Recorded, outcome: &Outcome, now: Time) {
        match call {
            Recorded::Append(index) => self.end_append(index, outcome, now),
            Recorded::Name(index) => self.end_name_call(index, outcome, now),
        }
    }

    pub(super) fn on_appended(&mut self, index: usize, first: Place, offset: Offset) {
        assert!(!self.is_spoiled(index), "a malformed append has run");
        let call = &mut self.appends[index];
        call.answer = Answer::Appended;
        call.receipts.push(Receipt {
            decree: first.decree,
            index: Some(first.index),
            count: call.operations.len(),
            offset,
        });
    }

    pub(super) fn on_refused(&mut self, index: usize, refusal: Refusal) {
        let is_spoiled = self.is_spoiled(index);
        self.appends[index].answer = Answer::Never(Scope::Request);
        match refusal {
            Refusal::Fenced => self.set_verdict(index, Verdict::Fenced, None),
            Refusal::Gap { next } => self.set_verdict(index, Verdict::Gap, Some(next)),
            Refusal::Taken { next } => self.set_verdict(index, Verdict::Taken, Some(next)),
            Refusal::Reused { next } => self.set_verdict(index, Verdict::Reused, Some(next)),
            Refusal::Forbidden => self.reached.note(FORBIDDEN),
            Refusal::Quota => self.reached.note("named append ended at the quota"),
            Refusal::Flawed(flaw) => on_flaw(flaw, is_spoiled, &mut self.reached),
            _ => panic!("{} got {refusal:?}", self.appends[index].name),
        }
    }

    /// Whether an answer has said that the client may not write.
    pub fn was_forbidden(&self) -> bool {
        self.reached.times(FORBIDDEN) > 0
    }

    /// All open calls end as unknown.
    pub(super) fn end_all(&mut self, now: Time) {
        let of_appends = self.appends.iter_mut().map(|call| &mut call.ended);
        for ended in of_appends.chain(self.name_calls.iter_mut().map(|call| &mut call.ended)) {
            ended.get_or_insert(Moment(now.0));
        }
    }

    fn end_append(&mut self, index: usize, outcome: &Outcome, now: Time) {
        self.appends[index].ended = Some(Moment(now.0));
        match outcome.answer() {
            Some(ProducerAnswer::Appended {
                first,
                next,
                is_repeat,
                reply,
            }) => {
                let offset = self.user.on_details(outcome.more());
                let has_offset = matches!(offset, Offset::At(_));
                self.reached
                    .note_times("offset of a named repeat", (is_repeat && has_offset).into());
                self.on_appended(index, first, offset);
                self.set_verdict(
                    index,
                    if is_repeat {
                        Verdict::Repeat
                    } else {
                        Verdict::New
                    },
                    Some(next),
                );
                self.replies
                    .extend(reply.map(|reply| (index, number(reply))));
            }
            Some(ProducerAnswer::Refused(refusal)) => self.on_refused(index, refusal),
            Some(other) => panic!("{} got {other:?}", self.appends[index].name),
            None if outcome.is_never() => {
                self.appends[index].answer = Answer::Never(Scope::Request);
            }
            None => {}
        }
    }

    fn end_name_call(&mut self, index: usize, outcome: &Outcome, now: Time) {
        let call = &mut self.name_calls[index];
        call.ended = Some(Moment(now.0));
        call.answer = match (call.request, outcome.answer()) {
            (NameRequest::Open, Some(ProducerAnswer::Opened { generation, next })) => {
                self.opens += 1;
                if let Some(opening) = outcome.more::<Opening>() {
                    let has_mark = !opening.mark.is_empty();
                    self.reached.note_times("mark returned", has_mark.into());
                    (self.user.may_compress, call.mark) =
                        (opening.may_compress, Some(opening.mark));
                }
                self.reached
                    .note_times("producer resumed", (next > 0).into());
                NameAnswer::Held {
                    generation: generation.to_string(),
                    next,
                    last: None,
                }
            }
            (NameRequest::Delete, Some(ProducerAnswer::Deleted { existed: true })) => {
                self.reached.note("producer deleted");
                NameAnswer::Deleted
            }
            (NameRequest::Delete, Some(ProducerAnswer::Deleted { .. })) => NameAnswer::Absent,
            (NameRequest::Show, Some(ProducerAnswer::Names(states))) => {
                self.reached.note("producer read");
                shown(&states, &call.producer)
            }
            (_, Some(other)) => panic!("{} got {other:?}", call.name),
            (_, None) if outcome.is_never() => NameAnswer::Never,
            (_, None) => NameAnswer::Unknown,
        };
    }

    fn set_verdict(&mut self, index: usize, verdict: Verdict, next: Option<u64>) {
        let head = self.appends[index]
            .sequenced
            .as_mut()
            .expect("it has a name");
        (head.verdict, head.next) = (Some(verdict), next);
        self.reached.note(match verdict {
            Verdict::New => "named append",
            Verdict::Repeat => "named append repeated",
            Verdict::Fenced => "named append fenced",
            Verdict::Gap => "sequence after a gap",
            Verdict::Taken => "sequence taken",
            Verdict::Reused => "sequence reused",
        });
    }
}

const FORBIDDEN: &str = "producer forbidden";
