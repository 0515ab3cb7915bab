//! Simulated stores and time. A call reaches its store late or never, even if its leader has dropped
//! it, and its answer comes late or never. A late answer is a suspended leader.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use twostep_engine::passive::{AgentState, Clock, Memory, PlainMemory, Versioned};
use twostep_engine::types::Time;
use twostep_sim::checkers::consensus::LateConsensus;
use twostep_sim::random::Random;

pub const MS: Duration = Duration::from_millis(1);
const DELAY_MS_MAX: u64 = 200;

/// The stores play the mutants, so the engine has no switch for them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mutant {
    NoCondition,
    QueryKeepsNext,
    /// One store agrees to everything and keeps nothing, so one real answer fewer is a majority.
    SmallMajority,
    /// Plain memories: a write may take longer than the leader believes.
    LateWrite,
    /// Plain memories: all leaders believe that they have the lease.
    NoLease,
}

pub type Task<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;
type Event = Box<dyn FnOnce()>;

#[derive(Clone)]
pub struct World(pub Rc<RefCell<State>>);

pub struct State {
    pub random: Random,
    pub mutant: Option<Mutant>,
    pub loss_per_mille: u64,
    pub stores: Vec<BTreeMap<String, Vec<u8>>>,
    /// By key.
    pub decisions: BTreeMap<String, LateConsensus<Vec<u8>>>,
    pub violation: Option<String>,
    votes: BTreeMap<(String, AgentState), usize>,
    now: Time,
    events: BTreeMap<(Time, u64), Event>,
}

#[derive(Clone)]
pub struct Store(World, usize);

impl World {
    pub fn new(seed: u64, mutant: Option<Mutant>) -> World {
        let mut random = Random::new(seed);
        let count = *random.pick(&[3, 3, 5]);
        let member = |place| {
            [(
                "member".to_owned(),
                format!("store {place} of {count} in set 1").into(),
            )]
            .into()
        };
        World(Rc::new(RefCell::new(State {
            loss_per_mille: *random.pick(&[0, 20, 100]),
            random,
            mutant,
            stores: (1..=count).map(member).collect(),
            decisions: BTreeMap::new(),
            violation: None,
            votes: BTreeMap::new(),
            now: Time(0),
            events: BTreeMap::new(),
        })))
    }

    pub fn stores(&self) -> Vec<Store> {
        (0..self.0.borrow().stores.len())
            .map(|place| Store(self.clone(), place))
            .collect()
    }

    /// Runs until all tasks have ended and no call is under way.
    pub fn run(&self, mut tasks: Vec<Task<'_>>) {
        loop {
            // A task may also have woken itself.
            for _ in 0..2 {
                tasks.retain_mut(|task| {
                    task.as_mut()
                        .poll(&mut Context::from_waker(Waker::noop()))
                        .is_pending()
                });
            }
            let Some(((at, _), event)) = self.0.borrow_mut().events.pop_first() else {
                return assert!(tasks.is_empty(), "a task waits for nothing");
            };
            self.0.borrow_mut().now = at;
            event();
        }
    }

    fn schedule(&self, at: Time, event: impl FnOnce() + 'static) {
        let order = self.random();
        self.0
            .borrow_mut()
            .events
            .insert((at, order), Box::new(event));
    }

    async fn call<T: 'static>(
        &self,
        effect: impl FnOnce(&mut State) -> T + 'static,
    ) -> io::Result<T> {
        let [(there, arrives), (back, returns)] = [(); 2].map(|()| {
            let State {
                random,
                loss_per_mille,
                ..
            } = &mut *self.0.borrow_mut();
            let longest = if random.chance(100) { DELAY_MS_MAX } else { 4 };
            (
                random.times(MS, 1, longest),
                !random.chance(*loss_per_mille),
            )
        });
        let answer = Rc::new(Cell::new(None));
        if arrives {
            let (world, answer) = (self.clone(), Rc::clone(&answer));
            self.schedule(self.now() + there, move || {
                answer.set(Some(effect(&mut world.0.borrow_mut())));
            });
        }
        // A leader may give a call up before it arrives.
        self.sleep(if returns { there + back } else { back }).await;
        answer
            .take()
            .filter(|_| returns)
            .ok_or(io::ErrorKind::TimedOut.into())
    }
}

impl State {
    pub fn check<E: std::fmt::Debug>(&mut self, outcome: Result<(), E>) {
        if let Err(what) = outcome {
            self.violation.get_or_insert(format!("{what:?}"));
        }
    }

    fn write(&mut self, place: usize, key: String, bytes: Vec<u8>) {
        let state = AgentState::parse(&bytes).expect("only agents are written");
        let vote = state.last.clone().filter(|(round, _)| *round == state.next);
        let is_kept = match self.mutant {
            Some(Mutant::QueryKeepsNext) => vote.is_some(),
            Some(Mutant::SmallMajority) => place > 0,
            _ => true,
        };
        if is_kept {
            self.stores[place].insert(key.clone(), bytes);
        }
        let Some((_, value)) = vote else { return };
        let decision = self.decisions.entry(key.clone()).or_default();
        let (entry, votes) = (
            value[16..].to_vec(),
            self.votes.entry((key, state)).or_default(),
        );
        decision.allow(entry.clone());
        // An emptied store is no agent any more: a late write may reach it, but no leader may count that.
        *votes += usize::from(self.stores[place].contains_key("member"));
        if 2 * *votes > self.stores.len() {
            let agreed = decision.agree(entry);
            self.check(agreed);
        }
    }
}

impl Clock for World {
    fn now(&self) -> Time {
        self.0.borrow().now
    }

    async fn sleep(&self, time: Duration) {
        let (until, waker) = (
            self.now() + time,
            poll_fn(|cx| Poll::Ready(cx.waker().clone())).await,
        );
        self.schedule(until, || waker.wake());
        poll_fn(|_| {
            if self.now() < until {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }

    fn random(&self) -> u64 {
        self.0.borrow_mut().random.word()
    }
}

impl Memory for Store {
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>> {
        Ok(PlainMemory::read(self, key).await?.map(|bytes| Versioned {
            version: hex::encode(&bytes),
            bytes,
        }))
    }

    async fn swap(&self, key: &str, expected: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        let (place, key) = (self.1, key.to_owned());
        let swap = move |state: &mut State| {
            let holds = state.stores[place].get(&key).map(hex::encode) == expected;
            (holds || state.mutant == Some(Mutant::NoCondition))
                .then(|| state.write(place, key, bytes))
                .is_some()
        };
        self.0.call(swap).await
    }
}

impl PlainMemory for Store {
    async fn read(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        let (place, key) = (self.1, key.to_owned());
        self.0
            .call(move |state| state.stores[place].get(&key).cloned())
            .await
    }

    async fn write(&self, key: &str, bytes: Vec<u8>) -> io::Result<()> {
        let (place, key) = (self.1, key.to_owned());
        self.0
            .call(move |state| state.write(place, key, bytes))
            .await
    }

    fn write_time_max(&self) -> Duration {
        let is_wrong = self.0.0.borrow().mutant == Some(Mutant::LateWrite);
        Duration::from_millis(if is_wrong { 1 } else { DELAY_MS_MAX + 1 })
    }
}
