//! How many bytes a client or a leader sends now, or when it sends next (protocol.md section 3, *In
//! flight*). A *batch* is a bundle of the client, or a decree of the leader.
//!
//! | what waits | it leaves |
//! |---|---|
//! | anything, while nothing is in flight | at once |
//! | more than the [`CongestionWindow`] has room for | with an answer |
//! | half a *full* batch or more | at once, so that client, links, disks and execution overlap |
//! | less, on a LAN | when nothing is in flight: it would only queue for processors and disks. An idle leader overlaps two tiny batches |
//! | less, on a longer route | a *gap* after the last batch, which is short while no batches queue |
//! | less, while the leader says that processors are the limit | after the gap that it asks for, or when nothing is in flight |

use std::time::Duration;

use crate::timing::congestion_window::CongestionWindow;
use crate::types::Time;

/// So many full batches share what a sender has.
const PARTS: usize = 8;
/// A full batch has at least this many bytes for each node, because each node adds to the fixed cost. A new
/// client may send as many at once.
const FULL_BYTES_PER_NODE: usize = 48 << 10;
/// A leader on a LAN overlaps two batches that have at most this many bytes together.
const LIGHT_BYTES: usize = 4 << 10;
/// At most this many small batches leave in one round trip.
pub(crate) const BATCHES_MAX: u32 = 64;
/// A client with a shorter round trip is on the LAN of its nodes.
const LAN: Duration = Duration::from_millis(5);
/// The shortest round trip that counts for a leader's window.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(25);
/// A client's bundle may always have this many bytes.
const BUNDLE_MIN: u64 = 512;
/// The same while processors are the limit. Small bundles would keep the rate low, the rate would keep
/// windows and grants small, and these the bundles.
const CROWDED_BUNDLE_MIN: u64 = 16 << 10;
/// The longest gap that a leader can ask for.
const CROWDED_GAP_MAX: Duration = Duration::from_millis(200);
/// How long a grant, a notice or a quick answer counts. While their cause lasts, new ones come much sooner.
const SIGN_LASTS: Duration = Duration::from_secs(2);

/// What may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// A batch of this many bytes, or of one item.
    Bytes(usize),
    /// Nothing until an answer comes, or until this time.
    Until(Option<Time>),
}

#[derive(Debug)]
pub struct Pacer {
    pub window: CongestionWindow,
    /// A leader knows this from its pings.
    pub(crate) is_on_lan: Option<bool>,
    nodes: usize,
    gap_min: Duration,
    sent_at: Time,
    /// The leader has asked its client to send nothing before this time.
    held_until: Time,
    granted_until: Option<Time>,
    /// A quick answer has shown a LAN. The round trip may have been measured while processors were busy, and
    /// overlapping batches would keep them busy.
    quick_until: Option<Time>,
    /// The gap that a crowded leader has asked for, and until when.
    crowding: Option<(Duration, Time)>,
}

impl Pacer {
    pub fn of_client(nodes: usize) -> Pacer {
        // Its leader may have many other clients. Answers that are slow because of them must not close
        // the window.
        let mut window = CongestionWindow::new(BUNDLE_MIN, ROUND_TRIP_MIN * 2);
        window.first = FULL_BYTES_PER_NODE as u64;
        // More bundles would wait longer for processors than their calls wait here.
        Pacer::new(window, nodes, Duration::from_millis(2))
    }

    pub(crate) fn of_leader(nodes: usize) -> Pacer {
        // The smallest batch has about what a node sends to another one for each decree, besides the body.
        let batch_min = 256 * nodes.max(8) as u64;
        let mut window = CongestionWindow::new(batch_min, ROUND_TRIP_MIN);
        window.first = batch_min * 8;
        Pacer::new(window, nodes, Duration::ZERO)
    }

    fn new(window: CongestionWindow, nodes: usize, gap_min: Duration) -> Pacer {
        Pacer {
            window,
            is_on_lan: None,
            nodes,
            gap_min,
            sent_at: Time(0),
            held_until: Time(0),
            granted_until: None,
            quick_until: None,
            crowding: None,
        }
    }

