//! Runs an ordinary day ([`Day`]), and judges by guarantee 8 that the cluster is fair to correct users.
//!
//! | file | job |
//! |---|---|
//! | `load.rs` | what the clients send all day |
//! | `events.rs` | what happens besides, one thing at a time |
//! | `fairness.rs` | the oracles |
//! | `slow_consumer.rs` | a named consumer that falls behind the retention |
//!
//! The importer begins alone, and times a burst. That is the measure for its burst beside the others.

mod events;
mod fairness;
mod health;
mod load;
mod slow_consumer;

use std::time::Duration;

use twostep_engine::__private::retention::Retention;
use twostep_engine::types::Time;

use self::fairness::{Leaders, TimedBurst};
use self::load::Load;
use super::World;
use crate::checkers::{Property, Violation};
use crate::client::producing::bulk::Bulk;
use crate::random::Random;
use crate::scenario::day::{Day, DayEvent, IMPORTER, LIMITED, READER};

const SECOND: Duration = Duration::from_secs(1);
/// How often the oracles look at the world.
const TICK: Duration = Duration::from_millis(50);
/// The longest wait for something that no oracle times.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// What named consumers may hold beyond the retention. No day appends as much.
const CONSUMER_HOLD_BYTES: u64 = 1 << 30;

type Verdict<T = ()> = Result<T, Violation>;

struct Today<'w, 'f> {
    world: &'w mut World<'f>,
    plan: Day,
    random: Random,
    load: Load,
    /// The newest decree at each tick so far.
    newest: Vec<u64>,
    next_tick: Time,
    /// None during an event that may change the leader.
    leaders: Option<Leaders>,
    /// Calls may wait until this time, because the cluster is above its capacity.
    excused_until: Time,
    alone: Option<TimedBurst>,
}

impl World<'_> {
    /// Runs the day until all calls have ended, and all learners have executed them.
    pub(crate) fn run_day(&mut self, plan: Day, seed: u64) -> Verdict {
        self.order_random = Some(Random::fork(seed, "about the order"));
        self.reached.note("ordinary day");
        let mut today = Today {
            load: Load::new(Random::fork(seed, "load of the day")),
            random: Random::fork(seed, "events of the day"),
            newest: Vec::new(),
            next_tick: self.now,
            leaders: Some(Leaders::of(self)),
            excused_until: self.now,
            alone: None,
            plan,
            world: self,
        };
        today.begin()?;
        today.pass(today.plan.calm)?;
        for event in today.plan.events.clone() {
            today.run_event(event)?;
        }
        today.judge_health()?;
        today.end()
    }

    fn bulk(&self) -> &Bulk {
        let bulk = self.clients[IMPORTER].scheduled.bulk.as_ref();
        bulk.expect("the importer has a producer")
    }
}

impl<'f> Today<'_, 'f> {
    fn begin(&mut self) -> Verdict {
        for (place, client) in self.world.clients.iter_mut().enumerate() {
            client.busy = false;
            client.gone = place != IMPORTER;
        }
        self.world.clients[IMPORTER].add_bulk_producer();
        self.await_that("the importer has its name", |world| {
            world.sessions_open() && world.bulk().is_open()
        })?;
        let retention = Retention::Seconds(self.plan.retention_s);
        self.world.set_retention(retention, CONSUMER_HOLD_BYTES);
        self.world.make_read_only(READER);
        self.await_that("the admin's changes are ordered", |world| {
            !world.changes() && world.retaining.ledger.setting().is_some()
        })?;
        if let Some(bytes) = self.plan.quota_bytes {
            self.set_quota(LIMITED, bytes)?;
        }
        self.pass(SECOND)?;
        if self.plan.events.contains(&DayEvent::Burst) {
            self.alone = self.time_burst()?;
        }
        for place in 0..self.world.clients.len() {
            self.world.clients[place].gone = false;
            self.world.schedule_turn(place, self.world.now);
        }
        self.await_that("all sessions are open", World::sessions_open)?;
        self.load.begin(&self.plan, self.world.now);
        Ok(())
    }

    fn end(&mut self) -> Verdict {
        self.load.end();
        self.await_that("the cluster is at rest", |world| {
            let mut clients = world.clients.iter();
            let mut learners = world.live_learners().iter();
            clients.all(|client| client.scheduled.unanswered().next().is_none())
                && world.answered <= world.decrees()
                && learners.all(|node| world.executed_by(node) == world.decrees())
        })
    }

    fn set_quota(&mut self, client: usize, bytes: u64) -> Verdict {
        self.world.set_quota(client, Some(bytes));
        self.await_that("the quota is ordered", |world| !world.changes())
    }

    fn pass(&mut self, lasting: Duration) -> Verdict {
        self.pass_until(lasting, |_| false).map(drop)
    }

    fn await_that(&mut self, what: &str, done: impl Fn(&World<'f>) -> bool) -> Verdict {
        if self.pass_until(WAIT_MAX, done)? {
            return Ok(());
        }
        self.unfair(format!("after {WAIT_MAX:?} it is not true that {what}"))
    }

    /// Runs the world under its load. Returns whether `done` has ended that.
    fn pass_until(
        &mut self,
        lasting: Duration,
        done: impl Fn(&World<'f>) -> bool,
    ) -> Verdict<bool> {
        let end = self.world.now + lasting;
        while self.world.now < end {
            let next = self.load.due().fold(end.min(self.next_tick), Time::min);
            if self.world.run(next.since(self.world.now), &done)? {
                return Ok(true);
            }
            self.load.send_due(self.world, &self.plan);
            if self.world.now >= self.next_tick {
                self.next_tick = self.world.now + TICK;
                self.newest.push(self.world.decrees().0);
                self.judge_leaders()?;
                self.judge_calls()?;
            }
        }
        Ok(done(self.world))
    }

    /// The newest decree of some time ago.
    fn newest_before(&self, age: Duration) -> u64 {
        let ticks = usize::try_from(age.as_nanos() / TICK.as_nanos()).expect("a day is short");
        self.newest.iter().rev().nth(ticks).copied().unwrap_or(0)
    }

    /// [`Property`] is a released type without a name for fairness.
    fn unfair<T>(&self, what: String) -> Verdict<T> {
        let finding = (Property::Conduct, what);
        Err(self.world.violation(finding))
    }
}
