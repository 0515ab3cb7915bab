//! A loop delegates tasks on its state to another thread, and neither ever waits for the other.
//!
//! ```text
//!          ── tasks ──────────────────────────────►
//! Owner    ◄─ the state, in a queue of one place ─►    Delegate
//!          ◄─ outcomes, one for each task ─────────
//! ```
//!
//! While no task is open, the owner holds the state, and uses it without any atomic operation. It
//! gives the state away before it sends the first task. The delegate takes the state for each task,
//! and puts it back before it sends the outcome. So each side finds the state when it needs it.
//!
//! Both queues have room for all tasks that are between the two ends, so no send finds a queue full.
//! Further tasks wait at the owner, whose caller bounds them.
//!
//! `tests/wake_up.rs` checks this with a model checker, which replaces [`Queues`].

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;

use crossbeam_queue::ArrayQueue;

use crate::queue::{self, BoundedQueue, Flag, Receiver, SendError, Sender, WakeUp};

/// The queues and the atomics between the two ends.
pub trait Queues {
    type Of<T>: BoundedQueue<T>;
    type Flag: Flag;
    fn with_capacity<T>(capacity: usize) -> Self::Of<T>;
}

pub struct LockFree;

impl Queues for LockFree {
    type Of<T> = ArrayQueue<T>;
    type Flag = AtomicU8;

    fn with_capacity<T>(capacity: usize) -> ArrayQueue<T> {
        ArrayQueue::new(capacity)
    }
}

/// The end of the loop. It has the state `S`, sends tasks `T` and receives outcomes `O`.
pub struct Owner<S, T, O, Q: Queues = LockFree> {
    /// None while a task is open.
    held: RefCell<Option<Box<S>>>,
    lent: Arc<Q::Of<Box<S>>>,
    tasks: Sender<T, Q::Of<T>, Q::Flag>,
    outcomes: Receiver<O, Q::Of<O>, Q::Flag>,
    /// The number of tasks that were sent, and whose outcomes have not been taken.
    sent: usize,
    sent_max: usize,
    unsent: VecDeque<T>,
}

/// The end of the other thread.
pub struct Delegate<S, T, O, Q: Queues = LockFree> {
    lent: Arc<Q::Of<Box<S>>>,
    tasks: Receiver<T, Q::Of<T>, Q::Flag>,
    outcomes: Sender<O, Q::Of<O>, Q::Flag>,
}

impl<S, T, O, Q: Queues> Owner<S, T, O, Q> {
    /// Makes both ends. The delegate can be `sent_max` tasks ahead of the owner.
    pub fn new(
        state: S,
        sent_max: usize,
        wake_owner: WakeUp<Q::Flag>,
        wake_delegate: WakeUp<Q::Flag>,
    ) -> (Self, Delegate<S, T, O, Q>) {
        let lent = Arc::new(Q::with_capacity(1));
        let (tasks, tasks_out) = queue::over(Q::with_capacity(sent_max), wake_delegate, None);
        let (outcomes_in, outcomes) = queue::over(Q::with_capacity(sent_max), wake_owner, None);
        let delegate = Delegate {
            lent: Arc::clone(&lent),
            tasks: tasks_out,
            outcomes: outcomes_in,
        };
        let owner = Owner {
            held: RefCell::new(Some(Box::new(state))),
            lent,
            tasks,
            outcomes,
            sent: 0,
            sent_max,
            unsent: VecDeque::new(),
        };
        (owner, delegate)
    }

    /// The state, unless a task is open.
    #[inline]
    pub fn state(&mut self) -> Option<&mut S> {
        self.held.get_mut().as_deref_mut()
    }

