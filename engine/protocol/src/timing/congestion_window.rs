//! How much a leader or client may have in flight: enough to keep the narrowest link busy, and
//! hardly more.
//!
//! The rest would wait in the queue of a link, where it delays everything and may be lost. So this
//! follows BBR, a congestion control for TCP:
//!
//! | measured | from |
//! |---|---|
//! | rate | what was acknowledged while a batch was in flight. The highest of the last 8 to 16 round trips counts, so that a slow disk does not look like a slow link |
//! | round trip | the time from sending a lone batch to its acknowledgement |
//!
//! What the links carry in a round trip may be in flight, and a short queue. On long routes, batches
//! leave one by one, a little faster than the links carry them: a burst would fill the queue and then
//! leave the links idle.
//!
//! While batches queue, all round trips are too long. So every 20 s two small batches travel alone,
//! one after the other. The longer time counts: disks and busy processors make some round trips
//! short by chance, and a window for the shortest one would leave the links almost idle. But it is
//! never longer than batches take on average. If they take much longer than the window explains,
//! the route has become longer, and the next two batches travel alone at once.
//!
//! A batch that was sent while little was in flight says little about the rate, so it can only raise it.
//!
//! Batches may take longer than a lone one on links that are not full: they are large, or disks and
//! processors are busy. Then the window would shrink for ever. So two of eight round trips are a probe, in which
//! more is in flight than is acknowledged. If the rate grows, the next probe follows at once, and the
//! window takes the longer time into account.
//!
//! At first, and on a longer route, the window is two or three times what the links seem to carry. So it
//! doubles in each round trip until batches begin to queue.
//!
//! A client shares the leader with others. Their bundles delay its own, even if these travel alone.
//! So the leader also tells each client how much it may have in flight. The client's own measure then
//! only bounds how fast that grows.
//!
//! Among near nodes, processors and disks are often the limit, and each batch has a *fixed cost*: votes,
//! signatures, syncs. If these costs filled the time of the window, each round would shrink the next. So the
//! round trip has a lower bound, and the window lasts three of them and holds few, large batches.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::Time;

/// On a long route the window has room for this many of the largest batches.
const BATCHES: u64 = 12;
/// Once the links are full, the queue takes half a round trip, up to this. A probe doubles it, and many
/// routers drop what would wait for more than 100 ms.
const QUEUE_MAX: Duration = Duration::from_millis(40);
/// Behind an item that takes more round trips than this, one idle round trip costs less than a second item's queue.
const ITEM_ROUNDS_MAX: u32 = 6;
/// A measured rate counts for one to two periods of this many round trips.
const PERIOD_ROUNDS: u32 = 8;
const PROBE_ROUNDS: u32 = 2;
/// How long a measured round trip counts at least. Then, if batches take longer than the window
/// explains, the route may have become longer.
const MEASURE_EVERY_MIN: Duration = Duration::from_secs(2);
/// How long a measured round trip counts.
const MEASURE_EVERY: Duration = Duration::from_secs(20);
const SECOND: u128 = 1_000_000_000;

#[derive(Debug)]
pub struct CongestionWindow {
    /// A batch may always have this many bytes.
    pub(super) batch_min: u64,
    /// Until batches have queued, this many bytes may be in flight.
    pub(crate) first: u64,
    /// A shorter round trip counts as this one.
    round_trip_min: Duration,
    /// Ascending by number.
    in_flight: VecDeque<SentBatch>,
    in_flight_bytes: u64,
    /// All bytes acknowledged so far.
    acknowledged: u64,
    /// The send time of the last acknowledged batch, or of the first batch after a pause.
    acknowledged_sent_at: Time,
    /// The highest rates of this period and of the one before. Bytes per second.
    rates: [u64; 2],
    period_ends: Time,
    /// Each period begins with one.
    probe: Probe,
    round_trip: Duration,
    /// Whether the receivers are near. A client does not know.
    pub(crate) is_near: Option<bool>,
    /// How long recent batches took on average.
    usual: Duration,
    /// The time of the quickest recent batches. It rises slowly.
    pub(super) quickest: Duration,
    /// The time of the last one.
    pub(crate) newest: Option<Duration>,
    /// The first of two measured round trips, until the second one is there.
    first_round_trip: Option<Duration>,
    /// When to measure the round trip again.
    measure_at: Time,
    /// Whether no batches have queued yet.
    starts: bool,
    /// When the next batch may leave.
    next_at: Time,
    /// What the receiver allows.
    granted: u64,
    /// Whether the last batch left others waiting.
    busy: bool,
}

