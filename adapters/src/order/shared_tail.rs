//! One follower for all streams that keep up. It runs while there are streams, and waits only if all of them lag.
//!
//! It begins where its first stream resumes, if that is recent. After a restart of the gateway, all streams
//! resume at about that place, and each would otherwise fetch the same backlog by itself.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use tokio::sync::watch;
use twostep_engine::__private::order::{held_bytes, passed, set_window};
use twostep_engine::__private::streams::resume;
use twostep_engine::client::SessionPool;
use twostep_engine::{Client, Decree, FollowError, Follower, StreamStart};

use super::names::NameCache;
use super::newest::Newest;
use super::piece::Piece;
use super::place::Place;
use super::slice::Fields;
use super::tail_pause::TailPause;
use crate::budget::StreamAccount;

const WINDOW_BYTES_MAX: usize = 16 << 20;
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// How many decrees before the newest one the tail may begin.
const BACKLOG_DECREES_MAX: u64 = 4096;
/// The tail skips a backlog that takes longer to fetch, because it delays all new streams.
const BACKLOG_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct SharedTail {
    sessions: Arc<SessionPool>,
    pub names: NameCache,
    newest: Newest,
    pieces: watch::Sender<Pieces>,
}

pub(super) struct Subscription {
    pub pieces: watch::Receiver<Pieces>,
    _demand: Option<Arc<()>>,
}

#[derive(Default)]
pub(super) struct Pieces {
    is_followed: bool,
    /// They have all operations behind this place. None while the follower has not begun.
    start: Option<Place>,
    kept: VecDeque<Arc<Piece>>,
    bytes: usize,
    bytes_max: usize,
    /// Each stream holds the one for its `Fields`.
    demands: [Arc<()>; Fields::ALL.len()],
    last_operation: Option<Place>,
    /// The offset that follows that operation.
    pub next_offset: Option<u64>,
    /// The foremost stream has all operations up to here.
    foremost: watch::Sender<Place>,
    /// The newest decree that a quorum has named after a pause.
    confirmed: Decree,
}

impl Pieces {
    /// Whether all that follows this place is here, or will come.
    pub fn covers(&self, place: Place) -> bool {
        self.start.is_some_and(|start| start <= place)
    }

    /// The last decree that a stream must fetch by itself. None while the follower has not begun.
    pub fn last_uncovered(&self) -> Option<Decree> {
        self.start.map(|start| start.0)
    }

    pub fn after(&self, place: Place) -> Option<&Arc<Piece>> {
        self.kept
            .get(self.kept.partition_point(|piece| piece.end <= place))
    }

    pub fn end(&self) -> Option<Place> {
        self.kept.back().map(|piece| piece.end).or(self.start)
    }

    /// The newest decree that is known to exist.
    pub fn newest(&self) -> Decree {
        self.confirmed.max(self.end().unwrap_or_default().0)
    }

    /// Records that somebody waits for what follows this place. Call it again after each change.
    pub fn ask_after(&self, place: Place) {
        let place = place.min(self.end().unwrap_or_default());
        self.foremost
            .send_if_modified(|it| std::mem::replace(it, place.max(*it)) < place);
    }

    /// The follower may pause until a stream has come this far. The rest of the room is for slower ones.
    fn reads_on_at(&self) -> Option<Place> {
        let foremost = *self.foremost.borrow();
        if !self.covers(foremost) {
            return None;
        }
        let mut unread_bytes = 0;
        let mut newest_first = self.kept.iter().rev().take_while(|it| it.end > foremost);
        let too_old = newest_first.find(|piece| {
            let is_too_old = unread_bytes > self.bytes_max / 4;
            unread_bytes += piece.bytes();
            is_too_old
        });
        too_old.map(|piece| piece.end)
    }

    fn is_demanded(&self, fields: Fields) -> bool {
        Arc::strong_count(&self.demands[fields as usize]) > 1
    }

    fn push(&mut self, mut piece: Piece) {
        // In protocol version 1 a piece may lie within one operation.
        piece.end = piece.end.max(self.end().unwrap_or_default());
        self.last_operation = self.last_operation.max(piece.last_operation);
        self.next_offset = self.next_offset.max(piece.next_offset);
        self.bytes += piece.bytes();
        self.kept.push_back(Arc::new(piece));
        while self.is_too_large() {
            let oldest = self.kept.pop_front().expect("there are two");
            (self.start, self.bytes) = (Some(oldest.end), self.bytes - oldest.bytes());
        }
    }

    /// Streams may finish the oldest piece while the others fit, because it may exceed the bound alone.
    fn is_too_large(&self) -> bool {
        let in_use = self.kept.front().filter(|it| Arc::strong_count(it) > 1);
        self.kept.len() > 1 && self.bytes - in_use.map_or(0, |it| it.bytes()) > self.bytes_max
    }

