//! Named producers, and appends that are executed before their decision.

use super::appends::Chunks;
use super::*;
use crate::execution::append_batch::{encode_call, requests_of};
use crate::execution::producers::wire::{
    Form, Generation, NamedAppend, Place, ProducerAnswer, ProducerRequest, Refusal,
};
use crate::message::part::Append;

const HOUR_NS: u64 = 3_600_000_000_000;

/// Alice has the sessions 0 and 1 of decree 1, and Bob has session 2.
struct Learner {
    configuration: Configuration,
    executor: Executor<KeyValue>,
    seqs: [u64; 3],
    reply: Vec<u8>,
}

impl Learner {
    fn new(version: u32) -> Learner {
        let configuration = configuration(Limits::default()).with_version(version);
        let mut executor = Executor::new(&configuration, KeyValue::new());
        executor.key_limits = KeyLimits::small(4);
        executor.keep_stream(1 << 20);
        executor.execute(
            Decree(1),
            &batch(
                &configuration,
                &[(ALICE, &[open(1), open(2)]), (BOB, &[open(1)])],
            ),
        );
        Learner {
            configuration,
            executor,
            seqs: [0; 3],
            reply: Vec::new(),
        }
    }

    fn bundle(&mut self, session: u32, kind: RequestKind, bytes: &[u8]) -> Bundle {
        let seq = &mut self.seqs[session as usize];
        *seq += 1;
        let whole = Request {
            kind,
            ..call(id(1, session), *seq, bytes)
        };
        let requests = requests_of(&whole).or_else(|| NamedAppend::requests_of(&whole));
        bundle(
            &self.configuration,
            if session < 2 { ALICE } else { BOB },
            &requests.unwrap_or(vec![whole]),
        )
    }

    fn batch(&self, time: u64, bundles: &[Bundle]) -> Batch {
        let mut waiting = VecDeque::from(bundles.to_vec());
        Batch::assemble(
            Timestamp(time),
            &Pool::default(),
            &self.configuration.scope(),
            &mut waiting,
            1 << 20,
        )
    }

    /// Orders the call twice in one decree.
    fn call(&mut self, session: u32, bytes: &[u8]) -> Option<ProducerAnswer<'_>> {
        let bundle = self.bundle(session, RequestKind::Admin, bytes);
        let batch = self.batch(0, &[bundle.clone(), bundle]);
        let executed = self
            .executor
            .execute(self.executor.executed().next(), &batch);
        let (_, entries) = executed.replies.groups().next()?;
        let Outcome::Executed(reply) = entries.iter().next()?.unwrap().outcome else {
            return None;
        };
        self.reply = reply.to_vec();
        ProducerAnswer::parse(&self.reply)
    }

    fn ask(&mut self, request: ProducerRequest<'_>) -> ProducerAnswer<'_> {
        self.call(0, &request.to_bytes()).unwrap()
    }

    fn open(&mut self, name: &str) -> (Generation, u64) {
        let seen = self.executor.executed().0;
        match self.ask(ProducerRequest::Open { name, seen }) {
            ProducerAnswer::Opened { generation, next } => (generation, next),
            other => panic!("{other:?}"),
        }
    }

    fn append(
        &mut self,
        generation: Generation,
        sequence: u64,
        operations: &[&str],
    ) -> ProducerAnswer<'_> {
        self.call(
            0,
            &head(generation, sequence, Form::Batch).encode_call(operations),
        )
        .unwrap()
    }

    fn stream(&self) -> String {
        let mut all = Vec::new();
        for decree in self.executor.stream().lock().since(1).unwrap() {
            decree.operations(|_, _, operation| all.extend_from_slice(operation));
        }
        String::from_utf8(all).unwrap()
    }

    fn through_snapshot(&mut self) -> Learner {
        let mut other = Learner {
            seqs: self.seqs,
            ..Learner::new(4)
        };
        other
            .executor
            .load(
                self.executor.executed(),
                self.executor.results(),
                &mut Chunks(self.executor.image_now()),
                KeyValue::restore,
            )
            .unwrap();
        assert_eq!(other.executor.state_digest(), self.executor.state_digest());
        other
    }
}

