//! A load through the public [`Producer`]. A follower checks that the order has the operations of
//! each producer once, in sequence, and at the places that their answers name.
//!
//! One thread polls the futures of all producers. It parks between polls, because the timers of a
//! runtime would send each operation up to a millisecond late.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use futures_util::future::join_all;
use twostep_engine::__private::producers::Names;
use twostep_engine::node::cpu_seconds;
use twostep_engine::{
    Client, Decree, Delivery, OrderedOperation, Producer, ProducerError, SessionPool,
};

use crate::config::LoadConfig;
use crate::following::{Clock, FollowerReport, HEADER_BYTES, client_options, with_follower};
use crate::load_error::LoadError;
use crate::payload::{Payload, Pool, STAMP_BYTES};
use crate::report::{Latencies, LoadReport, Sample, micros, per_second};

/// The header of the follower, and then the [`label`].
const OPERATION_BYTES_MIN: usize = HEADER_BYTES + 8;
const _: () = assert!(OPERATION_BYTES_MIN == STAMP_BYTES);
const IN_FLIGHT_MAX: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);
/// How often the load looks whether it must stop.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Runs one producer for each of `configs`, with `sessions` times `pipeline` operations in flight.
///
/// # Errors
/// If the settings are wrong, or a producer or the follower cannot begin.
pub fn run_producers(
    configs: &[LoadConfig],
    on_second: &mut dyn FnMut(&Sample),
) -> Result<(LoadReport, FollowerReport), LoadError> {
    run_producers_with(Payload::Zeros, configs, on_second)
}

/// [`run_producers`] with operations of this payload.
///
/// # Errors
/// The same.
pub fn run_producers_with(
    payload: Payload,
    configs: &[LoadConfig],
    on_second: &mut dyn FnMut(&Sample),
) -> Result<(LoadReport, FollowerReport), LoadError> {
    configs.iter().try_for_each(check)?;
    let operations = Pool::new(payload, configs[0].op_bytes);
    let mut followed = Followed::new(configs.len());
    let load = |clock: Clock| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .map_err(failed)?;
        let name = format!("bench-{:016x}", u64::from_le_bytes(clock.mark));
        let opening = configs
            .iter()
            .zip(0..)
            .map(|(config, number)| Lane::open(config, number, &name));
        let mut lanes = Vec::new();
        let mut opened = Ok(());
        for lane in runtime.block_on(join_all(opening)) {
            opened = opened.and(lane.map(|lane| lanes.push(lane)));
        }
        let ended = opened.and_then(|()| {
            let bytes_max = lanes[0].producer.operation_bytes_max();
            if configs[0].op_bytes > bytes_max {
                return Err(failed(ProducerError::TooLarge(bytes_max)));
            }
            Ok(Run::new(&configs[0], clock, operations).drive(&mut lanes, on_second))
        });
        // A cluster that has stopped keeps the names.
        let deleting = join_all(lanes.iter().map(|lane| Names::of(&lane.pool).delete(&name)));
        runtime.block_on(async { drop(tokio::time::timeout(configs[0].drain, deleting).await) });
        ended
    };
    let (mut report, places, follower) = with_follower(&configs[0], load, |one| followed.add(one))?;
    report.gaps = followed.gaps + follower.missing;
    report.duplicates = followed.duplicates;
    if report.is_clean() && report.unknown == 0 && places != followed.places {
        report.errors += 1;
        report.first_error =
            Some("the follower has operations at other places than their answers".to_owned());
    }
    Ok((report, follower))
}

fn check(config: &LoadConfig) -> Result<(), LoadError> {
    let in_flight = in_flight_max(config);
    if config.op_bytes < OPERATION_BYTES_MIN {
        return Err(failed(format_args!(
            "an operation needs {OPERATION_BYTES_MIN} bytes for its time and its sequence"
        )));
    } else if !(1..=IN_FLIGHT_MAX).contains(&in_flight) {
        return Err(failed(format_args!(
            "{in_flight} operations in flight: expected 1 to {IN_FLIGHT_MAX} for each producer"
        )));
    }
    LoadConfig {
        sessions: 1,
        pipeline: 1,
        ..config.clone()
    }
    .check()
    .map_err(LoadError::Config)
}

fn in_flight_max(config: &LoadConfig) -> usize {
    config.pipeline.saturating_mul(config.sessions as usize)
}

fn failed(why: impl std::fmt::Display) -> LoadError {
    LoadError::Config(why.to_string())
}

