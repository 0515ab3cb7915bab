//! Gets the next decrees for a follower or a mirror. It asks for old ones, and learners send it new ones.
//! Where they cannot, it polls. All its progress is in its fields, so its futures may be dropped at any time.

use super::facade::Client;
use super::held_question::HeldQuestion;
use super::long_wait::LongWait;
use super::order_links::OrderLinks;
use super::read_ahead::Share;
use super::timer;
use crate::execution::notes::ExecutedDecree;
use crate::order::fetcher::Bounds;
use crate::order::held::RENEW_EVERY;
use crate::order::links::{Links, drive};
use crate::order::reader::{Missing, Reader};
use crate::order::tail::{PAUSE, POLL_PAUSE_MAX, Tail, TailStep};
use crate::types::Time;

/// Each time that this many polls have found nothing, a follower lengthens its pause by the first one.
const POLLS_ALIKE: u32 = 25;

#[derive(Debug)]
pub(crate) struct Following<'a> {
    pub client: &'a Client,
    pub reader: Reader,
    pub links: OrderLinks<'a>,
    /// While it is the reader's turn: when that begins.
    asks_at: Option<Time>,
    window_bytes: usize,
    /// While it is behind.
    share: Option<Share>,
    /// When it last gave decrees to its owner, until the next call.
    delivered_at: Option<Time>,

    /// While it is current. Also when the follower last took its answers.
    tail: Option<(Tail, HeldQuestion, Time)>,
    /// The same without held questions: how often it has polled since the last decree.
    polls: Option<u32>,
    wait: LongWait,
}

impl<'a> Following<'a> {
    pub fn new(client: &'a Client, next: u64) -> Following<'a> {
        Following {
            client,
            reader: Reader::new(next, Client::random_turn()),
            links: OrderLinks::new(client),
            asks_at: None,
            window_bytes: Bounds::CLIENT.window_bytes,
            share: None,
            delivered_at: None,
            tail: None,
            polls: None,
            wait: LongWait::default(),
        }
    }

    pub fn go_to(&mut self, next: u64) {
        self.reader.go_to(next);
        (self.tail, self.polls, self.asks_at) = (None, None, None);
        self.share = None;
    }

    pub fn set_window(&mut self, bytes: usize) {
        (self.window_bytes, self.share) = (bytes, None);
        let take = || Share::take(&self.client.read_ahead, bytes);
        self.share = self.reader.is_behind().then(take);
        self.reader.fetcher.bounds.window_bytes = self.share.as_ref().map_or(bytes, |it| it.bytes);
        self.reader.fetcher.keep_to_window();
    }

    pub fn held_bytes(&self) -> usize {
        let bodies = self.tail.as_ref().map_or(0, |(tail, ..)| tail.held_bytes());
        self.reader.fetcher.held_bytes() + bodies
    }

    pub fn is_revoked(&self) -> bool {
        self.client.revocation().is_some()
    }

    /// The next decrees. After some seconds without any it returns none. See [`Reader::read`].
    pub async fn read(&mut self, is_patient: bool) -> Result<Vec<ExecutedDecree>, Missing> {
        if let Some(delivered_at) = self.delivered_at.take()
            && self.links.now().since(delivered_at) > RENEW_EVERY * 2
        {
            // What it has read ahead may have expired, or be withheld by now.
            self.go_to(self.reader.next_decree());
        }
        let decrees = match self.read_tail().await {
            Some(decrees) => decrees,
            None => self.ask(is_patient).await?,
        };
        self.share.take_if(|_| !self.reader.is_behind());
        if self.is_revoked() {
            self.wait = LongWait::default();
        } else {
            self.wait.on_read(&self.reader, !decrees.is_empty());
        }
        Ok(decrees)
    }

    /// None if the reader must ask.
    async fn read_tail(&mut self) -> Option<Vec<ExecutedDecree>> {
        if self.asks_at.is_some() {
            return None;
        }
        // After a long pause, only a survey tells which operations have expired.
        self.tail.take_if(|(tail, held, at)| {
            tail.is_outrun() || held.now().since(*at) > RENEW_EVERY * 2
        });
        let (tail, held, now) = self.tail.as_mut()?;
        loop {
            held.take_answers(|node, answer, at| tail.on_answer(node, answer, at));
            *now = held.now();
            let view = self.client.epoch_and_leader();
            match tail.step(&mut self.reader, (&view, *now), |node, it| {
                held.ask(node, it);
            }) {
                TailStep::Decrees(decrees) => return Some(decrees),
                TailStep::Wait(until) => held.wait(until).await,
                TailStep::Read => return None,
            }
        }
    }

    async fn ask(&mut self, is_patient: bool) -> Result<Vec<ExecutedDecree>, Missing> {
        let pause = self
            .polls
            .map(|polls| POLL_PAUSE_MAX.min(PAUSE * (1 + polls / POLLS_ALIKE)));
        let now = self.links.now();
        let begins_at = *self.asks_at.get_or_insert(now + pause.unwrap_or_default());
        timer::sleep(begins_at.since(now)).await;
        // So the first read brings one piece. Its owner may want no more, or a smaller window.
        self.reader.fetcher.bounds.reads_ahead = self.share.is_some();
        let read = drive(&mut self.links, |links| self.reader.step(links, is_patient)).await;
        self.asks_at = None;
        self.set_window(self.window_bytes);
        let decrees = read?;
        self.delivered_at = (!decrees.is_empty()).then(|| self.links.now());
        if self.reader.is_behind() && !decrees.is_empty() {
            self.tail.take_if(|(tail, ..)| !tail.is_held());
            self.polls = None;
        } else if self.tail.is_none() {
            let is_current = !decrees.is_empty() || self.reader.is_at_end();
            let held = HeldQuestion::new(self.client).filter(|_| is_current);
            self.tail = held.map(|held| (Tail::new(&self.reader), held, Time(0)));
            let polls = self.polls.filter(|_| decrees.is_empty());
            self.polls = self
                .tail
                .is_none()
                .then(|| polls.map_or(0, |polls| polls.saturating_add(1)));
        }
        Ok(decrees)
    }
}
