//! What a simulator implements in place of the machine.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Instant, SystemTime};

use twostep_net::WakeUp;

/// Work beside the loops of a node. On a real machine each task has a thread.
pub trait Task: Send + 'static {
    /// Does one piece of the work. It may use the disk, but it never sleeps. `is_stopping`: its owner
    /// has asked it to end, so it finishes what must not be lost.
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Next;
}

impl<F: FnMut(Instant, bool) -> Next + Send + 'static> Task for F {
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Next {
        self(now, is_stopping)
    }
}

/// When a task wants its next turn. It also gets one whenever it is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Now,
    At(Instant),
    WhenWoken,
    /// The task has ended, and is dropped.
    Never,
}

pub trait Platform {
    fn now(&self) -> Instant;

    fn wall_clock(&self) -> SystemTime;

    fn fill_random(&self, bytes: &mut [u8]);

    /// Makes room for a task. Returns its number, and what wakes it.
    fn reserve(&self, name: &'static str) -> (usize, WakeUp);

    /// Gives the task with this number its turns, the first one soon.
    fn start(&self, number: usize, turn: Box<dyn FnMut() -> Next>);

    /// Gives the node's tasks their turns, until `is_ready` or until none of them gets further.
    fn run_until(&self, is_ready: &mut dyn FnMut() -> bool);
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Platform>>> = const { RefCell::new(None) };
}

/// Restores the platform from before when it is dropped.
#[must_use]
pub struct Entered(Option<Rc<dyn Platform>>);

/// Nodes use this platform while they run on the calling thread.
pub fn enter(platform: Rc<dyn Platform>) -> Entered {
    Entered(CURRENT.replace(Some(platform)))
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// None on a real machine.
#[inline]
pub(super) fn current() -> Option<Rc<dyn Platform>> {
    let current = CURRENT.try_with(|current| current.borrow().clone());
    current.ok().flatten()
}