    fn begin(&mut self, start: Option<Place>) {
        (self.start, self.kept, self.bytes) = (start, VecDeque::new(), 0);
    }
}

impl SharedTail {
    /// A stream that lags by more than `bytes_max` reads the order by itself.
    pub fn new(sessions: Arc<SessionPool>, newest: Newest, bytes_max: usize) -> SharedTail {
        let pieces = watch::Sender::new(Pieces {
            bytes_max,
            ..Pieces::default()
        });
        SharedTail {
            names: NameCache::new(Arc::clone(&sessions)),
            sessions,
            newest,
            pieces,
        }
    }

    /// `resumes_after`: a stream without an end has all decrees up to this one. A reader without
    /// `fields` needs no text.
    pub fn subscribe(&self, fields: Option<Fields>, resumes_after: Option<Decree>) -> Subscription {
        let receiver = self.pieces.subscribe();
        if self
            .pieces
            .send_if_modified(|it| !std::mem::replace(&mut it.is_followed, true))
        {
            tokio::spawn(run(
                Arc::clone(&self.sessions),
                self.names.clone(),
                self.newest.clone(),
                self.pieces.clone(),
                resumes_after,
            ));
        }
        Subscription {
            pieces: receiver,
            _demand: fields.map(|it| Arc::clone(&self.pieces.borrow().demands[it as usize])),
        }
    }

    /// The last operation of this decree, or of a later one. It waits if the decree is on its way.
    pub async fn last_operation_from(&self, decree: Decree) -> Option<Place> {
        let mut pieces = self.pieces.subscribe();
        let is_settled = |it: &Pieces| {
            it.ask_after(Place::behind(decree));
            it.end().is_none_or(|end| Place::behind(decree) <= end)
        };
        let last = pieces.wait_for(is_settled).await.ok()?.last_operation;
        last.filter(|last| last.0 >= decree)
    }
}

async fn run(
    sessions: Arc<SessionPool>,
    names: NameCache,
    newest: Newest,
    pieces: watch::Sender<Pieces>,
    mut resumes_after: Option<Decree>,
) {
    let mut is_followed = true;
    while is_followed {
        let followed = async {
            // Each stream then finds the error by itself, if it concerns its place.
            let _ = follow(
                sessions.client(),
                &names,
                &newest,
                &pieces,
                resumes_after.take(),
            )
            .await;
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

async fn follow(
    client: &Client,
    names: &NameCache,
    newest: &Newest,
    pieces: &watch::Sender<Pieces>,
    resumes_after: Option<Decree>,
) -> Result<(), FollowError> {
    let mut follower = client.follow(StreamStart::Newest).await?;
    let last = passed(&follower);
    let recent = Decree(last.0.saturating_sub(BACKLOG_DECREES_MAX))..last;
    let start = Place::behind(
        resumes_after
            .filter(|it| recent.contains(it))
            .unwrap_or(last),
    );
    if start.0 < last {
        follower = resume(client, Some(start.cursor(client)));
    }
    pieces.send_modify(|it| it.begin(Some(start)));
    let too_slow = async {
        tokio::time::sleep(BACKLOG_WITHIN).await;
        if pieces.borrow().end() >= Some(Place::behind(last)) {
            std::future::pending::<()>().await;
        }
        Ok(())
    };
    let read = read_pieces(client, follower, names, newest, pieces);
    match select(pin!(read), pin!(too_slow)).await {
        Either::Left((ended, _)) | Either::Right((ended, _)) => ended,
    }
}

async fn read_pieces(
    client: &Client,
    mut follower: Follower<'_>,
    names: &NameCache,
    newest: &Newest,
    pieces: &watch::Sender<Pieces>,
) -> Result<(), FollowError> {
    let (bytes_max, mut account) = (pieces.borrow().bytes_max, StreamAccount::default());
    set_window(&mut follower, bytes_max.min(WINDOW_BYTES_MAX));
    let mut pause = TailPause::new(pieces.borrow().foremost.subscribe());
    loop {
        let mut piece = Piece::read(&mut follower).await?;
        for fields in Fields::ALL {
            if pieces.borrow().is_demanded(fields) {
                piece.share_text(client, names, fields, bytes_max / 2);
            }
        }
        // This does not wait for the nodes. A later round gets their answer.
        if pause.has_paused()
            && let Some(Some(decree)) = newest.recent().now_or_never()
        {
            pieces.send_modify(|it| it.confirmed = decree);
            if decree <= passed(&follower) {
                pause.on_caught_up();
            }
        }
        pieces.send_modify(|it| it.push(piece));
        account.hold(pieces.borrow().bytes + held_bytes(&follower));
        // Streams take the piece before the next ones can push it out.
        tokio::task::yield_now().await;
        let reads_on_at = pieces.borrow().reads_on_at();
        if let Some(place) = reads_on_at {
            pause.until(place).await;
        }
    }
}
