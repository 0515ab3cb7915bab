//! One stream of the order. It reads only as fast as its reader takes the lines: from the shared tail, or
//! with a follower of its own while it lags.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use axum::body::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use tokio::time::{Instant, sleep, timeout};
use twostep_engine::__private::consumers::newest_operation;
use twostep_engine::__private::order::{
    check_cursor, last_operation, newest_decree, with_last_operation,
};
use twostep_engine::{Cursor, Decree, FollowError, StreamStart};

use super::outlet::{Outlet, last_line};
use super::piece::Piece;
use super::place::Place;
use super::position_events::PositionEvents;
use super::problem::Problem;
use super::shared::Order;
use super::slice::{Fields, Slice};
use super::source::Source;
use super::start::Start;
use super::wish::{Bound, Format, Wish};

/// An idle stream asks this often whether the cluster is there. Proxies keep it if it has a line each time.
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// A stream ends when the cluster has left this many probes unanswered.
const FAILED_PROBES_MAX: u32 = 2;
/// A busy stream tells its progress this often.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// A stream that has moved also tells it once the order has paused for this long.
const QUIET_AFTER: Duration = Duration::from_millis(100);
/// After this time, a stream with progress begins without knowing the newest decree.
const QUORUM_WITHIN: Duration = Duration::from_millis(500);

type FreshRead<'a> = BoxFuture<'a, Result<Decree, FollowError>>;

pub(super) struct Stream<'a> {
    source: Source<'a>,
    out: Output<'a>,
}

struct Output<'a> {
    order: &'a Order,
    wish: &'a Wish,
    outlet: &'a Outlet,
    /// The reader has all operations up to here.
    place: Place,
    /// It also has this many bytes of the next one. Only the rest of that line may follow them.
    begun_bytes: usize,
    has_operations: bool,
    /// From where a client of events would go on. None if it would go on at the newest decree.
    resumes_at: Option<Place>,
    until: Option<Place>,
    left: u64,
    newest: Decree,
    /// Until a quorum answers this, `newest` may be too low, so the stream does not say that it has caught up.
    unconfirmed: Option<FreshRead<'a>>,
    /// The stream has passed no operation after this decree.
    last_operation: Decree,
    told: Place,
    told_at: Instant,
    was_caught_up: bool,
}

