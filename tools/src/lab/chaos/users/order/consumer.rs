//! What followers and the example replicas have in common.

use std::cell::Cell;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use twostep_sim::__private::judge::{Place, Stream};
use twostep_sim::random::Random;

use super::site::Site;

/// How often a consumer that waits checks whether it should stop.
pub const CHECK_EVERY: Duration = Duration::from_millis(50);
const TURN_MS_MIN: u64 = 500;
const TURN_MS_MAX: u64 = 5000;

/// Says whether a consumer that has passed this place should stop.
pub type Stop<'a> = &'a dyn Fn(Option<Place>) -> bool;

pub trait Consumer: Send {
    /// Continues at its cursor, with a new connection or process, until that ends or `stop` says so.
    fn resume(&mut self, site: &Site, random: &mut Random, stop: Stop<'_>) -> Result<()>;

    /// The stream that it is reading.
    fn current(&self) -> &Stream;

    /// All that it has read. An overrun ends a stream.
    fn streams(&self) -> Vec<Stream> {
        vec![self.current().clone()]
    }

    /// Whether an overrun has stopped it for good.
    fn has_given_up(&self) -> bool {
        false
    }
}

/// An empty stream that begins with the order.
pub fn stream_from_start(name: &str) -> Stream {
    Stream {
        name: name.to_owned(),
        from: Some(Place::start_of(1)),
        ..Stream::default()
    }
}

/// Lets a consumer read for a few seconds.
pub fn take_turn(consumer: &mut dyn Consumer, site: &Site, random: &mut Random) -> Result<()> {
    if consumer.has_given_up() {
        return Ok(());
    }
    let until = Instant::now() + Duration::from_millis(random.between(TURN_MS_MIN, TURN_MS_MAX));
    consumer.resume(site, random, &|_| {
        Instant::now() > until || site.shared.rests()
    })
}

/// Demands that a consumer reaches `end`, and never stands still for as long as `patience`.
pub fn catch_up(
    consumer: &mut dyn Consumer,
    site: &Site,
    random: &mut Random,
    end: Place,
    patience: Duration,
) -> Result<()> {
    let furthest = Cell::new(None);
    let moved_at = Cell::new(Instant::now());
    let is_done = |passed| passed >= Some(end) || site.shared.interrupt.is_raised();
    let is_stalled = |passed| {
        if passed > furthest.get() {
            furthest.set(passed);
            moved_at.set(Instant::now());
        }
        moved_at.get().elapsed() > patience
    };
    while !is_done(consumer.current().through) && !consumer.has_given_up() {
        ensure!(
            !is_stalled(consumer.current().through),
            "it got nothing after {} for {} s, although the order reaches {end}",
            furthest.get().unwrap_or_default(),
            patience.as_secs()
        );
        consumer.resume(site, random, &|passed| {
            is_done(passed) || is_stalled(passed)
        })?;
        thread::sleep(CHECK_EVERY);
    }
    Ok(())
}
