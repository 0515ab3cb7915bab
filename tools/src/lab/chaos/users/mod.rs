//! Users beside the load: gateways and commands that all share the folder of one client.
//!
//! | user | does |
//! |---|---|
//! | three connections to each of two gateways | read and write keys, half of which run out |
//! | three `twostep client` at a time | the same keys, also with `get --fresh` |
//! | two `twostep lock` | hold one lock alternately; a few are killed while they hold it |
//!
//! Each user is a thread that records its calls. [`judge`] looks for an order that explains them.
//! The producers and consumers of the [`order`] have another client, and the judge of the guarantees.

mod commands;
mod history;
mod judge;
mod keys;
mod order;
mod program;
mod redis;
mod shared;

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use twostep_sim::random::Random;

use self::history::{Call, Head, Op, Outcome, Request};
use self::order::OrderUsers;
pub use self::order::{OrderReport, examples_directory};
use self::redis::{Gateway, RedisUser};
use self::shared::{Shared, locked, nanos};
use crate::interrupt::Interrupt;

const GATEWAYS: usize = if cfg!(feature = "redis") { 2 } else { 0 };
const CONNECTIONS: usize = 3;
const LOCK_USERS: usize = 2;
/// The least pause after each call through a gateway, and after each command.
const PAUSES: (Duration, Duration) = (Duration::from_millis(15), Duration::from_millis(250));
/// Long runs have longer pauses, so that a connection makes at most this many calls.
const CALLS_MAX: u32 = 200_000;
/// More keys than the store removes with ten decrees.
const FLOOD_KEYS: usize = 12_000;
const FLOOD_TTL_MS: i64 = 1000;
/// Longer than the 3·D by which a deadline is uncertain.
const LONG_TTL_MS: i64 = 5000;
const PROBLEMS_MAX: usize = 10;

/// What the users did.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct UsersReport {
    /// Answered calls through gateways.
    pub gateway_calls: u64,
    /// Answered calls of `twostep client`.
    pub commands: u64,
    /// How often a job ran under the lock.
    pub locks: u64,
    /// Answered calls that name a time to live.
    pub with_ttl: u64,
    /// Writes without an answer.
    pub unknown: u64,
    /// Writes whose answer said that they are never executed.
    pub never: u64,
    pub idle_spells: u64,
    /// Whether at most f clocks were wrong, so that all deadlines and holders were judged.
    pub clocks_right: bool,
    /// Keys and locks whose calls have no order, answers that fit no call, and a breach of the guarantees.
    pub wrong: u64,
}

/// The users of a run. They end when it is dropped.
pub struct Users {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    gateways: Vec<SocketAddr>,
    order: Option<OrderUsers>,
    clocks_wrong_from_ns: Option<i64>,
}

impl Users {
    /// Starts them with the client in `folder`, for a run that `lasts` at most so long.
    pub fn start(
        folder: PathBuf,
        seed: u64,
        lasts: Duration,
        interrupt: &Interrupt,
    ) -> Result<Users> {
        let mut users = Users {
            shared: Arc::new(Shared::new(folder, interrupt.clone())),
            threads: Vec::new(),
            gateways: Vec::new(),
            order: None,
            clocks_wrong_from_ns: None,
        };
        for number in 0..GATEWAYS {
            users.start_gateway(number)?;
        }
        let pause = PAUSES.0.max(lasts / CALLS_MAX);
        for number in 0..GATEWAYS * CONNECTIONS {
            let name = format!("gateway {}.{}", number % 2, number / 2);
            let mut user = RedisUser::new(name.clone(), users.gateways[number % 2]);
            users.spawn(&name, seed, pause, move |shared, random| {
                let request = shared.keys().draw(&redis::OPS, random);
                user.call(shared, request);
                Ok(())
            })?;
        }
        let pause = pause.max(PAUSES.1);
        users.spawn("commands", seed, pause, commands::call_together)?;
        for name in (0..LOCK_USERS).map(|number| format!("holder {number}")) {
            users.spawn(&name.clone(), seed, pause, move |shared, random| {
                commands::hold_lock(shared, &name, random)
            })?;
        }
        Ok(users)
    }

    /// Starts the producers and consumers of the order, with the client in `folder`.
    pub fn start_order(
        &mut self,
        folder: PathBuf,
        examples: Option<&Path>,
        seed: u64,
        lasts: Duration,
    ) -> Result<()> {
        let mut order = OrderUsers::start(Arc::clone(&self.shared), folder, seed)?;
        if let Some(directory) = examples {
            order.add_examples(directory)?;
        }
        for mut user in self.order.insert(order).users(lasts) {
            self.spawn(&user.name, seed, user.pause, move |_, random| {
                (user.turn)(random)
            })?;
        }
        Ok(())
    }

    /// A thread reads its log, and notices if it ends.
    fn start_gateway(&mut self, number: usize) -> Result<()> {
        let mut gateway = Gateway::start(&self.shared)?;
        self.gateways.push(gateway.address);
        let shared = Arc::clone(&self.shared);
        self.threads.push(thread::Builder::new().spawn(move || {
            let (ended, mut last) = (|| shared.ended.load(SeqCst), String::new());
            while let Some(line) = gateway.program.line(Duration::MAX, ended) {
                last = line;
            }
            if !ended() {
                shared.complain(format!("gateway {number} ended by itself: {last}"));
            }
        })?);
        Ok(())
    }

