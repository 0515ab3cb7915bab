//! Finds the place at which a stream begins, or the reason to refuse it.

use twostep_engine::__private::order::{check_cursor, newest_decree, passed, served};
use twostep_engine::__private::streams::{check_kept, decree_before, is_at_end, reached_decree};
use twostep_engine::{Client, Decree, FollowError, Follower, StreamStart};

use super::place::Place;
use super::problem::Problem;
use super::shared::Order;
use super::wish::Bound;

pub(super) struct Start<'a> {
    pub place: Place,
    /// A decree that is known to be decided.
    pub reached: Decree,
    /// The follower that has sought the oldest decree. Any other start needs no memory.
    pub oldest: Option<Follower<'a>>,
}

impl<'a> Start<'a> {
    pub async fn find(order: &'a Order, from: Bound) -> Result<Start<'a>, Problem> {
        let client = order.sessions.client();
        let (mut place, reached) = match from {
            Bound::At(StreamStart::Oldest) => {
                // It fetches a decree before the stream has a lease.
                let _turn = order.turn_for_large_read().await?;
                let follower = client.follow(StreamStart::Oldest).await?;
                return Ok(Start {
                    place: Place::behind(passed(&follower)),
                    reached: served(&follower),
                    oldest: Some(follower),
                });
            }
            Bound::At(StreamStart::Newest) => {
                let newest = newest_decree(client).await?;
                (Place::behind(newest), newest)
            }
            Bound::At(StreamStart::At(first)) => {
                let place = Place::behind(Decree(first.0.saturating_sub(1)));
                (place, check_reached(client, place, first).await?)
            }
            Bound::After(cursor) => {
                let place = match check_cursor(client, cursor)? {
                    cursor if is_at_end(cursor) => Place::behind(cursor.decree),
                    cursor => Place::of(cursor),
                };
                (place, check_reached(client, place, place.0).await?)
            }
            Bound::Offset(offset) => {
                let _turn = order.turn_for_large_read().await?;
                let place = match client.cursor_before(offset).await? {
                    cursor if is_at_end(cursor) => Place::behind(cursor.decree),
                    cursor => Place::of(cursor),
                };
                (place, reached_decree(client, place.0).await?)
            }
            Bound::Time(time) => {
                let _turn = order.turn_for_large_read().await?;
                let before = decree_before(&order.sessions, time).await?;
                (Place::behind(before), reached_decree(client, before).await?)
            }
        };
        if is_at_end(check_kept(client, place.cursor(client)).await?) {
            place = Place::behind(place.0);
        }
        Ok(Start {
            place,
            reached,
            oldest: None,
        })
    }
}

/// `wanted` is the decree that the request has named.
async fn check_reached(
    client: &Client,
    place: Place,
    wanted: Decree,
) -> Result<Decree, FollowError> {
    match reached_decree(client, place.0).await? {
        newest if newest < place.0 => Err(FollowError::Beyond { wanted, newest }),
        reached => Ok(reached),
    }
}
