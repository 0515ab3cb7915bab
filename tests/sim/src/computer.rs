//! The machine under a simulated node: its clocks, its disk, and its background tasks.
//!
//! A task has no thread here. Whoever wakes it leaves its number in a list, and the world gives it a turn
//! some virtual time later. That delay stands for what the turn takes, such as a sync.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use twostep_engine::__private::{Entered, Mounted, Next, Platform, enter, mount};
use twostep_engine::journal::writer::QUIET;
use twostep_engine::types::Time;
use twostep_net::WakeUp;

use crate::file_system::SimFileSystem;
use crate::random::Random;

/// The virtual time 0. Only differences of instants reach a run.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The number under which the node's loop is woken.
pub(crate) const LOOP: usize = usize::MAX;

/// The tasks that save, repair and scrub.
const PACED: [&str; 3] = ["keeper", "upkeep", "state"];
const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn instant(time: Time) -> Instant {
    *ORIGIN + Duration::from_nanos(time.0)
}

pub(crate) fn time_of(instant: Instant) -> Time {
    Time(0) + instant.saturating_duration_since(*ORIGIN)
}

/// What a task does, which determines how long its turns take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Journal,
    Execution,
    Followers,
    Upkeep,
    Other,
}

pub(crate) struct Computer {
    pub disk: SimFileSystem,
    pub now: Cell<Time>,
    /// How far the wall clock is ahead of the virtual time. Nanoseconds.
    pub clock_ahead: Cell<u64>,
    /// Whether the journal hangs in its disk.
    pub is_stuck: Cell<bool>,
    /// How long a second lasts for the tasks in [`PACED`]. Their pauses then shrink with T0, as all others do.
    pub second: Cell<Duration>,
    /// What the clock shows to such a task, during its turn.
    paced_now: Cell<Option<Time>>,
    is_dead: Cell<bool>,
    random: RefCell<Random>,
    tasks: RefCell<Vec<Slot>>,
    woken: Arc<Mutex<Vec<usize>>>,
}

struct Slot {
    work: Work,
    /// When it began, if it is in [`PACED`].
    paced_since: Option<Time>,
    waker: WakeUp,
    /// None during a turn, and after the end.
    turn: Option<Box<dyn FnMut() -> Next>>,
    /// When the world gives it its next turn.
    due: Option<Time>,
}

impl Computer {
    pub fn new(disk: SimFileSystem, random: Random) -> Rc<Computer> {
        Rc::new(Computer {
            disk,
            now: Cell::default(),
            clock_ahead: Cell::default(),
            is_stuck: Cell::default(),
            second: Cell::new(SECOND),
            paced_now: Cell::default(),
            is_dead: Cell::default(),
            random: RefCell::new(random),
            tasks: RefCell::default(),
            woken: Arc::default(),
        })
    }

    /// Code of the node runs on this machine until the result is dropped.
    pub fn enter(self: &Rc<Self>) -> (Entered, Mounted) {
        (
            enter(Rc::clone(self) as Rc<dyn Platform>),
            mount(Arc::new(self.disk.clone())),
        )
    }

    pub fn waker(&self, number: usize) -> WakeUp {
        let woken = Arc::clone(&self.woken);
        WakeUp::new(move || {
            woken
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(number);
        })
    }

    /// Moves the numbers of all that was woken into `numbers`, which is empty.
    pub fn take_woken(&self, numbers: &mut Vec<usize>) {
        std::mem::swap(
            numbers,
            &mut self.woken.lock().unwrap_or_else(PoisonError::into_inner),
        );
    }

    pub fn work_of(&self, number: usize) -> Work {
        self.tasks.borrow()[number].work
    }

    /// Plans a turn. False if the task has an earlier one.
    pub fn plan(&self, number: usize, at: Time) -> bool {
        let due = &mut self.tasks.borrow_mut()[number].due;
        let is_first = due.is_none_or(|due| at < due);
        if is_first {
            *due = Some(at);
        }
        is_first
    }

    /// Whether the turn that was planned for now still counts.
    pub fn take_due(&self, number: usize, now: Time) -> bool {
        self.tasks.borrow_mut()[number]
            .due
            .take_if(|due| *due == now)
            .is_some()
    }

    /// The tasks that have a turn before them.
    pub fn planned(&self) -> Vec<usize> {
        let tasks = self.tasks.borrow();
        (0..tasks.len())
            .filter(|number| tasks[*number].due.is_some())
            .collect()
    }