/// A larger window for a short time.
#[derive(Debug, Default)]
struct Probe {
    until: Time,
    bytes: u64,
    /// The rate before. Bytes per second.
    rate: u64,
}

#[derive(Clone, Copy, Debug)]
struct SentBatch {
    number: u64,
    bytes: u64,
    /// None if the receivers may have had it before.
    at: Option<Time>,
    /// What was acknowledged by then.
    acknowledged: u64,
    /// How long it took to send what was in flight then.
    sending: Duration,
    alone: bool,
    /// Whether enough was in flight then to keep the links busy.
    fills: bool,
}

impl CongestionWindow {
    /// `batch_min`: the bytes that a batch may have at any time. `round_trip_min`: the lower bound
    /// of the round trip.
    pub fn new(batch_min: u64, round_trip_min: Duration) -> CongestionWindow {
        CongestionWindow {
            batch_min,
            first: 0,
            round_trip_min,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            acknowledged: 0,
            acknowledged_sent_at: Time(0),
            rates: [0; 2],
            period_ends: Time(0),
            probe: Probe::default(),
            round_trip: Duration::ZERO,
            is_near: None,
            usual: Duration::ZERO,
            quickest: Duration::ZERO,
            newest: None,
            first_round_trip: None,
            measure_at: Time(0),
            starts: true,
            next_at: Time(0),
            granted: u64::MAX,
            busy: false,
        }
    }

    /// How many bytes the next batch may have, or one item. None while the links are full.
    pub fn room(&self, now: Time) -> Option<usize> {
        self.room_for(usize::MAX, now)
    }

    /// The same if no more than `waiting` bytes will leave.
    pub(crate) fn room_for(&self, waiting: usize, now: Time) -> Option<usize> {
        let measured = !self.round_trip.is_zero();
        let own = self.granted == u64::MAX;
        let measures = self.busy && own && measured && now >= self.measure_at;
        let window = if measures { 0 } else { self.window(now) };
        let batch = self.batch_of(window);
        let needed = self.in_flight_bytes + batch.min(waiting as u64);
        let fits =
            self.next_at <= now && (needed <= window || self.fits_behind_item(needed, window));
        let batch = usize::try_from(batch).unwrap_or(usize::MAX);
        (fits || self.in_flight.is_empty()).then_some(batch)
    }

    /// One item may fill the window, and the links would be idle until its answer. So another may follow
    /// it: within a client's grant, or on the long route of a leader.
    fn fits_behind_item(&self, needed: u64, window: u64) -> bool {
        let may_follow = if self.granted < u64::MAX {
            needed <= self.granted
        } else {
            let is_short = self.longest_takes() <= self.round_trip * ITEM_ROUNDS_MAX;
            self.is_near == Some(false) && window > 0 && is_short
        };
        may_follow && self.longest() * 2 > window && needed <= window + self.longest()
    }

    /// The bytes of the longest batch in flight.
    fn longest(&self) -> u64 {
        let lengths = self.in_flight.iter().map(|batch| batch.bytes);
        lengths.max().unwrap_or(0)
    }

    /// How long the links need to carry the longest batch in flight.
    pub(crate) fn longest_takes(&self) -> Duration {
        time_for(self.longest(), self.rate())
    }

