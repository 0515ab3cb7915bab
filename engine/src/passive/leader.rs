//! Decides one value for a key: reads, queries, commands. Each step waits for a majority.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, join_all, select};
use futures_util::stream::FuturesUnordered;
use thiserror::Error;

use super::agent::{AgentState, checked_content};
use super::clock::Clock;
use super::memory::{Memory, no_answer};
use crate::disk::newer::NEWER_FILE;
use crate::quorum::{FaultModel, Quorums};

/// Says which store of which set this is. A store without it has lost its content, or never had any.
const MEMBER_KEY: &str = "member";
const PROBE_KEY: &str = "probe";
/// Written once all stores are members. From then on no store may become one again.
const FOUNDED_KEY: &str = "founded";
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

    /// Makes a set of empty memories, while all of them work. Repeat it after an error. It leaves a
    /// whole set as it is.
    ///
    /// # Cancel safety
    /// After a drop, the set may be unfinished. The next call finishes it.
    pub async fn initialize(&self) -> Result<(), PassiveError> {
        let (mut members, mut is_founded) = (Vec::new(), false);
        for (place, memory) in self.memories.iter().enumerate() {
            members.push(memory.read(MEMBER_KEY).await.map_err(failed(place))?);
            is_founded |= memory
                .read(FOUNDED_KEY)
                .await
                .map_err(failed(place))?
                .is_some();
        }
        let begun = members.iter().position(Option::is_some);
        let set = match begun {
            Some(place) => self
                .set_of(place)
                .await
                .map_err(|_| PassiveError::InUse(place + 1))?,
            None => self.clock.random().to_string().into(),
        };
        let set = String::from_utf8_lossy(&set);
        let (probe_key, member) = (format!("{PROBE_KEY}-{set}"), |place| {
            format!("{} in set {set}", self.member(place)).into_bytes()
        });
        for (place, (memory, found)) in self.memories.iter().zip(&members).enumerate() {
            // Only a store that an unfinished run has probed may still join. Another one may have lost votes.
            let fits = match (found, begun) {
                (Some(found), _) => Ok(found.bytes == member(place)),
                (None, Some(_)) => memory
                    .read(&probe_key)
                    .await
                    .map(|probe| probe.is_some() && !is_founded),
                (None, None) => probe(memory, &probe_key, place).await,
            };
            if !fits.map_err(failed(place))? {
                return Err(PassiveError::InUse(
                    begun.filter(|_| found.is_none()).unwrap_or(place) + 1,
                ));
            }
        }
        for key in [MEMBER_KEY, FOUNDED_KEY] {
            for (place, memory) in self.memories.iter().enumerate() {
                if !write(memory, key, None, member(place))
                    .await
                    .map_err(failed(place))?
                {
                    return Err(PassiveError::InUse(place + 1));
                }
            }
        }
        Ok(())
    }

    /// The stores that do not show in this time that they belong to a set, by their numbers from 1.
    /// Calls succeed without them while they are fewer than half.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn lost_stores(&self, patience: Duration) -> Vec<(usize, io::Error)> {
        let check =
            async |place| match select(pin!(self.set_of(place)), pin!(self.clock.sleep(patience)))
                .await
            {
                Either::Left((Err(PassiveError::Store(number, why)), _)) => Some((number, why)),
                Either::Left(_) => None,
                Either::Right(_) => Some((place + 1, no_answer(patience))),
            };
        join_all((0..self.memories.len()).map(check))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// The value of `key`, which never changes. If it has none yet, this tries to make it `wanted`.
    ///
    /// # Cancel safety
    /// After a drop, `wanted` may still become the value. It is safe to call again.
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
                Err(PassiveError::Store(_, why))
                    if why.kind() == ErrorKind::ResourceBusy && rounds < ROUNDS_MAX => {}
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
                .swap(key, version.clone(), after.to_bytes())
                .await
                .map_err(failed(place))?;
            // The store may have been emptied since the read, and have lost a newer vote.
            self.set_of(place).await?;
            if !is_stored {
                // A store that refuses each write must not pass for another leader: the others suffice.
                if self.read(place, key).await.map_err(failed(place))?.1 == version {
                    return Err(failed(place)(refuses_writes()));
                }
                return Err(PassiveError::Outvoted(before.next));
            }
        }
        Ok(after)
    }

    async fn read(&self, place: usize, key: &str) -> io::Result<(AgentState, Option<String>)> {
        let memory = &self.memories[place];
        if let Some(found) = memory.read(key).await? {
            let state = AgentState::parse(&found.bytes).ok_or_else(|| {
                match checked_content(&found.bytes) {
                    Some(_) => io::Error::other(format!("{key}: {NEWER_FILE}")),
                    None => io::Error::other(format!("{key} is damaged")),
                }
            })?;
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
        let is_empty = found.is_none();
        let set = found.and_then(|found| {
            Some(
                found
                    .bytes
                    .strip_prefix(format!("{expected} in set ").as_bytes())?
                    .to_vec(),
            )
        });
        let why = || match is_empty {
            true => format!(
                "it has no `{MEMBER_KEY}`, so it was emptied or is new. If all are new, run `twostep passive` with the same stores and `init`"
            ),
            false => {
                format!("it is not {expected} of this set; name the stores in their first order")
            }
        };
        set.filter(|set| self.set.get().is_none_or(|own| own == set))
            .ok_or_else(|| failed(place)(io::Error::other(why())))
    }

    fn member(&self, place: usize) -> String {
        format!("store {} of {}", place + 1, self.memories.len())
    }
}

/// A write whose answer was lost may have been repeated, and then refused for its own sake. So this
/// also returns true if the key has these bytes.
async fn write(
    memory: &impl Memory,
    key: &str,
    expected: Option<String>,
    bytes: Vec<u8>,
) -> io::Result<bool> {
    if memory.swap(key, expected.clone(), bytes.clone()).await? {
        return Ok(true);
    }
    match memory.read(key).await? {
        Some(found) if Some(&found.version) != expected.as_ref() => Ok(found.bytes == bytes),
        _ => Err(refuses_writes()),
    }
}

/// Tries both kinds of condition. Returns false if this set has probed the memory at another place.
async fn probe(memory: &impl Memory, key: &str, place: usize) -> io::Result<bool> {
    let bytes = |step: u8| [&[step][..], &place.to_le_bytes()].concat();
    if !write(memory, key, None, bytes(0)).await? {
        return Ok(false);
    }
    let first = memory.read(key).await?.map(|found| found.version);
    if !write(memory, key, first.clone(), bytes(1)).await?
        || memory.swap(key, first, bytes(2)).await?
        || memory.swap(key, None, bytes(2)).await?
    {
        return Err(io::Error::other(
            "it ignores the condition of a write; use another store",
        ));
    }
    Ok(true)
}

fn refuses_writes() -> io::Error {
    io::Error::new(
        ErrorKind::ResourceBusy,
        "it refuses a write whose condition holds",
    )
}

fn failed(place: usize) -> impl FnOnce(io::Error) -> PassiveError {
    move |error| PassiveError::Store(place + 1, error)
}
