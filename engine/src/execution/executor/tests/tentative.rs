//! Tentative execution changes only when replies arrive, never their content.

use std::sync::Arc;

use super::*;
use crate::configuration::{Origin, PROTOCOL_VERSION, Successor};
use crate::execution::state_machine::Undo;
use crate::types::NodeId;

/// What an executor is asked to execute before a decree is decided.
#[derive(Clone, Copy, Debug)]
enum Guess {
    None,
    Right,
    /// Another batch than the one that will be decided.
    Wrong,
}

fn guess() -> impl Strategy<Value = Guess> {
    prop_oneof![1 => Just(Guess::None), 6 => Just(Guess::Right), 1 => Just(Guess::Wrong)]
}

/// Requests of one decree: (alice, how far its seq is above the one before, key).
fn requests() -> impl Strategy<Value = Vec<(bool, u64, u8)>> {
    let step = prop_oneof![20 => Just(1), 1 => Just(0), 1 => 2u64..40];
    prop::collection::vec((any::<bool>(), step, 1u8..4), 0..5)
}

pub(super) fn increment(key: u8) -> Vec<u8> {
    let key = &[key];
    let mut bytes = Vec::new();
    let increment = Operation::Increment {
        key,
        by: 1,
        padding: &[],
    };
    increment.encode(&mut bytes);
    bytes
}

/// The replies of `executor` to a batch that may be decided as the next decree.
pub(super) fn ask(
    executor: &mut Executor<KeyValue>,
    decree: u64,
    batch: &Batch,
) -> Option<Vec<Line>> {
    let question = Question::Tentative {
        decree: Decree(decree),
        batch: batch.clone(),
    };
    match executor.answer(&question)? {
        Input::Tentative {
            decree: of,
            replies,
        } => {
            assert_eq!(of, Decree(decree));
            Some(lines(replies))
        }
        other => panic!("{other:?}"),
    }
}

fn bytes_of(mut image: Image) -> Vec<u8> {
    let mut chunk = Vec::new();
    assert!(image.next(&mut chunk).unwrap() && !image.next(&mut Vec::new()).unwrap());
    chunk
}

/// Alice and Bob each have a session.
fn opened(configuration: &Configuration) -> Executor<KeyValue> {
    let mut executor = Executor::new(configuration, KeyValue::new());
    let opens = batch(configuration, &[(ALICE, &[open(7)]), (BOB, &[open(7)])]);
    executor.execute(Decree(1), &opens);
    executor
}

