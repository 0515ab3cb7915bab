//! Checks the sleep and wake-up protocol of the queues in many interleavings with the shuttle model
//! checker. After a lost wake-up a thread sleeps for ever, which the checker reports as a deadlock.

use std::collections::VecDeque;
use std::sync::Arc;

use shuttle::sync::Mutex;
use shuttle::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use shuttle::sync::mpsc;
use shuttle::thread;
use twostep_net::__private::{Owner, Queues};
use twostep_net::queue::{self, BoundedQueue, Flag, Receiver, Sender, WakeUp};

/// Interleavings per test. They take a few seconds.
const RUNS: usize = 3_000;
/// Preemptions per run of the targeted search.
const DEPTH: usize = 4;

/// With `CARELESS` a loop falls asleep although it was notified, which the checker must find.
struct Atomic<const CARELESS: bool>(AtomicU8);

impl<const CARELESS: bool> Flag for Atomic<CARELESS> {
    fn new(value: u8) -> Self {
        Atomic(AtomicU8::new(value))
    }
    fn swap(&self, value: u8) -> u8 {
        self.0.swap(value, Ordering::AcqRel)
    }
    fn replace(&self, from: u8, to: u8) -> bool {
        if CARELESS {
            self.0.store(to, Ordering::Release);
            return true;
        }
        self.0
            .compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }
}

/// A bounded queue with a point of interleaving in each operation.
struct Queue<T = u32> {
    items: Mutex<VecDeque<T>>,
    capacity: usize,
}

impl<T> BoundedQueue<T> for Queue<T> {
    fn push(&self, item: T) -> Result<(), T> {
        let mut items = self.items.lock().unwrap();
        if items.len() == self.capacity {
            return Err(item);
        }
        items.push_back(item);
        Ok(())
    }
    fn pop(&self) -> Option<T> {
        self.items.lock().unwrap().pop_front()
    }
    fn len(&self) -> usize {
        self.items.lock().unwrap().len()
    }
    fn capacity(&self) -> usize {
        self.capacity
    }
}

/// The wait of one loop without a deadline, with counts of its sleeps and rings.
struct Sleep<F> {
    wake_up: WakeUp<F>,
    /// Receives each ring once. Unlike a parked thread it never wakes by itself.
    rings: mpsc::Receiver<()>,
    slept: Arc<AtomicUsize>,
    rung: Arc<AtomicUsize>,
}

impl<F: Flag> Sleep<F> {
    fn new() -> Sleep<F> {
        let rung = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&rung);
        let (ring, rings) = mpsc::channel();
        let ring = Mutex::new(ring);
        let wake_up = WakeUp::over(move || {
            counted.fetch_add(1, Ordering::SeqCst);
            // A loop that has received everything is gone.
            let _ = ring.lock().unwrap().send(());
        });
        Sleep {
            wake_up,
            rings,
            slept: Arc::new(AtomicUsize::new(0)),
            rung,
        }
    }

    fn wait(&self) {
        if self.wake_up.may_sleep() {
            self.slept.fetch_add(1, Ordering::SeqCst);
            self.rings.recv().expect("its ring lives as long");
        }
        self.wake_up.woke();
    }

    /// Each ring has ended a sleep, so nobody rang a loop that was awake.
    fn check(slept: &AtomicUsize, rung: &AtomicUsize) {
        let (slept, rung) = (slept.load(Ordering::SeqCst), rung.load(Ordering::SeqCst));
        assert!(rung <= slept, "rung {rung} times for {slept} sleeps");
    }
}

fn take_all<F: Flag>(
    sleep: &Sleep<F>,
    receivers: &[Receiver<u32, Queue, F>],
    items: u32,
) -> Vec<Vec<u32>> {
    let mut taken = vec![Vec::new(); receivers.len()];
    let mut count = 0;
    loop {
        for (receiver, taken) in receivers.iter().zip(&mut taken) {
            while let Some(item) = receiver.receive() {
                taken.push(item);
                count += 1;
            }
        }
        if count == items {
            return taken;
        }
        sleep.wait();
    }
}

fn give_all<F: Flag>(sleep: &Sleep<F>, sender: &Sender<u32, Queue, F>, items: u32) {
    for item in 0..items {
        while sender.send(item).is_err() {
            sleep.wait();
        }
    }
}

