//! A linearizable log: one decree for each entry. No leader proposes an entry before it knows that
//! the one before is decided, so the log has no gaps.

use super::clock::Clock;
use super::leader::{Leader, PassiveError};
use super::memory::Memory;

/// Random bytes in front of each entry, by which a leader knows its own one.
const ID_BYTES: usize = 16;

/// A log, and a register: [`last`](Self::last) reads it, [`append`](Self::append) writes it, and
/// [`append_after`](Self::append_after) compares and swaps. Entries count from 1.
#[derive(Debug)]
pub struct Log<'a, M, C> {
    pub(super) leader: &'a Leader<M, C>,
    path: String,
    /// The newest entry that this leader has seen.
    known: (u64, Vec<u8>),
}

impl<M: Memory, C: Clock> Leader<M, C> {
    /// The log of this name. A new one is empty.
    pub fn log(&self, name: &str) -> Result<Log<'_, M, C>, PassiveError> {
        self.log_in("logs", name)
    }

    pub(super) fn log_in(&self, folder: &str, name: &str) -> Result<Log<'_, M, C>, PassiveError> {
        if !(1..=100).contains(&name.len())
            || name.contains(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_')
        {
            return Err(PassiveError::Name(name.to_owned()));
        }
        Ok(Log {
            leader: self,
            path: format!("{folder}/{name}"),
            known: Default::default(),
        })
    }
}

impl<M: Memory, C: Clock> Log<'_, M, C> {
    /// None if the log is shorter.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn get(&mut self, number: u64) -> Result<Option<Vec<u8>>, PassiveError> {
        Ok(self.decide(number, None).await?.as_deref().map(without_id))
    }

    /// The last entry with its number, or 0 and no bytes. It reads about 2·log₂ of the new entries.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call searches from the newest entry that this one has read.
    pub async fn last(&mut self) -> Result<(u64, Vec<u8>), PassiveError> {
        let mut step = 1;
        while self.get(self.known.0 + step).await?.is_some() {
            step *= 2;
        }
        while step > 1 {
            step /= 2;
            self.get(self.known.0 + step).await?;
        }
        Ok(self.known.clone())
    }

    /// Adds an entry, once. Returns its number.
    ///
    /// # Cancel safety
    /// After a drop, the entry may still be added. A new call could add it again.
    pub async fn append(&mut self, entry: &[u8]) -> Result<u64, PassiveError> {
        loop {
            let (last, _) = self.last().await?;
            if self.append_after(last, entry).await? {
                return Ok(last + 1);
            }
        }
    }

    /// Adds an entry if `last` is the number of the last one. Returns whether it did.
    ///
    /// # Cancel safety
    /// After a drop, the entry may still be added. A new call with the same `last` then returns
    /// false.
    pub async fn append_after(&mut self, last: u64, entry: &[u8]) -> Result<bool, PassiveError> {
        if last > self.known.0 && self.get(last).await?.is_none() {
            return Ok(false);
        }
        let id = [(); ID_BYTES / 8].map(|()| self.leader.clock.random().to_le_bytes());
        let own = [id.as_flattened(), entry].concat();
        Ok(self.decide(last + 1, Some(&own)).await? == Some(own))
    }

    async fn decide(
        &mut self,
        number: u64,
        wanted: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, PassiveError> {
        let decided = self
            .leader
            .decide(&format!("{}/{number:020}", self.path), wanted)
            .await?;
        if let Some(value) = decided.as_ref().filter(|_| number > self.known.0) {
            self.known = (number, without_id(value));
        }
        Ok(decided)
    }
}

fn without_id(value: &[u8]) -> Vec<u8> {
    value.get(ID_BYTES..).unwrap_or_default().to_vec()
}