    /// The largest batch while the window has room. Bytes.
    pub(super) fn batch_bytes(&self, now: Time) -> usize {
        usize::try_from(self.batch_of(self.window(now))).unwrap_or(usize::MAX)
    }

    fn batch_of(&self, window: u64) -> u64 {
        (window / self.batches()).max(self.batch_min)
    }

    /// How many of the largest batches share the window.
    fn batches(&self) -> u64 {
        match self.is_near {
            Some(true) if self.round_trip * 2 > self.round_trip_min => 2,
            Some(true) => 3,
            None if self.granted == u64::MAX => 3,
            _ => BATCHES,
        }
    }

    /// Whether batches wait on the links: even quick ones take clearly longer than a lone one.
    pub fn queues(&self) -> bool {
        let queue = (self.round_trip / 4).min(QUEUE_MAX / 2);
        !self.round_trip.is_zero() && self.quickest > self.round_trip + queue
    }

    /// How much longer than a lone batch the last ones took.
    pub(crate) fn queued(&self) -> Duration {
        self.quickest.saturating_sub(self.round_trip)
    }

    pub(crate) fn in_flight_bytes(&self) -> usize {
        usize::try_from(self.in_flight_bytes).unwrap_or(usize::MAX)
    }

    /// All bytes acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// The leader now sends shards. They take a third longer, and the links may carry more of them.
    pub fn lengthen(&mut self) {
        self.scale_route(4, 3);
        self.starts = true;
    }

    /// The leader sends whole bodies again. This undoes the longer round trip of [`lengthen`](Self::lengthen).
    pub fn shorten(&mut self) {
        self.scale_route(3, 4);
    }

    /// The highest recent rate. Bytes per second.
    pub(crate) fn rate(&self) -> u64 {
        self.rates[0].max(self.rates[1])
    }

    /// Batches travel in another form from now on, and the links should carry about this rate.
    pub(crate) fn expect_rate(&mut self, rate: u64) {
        (self.rates, self.probe) = ([rate; 2], Probe::default());
    }

    fn scale_route(&mut self, times: u32, by: u32) {
        self.round_trip = self.round_trip * times / by;
        self.usual = self.usual * times / by;
        // The batches in flight took the old route, so the window ignores their times.
        self.in_flight.iter_mut().for_each(|batch| batch.at = None);
    }

    /// When there will be room, although nothing is acknowledged before.
    pub fn room_at(&self, now: Time) -> Option<Time> {
        (self.next_at > now).then_some(self.next_at)
    }