/// Lanes send to one loop through queues of one place. A lane sleeps while its queue is full.
fn lanes_and_an_order_loop<F: Flag>(lanes: usize, items: u32) {
    let order = Sleep::<F>::new();
    let (slept, rung) = (Arc::clone(&order.slept), Arc::clone(&order.rung));
    let mut receivers = Vec::new();
    let mut threads = Vec::new();
    let mut counts = Vec::new();
    for _ in 0..lanes {
        let lane = Sleep::<F>::new();
        counts.push((Arc::clone(&lane.slept), Arc::clone(&lane.rung)));
        let slots = Queue {
            items: Mutex::new(VecDeque::new()),
            capacity: 1,
        };
        let room = Some(lane.wake_up.clone());
        let (sender, receiver) = queue::over(slots, order.wake_up.clone(), room);
        receivers.push(receiver);
        threads.push(thread::spawn(move || give_all(&lane, &sender, items)));
    }
    let total = items * u32::try_from(lanes).unwrap();
    let taken = take_all(&order, &receivers, total);
    for thread in threads {
        thread.join().unwrap();
    }
    let expected: Vec<u32> = (0..items).collect();
    assert!(taken.iter().all(|taken| *taken == expected), "{taken:?}");
    Sleep::<F>::check(&slept, &rung);
    for (slept, rung) in counts {
        Sleep::<F>::check(&slept, &rung);
    }
}

fn check(lanes: usize, items: u32) {
    let run = move || lanes_and_an_order_loop::<Atomic<false>>(lanes, items);
    shuttle::check_random(run, RUNS);
    shuttle::check_pct(run, RUNS, DEPTH);
}

#[test]
fn no_wake_up_is_lost_and_nobody_is_rung_awake_between_one_lane_and_the_order_loop() {
    check(1, 3);
}

#[test]
fn no_wake_up_is_lost_between_two_lanes_and_the_order_loop() {
    check(2, 2);
}

#[test]
fn every_interleaving_of_the_smallest_case_passes() {
    shuttle::check_dfs(|| lanes_and_an_order_loop::<Atomic<false>>(1, 1), None);
}

#[test]
#[should_panic(expected = "deadlock")]
fn a_loop_that_sleeps_although_it_was_notified_is_found() {
    shuttle::check_random(|| lanes_and_an_order_loop::<Atomic<true>>(1, 2), RUNS);
}

struct Checked<const CARELESS: bool>;

impl<const CARELESS: bool> Queues for Checked<CARELESS> {
    type Of<T> = Queue<T>;
    type Flag = Atomic<CARELESS>;

    fn with_capacity<T>(capacity: usize) -> Queue<T> {
        let items = Mutex::default();
        Queue { items, capacity }
    }
}

/// A loop appends decrees to its state, each itself if it may and wants to, or else on a thread.
/// Bit K of `delegated` is set if it does not want to for decree K.
fn a_loop_and_its_execution<const CARELESS: bool>(decrees: u32, delegated: u32, sent_max: usize) {
    let (order, execution) = (Sleep::new(), Sleep::new());
    let (mut owner, delegate) = Owner::<Vec<u32>, Option<u32>, u32, Checked<CARELESS>>::new(
        Vec::new(),
        sent_max,
        order.wake_up.clone(),
        execution.wake_up.clone(),
    );
    let thread = thread::spawn(move || {
        // A task without a decree ends the thread.
        let execute = |state: &mut Vec<u32>, decree: Option<u32>| {
            state.extend(decree);
            decree.ok_or(())
        };
        while let Ok(has_worked) = delegate.perform_next(execute) {
            if !has_worked {
                execution.wait();
            }
        }
    });
    let mut executed = Vec::new();
    for decree in 0..decrees {
        executed.extend(owner.outcome());
        match owner.state().filter(|_| delegated & 1 << decree == 0) {
            Some(state) => {
                state.push(decree);
                executed.push(decree);
            }
            None => owner.delegate(Some(decree)),
        }
    }
    while !owner.is_idle() {
        match owner.outcome() {
            Some(decree) => executed.push(decree),
            None => order.wait(),
        }
    }
    assert_eq!(executed, Vec::from_iter(0..decrees));
    assert_eq!(owner.state(), Some(&mut executed));
    owner.delegate(None);
    thread.join().unwrap();
    assert_eq!(owner.with_state(|state| state.clone()), executed);
    Sleep::<Atomic<CARELESS>>::check(&order.slept, &order.rung);
}

#[test]
fn decrees_run_once_and_in_order_while_the_state_moves_between_a_loop_and_its_thread() {
    // A node with lanes delegates each decree. One without does so only after long work.
    for (delegated, sent_max) in [(0b1111, 2), (0b0101, 1)] {
        let run = move || a_loop_and_its_execution::<false>(4, delegated, sent_max);
        shuttle::check_random(run, RUNS / 2);
        shuttle::check_pct(run, RUNS / 2, DEPTH);
    }
}

#[test]
#[should_panic(expected = "deadlock")]
fn a_lost_wake_up_between_a_loop_and_its_thread_is_found() {
    shuttle::check_random(|| a_loop_and_its_execution::<true>(4, 0b1111, 2), RUNS);
}
