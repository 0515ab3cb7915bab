//! Where a stream gets its pieces: from the shared tail, or from a follower of its own while it lags.
//!
//! A stream can drop all that it has read, and fetch it again. So a slow reader keeps no memory that
//! others need, and loses nothing.

use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use twostep_engine::__private::streams::{check_kept, is_at_end, resume};
use twostep_engine::{Decree, FollowError};

use super::own_follower::OwnFollower;
use super::piece::Piece;
use super::place::Place;
use super::shared::Order;
use super::shared_tail::{Pieces, Subscription};
use super::start::Start;

pub(crate) struct Source<'a> {
    tail: Subscription,
    history: History<'a>,
}

struct History<'a> {
    order: &'a Order,
    own: Option<OwnFollower<'a>>,
    /// The size of the next lease.
    needed_bytes: usize,
    /// The stream wants the oldest decree, and does not know yet which that is.
    seeks_oldest: bool,
}

impl<'a> Source<'a> {
    pub(super) fn new(order: &'a Order, tail: Subscription, start: Start<'a>) -> Source<'a> {
        let seeks_oldest = start.oldest.is_some() && start.place.0 == Decree::NONE;
        let own = start.oldest.and_then(|follower| {
            let lease = order.leases.lease(0).now_or_never()?;
            Some(OwnFollower::new(follower, lease, 0))
        });
        let history = History {
            order,
            own,
            needed_bytes: 0,
            seeks_oldest,
        };
        Source { tail, history }
    }

    /// For a reader that needs no text, and has all up to a place that the order has reached.
    #[cfg(feature = "kafka")]
    pub fn behind(order: &'a Order, place: Place) -> Source<'a> {
        let whole = Decree(place.0.0 - u64::from(place < Place::behind(place.0)));
        let start = Start {
            place,
            reached: place.0,
            oldest: None,
        };
        Source::new(order, order.tail.subscribe(None, Some(whole)), start)
    }

    /// The offset that follows the newest operation of the shared tail.
    #[cfg(feature = "kafka")]
    pub fn next_offset(&self) -> Option<u64> {
        self.tail.pieces.borrow().next_offset
    }

    /// The newest decree that the shared tail knows of.
    pub fn newest(&self) -> Decree {
        self.tail.pieces.borrow().newest()
    }

    /// Waits for a piece that ends behind this place.
    pub async fn after(&mut self, place: Place) -> Result<Arc<Piece>, FollowError> {
        let piece = self.find_after(place).await;
        self.history.seeks_oldest = false;
        piece
    }

    async fn find_after(&mut self, place: Place) -> Result<Arc<Piece>, FollowError> {
        let tail = &mut self.tail.pieces;
        loop {
            if tail.borrow().covers(place) {
                (self.history.own, self.history.needed_bytes) = (None, 0);
                let is_decided = |it: &Pieces| {
                    it.ask_after(place);
                    !it.covers(place) || it.after(place).is_some()
                };
                let pieces = tail.wait_for(is_decided).await;
                let pieces = pieces.expect("the order has the tail");
                match pieces.after(place).filter(|_| pieces.covers(place)) {
                    Some(piece) => return Ok(Arc::clone(piece)),
                    None => continue,
                }
            }
            let last = tail.borrow().last_uncovered();
            let covered = pin!(async { drop(tail.wait_for(|it| it.covers(place)).await) });
            if let Either::Left((piece, _)) =
                select(pin!(self.history.after(place, last)), covered).await
            {
                return piece;
            }
        }
    }

    /// Waits until a stream that stands at this place must drop its piece.
    pub async fn recalled(&mut self, place: Place) {
        match &mut self.history.own {
            Some(own) => own.recalled().await,
            None => drop(self.tail.pieces.wait_for(|it| !it.covers(place)).await),
        }
        self.history.release();
    }
}

impl History<'_> {
    /// The shared tail has the decrees after `last`.
    async fn after(
        &mut self,
        place: Place,
        last: Option<Decree>,
    ) -> Result<Arc<Piece>, FollowError> {
        let client = self.order.sessions.client();
        loop {
            if let Some(own) = &mut self.own
                && let Some(piece) = own.after(place, last).await?
            {
                return Ok(piece);
            }
            self.release();
            let lease = self.order.leases.lease(self.needed_bytes).await;
            let mut after = (!self.seeks_oldest).then(|| place.cursor(client));
            // The rest of that decree may have expired while the stream waited.
            if let Some(cursor) = after.as_mut().filter(|cursor| !is_at_end(**cursor)) {
                *cursor = check_kept(client, *cursor).await?;
            }
            let follower = resume(client, after);
            self.own = Some(OwnFollower::new(follower, lease, self.needed_bytes));
        }
    }

    fn release(&mut self) {
        if let Some(own) = self.own.take() {
            self.needed_bytes = own.next_bytes;
        }
    }
}
