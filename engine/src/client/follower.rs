//! Reads the order as a stream of operations or of decrees.

use std::collections::VecDeque;

use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::facade::Client;
use super::follow_error::FollowError;
use super::following::Following;
use super::offset_count::OffsetCount;
use super::page_follower::PageFollower;
use crate::execution::entries::{Entry, Unpacked};
use crate::execution::notes::ExecutedDecree;
use crate::execution::records::record::OrderedRecord;
use crate::execution::stream::OrderedOperation;
use crate::order::reader::Missing;
use crate::types::{Decree, Timestamp};

/// One read decompresses about this much, or one batch if that is longer.
const UNPACKED_BYTES: usize = 1 << 20;

/// Where a read may end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cut {
    BetweenDecrees,
    BetweenCalls,
}

/// Where a follower begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamStart {
    /// With the oldest decree that retention has not removed.
    Oldest,
    /// After all calls that have ended so far.
    Newest,
    /// With the first operation of this decree. It may be the next one, but no later one.
    At(Decree),
}

/// A decree with all that its execution depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OrderedDecree {
    /// Its number. The stream has no gaps.
    pub decree: Decree,
    /// Its agreed time, which [`StateMachine::begin`](crate::StateMachine::begin) got.
    pub time: Timestamp,
    /// The epoch that ordered it.
    pub epoch: u32,
    /// The release of the state machine in that epoch.
    pub release: u32,
    /// What the state machine executed. May be empty.
    pub operations: Vec<OrderedOperation>,
}

/// Gets each executed operation once, in the agreed order. Nothing in the cluster waits for it.
///
/// While it is behind, it reads up to 32 MiB ahead. The followers of one client share 64 MiB for that,
/// and each one has at least 1 MiB.
#[derive(Debug)]
pub struct Follower<'a> {
    /// In protocol version 1 it takes the place of `following`.
    pub(super) pages: Option<PageFollower<'a>>,
    pub(crate) following: Following<'a>,
    /// Whether it may skip decrees that are gone: it wants the oldest, and has got none.
    seeks_oldest: bool,
    /// Its owner has the operations up to here.
    after: Option<(Decree, u32)>,
    /// What it has read, and not given to its owner yet.
    first: VecDeque<ExecutedDecree>,
    offsets: OffsetCount,
}

impl Client {
    /// Follows the order. This waits while too few learners answer, and logs a warning after 5 s.
    /// f+1 learners suffice, except for [`StreamStart::Newest`], which needs a quorum.
    ///
    /// # Errors
    /// [`FollowError`].
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn follow(&self, start: StreamStart) -> Result<Follower<'_>, FollowError> {
        self.follow_wanting(start, Some(1)).await
    }

    /// The follower fails if an operation has expired in a decree from `wanted` on.
    pub(crate) async fn follow_wanting(
        &self,
        start: StreamStart,
        wanted: Option<u64>,
    ) -> Result<Follower<'_>, FollowError> {
        let reached = match start {
            StreamStart::Oldest => self.reached_decree(Decree::NONE).await?,
            StreamStart::Newest => self.newest_decree().await?,
            StreamStart::At(wanted) => {
                let newest = self
                    .reached_decree(Decree(wanted.0.saturating_sub(1)))
                    .await?;
                if wanted > newest.next() {
                    return Err(FollowError::Beyond { wanted, newest });
                }
                newest
            }
        };
        self.begin_following(start, wanted, reached).await
    }

    /// The caller knows that the order has `reached` a decree, and that `start` is not beyond the next one.
    pub(super) async fn begin_following(
        &self,
        start: StreamStart,
        wanted: Option<u64>,
        reached: Decree,
    ) -> Result<Follower<'_>, FollowError> {
        let mut follower = self.new_follower(start, wanted, reached);
        if follower.pages.is_none() {
            follower.first = follower.read_once().await?.into();
        }
        Ok(follower)
    }

    /// The same, but it reads nothing yet.
    pub(super) fn new_follower(
        &self,
        start: StreamStart,
        wanted: Option<u64>,
        reached: Decree,
    ) -> Follower<'_> {
        let decree = match start {
            StreamStart::Oldest => None,
            StreamStart::Newest => Some(reached.0 + 1),
            StreamStart::At(decree) => Some(decree.0.max(1)),
        };
        let has_pages = !Rule::OrderOnDisk.holds_in(self.epoch_and_leader().0.version());
        let mut follower = Follower {
            pages: has_pages.then(|| PageFollower::new(self, decree, reached.0)),
            following: Following::new(self, decree.unwrap_or(1)),
            seeks_oldest: decree.is_none(),
            after: None,
            first: VecDeque::new(),
            offsets: OffsetCount::default(),
        };
        follower.following.reader.wanted = wanted;
        follower
    }

    /// Follows the order from the operation after this one on.
    ///
    /// # Errors
    /// [`FollowError`].
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn follow_after(&self, cursor: Cursor) -> Result<Follower<'_>, FollowError> {
        let mut cursor = self.check_cursor(cursor)?;
        let reached = self.check_reached(cursor.decree).await?;
        if !cursor.is_at_end() && Rule::Erasure.holds_in(self.version()) {
            match self.begin_after(cursor, cursor.decree, reached).await {
                Err(gone @ FollowError::Gone(_)) => cursor = self.past_expiry(cursor, gone).await?,
                begun => return begun,
            }
        }
        // The decree of the cursor may have expired.
        self.begin_after(cursor, cursor.decree.next(), reached)
            .await
    }

    /// The follower fails if an operation has expired in a decree from `wanted` on.
    async fn begin_after(
        &self,
        cursor: Cursor,
        wanted: Decree,
        reached: Decree,
    ) -> Result<Follower<'_>, FollowError> {
        let start = StreamStart::At(cursor.decree.plus(cursor.is_at_end().into()));
        let mut follower = self.begin_following(start, Some(wanted.0), reached).await?;
        follower.after = Some((cursor.decree, cursor.index));
        Ok(follower)
    }
}

