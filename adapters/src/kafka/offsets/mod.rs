//! What the gateway knows about offsets: where the order ends, and which place an offset has.

mod landmarks;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kafka_protocol::ResponseError;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use twostep_engine::__private::streams::{is_at_end, newest_offset, oldest_offset};
use twostep_engine::{Client, Decree, FollowError, OffsetError};

use self::landmarks::Landmarks;
pub(super) use self::landmarks::Run;
use crate::order::{Order, Place};

pub(super) struct Offsets {
    landmarks: Mutex<Landmarks>,
    /// The order has reached this offset.
    reached: AtomicU64,
    fresh_end: SharedRead,
    served_end: SharedRead,
    beginning: SharedRead,
    /// The one answer whose first record may exceed the budget.
    pub overdraft: Arc<Semaphore>,
}

/// A place, and the offset that follows it.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub place: Place,
    pub offset: u64,
}

/// Learners take few questions of one client at a time. So all callers that arrive during a read share
/// the next one. It holds when the last read began, and its result.
#[derive(Default)]
struct SharedRead(tokio::sync::Mutex<Option<(Instant, Position)>>);

impl SharedRead {
    async fn get(
        &self,
        read: impl Future<Output = Result<(Decree, u64), FollowError>>,
    ) -> Result<Position, FollowError> {
        let arrived = Instant::now();
        let mut last = self.0.lock().await;
        if let Some((_, position)) = last.filter(|(began, _)| arrived < *began) {
            return Ok(position);
        }
        let began = Instant::now();
        let (decree, offset) = Box::pin(read).await?;
        let place = Place::behind(decree);
        Ok(last.insert((began, Position { place, offset })).1)
    }
}

impl Default for Offsets {
    fn default() -> Offsets {
        Offsets {
            landmarks: Mutex::default(),
            reached: AtomicU64::new(0),
            fresh_end: SharedRead::default(),
            served_end: SharedRead::default(),
            beginning: SharedRead::default(),
            overdraft: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Offsets {
    /// Returns the highest offset that the order is known to have reached.
    pub fn on_reached(&self, offset: u64) -> u64 {
        self.reached.fetch_max(offset, Relaxed).max(offset)
    }

    /// No acknowledged record is behind it. This waits for a quorum.
    pub async fn fresh_end(&self, client: &Client) -> Result<Position, FollowError> {
        let end = self.fresh_end.get(newest_offset(client, true)).await?;
        self.on_reached(end.offset);
        Ok(end)
    }

    /// The same while a quorum answers quickly. Otherwise it is the end that f+1 learners serve.
    pub async fn served_end(&self, client: &Client) -> Result<Position, FollowError> {
        let end = self.served_end.get(newest_offset(client, false)).await?;
        self.on_reached(end.offset);
        Ok(end)
    }

    pub async fn beginning(&self, client: &Client) -> Result<Position, FollowError> {
        self.beginning.get(oldest_offset(client)).await
    }

    /// The place that this offset follows, if that is known. It may have expired since.
    pub fn known_place(&self, offset: u64) -> Option<Place> {
        self.landmarks().place_before(offset)
    }

    /// Asks the learners for that place.
    pub async fn search(&self, order: &Order, offset: u64) -> Result<Place, OffsetError> {
        let _turn = order.large_reads.acquire().await;
        if let Some(place) = self.known_place(offset) {
            return Ok(place);
        }
        self.ask_learners(order, offset).await
    }

    /// The same, even if a place is known. It finds the last one that the offset follows.
    pub async fn search_again(&self, order: &Order, offset: u64) -> Result<Place, OffsetError> {
        let _turn = order.large_reads.acquire().await;
        self.ask_learners(order, offset).await
    }

    async fn ask_learners(&self, order: &Order, offset: u64) -> Result<Place, OffsetError> {
        let place = match Box::pin(order.sessions.client().cursor_before(offset)).await? {
            cursor if is_at_end(cursor) => Place::behind(cursor.decree),
            cursor => Place::of(cursor),
        };
        self.landmarks().add(Run::new(place, offset));
        Ok(place)
    }

    pub fn landmarks(&self) -> MutexGuard<'_, Landmarks> {
        self.landmarks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client resets its position after `OFFSET_OUT_OF_RANGE`, so only what is proven gets that error.
pub(super) fn error_of(error: impl Into<OffsetError>) -> ResponseError {
    match error.into() {
        OffsetError::Beyond { .. }
        | OffsetError::Lost { .. }
        | OffsetError::Gone(_)
        | OffsetError::Follow(FollowError::Gone(_)) => ResponseError::OffsetOutOfRange,
        OffsetError::Follow(FollowError::Withheld) => ResponseError::TopicAuthorizationFailed,
        _ => UNDECIDED,
    }
}

/// The gateway cannot tell yet.
pub(super) const UNDECIDED: ResponseError = ResponseError::NotLeaderOrFollower;
