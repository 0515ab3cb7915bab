//! The thread that looks after a node's files. Its jobs are futures, which take turns.
//!
//! | job | what it does |
//! |---|---|
//! | `census` | tells the other nodes what this one has, and counts the copies |
//! | `space` | compares the free space with what all stores need next |
//! | `retention` | removes old decrees |
//! | `repair` | fetches the decrees that the shelf lacks |
//! | `scrub` | reads the order, the journal and the snapshots, and mends what is damaged |
//!
//! Each turn polls all jobs, so nothing here needs a waker.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_util::future::{join3, join5};

use super::retention::Retention;
use super::shared::KeptOrder;
use super::shelf::Shelf;
use super::{census, repair, scrub, space};
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::node::setup::tunables::NodeOptions;
use crate::order::Learners;
use crate::order::inquiry::{Holders, Inquiry};
use crate::order::messages::{Answer, Question};
use crate::platform::{self, Next, Task};
use crate::types::NodeId;

/// How long a node waits for an answer, unless the last ones came too late. That may double thrice.
const PATIENCE: Duration = Duration::from_secs(3);
const DOUBLINGS_MAX: u32 = 3;
const PAUSE: Duration = Duration::from_millis(20);

/// What the jobs share.
pub(super) struct Upkeep {
    pub order: Arc<KeptOrder>,
    pub shelf: Arc<Shelf>,
    pub retention: Mutex<Retention>,
    /// Whether the scrub of the journal needs a window of decrees.
    pub wants_window: AtomicBool,
    /// The earliest time for which a job waits.
    due: Mutex<Option<Instant>>,
    doublings: Mutex<u32>,
}

pub(super) struct UpkeepTask {
    upkeep: Arc<Upkeep>,
    jobs: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl UpkeepTask {
    pub fn new(order: Arc<KeptOrder>, shelf: Arc<Shelf>, options: &NodeOptions) -> UpkeepTask {
        let upkeep = Arc::new(Upkeep {
            retention: Mutex::new(Retention::new(&order, options)),
            order,
            shelf,
            wants_window: AtomicBool::new(false),
            due: Mutex::default(),
            doublings: Mutex::default(),
        });
        let (own, segment_bytes) = (Arc::clone(&upkeep), space::segment_bytes(options));
        let jobs = Box::pin(async move {
            let own = &*own;
            own.until(|| own.order.has_started.load(Ordering::Acquire))
                .await;
            own.shelf.sweep(true);
            scrub::survey(own).await;
            let scrub = join3(scrub::order(own), scrub::suspects(own), scrub::state(own));
            let (space, census) = (space::watch(own, segment_bytes), census::run(own));
            join5(space, Retention::run(own), census, repair::run(own), scrub).await;
        });
        UpkeepTask { upkeep, jobs }
    }
}

impl Task for UpkeepTask {
    fn turn(&mut self, _: Instant, is_stopping: bool) -> Next {
        let context = &mut Context::from_waker(Waker::noop());
        if is_stopping || self.jobs.as_mut().poll(context).is_ready() {
            return Next::Never;
        }
        lock(&self.upkeep.due)
            .take()
            .map_or(Next::WhenWoken, Next::At)
    }
}

impl Upkeep {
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
