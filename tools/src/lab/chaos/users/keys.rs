//! The keys of the users.
//!
//! A judge's work doubles with each call of unknown outcome. So a key takes only so many calls, and
//! then it retires. Users go on reading it for a while, and see whether it stays or runs out.

use std::collections::VecDeque;

use twostep_sim::random::Random;

use super::history::{Op, Request};

/// Every second one gets times to live.
const KEYS: usize = 4;
const RETIRED_MAX: usize = 12;
const CALLS_MAX: u32 = 150;
const UNKNOWN_MAX: u32 = 2;
/// Short, so that the cluster has nothing to remove in an idle spell. Milliseconds.
const TTL_MS: (u64, u64) = (5, 1500);
/// The distance between values. Increments never reach the next one.
const VALUE_STEP: i64 = 1000;

#[derive(Default)]
pub struct Keys {
    present: [Key; KEYS],
    retired: VecDeque<String>,
    made: u64,
    last_value: i64,
}

#[derive(Default)]
struct Key {
    /// Empty before its first use.
    name: String,
    calls: u32,
    unknown: u32,
}

impl Keys {
    /// Draws a request with one of these operations.
    pub fn draw(&mut self, ops: &[Op], random: &mut Random) -> Request {
        let op = *random.pick(ops);
        if op.only_reads() && !self.retired.is_empty() && random.chance(200) {
            return Request::new(op, random.pick(self.retired.make_contiguous()).as_str());
        }
        let place = random.count(0, KEYS - 1);
        let key = &self.present[place];
        if key.name.is_empty() || key.calls >= CALLS_MAX || key.unknown >= UNKNOWN_MAX {
            let name = self.new_name();
            let old = std::mem::take(&mut self.present[place]);
            self.present[place].name = name;
            if !old.name.is_empty() {
                self.retire(old.name);
            }
        }
        self.present[place].calls += 1;
        let mut request = Request::new(op, &self.present[place].name);
        if matches!(op, Op::Set | Op::SetIfAbsent) {
            request.value = self.new_value();
            if place % 2 == 1 {
                request.ttl_ms = random.between(TTL_MS.0, TTL_MS.1).cast_signed();
            }
        }
        request
    }

    /// A request that sets a key of its own.
    pub fn set_new(&mut self, ttl_ms: i64) -> Request {
        Request {
            key: self.new_name(),
            op: Op::SetIfAbsent,
            value: self.new_value(),
            ttl_ms,
        }
    }

    pub fn retire(&mut self, name: String) {
        self.retired.truncate(RETIRED_MAX - 1);
        self.retired.push_front(name);
    }

    pub fn note_unknown(&mut self, name: &str) {
        let keys = self.present.iter_mut().filter(|key| key.name == name);
        keys.for_each(|key| key.unknown += 1);
    }

    fn new_name(&mut self) -> String {
        self.made += 1;
        format!("shared-{}", self.made)
    }

    fn new_value(&mut self) -> i64 {
        self.last_value += VALUE_STEP;
        self.last_value
    }
}
