//! Tests of the checker of histories. It finds planted violations and passes valid histories. On
//! small histories it agrees with a search over all orders, and a long history over few keys takes
//! seconds.

use std::time::Duration;

use proptest::prelude::*;
use twostep_engine::client::call_history::{Call, End};
use twostep_engine::execution::state_machine::{Context, StateMachine};
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::{KeyValue, Operation};
use twostep_engine::types::{ClientId, Decree, Seq, SessionId, Timestamp};
use twostep_sim::checkers::calls::{Judgement, judge};
use twostep_sim::factory::Honest;
use twostep_sim::random::Random;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT_NS, session};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

use crate::work::with_cpu_time;

const CONTEXT: Context = Context {
    decree: Decree(1),
    time: Timestamp::NONE,
    client: ClientId([0; 16]),
    session: SessionId::NONE,
    seq: Seq(1),
    reply_bytes_max: usize::MAX,
    release: 0,
};

fn bytes_of(operation: &Operation<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    operation.encode(&mut bytes);
    bytes
}

fn run(store: &mut KeyValue, operation: &[u8]) -> Vec<u8> {
    let mut reply = Vec::new();
    store.execute(&CONTEXT, operation, &mut reply);
    reply
}

/// A history that a test writes call by call. Replies come from its own store, or from the test.
#[derive(Default)]
struct History {
    store: KeyValue,
    calls: Vec<Call>,
}

impl History {
    /// Adds a call that the store executes now, with the right reply.
    fn call(&mut self, times: (u64, u64), decree: u64, operation: &Operation<'_>) -> &mut History {
        let reply = run(&mut self.store, &bytes_of(operation));
        self.answered(times, decree, operation, &reply)
    }

    fn answered(
        &mut self,
        (invoked, answered): (u64, u64),
        decree: u64,
        operation: &Operation<'_>,
        reply: &[u8],
    ) -> &mut History {
        let end = End::Committed {
            decree: Decree(decree),
            reply: Some(reply.to_vec()),
        };
        self.push(invoked, Some(answered), operation, end)
    }

    /// Adds a call that nobody knows the outcome of.
    fn open(&mut self, invoked: u64, operation: &Operation<'_>) -> &mut History {
        self.push(invoked, None, operation, End::Unknown)
    }

    fn push(
        &mut self,
        invoked: u64,
        answered: Option<u64>,
        operation: &Operation<'_>,
        end: End,
    ) -> &mut History {
        let seq = Seq(self.calls.len() as u64 + 1);
        self.calls.push(Call {
            invoked,
            answered,
            session: session(1, 0),
            seq,
            operation: bytes_of(operation),
            end,
        });
        self
    }

    /// Executes calls in the order of their times, some in each decree, and fills in the answers.
    fn executed(mut self, mut moments: Vec<(u64, usize)>, per_decree: u64) -> Vec<Call> {
        moments.sort_unstable();
        for (earlier, (_, place)) in (0..).zip(moments) {
            let executed = run(&mut self.store, &self.calls[place].operation);
            if let End::Committed { decree, reply } = &mut self.calls[place].end {
                (*decree, *reply) = (Decree(2 + earlier / per_decree), Some(executed));
            }
        }
        self.calls
    }

    fn judged(&self) -> Judgement {
        judge(&self.calls)
    }
}

const KEY: &[u8] = b"key";
const GET: Operation<'_> = Operation::Get { key: KEY };
const DELETE: Operation<'_> = Operation::Delete { key: KEY };
const ADD: Operation<'_> = Operation::Increment {
    key: KEY,
    by: 1,
    padding: &[],
};

fn put(value: &[u8]) -> Operation<'_> {
    Operation::Put { key: KEY, value }
}

fn swap<'a>(expected: &'a [u8], value: &'a [u8]) -> Operation<'a> {
    Operation::CompareAndSwap {
        key: KEY,
        expected: Some(expected),
        value,
    }
}

fn value(bytes: &[u8]) -> Vec<u8> {
    [&[2], bytes].concat()
}

fn number(value: i64) -> Vec<u8> {
    [&[3], &value.to_le_bytes()[..]].concat()
}

const DONE: &[u8] = &[0];

/// The first violation is described with this text.
fn names(judged: &Judgement, part: &str) {
    assert!(judged.told[0].contains(part), "{judged:?}");
}