    /// `waiting`: the bytes that are ready to leave.
    pub fn room(&mut self, waiting: usize, now: Time) -> Room {
        if self.granted_until.take_if(|until| *until <= now).is_some() {
            self.window.limit(None);
        }
        self.quick_until.take_if(|until| *until <= now);
        if self.crowding.is_some_and(|(_, until)| until <= now) {
            self.end_crowding();
        }
        if self.window.newest.take().is_some_and(|took| took < LAN) {
            self.quick_until = Some(now + SIGN_LASTS);
        }
        if now < self.held_until {
            return Room::Until(Some(self.held_until));
        }
        let Some(most) = self.window.room_for(waiting, now) else {
            return Room::Until(self.window.room_at(now));
        };
        let part = (self.window.in_flight_bytes() + waiting) / PARTS;
        let full = most.min(part.max(FULL_BYTES_PER_NODE * self.nodes));
        // Half will do, or a leader would hold back the full bundle of a client.
        let is_large = waiting >= full / 2;
        if is_large || self.is_idle(waiting) || self.sent_at + self.gap() <= now {
            Room::Bytes(full)
        } else {
            Room::Until(Some(self.gathers_until()))
        }
    }

    /// A client on a LAN waits for the answer to its last bundle. So its leader does not wait again, while
    /// it has little to do and nothing queues.
    fn is_idle(&self, waiting: usize) -> bool {
        let is_light = self.window.in_flight_bytes() + waiting <= LIGHT_BYTES;
        self.window.is_empty()
            || self.is_on_lan == Some(true)
                && is_light
                && self.window.count() == 1
                && !self.window.queues()
    }

    /// The most bytes of an item that the links can take as one batch.
    pub fn item_bytes(&self, now: Time) -> usize {
        self.window.batch_bytes(now)
    }

    /// When a small batch leaves at the latest, unless the links are full.
    pub fn gathers_until(&self) -> Time {
        if self.window.is_empty() {
            return self.held_until;
        }
        self.held_until.max(self.sent_at + self.gap())
    }

    fn gap(&self) -> Duration {
        let asked = self.crowding.map_or_default(|(gap, _)| gap);
        self.own_gap().max(asked)
    }

    fn own_gap(&self) -> Duration {
        let (round_trip, is_granted) = (self.window.round_trip(), self.granted_until.is_some());
        let is_short = !round_trip.is_zero() && round_trip < LAN || self.quick_until.is_some();
        if self.is_on_lan.unwrap_or(is_short && !is_granted) {
            // The answer comes first, unless it is lost.
            return LAN.max(round_trip * 4);
        }
        let gap = self.window.queued() * 2;
        let least = self.gap_min.max(round_trip / BATCHES_MAX);
        // Among distant nodes, a call that is not answered tentatively looks like one that was queued.
        if is_granted { gap.min(least * 4) } else { gap }.max(least)
    }

    /// A batch has left. `is_busy`: whether more waits.
    pub fn on_sent(&mut self, number: u64, bytes: usize, is_busy: bool, now: Time) {
        self.window.on_sent(number, bytes, is_busy, now);
        self.sent_at = now;
    }

    /// A leader's pings have measured these round trips to a quorum: the shortest recent one, and the newest.
    /// `was_on_lan`: whether one of the last minutes showed a LAN.
    pub(crate) fn on_pings(&mut self, [shortest, newest]: [Duration; 2], was_on_lan: bool) {
        let is_short = |took| took * 2 < ROUND_TRIP_MIN;
        self.window.is_near = Some(is_short(shortest));
        // A ping that waits behind batches says nothing about the route.
        let is_loaded = self.window.in_flight_bytes() > FULL_BYTES_PER_NODE;
        let stays = is_loaded && is_short(shortest) && self.is_on_lan == Some(true);
        self.is_on_lan = Some(was_on_lan && (is_short(newest) || stays));
    }

    /// The least that a leader grants at first, so that all `listed` clients may begin together.
    pub(crate) fn first_grant(&self, listed: usize) -> u64 {
        self.window
            .at_start((FULL_BYTES_PER_NODE / listed.max(1)) as u64)
    }

    /// The leader allows its client this many bytes in flight. `u32::MAX` ends its grant.
    pub fn on_grant(&mut self, bytes: u64, now: Time) {
        // This outlasts the grant, which full links may fail to renew.
        self.window.first = bytes.min(FULL_BYTES_PER_NODE as u64);
        let bytes = Some(bytes).filter(|bytes| *bytes < u32::MAX.into());
        self.window.limit(bytes);
        self.granted_until = bytes.map(|_| now + SIGN_LASTS);
    }

    /// Processors limit the cluster, and the leader asks for this gap. An answer ends each gap, so a
    /// lying leader gains nothing that it could not get by delaying the answer.
    pub fn on_crowding(&mut self, gap: Duration, now: Time) {
        self.crowding = Some((gap.min(CROWDED_GAP_MAX), now + SIGN_LASTS));
        self.window.batch_min = CROWDED_BUNDLE_MIN;
    }

