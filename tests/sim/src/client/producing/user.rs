//! Draws the requests that a gateway gets: mostly the next append, but also repeats, gaps, other
//! bytes for an old sequence, and appends of zombies.

use twostep_engine::__private::producers::{Form, Generation, NamedAppend, ProducerRequest};
use twostep_engine::__private::records::{Content, encode_content};
use twostep_engine::Record;
use twostep_engine::types::Time;

use super::gateway::{Body, Request};
use super::records::{Holding, LEDGER, NAMES, Recorded, Records, STREAM, operation};
use crate::client::record_user::Encoding;
use crate::judge::{NameAnswer, NameRequest, Verdict};
use crate::random::Random;

/// A repeat reaches a little further back than the cluster remembers.
const REPEAT_AGE_MAX: usize = 40;

#[derive(Debug, Default)]
pub(super) struct User {
    /// A generation that waits for its pipeline. The pipeline before it runs until it is fenced.
    pub opened_stream: Option<Holding>,
    pub lacks_stream: bool,
    ledger: Option<Holding>,
    /// An earlier generation of `ledger`.
    zombie: Option<Generation>,
    sent: Vec<Append>,
    requests: u64,
}

#[derive(Clone, Copy, Debug)]
struct Append {
    generation: Generation,
    sequence: u64,
    count: u64,
    /// Edition 0 has the same bytes in all processes and generations, as a file that is resumed.
    edition: u64,
    /// Decides the attributes. Edition 0 has none.
    seed: Option<u64>,
}

impl User {
    pub fn draw(&mut self, random: &mut Random, records: &mut Records, now: Time) -> Request {
        self.requests += 1;
        let any = *random.pick(&NAMES);
        let (request, name) = match (random.below(100), self.ledger) {
            _ if self.requests == 1 => (NameRequest::Open, STREAM),
            _ if self.requests == 2 => (NameRequest::Open, LEDGER),
            (0..2, _) => (NameRequest::Open, any),
            (2..4, _) => (NameRequest::Delete, any),
            (4..14, _) => (NameRequest::Show, any),
            (14..24, _) if std::mem::take(&mut self.lacks_stream) => (NameRequest::Open, STREAM),
            (_, Some(ledger)) => return self.begin_append(ledger, random, records, now),
            (90.., None) => (NameRequest::Open, LEDGER),
            (_, None) => (NameRequest::Show, LEDGER),
        };
        let body = match request {
            NameRequest::Open => Body::Ordered(ProducerRequest::Open { name, seen: 0 }),
            NameRequest::Delete => Body::Ordered(ProducerRequest::Delete { name, seen: 0 }),
            NameRequest::Show if random.chance(300) => {
                Body::Read(ProducerRequest::List { after: "" })
            }
            NameRequest::Show => Body::Read(ProducerRequest::Show { name }),
        };
        Request {
            recorded: records.begin_name_call(request, name, now),
            body,
        }
    }

    pub fn on_answer(&mut self, call: Recorded, records: &Records) {
        match call {
            Recorded::Name(index) => {
                let call = &records.name_calls[index];
                let holding = match &call.answer {
                    NameAnswer::Held {
                        generation, next, ..
                    } => Generation::parse(generation).map(|generation| Holding {
                        generation,
                        next: *next,
                    }),
                    _ => None,
                };
                if call.producer == LEDGER && holding.is_some() {
                    self.hold(holding);
                } else if call.producer == STREAM && call.request == NameRequest::Open {
                    (self.opened_stream, self.lacks_stream) = (holding, holding.is_none());
                }
            }
            Recorded::Append(index) => {
                let head = records.appends[index]
                    .sequenced
                    .as_ref()
                    .expect("it has a name");
                let ledger = self
                    .ledger
                    .as_mut()
                    .filter(|one| one.generation.to_string() == head.generation);
                match (ledger, head.verdict, head.next) {
                    (Some(_), Some(Verdict::Fenced), _) => self.hold(None),
                    (Some(ledger), Some(Verdict::Gap), Some(next)) => ledger.next = next,
                    (Some(ledger), _, Some(next)) => ledger.next = next.max(ledger.next),
                    _ => {}
                }
            }
        }
    }

    fn hold(&mut self, new: Option<Holding>) {
        let old = std::mem::replace(&mut self.ledger, new).map(|old| old.generation);
        if old != new.map(|new| new.generation) {
            self.zombie = old.or(self.zombie);
        }
    }

    fn begin_append(
        &mut self,
        ledger: Holding,
        random: &mut Random,
        records: &mut Records,
        now: Time,
    ) -> Request {
        if let Some(defect) = records.user.draw_defect(30) {
            let spoiled = Append {
                generation: ledger.generation,
                sequence: ledger.next,
                count: 2,
                edition: random.word(),
                seed: None,
            };
            return spoiled.begin(Encoding::Spoiled(defect), records, now);
        }
        let append = self.draw_append(ledger, records.user.draw_seed(), random);
        append.begin(records.user.draw_encoding(), records, now)
    }

    fn draw_append(&mut self, ledger: Holding, seed: Option<u64>, random: &mut Random) -> Append {
        let next = Append {
            seed,
            generation: ledger.generation,
            sequence: ledger.next,
            count: *random.pick(&[1, 1, 2, 3]),
            edition: if random.chance(500) { 0 } else { random.word() },
        };
        let age = random.count(0, self.sent.len().min(REPEAT_AGE_MAX));
        match (
            random.below(20),
            self.sent.iter().nth_back(age),
            self.zombie,
        ) {
            (0, Some(&old), _) => old,
            (1 | 2, Some(&old), _) => Append {
                generation: next.generation,
                ..old
            },
            (3, ..) => Append {
                sequence: random.between(0, next.sequence + 2),
                ..next
            },
            (4, _, Some(generation)) => Append { generation, ..next },
            _ => {
                self.ledger = Some(Holding {
                    next: next.sequence + next.count,
                    ..ledger
                });
                self.sent.push(next);
                next
            }
        }
    }
}

impl Append {
    fn begin(self, encoding: Encoding, records: &mut Records, now: Time) -> Request {
        let Append {
            generation,
            sequence,
            count,
            edition,
            seed,
        } = self;
        let form = if count == 1 {
            Form::Single
        } else {
            Form::Batch
        };
        let head = NamedAppend {
            name: LEDGER,
            generation,
            sequence,
            form,
        };
        let seed = seed.filter(|_| edition != 0);
        let lines = (sequence..sequence + count)
            .map(|line| operation(LEDGER, &format!("{line} of {edition}")));
        let batch = Vec::from_iter(lines.map(|line| records.user.record(seed, &line)));
        let mark = records.user.draw_mark();
        let index = records.begin_records(head, (&batch, &mark), now);
        let call = match encoding {
            Encoding::Bare => {
                head.encode_call(&Vec::from_iter(batch.iter().map(Record::operation)))
            }
            Encoding::Annexed | Encoding::Compressed => {
                let mut content = Content::of_records(&batch);
                content.mark = &mark;
                encode_content(None, Some(head), &content, encoding == Encoding::Compressed)
            }
            Encoding::Spoiled(defect) => {
                records.on_spoiled(index);
                defect.encode(Some(head), &batch)
            }
        };
        Request {
            body: Body::Append(call),
            recorded: Recorded::Append(index),
        }
    }
}
