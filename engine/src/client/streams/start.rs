//! Begins to follow in two steps, neither of which fetches a decree. So a stream can refuse a bad
//! start at once, and then wait for memory.

use twostep_protocol::__private::Rule;

use crate::client::cursor::Cursor;
use crate::client::facade::Client;
use crate::client::follow_error::FollowError;
use crate::client::follower::{Follower, StreamStart};
use crate::types::Decree;

/// Returns a decree that the order has reached. One below `wanted` is the newest.
///
/// # Errors
/// [`FollowError`].
pub async fn reached_decree(client: &Client, wanted: Decree) -> Result<Decree, FollowError> {
    client.reached_decree(wanted).await
}

/// Returns a cursor that the same operations follow, and from which a follower can begin.
///
/// # Errors
/// If the learners say that a follower cannot begin after this cursor.
pub async fn check_kept(client: &Client, cursor: Cursor) -> Result<Cursor, FollowError> {
    if !Rule::OrderOnDisk.holds_in(client.version()) {
        return Ok(cursor);
    }
    client.check_kept(cursor).await
}

/// Whether the cursor names the end of its decree, and no operation.
pub fn is_at_end(cursor: Cursor) -> bool {
    cursor.is_at_end()
}

/// A follower of all that comes after a cursor which the order has reached. It also delivers the
/// earlier operations of that decree. Without a cursor it begins with the oldest decree.
pub fn resume(client: &Client, after: Option<Cursor>) -> Follower<'_> {
    let start = after.map_or(StreamStart::Oldest, |cursor| {
        StreamStart::At(cursor.decree.plus(cursor.is_at_end().into()))
    });
    let reached = after.map_or(Decree::NONE, |cursor| cursor.decree);
    client.new_follower(start, Some(reached.0 + 1), reached)
}
