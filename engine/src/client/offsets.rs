//! From a cursor to an offset, and back. The client believes what f+1 learners say.

use thiserror::Error;
use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::facade::Client;
use super::follow_error::FollowError;
use super::follower::{Follower, StreamStart};
use super::search::{Probe, Search, Side, agreed};
use crate::execution::offsets::OffsetAfter;
use crate::order::Learners;
use crate::order::inquiry::Inquiry;
use crate::order::messages::Answer;
use crate::types::{Decree, NodeId};

/// Why a reader cannot begin at an offset.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum OffsetError {
    /// The cluster has an earlier protocol version.
    #[error("offsets need protocol version 5; switch with `twostep cluster set version=5`")]
    Unsupported,
    /// The order has not come so far.
    #[error(
        "offset {wanted} is beyond the end of the order; the next operation gets offset {next}"
    )]
    Beyond { wanted: u64, next: u64 },
    /// The offset lies behind the backup from which the cluster was restored.
    #[error(
        "offset {wanted} was lost in a restore: the backup ends before offset {backup_end}, and the order continues at offset {next}"
    )]
    Lost {
        wanted: u64,
        backup_end: u64,
        next: u64,
    },
    /// Retention has removed the operation, or no copy is left.
    #[error(
        "the learners do not keep offset {0} any more. Read the missing part from a restored backup, or skip the gap: follow from `oldest`"
    )]
    Gone(u64),
    /// As for any follower.
    #[error(transparent)]
    Follow(#[from] FollowError),
}

/// Asks for the offset that follows this index of a decree.
struct After<'a>(&'a Client, u32);

impl Probe for After<'_> {
    type Found = OffsetAfter;
    type Learners = Client;

    fn learners(&self) -> &Client {
        self.0
    }

    fn ask(&self, node: NodeId, decree: u64) -> impl Future<Output = Option<Answer>> {
        let index = self.1;
        self.0.inquire(node, Inquiry::OffsetAfter { decree, index })
    }

    fn parse(bytes: &[u8]) -> Option<OffsetAfter> {
        postcard::from_bytes(bytes).ok()
    }
}

impl Client {
    /// Follows the order from the operation with this offset on. It may be the next one, but no later
    /// one. The search takes about one round trip for each hexadecimal digit of the newest decree.
    ///
    /// # Errors
    /// [`OffsetError`].
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn follow_from_offset(&self, offset: u64) -> Result<Follower<'_>, OffsetError> {
        let cursor = self.cursor_before(offset).await?;
        let follower = self.follow_after(cursor).await;
        follower.map_err(|error| gone_as(offset, error))
    }

    /// The cursor that the operation with this offset follows. Committing it makes that operation a
    /// consumer's next one.
    ///
    /// # Errors
    /// [`OffsetError`].
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn cursor_before(&self, offset: u64) -> Result<Cursor, OffsetError> {
        let reached = self.reached_decree(Decree::NONE).await?;
        if !Rule::Records.holds_in(self.version()) {
            return Err(OffsetError::Unsupported);
        }
        let found = Box::pin(self.search_offset(offset, reached)).await?;
        let kept = self.check_kept(found).await;
        kept.map_err(|error| gone_as(offset, error))
    }

    /// What follows this place. None if the learners no longer have its decree. The cluster must have
    /// protocol version 5, and the order must have reached the place.
    pub(crate) async fn offset_after(
        &self,
        decree: Decree,
        index: u32,
    ) -> Result<Option<OffsetAfter>, FollowError> {
        agreed(&After(self, index), decree.0).await
    }

    async fn search_offset(&self, asked: u64, mut last: Decree) -> Result<Cursor, OffsetError> {
        let gone = || OffsetError::Gone(asked);
        let mut end = self.offset_after(last, Cursor::END).await?;
        if end.as_ref().is_none_or(|end| end.offset < Some(asked)) {
            // Only a quorum can tell that the order ends before it.
            last = self.newest_decree().await?;
            end = self.offset_after(last, Cursor::END).await?;
        }
        let OffsetAfter { offset, scale } = end.ok_or_else(gone)?;
        if let Some(gap) = scale.gap_around(asked) {
            return Err(OffsetError::Lost {
                wanted: asked,
                backup_end: gap.start,
                next: scale.across(gap.end),
            });
        }
        let wanted = scale.across(asked);
        match offset {
            Some(next) if next == wanted => return Ok(self.cursor(last, Cursor::END)),
            Some(next) if next < wanted => {
                return Err(OffsetError::Beyond {
                    wanted: asked,
                    next,
                });
            }
            _ => {}
        }
        let mut search = Search {
            before: scale.since - 1,
            may_have_gap: false,
        };
        let side_of = |found: &OffsetAfter| match found.offset > Some(wanted) {
            true => Side::Later,
            false => Side::Earlier,
        };
        let probe = After(self, Cursor::END);
        search
            .advance(&probe, last.0.saturating_sub(1), side_of)
            .await?;
        let before = Decree(search.before);
        let first = self.offset_after(before, Cursor::END).await?;
        let earlier = first.and_then(|it| wanted.checked_sub(it.offset?));
        let Some(place) = earlier.ok_or_else(gone)?.checked_sub(1) else {
            return Ok(self.cursor(before, Cursor::END));
        };
        let indexes = self.indexes_of(before.next()).await;
        let indexes = indexes.map_err(|error| gone_as(asked, error))?;
        let index = usize::try_from(place).ok().and_then(|it| indexes.get(it));
        Ok(self.cursor(before.next(), *index.ok_or_else(gone)?))
    }

    /// The indexes of the operations of a decree that the order has reached.
    pub(crate) async fn indexes_of(&self, decree: Decree) -> Result<Vec<u32>, FollowError> {
        let start = StreamStart::At(decree);
        let mut follower = self.begin_following(start, None, decree).await?;
        Ok(follower.read().await?[0].indexes())
    }
}