    /// Whether the owner has taken the outcomes of all tasks.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.sent == 0
    }

    /// Calls `look` with the state, even if tasks are open.
    ///
    /// # Panics
    /// Unless the owner is idle, or the delegate has ended or takes its turns on the calling thread.
    pub fn with_state<R>(&self, look: impl FnOnce(&mut S) -> R) -> R {
        if let Some(state) = self.held.borrow_mut().as_deref_mut() {
            return look(state);
        }
        let mut state = self.lent.pop().expect("the delegate is between two tasks");
        let seen = look(&mut state);
        lend(&*self.lent, state);
        seen
    }

    pub fn delegate(&mut self, task: T) {
        if let Some(state) = self.held.get_mut().take() {
            lend(&*self.lent, state);
        }
        if self.sent == self.sent_max {
            self.unsent.push_back(task);
        } else {
            self.send(task);
        }
    }

    /// The outcome of the oldest open task, if it is done.
    #[inline]
    pub fn outcome(&mut self) -> Option<O> {
        if self.is_idle() {
            return None;
        }
        let outcome = self.outcomes.receive()?;
        self.sent -= 1;
        if let Some(task) = self.unsent.pop_front() {
            self.send(task);
        } else if self.is_idle() {
            let state = self.lent.pop().expect("the state precedes the outcome");
            *self.held.get_mut() = Some(state);
        }
        Some(outcome)
    }

    /// The number of outcomes that wait for the owner.
    pub fn outcomes_waiting(&self) -> usize {
        self.outcomes.len()
    }

    fn send(&mut self, task: T) {
        self.sent += 1;
        send_into_room(&self.tasks, task);
    }
}

impl<S, T, O, Q: Queues> Delegate<S, T, O, Q> {
    /// Performs the oldest task. Returns false if there is none.
    ///
    /// # Errors
    /// That of `perform`. The task then stays open for ever, and the delegate must end.
    pub fn perform_next<E>(
        &self,
        perform: impl FnOnce(&mut S, T) -> Result<O, E>,
    ) -> Result<bool, E> {
        let Some(task) = self.tasks.receive() else {
            return Ok(false);
        };
        let mut state = self.lent.pop().expect("the state precedes the task");
        let outcome = perform(&mut state, task);
        lend(&*self.lent, state);
        send_into_room(&self.outcomes, outcome?);
        Ok(true)
    }
}

fn lend<S>(place: &impl BoundedQueue<S>, state: S) {
    assert!(place.push(state).is_ok(), "there is one state");
}

/// Drops the item if the other end is gone.
fn send_into_room<T, Q: BoundedQueue<T>, F: Flag>(sender: &Sender<T, Q, F>, item: T) {
    let is_full = matches!(sender.send(item), Err(SendError::Full(_)));
    assert!(!is_full, "a queue has room for each task that was sent");
}

#[cfg(test)]
mod tests {
    use super::*;

    type Sum = Owner<u32, u32, u32>;

    fn add(sum: &mut u32, term: u32) -> Result<u32, ()> {
        *sum = sum.checked_add(term).ok_or(())?;
        Ok(*sum)
    }

    #[test]
    fn tasks_beyond_the_queue_wait_and_keep_their_order() {
        let (mut owner, delegate) = Sum::new(0, 2, WakeUp::new(|| {}), WakeUp::new(|| {}));
        (1..=5).for_each(|term| owner.delegate(term));
        let mut rounds = Vec::new();
        while owner.state().is_none() {
            while delegate.perform_next(add).unwrap() {}
            rounds.push(Vec::from_iter(std::iter::from_fn(|| owner.outcome())));
        }
        assert_eq!(rounds, [vec![1, 3], vec![6, 10], vec![15]]);
        assert_eq!(owner.state(), Some(&mut 15));
    }

    #[test]
    fn the_state_outlives_a_failed_delegate() {
        let (mut owner, delegate) = Sum::new(7, 2, WakeUp::new(|| {}), WakeUp::new(|| {}));
        owner.delegate(u32::MAX);
        assert_eq!(delegate.perform_next(add), Err(()));
        drop(delegate);
        owner.delegate(1);
        assert_eq!((owner.outcome(), owner.state()), (None, None));
        assert_eq!(owner.with_state(|sum| *sum), 7);
    }
}
