//! Where one consumer stands. It reads from the shared tail, or with a follower of its own while it lags.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use twostep_engine::__private::streams::{Entry, check_kept, is_at_end};
use twostep_engine::FollowError;

use crate::kafka::broker::Broker;
use crate::kafka::offsets::{Position, UNDECIDED, error_of};
use crate::order::{Piece, Place, Source};

pub(super) struct Reader<'a> {
    broker: &'a Broker,
    source: Source<'a>,
    /// The consumer has all up to this place, and asks for this offset next.
    pub at: Position,
    /// Where the order ended when the reader began.
    end: Position,
}

impl<'a> Reader<'a> {
    pub async fn open(broker: &'a Broker, offset: u64) -> Result<Reader<'a>, ResponseError> {
        let client = broker.client();
        let offsets = &broker.offsets;
        let end = offsets.served_end(client).await.map_err(error_of)?;
        let found = match offsets.known_place(offset) {
            _ if offset == end.offset => end.place,
            Some(place) => place,
            None => offsets
                .search(&broker.order, offset)
                .await
                .map_err(error_of)?,
        };
        let place = match check_kept(client, found.cursor(client)).await {
            Ok(kept) if is_at_end(kept) => Place::behind(found.0),
            Ok(_) => found,
            // Learners serve expired decrees for another second, but only from the end of a decree on.
            Err(gone @ FollowError::Gone(_)) => {
                let beginning = offsets.beginning(client).await.map_err(error_of)?;
                if beginning.offset != offset {
                    return Err(error_of(gone));
                }
                beginning.place
            }
            Err(error) => return Err(error_of(error)),
        };
        Ok(Reader {
            broker,
            source: Source::behind(&broker.order, place),
            at: Position { place, offset },
            end,
        })
    }

    /// An offset that the order has reached, and at least the reader's.
    pub fn high_watermark(&self) -> u64 {
        let known = self.source.next_offset().unwrap_or(0).max(self.at.offset);
        self.broker.offsets.on_reached(known)
    }

    /// The offset at which the order continues, if the reader stands at the end of a restored backup, and
    /// has passed the end that it knew.
    pub fn offset_after_gap(&self) -> Option<u64> {
        let is_at_gap = self.at.place >= self.end.place && self.at.offset < self.end.offset;
        is_at_gap.then_some(self.end.offset)
    }

    /// Waits for a piece that ends behind the reader. A drop loses nothing.
    pub async fn piece(&mut self) -> Result<Arc<Piece>, ResponseError> {
        let error = match self.source.after(self.at.place).await {
            Ok(piece) => return Ok(piece),
            Err(error) => error,
        };
        if matches!(error, FollowError::Gone(_)) {
            // If only decrees without operations have expired, a new reader finds the offset.
            let beginning = self.broker.offsets.beginning(self.broker.client());
            if Box::pin(beginning).await.map_err(error_of)?.offset == self.at.offset {
                return Err(UNDECIDED);
            }
        }
        Err(error_of(error))
    }

    /// Moves past each further record of the piece that `take` accepts. Returns whether it has passed all.
    #[inline]
    pub fn read(&mut self, piece: &Piece, mut take: impl FnMut(&Entry<'_>, u64) -> bool) -> bool {
        let start = self.at.place;
        if piece.last_operation > Some(start) {
            let entries = piece.excerpt.entries();
            for entry in entries.skip_while(|it| Place(it.decree, it.index) <= start) {
                // Operations from before protocol version 5 have none.
                let Some(offset) = entry.offset else {
                    continue;
                };
                assert!(offset >= self.at.offset, "offsets rise with the places");
                if !take(&entry, offset) {
                    return false;
                }
                self.at = Position {
                    place: Place(entry.decree, entry.index),
                    offset: offset + 1,
                };
            }
        }
        self.at.place = self.at.place.max(piece.end);
        true
    }

    /// Between requests: gives its follower up when other readers need the memory.
    pub async fn rest(&mut self) {
        self.source.recalled(self.at.place).await;
    }
}