/// The host asks for that image again if its write has failed.
#[test]
fn the_image_of_an_epochs_base_has_no_undecided_call() {
    let first = configuration(Limits::default()).with_version(PROTOCOL_VERSION);
    let addresses = vec!["127.0.0.1:1".to_owned(); first.members().len()];
    let successor = Successor::of(&first, addresses, NodeId(0)).to_bytes();
    let origin = Origin {
        decree: Decree(first.limits().checkpoint_every),
        chain: Digest::ZERO,
    };
    let second = first.succeed(&successor, origin, Arc::default()).unwrap();
    let mut executor = opened(&first);
    while executor.executed() < origin.decree {
        executor.execute(executor.executed().next(), &Batch::noop(&first.scope()));
    }
    executor.enter(&second, None);
    let image_base = |executor: &mut Executor<KeyValue>| {
        assert!(executor.image_base());
        bytes_of(executor.take_image().unwrap())
    };
    let before = image_base(&mut executor);
    let undecided = batch(&second, &[(ALICE, &[call(id(1, 0), 1, &increment(1))])]);
    assert!(ask(&mut executor, origin.decree.0 + 1, &undecided).is_some());
    assert_eq!(image_base(&mut executor), before);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn a_learner_that_guesses_has_the_same_results(
        decrees in prop::collection::vec((requests(), guess(), 0..4_usize, prop::bool::weighted(0.2)), 1..30),
    ) {
        let limits = Limits { checkpoint_every: 4, snapshot_every: 8, window: 8, ..*small().limits() };
        let configuration = configuration(limits);
        let mut patient = opened(&configuration);
        let mut guessing = opened(&configuration);
        let mut seqs = [0, 0];
        // The decided batch of each decree, and another one.
        let batches: Vec<[Batch; 2]> = decrees.iter().map(|(requests, ..)| {
            let operations: Vec<Vec<u8>> = requests.iter().map(|(_, _, key)| increment(*key)).collect();
            let calls: Vec<(ClientId, [Request<'_>; 1])> = requests.iter().zip(&operations).map(|(request, operation)| {
                let (alice, step, _) = *request;
                let seq = &mut seqs[usize::from(alice)];
                *seq += step;
                let (client, index) = if alice { (ALICE, 0) } else { (BOB, 1) };
                (client, [call(id(1, index), *seq, operation)])
            }).collect();
            let views: Vec<(ClientId, &[Request<'_>])> =
                calls.iter().map(|(client, requests)| (*client, requests.as_slice())).collect();
            [&views[..], &views[..views.len() / 2]].map(|views| batch(&configuration, views))
        }).collect();
        // The early replies, unless they rest on a wrong guess.
        let mut early = Vec::new();
        let mut wrong = None;
        for (place, (_, _, ahead, looks)) in decrees.iter().enumerate() {
            wrong.take_if(|wrong| *wrong < place);
            for next in early.len()..decrees.len().min(place + ahead + 1) {
                let decree = next as u64 + 2;
                let [right, other] = &batches[next];
                early.push(match decrees[next].1 {
                    Guess::None => None,
                    Guess::Right => ask(&mut guessing, decree, right).filter(|_| wrong.is_none()),
                    Guess::Wrong => {
                        wrong = ask(&mut guessing, decree, other).map(|_| next).or(wrong);
                        None
                    }
                });
            }
            if *looks {
                prop_assert_eq!(guessing.state_digest(), patient.state_digest(), "nobody sees it");
            }
            let decree = Decree(place as u64 + 2);
            let decided = &batches[place][0];
            let executed = patient.execute(decree, decided);
            let replies = executed.replies.clone();
            let results = executed.results;
            let executed = guessing.execute(decree, decided);
            prop_assert_eq!((&replies, results), (executed.replies, executed.results));
            prop_assert!(early[place].take().is_none_or(|early| early == lines(&replies)));
            let images = [&mut guessing, &mut patient]
                .map(|it| it.take_image().map(bytes_of));
            prop_assert_eq!(&images[0], &images[1]);
        }
        prop_assert_eq!(guessing.state_digest(), patient.state_digest());
    }
}

#[test]
fn a_chain_grows_while_its_first_decrees_are_decided_and_a_read_sees_only_those() {
    let configuration = configuration(Limits::default());
    let mut executor = opened(&configuration);
    let mut patient = opened(&configuration);
    let operation = increment(1);
    let of = |decree| {
        batch(
            &configuration,
            &[(ALICE, &[call(id(1, 0), decree, &operation)])],
        )
    };
    for decree in 2..=20 {
        assert!(
            ask(&mut executor, decree, &of(decree)).is_some(),
            "{decree}"
        );
        if let Some(decided @ 2..) = decree.checked_sub(5) {
            executor.execute(Decree(decided), &of(decided));
            patient.execute(Decree(decided), &of(decided));
        }
    }
    assert_eq!(executor.machine().get(&[1]), Some(&b"19"[..]));
    assert_eq!(executor.state_digest(), patient.state_digest());
    assert_eq!(executor.machine().get(&[1]), Some(&b"14"[..]));
    assert_eq!(ask(&mut executor, 21, &of(21)), None, "its chain is gone");
}

#[test]
fn only_requests_that_will_surely_be_executed_are_executed_early() {
    let configuration = small();
    let mut executor = opened(&configuration);
    let alice = id(1, 0);
    let operation = increment(1);
    let mut early = |decree, calls: &[Request<'_>]| {
        let batch = batch(&configuration, &[(ALICE, calls)]);
        ask(&mut executor, decree, &batch).map(|replies| replies.len())
    };
    let call = |seq| call(alice, seq, &operation);
    assert_eq!(early(2, &[call(1), call(2), call(64)]), Some(3));
    assert_eq!(early(3, &[call(3)]), None, "not in order along the chain");
    assert_eq!(early(4, &[call(3)]), None, "decree 3 comes first");
    assert_eq!(early(2, &[call(1), call(1)]), None, "a repeat");
    assert_eq!(early(2, &[call(2), call(1)]), None, "not in order");
    assert_eq!(early(2, &[call(65)]), None, "too far");
    assert_eq!(early(2, &[call(1), open(8)]), None, "an Open");

    let first = batch(&configuration, &[(ALICE, &[call(1)])]);
    executor.execute(Decree(2), &first);
    assert_eq!(ask(&mut executor, 3, &first), None, "executed before");
    let noop = batch(&configuration, &[]);
    assert_eq!(ask(&mut executor, 3, &noop), None, "nobody waits for it");
    for decree in 3..=6 {
        executor.execute(Decree(decree), &noop);
    }
    let next = batch(&configuration, &[(ALICE, &[call(2)])]);
    assert_eq!(ask(&mut executor, 7, &next), None, "Bob's session expires");
}

#[test]
fn a_retry_gets_no_reply_that_is_not_decided() {
    let configuration = small();
    let mut executor = opened(&configuration);
    let operation = increment(1);
    let calls = [call(id(1, 0), 1, &operation)];
    let next = batch(&configuration, &[(ALICE, &calls)]);
    assert!(ask(&mut executor, 2, &next).is_some());
    let retry = bundle(&configuration, ALICE, &calls);
    assert!(executor.lookup(&retry).is_none());
    executor.execute(Decree(2), &next);
    assert!(executor.lookup(&retry).is_some());
}

/// Fails at its second operation.
struct Failing(u64);

impl StateMachine for Failing {
    fn execute(&mut self, _context: &Context, _operation: &[u8], _reply: &mut Vec<u8>) {
        self.0 += 1;
    }

    fn digest(&self) -> Digest {
        Digest::ZERO
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(crate::execution::null::Null)
    }

    fn restore(&mut self, _chunks: &mut dyn ChunkSource) -> io::Result<()> {
        Ok(())
    }

    fn trouble(&self) -> Option<StateTrouble> {
        Count(self.0, Some(2)).trouble()
    }

    fn undo(&mut self) -> Option<&mut dyn Undo> {
        Some(self)
    }
}

impl Undo for Failing {
    fn savepoint(&mut self) {}

    fn roll_back(&mut self) {}

    fn release(&mut self) {}
}

#[test]
fn a_state_machine_that_fails_early_answers_nothing() {
    let configuration = small();
    let mut executor = Executor::new(&configuration, Failing(0));
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &[open(7)])]));
    for (seq, answers) in [(1, true), (2, false)] {
        let calls = [call(id(1, 0), seq, b"")];
        let batch = batch(&configuration, &[(ALICE, &calls)]);
        let decree = Decree(seq + 1);
        let question = Question::Tentative {
            decree,
            batch: batch.clone(),
        };
        assert_eq!(executor.answer(&question).is_some(), answers);
        assert_eq!(executor.try_execute(decree, &batch).is_ok(), answers);
    }
}

#[test]
fn a_state_machine_without_undo_waits_for_the_decision() {
    let (configuration, mut executor) = counting(small());
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &[open(7)])]));
    let batch = batch(&configuration, &[(ALICE, &[call(id(1, 0), 1, b"")])]);
    let decree = Decree(2);
    let question = Question::Tentative { decree, batch };
    assert!(executor.answer(&question).is_none());
    assert_eq!(executor.machine().0, 0);
}
