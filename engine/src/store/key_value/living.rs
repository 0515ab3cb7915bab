//! Decides whether a key exists: it is stored, and its deadline has not passed.
//!
//! A decree removes a bounded number of keys, so the map may still hold some that have run out. Each
//! reader looks through [`Living`], and so sees none of them.
//!
//! | who reads | judged at |
//! |---|---|
//! | a step of a transaction on one key | the time of its decree |
//! | all other operations and ordered questions | the same from protocol version 2 on. In version 1 they see each stored key |
//! | a question that nobody orders | the time that the host names |
//!
//! *Cost.* One look-up among the deadlines for each key. A scan passes at most [`SKIPPED_MAX`] keys
//! that have run out. A count looks at one page of each level of the deadlines.

use super::deadlines::Deadlines;
use super::map::Map;
use crate::types::Timestamp;

/// The most keys that have run out and that one scan passes.
pub(super) const SKIPPED_MAX: usize = 1 << 15;

/// The keys of a map that exist at one time.
pub(super) struct Living<'a, M> {
    pub map: &'a M,
    pub deadlines: &'a Deadlines,
    /// None: each stored key exists.
    pub now: Option<Timestamp>,
}

/// What a scan finds next.
pub(super) enum Next {
    Key(Vec<u8>),
    End,
    /// The scan may pass no more keys. None exists up to this one.
    GaveUp(Vec<u8>),
}

impl<'a, M: Map> Living<'a, M> {
    /// The same map at another time.
    pub fn at(&self, now: Timestamp) -> Living<'a, M> {
        Living {
            now: Some(now),
            ..*self
        }
    }

    /// Whether a key or a lease with this deadline is over.
    pub fn has_passed(&self, deadline: Timestamp) -> bool {
        self.now.is_some_and(|now| deadline <= now)
    }

    pub fn has_run_out(&self, key: &[u8]) -> bool {
        let deadline = self.deadlines.of(key);
        deadline.is_some_and(|deadline| self.has_passed(deadline))
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<M::Value<'a>>, M::Failure> {
        if self.has_run_out(key) {
            return Ok(None);
        }
        self.map.get(key)
    }

    pub fn count(&self) -> Result<u64, M::Failure> {
        let run_out = self.deadlines.count(|deadline| self.has_passed(deadline));
        Ok(self.map.count()?.saturating_sub(run_out))
    }

    /// The smallest key above `after`. The scan ends at the first stored key that is not `in_range`.
    /// `skipped` counts the keys that the whole scan has passed.
    pub fn next(
        &self,
        after: &[u8],
        in_range: impl Fn(&[u8]) -> bool,
        skipped: &mut usize,
    ) -> Result<Next, M::Failure> {
        let mut next = self.map.key_after(after)?;
        while let Some(key) = next.filter(|key| in_range(key)) {
            if !self.has_run_out(&key) {
                return Ok(Next::Key(key));
            }
            *skipped += 1;
            if *skipped >= SKIPPED_MAX {
                return Ok(Next::GaveUp(key));
            }
            next = self.map.key_after(&key)?;
        }
        Ok(Next::End)
    }
}
