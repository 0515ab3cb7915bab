//! A platform with a virtual clock, whose tasks get a turn when the test says so.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant, SystemTime};

use twostep_net::WakeUp;

use crate::platform::{self, Next, Platform};

type Turn = Box<dyn FnMut() -> Next>;

pub(super) struct Machine {
    now: Cell<Instant>,
    /// The names of all tasks, by number.
    names: RefCell<Vec<&'static str>>,
    tasks: RefCell<Vec<Turn>>,
    random_calls: Cell<u8>,
}

impl Machine {
    pub fn new() -> Machine {
        Machine {
            now: Cell::new(platform::now()),
            names: RefCell::default(),
            tasks: RefCell::default(),
            random_calls: Cell::default(),
        }
    }

    /// Runs all keepers and servers until they wait.
    pub fn run_tasks(&self) {
        for turn in self.tasks.borrow_mut().iter_mut() {
            while turn() == Next::Now {}
        }
    }

    pub fn advance(&self, time: Duration) {
        self.now.set(self.now.get() + time);
    }
}

impl Platform for Machine {
    fn now(&self) -> Instant {
        self.now.get()
    }

    fn wall_clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.random_calls.set(self.random_calls.get() + 1);
        bytes.fill(self.random_calls.get());
    }

    fn reserve(&self, name: &'static str) -> (usize, WakeUp) {
        let mut names = self.names.borrow_mut();
        names.push(name);
        (names.len() - 1, WakeUp::new(|| {}))
    }

    fn start(&self, number: usize, turn: Turn) {
        // A test picks the jobs of the upkeep itself, so that no other job can hide a fault.
        if self.names.borrow()[number] != "upkeep" {
            self.tasks.borrow_mut().push(turn);
        }
    }

    fn run_until(&self, _: &mut dyn FnMut() -> bool) {}
}