#[test]
fn a_stale_read_is_found() {
    let mut history = History::default();
    history
        .call((1, 2), 2, &put(b"a"))
        .call((3, 4), 3, &put(b"b"));
    assert!(history.judged().is_clean());
    history.answered((5, 6), 4, &GET, &value(b"a"));
    let judged = history.judged();
    assert!(!judged.linearizable && judged.violations == 1, "{judged:?}");
    for part in [
        "get (number 3 of session 1.0, decree 4",
        "the key holds \"b\"",
    ] {
        names(&judged, part);
    }
}

#[test]
fn a_lost_update_is_found() {
    let judged = History::default()
        .call((1, 2), 2, &put(b"a"))
        .answered((3, 6), 3, &swap(b"a", b"b"), DONE)
        .answered((4, 7), 3, &swap(b"a", b"c"), DONE)
        .judged();
    assert!(!judged.linearizable, "both swapped the one value");

    let mut counter = History::default();
    counter.call((1, 2), 2, &ADD).call((3, 4), 3, &ADD);
    assert!(counter.judged().is_clean());
    counter.answered((5, 6), 4, &GET, &value(b"1"));
    let judged = counter.judged();
    assert!(!judged.linearizable);
    assert_eq!((judged.lost, judged.duplicates), (1, 0));
}

#[test]
fn a_second_execution_is_found() {
    let mut history = History::default();
    history.call((1, 2), 2, &ADD);
    run(&mut history.store, &bytes_of(&ADD));
    history.call((3, 4), 3, &GET);
    let judged = history.judged();
    assert!(!judged.linearizable);
    assert_eq!((judged.lost, judged.duplicates), (0, 1));

    let judged = History::default()
        .call((1, 2), 2, &put(b"a"))
        .call((3, 4), 3, &put(b"b"))
        .call((5, 6), 4, &DELETE)
        .answered((7, 8), 5, &GET, &value(b"b"))
        .judged();
    assert!(!judged.linearizable, "the second put came again");
}

#[test]
fn a_value_that_nobody_wrote_is_found() {
    let judged = History::default()
        .answered((1, 2), 2, &GET, &value(b"made up"))
        .judged();
    assert!(!judged.linearizable);
    // So is a value whose write was refused.
    let mut history = History::default();
    let refused = End::Rejected(twostep_engine::client::Rejection::SessionLapsed);
    history
        .push(1, Some(2), &put(b"refused"), refused)
        .answered((3, 4), 2, &GET, &value(b"refused"));
    assert!(!history.judged().linearizable);
    // So is a value that is read before it is written.
    let judged = History::default()
        .answered((1, 2), 2, &GET, &value(b"late"))
        .answered((3, 4), 3, &put(b"late"), DONE)
        .judged();
    assert!(!judged.linearizable);
}

#[test]
fn acknowledgements_in_another_order_are_found() {
    let mut history = History::default();
    history
        .answered((1, 2), 5, &put(b"a"), DONE)
        .answered((3, 4), 4, &put(b"b"), DONE);
    let judged = history.judged();
    assert!(judged.linearizable, "the values alone show nothing");
    assert_eq!(judged.violations, 1);
    names(
        &judged,
        "after the answer from decree 5 and was executed in decree 4",
    );
    // Two swapped answers of one counter show in the values.
    let judged = History::default()
        .answered((1, 2), 2, &ADD, &number(2))
        .answered((3, 4), 3, &ADD, &number(1))
        .judged();
    assert!(!judged.linearizable);
}

#[test]
fn two_answers_to_one_number_are_found() {
    let mut history = History::default();
    history
        .answered((1, 2), 2, &ADD, &number(1))
        .answered((3, 4), 2, &ADD, &number(2));
    history.calls[1].seq = history.calls[0].seq;
    let judged = history.judged();
    names(&judged, "answered twice and differently");
}

#[test]
fn concurrent_calls_may_take_effect_in_any_order() {
    let mut history = History::default();
    history
        .answered((1, 9), 3, &put(b"a"), DONE)
        .answered((2, 8), 3, &put(b"b"), DONE)
        .answered((3, 4), 3, &GET, &value(b"b"))
        .answered((5, 6), 3, &GET, &value(b"a"));
    assert!(history.judged().is_clean());
    history.answered((7, 8), 3, &GET, &value(b"b"));
    assert!(!history.judged().linearizable, "b was overwritten");
}