impl<'a> Stream<'a> {
    pub async fn open(
        order: &'a Order,
        wish: &'a Wish,
        outlet: &'a Outlet,
    ) -> Result<Stream<'a>, Problem> {
        let client = order.sessions.client();
        let tail = order
            .tail
            .subscribe(Some(wish.fields), wish.resumes_after());
        // These may wait for a quorum, so they come before the stream holds any memory.
        if wish.fields == Fields::Details {
            order.tail.names.renew().await;
        }
        let last = match wish.until {
            Some(Bound::At(StreamStart::Newest)) => Some(newest_decree(client).await?),
            _ => None,
        };
        let start = Start::find(order, wish.from).await?;
        let (place, reached) = (start.place, start.reached);
        let source = Source::new(order, tail, start);
        let mut newest = place.0;
        let mut unconfirmed = None;
        if let Some(last) = last {
            newest = last;
        } else if wish.has_progress && wish.from != Bound::At(StreamStart::Newest) {
            let mut asked: FreshRead<'a> = Box::pin(newest_decree(client));
            if let Ok(confirmed) = timeout(QUORUM_WITHIN, &mut asked).await {
                newest = confirmed?;
            } else {
                newest = reached;
                unconfirmed = Some(asked);
            }
        }
        let last_operation = match wish.from {
            Bound::After(cursor) => Some(last_operation(cursor)),
            Bound::At(StreamStart::Newest) if wish.has_progress || wish.has_events() => {
                newest_operation(client).await
            }
            Bound::At(_) | Bound::Time(_) | Bound::Offset(_) => None,
        };
        let until = match wish.until {
            Some(Bound::After(cursor)) => Some(Place::of(check_cursor(client, cursor)?)),
            Some(Bound::At(StreamStart::At(decree))) => Some(Place::behind(decree)),
            until => until.map(|_| Place::behind(newest)),
        };
        let until = match wish.format {
            // A page never waits for later decrees.
            Format::Page => until.min(Some(Place::behind(newest))),
            _ => until,
        };
        let is_fixed = !matches!(wish.from, Bound::At(StreamStart::Newest) | Bound::Time(_));
        let out = Output {
            order,
            wish,
            outlet,
            place,
            begun_bytes: 0,
            has_operations: false,
            told: place,
            resumes_at: is_fixed.then_some(place),
            until,
            left: wish.limit.map_or(u64::MAX, u64::from),
            newest,
            unconfirmed,
            last_operation: last_operation.unwrap_or(place.0),
            told_at: Instant::now(),
            was_caught_up: false,
        };
        Ok(Stream { source, out })
    }

    pub fn has_ended(&self) -> bool {
        self.out.has_ended()
    }

    /// An `interruption` ends the stream with its problem.
    pub async fn run(mut self, interruption: impl Future<Output = Problem>) {
        self.out.send_beginning();
        if self.has_ended() && self.out.wish.format != Format::Page {
            return;
        }
        let (problem, is_interrupted) =
            match select(pin!(self.send_all()), pin!(interruption)).await {
                Either::Left((ended, _)) => (ended.err(), false),
                Either::Right((problem, _)) => (Some(problem), true),
            };
        if is_interrupted && self.out.begun_bytes > 0 {
            // The reader gets the rest of its line.
            self.out.left = 1;
            let _ = self.send_all().await;
        }
        drop(self.source);
        self.out.send_end(problem).await;
    }

    /// Dropping the future loses nothing.
    async fn send_all(&mut self) -> Result<(), Problem> {
        while !self.has_ended() {
            let next = self.source.after(self.out.place);
            let piece = self.out.idle_until(next).await??;
            self.out.newest = self.out.newest.max(self.source.newest());
            let is_sent = self.send_piece(&piece).await;
            drop(piece);
            if is_sent {
                self.out.tell_news();
            } else {
                // A stream whose reader takes nothing asks for no memory.
                self.out.outlet.room().await;
            }
        }
        Ok(())
    }

    /// Returns false if the source has taken the piece back, because the reader is slow.
    async fn send_piece(&mut self, piece: &Piece) -> bool {
        let out = &mut self.out;
        let end = out.until.map_or(piece.end, |until| until.min(piece.end));
        let client = out.order.sessions.client();
        let mut slices = piece.slices(
            client,
            &out.order.tail.names,
            out.wish.fields,
            (out.place, out.begun_bytes),
        );
        if piece.last_operation <= Some(out.place) {
            out.place = end.max(out.place);
            // Decrees without operations keep no proxy from ending the stream.
            if out.told_at.elapsed() >= PROBE_EVERY {
                out.show_life();
            }
        }
        while out.place < end && out.left > 0 {
            let recalled = pin!(self.source.recalled(out.place));
            if let Either::Right(_) = select(pin!(out.outlet.room()), recalled).await {
                return false;
            }
            let slice = slices.next().expect("the piece has a later operation");
            out.send_slice(&slice, end);
            if slice.first_after(out.place).is_none_or(|next| next > end) {
                out.place = end;
            }
        }
        true
    }
}

