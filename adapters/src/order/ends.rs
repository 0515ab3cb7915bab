//! `GET /order/end`. A replica asks this for each fresh read, so it takes few round trips: a fresh
//! read names the last decree with an operation, and the shared tail knows that operation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::{Mutex, Semaphore};
use twostep_engine::__private::order::{set_window, with_last_operation};
use twostep_engine::__private::streams::{EndDecrees, resume};
use twostep_engine::client::SessionPool;
use twostep_engine::{Client, ConsumerError, Cursor, Decree, FollowError, ReadError};

use super::piece::Piece;
use super::place::Place;
use super::shared_tail::SharedTail;

/// Learners queue only a few hundred questions.
const READS_MAX: usize = 64;
const WINDOW_BYTES: usize = 1 << 20;

pub(super) struct Ends {
    turns: Semaphore,
    expired: AtomicU64,
    /// The last operation that the tail did not know. One request at a time fetches its decree.
    fetched: Arc<Mutex<Place>>,
}

impl Default for Ends {
    fn default() -> Ends {
        Ends {
            turns: Semaphore::new(READS_MAX),
            expired: AtomicU64::new(0),
            fetched: Arc::default(),
        }
    }
}

impl Ends {
    /// The oldest cursor and the newest one.
    pub async fn read(
        &self,
        sessions: &Arc<SessionPool>,
        tail: &SharedTail,
    ) -> Result<[Cursor; 2], ConsumerError> {
        let _turn = self.turns.acquire().await;
        let ends = EndDecrees::read(sessions, Decree(self.expired.load(Relaxed))).await?;
        self.expired.fetch_max(ends.expired.0, Relaxed);
        let (client, last) = (sessions.client(), ends.last_operation);
        let oldest = Place::behind(ends.removed).cursor(client);
        if last <= ends.removed {
            // No stream tells a lower index for the end of this decree.
            return Ok([with_last_operation(oldest, last); 2]);
        }
        let newest = match tail.last_operation_from(last).await {
            Some(place) => place,
            None => self.fetch_last_operation(sessions, last).await?,
        };
        Ok([oldest, newest.cursor(client)])
    }

    /// The next request gets the result, even if this one times out.
    async fn fetch_last_operation(
        &self,
        sessions: &Arc<SessionPool>,
        decree: Decree,
    ) -> Result<Place, FollowError> {
        let (mut fetched, sessions) = (
            Arc::clone(&self.fetched).lock_owned().await,
            Arc::clone(sessions),
        );
        let task = tokio::spawn(async move {
            if fetched.0 < decree {
                *fetched = last_operation_of(sessions.client(), decree).await?;
            }
            Ok(*fetched)
        });
        task.await
            .unwrap_or_else(|_| Err(ReadError::Stopped.into()))
    }
}

async fn last_operation_of(client: &Client, decree: Decree) -> Result<Place, FollowError> {
    // If the decree has no operation, each cursor of progress for it lies behind this place.
    let first = Place(decree, 0);
    let mut follower = resume(client, Some(first.cursor(client)));
    set_window(&mut follower, WINDOW_BYTES);
    let mut last = first;
    loop {
        let piece = match Piece::read(&mut follower).await {
            Err(FollowError::Gone(_)) => return Ok(Place::behind(decree)),
            piece => piece?,
        };
        last = piece.last_operation.unwrap_or(last);
        // A piece may end between two compressed batches.
        if piece.end >= Place::behind(decree) {
            return Ok(last);
        }
    }
}
