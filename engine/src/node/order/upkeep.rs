//! What the jobs of the upkeep share: the files, a way to wait, and a way to ask other nodes.

use std::future::poll_fn;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use super::erasure_pace::ErasurePace;
use super::repair_progress::RepairProgress;
use super::scrub_state::ScrubState;
use super::shared::KeptOrder;
use super::shelf::Shelf;
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::order::links::{Asked, Links, Replier};
use crate::platform;
use crate::types::{NodeId, Time};

pub(super) struct Upkeep {
    pub order: Arc<KeptOrder>,
    pub shelf: Arc<Shelf>,
    pub scrub: ScrubState,
    pub erasure: ErasurePace,
    pub repair: Mutex<RepairProgress>,
    /// Whether the journal's scrub needs a window of NOOPs to make corrupt votes obsolete.
    pub needs_noop_fill: AtomicBool,
    /// The earliest time for which a job waits.
    due: Mutex<Option<Instant>>,
    /// The zero of the clock that the [`Links`] implementation reports.
    started: OnceLock<Instant>,
}

impl Upkeep {
    pub fn new(order: Arc<KeptOrder>, shelf: Arc<Shelf>, scrub: ScrubState) -> Upkeep {
        Upkeep {
            order,
            shelf,
            scrub,
            erasure: ErasurePace::default(),
            repair: Mutex::default(),
            needs_noop_fill: AtomicBool::new(false),
            due: Mutex::default(),
            started: OnceLock::new(),
        }
    }

    /// Delivers the received answers, so that their arrival time is right even if their job sleeps.
    pub fn begin_turn(&self) {
        self.order.peers.deliver(self.time());
    }

    fn time(&self) -> Time {
        Time(0) + platform::since(*self.started.get_or_init(platform::now))
    }

    /// When the next turn is due, if a job waits for a time.
    pub fn take_due(&self) -> Option<Instant> {
        lock(&self.due).take()
    }

    /// Waits for this long, and at least until the other jobs have had a turn.
    pub async fn sleep(&self, time: Duration) {
        let until = platform::now() + time;
        let mut has_waited = false;
        poll_fn(|_| {
            if std::mem::replace(&mut has_waited, true) && platform::now() >= until {
                return Poll::Ready(());
            }
            self.wake_at(until);
            Poll::Pending
        })
        .await;
    }

    /// Waits for a condition. The code that makes it true must wake the upkeep's thread.
    pub async fn until(&self, condition: impl Fn() -> bool) {
        poll_fn(|_| {
            if condition() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    fn wake_at(&self, at: Instant) {
        let mut due = lock(&self.due);
        *due = Some(due.map_or(at, |due| due.min(at)));
    }
}

impl Links for &Upkeep {
    /// Readers avoid asking the leader. The upkeep may ask it, so it names this node instead.
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        (self.order.configuration(), self.order.me)
    }

    /// Delivers the received answers first, so that none seems late because the upkeep was busy.
    fn now(&self) -> Time {
        let now = self.time();
        if self.order.peers.deliver(now) {
            // The answers may be for a job that was already polled in this turn.
            self.order.peers.wake_upkeep();
        }
        now
    }

    fn send(&mut self, node: NodeId, asked: Asked, replier: Replier) {
        self.order.peers.ask(node, asked, replier);
    }

    /// Waits for one turn. An answer wakes the thread before `until`.
    async fn wait(&mut self, until: Time) {
        self.wake_at(platform::now() + until.since(self.now()));
        let mut has_waited = false;
        poll_fn(|_| match std::mem::replace(&mut has_waited, true) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }
}