    /// Gives a task a turn, unless it hangs. [`Next::Now`] also if it was woken meanwhile.
    pub fn turn(&self, number: usize) -> Next {
        let (mut turn, waker, since) = {
            let slot = &mut self.tasks.borrow_mut()[number];
            let hangs = slot.work == Work::Journal && self.is_stuck.get();
            let Some(turn) = slot.turn.take_if(|_| !hangs) else {
                return Next::WhenWoken;
            };
            (turn, slot.waker.clone(), slot.paced_since)
        };
        waker.woke();
        let second = self.second.get();
        let paced = since.map(|since| stretched(self.now.get(), since, (SECOND, second)));
        let outer = self.paced_now.replace(paced);
        let next = match (turn(), since) {
            (Next::At(at), Some(since)) => {
                Next::At(instant(stretched(time_of(at), since, (second, SECOND))))
            }
            (next, _) => next,
        };
        self.paced_now.set(outer);
        if next == Next::Never {
            return next;
        }
        self.tasks.borrow_mut()[number].turn = Some(turn);
        if next == Next::Now || !waker.may_sleep() {
            Next::Now
        } else {
            next
        }
    }

    /// Answers the questions of followers, which takes no time.
    pub fn serve_followers(&self) {
        let count = self.tasks.borrow().len();
        for number in (0..count).filter(|number| self.work_of(*number) == Work::Followers) {
            while self.turn(number) == Next::Now {}
        }
    }

    /// The journal's tasks continue.
    pub fn release(&self) {
        self.is_stuck.set(false);
        let tasks = self.tasks.borrow();
        let stuck = (0..tasks.len()).filter(|number| tasks[*number].work == Work::Journal);
        self.woken
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(stuck);
    }

    /// Ends the process that owns `parts` at once: neither they nor their tasks write anything more.
    pub fn kill<T>(self: &Rc<Self>, parts: T) {
        let _entered = self.enter();
        self.is_dead.set(true);
        self.disk.fail_after(0);
        drop(parts);
        drop(self.tasks.take());
        self.take_woken(&mut Vec::new());
        self.is_stuck.set(false);
        self.is_dead.set(false);
    }

    /// Gives each task turns while it has work. Returns whether `is_ready`.
    fn run_all(&self, is_ready: &mut dyn FnMut() -> bool) -> bool {
        let mut has_worked = true;
        while std::mem::take(&mut has_worked) {
            let count = self.tasks.borrow().len();
            // The execution comes last, because a wait seldom needs it.
            let (last, first): (Vec<usize>, Vec<usize>) =
                (0..count).partition(|number| self.work_of(*number) == Work::Execution);
            for number in first.into_iter().chain(last) {
                if is_ready() {
                    return true;
                }
                if has_worked && self.work_of(number) == Work::Execution {
                    break;
                }
                let next = self.turn(number);
                has_worked |= matches!(next, Next::Now | Next::Never);
                if next != Next::Never && next != Next::WhenWoken {
                    // The world does not know of this turn, and so not of the next one.
                    self.woken
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .push(number);
                }
            }
        }
        is_ready()
    }
}

/// Stretches the time after `since` by a ratio, and rounds up.
fn stretched(time: Time, since: Time, (times, over): (Duration, Duration)) -> Time {
    let nanos = (time.since(since).as_nanos() * times.as_nanos()).div_ceil(over.as_nanos());
    since + Duration::from_nanos_u128(nanos)
}

impl Platform for Computer {
    fn now(&self) -> Instant {
        instant(self.paced_now.get().unwrap_or(self.now.get()))
    }

    fn wall_clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.clock_ahead.get() + self.now.get().0)
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        for piece in bytes.chunks_mut(8) {
            piece.copy_from_slice(&self.random.borrow_mut().word().to_le_bytes()[..piece.len()]);
        }
    }

    fn reserve(&self, name: &'static str) -> (usize, WakeUp) {
        let number = self.tasks.borrow().len();
        let waker = self.waker(number);
        self.tasks.borrow_mut().push(Slot {
            work: match name {
                "journal" | "journal segments" => Work::Journal,
                "execution" => Work::Execution,
                "followers" => Work::Followers,
                "upkeep" => Work::Upkeep,
                _ => Work::Other,
            },
            paced_since: PACED.contains(&name).then(|| self.now.get()),
            waker: waker.clone(),
            turn: None,
            due: None,
        });
        (number, waker)
    }

    fn start(&self, number: usize, turn: Box<dyn FnMut() -> Next>) {
        self.tasks.borrow_mut()[number].turn = Some(turn);
        self.woken
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(number);
    }

    fn run_until(&self, is_ready: &mut dyn FnMut() -> bool) {
        if self.is_dead.get() || std::thread::panicking() || self.run_all(is_ready) {
            return;
        }
        // A thread that blocks also outlasts the pause of records that nobody hurries.
        let now = self.now.replace(self.now.get() + QUIET);
        self.run_all(is_ready);
        self.now.set(now);
    }
}