fn head(generation: Generation, sequence: u64, form: Form) -> NamedAppend<'static> {
    NamedAppend {
        name: "tea",
        generation,
        sequence,
        form,
    }
}

fn refused(refusal: Refusal) -> ProducerAnswer<'static> {
    ProducerAnswer::Refused(refusal)
}

#[test]
fn only_the_next_sequence_of_the_present_generation_is_appended() {
    let mut learner = Learner::new(4);
    let (old, _) = learner.open("tea");
    let first = |next, is_repeat| ProducerAnswer::Appended {
        first: Place {
            decree: 3,
            index: 1,
        },
        next,
        is_repeat,
        reply: None,
    };
    assert_eq!(learner.append(old, 0, &["a", "b"]), first(2, false));
    assert_eq!(
        learner.append(old, 0, &["a", "x"]),
        refused(Refusal::Reused { next: 2 })
    );
    assert_eq!(
        learner.append(old, 1, &["b"]),
        refused(Refusal::Taken { next: 2 })
    );
    assert_eq!(
        learner.append(old, u64::MAX, &["x"]),
        refused(Refusal::Gap { next: 2 })
    );
    assert_eq!(learner.append(old, 2, &[]), refused(Refusal::Malformed));
    let of_bob = learner.call(2, &head(old, 2, Form::Batch).encode_call(&["x"]));
    assert_eq!(of_bob, Some(refused(Refusal::Fenced)));
    let (new, next) = learner.open("tea");
    assert_eq!(learner.append(old, next, &["x"]), refused(Refusal::Fenced));
    for sequence in 2..17 {
        learner.append(new, sequence, &["c"]);
    }
    assert_eq!(learner.stream(), format!("ab{}", "c".repeat(15)));

    let mut learner = learner.through_snapshot();
    assert_eq!(learner.append(new, 0, &["a", "b"]), first(17, true));
    learner.append(new, 17, &["d"]);
    assert_eq!(
        learner.append(new, 0, &["a", "b"]),
        refused(Refusal::Taken { next: 18 })
    );
}

#[test]
fn a_late_request_neither_opens_nor_deletes() {
    let mut learner = Learner::new(4);
    let name = "tea";
    let (first, _) = learner.open(name);
    learner.append(first, 0, &["a"]);
    assert_eq!(
        learner.ask(ProducerRequest::Open { name, seen: 1 }),
        ProducerAnswer::Outdated
    );
    assert_eq!(
        learner.ask(ProducerRequest::Delete { name, seen: 1 }),
        ProducerAnswer::Outdated
    );
    assert_eq!(
        learner.ask(ProducerRequest::Delete { name, seen: 2 }),
        ProducerAnswer::Deleted { existed: true }
    );
    let mut learner = learner.through_snapshot();
    assert_eq!(
        learner.ask(ProducerRequest::Open { name, seen: 5 }),
        ProducerAnswer::Outdated
    );
    assert_eq!(learner.open(name).1, 0);
    assert_eq!(learner.append(first, 0, &["a"]), refused(Refusal::Fenced));
}

#[test]
fn names_are_bounded_and_no_client_displaces_another() {
    let mut learner = Learner::new(4);
    for name in ["", "a\n", &"x".repeat(129)] {
        assert_eq!(
            learner.ask(ProducerRequest::Open { name, seen: 0 }),
            refused(Refusal::Malformed)
        );
    }
    let context = learner
        .executor
        .context(ALICE, &open(1), Decree(9), Timestamp::NONE);
    let scope = learner.configuration.scope();
    let table = &mut learner.executor.transactions.producers;
    let fill = |table: &mut crate::execution::producers::ProducerTable, client: u8| {
        let context = Context {
            client: ClientId([client; 16]),
            ..context
        };
        let is_opened = |number: &u32| {
            let request = ProducerRequest::Open {
                name: &number.to_string(),
                seen: 9,
            };
            table.execute(&context, &scope, request) != refused(Refusal::TooManyNames)
        };
        (0..5000).take_while(is_opened).count()
    };
    assert_eq!(fill(table, 0), 4096);
    table.reclaim(|_| true);
    assert!((1..16).all(|client| fill(table, client) == 4096));
    assert_eq!([16, 0].map(|client| fill(table, client)), [8, 4096]);
    table.reclaim(|client| client == ALICE);
    assert_eq!(fill(table, 16), 4096);
}

