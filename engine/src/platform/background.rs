//! Runs a [`Task`] beside the loops of a node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use twostep_net::__private::spawn_thread;
use twostep_net::{Idle, Sleeper, WakeUp};

use super::simulated::{Next, Task, current};

/// The place of a task that has not started yet. Its queues need the waker first.
pub(crate) struct Background {
    name: &'static str,
    niceness: i32,
    waker: WakeUp,
    place: Place,
}

enum Place {
    Thread(Sleeper),
    Simulated(usize),
}

/// A task that runs. Dropping this stops the task and waits for its end.
#[derive(Debug)]
pub(crate) struct Worker {
    waker: WakeUp,
    stopping: Arc<AtomicBool>,
    ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    is_awaited: bool,
}

/// A task that says when it is gone, also after a panic. Fields are dropped in their order.
struct Running<T> {
    task: T,
    stopping: Arc<AtomicBool>,
    _ended: Ended,
}

struct Ended(Arc<AtomicBool>);

impl Background {
    pub fn new(name: &'static str) -> Background {
        Background::idling(name, Idle::default())
    }

    pub fn idling(name: &'static str, idle: Idle) -> Background {
        let (place, waker) = if let Some(platform) = current() {
            let (number, waker) = platform.reserve(name);
            (Place::Simulated(number), waker)
        } else {
            let sleeper = Sleeper::new(idle);
            let waker = sleeper.waker();
            (Place::Thread(sleeper), waker)
        };
        Background {
            name,
            niceness: 0,
            waker,
            place,
        }
    }

    /// Lets the thread give way to others. With 5 it keeps a quarter of a busy core.
    pub fn nice(self, niceness: i32) -> Background {
        Background { niceness, ..self }
    }

    pub fn waker(&self) -> WakeUp {
        self.waker.clone()
    }

    pub fn start(self, task: impl Task) -> io::Result<Worker> {
        let mut worker = Worker {
            waker: self.waker,
            stopping: Arc::default(),
            ended: Arc::default(),
            thread: None,
            is_awaited: false,
        };
        let mut running = Running {
            task,
            stopping: Arc::clone(&worker.stopping),
            _ended: Ended(Arc::clone(&worker.ended)),
        };
        match self.place {
            Place::Thread(sleeper) => {
                let run = move || running.run(sleeper, self.niceness);
                worker.thread = Some(spawn_thread(self.name, run)?);
            }
            Place::Simulated(number) => {
                let platform = current().expect("a task starts where it was reserved");
                platform.start(number, Box::new(move || running.turn(super::now())));
            }
        }
        worker.is_awaited = true;
        Ok(worker)
    }
}

impl<T: Task> Running<T> {
    fn turn(&mut self, now: Instant) -> Next {
        // The flag is read before the task's queues, so its last turn sees all that they got.
        self.task.turn(now, self.stopping.load(Ordering::Acquire))
    }

    fn run(&mut self, mut sleeper: Sleeper, niceness: i32) {
        if niceness != 0 {
            // On Linux this changes the calling thread alone. Without it, the task only disturbs more.
            let _ = rustix::process::nice(niceness);
        }
        let mut has_worked = false;
        loop {
            let now = Instant::now();
            let deadline = match self.turn(now) {
                Next::Now => {
                    has_worked = true;
                    continue;
                }
                Next::At(at) => Some(at),
                Next::WhenWoken => None,
                Next::Never => return,
            };
            sleeper.wait(now, std::mem::take(&mut has_worked), deadline);
        }
    }
}

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Worker {
    pub fn wake(&self) {
        self.waker.wake();
    }

    /// Whether the task has ended or panicked.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Asks the task to end, and does not wait for it.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.wake();
    }

    /// Stops a task that may hang in the disk. Calls `meanwhile` while it waits, and returns whether the
    /// task has ended in time. Nobody waits for it afterwards.
    pub fn stop_within(&mut self, patience: Duration, mut meanwhile: impl FnMut()) -> bool {
        self.stop();
        self.is_awaited = false;
        let until = Instant::now() + patience;
        let block = || {
            while !self.has_ended() && Instant::now() < until {
                meanwhile();
                thread::sleep(Duration::from_millis(1));
            }
        };
        super::wait_until(|| self.has_ended(), block);
        self.has_ended()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stop();
        if self.is_awaited {
            let thread = self.thread.take();
            // If the thread panicked, the panic was logged.
            let join = || drop(thread.map(JoinHandle::join));
            super::wait_until(|| self.has_ended(), join);
        }
    }
}