    /// The time from sending a lone batch to its acknowledgement. Zero until it is measured.
    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// How many batches are in flight.
    pub(super) fn count(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether nothing is in flight.
    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    fn window(&self, now: Time) -> u64 {
        let probes = now < self.probe.until && !self.opens();
        let bytes = self.bytes();
        if probes {
            bytes.max(self.probe.bytes)
        } else {
            bytes
        }
    }

    /// How long batches take on average, unless the route has changed.
    fn round(&self) -> Duration {
        self.usual.clamp(self.expected(), self.expected() * 3)
    }

    /// How many bytes may be in flight.
    pub fn bytes(&self) -> u64 {
        self.carried_in(self.lasts())
    }

    /// How long the last batch in flight may take.
    fn lasts(&self) -> Duration {
        self.expected() + self.queue()
    }

    /// How many bytes all clients of a leader may have in flight, if `waiting` bytes wait at the leader.
    /// Their way has four delays, not three. It may be longer still, so they also get what the window
    /// has left.
    pub fn bytes_of_clients(&self, waiting: u64) -> u64 {
        let unused = self.bytes().saturating_sub(self.in_flight_bytes + waiting);
        self.carried_in(self.expected() * 4 / 3 + self.queue()) + unused
    }

    /// How many of these bytes may be in flight before the links have shown their rate.
    pub(crate) fn at_start(&self, bytes: u64) -> u64 {
        if self.starts { bytes } else { 0 }
    }

    /// How long the last batch in flight may wait for those before it.
    fn queue(&self) -> Duration {
        let expected = self.expected();
        // On a long route each round of the start is costly.
        if self.is_wide() || self.starts && expected > QUEUE_MAX * 2 {
            expected * 2
        } else if self.starts {
            expected
        } else {
            (expected / 2).min(QUEUE_MAX)
        }
    }

    /// Whether the window lasts three round trips: among near nodes, or while a grant bounds it.
    fn is_wide(&self) -> bool {
        self.granted < u64::MAX || self.is_near == Some(true)
    }

    /// Whether it grows fast, and needs no probes.
    fn opens(&self) -> bool {
        self.starts || self.is_wide()
    }

    /// What the links carry in this time, within the bounds.
    pub(crate) fn carried_in(&self, time: Duration) -> u64 {
        let shown = u128::from(self.rate()) * time.as_nanos() / SECOND;
        let window = u64::try_from(shown)
            .unwrap_or(u64::MAX)
            .max(self.at_start(self.first));
        let least = if self.round_trip.is_zero() { 8 } else { 2 };
        window.min(self.granted).max(self.batch_min * least)
    }

    /// The round trip that counts.
    pub(crate) fn expected(&self) -> Duration {
        self.round_trip.max(self.round_trip_min)
    }

    /// The receiver allows this much in flight. None: it has not said.
    pub fn limit(&mut self, bytes: Option<u64>) {
        self.granted = bytes.unwrap_or(u64::MAX);
    }

    /// A batch was sent. Each has a higher number than the one before. `busy`: whether more wait.
    pub fn on_sent(&mut self, number: u64, bytes: usize, busy: bool, now: Time) {
        self.add(number, bytes, busy, Some(now));
        if busy && self.round_trip > self.round_trip_min {
            self.pace(bytes, now);
        }
    }

    /// A batch was sent that others may have sent before. Its acknowledgement says nothing.
    pub fn on_sent_again(&mut self, number: u64, bytes: usize) {
        self.add(number, bytes, true, None);
    }

    fn add(&mut self, number: u64, bytes: usize, busy: bool, at: Option<Time>) {
        let (alone, bytes) = (self.in_flight.is_empty(), bytes as u64);
        self.in_flight_bytes += bytes;
        if let Some(now) = at.filter(|_| alone) {
            self.acknowledged_sent_at = now;
        }
        // More may wait elsewhere: the senders of these batches may have a window as well.
        let window = self.bytes();
        let half = self.in_flight_bytes * 2 >= window;
        self.busy = busy || half && window > self.batch_min * 2;
        self.in_flight.push_back(SentBatch {
            number,
            bytes,
            at,
            acknowledged: self.acknowledged,
            sending: at.map_or(Duration::ZERO, |now| now.since(self.acknowledged_sent_at)),
            alone,
            fills: self.busy && half,
        });
    }

    /// More waits, on a long route: the next batch leaves a little sooner than the links need it.
    fn pace(&mut self, bytes: usize, now: Time) {
        let rate = self.rate().max(1) * if self.opens() { 12 } else { 5 } / 4;
        let lasts = time_for(bytes as u64, rate);
        self.next_at = self.next_at.max(now) + lasts.min(self.round_trip / 4);
    }

    /// The batches up to this number are acknowledged.
    pub fn on_acknowledged_up_to(&mut self, number: u64, now: Time) {
        while let Some(first) = self.in_flight.front().map(|batch| batch.number)
            && first <= number
        {
            self.on_acknowledged(first, now);
        }
    }

    /// A batch is acknowledged. Returns whether it was in flight.
    pub fn on_acknowledged(&mut self, number: u64, now: Time) -> bool {
        let batch = self.take(number);
        if let Some(batch) = batch {
            self.measure(batch, now);
        }
        batch.is_some()
    }

    /// Nobody knows whether a batch arrived, and it no longer counts. Returns whether it was in
    /// flight.
    pub fn forget(&mut self, number: u64) -> bool {
        self.take(number).is_some()
    }

    fn take(&mut self, number: u64) -> Option<SentBatch> {
        // Each call of a bundle has an answer, and the first one took it.
        if self.in_flight.front()?.number > number {
            return None;
        }
        let place = self
            .in_flight
            .binary_search_by_key(&number, |batch| batch.number);
        let batch = self.in_flight.remove(place.ok()?)?;
        self.in_flight_bytes -= batch.bytes;
        Some(batch)
    }

    fn measure(&mut self, batch: SentBatch, now: Time) {
        self.acknowledged += batch.bytes;
        let Some(at) = batch.at else {
            return;
        };
        let took = now.since(at).max(Duration::from_nanos(1));
        let slower = self.quickest + self.quickest / 16 + Duration::from_millis(1);
        (self.quickest, self.newest) = (took.min(slower), Some(took));
        self.usual = (self.usual * 15 + took) / 16;
        self.measure_round_trip(batch, took, now);
        // Lone batches may have been slow by chance.
        let most = if self.starts {
            took * 5 / 4
        } else {
            self.usual
        };
        self.round_trip = self.round_trip.min(self.usual).min(most);
        self.acknowledged_sent_at = at;
        // After a stall many acknowledgements come at once, but the links carried no more than was sent.
        let span = took.max(batch.sending).as_nanos();
        let acknowledged = u128::from(self.acknowledged - batch.acknowledged);
        let rate = u64::try_from(acknowledged * SECOND / span).unwrap_or(u64::MAX);
        self.measure_rate(rate, batch.fills, now);
    }

    fn measure_rate(&mut self, rate: u64, fills: bool, now: Time) {
        let has_grown = rate / 9 > self.probe.rate / 8;
        if fills && (has_grown || now >= self.period_ends) {
            if has_grown && !self.opens() {
                // The links were not full, so something else delays the batches.
                let least = self.round().saturating_sub(self.queue());
                self.round_trip = self.round_trip.max(least);
            }
            self.rates = [rate, self.rates[0]];
            let rounds = if self.opens() { 0 } else { PROBE_ROUNDS };
            let time = self.round().max(self.lasts()) + self.queue();
            self.probe = Probe {
                until: now + self.round() * rounds,
                bytes: self.carried_in(time).max(self.bytes() + self.batch_min),
                rate: self.rate(),
            };
            self.period_ends = now + self.round() * PERIOD_ROUNDS;
        }
        self.rates[0] = self.rates[0].max(rate);
    }

    fn measure_round_trip(&mut self, batch: SentBatch, took: Duration, now: Time) {
        let expected = self.expected();
        if self.round_trip.is_zero() {
            // It may be long by chance. So the next lone batches count as well.
            (self.round_trip, self.usual, self.measure_at) = (took, took, now + MEASURE_EVERY);
        } else if batch.alone && (self.starts || now >= self.measure_at) {
            match self.first_round_trip.take() {
                Some(first) => {
                    (self.round_trip, self.measure_at) = (first.max(took), now + MEASURE_EVERY);
                    self.usual = self.round_trip;
                    self.starts |= self.expected() > expected * 2;
                }
                None => self.first_round_trip = Some(took),
            }
        } else {
            // The start ends when even quick batches queue.
            self.starts &= self.quickest < expected + (expected / 2).min(QUEUE_MAX);
            let measured_lately = self.measure_at > now + (MEASURE_EVERY - MEASURE_EVERY_MIN);
            if self.usual > expected * 3 && !measured_lately {
                self.measure_at = self.measure_at.min(now);
            }
        }
    }

    /// Forgets all batches. What was measured stays.
    pub fn clear(&mut self) {
        self.in_flight.clear();
        self.in_flight_bytes = 0;
    }
}

/// How long these bytes take at a rate of bytes per second.
fn time_for(bytes: u64, rate: u64) -> Duration {
    let nanos = u128::from(bytes) * SECOND / u128::from(rate.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
#[path = "congestion_window_tests.rs"]
mod tests;
