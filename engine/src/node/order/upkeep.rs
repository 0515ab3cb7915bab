//! What the jobs of the upkeep share: the files, a way to wait, and a way to ask other nodes.

use std::future::poll_fn;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};

use super::scrub_state::ScrubState;
use super::shared::KeptOrder;
use super::shelf::Shelf;
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::order::Learners;
use crate::order::inquiry::{Holders, Inquiry};
use crate::order::messages::{Answer, Question};
use crate::platform;
use crate::types::NodeId;

/// How long a node waits for an answer, unless the last ones came too late. That may double thrice.
const PATIENCE: Duration = Duration::from_secs(3);
const DOUBLINGS_MAX: u32 = 3;
const PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Upkeep {
    pub order: Arc<KeptOrder>,
    pub shelf: Arc<Shelf>,
    pub scrub: ScrubState,
    /// Whether the scrub of the journal needs a window of decrees.
    pub wants_window: AtomicBool,
    /// The earliest time for which a job waits.
    due: Mutex<Option<Instant>>,
    doublings: Mutex<u32>,
}

impl Upkeep {
    pub fn new(order: Arc<KeptOrder>, shelf: Arc<Shelf>, scrub: ScrubState) -> Upkeep {
        Upkeep {
            order,
            shelf,
            scrub,
            wants_window: AtomicBool::new(false),
            due: Mutex::default(),
            doublings: Mutex::default(),
        }
    }

    /// When the next turn is due, if a job waits for a time.
    pub fn take_due(&self) -> Option<Instant> {
        lock(&self.due).take()
    }

    /// Waits for this long, and at least until the other jobs have had a turn.
    pub async fn sleep(&self, time: Duration) {
        let (until, mut has_waited) = (platform::now() + time, false);
        poll_fn(|_| {
            if std::mem::replace(&mut has_waited, true) && platform::now() >= until {
                return Poll::Ready(());
            }
            self.wake_at(until);
            Poll::Pending
        })
        .await;
    }

    /// Whoever makes `holds` true must wake the thread.
    pub async fn until(&self, holds: impl Fn() -> bool) {
        poll_fn(|_| {
            if holds() {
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

    async fn exchange(&self, node: NodeId, encode: impl FnOnce(u64) -> Vec<u8>) -> Option<Answer> {
        let awaited = self.order.peers.ask(node, encode);
        let asked_at = platform::now();
        let until = asked_at + PATIENCE * (1 << *lock(&self.doublings));
        let answer = poll_fn(|_| match awaited.answer() {
            None if platform::now() < until => {
                self.wake_at(until);
                Poll::Pending
            }
            answer => Poll::Ready(answer),
        });
        let answer = answer.await;
        let mut doublings = lock(&self.doublings);
        match answer {
            None => *doublings = DOUBLINGS_MAX.min(*doublings + 1),
            Some(_) if platform::since(asked_at) < PATIENCE / 2 => *doublings = 0,
            Some(_) => {}
        }
        answer
    }
}

impl Learners for Upkeep {
    /// It spares no leader.
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        (self.order.configuration(), self.order.me)
    }

    fn ask(&self, node: NodeId, question: Question) -> impl Future<Output = Option<Answer>> {
        self.exchange(node, move |id| question.to_bytes(id))
    }

    fn pause(&self) -> impl Future<Output = ()> {
        self.sleep(PAUSE)
    }
}

impl Holders for Upkeep {
    fn inquire(&self, node: NodeId, inquiry: Inquiry) -> impl Future<Output = Option<Answer>> {
        self.exchange(node, move |id| inquiry.to_bytes(id))
    }
}
