//! The answered calls that a search has not placed yet: their starts and replies, ordered by time.
//!
//! A doubly linked list (Knuth's dancing links). The search removes calls and restores them in the
//! opposite order, each in constant time.

use std::collections::BTreeMap;

use super::register::{Op, Reply};

/// One call of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub invoked: u64,
    /// The time of its reply; the end of time for an open call.
    pub answered: u64,
    pub op: Op,
    /// None for an open call, and if the reply is gone.
    pub reply: Option<Reply>,
    /// Its decree, if it is known: the search tries calls in this order.
    pub decree: u64,
    /// The index of the call, for messages.
    pub call: usize,
}

impl Step {
    /// A call without a decree. It is open without `answered`.
    pub fn new(invoked: u64, answered: Option<u64>, op: Op, reply: Option<Reply>) -> Step {
        Step {
            invoked,
            answered: answered.unwrap_or(u64::MAX),
            op,
            reply,
            decree: 0,
            call: 0,
        }
    }

    pub fn is_open(&self) -> bool {
        self.answered == u64::MAX
    }
}

/// The last entry of each link vector is the head of the list.
#[derive(Debug)]
pub struct PendingCalls {
    next: Vec<u32>,
    before: Vec<u32>,
    /// The step of each entry, and whether the entry is its reply.
    entries: Vec<(usize, bool)>,
    /// The entries of each step.
    of: BTreeMap<usize, [u32; 2]>,
}

impl Default for PendingCalls {
    fn default() -> PendingCalls {
        PendingCalls::new(&[], &[])
    }
}

impl PendingCalls {
    /// With the given `members` of the steps.
    pub fn new(steps: &[Step], members: &[usize]) -> PendingCalls {
        let index = |number: usize| u32::try_from(number).expect("fewer than 2^31 calls");
        let both = |place: &usize| {
            let step = &steps[*place];
            [(step.invoked, false, *place), (step.answered, true, *place)]
        };
        let mut times: Vec<(u64, bool, usize)> = members.iter().flat_map(both).collect();
        // At the same time, starts come first: such calls are concurrent.
        times.sort_unstable();
        let entries: Vec<(usize, bool)> = times
            .iter()
            .map(|(_, answer, step)| (*step, *answer))
            .collect();
        let mut of = BTreeMap::<usize, [u32; 2]>::new();
        for (place, (step, answer)) in entries.iter().enumerate() {
            of.entry(*step).or_default()[usize::from(*answer)] = index(place);
        }
        let count = index(entries.len());
        PendingCalls {
            next: (1..=count).chain([0]).collect(),
            before: [count].into_iter().chain(0..count).collect(),
            entries,
            of,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// The step with the first reply.
    pub fn first_answer(&self) -> Option<usize> {
        let mut answers = self.iter().filter(|(_, answer)| *answer);
        answers.next().map(|(step, _)| step)
    }

    /// The steps that started before that.
    pub fn candidates(&self) -> impl Iterator<Item = usize> {
        let made = self.iter().take_while(|(_, answer)| !answer);
        made.map(|(step, _)| step)
    }

    pub fn take(&mut self, step: usize) {
        for entry in self.of[&step] {
            let (before, next) = (self.before[entry as usize], self.next[entry as usize]);
            self.next[before as usize] = next;
            self.before[next as usize] = before;
        }
    }

    /// Restores the step that was taken last.
    pub fn give_back(&mut self, step: usize) {
        for entry in self.of[&step].into_iter().rev() {
            let (before, next) = (self.before[entry as usize], self.next[entry as usize]);
            self.next[before as usize] = entry;
            self.before[next as usize] = entry;
        }
    }

    fn iter(&self) -> impl Iterator<Item = (usize, bool)> {
        let head = self.entries.len();
        let mut at = self.next[head] as usize;
        std::iter::from_fn(move || {
            let entry = *self.entries.get(at)?;
            at = self.next[at] as usize;
            Some(entry)
        })
    }
}
