//! A watch on the keys that clients change most. Keys change and expire between its questions. In the
//! end, its changes must add up to the state of the learners.

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_engine::__private::Watched;
use twostep_engine::__private::order::{AwaitedChange, ChangeStep, keys_of};
use twostep_engine::store::key_value::lease::{KeyRange, LeaseReply, LeaseRequest};
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::types::Decree;

use super::World;
use super::held::{HeldQuestion, Holder};
use crate::checkers::{Finding, Property, found};
use crate::random::Random;
use crate::workload::encoded;
use crate::workload::store::hot_keys;

/// The events between two of its questions.
const EVENTS: u32 = 300;
/// At rest it needs a pass, a read of each key, the same for what an older pass had found, and some renewals.
const QUESTIONS_AT_REST: usize = 60;
/// How long it waits for the answers to a held question, beside the time of the world.
const TURN: Duration = Duration::from_secs(1);

pub(super) struct SimWatch {
    watched: Watched,
    /// It makes no pass before this ends.
    change: Option<AwaitedChange>,
    held: HeldQuestion,
    /// What its changes add up to.
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    events: u32,
}

impl SimWatch {
    pub fn new(seed: u64) -> SimWatch {
        SimWatch {
            watched: Watched::default(),
            change: None,
            held: HeldQuestion::new(Holder::Watch, Random::fork(seed, "watch")),
            values: BTreeMap::new(),
            events: 0,
        }
    }
}

fn hot_range() -> KeyRange {
    KeyRange::Prefix(hot_keys().map(|key| key[0]).take(1).collect())
}

impl World<'_> {
    /// An event was handled.
    pub(super) fn tend_watch(&mut self) {
        if let Some(watch) = &mut self.watch {
            watch.events += 1;
            if watch.events % EVENTS == 0 {
                self.let_watch_ask();
            }
        }
    }

    /// The answer of the sound learner with the newest state.
    fn read_newest(&self, question: &[u8]) -> Option<(Vec<u8>, Decree)> {
        let sound = self
            .live_learners()
            .iter()
            .filter(|node| self.is_sound(*node) && !self.nodes[*node].lacks_state);
        let newest = sound.max_by_key(|node| self.executed_by(*node))?;
        let mut reply = Vec::new();
        let answered = self.with_executor(newest, |executor| {
            executor
                .machine()
                .query_at(executor.time(), question, &mut reply)
        });
        answered?.ok().map(|()| (reply, self.executed_by(newest)))
    }

    fn value_of(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ()> {
        let (reply, _) = self
            .read_newest(&encoded(&Operation::Get { key }))
            .ok_or(())?;
        match KeyValueReply::decode(&reply) {
            Ok(KeyValueReply::Value(value)) => Ok(Some(value.to_vec())),
            Ok(KeyValueReply::Absent) => Ok(None),
            _ => Err(()),
        }
    }

    /// None if a page has no answer.
    fn list_hot_keys(&self) -> Option<(BTreeMap<Vec<u8>, u128>, Decree)> {
        let range = hot_range();
        let (reply, decree) =
            self.read_newest(&LeaseRequest::List { range, after: &[] }.to_bytes())?;
        match LeaseReply::decode(&reply) {
            Ok(LeaseReply::Keys {
                keys,
                has_more: false,
            }) => Some((keys.into_iter().collect(), decree)),
            _ => None,
        }
    }

    /// Whether the learners hold its question, and know of no change.
    fn lets_watch_sleep(&mut self, watch: &mut SimWatch) -> bool {
        let Some(change) = &mut watch.change else {
            return false;
        };
        let now = self.take_answers((&mut watch.held, TURN), |node, it, now| {
            change.on_answer(node, it, now);
        });
        let mut questions = Vec::new();
        let step = change.step(&self.view(), now, |node, it| questions.push((node, it)));
        self.send_questions(&mut watch.held, questions);
        if let ChangeStep::Wait(_) = step {
            return true;
        }
        self.reached.note_times(
            "watch woken by a held question",
            (step != ChangeStep::Poll).into(),
        );
        watch.change = None;
        self.end_question(&mut watch.held);
        false
    }

    /// Returns whether it got an answer.
    fn let_watch_ask(&mut self) -> bool {
        let mut watch = self.watch.take().expect("the seed has a watch");
        let wanted = watch.watched.wanted().next().cloned();
        let is_answered = match wanted {
            None if self.lets_watch_sleep(&mut watch) => true,
            None => self.list_hot_keys().is_some_and(|(keys, since)| {
                watch.watched.on_list(keys);
                let change =
                    || AwaitedChange::new(keys_of(&hot_range()), since.0, watch.events as usize);
                watch.change = self.holds_questions().then(change);
                true
            }),
            Some(key) => self.value_of(&key).is_ok_and(|value| {
                for (key, value) in watch.watched.on_values(vec![value]) {
                    self.reached.note("change at a watch");
                    match value {
                        Some(value) => watch.values.insert(key, value),
                        None => watch.values.remove(&key),
                    };
                }
                true
            }),
        };
        self.watch = Some(watch);
        is_answered
    }

    /// The world is at rest.
    pub(super) fn judge_watch(&mut self) -> Result<(), Finding> {
        if self.watch.is_none() {
            return Ok(());
        }
        if !(0..QUESTIONS_AT_REST).all(|_| self.let_watch_ask()) {
            return found(
                Property::Conduct,
                "no learner at rest answers a watch".to_owned(),
            );
        }
        self.reached.note("watch compared at the end");
        let values = self
            .watch
            .take()
            .map(|watch| watch.values)
            .unwrap_or_default();
        for key in hot_keys() {
            let (watched, stored) = (values.get(&key[..]), self.value_of(&key));
            if stored != Ok(watched.cloned()) {
                let what = format!(
                    "a watch ends with {watched:?} for the key {key:?}, which has {stored:?}"
                );
                return found(Property::Linearizability, what);
            }
        }
        Ok(())
    }
}
