//! The named producers of one process of a simulated client. They have two sessions of their own.
//!
//! | name | who appends | who opens, deletes and reads it |
//! |---|---|---|
//! | `stream` | the engine's pipeline, as in a `Producer` (`streaming.rs`) | the gateway |
//! | `ledger` | the gateway, with single requests (`gateway.rs`) | the gateway |
//!
//! Processes with one identity fence each other, and share the generations of `ledger` that they read.

pub(crate) mod bulk;
mod gateway;
pub(super) mod outcome;
mod records;
mod streaming;
mod user;

use twostep_engine::client::{ClientCore, ClientEffects};
use twostep_engine::types::{ClientId, Time, earlier};

use self::gateway::Gateway;
use self::outcome::{FIRST_TOKEN, Outcome};
pub(crate) use self::records::{NAMES, Records, shown};
use self::streaming::Streamer;
use self::user::User;
use crate::random::Random;
use crate::scenario::{ClientLoad, PRODUCER_SESSIONS};

#[derive(Debug)]
pub(crate) struct Producing {
    random: Random,
    /// The longest delay of a message. It sets the pace.
    delay_ns: u64,
    /// The longest pause between requests of the gateway. Most of them prevent the tentative
    /// execution of their decree, so some seeds have few.
    pause_max_ns: u64,
    push_at: Time,
    request_at: Time,
    user: User,
    gateway: Gateway,
    streamer: Option<Streamer>,
    pub records: Records,
}

impl Producing {
    pub fn new(client: ClientId, place: usize, delay_ns: u64, seed: u64) -> Producing {
        Producing {
            random: Random::fork(seed, &format!("producers of client {place}")),
            delay_ns,
            pause_max_ns: delay_ns * Random::fork(seed, "pace of gateways").pick(&[1, 4, 16]),
            push_at: Time(0),
            request_at: Time(0),
            user: User::default(),
            gateway: Gateway::default(),
            streamer: None,
            records: Records::new(client, place),
        }
    }

    /// The load for which the core of such a process needs room.
    pub fn added_to(load: ClientLoad) -> ClientLoad {
        ClientLoad {
            sessions: load.sessions + usize::from(PRODUCER_SESSIONS),
            pipeline: load.pipeline.max(streaming::UNSETTLED_MAX),
            ..load
        }
    }

    /// Begins the work that is due.
    pub fn draw_work(&mut self, now: Time) {
        if self.streamer.is_none() {
            let (opened, user) = (self.user.opened_stream.take(), &self.records.user);
            self.streamer = opened.map(|holding| Streamer::new(holding, user));
        }
        if let Some(streamer) = self
            .streamer
            .as_mut()
            .filter(|one| one.has_room() && self.push_at <= now)
        {
            streamer.push(self.random.count(1, 3), &mut self.records, now);
            self.push_at = Time(now.0 + self.random.between(0, self.delay_ns));
        }
        if self.gateway.has_room() && self.request_at <= now {
            self.gateway
                .submit(self.user.draw(&mut self.random, &mut self.records, now));
            self.request_at = Time(now.0 + self.random.between(0, self.pause_max_ns));
        }
    }

    /// When [`draw_work`](Self::draw_work) has something to do.
    pub fn work_at(&self) -> Option<Time> {
        let pushes = self
            .streamer
            .as_ref()
            .map_or(self.user.opened_stream.is_some(), Streamer::has_room);
        earlier(
            pushes.then_some(self.push_at),
            self.gateway.has_room().then_some(self.request_at),
        )
    }

    pub fn turn(&mut self, core: &mut ClientCore, fx: &mut dyn ClientEffects, now: Time) {
        self.gateway.turn(core, fx, now);
        if let Some(streamer) = &mut self.streamer {
            streamer.settle(&mut self.records, now);
        }
        if let Some(mut fenced) = self.streamer.take_if(|one| one.has_ended()) {
            fenced.pipeline.close(core);
            self.user.lacks_stream = self.user.opened_stream.is_none();
        }
        if let Some(streamer) = &mut self.streamer {
            streamer.turn(core, &mut self.records, now);
        }
    }

    /// As in a real client, an idle pipeline may wait until room returns.
    pub fn on_quota_full(&mut self) {
        if let Some(streamer) = self.streamer.as_mut().filter(|one| one.unsettled() > 0) {
            streamer.pipeline.on_quota_full();
        }
    }

    pub fn deadline(&self) -> Option<Time> {
        earlier(
            self.gateway.deadline(),
            self.streamer
                .as_ref()
                .and_then(|one| one.pipeline.deadline()),
        )
    }

    /// The requests and operations without an answer. A run must not end with any.
    pub fn unresolved(&self) -> usize {
        self.gateway.unresolved() + self.streamer.as_ref().map_or(0, Streamer::unsettled)
    }

    pub(super) fn on_outcome(&mut self, token: u64, outcome: &Outcome, now: Time) {
        if token < FIRST_TOKEN + streaming::TOKENS {
            let streamer = self
                .streamer
                .as_mut()
                .expect("a closed pipeline gets no outcomes");
            streamer.on_outcome(token, outcome, &mut self.records, now);
        } else if let Some(request) = self.gateway.on_outcome(token, outcome, &mut self.records) {
            self.records.on_answer(request, outcome, now);
            self.user.on_answer(request, &self.records);
        }
    }

    /// The process dies, and its successor knows no generation.
    pub fn on_death(&mut self, now: Time) {
        self.records.end_all(now);
        (self.user, self.gateway, self.streamer) = Default::default();
    }
}
