//! One stream of the order. It reads only as fast as its reader takes the lines: from the shared tail, or
//! with a follower of its own while it lags.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use twostep_engine::__private::consumers::newest_operation;
use twostep_engine::__private::order::{
    check_cursor, last_operation, newest_decree, passed, served, with_last_operation,
};
use twostep_engine::{Client, Decree, FollowError, Follower, StreamStart};

use super::piece::{Piece, Place};
use super::position_events::PositionEvents;
use super::problem::Problem;
use super::shared::Order;
use super::shared_tail::Pieces;
use super::wish::{Bound, Wish};

/// An idle stream asks this often whether the cluster is there. Proxies keep it if it has a line each time.
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// A stream ends when the cluster has left this many probes unanswered.
const FAILED_PROBES_MAX: u32 = 2;
/// A busy stream tells its progress this often.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// After this time, a stream with progress begins without knowing the newest decree.
const QUORUM_WITHIN: Duration = Duration::from_millis(500);

type FreshRead<'a> = BoxFuture<'a, Result<Decree, FollowError>>;

pub(super) struct Stream<'a> {
    source: Source<'a>,
    out: Output<'a>,
}

struct Source<'a> {
    client: &'a Client,
    tail: watch::Receiver<Pieces>,
    own: Option<Follower<'a>>,
}

struct Output<'a> {
    order: &'a Order,
    wish: &'a Wish,
    sender: &'a mpsc::Sender<Bytes>,
    /// The reader has all operations up to here.
    place: Place,
    /// From where a client of events would go on. None if it would go on at the newest decree.
    resumes_at: Option<Place>,
    until: Option<Place>,
    left: u64,
    newest: Decree,
    /// Until a quorum answers this, `newest` may be too low, so the stream does not say that it has caught up.
    unconfirmed: Option<FreshRead<'a>>,
    /// The stream has passed no operation after this decree.
    last_operation: Decree,
    told_at: Instant,
    was_caught_up: bool,
}

impl<'a> Stream<'a> {
    pub async fn open(
        order: &'a Order,
        wish: &'a Wish,
        sender: &'a mpsc::Sender<Bytes>,
    ) -> Result<Stream<'a>, FollowError> {
        let (client, tail) = (order.sessions.client(), order.tail.subscribe());
        let (follower, place) = match wish.from {
            Bound::At(start) => (client.follow(start).await?, Place::default()),
            Bound::After(cursor) => (
                client.follow_after(cursor).await?,
                Place::of(check_cursor(client, cursor)?),
            ),
        };
        let place = place.max(Place::behind(passed(&follower)));
        let mut newest = place.0;
        let mut unconfirmed = None;
        if wish.until == Some(Bound::At(StreamStart::Newest)) {
            newest = newest_decree(client).await?;
        } else if wish.has_progress && wish.from != Bound::At(StreamStart::Newest) {
            let mut asked: FreshRead<'a> = Box::pin(newest_decree(client));
            if let Ok(confirmed) = timeout(QUORUM_WITHIN, &mut asked).await {
                newest = confirmed?;
            } else {
                newest = served(&follower);
                unconfirmed = Some(asked);
            }
        }
        let last_operation = match wish.from {
            Bound::After(cursor) => Some(last_operation(cursor)),
            Bound::At(StreamStart::Newest) if wish.has_progress || wish.has_events => {
                newest_operation(client).await
            }
            Bound::At(_) => None,
        };
        let until = match wish.until {
            Some(Bound::After(cursor)) => Some(Place::of(check_cursor(client, cursor)?)),
            Some(Bound::At(StreamStart::At(decree))) => Some(Place::behind(decree)),
            until => until.map(|_| Place::behind(newest)),
        };
        let out = Output {
            order,
            wish,
            sender,
            place,
            resumes_at: (wish.from != Bound::At(StreamStart::Newest)).then_some(place),
            until,
            left: wish.limit.map_or(u64::MAX, u64::from),
            newest,
            unconfirmed,
            last_operation: last_operation.unwrap_or(place.0),
            told_at: Instant::now(),
            was_caught_up: false,
        };
        let own = Some(follower);
        Ok(Stream {
            source: Source { client, tail, own },
            out,
        })
    }

    pub fn has_ended(&self) -> bool {
        self.out.has_ended()
    }

    pub async fn run(mut self) -> Result<(), Problem> {
        let out = &mut self.out;
        out.tell_place().await;
        while !out.has_ended() {
            let piece = out.idle_until(self.source.after(out.place)).await??;
            out.newest = out
                .newest
                .max(self.source.tail.borrow().end().unwrap_or_default().0);
            out.send_lines(&piece).await;
            let is_news =
                !out.was_caught_up && out.is_caught_up() || out.told_at.elapsed() >= PROGRESS_EVERY;
            if out.has_ended() || out.wish.has_progress && is_news {
                out.tell_place().await;
            }
        }
        Ok(())
    }
}

impl Source<'_> {
    /// Waits for a piece that ends behind this place, or leads towards it.
    async fn after(&mut self, place: Place) -> Result<Arc<Piece>, FollowError> {
        loop {
            if self.tail.borrow().covers(place) {
                self.own = None;
                let is_decided = |it: &Pieces| !it.covers(place) || it.after(place).is_some();
                let pieces = self
                    .tail
                    .wait_for(is_decided)
                    .await
                    .expect("the order has the tail");
                match pieces.after(place).filter(|_| pieces.covers(place)) {
                    Some(piece) => return Ok(Arc::clone(piece)),
                    None => continue,
                }
            }
            let own = match &mut self.own {
                Some(own) => own,
                none => none.insert(self.client.follow_after(place.cursor(self.client)).await?),
            };
            let covered = pin!(async { drop(self.tail.wait_for(|it| it.covers(place)).await) });
            if let Either::Left((piece, _)) =
                select(pin!(Piece::read(self.client, own)), covered).await
            {
                return piece.map(Arc::new);
            }
        }
    }
}

