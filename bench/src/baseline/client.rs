//! The client of the baseline, in the process of the load generator.
//!
//! Each measurement connects anew, as the real load generator does.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use super::node::Progress;
use super::process::{Links, NodeCounters, Received, Role, run};
use super::trace::{MessageKind, Trace};
use super::{BaselineConfig, COUNTERS, GET_COUNTERS, REPLAYED, RETRY_AFTER, Recent};
use crate::report::{Latencies, LoadReport, per_second, thread_cpu};

/// How long the processes may take to reach each other.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// The client gives up if no operation ends for this long, despite its retries.
const GIVE_UP_AFTER: Duration = Duration::from_secs(20);

pub struct BaselineClient {
    config: BaselineConfig,
    /// The last replayed operation, and the last decree that was answered under load.
    operation: u64,
    decree: u64,
}

impl BaselineClient {
    /// Waits until all processes reach each other.
    pub fn connect(config: BaselineConfig) -> io::Result<BaselineClient> {
        let client = BaselineClient {
            config,
            operation: 0,
            decree: 0,
        };
        let nodes = client.config.addresses.len() as u64;
        let until = Instant::now() + CONNECT_WITHIN;
        while Instant::now() < until {
            if client.counters()?.iter().all(|node| node.links == nodes) {
                return Ok(client);
            }
        }
        Err(timed_out(
            "the nodes of the baseline did not reach each other",
        ))
    }

    /// What every node did until now.
    pub fn counters(&self) -> io::Result<Vec<NodeCounters>> {
        let mut query = CountersQuery {
            answers: vec![None; self.config.addresses.len()],
            ask_at: None,
            give_up_at: Instant::now() + CONNECT_WITHIN + GIVE_UP_AFTER,
            now: Instant::now(),
        };
        self.run(&mut query)?;
        let answers: Option<Vec<NodeCounters>> = query.answers.into_iter().collect();
        answers.ok_or_else(|| timed_out("a node of the baseline did not send its counters"))
    }

    /// Replays the recorded operation for `duration`, one after the other.
    pub fn replay(&mut self, duration: Duration) -> io::Result<LoadReport> {
        let mut replay = Replay {
            trace: self.config.trace.clone(),
            number: self.operation,
            progress: Progress::default(),
            sent_at: None,
            measurement: Measurement::new(duration),
        };
        self.run(&mut replay)?;
        let attempts = replay.number - self.operation;
        self.operation = replay.number;
        let mut report = replay.measurement.report()?;
        report.retries = attempts - report.operations;
        Ok(report)
    }

    /// Keeps `in_flight` operations under way for `duration`, and waits for the last ones.
    pub fn load(&mut self, in_flight: u32, duration: Duration) -> io::Result<LoadReport> {
        let window =
            usize::try_from(self.config.pattern.window).expect("a window fits into memory");
        let mut load = Load {
            config: &self.config,
            credits: in_flight,
            sent: VecDeque::new(),
            bundle: 0,
            answered_before: self.decree,
            answered: self.decree,
            replies: Recent::new(2 * window),
            measurement: Measurement::new(duration),
        };
        self.run(&mut load)?;
        let Load {
            answered,
            measurement,
            ..
        } = load;
        self.decree = answered;
        measurement.report()
    }

    fn run(&self, role: &mut impl Role) -> io::Result<()> {
        let me = self.config.addresses.len();
        run(&self.config, me, CONNECT_WITHIN, role)
    }
}

fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, what)
}

/// Asks every node for its counters, again if a datagram was lost.
struct CountersQuery {
    answers: Vec<Option<NodeCounters>>,
    ask_at: Option<Instant>,
    give_up_at: Instant,
    now: Instant,
}

impl Role for CountersQuery {
    fn on_message(&mut self, _: &mut Links<'_>, from: usize, message: Received<'_>) {
        if message.kind == COUNTERS {
            self.answers[from] = serde_json::from_slice(message.rest()).ok();
        }
    }

    fn on_turn(&mut self, links: &mut Links<'_>, now: Instant) {
        self.now = now;
        if self.ask_at.is_none_or(|at| at <= now) {
            self.ask_at = Some(now + RETRY_AFTER);
            (0..links.client()).for_each(|node| links.send(node, GET_COUNTERS, 0, &[], 0));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.ask_at
    }

    fn is_done(&self) -> bool {
        self.answers.iter().all(Option::is_some) || self.now >= self.give_up_at
    }
}

/// The time, latencies and CPU time of a measurement. It begins with the client's first turn.
struct Measurement {
    duration: Duration,
    began: Option<Instant>,
    ended: Instant,
    now: Instant,
    cpu_before: Duration,
    latencies: Latencies,
}

impl Measurement {
    fn new(duration: Duration) -> Measurement {
        let now = Instant::now();
        Measurement {
            duration,
            began: None,
            ended: now,
            now,
            cpu_before: Duration::ZERO,
            latencies: Latencies::new(),
        }
    }

    fn on_turn(&mut self, now: Instant) {
        self.now = now;
        if self.began.is_none() {
            (self.began, self.ended, self.cpu_before) = (Some(now), now, thread_cpu());
        }
    }