/// The first offset after this cursor, which the order must have reached. None before protocol version 5,
/// and if the operation is gone.
///
/// # Errors
/// [`FollowError`].
pub async fn offset_after(client: &Client, cursor: Cursor) -> Result<Option<u64>, FollowError> {
    if !Rule::Records.holds_in(client.version()) {
        return Ok(None);
    }
    let found = client.offset_after(cursor.decree, cursor.index).await?;
    Ok(found.and_then(|OffsetAfter { offset, scale }| {
        offset.or_else(|| (cursor.decree.0 < scale.since).then(|| scale.across(0)))
    }))
}

/// The end of the order, and the offset that follows it. With `is_fresh`, no acknowledged operation is
/// behind that end, and this waits for a quorum. Otherwise f+1 learners suffice.
///
/// # Errors
/// [`FollowError`]; `Unsupported` before protocol version 5.
pub async fn newest_offset(client: &Client, is_fresh: bool) -> Result<(Decree, u64), FollowError> {
    let last = async || match is_fresh {
        true => client.newest_decree().await,
        false => client.reached_decree(Decree::NONE).await,
    };
    loop {
        if let Some(found) = offset_behind(client, last().await?).await? {
            return Ok(found);
        }
    }
}

/// The last decree that the learners no longer serve, and the first offset after it. f+1 learners suffice.
///
/// # Errors
/// As for [`newest_offset`].
pub async fn oldest_offset(client: &Client) -> Result<(Decree, u64), FollowError> {
    loop {
        let removed = client.removed_decree(Decree::NONE).await?;
        if let Some(found) = offset_behind(client, removed).await? {
            return Ok(found);
        }
    }
}

/// None after a pause, if the retention has passed that decree meanwhile.
async fn offset_behind(
    client: &Client,
    decree: Decree,
) -> Result<Option<(Decree, u64)>, FollowError> {
    if !Rule::Records.holds_in(client.version()) {
        return Err(FollowError::Unsupported);
    }
    let offset = offset_after(client, client.cursor(decree, Cursor::END)).await?;
    if offset.is_none() {
        client.pause().await;
    }
    Ok(offset.map(|offset| (decree, offset)))
}

/// Reads `offset:N`, as users name an offset in place of a cursor.
pub fn parse_offset(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("offset:")?;
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

fn gone_as(offset: u64, error: FollowError) -> OffsetError {
    match error {
        FollowError::Gone(_) => OffsetError::Gone(offset),
        error => error.into(),
    }
}