impl Output<'_> {
    fn has_ended(&self) -> bool {
        self.left == 0 || self.until.is_some_and(|until| until <= self.place)
    }

    fn is_caught_up(&self) -> bool {
        self.unconfirmed.is_none() && Place::behind(self.newest) <= self.place
    }

    /// A reader may wait for the cursor that another stream has told as the end of the order.
    fn owes_progress(&self) -> bool {
        self.streams_progress() && self.told < self.place && self.is_caught_up()
    }

    fn streams_progress(&self) -> bool {
        self.wish.has_progress && self.wish.format != Format::Page
    }

    /// Shows signs of life until `work` ends, but only while the cluster does.
    async fn idle_until<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Problem> {
        let (mut work, mut failed) = (pin!(work), 0);
        while self.owes_progress() {
            match timeout(QUIET_AFTER, &mut work).await {
                Ok(done) => return Ok(done),
                Err(_) => self.show_life(),
            }
        }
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
                self.show_life();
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

    fn send_beginning(&mut self) {
        match self.wish.format {
            Format::Page => self.outlet.send("{\"operations\":[\n"),
            _ => self.tell_place_or(None),
        }
    }

    /// Sends the lines up to `end` that the reader lacks, within its limit.
    fn send_slice(&mut self, slice: &Slice, end: Place) {
        let first = slice.count_to(self.place);
        let count = slice.count_to(end).saturating_sub(first);
        let lines = first..first + count.min(usize::try_from(self.left).unwrap_or(count));
        if lines.is_empty() {
            return;
        }
        self.outlet.send(self.frame(slice, lines.clone()));
        (self.has_operations, self.begun_bytes) = (true, slice.ends_within);
        if self.begun_bytes == 0 {
            self.left -= lines.len() as u64;
            self.place = slice.place_of(lines.end - 1);
            self.resumes_at = Some(self.place);
            self.last_operation = self.place.0;
            self.order.metrics.streamed.inc_by(lines.len() as u64);
        }
    }

    fn frame(&self, slice: &Slice, lines: Range<usize>) -> Bytes {
        match self.wish.format {
            Format::Lines => slice.as_lines(lines),
            Format::Events => slice.as_events(lines, self.order.sessions.client()),
            Format::Page => slice.as_elements(lines, self.has_operations),
        }
    }

    async fn send_end(&mut self, problem: Option<Problem>) {
        self.outlet.room().await;
        let format = self.wish.format;
        let text = match (problem, format) {
            // The broken line stays malformed, and a client of events must not keep its id.
            (Some(problem), Format::Events) if self.begun_bytes > 0 => {
                format!(
                    "\nevent: broken\nid: {}\n\n{}",
                    self.cursor(),
                    last_line(&problem, format)
                )
            }
            (Some(problem), _) if self.begun_bytes > 0 => {
                format!("\n{}", last_line(&problem, format))
            }
            (Some(problem), Format::Page) => {
                format!("],{},\"error\":{}}}\n", self.progress(), problem.to_json())
            }
            (Some(problem), _) => last_line(&problem, format),
            (None, Format::Page) => format!("],{}}}\n", self.progress()),
            (None, _) => return self.tell_place_or(None),
        };
        self.outlet.send(text);
    }

    fn tell_news(&mut self) {
        if !self.streams_progress() || self.has_ended() {
            return;
        }
        if !self.was_caught_up && self.is_caught_up() || self.told_at.elapsed() >= PROGRESS_EVERY {
            self.tell_place_or(None);
        }
    }

    fn show_life(&mut self) {
        if self.wish.format == Format::Page && self.begun_bytes == 0 && !self.outlet.is_full() {
            self.outlet.send("\n");
        }
        self.tell_place_or(Some(":\n\n"));
    }

    /// Sends a line of progress, or the id that a client of events lacks, or else its `comment`.
    /// This never waits for the reader, because the stream may hold memory that others need.
    fn tell_place_or(&mut self, comment: Option<&'static str>) {
        let is_wanted = self.streams_progress() || self.wish.has_events();
        if !is_wanted || self.begun_bytes > 0 || self.outlet.is_full() {
            return;
        }
        if let Some(text) = self.notice().or(comment.map(String::from)) {
            self.outlet.send(text);
        }
        self.resumes_at = Some(self.place);
        (self.told, self.told_at) = (self.place, Instant::now());
        self.was_caught_up |= self.is_caught_up();
    }

    fn notice(&self) -> Option<String> {
        let (cursor, progress) = (self.cursor(), self.progress());
        if !self.wish.has_events() {
            return Some(format!("{{{progress}}}\n"));
        }
        if self.wish.has_progress {
            return Some(format!(
                "event: progress\nid: {cursor}\ndata: {{{progress}}}\n\n"
            ));
        }
        // Retention may remove the decree of an older id, and one before `until` would not end the stream. Some clients ignore an id without data.
        let lacks_id = |at: Place| {
            at.0 < self.place.0 || self.until.is_some_and(|end| at < end && end <= self.place)
        };
        let data = match self.wish.positions {
            _ if !self.resumes_at.is_none_or(lacks_id) => return None,
            PositionEvents::Off if self.until.is_none() => return None,
            PositionEvents::Empty => String::new(),
            PositionEvents::Json | PositionEvents::Off => format!(r#" {{"cursor":"{cursor}"}}"#),
        };
        Some(format!("event: position\nid: {cursor}\ndata:{data}\n\n"))
    }

    /// Fields of JSON.
    fn progress(&self) -> String {
        let (cursor, is_caught_up) = (self.cursor(), self.is_caught_up());
        let newest = self.newest.max(self.place.0).0;
        format!(r#""cursor":"{cursor}","newest_decree":{newest},"caught_up":{is_caught_up}"#)
    }

    fn cursor(&self) -> Cursor {
        let client = self.order.sessions.client();
        match self.wish.until {
            // A reader may wait for the very text that it has sent.
            Some(Bound::After(end)) if Place::of(end) == self.place => end,
            _ => with_last_operation(self.place.cursor(client), self.last_operation),
        }
    }
}
