//! Decides one value for a key: reads, queries, commands. Each step waits for a majority.

use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use thiserror::Error;

use super::agent::AgentState;
use super::clock::Clock;
use super::memory::Memory;
use crate::quorum::{FaultModel, Quorums};

/// Says which of how many stores this is. A store without it has lost its content, or never had any.
const MEMBER_KEY: &str = "member";
const ROUNDS_MAX: u32 = 64;
/// Rounds that fail for errors of stores, and not for other leaders.
const FAILURES_MAX: u32 = 4;

/// One user of 2f+1 memories. It keeps nothing between calls.
#[derive(Debug)]
pub struct Leader<M, C> {
    memories: Vec<M>,
    quorums: Quorums,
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
            clock,
        })
    }

    /// Makes a set of empty memories. One leader does this once, while all of them work.
    pub async fn initialize(&self) -> Result<(), PassiveError> {
        for (place, memory) in self.memories.iter().enumerate() {
            if memory
                .read(MEMBER_KEY)
                .await
                .map_err(failed(place))?
                .is_some()
            {
                return Err(PassiveError::InUse(place + 1));
            }
        }
        for (place, memory) in self.memories.iter().enumerate() {
            let mark = async |expected| {
                memory
                    .swap(MEMBER_KEY, expected, self.member(place).into())
                    .await
                    .map_err(failed(place))
            };
            if !mark(None).await? {
                return Err(PassiveError::InUse(place + 1));
            }
            if mark(None).await? {
                return Err(failed(place)(io::Error::other(
                    "it ignores the condition of a write; use another store",
                )));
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
        let states = self.majority(key, |state| Some(state.clone())).await?;
        let first = &states[0].last;
        if states.iter().all(|state| state.last == *first) && (first.is_some() || wanted.is_none())
        {
            return Ok(first.clone().map(|(_, value)| value));
        }
        let round = states
            .iter()
            .map(|state| state.next)
            .fold(highest, u64::max)
            .saturating_add(1);
        let reports = self.majority(key, |state| state.query(round)).await?;
        let Some(value) = AgentState::bound(&self.quorums, &reports).or(wanted) else {
            return Ok(None);
        };
        self.majority(key, |state| state.command(round, value))
            .await?;
        Ok(Some(value.to_vec()))
    }

    /// Applies a rule to all agents. Returns the new states of the first majority.
    async fn majority(
        &self,
        key: &str,
        rule: impl Fn(&AgentState) -> Option<AgentState>,
    ) -> Result<Vec<AgentState>, PassiveError> {
        let mut calls: FuturesUnordered<_> = (0..self.memories.len())
            .map(|place| self.apply(place, key, &rule))
            .collect();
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
        let after = rule(&before).ok_or(PassiveError::Outvoted(before.next))?;
        let is_stored = after == before
            || self.memories[place]
                .swap(key, version, after.to_bytes())
                .await
                .map_err(failed(place))?;
        is_stored
            .then_some(after)
            .ok_or(PassiveError::Outvoted(before.next))
    }

    async fn read(&self, place: usize, key: &str) -> io::Result<(AgentState, Option<String>)> {
        let memory = &self.memories[place];
        if let Some(found) = memory.read(key).await? {
            let state = AgentState::parse(&found.bytes)
                .ok_or_else(|| io::Error::other(format!("{key} is damaged")))?;
            return Ok((state, Some(found.version)));
        }
        // A bucket that was emptied must not pass for an agent that never voted.
        let expected = self.member(place);
        match memory.read(MEMBER_KEY).await? {
            Some(found) if found.bytes == expected.as_bytes() => Ok(Default::default()),
            _ => Err(io::Error::other(format!(
                "it is not {expected}; name the stores in their first order, or run `twostep passive init` for a new set"
            ))),
        }
    }

    fn member(&self, place: usize) -> String {
        format!("store {} of {}", place + 1, self.memories.len())
    }
}

fn failed(place: usize) -> impl FnOnce(io::Error) -> PassiveError {
    move |error| PassiveError::Store(place + 1, error)
}
