//! Decides one value for a key: reads, queries, commands. Each step waits for a majority.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use thiserror::Error;

use super::agent::AgentState;
use super::clock::Clock;
use super::memory::Memory;
use crate::quorum::{FaultModel, Quorums};

/// Says which store of which set this is. A store without it has lost its content, or never had any.
const MEMBER_KEY: &str = "member";
const PROBE_KEY: &str = "probe";
const ROUNDS_MAX: u32 = 64;
/// Rounds that fail for errors of stores, and not for other leaders.
const FAILURES_MAX: u32 = 4;

/// One user of 2f+1 memories. It keeps nothing that it could not read again.
#[derive(Debug)]
pub struct Leader<M, C> {
    memories: Vec<M>,
    quorums: Quorums,
    /// The random name of the set, once a majority has shown it.
    set: OnceLock<Vec<u8>>,
    pub(super) clock: C,
}

/// Why a call failed. A write that ends with `Store` or `Outvoted` may still take effect.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum PassiveError {
    #[error("expected 3, 5 or another odd number of stores, found {0}")]
    Count(usize),
    #[error("expected a name of 1 to 100 letters, digits, - and _, found {0:?}")]
    Name(String),
    #[error("store {0} is in use already, or is named twice; a new set needs empty stores")]
    InUse(usize),
    #[error("these stores belong to different sets; name those of one `twostep passive init`")]
    Mixed,
    #[error("too few stores work. Store {0}: {1}")]
    Store(usize, io::Error),
    #[error("other leaders interrupted every round, up to round {0}; try again")]
    Outvoted(u64),
    #[error("the lock has run out; stop the work that it guards")]
    Lost,
}

impl<M: Memory, C: Clock> Leader<M, C> {
    /// All leaders must list the same memories in the same order.
    pub fn new(memories: Vec<M>, clock: C) -> Result<Self, PassiveError> {
        let count = memories.len();
        let quorums = Quorums::new(FaultModel::Crash, count / 2, count, count, count)
            .map_err(|_| PassiveError::Count(count))?;
        Ok(Leader {
            memories,
            quorums,
            set: OnceLock::new(),
            clock,
        })
    }

    /// Makes a set of empty memories. One leader does this once, while all of them work.
    pub async fn initialize(&self) -> Result<(), PassiveError> {
        let set = self.clock.random();
        for (place, memory) in self.memories.iter().enumerate() {
            let member = memory.read(MEMBER_KEY).await.map_err(failed(place))?;
            if member.is_some() || !probe(memory, set).await.map_err(failed(place))? {
                return Err(PassiveError::InUse(place + 1));
            }
        }
        for (place, memory) in self.memories.iter().enumerate() {
            let member = format!("{} in set {set}", self.member(place));
            if !memory
                .swap(MEMBER_KEY, None, member.into())
                .await
                .map_err(failed(place))?
            {
                return Err(PassiveError::InUse(place + 1));
            }
        }
        Ok(())
    }