#[test]
fn an_open_call_takes_effect_late_or_never() {
    for late in [false, true] {
        let mut history = History::default();
        history.call((1, 2), 2, &put(b"a")).open(3, &put(b"open"));
        history.call((4, 5), 3, &GET);
        if late {
            run(&mut history.store, &bytes_of(&put(b"open")));
        }
        history.call((600, 700), 9, &GET);
        assert!(history.judged().is_clean(), "late: {late}");
        // But not before it was made, and only once.
        history.calls[1].invoked = 800;
        assert_eq!(history.judged().linearizable, !late);
    }
    let judged = History::default()
        .open(1, &put(b"open"))
        .answered((2, 3), 2, &GET, &value(b"open"))
        .answered((4, 5), 3, &put(b"a"), DONE)
        .answered((6, 7), 4, &GET, &value(b"open"))
        .judged();
    assert!(!judged.linearizable, "it takes effect once");
}

#[test]
fn a_history_whose_answer_is_gone_is_judged_by_its_effect() {
    let mut history = History::default();
    history.call((1, 2), 2, &ADD).call((3, 4), 3, &ADD);
    let End::Committed { reply, .. } = &mut history.calls[0].end else {
        unreachable!("it was executed")
    };
    *reply = None;
    assert!(history.judged().is_clean());
    history.answered((5, 6), 4, &GET, &value(b"1"));
    assert!(!history.judged().linearizable);
}

/// Whether some order explains the calls: tries all orders on the real store.
fn brute(calls: &[Call]) -> bool {
    fn go(calls: &[Call], left: u32, store: &KeyValue) -> bool {
        let is_left = |place: &usize| left & (1 << place) != 0;
        let places: Vec<usize> = (0..calls.len()).filter(is_left).collect();
        let answers = places.iter().filter_map(|place| calls[*place].answered);
        let Some(first) = answers.min() else {
            return true;
        };
        places.iter().any(|place| {
            let call = &calls[*place];
            if call.invoked > first {
                return false;
            }
            let mut after = store.clone();
            let reply = run(&mut after, &call.operation);
            let fits = match &call.end {
                End::Committed { reply: known, .. } => {
                    known.as_ref().is_none_or(|known| *known == reply)
                }
                _ => true,
            };
            fits && go(calls, left & !(1 << place), &after)
        })
    }
    go(calls, (1 << calls.len()) - 1, &KeyValue::new())
}

/// The numbers that one call of a small history is made of: its operation, when it begins, how long
/// it lasts, when it is executed, and how it ends.
type DrawnCall = (usize, u64, u64, u64, u8);

/// A history of real executions on one key.
fn executed_history(drawn: &[DrawnCall]) -> Vec<Call> {
    let menu = [
        GET,
        put(b"1"),
        put(b"x"),
        DELETE,
        ADD,
        swap(b"1", b"x"),
        Operation::CompareAndSwap {
            key: KEY,
            expected: None,
            value: b"2",
        },
    ];
    let mut history = History::default();
    let mut moments: Vec<(u64, usize)> = Vec::new();
    for (place, (what, invoked, lasts, effect, ends)) in drawn.iter().enumerate() {
        let operation = &menu[what % menu.len()];
        match ends {
            // Open, with an effect or without.
            0 => history.open(*invoked, operation),
            1 => {
                moments.push((invoked + effect, place));
                history.open(*invoked, operation)
            }
            _ => {
                moments.push((invoked + effect % (lasts + 1), place));
                history.answered((*invoked, invoked + lasts), 0, operation, &[])
            }
        };
    }
    history.executed(moments, 2)
}