impl Follower<'_> {
    /// Waits for the next operations, at least one. f+1 learners vouch for them.
    ///
    /// # Errors
    /// [`FollowError`].
    ///
    /// # Cancel safety
    /// A drop loses nothing. The next call continues where this one stopped.
    pub async fn next(&mut self) -> Result<Vec<OrderedOperation>, FollowError> {
        loop {
            let operations = self.advance().await?;
            if !operations.is_empty() {
                return Ok(operations);
            }
        }
    }

    /// The same, but it also returns after decrees without operations.
    pub(crate) async fn advance(&mut self) -> Result<Vec<OrderedOperation>, FollowError> {
        let Some(pages) = &mut self.pages else {
            self.fill().await?;
            let parts = self.unpack(Cut::BetweenCalls)?;
            return Ok(parts
                .iter()
                .flat_map(Unpacked::entries)
                .map(operation_of)
                .collect());
        };
        let mut operations = pages.next().await?;
        operations.retain(|one| self.after < Some((one.decree, one.index)));
        Ok(operations)
    }

    /// As [`next`](Self::next), but with keys, headers, null values and offsets.
    ///
    /// # Errors
    /// [`FollowError`].
    ///
    /// # Cancel safety
    /// As for [`next`](Self::next).
    pub async fn next_records(&mut self) -> Result<Vec<OrderedRecord>, FollowError> {
        loop {
            let records = match self.pages {
                Some(_) => Vec::from_iter(
                    self.next()
                        .await?
                        .iter()
                        .map(|it| record_of(Entry::plain(it))),
                ),
                None => {
                    let parts = self.read_parts().await?;
                    parts
                        .iter()
                        .flat_map(Unpacked::entries)
                        .map(record_of)
                        .collect()
                }
            };
            if !records.is_empty() {
                return Ok(records);
            }
        }
    }

    /// Waits for the next decrees, and gives them with their offsets. The last one may be cut short.
    pub(crate) async fn read_parts(&mut self) -> Result<Vec<Unpacked>, FollowError> {
        self.fill().await?;
        let Following { client, links, .. } = &mut self.following;
        if !self.offsets.knows(client, &self.first) {
            Box::pin(self.offsets.prepare(client, links, &self.first)).await?;
        }
        self.unpack(Cut::BetweenCalls)
    }

    /// Takes decrees that it has read, until their compressed batches have given [`UNPACKED_BYTES`].
    fn unpack(&mut self, cut: Cut) -> Result<Vec<Unpacked>, FollowError> {
        let (mut parts, mut bytes) = (Vec::<Unpacked>::new(), 0);
        while bytes < UNPACKED_BYTES
            && let Some(next) = self.first.pop_front()
        {
            let decree = next.note.decree;
            let from = match self.after {
                Some((after, index)) if after.0 == decree => index.saturating_add(1),
                _ => 0,
            };
            let room = match cut {
                Cut::BetweenDecrees => usize::MAX,
                Cut::BetweenCalls => UNPACKED_BYTES - bytes,
            };
            let mut part = match Unpacked::part(next, from, room) {
                Ok(part) => part,
                Err(unreadable) => {
                    self.first.push_front(*unreadable);
                    return Some(parts)
                        .filter(|it| !it.is_empty())
                        .ok_or(FollowError::Unsupported);
                }
            };
            part.first_offset = self.offsets.first_of(decree);
            bytes += part.unpacked_bytes();
            if part.ends_decree() {
                self.offsets.pass(decree, part.operations);
            } else {
                self.after = Some((Decree(decree), part.indexes.end));
                self.first.push_front(part.decree.clone());
            }
            parts.push(part);
        }
        Ok(parts)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let bytes = |one: &ExecutedDecree| one.batch.body().len() + one.note.assembled_bytes();
        self.following.held_bytes() + self.first.iter().map(bytes).sum::<usize>()
    }

    /// A decree that is known to be decided. The follower may be ahead of what the learners have learned.
    pub(crate) fn served_decree(&self) -> Decree {
        let reader = &self.following.reader;
        let reached = reader.reached.map(|it| it.max(reader.next_decree() - 1));
        Decree(reached.unwrap_or(0))
    }

    /// The follower has delivered all operations below this decree.
    pub(crate) fn next_decree(&self) -> Decree {
        let read = self.first.front().map(|one| one.note.decree);
        let read = read.or(self.pages.as_ref().map(PageFollower::next_decree));
        Decree(read.unwrap_or(self.following.reader.next_decree()))
    }

    /// As [`next`](Self::next), but returns whole decrees, also those without operations.
    ///
    /// # Errors
    /// [`FollowError`]; `Unsupported` in protocol version 1.
    ///
    /// # Cancel safety
    /// As for [`next`](Self::next).
    pub async fn next_decrees(&mut self) -> Result<Vec<OrderedDecree>, FollowError> {
        if self.pages.is_some() {
            return Err(FollowError::Unsupported);
        }
        self.fill().await?;
        let decrees = self.unpack(Cut::BetweenDecrees)?;
        let decrees = decrees.iter().map(|one| {
            let operations = one.entries().map(operation_of).collect();
            let note = &one.decree.note;
            let (decree, time) = (Decree(note.decree), Timestamp(note.time));
            OrderedDecree {
                decree,
                time,
                epoch: note.epoch,
                release: note.release,
                operations,
            }
        });
        Ok(decrees.collect())
    }

    /// Waits for the next decrees, at least one.
    pub(crate) async fn read(&mut self) -> Result<Vec<ExecutedDecree>, FollowError> {
        self.fill().await?;
        Ok(std::mem::take(&mut self.first).into())
    }

    async fn fill(&mut self) -> Result<(), FollowError> {
        while self.first.is_empty() {
            self.first = self.read_once().await?.into();
        }
        Ok(())
    }

    async fn read_once(&mut self) -> Result<Vec<ExecutedDecree>, FollowError> {
        loop {
            match self.following.read(!self.seeks_oldest).await {
                Ok(decrees) if decrees.is_empty() && self.following.is_revoked() => {
                    return Err(FollowError::Withheld);
                }
                Ok(decrees) => {
                    self.seeks_oldest &= decrees.is_empty();
                    return Ok(decrees);
                }
                Err(Missing::Gone { kept_from }) if self.seeks_oldest => {
                    self.following.go_to(kept_from);
                }
                Err(missing) => {
                    return Err(FollowError::of(
                        missing,
                        self.following.reader.next_decree(),
                    ));
                }
            }
        }
    }
}

fn operation_of(entry: Entry<'_>) -> OrderedOperation {
    OrderedOperation {
        decree: entry.decree,
        index: entry.index,
        client: entry.client,
        time: entry.time,
        operation: entry.operation.to_vec(),
    }
}

fn record_of(entry: Entry<'_>) -> OrderedRecord {
    OrderedRecord {
        decree: entry.decree,
        index: entry.index,
        offset: entry.offset,
        client: entry.client,
        time: entry.time,
        record: entry.attributes.to_record(entry.operation),
    }
}
