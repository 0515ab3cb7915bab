//! The follower of a stream that lags. It keeps within a lease, and takes turns if others wait for one.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use twostep_engine::__private::order::{held_bytes, passed, read_ahead_to, served, set_window};
use twostep_engine::{Decree, FollowError, Follower};

use super::lease::Lease;
use super::piece::Piece;
use super::place::Place;

/// A follower learns the size of a decree only while it fetches it.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// From its first piece on, a turn lasts twice as long as that piece took, within these bounds.
const TURN_MIN: Duration = Duration::from_millis(500);
const TURN_MAX: Duration = Duration::from_secs(10);
/// The room for a piece beside the window. Small decrees grow when they are parsed.
const PIECE_BYTES_MAX: usize = 2 << 20;

pub(super) struct OwnFollower<'a> {
    follower: Follower<'a>,
    piece: Option<Arc<Piece>>,
    lease: Lease<'a>,
    /// The lease shrinks no further in this turn.
    least_bytes: usize,
    /// What the stream should ask for in its next turn.
    pub next_bytes: usize,
    began: Instant,
    turn_ends: Option<Instant>,
}

impl<'a> OwnFollower<'a> {
    pub fn new(follower: Follower<'a>, lease: Lease<'a>, least_bytes: usize) -> OwnFollower<'a> {
        OwnFollower {
            follower,
            piece: None,
            lease,
            least_bytes,
            next_bytes: least_bytes,
            began: Instant::now(),
            turn_ends: None,
        }
    }

    /// Waits for a piece that ends behind this place. None if the stream must give up this follower.
    /// It reads ahead only up to the decree `last`.
    pub async fn after(
        &mut self,
        place: Place,
        last: Option<Decree>,
    ) -> Result<Option<Arc<Piece>>, FollowError> {
        read_ahead_to(&mut self.follower, last);
        loop {
            self.piece.take_if(|piece| piece.end <= place);
            if !self.fit() {
                return Ok(None);
            }
            if self.piece.is_some() {
                let turn = (2 * self.began.elapsed()).clamp(TURN_MIN, TURN_MAX);
                self.turn_ends.get_or_insert(Instant::now() + turn);
                return Ok(self.piece.clone());
            }
            if self.must_yield() {
                return Ok(None);
            }
            if let Ok(piece) = timeout(CHECK_EVERY, Piece::read(&mut self.follower)).await {
                let piece = self.piece.insert(Arc::new(piece?));
                // The stream sends one decree while the follower fetches the next.
                self.next_bytes = 2 * piece.excerpt.indivisible_bytes();
                self.least_bytes = self.least_bytes.max(self.next_bytes);
            }
        }
    }

    /// Waits until the stream must give up this follower, and its piece.
    pub async fn recalled(&mut self) {
        while !self.must_yield() {
            sleep(CHECK_EVERY).await;
            self.fit();
        }
    }

    /// Adapts the lease and the window to each other. Returns false if the lease is too small.
    fn fit(&mut self) -> bool {
        let held = held_bytes(&self.follower) + self.piece.as_deref().map_or(0, Piece::bytes);
        self.lease.resize(held.max(self.least_bytes));
        let share = self.lease.fair_bytes();
        set_window(&mut self.follower, share - PIECE_BYTES_MAX.min(share / 2));
        let fits = self.lease.covers(held);
        if !fits {
            self.next_bytes = 2 * held;
        }
        fits
    }

    fn must_yield(&self) -> bool {
        self.lease.is_wanted() && self.turn_end().is_some_and(|end| end <= Instant::now())
    }

    /// None while its first piece is on the way. So each turn makes progress.
    fn turn_end(&self) -> Option<Instant> {
        let is_at_end = (Decree(1)..=passed(&self.follower)).contains(&served(&self.follower));
        let patience = if is_at_end { TURN_MIN } else { TURN_MAX };
        let is_idle = is_at_end || held_bytes(&self.follower) == 0;
        self.turn_ends.or(is_idle.then(|| self.began + patience))
    }
}