impl Output<'_> {
    fn has_ended(&self) -> bool {
        self.left == 0 || self.until.is_some_and(|until| until <= self.place)
    }

    fn is_caught_up(&self) -> bool {
        self.unconfirmed.is_none() && Place::behind(self.newest) <= self.place
    }

    /// Shows signs of life until `work` ends, but only while the cluster does.
    async fn idle_until<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Problem> {
        let (mut work, mut failed) = (pin!(work), 0);
        while failed < FAILED_PROBES_MAX {
            // The probe comes first, so that a busy stream polls its fresh read, too.
            let newest = match select(pin!(self.probe()), &mut work).await {
                Either::Left((newest, _)) => newest,
                Either::Right((done, _)) => return Ok(done),
            };
            failed = if newest.is_some() { 0 } else { failed + 1 };
            if let Some(newest) = newest {
                self.newest = self.newest.max(newest);
                self.unconfirmed = None;
                self.show_life().await;
            }
        }
        Err(Problem::cut_off())
    }

    /// The newest decree, after a pause or once a quorum first answers. None if too few nodes answer.
    async fn probe(&mut self) -> Option<Decree> {
        let newest = &self.order.newest;
        let later = pin!(async {
            sleep(PROBE_EVERY).await;
            newest.recent().await
        });
        let Some(asked) = &mut self.unconfirmed else {
            return later.await;
        };
        match select(&mut *asked, later).await {
            Either::Left((Ok(newest), _)) => Some(newest),
            Either::Left((Err(_), later)) => {
                *asked = Box::pin(std::future::pending());
                later.await
            }
            Either::Right((newest, _)) => newest,
        }
    }

    async fn show_life(&mut self) {
        if !self.tell_place().await && self.wish.has_events {
            self.send(":\n\n").await;
        }
    }

    async fn send_lines(&mut self, piece: &Piece) {
        let end = self.until.map_or(piece.end, |until| until.min(piece.end));
        let first = piece.count_to(self.place);
        let count = piece.count_to(end).saturating_sub(first);
        let lines = first..first + count.min(usize::try_from(self.left).unwrap_or(count));
        self.left -= lines.len() as u64;
        let last = lines.clone().last().map(|line| piece.place_of(line));
        self.place = last
            .filter(|_| lines.len() < count)
            .unwrap_or(end.max(self.place));
        let Some(last) = last else {
            // Decrees without operations keep no proxy from ending the stream.
            if self.told_at.elapsed() >= PROBE_EVERY {
                self.show_life().await;
            }
            return;
        };
        self.resumes_at = Some(last);
        self.last_operation = last.0;
        self.order.metrics.streamed.inc_by(lines.len() as u64);
        let text = match self.wish.has_events {
            true => piece.as_events(lines, self.order.sessions.client()),
            false => piece.as_lines(lines),
        };
        self.send(text).await;
    }

    /// Sends a line of progress, or the id that a client of events lacks. Returns whether it did.
    async fn tell_place(&mut self) -> bool {
        if !self.wish.has_progress && !self.wish.has_events {
            return false;
        }
        let client = self.order.sessions.client();
        let place = self.place;
        let cursor = match self.wish.until {
            // A reader may wait for the very text that it has sent.
            Some(Bound::After(end)) if Place::of(end) == place => end,
            _ => with_last_operation(place.cursor(client), self.last_operation),
        };
        let is_caught_up = self.is_caught_up();
        let newest = self.newest.max(self.place.0).0;
        let progress = format!(
            r#"{{"cursor":"{cursor}","newest_decree":{newest},"caught_up":{is_caught_up}}}"#
        );
        // Retention may remove the decree of an older id, and one before `until` would not end the stream. Some clients ignore an id without data.
        let lacks_id = |at: Place| {
            at.0 < place.0 || self.until.is_some_and(|end| at < end && end <= self.place)
        };
        let lacks_id = self.resumes_at.is_none_or(lacks_id);
        self.resumes_at = Some(place);
        (self.told_at, self.was_caught_up) = (Instant::now(), self.was_caught_up || is_caught_up);
        let text = match (self.wish.has_progress, self.wish.has_events) {
            (true, true) => format!("event: progress\nid: {cursor}\ndata: {progress}\n\n"),
            (true, false) => progress + "\n",
            (false, true) if lacks_id => {
                let data = match self.wish.positions {
                    PositionEvents::Off if self.until.is_none() => return false,
                    PositionEvents::Empty => String::new(),
                    PositionEvents::Json | PositionEvents::Off => {
                        format!(r#" {{"cursor":"{cursor}"}}"#)
                    }
                };
                format!("event: position\nid: {cursor}\ndata:{data}\n\n")
            }
            (false, _) => return false,
        };
        self.send(text).await;
        true
    }

    async fn send(&mut self, text: impl Into<Bytes>) {
        // The task ends as soon as the reader has gone.
        let _ = self.sender.send(text.into()).await;
    }
}

pub(super) fn last_line(problem: &Problem, has_events: bool) -> Bytes {
    let json = problem.to_json();
    match has_events {
        true => format!("retry: 1000\nevent: error\ndata: {json}\n\n").into(),
        false => format!("{json}\n").into(),
    }
}