    /// Starts a user that repeats `turn`.
    fn spawn(
        &mut self,
        name: &str,
        seed: u64,
        pause: Duration,
        mut turn: impl FnMut(&Shared, &mut Random) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let (shared, mut random) = (Arc::clone(&self.shared), Random::fork(seed, name));
        let thread = thread::Builder::new().name(name.to_owned());
        self.threads.push(thread.spawn(move || {
            while !shared.ended.load(SeqCst) {
                shared.busy.fetch_add(1, SeqCst);
                if !shared.rests()
                    && let Err(error) = turn(&shared, &mut random)
                {
                    shared.complain(format!("{error:#}"));
                }
                shared.busy.fetch_sub(1, SeqCst);
                thread::park_timeout(pause);
            }
        })?);
        Ok(())
    }

    pub fn pause(&self, paused: bool) {
        self.shared.paused.store(paused, SeqCst);
    }

    pub fn are_idle(&self) -> bool {
        self.shared.busy.load(SeqCst) == 0
    }

    /// Call it before more than f clocks may be wrong.
    pub fn distrust_clocks(&mut self) {
        self.clocks_wrong_from_ns
            .get_or_insert(self.shared.now_ns());
    }

    fn extra_user(&self) -> Option<RedisUser> {
        let address = *self.gateways.first()?;
        Some(RedisUser::new("gateway 0".to_owned(), address))
    }

    /// Lets a key run out behind many others, and asks for it in each way before it is removed.
    pub fn use_key_in_backlog(&self) -> Result<()> {
        // If the time stands still, the keys of a flood stay.
        let user = self.extra_user();
        let Some(mut user) = user.filter(|_| self.clocks_wrong_from_ns.is_none()) else {
            return Ok(());
        };
        let shared = &*self.shared;
        user.flood(FLOOD_KEYS, FLOOD_TTL_MS);
        let set = shared.keys().set_new(FLOOD_TTL_MS);
        let request = |op| Request::new(op, &set.key);
        user.call(shared, set.clone());
        thread::sleep(Duration::from_millis(FLOOD_TTL_MS.unsigned_abs() + 50));
        user.call(shared, request(Op::Get));
        user.call(shared, request(Op::Listed));
        commands::call(shared, request(Op::GetFresh))?;
        commands::call(shared, request(Op::Increment))?;
        user.call(shared, request(Op::Get));
        Ok(())
    }

    /// Takes a key as clients of Redis take a lock, and looks whether it stays. `meanwhile` runs
    /// while the first call is under way.
    pub fn take_key(&self, meanwhile: impl FnOnce() -> Result<()>) -> Result<()> {
        let shared = &*self.shared;
        thread::scope(|scope| {
            if let Some(mut user) = self.extra_user() {
                scope.spawn(move || {
                    let set = shared.keys().set_new(LONG_TTL_MS);
                    user.call(shared, set.clone());
                    for _ in 0..3 {
                        user.call(shared, Request::new(Op::Get, &set.key));
                        thread::sleep(Duration::from_millis(150));
                    }
                    shared.keys().retire(set.key);
                });
            }
            meanwhile()
        })
    }

    /// Demands that each gateway of a healed cluster executes a write. Then ends the users, and
    /// demands that the consumers reach the end of the order.
    pub fn expect_service(&mut self, within: Duration) -> Result<()> {
        let until = Instant::now() + within;
        for (number, address) in self.gateways.iter().enumerate() {
            let mut user = RedisUser::new(format!("gateway {number}"), *address);
            while !self.shared.interrupt.is_raised() {
                let set = self.shared.keys().set_new(0);
                if !matches!(
                    user.call(&self.shared, set),
                    Outcome::Unknown | Outcome::Never
                ) {
                    break;
                }
                ensure!(Instant::now() < until, "gateway {number} does not serve");
                thread::sleep(PAUSES.1);
            }
        }
        self.end();
        self.order
            .as_mut()
            .map_or(Ok(()), |order| order.expect_service(within))
    }

    /// Ends the users, and judges what they saw of the order. [`Users::finish`] returns a breach.
    pub fn judge_order(&mut self) -> Result<Option<OrderReport>> {
        self.end();
        self.order.take().map(OrderUsers::judge).transpose()
    }

    /// Ends the users, and writes and judges their history. Returns the first things that are wrong.
    pub fn finish(
        &mut self,
        clock_error: Duration,
        file: &File,
    ) -> Result<(UsersReport, Vec<String>)> {
        self.end();
        let calls = locked(&self.shared.calls);
        let head = Head::new(nanos(clock_error), self.clocks_wrong_from_ns, &calls);
        history::write(file, &head, &calls).context("cannot write the history of the users")?;
        let mut problems = judge::judge(&head, &calls);
        problems.append(&mut locked(&self.shared.problems));
        let mut report = UsersReport {
            clocks_right: self.clocks_wrong_from_ns.is_none(),
            never: self.shared.refused_writes.load(SeqCst),
            wrong: problems.len() as u64,
            ..UsersReport::default()
        };
        calls.iter().for_each(|call| report.count(call));
        problems.truncate(PROBLEMS_MAX);
        Ok((report, problems))
    }

    fn end(&mut self) {
        self.shared.ended.store(true, SeqCst);
        self.threads.iter().for_each(|one| one.thread().unpark());
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                self.shared.complain("a user panicked".to_owned());
            }
        }
    }
}

impl Drop for Users {
    fn drop(&mut self) {
        self.end();
    }
}

impl UsersReport {
    fn count(&mut self, call: &Call) {
        if call.answered_ns.is_none() {
            self.unknown += 1;
            return;
        }
        self.gateway_calls += u64::from(call.user.starts_with("gateway"));
        self.commands += u64::from(call.user == "command");
        self.locks += u64::from(call.request.op == Op::Acquire);
        self.with_ttl += u64::from(call.request.ttl_ms > 0);
    }
}