#[test]
fn version_3_executes_nothing_of_a_named_append() {
    let mut learner = Learner::new(3);
    learner.call(
        0,
        &ProducerRequest::Open {
            name: "tea",
            seen: 1,
        }
        .to_bytes(),
    );
    learner.call(
        0,
        &head(Generation([0; 16]), 0, Form::Batch).encode_call(&["a"]),
    );
    assert!(
        learner.stream().is_empty() && learner.executor.transactions.producers.image().is_empty()
    );
}

#[test]
fn the_bytes_of_requests_and_answers_are_pinned() {
    let name = "tea";
    let generation = Generation([0x11; 16]);
    let requests = [
        ProducerRequest::Append {
            head: head(generation, 5, Form::Pipelined),
            checksum: [0x22; 16],
        },
        ProducerRequest::Open { name, seen: 6 },
        ProducerRequest::Delete { name, seen: 7 },
        ProducerRequest::Show { name },
        ProducerRequest::List { after: "" },
    ];
    let append = format!("700003746561{generation}0502{}", "22".repeat(16));
    assert_eq!(
        requests.map(|one| hex::encode(one.to_bytes())),
        [
            &append,
            "70010374656106",
            "70020374656107",
            "700303746561",
            "700400"
        ]
    );
    let next = 9;
    let answers = [
        ProducerAnswer::Appended {
            first: Place {
                decree: 3,
                index: 4,
            },
            next,
            is_repeat: true,
            reply: Some(b"a"),
        },
        ProducerAnswer::Opened { generation, next },
        ProducerAnswer::Deleted { existed: true },
        ProducerAnswer::Outdated,
        ProducerAnswer::Names(Vec::new()),
        refused(Refusal::Fenced),
        refused(Refusal::Gap { next }),
        refused(Refusal::Taken { next }),
        refused(Refusal::Reused { next }),
        refused(Refusal::TooManyNames),
        refused(Refusal::Forbidden),
    ];
    let answers = answers.map(|answer| {
        let mut bytes = Vec::new();
        answer.write(100, &mut bytes);
        hex::encode(bytes)
    });
    assert_eq!(
        answers.join(" "),
        format!(
            "0003040901010161 01{generation}09 0201 03 0400 0500 050109 050209 050309 0504 0505"
        )
    );

    let name = &"x".repeat(128);
    let longest = NamedAppend {
        name,
        ..head(generation, u64::MAX, Form::Single)
    };
    assert_eq!(
        longest
            .encode_call(&[vec![0; NamedAppend::bytes_max(name, 1000) - 25]])
            .len(),
        1000
    );
}

#[test]
fn the_frames_of_a_snapshot_are_pinned() {
    let mut learner = Learner::new(4);
    let (generation, _) = learner.open("tea");
    let call = head(generation, 0, Form::Batch).encode_call(&["a", "b"]);
    learner.call(0, &call);
    let mut bytes = Vec::new();
    for frame in learner.executor.transactions.producers.image() {
        frame.write(&mut bytes).unwrap();
    }
    let start = format!("{}00{}", "ff".repeat(32), "01".repeat(16));
    let checksum = hex::encode(&call[24..40]);
    assert_eq!(
        hex::encode(bytes),
        format!("{start}0003746561{generation}0202010002{checksum}030100{start}0100")
    );
}

fn early(learner: &mut Learner, decree: u64, batch: &Batch) -> Option<Vec<Line>> {
    super::tentative::ask(&mut learner.executor, decree, batch)
}

