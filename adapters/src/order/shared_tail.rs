//! One follower for all streams that keep up. It runs while there are streams, and waits for none of them.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use tokio::sync::watch;
use twostep_engine::__private::order::passed;
use twostep_engine::client::SessionPool;
use twostep_engine::{Client, FollowError, StreamStart};

use super::piece::{Piece, Place};

/// A stream that lags by more reads the order by itself. Bytes.
const KEPT_BYTES_MAX: usize = 16 << 20;
const AGAIN_AFTER: Duration = Duration::from_secs(1);

pub(super) struct SharedTail {
    sessions: Arc<SessionPool>,
    pieces: watch::Sender<Pieces>,
}

#[derive(Default)]
pub(super) struct Pieces {
    is_followed: bool,
    /// They have all operations behind this place. None while the follower has not begun.
    start: Option<Place>,
    kept: VecDeque<Arc<Piece>>,
    bytes: usize,
}

impl Pieces {
    /// Whether all that follows this place is here, or will come.
    pub fn covers(&self, place: Place) -> bool {
        self.start.is_some_and(|start| start <= place)
    }

    pub fn after(&self, place: Place) -> Option<&Arc<Piece>> {
        self.kept
            .get(self.kept.partition_point(|piece| piece.end <= place))
    }

    pub fn end(&self) -> Option<Place> {
        self.kept.back().map(|piece| piece.end).or(self.start)
    }

    fn push(&mut self, mut piece: Piece) {
        // In protocol version 1 a piece may lie within one operation.
        piece.end = piece.end.max(self.end().unwrap_or_default());
        self.bytes += piece.bytes();
        self.kept.push_back(Arc::new(piece));
        while self.bytes > KEPT_BYTES_MAX && self.kept.len() > 1 {
            let oldest = self.kept.pop_front().expect("there are two");
            (self.start, self.bytes) = (Some(oldest.end), self.bytes - oldest.bytes());
        }
    }

    fn begin(&mut self, start: Option<Place>) {
        (self.start, self.kept, self.bytes) = (start, VecDeque::new(), 0);
    }
}

impl SharedTail {
    pub fn new(sessions: Arc<SessionPool>) -> SharedTail {
        let pieces = watch::Sender::default();
        SharedTail { sessions, pieces }
    }

    pub fn subscribe(&self) -> watch::Receiver<Pieces> {
        let receiver = self.pieces.subscribe();
        if self
            .pieces
            .send_if_modified(|it| !std::mem::replace(&mut it.is_followed, true))
        {
            tokio::spawn(run(Arc::clone(&self.sessions), self.pieces.clone()));
        }
        receiver
    }
}

async fn run(sessions: Arc<SessionPool>, pieces: watch::Sender<Pieces>) {
    let mut is_followed = true;
    while is_followed {
        let followed = async {
            // Each stream then finds the error by itself, if it concerns its place.
            let _ = follow(sessions.client(), &pieces).await;
            pieces.send_modify(|it| it.begin(None));
            tokio::time::sleep(AGAIN_AFTER).await;
        };
        select(pin!(followed), pin!(pieces.closed())).await;
        pieces.send_modify(|it| {
            is_followed = !pieces.is_closed();
            it.is_followed = is_followed;
            it.begin(None);
        });
    }
}

async fn follow(client: &Client, pieces: &watch::Sender<Pieces>) -> Result<(), FollowError> {
    let mut follower = client.follow(StreamStart::Newest).await?;
    pieces.send_modify(|it| it.begin(Some(Place::behind(passed(&follower)))));
    loop {
        let piece = Piece::read(client, &mut follower).await?;
        pieces.send_modify(|it| it.push(piece));
    }
}
