//! Decides how many bundles a client has under way. If the leader orders them together anyway,
//! fewer are better.
//!
//! | bundles of this client in one decree | the client | room |
//! |---|---|---|
//! | one | sends a bundle as soon as there is a call | grows by 1/16 per decree |
//! | two | gained nothing by sending them apart: it collects calls for one bundle | one less than are under way |
//!
//! A bundle costs its sender and each receiver about as much as ten calls in it: a packet, a
//! wake-up, a proof, a digest. If the cluster has time for it, that is the price of not waiting. If
//! two bundles end in one decree, the leader was busy. The client then holds calls back until an
//! answer comes, and the cluster still orders them no later. On a machine with too few cores for
//! its nodes this reduces the latency of an open loop by a sixth.
//!
//! *Bounds.* One to `ROOM_MAX` bundles are under way. The client holds calls back for at most
//! twice the time of a quick answer plus `PATIENCE`, because the bundle may be lost. If even quick
//! answers take more than 2 ms, it holds them back for a small part of that time. If bundles
//! do get lost, the patience becomes rare (`AdaptiveDelay`). It saves timers: a timer that ends
//! before the kernel's next tick needs the hardware, which is slow on a virtual machine. At a tenth
//! of the peak load such timers took a quarter of each decree's time.

use std::time::Duration;

use crate::timing::adaptive_delay::AdaptiveDelay;
use crate::types::{Decree, Time};

/// The most bundles under way.
const ROOM_MAX: u32 = 256;
/// Far from the nodes, collected calls wait for this part of a quick answer.
const PART: u32 = 16;
/// If even quick answers take longer, calls wait for a small part of that time, not for an answer.
const NEAR: Duration = Duration::from_millis(2);
/// The additional time that collected calls wait for a late answer.
const PATIENCE: Duration = Duration::from_millis(8);
/// So many decrees with one bundle offset one decree with two.
const APART: u32 = 16;

/// The bundles of one client. They have numbers.
#[derive(Debug)]
pub(super) struct Bundling {
    /// The newest bundle, and when it was sent.
    sent: u64,
    at: Time,
    /// The newest bundle with a call that has ended.
    ended: u64,
    /// The number of bundles that may be under way, times [`APART`].
    room: u32,
    /// The decree and bundle of the last answer, and whether that decree had a second bundle.
    ordered: (Decree, u64),
    together: bool,
    /// The time of quick answers, as the window has measured it. `None` before the first answer.
    quick: Option<Duration>,
    /// Whether collected calls wait for a late answer.
    adaptive_delay: AdaptiveDelay,
    patient: bool,
}

impl Bundling {
    pub(super) fn new() -> Bundling {
        Bundling {
            sent: 0,
            at: Time(0),
            ended: 0,
            room: ROOM_MAX * APART,
            ordered: (Decree::NONE, 0),
            together: false,
            quick: None,
            adaptive_delay: AdaptiveDelay::default(),
            patient: true,
        }
    }

    /// The number of the next bundle.
    pub(super) fn filling(&self) -> u64 {
        self.sent + 1
    }

    pub(super) fn sent(&mut self, now: Time) {
        if self.patient && self.has_no_room() && self.gathers_until() <= now {
            self.adaptive_delay.on_timeout();
        }
        self.patient = self.adaptive_delay.waits();
        self.sent += 1;
        self.at = now;
    }

    /// Learns from the answer to a call that was sent once. `quick`: how long a lone bundle takes.
    pub(super) fn on_answer(&mut self, bundle: u64, decree: Decree, quick: Duration) {
        self.quick = Some(quick);
        let (last, other) = self.ordered;
        if decree != last {
            if !self.together {
                self.room = (self.room + 1).min(ROOM_MAX * APART);
            }
            self.together = false;
        } else if bundle != other && !self.together {
            self.together = true;
            // Only the room that was used says anything.
            let under_way = u32::try_from(self.sent - self.ended).unwrap_or(ROOM_MAX);
            let taken = self.room.min(under_way.saturating_mul(APART));
            self.room = taken.saturating_sub(APART).max(APART);
        }
        self.ordered = (decree, bundle);
    }

    /// A call of a bundle has ended, with or without an answer.
    pub(super) fn ended(&mut self, bundle: u64) {
        if bundle > self.ended {
            self.ended = bundle;
            if self.patient {
                self.adaptive_delay.on_success();
            }
        }
    }

    /// Whether a later bundle was answered before this one.
    pub(super) fn is_overtaken(&self, bundle: u64) -> bool {
        bundle < self.ended
    }