fn drawn_calls() -> impl Strategy<Value = Vec<DrawnCall>> {
    prop::collection::vec((0..7_usize, 0..12_u64, 0..6_u64, 0..8_u64, 0..8_u8), 1..8)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 5000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn executed_histories_are_never_blamed(drawn in drawn_calls()) {
        let calls = executed_history(&drawn);
        let judged = judge(&calls);
        prop_assert!(judged.is_clean(), "{:?}", judged);
        prop_assert!(brute(&calls));
    }

    #[test]
    fn the_search_and_all_orders_agree(
        drawn in drawn_calls(),
        spoilt in 0..8_usize,
        reply in 0..8_usize,
        hints in prop::collection::vec(1..6_u64, 8),
    ) {
        let mut calls = executed_history(&drawn);
        let replies: [Vec<u8>; 8] = [
            vec![0],
            vec![1],
            value(b"1"),
            value(b"x"),
            value(b"2"),
            number(2),
            vec![4],
            [[5].as_slice(), b"x"].concat(),
        ];
        let spoilt = spoilt % calls.len();
        if let End::Committed { reply: told, .. } = &mut calls[spoilt].end {
            *told = Some(replies[reply].clone());
        }
        // Where to look first must not matter.
        for (call, hint) in calls.iter_mut().zip(&hints) {
            if let End::Committed { decree, .. } = &mut call.end {
                decree.0 = *hint;
            }
        }
        let judged = judge(&calls);
        prop_assert_eq!(judged.undecided, 0);
        prop_assert_eq!(judged.linearizable, brute(&calls), "{:?}", judged);
    }
}

/// A long history of many sessions over few keys. Each call is executed between its begin and its
/// answer; one in two hundred gets no answer.
fn long(calls: usize, sessions: usize, keys: u64) -> Vec<Call> {
    let mut random = Random::fork(7, "long history");
    let mut history = History::default();
    let mut due: Vec<u64> = vec![0; sessions];
    // When each call is executed.
    let mut moments = Vec::new();
    for place in 0..calls {
        let session = (0..sessions).min_by_key(|session| due[*session]).unwrap();
        let invoked = due[session] + 1 + random.below(20);
        let answered = invoked + 10 + random.below(200);
        due[session] = answered;
        let key = format!("key {}", random.below(keys));
        let key = key.as_bytes();
        let text = format!("value {place}");
        let value = text.as_bytes();
        let operation = match random.below(10) {
            0..3 => Operation::Get { key },
            3..6 => Operation::Put { key, value },
            6 => Operation::Delete { key },
            7 => Operation::Put { key, value: b"1" },
            8 => Operation::Increment {
                key,
                by: 1,
                padding: &[],
            },
            _ => Operation::CompareAndSwap {
                key,
                expected: Some(b"1"),
                value,
            },
        };
        let effect = invoked + random.below(answered - invoked + 1);
        match random.below(400) {
            0 => history.open(invoked, &operation),
            1 => {
                moments.push((invoked + random.below(5000), place));
                history.open(invoked, &operation)
            }
            _ => {
                moments.push((effect, place));
                history.answered((invoked, answered), 0, &operation, &[])
            }
        };
        history.calls[place].session.index = u32::try_from(session).unwrap();
    }
    history.executed(moments, 8)
}

#[test]
#[ignore = "slow"]
fn a_long_history_over_hot_keys_takes_seconds() {
    let calls = long(100_000, 32, 4);
    let (judged, took) = with_cpu_time(|| judge(&calls));
    println!("{} calls in {took:?}", judged.calls);
    assert!(judged.is_clean(), "{judged:?}");
    assert!(took < Duration::from_secs(30), "{took:?}");
}

#[test]
fn one_stale_read_in_a_long_history_is_found() {
    let mut calls = long(20_000, 16, 4);
    let is_get = |call: &&mut Call| {
        call.operation[0] == 2
            && matches!(&call.end, End::Committed { reply: Some(reply), .. } if reply[0] == 2)
    };
    let get = calls.iter_mut().filter(is_get).nth(2000).unwrap();
    let End::Committed { reply, .. } = &mut get.end else {
        unreachable!("it was executed")
    };
    *reply = Some(value(b"value 3"));
    let judged = judge(&calls);
    assert!(!judged.linearizable, "{judged:?}");
    assert_eq!(judged.violations, 1);
    names(&judged, "\"value 3\"");
}

#[test]
fn the_simulator_judges_every_call_of_its_clients() {
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    (scenario.clients.count, scenario.clients.pipeline) = (3, 8);
    scenario.clients.put_per_mille = 300;
    let mut world = World::new(scenario, 7, &Honest, false);
    let long = Duration::from_secs(100);
    assert!(world.run(long, |world| world.committed >= 300).unwrap());
    world.set_clients_busy(false);
    assert!(world.run(long, |world| world.unresolved() == 0).unwrap());
    let judged = world.judge_calls().expect("nobody lies");
    assert_eq!(judged.committed, world.committed);
    assert_eq!(
        judged.keys, 7,
        "a counter and a value each, and one that they share"
    );
}