    fn end_crowding(&mut self) {
        if self.crowding.take().is_some() {
            self.window.batch_min = BUNDLE_MIN;
        }
    }

    /// The leader has refused a bundle.
    pub fn hold_until(&mut self, until: Time) {
        self.held_until = until;
    }

    /// The time of the quickest recent answers. Zero before the first one.
    pub fn quickest(&self) -> Duration {
        self.window.quickest
    }

    pub fn held_until(&self) -> Time {
        self.held_until
    }

    /// The wishes of the old leader are void.
    pub fn on_new_leader(&mut self) {
        (self.held_until, self.granted_until, self.sent_at) = (Time(0), None, Time(0));
        self.end_crowding();
        self.window.limit(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Whether a small batch follows one that has been in flight for a round trip of 1 ms.
    fn overlaps(in_flight: usize, newest_ping: Duration) -> bool {
        let mut pacer = Pacer::of_leader(4);
        pacer.on_pings([MS / 2; 2], true);
        pacer.on_sent(1, 1 << 20, false, Time(0));
        let now = Time(0) + MS;
        pacer.window.on_acknowledged(1, now);
        pacer.on_sent(2, in_flight, false, now);
        pacer.on_pings([MS / 2, newest_ping], true);
        matches!(pacer.room(100, now + MS), Room::Bytes(_))
    }

    #[test]
    fn one_quick_answer_shows_a_client_its_lan_for_a_while() {
        let (mut pacer, mut now, mut number) = (Pacer::of_client(4), Time(0), 0);
        let mut overlaps_after = |took: Duration| {
            number += 2;
            pacer.on_sent(number, 100, false, now);
            pacer.on_sent(number + 1, 100, false, now);
            now = now + took;
            pacer.window.on_acknowledged(number, now);
            let room = pacer.room(100, now);
            pacer.window.forget(number + 1);
            matches!(room, Room::Bytes(_))
        };
        assert!((0..10).all(|_| overlaps_after(MS * 8)));
        assert!(!overlaps_after(MS * 9 / 2));
        assert!(!(0..200).any(|_| overlaps_after(MS * 8)));
        assert!((0..100).any(|_| overlaps_after(MS * 8)));
    }

    #[test]
    fn a_distant_client_gathers_calls_for_two_milliseconds() {
        let (mut pacer, now) = (Pacer::of_client(4), Time(0) + MS * 30);
        pacer.on_sent(1, 100, false, Time(0));
        pacer.window.on_acknowledged(1, now);
        pacer.on_sent(2, 100, false, now);
        assert_eq!(pacer.room(100, now + MS), Room::Until(Some(now + MS * 2)));
    }

    #[test]
    fn an_idle_leader_overlaps_two_tiny_batches_and_no_more() {
        assert!(overlaps(100, MS));
        let mut pacer = Pacer::of_leader(4);
        pacer.on_pings([MS / 2; 2], true);
        pacer.on_sent(1, 100, false, Time(0));
        pacer.on_sent(2, 100, false, Time(0));
        assert!(matches!(pacer.room(100, Time(0) + MS), Room::Until(_)));
    }

    /// Its first answer was slow, so the client believes in a long route.
    #[test]
    fn a_crowded_client_sends_one_large_bundle_for_each_answer() {
        let mut pacer = Pacer::of_client(4);
        let now = Time(0) + MS * 300;
        pacer.on_sent(1, 600, false, Time(0));
        pacer.window.on_acknowledged(1, now);
        pacer.on_grant(1000, now);
        pacer.on_sent(2, 400, false, now);
        assert_eq!(pacer.room(600, now + MS * 20), Room::Bytes(512));

        pacer.on_crowding(Duration::MAX, now);
        assert_eq!(
            pacer.room(600, now + MS * 20),
            Room::Until(Some(now + CROWDED_GAP_MAX))
        );
        pacer.window.on_acknowledged(2, now + MS * 30);
        assert_eq!(pacer.room(6000, now + MS * 30), Room::Bytes(16 << 10));
        pacer.room(0, now + SIGN_LASTS);
        assert_eq!((pacer.crowding, pacer.window.batch_min), (None, BUNDLE_MIN));
    }

    #[test]
    fn a_longer_route_ends_the_lan_and_a_queue_does_not() {
        assert!(!overlaps(LIGHT_BYTES, MS));
        assert!(overlaps(LIGHT_BYTES, MS * 40));
        assert!(!overlaps(1 << 20, MS * 40));
    }
}