    /// The leader has changed: the client stops waiting for answers to earlier bundles.
    pub(super) fn forget(&mut self) {
        self.ended = self.sent;
    }

    /// Until when the client collects calls, unless an answer comes before.
    pub(super) fn gathers_until(&self) -> Time {
        match self.quick {
            Some(quick) if self.has_no_room() && quick > NEAR => self.at + quick / PART,
            Some(quick) if self.has_no_room() => {
                let patience = if self.patient {
                    PATIENCE
                } else {
                    Duration::ZERO
                };
                self.at + quick * 2 + patience
            }
            _ => Time(0),
        }
    }

    fn has_no_room(&self) -> bool {
        self.sent - self.ended >= u64::from(self.room / APART)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOK: Duration = Duration::from_micros(300);

    fn send(bundling: &mut Bundling, at: u64) -> u64 {
        let number = bundling.filling();
        bundling.sent(Time(at));
        number
    }

    fn end(bundling: &mut Bundling, bundle: u64, decree: u64) {
        bundling.on_answer(bundle, Decree(decree), TOOK);
        bundling.ended(bundle);
    }

    /// A client that has learned to send one bundle at a time.
    fn one_at_a_time() -> Bundling {
        let mut bundling = Bundling::new();
        for decree in 1..=u64::from(ROOM_MAX) {
            let pair = [send(&mut bundling, decree), send(&mut bundling, decree)];
            for bundle in pair {
                end(&mut bundling, bundle, decree);
            }
        }
        bundling
    }

    #[test]
    fn bundles_in_decrees_of_their_own_are_sent_at_once() {
        let mut bundling = Bundling::new();
        for number in 1..=1_000 {
            assert_eq!(bundling.gathers_until(), Time(0), "{number}");
            send(&mut bundling, number);
            if let Some(answered) = number.checked_sub(10) {
                end(&mut bundling, answered, answered);
            }
        }
    }

    #[test]
    fn calls_are_collected_if_the_leader_orders_bundles_together() {
        let mut bundling = one_at_a_time();
        let last = send(&mut bundling, 1_000);
        assert_eq!(bundling.gathers_until(), Time(1_000) + 2 * TOOK + PATIENCE);
        end(&mut bundling, last, 100);
        assert_eq!(bundling.gathers_until(), Time(0));
        // Single bundles have decrees of their own, so after a while the client tries two again.
        for decree in 101..=100 + u64::from(APART) {
            let bundle = send(&mut bundling, decree);
            end(&mut bundling, bundle, decree);
        }
        send(&mut bundling, 2_000);
        assert_eq!(bundling.gathers_until(), Time(0));
    }

    #[test]
    fn unused_room_is_lost_at_once() {
        let mut bundling = Bundling::new();
        let bundles = [1, 2, 3].map(|now| send(&mut bundling, now));
        for bundle in &bundles[..2] {
            end(&mut bundling, *bundle, 1);
        }
        // Only the third may be under way.
        assert_ne!(bundling.gathers_until(), Time(0));
        end(&mut bundling, bundles[2], 2);
        assert_eq!(bundling.gathers_until(), Time(0));
    }

    #[test]
    fn a_first_bundle_and_a_new_leader_need_no_wait() {
        let mut bundling = Bundling::new();
        for decree in 1..=10 * u64::from(ROOM_MAX) {
            let pair = [send(&mut bundling, decree), send(&mut bundling, decree)];
            for bundle in pair {
                end(&mut bundling, bundle, decree);
            }
            assert_eq!(bundling.gathers_until(), Time(0));
        }
        send(&mut bundling, 1_000);
        assert_ne!(bundling.gathers_until(), Time(0));
        bundling.forget();
        assert_eq!(bundling.gathers_until(), Time(0));
    }

    #[test]
    fn lost_bundles_end_the_patience() {
        let mut bundling = one_at_a_time();
        let lost = send(&mut bundling, 1_000);
        let until = bundling.gathers_until();
        assert_eq!(until, Time(1_000) + 2 * TOOK + PATIENCE);
        let next = send(&mut bundling, until.0);
        assert_eq!(bundling.gathers_until(), until + 2 * TOOK);
        end(&mut bundling, lost, 1_000);
        end(&mut bundling, next, 1_001);
        for number in 1..=64 {
            let now = until.0 + number;
            let bundle = send(&mut bundling, now);
            let patience = if number < 64 {
                Duration::ZERO
            } else {
                PATIENCE
            };
            assert_eq!(
                bundling.gathers_until(),
                Time(now) + 2 * TOOK + patience,
                "{number}"
            );
            end(&mut bundling, bundle, 1_001);
        }
    }
}
