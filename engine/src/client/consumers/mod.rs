//! Named consumers: cursors that the cluster stores, and that its retention respects.
//!
//! The retention table does not know what nodes delete by their own options. So these calls also ask the
//! learners what they serve.

pub(crate) mod commit_joiner;
mod commit_pacer;
mod error;
pub(crate) mod groups;
pub(crate) mod members;
pub(crate) mod pages;
pub(crate) mod position;
pub(crate) mod requests;

use futures_util::future::try_join;
use twostep_protocol::__private::Rule;

pub use self::error::ConsumerError;
use self::pages::ConsumerPages;
pub use self::position::{ConsumerPosition, OrderEnds};
use self::requests::{call, check_rule, check_version, in_time, read_state};
use super::cursor::Cursor;
use super::follow_error::FollowError;
use super::offsets::offset_after;
use super::pool::SessionPool;
use crate::execution::producers::wire::{Place, is_valid_name};
use crate::execution::retention::wire::{
    ConsumerId, RetentionAnswer, RetentionRefusal, RetentionRequest,
};
use crate::types::{ClientId, Decree};

impl SessionPool {
    /// Says that this client's consumer `name` needs everything after `cursor`. The first commit creates
    /// it. The cluster compares `digest` with those that other clients report for this name and cursor.
    ///
    /// # Errors
    /// [`ConsumerError`].
    ///
    /// # Cancel safety
    /// After a drop, the cursor may still be stored. It is safe to commit again.
    pub async fn commit_consumer(
        &self,
        name: &str,
        cursor: Cursor,
        digest: Option<&str>,
    ) -> Result<(), ConsumerError> {
        let (request, cursor) = self.commit_request(name, cursor, digest).await?;
        self.commit_outcome(cursor, &call(self, &request).await?)
    }

    /// Checks a commit. Returns its request, and the cursor as the present cluster names it.
    async fn commit_request(
        &self,
        name: &str,
        cursor: Cursor,
        digest: Option<&str>,
    ) -> Result<(RetentionRequest, Cursor), ConsumerError> {
        let name = checked_name(name)?;
        if !digest.is_none_or(is_valid_name) {
            return Err(ConsumerError::BadDigest);
        }
        check_version(self).await?;
        let client = self.client();
        let cursor = client.check_cursor(cursor)?;
        in_time(self, client.check_kept(cursor)).await??;
        let request = RetentionRequest::Commit {
            name,
            place: place_of(cursor),
            digest: digest.map(str::to_owned),
        };
        Ok((request, cursor))
    }

    fn commit_outcome(
        &self,
        cursor: Cursor,
        answer: &RetentionAnswer,
    ) -> Result<(), ConsumerError> {
        let client = self.client();
        let refusal = match answer {
            RetentionAnswer::Done => return Ok(()),
            RetentionAnswer::Refused(refusal) => refusal,
            _ => return Err(ConsumerError::Unknown),
        };
        Err(match *refusal {
            RetentionRefusal::Behind { last } => {
                ConsumerError::Behind(client.cursor(Decree(last.decree), last.index))
            }
            RetentionRefusal::Beyond { newest } => ConsumerError::Order(FollowError::Beyond {
                wanted: cursor.decree,
                newest: Decree(newest),
            }),
            RetentionRefusal::Gone { expired } => FollowError::Gone(Decree(expired)).into(),
            RetentionRefusal::TooManyNames => ConsumerError::TooManyNames,
            RetentionRefusal::TooOften => ConsumerError::TooOften,
            RetentionRefusal::Malformed => ConsumerError::BadName,
            _ => ConsumerError::Forbidden,
        })
    }

