//! Reads the order as a stream of operations or of decrees.

use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::facade::Client;
use super::follow_error::FollowError;
use super::following::Following;
use super::page_follower::PageFollower;
use crate::execution::notes::ExecutedDecree;
use crate::execution::stream::OrderedOperation;
use crate::order::reader::Missing;
use crate::types::{Decree, Timestamp};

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
    /// What it has read to see whether it can begin.
    first: Vec<ExecutedDecree>,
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
            follower.first = follower.read_once().await?;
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
            first: Vec::new(),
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
        let mut operations = Vec::new();
        match &mut self.pages {
            Some(pages) => operations = pages.next().await?,
            None => {
                for one in self.read().await? {
                    add_operations(&one, &mut operations);
                }
            }
        }
        operations.retain(|one| self.after < Some((one.decree, one.index)));
        Ok(operations)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let bytes = |one: &ExecutedDecree| one.batch.body().len() + one.note.assembled_bytes();
        self.following.held_bytes() + self.first.iter().map(bytes).sum::<usize>()
    }

    /// A decree that f+1 learners have executed.
    pub(crate) fn served_decree(&self) -> Decree {
        Decree(self.following.reader.reached.unwrap_or(0))
    }

    /// The follower has delivered all operations below this decree.
    pub(crate) fn next_decree(&self) -> Decree {
        let read = self.first.first().map(|one| one.note.decree);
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
        let decrees = self.read().await?;
        let decrees = decrees.iter().map(|one| {
            let mut operations = Vec::new();
            add_operations(one, &mut operations);
            operations.retain(|one| self.after < Some((one.decree, one.index)));
            let note = &one.note;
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
        let mut decrees = std::mem::take(&mut self.first);
        while decrees.is_empty() {
            decrees = self.read_once().await?;
        }
        Ok(decrees)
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

fn add_operations(one: &ExecutedDecree, operations: &mut Vec<OrderedOperation>) {
    let (decree, time) = (Decree(one.note.decree), Timestamp(one.note.time));
    one.operations(|index, client, operation| {
        operations.push(OrderedOperation {
            decree,
            index,
            client,
            time,
            operation: operation.to_vec(),
        });
    });
}
