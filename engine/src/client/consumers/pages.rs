//! Reads the list of consumers a page at a time, so that its reader decides what to keep.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use twostep_protocol::__private::Rule;

use super::error::ConsumerError;
use super::members::Names;
use super::position::ConsumerPosition;
use super::requests::{check_version, in_time, read};
use crate::client::cursor::Cursor;
use crate::client::facade::Client;
use crate::client::follow_error::FollowError;
use crate::client::pool::SessionPool;
use crate::execution::offsets::OffsetAfter;
use crate::execution::producers::wire::Place;
use crate::execution::retention::wire::{ConsumerId, RetentionAnswer, RetentionRequest};
use crate::types::{ClientId, Decree};

/// A learner takes 32 questions of one client at a time, and followers need some of them.
const INQUIRIES_MAX: usize = 16;

/// The pool's timeout applies to each page, because a full list needs 512 round trips.
#[derive(Debug)]
pub struct ConsumerPages<'a> {
    pool: &'a SessionPool,
    first_kept: Place,
    /// For places in that decree: whether a follower can continue from there.
    is_kept: BTreeMap<u32, bool>,
    after: ConsumerId,
    names: Names,
}

impl<'a> ConsumerPages<'a> {
    /// Stands before the first consumer.
    pub async fn begin(pool: &'a SessionPool) -> Result<ConsumerPages<'a>, ConsumerError> {
        check_version(pool).await?;
        Ok(ConsumerPages {
            pool,
            // This comes first, so that a consumer which moves meanwhile does not seem overrun.
            first_kept: in_time(pool, first_kept_place(pool.client())).await??,
            is_kept: BTreeMap::new(),
            after: ConsumerId::default(),
            names: in_time(pool, Names::read(pool)).await??,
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
        let last = last.id.clone();
        let mut positions = Vec::new();
        for mut state in page {
            state.is_overrun = state.is_overrun || self.is_lost(state.place).await?;
            let owner = self.names.owner(ClientId(state.id.client)).cloned();
            positions.push(ConsumerPosition::new(self.pool.client(), state, owner));
        }
        if Rule::Records.holds_in(self.pool.client().version()) {
            in_time(self.pool, add_offsets(self.pool.client(), &mut positions)).await??;
        }
        self.after = last;
        Ok(Some(positions))
    }

    async fn is_lost(&mut self, place: Place) -> Result<bool, ConsumerError> {
        let client = self.pool.client();
        // From version 5 on, it depends on the cursor whether the learners serve the rest of its decree.
        if place >= self.first_kept
            || place.decree < self.first_kept.decree
            || !Rule::Erasure.holds_in(client.version())
        {
            return Ok(place < self.first_kept);
        }
        if !self.is_kept.contains_key(&place.index) {
            let cursor = client.cursor(Decree(place.decree), place.index);
            let checked = in_time(self.pool, client.check_kept(cursor)).await?;
            self.is_kept.insert(place.index, checked.is_ok());
        }
        Ok(!self.is_kept[&place.index])
    }
}

/// The table knows only cursors, so this asks the learners once for each place.
async fn add_offsets(client: &Client, page: &mut [ConsumerPosition]) -> Result<(), FollowError> {
    let newest = client.newest_decree().await?;
    let end = Place {
        decree: newest.0,
        index: Cursor::END,
    };
    let kept = page.iter().filter(|it| !it.state.is_overrun);
    let mut places = BTreeSet::from_iter(kept.map(|it| it.state.place));
    places.insert(end);
    let places = Vec::from_iter(places);
    let mut found = BTreeMap::new();
    for some in places.chunks(INQUIRIES_MAX) {
        let each = some
            .iter()
            .map(|it| client.offset_after(Decree(it.decree), it.index));
        found.extend(some.iter().copied().zip(try_join_all(each).await?));
    }
    let Some(OffsetAfter {
        offset: Some(next),
        scale,
    }) = found[&end].clone()
    else {
        return Ok(());
    };
    for one in page.iter_mut().filter(|it| !it.state.is_overrun) {
        one.offset = found[&one.state.place].as_ref().and_then(|it| it.offset);
        one.lag_operations = one.offset.map(|offset| scale.operations_in(offset..next));
    }
    Ok(())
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