    /// Deletes a consumer of this client, or as an admin one of `owner`. Returns whether it existed.
    /// In a cluster with members, its backlog stays for a grace period.
    ///
    /// # Errors
    /// [`ConsumerError`].
    ///
    /// # Cancel safety
    /// After a drop, the consumer may still be deleted.
    pub async fn delete_consumer(
        &self,
        name: &str,
        owner: Option<ClientId>,
    ) -> Result<bool, ConsumerError> {
        self.delete_with(RetentionRequest::Delete, name, owner)
            .await
    }

    async fn delete_with(
        &self,
        request: fn(ConsumerId) -> RetentionRequest,
        name: &str,
        owner: Option<ClientId>,
    ) -> Result<bool, ConsumerError> {
        let id = ConsumerId {
            name: checked_name(name)?,
            client: owner.unwrap_or(self.client().id).0,
        };
        match call(self, &request(id)).await? {
            RetentionAnswer::Deleted { existed } => Ok(existed),
            RetentionAnswer::Refused(_) => Err(ConsumerError::Forbidden),
            _ => Err(ConsumerError::Unknown),
        }
    }

    /// The consumers of all clients, ascending by name. Each page of them is a fresh read.
    ///
    /// # Errors
    /// [`ConsumerError`]. It is safe to ask again.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn consumers(&self) -> Result<Vec<ConsumerPosition>, ConsumerError> {
        let mut pages = ConsumerPages::begin(self).await?;
        let mut all = Vec::new();
        while let Some(page) = pages.next().await? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Where the kept order begins and ends, by a fresh read.
    ///
    /// # Errors
    /// [`ConsumerError`]. It is safe to ask again.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn order_ends(&self) -> Result<OrderEnds, ConsumerError> {
        let client = self.client();
        let state = read_state(self, &RetentionRequest::Show).await?;
        let removed = in_time(self, client.removed_decree(Decree(state.expired))).await??;
        let mut oldest = client.cursor(removed, Cursor::END);
        let last = Decree(state.newest_operation);
        let newest = if last > oldest.decree {
            // The cursor of the operation itself, which each stream reaches without a line of progress.
            let index = match in_time(self, self.last_index(last)).await? {
                Err(FollowError::Gone(_)) => Cursor::END,
                index => index?,
            };
            client.cursor(last, index)
        } else {
            // No stream tells a lower index for the end of this decree.
            oldest = oldest.with_last_operation(last);
            oldest
        };
        let both = try_join(offset_after(client, oldest), offset_after(client, newest));
        let (oldest_offset, next_offset) = in_time(self, both).await??;
        Ok(OrderEnds {
            oldest,
            newest,
            oldest_offset,
            next_offset,
        })
    }

    async fn last_index(&self, decree: Decree) -> Result<u32, FollowError> {
        let indexes = self.client().indexes_of(decree).await?;
        Ok(indexes.last().copied().unwrap_or(Cursor::END))
    }
}

/// Moves a consumer of this client to a cursor, also backwards.
pub async fn rewind(pool: &SessionPool, name: &str, cursor: Cursor) -> Result<(), ConsumerError> {
    check_rule(pool, Rule::Members).await?;
    let (_, cursor) = pool.commit_request(name, cursor, None).await?;
    let request = RetentionRequest::Rewind {
        name: name.to_owned(),
        place: place_of(cursor),
    };
    pool.commit_outcome(cursor, &call(pool, &request).await?)
}

/// Deletes a consumer without a grace period, or ends that of a deleted one. Returns whether there was either.
pub async fn release(
    pool: &SessionPool,
    name: &str,
    owner: Option<ClientId>,
) -> Result<bool, ConsumerError> {
    check_rule(pool, Rule::Members).await?;
    pool.delete_with(RetentionRequest::Release, name, owner)
        .await
}

fn place_of(cursor: Cursor) -> Place {
    Place {
        decree: cursor.decree.0,
        index: cursor.index,
    }
}

fn checked_name(name: &str) -> Result<String, ConsumerError> {
    is_valid_name(name)
        .then(|| name.to_owned())
        .ok_or(ConsumerError::BadName)
}