/// Names an operation by its producer and its sequence.
fn label(producer: u16, sequence: u64) -> u64 {
    sequence << 16 | u64::from(producer)
}

/// Sums a hash of each operation and its place, in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Places(u64);

impl Places {
    fn add(&mut self, label: u64, decree: Decree, index: u32) {
        let place = (decree.0 << 24 ^ u64::from(index)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = self
            .0
            .wrapping_add((place ^ place >> 32).wrapping_mul(2 * label + 1));
    }
}

/// What the follower has got.
struct Followed {
    /// The next sequence of each producer.
    next: Vec<u64>,
    gaps: u64,
    duplicates: u64,
    places: Places,
}

impl Followed {
    fn new(producers: usize) -> Followed {
        Followed {
            next: vec![0; producers],
            gaps: 0,
            duplicates: 0,
            places: Places::default(),
        }
    }

    fn add(&mut self, one: &OrderedOperation) {
        let label = one.operation[HEADER_BYTES..]
            .first_chunk()
            .map_or(u64::MAX, |bytes| u64::from_le_bytes(*bytes));
        let sequence = label >> 16;
        match self.next.get_mut((label & 0xffff) as usize) {
            Some(next) if sequence >= *next => {
                self.gaps += sequence - *next;
                *next = sequence + 1;
                self.places.add(label, one.decree, one.index);
            }
            _ => self.duplicates += 1,
        }
    }
}

/// One producer with its client.
struct Lane {
    number: u16,
    producer: Producer,
    pool: SessionPool,
    rate: Option<u64>,
    sent: u64,
    /// With the time at which each was due.
    in_flight: VecDeque<(Duration, Delivery)>,
}

impl Lane {
    async fn open(config: &LoadConfig, number: u16, name: &str) -> Result<Lane, LoadError> {
        let client = Client::connect(client_options(config))
            .await
            .map_err(failed)?;
        Ok(Lane {
            number,
            producer: client.producer(name).await.map_err(failed)?,
            pool: SessionPool::new(client, config.drain),
            rate: config.rate,
            sent: 0,
            in_flight: VecDeque::new(),
        })
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Its times count from `began`.
struct Run<'a> {
    config: &'a LoadConfig,
    clock: Clock,
    began: Duration,
    waker: Waker,
    operations: Pool,
    last_answer: Duration,
    latencies: Latencies,
    places: Places,
    report: LoadReport,
}

impl Run<'_> {
    fn new(config: &LoadConfig, clock: Clock, operations: Pool) -> Run<'_> {
        Run {
            config,
            clock,
            began: clock.now(),
            waker: Arc::new(Unpark(thread::current())).into(),
            operations,
            last_answer: Duration::ZERO,
            latencies: Latencies::new(),
            places: Places::default(),
            report: LoadReport {
                pipeline: in_flight_max(config),
                op_bytes: config.op_bytes,
                checked: true,
                ..LoadReport::default()
            },
        }
    }

    fn now(&self) -> Duration {
        self.clock.now() - self.began
    }

    fn drive(
        mut self,
        lanes: &mut [Lane],
        on_second: &mut dyn FnMut(&Sample),
    ) -> (LoadReport, Places) {
        let cpu_before = cpu_seconds();
        let mut end = self.config.duration.unwrap_or(Duration::MAX);
        let mut sampled = Duration::ZERO;
        let unanswered = loop {
            let now = self.now();
            if self.config.stop.is_set() || self.report.first_error.is_some() {
                end = end.min(now);
            }
            let mut wake_at = now + LOOK_EVERY;
            for lane in &mut *lanes {
                self.take_answers(lane);
                if now < end
                    && let Some(due) = self.send(lane)
                {
                    wake_at = wake_at.min(due);
                }
            }
            let in_flight = lanes.iter().map(|lane| lane.in_flight.len() as u64).sum();
            if now.as_secs() > sampled.as_secs() {
                on_second(&self.sample(sampled, now, in_flight));
                sampled = now;
            }
            if now >= end && (in_flight == 0 || now >= end + self.config.drain) {
                break in_flight;
            }
            thread::park_timeout(wake_at.min(sampled + SECOND).saturating_sub(self.now()));
        };
        let mut report = self.report;
        self.latencies.finish(&mut report);
        report.sessions = u32::try_from(lanes.len()).expect("their numbers have 16 bits");
        report.rate = lanes.iter().map(|lane| lane.rate).sum();
        report.unknown += unanswered;
        report.seconds = self.last_answer.as_secs_f64();
        report.ops_per_s = per_second(report.operations, self.last_answer);
        report.client_cpu_s = cpu_seconds() - cpu_before;
        (report, self.places)
    }

