//! Bounded lock-free queues into a loop, and the wake-up of a loop that sleeps.
//!
//! ```text
//! other threads ── Sender::send ──► ArrayQueue ──► Receiver::receive ── the loop, in its turn
//!                        └── WakeUp::wake ── a system call only if the loop sleeps
//!               ◄── WakeUp::wake, when a full queue has room again (`bounded_both`) ──┘
//! ```
//!
//! To wake a loop costs a system call, while a push costs nanoseconds. So a sender rings only if
//! the loop sleeps; a busy loop finds the item in its next turn. One [`WakeUp`] serves a loop and
//! all its queues.
//!
//! `tests/wake_up.rs` checks two rules with a model checker, which replaces [`Flag`] and
//! [`BoundedQueue`]. No wake-up is lost: a loop receives each item without a further push. And
//! nobody rings a loop that is awake.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use crossbeam_queue::ArrayQueue;

/// The loop is running, and nobody has asked for another turn.
const AWAKE: u8 = 0;
/// Somebody has asked for another turn, so the loop must not block.
const NOTIFIED: u8 = 1;
/// The loop blocks or is about to. Whoever finds this state must ring.
const ASLEEP: u8 = 2;

/// The atomic of a wake-up. A model checker can replace it.
pub trait Flag: Send + Sync + 'static {
    fn new(value: u8) -> Self;
    /// Stores `value` and returns the previous one, with acquire and release ordering.
    fn swap(&self, value: u8) -> u8;
    /// Stores `to` if the value is `from`, with acquire and release ordering. Returns whether it
    /// was.
    fn replace(&self, from: u8, to: u8) -> bool;
}

impl Flag for AtomicU8 {
    fn new(value: u8) -> Self {
        AtomicU8::new(value)
    }

    fn swap(&self, value: u8) -> u8 {
        AtomicU8::swap(self, value, Ordering::AcqRel)
    }

    fn replace(&self, from: u8, to: u8) -> bool {
        self.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }
}

/// The queue under a [`Sender`] and its [`Receiver`]. A model checker can replace it.
pub trait BoundedQueue<T> {
    /// Appends an item, or returns it if there is no room.
    fn push(&self, item: T) -> Result<(), T>;
    fn pop(&self) -> Option<T>;
    fn len(&self) -> usize;
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    fn capacity(&self) -> usize;
}

impl<T> BoundedQueue<T> for ArrayQueue<T> {
    fn push(&self, item: T) -> Result<(), T> {
        ArrayQueue::push(self, item)
    }

    fn pop(&self) -> Option<T> {
        ArrayQueue::pop(self)
    }

    fn len(&self) -> usize {
        ArrayQueue::len(self)
    }

    fn capacity(&self) -> usize {
        ArrayQueue::capacity(self)
    }
}

/// Makes a loop take a turn, from any thread. Clones wake the same loop.
pub struct WakeUp<F = AtomicU8> {
    shared: Arc<WakeUpState<F>>,
}

struct WakeUpState<F> {
    state: F,
    ring: Box<dyn Fn() + Send + Sync>,
}

impl WakeUp {
    /// `ring` must interrupt the wait of a sleeping loop.
    pub fn new(ring: impl Fn() + Send + Sync + 'static) -> Self {
        WakeUp::over(ring)
    }
}

impl<F: Flag> WakeUp<F> {
    /// As [`new`](WakeUp::new), with another atomic.
    pub fn over(ring: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            shared: Arc::new(WakeUpState {
                state: F::new(AWAKE),
                ring: Box::new(ring),
            }),
        }
    }

    /// Makes the loop take a turn after this call: ends its sleep, or keeps it from falling asleep.
    pub fn wake(&self) {
        // This releases what the caller wrote before, and `woke` acquires it.
        if self.shared.state.swap(NOTIFIED) == ASLEEP {
            (self.shared.ring)();
        }
    }

    /// The loop calls this before it sleeps. If false, it was notified and must take a turn first.
    #[must_use]
    pub fn may_sleep(&self) -> bool {
        self.shared.state.replace(AWAKE, ASLEEP)
    }

    /// The loop calls this when it is awake. Its next turn answers all earlier notifications.
    pub fn woke(&self) {
        self.shared.state.swap(AWAKE);
    }
}

impl<F> Clone for WakeUp<F> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<F> fmt::Debug for WakeUp<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WakeUp")
    }
}

/// A queue of at most `capacity` items, and at least one, into the loop that `wake_up` wakes.
pub fn bounded<T>(capacity: usize, wake_up: WakeUp) -> (Sender<T>, Receiver<T>) {
    over(ArrayQueue::new(capacity), wake_up, None)
}

/// As [`bounded`], between two loops: `room` wakes the sending loop when a full queue has room
/// again.
pub fn bounded_both<T>(capacity: usize, wake_up: WakeUp, room: WakeUp) -> (Sender<T>, Receiver<T>) {
    over(ArrayQueue::new(capacity), wake_up, Some(room))
}

/// As [`bounded_both`], over any queue.
pub fn over<T, Q: BoundedQueue<T>, F: Flag>(
    slots: Q,
    wake_up: WakeUp<F>,
    room: Option<WakeUp<F>>,
) -> (Sender<T, Q, F>, Receiver<T, Q, F>) {
    let shared = Arc::new(Shared {
        items: slots,
        closed: AtomicBool::new(false),
    });
    let sender = Sender {
        shared: Arc::clone(&shared),
        wake_up,
        item: std::marker::PhantomData,
    };
    let receiver = Receiver {
        shared,
        room,
        item: std::marker::PhantomData,
    };
    (sender, receiver)
}

struct Shared<Q> {
    items: Q,
    closed: AtomicBool,
}