    /// The value of `key`, which never changes. If it has none yet, this tries to make it `wanted`.
    pub async fn decide(
        &self,
        key: &str,
        wanted: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, PassiveError> {
        let (mut highest, mut rounds, mut failures) = (0, 0, 0);
        loop {
            let begun = self.clock.now();
            match self.round(key, wanted, highest).await {
                Err(PassiveError::Outvoted(next)) if rounds < ROUNDS_MAX => highest = next,
                Err(PassiveError::Store(..)) if failures < FAILURES_MAX => failures += 1,
                outcome => return outcome,
            }
            rounds += 1;
            // Some times the length of a round, so that one leader gets through.
            let round = self
                .clock
                .now()
                .since(begun)
                .clamp(Duration::from_millis(2), Duration::from_millis(500));
            let eighths =
                u32::try_from(self.clock.random() % (8 << rounds.min(4))).expect("below 128");
            self.clock.sleep(round * eighths / 8).await;
        }
    }

    async fn round(
        &self,
        key: &str,
        wanted: Option<&[u8]>,
        highest: u64,
    ) -> Result<Option<Vec<u8>>, PassiveError> {
        if self.set.get().is_none() {
            let mut sets = self.majority(|place| self.set_of(place)).await?;
            if sets.iter().any(|set| *set != sets[0]) {
                return Err(PassiveError::Mixed);
            }
            self.set.get_or_init(|| sets.remove(0));
        }
        let states = self
            .majority(|place| self.apply(place, key, |state| Some(state.clone())))
            .await?;
        let is_unanimous = states.iter().all(|state| state.last == states[0].last);
        match &states[0].last {
            Some((_, decided)) if is_unanimous => return Ok(Some(decided.clone())),
            None if is_unanimous && wanted.is_none() => return Ok(None),
            _ => {}
        }
        let round = states
            .iter()
            .map(|state| state.next)
            .fold(highest, u64::max)
            .saturating_add(1);
        let reports = self
            .majority(|place| self.apply(place, key, |state| state.query(round)))
            .await?;
        let Some(value) = AgentState::bound(&self.quorums, &reports).or(wanted) else {
            return Ok(None);
        };
        self.majority(|place| self.apply(place, key, |state| state.command(round, value)))
            .await?;
        Ok(Some(value.to_vec()))
    }

    /// Calls all agents. Returns the answers of the first majority.
    async fn majority<T, F>(&self, call: impl Fn(usize) -> F) -> Result<Vec<T>, PassiveError>
    where
        F: Future<Output = Result<T, PassiveError>>,
    {
        let mut calls: FuturesUnordered<_> = (0..self.memories.len()).map(call).collect();
        let mut states = Vec::new();
        while states.len() < self.quorums.report {
            match calls.next().await.expect("enough calls are left") {
                Err(PassiveError::Store(..))
                    if states.len() + calls.len() >= self.quorums.report => {}
                outcome => states.push(outcome?),
            }
        }
        Ok(states)
    }

    /// One atomic step of one agent.
    async fn apply(
        &self,
        place: usize,
        key: &str,
        rule: impl Fn(&AgentState) -> Option<AgentState>,
    ) -> Result<AgentState, PassiveError> {
        let (before, version) = self.read(place, key).await.map_err(failed(place))?;
        self.set_of(place).await?;
        let after = rule(&before).ok_or(PassiveError::Outvoted(before.next))?;
        if after != before {
            let is_stored = self.memories[place]
                .swap(key, version, after.to_bytes())
                .await
                .map_err(failed(place))?;
            // The store may have been emptied since the read, and have lost a newer vote.
            self.set_of(place).await?;
            if !is_stored {
                return Err(PassiveError::Outvoted(before.next));
            }
        }
        Ok(after)
    }

    async fn read(&self, place: usize, key: &str) -> io::Result<(AgentState, Option<String>)> {
        let memory = &self.memories[place];
        if let Some(found) = memory.read(key).await? {
            let state = AgentState::parse(&found.bytes)
                .ok_or_else(|| io::Error::other(format!("{key} is damaged")))?;
            return Ok((state, Some(found.version)));
        }
        Ok(Default::default())
    }

    /// Fails for a store that is in the wrong place or was emptied. That one must not pass for an agent that never voted.
    async fn set_of(&self, place: usize) -> Result<Vec<u8>, PassiveError> {
        let expected = self.member(place);
        let found = self.memories[place]
            .read(MEMBER_KEY)
            .await
            .map_err(failed(place))?;
        let set = found.and_then(|found| {
            Some(
                found
                    .bytes
                    .strip_prefix(format!("{expected} in set ").as_bytes())?
                    .to_vec(),
            )
        });
        let advice = "name the stores in their first order, or run `twostep passive init`";
        set.filter(|set| self.set.get().is_none_or(|own| own == set))
            .ok_or_else(|| {
                io::Error::other(format!("it is not {expected}; {advice} for a new set"))
            })
            .map_err(failed(place))
    }

    fn member(&self, place: usize) -> String {
        format!("store {} of {}", place + 1, self.memories.len())
    }
}

/// Tries both kinds of condition. Returns false if this set has probed the memory before.
async fn probe(memory: &impl Memory, set: u64) -> io::Result<bool> {
    let key = &format!("{PROBE_KEY}-{set}");
    if !memory.swap(key, None, vec![0]).await? {
        return Ok(false);
    }
    let first = memory.read(key).await?.map(|found| found.version);
    for (expected, holds) in [(first.clone(), true), (first, false), (None, false)] {
        if memory.swap(key, expected, vec![1]).await? != holds {
            return Err(io::Error::other(
                "it ignores the condition of a write; use another store",
            ));
        }
    }
    Ok(true)
}

fn failed(place: usize) -> impl FnOnce(io::Error) -> PassiveError {
    move |error| PassiveError::Store(place + 1, error)
}
