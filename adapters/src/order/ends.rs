//! `GET /order/end`. A replica asks this for each fresh read, so it takes few round trips: a fresh
//! read names the last decree with an operation, and the shared tail knows that operation.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::{Mutex, Semaphore};
use twostep_engine::__private::order::{set_window, with_last_operation};
use twostep_engine::__private::streams::{EndDecrees, resume};
use twostep_engine::client::SessionPool;
use twostep_engine::{Client, ConsumerError, Cursor, Decree, FollowError};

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
    fetched: Mutex<Place>,
}

impl Default for Ends {
    fn default() -> Ends {
        Ends {
            turns: Semaphore::new(READS_MAX),
            expired: AtomicU64::new(0),
            fetched: Mutex::default(),
        }
    }
}

impl Ends {
    /// The oldest cursor and the newest one.
    pub async fn read(
        &self,
        sessions: &SessionPool,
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
            None => self.fetch_last_operation(client, last).await?,
        };
        Ok([oldest, newest.cursor(client)])
    }

    async fn fetch_last_operation(
        &self,
        client: &Client,
        decree: Decree,
    ) -> Result<Place, FollowError> {
        let mut fetched = self.fetched.lock().await;
        if fetched.0 < decree {
            // If the decree has no operation, each cursor of progress for it lies behind this place.
            let first = Place(decree, 0);
            let mut follower = resume(client, Some(first.cursor(client)));
            set_window(&mut follower, WINDOW_BYTES);
            *fetched = match Piece::read(&mut follower).await {
                Err(FollowError::Gone(_)) => Place::behind(decree),
                piece => piece?.last_operation.unwrap_or(first),
            };
        }
        Ok(*fetched)
    }
}
