//! Decides when a gateway sends each append of one generation of a name.
//!
//! | an append is sent | because |
//! |---|---|
//! | at its arrival, if no other one waits | its predecessor may be in flight at another gateway |
//! | behind a try of its predecessor that is newer than its own | that keeps appends pipelined |
//! | once `next` has reached its sequence | the answer cannot be a gap |
//! | after another one has found the quota full | its predecessor will not come. The client withholds it while the quota is full |
//!
//! The first two rows are guesses, and each append has only two. So its body is ordered at most three times.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tokio::sync::Notify;

const GUESSES_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct Lane {
    /// The name's next sequence is at least this.
    next: u64,
    is_fenced: bool,
    /// Whether the newest answer was that the quota is full.
    is_quota_full: bool,
    /// By first sequence and arrival.
    waiting: BTreeMap<Key, Arc<Notify>>,
    /// By the sequence that follows, and the start of the try.
    in_flight: BTreeSet<Key>,
    /// Counts arrivals and tries.
    tick: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    sequence: u64,
    tick: u64,
}

/// One append. It is waiting or in flight until it leaves the lane.
pub(super) struct Ticket {
    arrival: Key,
    /// Its tick is 0 before the first try.
    last_try: Key,
    pub tries: u32,
    /// Fires when its step may have changed.
    pub changed: Arc<Notify>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Send,
    Fenced,
    /// The lowest waiting append reads the name's state for all.
    Poll,
    Wait,
}

impl Lane {
    pub fn next(&self) -> u64 {
        self.next
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    pub fn enter(&mut self, sequences: Range<u64>) -> Ticket {
        self.tick += 1;
        let mut ticket = Ticket {
            arrival: Key {
                sequence: sequences.start,
                tick: self.tick,
            },
            last_try: Key {
                sequence: sequences.end,
                tick: 0,
            },
            tries: 0,
            changed: Arc::default(),
        };
        if self.waiting.is_empty() {
            self.begin_try(&mut ticket);
        } else {
            self.hold(&ticket);
        }
        ticket
    }

    /// What a waiting append does now.
    pub fn step(&self, ticket: &Ticket) -> Step {
        let sequence = ticket.arrival.sequence;
        let mut predecessors = self
            .in_flight
            .range(since(sequence, ticket.last_try.tick + 1));
        if self.is_fenced {
            Step::Fenced
        } else if sequence <= self.next
            || self.is_quota_full
            || ticket.tries < GUESSES_MAX && predecessors.next().is_some()
        {
            Step::Send
        } else if self.waiting.keys().next() == Some(&ticket.arrival) {
            Step::Poll
        } else {
            Step::Wait
        }
    }

    pub fn begin_try(&mut self, ticket: &mut Ticket) {
        self.leave(ticket);
        self.tick += 1;
        ticket.last_try.tick = self.tick;
        ticket.tries += 1;
        self.in_flight.insert(ticket.last_try);
        if let Some((_, successor)) = self
            .waiting
            .range(since(ticket.last_try.sequence, 0))
            .next()
        {
            successor.notify_one();
        }
    }

    /// Lets an append wait. It must have no try that can still be executed.
    pub fn hold(&mut self, ticket: &Ticket) {
        self.leave(ticket);
        self.waiting
            .insert(ticket.arrival, Arc::clone(&ticket.changed));
    }

    pub fn leave(&mut self, ticket: &Ticket) {
        self.waiting.remove(&ticket.arrival);
        self.in_flight.remove(&ticket.last_try);
        self.wake_lowest();
    }

    pub fn on_next(&mut self, next: u64) {
        self.next = self.next.max(next);
        self.is_quota_full = false;
        self.wake_lowest();
    }

    pub fn on_quota_full(&mut self) {
        self.is_quota_full = true;
        self.wake_lowest();
    }

    pub fn on_fenced(&mut self) {
        self.is_fenced = true;
        self.wake_lowest();
    }

    /// An append that stops waiting wakes the next one, so no event has to wake all.
    fn wake_lowest(&self) {
        if let Some(lowest) = self.waiting.values().next() {
            lowest.notify_one();
        }
    }
}

/// The keys of one sequence from this tick on.
fn since(sequence: u64, tick: u64) -> Range<Key> {
    Key { sequence, tick }..Key {
        sequence,
        tick: u64::MAX,
    }
}
