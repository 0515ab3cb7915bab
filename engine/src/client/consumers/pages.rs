//! Reads the list of consumers a page at a time, so that its reader decides what to keep.

use super::error::ConsumerError;
use super::position::ConsumerPosition;
use super::requests::{check_version, in_time, read};
use crate::client::cursor::Cursor;
use crate::client::facade::Client;
use crate::client::follow_error::FollowError;
use crate::client::pool::SessionPool;
use crate::execution::producers::wire::Place;
use crate::execution::retention::wire::{ConsumerId, RetentionAnswer, RetentionRequest};
use crate::types::Decree;

/// The pool's timeout applies to each page, because a full list needs 512 round trips.
#[derive(Debug)]
pub struct ConsumerPages<'a> {
    pool: &'a SessionPool,
    first_kept: Place,
    after: ConsumerId,
}

impl<'a> ConsumerPages<'a> {
    /// Stands before the first consumer.
    pub async fn begin(pool: &'a SessionPool) -> Result<ConsumerPages<'a>, ConsumerError> {
        check_version(pool).await?;
        Ok(ConsumerPages {
            pool,
            // This comes first, so that a consumer which moves meanwhile does not seem overrun.
            first_kept: in_time(pool, first_kept_place(pool.client())).await??,
            after: ConsumerId::default(),
        })
    }

    /// The next consumers, by a fresh read. None after the last one.
    pub async fn next(&mut self) -> Result<Option<Vec<ConsumerPosition>>, ConsumerError> {
        let after = self.after.clone();
        let request = RetentionRequest::List { after };
        let answer = in_time(self.pool, read(self.pool, &request)).await??;
        let RetentionAnswer::Consumers(page) = answer else {
            return Err(ConsumerError::Forbidden);
        };
        let Some(last) = page.last() else {
            return Ok(None);
        };
        self.after = last.id.clone();
        let positions = page.into_iter().map(|mut state| {
            state.is_overrun |= state.place < self.first_kept;
            ConsumerPosition::new(self.pool.client(), state)
        });
        Ok(Some(positions.collect()))
    }
}

/// The first place from which the learners let a follower continue.
async fn first_kept_place(client: &Client) -> Result<Place, FollowError> {
    let removed = client.removed_decree(Decree::NONE).await?;
    // Learners may still serve the rest of that decree.
    let has_rest =
        removed > Decree::NONE && client.check_kept(client.cursor(removed, 0)).await.is_ok();
    Ok(Place {
        decree: removed.0,
        index: if has_rest { 0 } else { Cursor::FIRST_END },
    })
}