    fn record(&mut self, sent_at: Instant, operations: u32) {
        self.ended = self.now;
        let latency = self.now - sent_at;
        self.latencies.record_many(latency, u64::from(operations));
    }

    fn ends_at(&self) -> Instant {
        self.began.unwrap_or(self.now) + self.duration
    }

    fn is_over(&self) -> bool {
        self.now >= self.ends_at()
    }

    fn has_stalled(&self) -> bool {
        self.now >= self.ended + GIVE_UP_AFTER
    }

    fn report(mut self) -> io::Result<LoadReport> {
        if self.has_stalled() {
            return Err(timed_out("no operation of the baseline ends any more"));
        }
        let mut report = LoadReport::default();
        self.latencies.finish(&mut report);
        let time = self.ended - self.began.unwrap_or(self.now);
        report.ops_per_s = per_second(report.operations, time);
        report.client_cpu_s = thread_cpu().saturating_sub(self.cpu_before).as_secs_f64();
        Ok(report)
    }
}

struct Replay {
    trace: Trace,
    number: u64,
    progress: Progress,
    /// When the operation under way was sent first, and when this time.
    sent_at: Option<(Instant, Instant)>,
    measurement: Measurement,
}

impl Role for Replay {
    fn on_message(&mut self, _: &mut Links<'_>, _: usize, message: Received<'_>) {
        // Messages of the operation before may come while the next one is under way.
        if message.number == self.number && message.kind & REPLAYED != 0 {
            self.progress.count(message.kind);
        }
    }

    fn on_turn(&mut self, links: &mut Links<'_>, now: Instant) {
        self.measurement.on_turn(now);
        if let Some((first, _)) = self.sent_at
            && self.progress.has(&self.trace.ends_after)
        {
            self.measurement.record(first, 1);
            self.sent_at = None;
        }
        let first = match self.sent_at {
            None if self.measurement.is_over() => return,
            None => Some(now),
            Some((first, last)) => (now >= last + RETRY_AFTER).then_some(first),
        };
        if let Some(first) = first {
            self.number += 1;
            self.progress = Progress::default();
            self.sent_at = Some((first, now));
        }
        let client = self.trace.of_party(links.client());
        self.progress.send_due(links, client, self.number);
    }

    fn deadline(&self) -> Option<Instant> {
        self.sent_at.map(|(_, last)| last + RETRY_AFTER)
    }

    fn is_done(&self) -> bool {
        self.sent_at.is_none() || self.measurement.has_stalled()
    }
}

struct Load<'a> {
    config: &'a BaselineConfig,
    credits: u32,
    /// The bundles under way, oldest first: when each left, and its operations that have not ended.
    sent: VecDeque<(Instant, u32)>,
    bundle: u64,
    /// The decrees up to this one belong to earlier measurements.
    answered_before: u64,
    answered: u64,
    /// How many learners answered each decree.
    replies: Recent<usize>,
    measurement: Measurement,
}

impl Load<'_> {
    fn end(&mut self, mut operations: u32) {
        while operations > 0
            && let Some((sent_at, open)) = self.sent.front_mut()
        {
            let ended = operations.min(*open);
            self.measurement.record(*sent_at, ended);
            self.credits += ended;
            operations -= ended;
            *open -= ended;
            if *open == 0 {
                self.sent.pop_front();
            }
        }
    }

    fn retry_at(&self) -> Option<Instant> {
        let (sent_at, _) = self.sent.front()?;
        Some(self.measurement.ended.max(*sent_at) + RETRY_AFTER)
    }
}

impl Role for Load<'_> {
    fn on_message(&mut self, links: &mut Links<'_>, _: usize, message: Received<'_>) {
        if message.kind != MessageKind::Replies as u8 || message.number <= self.answered_before {
            return;
        }
        let Some(replies) = self.replies.entry(message.number) else {
            return;
        };
        *replies += 1;
        if *replies == self.config.pattern.reply {
            self.answered = self.answered.max(message.number);
            self.measurement.now = links.now();
            self.end(message.operations());
        }
    }

    fn on_turn(&mut self, links: &mut Links<'_>, now: Instant) {
        self.measurement.on_turn(now);
        let mut due = 0;
        if self.retry_at().is_some_and(|at| at <= now) {
            // No operation has ended for long, so those in flight count as lost. New ones replace
            // them even after the end: otherwise a short measurement could report no operation.
            due += self.sent.drain(..).map(|(_, open)| open).sum::<u32>();
        }
        if !self.measurement.is_over() {
            due += std::mem::take(&mut self.credits);
        }
        let pattern = &self.config.pattern;
        while due > 0 {
            let operations = due.min(pattern.bundle_max());
            due -= operations;
            self.bundle += 1;
            self.sent.push_back((now, operations));
            let (kind, count) = (MessageKind::Submit as u8, operations.to_le_bytes());
            let bytes = pattern.submit.of(operations);
            links.send(pattern.leader, kind, self.bundle, &[&count], bytes);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let ends_at = self.measurement.ends_at();
        let end = (!self.measurement.is_over()).then_some(ends_at);
        end.into_iter().chain(self.retry_at()).min()
    }

    fn is_done(&self) -> bool {
        let over = self.measurement.is_over() && self.sent.is_empty();
        over || self.measurement.has_stalled()
    }
}