#[test]
fn a_tentative_answer_names_the_final_place_also_after_a_rollback() {
    let mut learner = Learner::new(4);
    let (generation, _) = learner.open("tea");
    let [first, second] = [0, 2].map(|sequence| {
        learner.bundle(
            0,
            RequestKind::Admin,
            &head(generation, sequence, Form::Pipelined).encode_call(&["a", "b"]),
        )
    });
    let keyed = learner.bundle(
        2,
        RequestKind::Part,
        &Append {
            key: Some([1; 16]),
            operation: b"k",
        }
        .to_bytes(),
    );
    let lost = learner.batch(0, &[first.clone(), keyed.clone()]);
    let won = learner.batch(0, &[keyed, first]);
    let later = learner.batch(0, &[second]);
    assert!(early(&mut learner, 3, &lost).is_some());
    assert_eq!(
        early(&mut learner, 3, &later),
        None,
        "the sequence is undone"
    );
    let answers = [early(&mut learner, 3, &won), early(&mut learner, 4, &later)];
    learner.executor.state_digest();
    let decided = [(3, won), (4, later)].map(|(decree, batch)| {
        Some(lines(
            learner.executor.execute(Decree(decree), &batch).replies,
        ))
    });
    assert_eq!(answers, decided);
    assert_eq!(learner.stream(), "kabab");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(200) })]
    /// Each decree has its calls, the hours since the one before, and how far the learner guesses
    /// ahead.
    #[test]
    fn appends_have_the_same_results_at_a_learner_that_guesses(
        decrees in prop::collection::vec((prop::collection::vec((0..3_u32, 0..12_u8, 0..60_u8), 1..4),
            prop_oneof![8 => Just(0), 1 => Just(2), 1 => Just(25_u64)], 0..5_usize), 1..20),
    ) {
        let [mut patient, mut guessing] = [4, 4].map(Learner::new);
        let (generation, _) = patient.open("tea");
        guessing.open("tea");
        let mut sequence = 0;
        let mut time = 0;
        let mut batches = Vec::new();
        for (calls, hours, _) in &decrees {
            let bundles = Vec::from_iter(calls.iter().map(|&(session, kind, key)| {
                let operation = &super::tentative::increment(key % 3);
                let key = (key > 0).then_some([key; 16]);
                let mut named = |form, count: u64| {
                    sequence += count;
                    head(generation, sequence - count, form).encode_call(&vec![operation; usize::try_from(count).unwrap()])
                };
                match kind {
                    0 => patient.bundle(session, RequestKind::Operation, operation),
                    1 => patient.bundle(session, RequestKind::Part, &encode_call(key, &[operation; 2])),
                    2 | 3 => patient.bundle(session % 2, RequestKind::Admin, &named(Form::Single, 1)),
                    4 | 5 => patient.bundle(session % 2, RequestKind::Admin, &named(Form::Pipelined, 3)),
                    _ => patient.bundle(session, RequestKind::Part, &Append { key, operation }.to_bytes()),
                }
            }));
            time += hours * HOUR_NS;
            let reversed = Vec::from_iter(bundles.iter().rev().cloned());
            batches.push([bundles, reversed].map(|bundles| patient.batch(time, &bundles)));
        }
        for (place, (_, _, ahead)) in decrees.iter().enumerate() {
            // The second of three guesses is wrong. Without new guesses, the chain continues.
            for (step, next) in (place..batches.len()).take(ahead * usize::from(place % 2 == 0)).enumerate() {
                early(&mut guessing, next as u64 + 3, &batches[next][usize::from(*ahead == 3 && step == 1)]);
            }
            let [expected, found] = [&mut patient, &mut guessing].map(|learner| {
                let executed = learner.executor.execute(Decree(place as u64 + 3), &batches[place][0]);
                (lines(executed.replies), executed.results)
            });
            prop_assert_eq!(found, expected);
        }
        prop_assert_eq!(guessing.executor.state_digest(), patient.executor.state_digest());
    }
}