pub struct Sender<T, Q: BoundedQueue<T> = ArrayQueue<T>, F = AtomicU8> {
    shared: Arc<Shared<Q>>,
    wake_up: WakeUp<F>,
    item: std::marker::PhantomData<fn(T)>,
}

impl<T, Q: BoundedQueue<T>, F: Flag> Sender<T, Q, F> {
    /// Sends `item` to the loop, and wakes the loop if it sleeps. Never blocks. An error returns
    /// the item.
    pub fn send(&self, item: T) -> Result<(), SendError<T>> {
        self.send_waking_if(item, || true)
    }

    #[inline]
    pub(crate) fn send_waking_if(
        &self,
        item: T,
        must_wake: impl FnOnce() -> bool,
    ) -> Result<(), SendError<T>> {
        if self.shared.closed.load(Ordering::Acquire) {
            return Err(SendError::Closed(item));
        }
        self.shared.items.push(item).map_err(SendError::Full)?;
        if must_wake() {
            self.wake_up.wake();
        }
        Ok(())
    }

    pub fn is_closed(&self) -> bool {
        self.shared.closed.load(Ordering::Acquire)
    }
}

impl<T, Q: BoundedQueue<T>, F> Clone for Sender<T, Q, F> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            wake_up: self.wake_up.clone(),
            item: std::marker::PhantomData,
        }
    }
}

impl<T, Q: BoundedQueue<T>, F> fmt::Debug for Sender<T, Q, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = &self.shared.items;
        write!(f, "Sender({} of {})", items.len(), items.capacity())
    }
}

pub struct Receiver<T, Q: BoundedQueue<T> = ArrayQueue<T>, F = AtomicU8> {
    shared: Arc<Shared<Q>>,
    room: Option<WakeUp<F>>,
    item: std::marker::PhantomData<fn() -> T>,
}

impl<T, Q: BoundedQueue<T>, F: Flag> Receiver<T, Q, F> {
    #[must_use]
    pub fn receive(&self) -> Option<T> {
        let item = self.shared.items.pop()?;
        if let Some(room) = &self.room
            && self.shared.items.len() + 1 >= self.shared.items.capacity()
        {
            // The queue was full, so its sender may sleep. If the queue is full again by now, this
            // wakes the sender once for nothing.
            room.wake();
        }
        Some(item)
    }

    pub fn len(&self) -> usize {
        self.shared.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.shared.items.is_empty()
    }
}

impl<T, Q: BoundedQueue<T>, F> Drop for Receiver<T, Q, F> {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::Release);
        // Items may own something that others wait for, such as a reply channel. So drop them now,
        // not with the last sender.
        while self.shared.items.pop().is_some() {}
    }
}

impl<T, Q: BoundedQueue<T>, F> fmt::Debug for Receiver<T, Q, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = &self.shared.items;
        write!(f, "Receiver({} of {})", items.len(), items.capacity())
    }
}
/// Returns the item that was not sent.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum SendError<T> {
    /// Try again later, or shed the load.
    #[error("the queue into the loop is full; try again later")]
    Full(T),
    #[error("the loop has ended")]
    Closed(T),
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    fn counted() -> (WakeUp, Arc<AtomicUsize>) {
        let rings = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&rings);
        let wake_up = WakeUp::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        (wake_up, rings)
    }

    #[test]
    fn only_a_sleeper_is_rung_and_only_once() {
        let (wake_up, rings) = counted();
        let (sender, receiver) = bounded(8, wake_up.clone());
        sender.send(1).unwrap();
        assert_eq!(rings.load(Ordering::Relaxed), 0, "the loop is awake");
        assert!(!wake_up.may_sleep(), "a notified loop takes a turn first");
        wake_up.woke();
        assert!(wake_up.may_sleep());
        sender.send(2).unwrap();
        sender.send(3).unwrap();
        assert_eq!(rings.load(Ordering::Relaxed), 1);
        wake_up.woke();
        let received = [(); 3].map(|()| receiver.receive());
        assert_eq!(received, [Some(1), Some(2), Some(3)]);
        assert_eq!(receiver.receive(), None);
    }

    #[test]
    fn a_full_queue_gives_the_item_back() {
        let (sender, receiver) = bounded(1, counted().0);
        sender.send("a").unwrap();
        assert_eq!(sender.send("b"), Err(SendError::Full("b")));
        assert_eq!(receiver.receive(), Some("a"));
        sender.send("b").unwrap();
    }

    #[test]
    fn senders_learn_that_the_receiver_is_gone_and_its_items_are_dropped() {
        let (sender, receiver) = bounded(4, counted().0);
        let item = Arc::new(());
        sender.send(Arc::clone(&item)).unwrap();
        drop(receiver);
        assert_eq!(Arc::strong_count(&item), 1);
        assert!(sender.is_closed());
        assert!(matches!(sender.send(item), Err(SendError::Closed(_))));
    }

    /// After a lost wake-up `recv_timeout` would fail.
    #[test]
    fn no_wake_up_is_lost_between_threads() {
        const ITEMS: u32 = 20_000;
        let (ring, rung) = mpsc::channel();
        let wake_up = WakeUp::new(move || ring.send(()).expect("the loop outlives its senders"));
        let (sender, receiver) = bounded(64, wake_up.clone());
        let feeder = std::thread::spawn(move || {
            for item in 0..ITEMS {
                while sender.send(item).is_err() {
                    std::thread::yield_now();
                }
            }
        });
        let mut expected = 0;
        while expected < ITEMS {
            if wake_up.may_sleep() {
                rung.recv_timeout(Duration::from_secs(20))
                    .expect("a sleeper is rung");
            }
            wake_up.woke();
            while let Some(item) = receiver.receive() {
                assert_eq!(item, expected);
                expected += 1;
            }
        }
        feeder.join().unwrap();
    }
}