    /// Sends what is due. Returns when to look at this lane again, unless an answer must come first.
    fn send(&mut self, lane: &mut Lane) -> Option<Duration> {
        let now = self.now();
        let was_empty = lane.in_flight.is_empty();
        let mut next = None;
        while lane.in_flight.len() < self.report.pipeline {
            let due = lane.rate.map_or(now, |rate| {
                Duration::from_secs_f64(lane.sent as f64 / rate as f64)
            });
            if due > now {
                next = Some(due);
                break;
            }
            let operation = self.operations.next_operation();
            operation[..HEADER_BYTES].copy_from_slice(&self.clock.header(self.began + due));
            operation[HEADER_BYTES..OPERATION_BYTES_MIN]
                .copy_from_slice(&label(lane.number, lane.sent).to_le_bytes());
            let sent =
                pin!(lane.producer.send(&*operation)).poll(&mut Context::from_waker(&self.waker));
            match sent {
                Poll::Ready(Ok(delivery)) => lane.in_flight.push_back((due, delivery)),
                Poll::Ready(Err(error)) => {
                    self.fail(&error);
                    break;
                }
                Poll::Pending => break,
            }
            lane.sent += 1;
        }
        // Only a future that was polled wakes this thread.
        let is_unwatched = was_empty && (next.is_none() || !lane.in_flight.is_empty());
        if is_unwatched { Some(now) } else { next }
    }

    fn take_answers(&mut self, lane: &mut Lane) {
        let mut arrived = None;
        while let Some((due, delivery)) = lane.in_flight.front_mut()
            && let Poll::Ready(answer) =
                Pin::new(delivery).poll(&mut Context::from_waker(&self.waker))
        {
            match answer {
                Ok(cursor) => {
                    // The operations of one decree have their answers together.
                    arrived.take_if(|(decree, _)| *decree != cursor.decree);
                    let (_, now) =
                        *arrived.get_or_insert_with(|| (cursor.decree, self.on_answer()));
                    self.latencies.record(now - *due);
                    let sequence = lane.sent - lane.in_flight.len() as u64;
                    self.places
                        .add(label(lane.number, sequence), cursor.decree, cursor.index);
                }
                Err(error) => self.fail(&error),
            }
            lane.in_flight.pop_front();
        }
    }

    /// Returns the time.
    fn on_answer(&mut self) -> Duration {
        let now = self.now();
        if self.last_answer.is_zero() {
            self.report.first_commit_us = micros(self.began + now);
        }
        self.report.paused(now - self.last_answer);
        self.last_answer = now;
        now
    }

    fn fail(&mut self, error: &ProducerError) {
        self.report.errors += 1;
        self.report
            .first_error
            .get_or_insert_with(|| error.to_string());
    }

    fn sample(&mut self, since: Duration, now: Duration, in_flight: u64) -> Sample {
        let (operations, p50_us, p99_us) = self.latencies.end_second();
        Sample {
            second: now.as_secs(),
            operations,
            ops_per_s: per_second(operations, now - since),
            p50_us,
            p99_us,
            errors: self.report.errors,
            unknown: 0,
            in_flight,
        }
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::{ClientId, Timestamp};

    use super::*;

    /// Each operation is a producer and a sequence.
    fn follow(order: &[(u16, u64)]) -> Followed {
        let mut followed = Followed::new(2);
        for ((producer, sequence), index) in order.iter().zip(0..) {
            let operation = [
                &[0; HEADER_BYTES][..],
                &label(*producer, *sequence).to_le_bytes(),
            ]
            .concat();
            followed.add(&OrderedOperation {
                decree: Decree(1),
                index,
                client: ClientId([0; 16]),
                time: Timestamp::NONE,
                operation,
            });
        }
        followed
    }

    #[test]
    fn the_follower_finds_gaps_repeats_inversions_and_other_places() {
        let faults = |order| {
            let followed = follow(order);
            (followed.gaps, followed.duplicates)
        };
        assert_eq!(faults(&[(0, 0), (1, 0), (0, 1)]), (0, 0));
        assert_eq!(faults(&[(0, 0), (0, 2)]), (1, 0));
        assert_eq!(faults(&[(0, 0), (0, 0)]), (0, 1));
        assert_eq!(faults(&[(0, 1), (0, 0)]), (1, 1));
        assert_ne!(
            follow(&[(0, 0), (1, 0)]).places,
            follow(&[(1, 0), (0, 0)]).places
        );
    }
}
