//! How readers of the order reach the learners. A question stays in flight for as long as its
//! [`Pending`] exists. No future owns that, so dropping a future loses no progress.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::inquiry::Inquiry;
use super::messages::{
    Answer, Content, DECREES_MAX, DIGEST_BYTES, PIECE_BYTES_MAX, Question, Topic,
};
use super::subscription::View;
use crate::execution::link::Summary;
use crate::types::{NodeId, Time};

/// An answer may lag this far behind the others without being late.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);
/// A learner may have to read its disk, and an answer may be long.
pub(super) const TIMEOUT_MIN: Duration = Duration::from_secs(3);
const TIMEOUT_MAX: Duration = Duration::from_secs(24);

/// What a host gives to a reader: a client, a node's upkeep, or the simulator.
pub trait Links {
    /// The present epoch, and the node to spare: its leader.
    fn view(&self) -> View;

    fn now(&self) -> Time;

    /// Dropping `replier` says that no answer will come.
    fn send(&mut self, node: NodeId, asked: Asked, replier: Replier);

    /// Waits until a replier is used or dropped, or until this time. It may return earlier.
    fn wait(&mut self, until: Time) -> impl Future<Output = ()>;
}

/// A request that has exactly one answer.
#[derive(Clone, Copy, Debug)]
pub enum Asked {
    Question(Question),
    Inquiry(Inquiry),
}

impl Asked {
    pub fn to_bytes(self, id: u64) -> Vec<u8> {
        match self {
            Asked::Question(question) => question.to_bytes(id),
            Asked::Inquiry(inquiry) => inquiry.to_bytes(id),
        }
    }

    fn answer_bytes_max(self) -> u64 {
        match self {
            Asked::Question(one) if one.topic == Topic::Digests => {
                DECREES_MAX * DIGEST_BYTES as u64
            }
            Asked::Question(one) => one.bytes_max as u64,
            Asked::Inquiry(Inquiry::Summaries { .. }) => DECREES_MAX * Summary::BYTES as u64,
            Asked::Inquiry(_) => PIECE_BYTES_MAX as u64,
        }
    }
}

/// The host's end of a question.
#[derive(Debug)]
pub struct Replier {
    sender: oneshot::Sender<Reply>,
    bytes_max: u64,
}

impl Replier {
    /// An answer that is longer than its question permits counts as none.
    pub fn reply(self, answer: Answer, at: Time) {
        let is_long =
            matches!(&answer.content, Content::Bytes(it) if it.len() as u64 > self.bytes_max);
        let answer = (!is_long).then_some(answer);
        // The asker may have lost interest.
        let _ = self.sender.send(Reply { answer, at });
    }

    pub fn is_wanted(&self) -> bool {
        !self.sender.is_closed()
    }
}

/// How a question has ended, and when.
#[derive(Debug)]
pub(super) struct Reply {
    pub answer: Option<Answer>,
    pub at: Time,
}

/// The asker's end of a question.
#[derive(Debug)]
pub(super) struct Pending {
    pub asked_at: Time,
    receiver: oneshot::Receiver<Reply>,
    reply: Option<Reply>,
}

impl Pending {
    pub fn ask(links: &mut impl Links, node: NodeId, asked: Asked) -> Pending {
        let ((sender, receiver), asked_at) = (oneshot::channel(), links.now());
        let bytes_max = asked.answer_bytes_max();
        links.send(node, asked, Replier { sender, bytes_max });
        Pending {
            asked_at,
            receiver,
            reply: None,
        }
    }

    /// None while the question is in flight.
    pub fn ended_at(&mut self, now: Time) -> Option<Time> {
        if self.reply.is_none() {
            self.reply = match self.receiver.try_recv() {
                Ok(reply) => Some(reply),
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Closed) => Some(Reply {
                    answer: None,
                    at: now,
                }),
            };
        }
        self.reply.as_ref().map(|reply| reply.at)
    }

    /// What [`ended_at`](Self::ended_at) has found.
    pub fn take_answer(&mut self) -> Option<Answer> {
        self.reply.as_mut()?.answer.take()
    }
}

/// When an answer counts as lost. Only the last source of something is ever waited for that long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeout(pub(super) Duration);

impl Default for Timeout {
    fn default() -> Timeout {
        Timeout(TIMEOUT_MIN)
    }
}

impl Timeout {
    /// For a question that is asked only once.
    pub fn longest() -> Timeout {
        Timeout(TIMEOUT_MAX)
    }

    pub(super) fn on_answer(&mut self, took: Duration) {
        self.0 = (2 * took).clamp(TIMEOUT_MIN, TIMEOUT_MAX);
    }

    pub(super) fn on_expiry(&mut self) {
        self.0 = TIMEOUT_MAX.min(2 * self.0);
    }
}

/// The result of one step of a reader.
#[derive(Debug)]
pub enum Progress<T> {
    Done(T),
    /// Step again when an answer has come, or at this time.
    Wait(Time),
}

/// Steps until there is a result.
pub(crate) async fn drive<L: Links, T>(
    links: &mut L,
    mut step: impl FnMut(&mut L) -> Progress<T>,
) -> T {
    loop {
        let until = match step(links) {
            Progress::Done(result) => return result,
            Progress::Wait(until) => until,
        };
        links.wait(until).await;
    }
}
