//! Holds an append of a named producer until the appends before it are in the order.
//!
//! Requests overtake each other between connections and gateways, and learners refuse a gap. So the
//! gateway sends such an append again, when its [`lane`] says so. Only the learners guard the sequence.
//!
//! An append waits only while all its tries were refused, so any end of a wait means "never". It holds
//! no session meanwhile, and its connection pays for its memory.

mod lane;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{self, Either, maybe_done, select};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};
use twostep_engine::__private::producers::{Generation, NamedAppend, Names, Produced};
use twostep_engine::__private::records::Content;
use twostep_engine::{Freshness, ProducerError, SessionPool};

use self::lane::{Lane, Step, Ticket};

const POLL_PAUSE_MIN: Duration = Duration::from_millis(1);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(50);
/// All lanes together begin at most this many reads in each `POLL_PAUSE_MIN`.
const POLLS_MAX: usize = 2;

pub(crate) struct Sequencer {
    sessions: Arc<SessionPool>,
    is_ending: watch::Sender<bool>,
    /// A lane lives while it has appends.
    lanes: Mutex<HashMap<Holder, Lane>>,
    polls: Semaphore,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Holder {
    name: String,
    generation: Generation,
}

/// An append in its lane. Dropping it leaves the lane, so a user may hang up at any time.
struct Pending<'a> {
    sequencer: &'a Sequencer,
    holder: Holder,
    ticket: Ticket,
}

impl Sequencer {
    pub fn new(sessions: Arc<SessionPool>, is_ending: watch::Sender<bool>) -> Sequencer {
        Sequencer {
            sessions,
            is_ending,
            lanes: Mutex::default(),
            polls: Semaphore::new(POLLS_MAX),
        }
    }

    /// Fails with a gap only after the pool's timeout. None if the gateway ends while the append waits.
    pub async fn append(
        &self,
        head: NamedAppend<'_>,
        content: &Content<'_>,
    ) -> Option<Result<Produced, ProducerError>> {
        self.append_until(head, content, future::pending()).await
    }

    /// The same, but it also stops waiting for missing appends once `give_up` has ended.
    pub async fn append_until(
        &self,
        head: NamedAppend<'_>,
        content: &Content<'_>,
        give_up: impl Future<Output = ()>,
    ) -> Option<Result<Produced, ProducerError>> {
        let deadline = Instant::from_std(self.sessions.deadline());
        let mut patience = pin!(maybe_done(timeout_at(deadline, give_up)));
        let mut pending = self.enter(head, content.count());
        let mut is_in_flight = pending.ticket.tries > 0;
        loop {
            if !is_in_flight
                && let Err(refusal) = self.unless_ending(pending.begin_try(&mut patience)).await?
            {
                return Some(Err(refusal));
            }
            let ended = Names::of(&self.sessions).append(head, content).await;
            pending.on_answer(&ended);
            if !matches!(ended, Err(ProducerError::Gap { .. })) {
                return Some(ended);
            }
            self.in_lane(&pending.holder, |lane| lane.hold(&pending.ticket));
            is_in_flight = false;
        }
    }

    fn enter(&self, head: NamedAppend<'_>, count: usize) -> Pending<'_> {
        let holder = Holder {
            name: head.name.to_owned(),
            generation: head.generation,
        };
        let sequences = head.sequence..head.sequence.saturating_add(count as u64);
        let ticket = self
            .lanes()
            .entry(holder.clone())
            .or_default()
            .enter(sequences);
        Pending {
            sequencer: self,
            holder,
            ticket,
        }
    }

    async fn unless_ending<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        let mut is_ending = self.is_ending.subscribe();
        let ends = async { drop(is_ending.wait_for(|ends| *ends).await) };
        match select(pin!(wait), pin!(ends)).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    /// Tells the lane what other gateways do, until this future is dropped. It reads less often the
    /// longer it waits.
    async fn poll(&self, holder: &Holder) {
        let began = Instant::now();
        loop {
            let permit = self.polls.acquire().await;
            sleep(POLL_PAUSE_MIN).await;
            drop(permit);
            let read = Names::of(&self.sessions)
                .show(&holder.name, Freshness::Stale)
                .await;
            self.in_lane(holder, |lane| match read {
                Ok(Some(state)) if state.generation == holder.generation => {
                    lane.on_next(state.next);
                }
                // Appends wait only after a gap in their generation, and no read is older than that answer.
                Ok(_) => lane.on_fenced(),
                Err(_) => {}
            });
            let pause = POLL_PAUSE_MAX.min(began.elapsed() / 8);
            if pause > POLL_PAUSE_MIN {
                sleep(pause - POLL_PAUSE_MIN).await;
            }
        }
    }

    /// The caller has an append in that lane.
    fn in_lane<T>(&self, holder: &Holder, work: impl FnOnce(&mut Lane) -> T) -> T {
        let mut lanes = self.lanes();
        let lane = lanes.get_mut(holder).expect("a lane outlives its appends");
        let result = work(lane);
        if lane.is_empty() {
            lanes.remove(holder);
        }
        result
    }

    fn lanes(&self) -> MutexGuard<'_, HashMap<Holder, Lane>> {
        self.lanes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pending<'_> {
    /// Waits until the append may be sent. One that was never sent gets a try when `patience` ends, so that
    /// the `next` in its answer is not older than the request.
    async fn begin_try(&mut self, patience: impl Future<Output = ()>) -> Result<(), ProducerError> {
        let is_late = matches!(
            select(pin!(self.wait()), pin!(patience)).await,
            Either::Right(_)
        );
        self.sequencer
            .in_lane(&self.holder, |lane| match lane.step(&self.ticket) {
                Step::Fenced => Err(ProducerError::Fenced),
                Step::Poll | Step::Wait if is_late && self.ticket.tries > 0 => {
                    Err(ProducerError::Gap { next: lane.next() })
                }
                _ => {
                    lane.begin_try(&mut self.ticket);
                    Ok(())
                }
            })
    }

    async fn wait(&self) {
        loop {
            match self.step() {
                Step::Send | Step::Fenced => return,
                Step::Wait => self.wait_while(Step::Wait).await,
                Step::Poll => {
                    let polls = Box::pin(self.sequencer.poll(&self.holder));
                    select(pin!(self.wait_while(Step::Poll)), polls).await;
                }
            }
        }
    }

    async fn wait_while(&self, step: Step) {
        while self.step() == step {
            self.ticket.changed.notified().await;
        }
    }

    fn step(&self) -> Step {
        self.sequencer
            .in_lane(&self.holder, |lane| lane.step(&self.ticket))
    }

    fn on_answer(&self, answer: &Result<Produced, ProducerError>) {
        self.sequencer.in_lane(&self.holder, |lane| match answer {
            Ok(Produced { next, .. })
            | Err(
                ProducerError::Gap { next }
                | ProducerError::Taken { next }
                | ProducerError::Reused { next },
            ) => lane.on_next(*next),
            Err(ProducerError::Fenced) => lane.on_fenced(),
            Err(ProducerError::Quota) => lane.on_quota_full(),
            Err(_) => {}
        });
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.sequencer
            .in_lane(&self.holder, |lane| lane.leave(&self.ticket));
    }
}
