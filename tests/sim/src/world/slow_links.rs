//! The links of a follower whose answers take time. Answers overtake each other, the follower's
//! pauses end before some of them, and the world may change in the middle of a read.
//!
//! The follower has a clock of its own, so that its timeouts also come in a world at rest.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use twostep_engine::configuration::Configuration;
use twostep_engine::order::Learners;
use twostep_engine::order::messages::{Answer, Question};
use twostep_engine::types::NodeId;

use super::World;
use crate::random::Random;

/// A client's pause, and how long it waits for an answer that is lost.
const PAUSE: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct SlowLinks {
    view: RefCell<(Arc<Configuration>, NodeId)>,
    now: Cell<Duration>,
    waits: RefCell<Vec<Rc<RefCell<Wait>>>>,
}

/// A question in flight, or a pause.
#[derive(Default)]
struct Wait {
    unsent: Option<(NodeId, Question)>,
    answer: Option<Answer>,
    ends_at: Duration,
    has_ended: bool,
    waker: Option<Waker>,
}

impl SlowLinks {
    async fn wait(&self, wait: Wait) -> Option<Answer> {
        let wait = Rc::new(RefCell::new(wait));
        self.waits.borrow_mut().push(Rc::clone(&wait));
        poll_fn(|context| {
            let mut wait = wait.borrow_mut();
            if wait.has_ended {
                return Poll::Ready(wait.answer.take());
            }
            wait.waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Ends the next wait. Returns false if none ends by `until`.
    fn advance(&self, until: Duration) -> bool {
        let mut waits = self.waits.borrow_mut();
        waits.sort_by_key(|wait| std::cmp::Reverse(wait.borrow().ends_at));
        assert!(!waits.is_empty(), "a follower waits for nothing");
        let Some(next) = waits.pop_if(|wait| wait.borrow().ends_at <= until) else {
            self.now.set(until);
            return false;
        };
        let mut next = next.borrow_mut();
        self.now.set(next.ends_at);
        next.has_ended = true;
        next.waker.take().into_iter().for_each(Waker::wake);
        true
    }
}

impl Learners for SlowLinks {
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        self.view.borrow().clone()
    }

    async fn ask(&self, node: NodeId, question: Question) -> Option<Answer> {
        let unsent = Some((node, question));
        self.wait(Wait {
            unsent,
            ..Wait::default()
        })
        .await
    }

    async fn pause(&self) {
        let ends_at = self.now.get() + PAUSE;
        self.wait(Wait {
            ends_at,
            ..Wait::default()
        })
        .await;
    }
}

impl World<'_> {
    pub(super) fn slow_links(&self) -> SlowLinks {
        SlowLinks {
            view: RefCell::new(self.view()),
            now: Cell::default(),
            waits: RefCell::default(),
        }
    }

    /// Runs `work`, which uses `links`, to its end.
    pub(super) fn finish_slowly<T>(
        &mut self,
        links: &SlowLinks,
        work: impl Future<Output = T>,
        random: &mut Random,
    ) -> T {
        let done = self.run_slowly(links, std::pin::pin!(work), Duration::MAX, random);
        done.expect("each wait ends")
    }

    /// Runs `work`, which uses `links`, for this long. Returns its result if it has ended.
    pub(super) fn run_slowly<T>(
        &mut self,
        links: &SlowLinks,
        mut work: Pin<&mut (impl Future<Output = T> + ?Sized)>,
        lasting: Duration,
        random: &mut Random,
    ) -> Option<T> {
        let (before, _) = links.view.replace(self.view());
        if before.epoch() != self.configuration.epoch() {
            self.reached.note("epoch began during a read");
        }
        let until = links.now.get().saturating_add(lasting);
        loop {
            if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Some(done);
            }
            self.send_unsent(links, random);
            if !links.advance(until) {
                return None;
            }
        }
    }

    fn send_unsent(&mut self, links: &SlowLinks, random: &mut Random) {
        for wait in links.waits.borrow().iter() {
            let mut wait = wait.borrow_mut();
            let Some((node, question)) = wait.unsent.take() else {
                continue;
            };
            wait.answer = self.answer_follower(node, question, random);
            let is_lost = wait.answer.is_none() && self.nodes[node].is_up;
            let takes = if is_lost {
                TIMEOUT
            } else {
                self.answer_time(node)
            };
            wait.ends_at = links.now.get() + takes;
            self.reached.note("slow answer to a follower");
        }
    }

    /// Zero in a world whose answers take no time.
    pub(super) fn answer_time(&mut self, node: NodeId) -> Duration {
        let times = self.answer_times.as_mut();
        times.map_or(Duration::ZERO, |times| times.of(node))
    }
}
