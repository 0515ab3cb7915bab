//! Asks each learner a direct question.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use prost::bytes::Bytes;
use tokio::time::{Instant, timeout_at};
use twostep_engine::__private::{EqualAnswers, ask_directly_if_linked};
use twostep_engine::NodeId;
use twostep_engine::client::{DirectError, SessionPool};

use super::direct::{Ask, DURING_CHECK, encode};

/// Once n − f learners have answered, the others get as long again, and at least this.
const GRACE_MIN: Duration = Duration::from_millis(250);

type RawAnswer = (NodeId, Option<Result<Vec<u8>, DirectError>>);

/// One question to all learners.
pub struct Round<'a> {
    pending: FuturesUnordered<BoxFuture<'a, RawAnswer>>,
    pub quorum: usize,
    f: usize,
    begun: Instant,
    deadline: Instant,
    pub grace: Duration,
    /// What learners said in place of an answer.
    refusals: EqualAnswers<String>,
    /// How many nodes run another state machine.
    strangers: usize,
    /// How many learners may have worked on the question, although their answers are lost.
    pub lost: usize,
    /// When all learners but f had answered or failed.
    pub mostly_answered_at: Option<std::time::Instant>,
}

impl<'a> Round<'a> {
    /// The question leaves when [`next`](Self::next) is first polled.
    pub fn new(sessions: &'a SessionPool, ask: &Ask) -> Round<'a> {
        let (client, question) = (sessions.client(), Arc::new(encode(ask)));
        let configuration = client.configuration();
        let ask = |node| -> BoxFuture<'a, RawAnswer> {
            let question = Arc::clone(&question);
            Box::pin(async move { (node, ask_directly_if_linked(client, node, &question).await) })
        };
        Round {
            pending: configuration.learners().iter().map(ask).collect(),
            quorum: configuration.quorums().reply,
            f: configuration.quorums().f,
            begun: Instant::now(),
            deadline: sessions.deadline().into(),
            grace: GRACE_MIN,
            refusals: EqualAnswers::default(),
            strangers: 0,
            lost: 0,
            mostly_answered_at: None,
        }
    }

    /// None once no further answer is worth waiting for.
    pub async fn next(&mut self) -> Option<(NodeId, Bytes)> {
        loop {
            let (node, raw) = timeout_at(self.deadline, self.pending.next())
                .await
                .ok()??;
            if self.pending.len() == self.f {
                self.mostly_answered_at = Some(std::time::Instant::now());
                self.deadline = self
                    .deadline
                    .min(Instant::now() + self.begun.elapsed().max(self.grace));
            }
            let Some(raw) = raw else { continue };
            match raw.map(|raw| postcard::from_bytes::<Result<Bytes, String>>(&raw)) {
                Ok(Ok(Ok(answer))) => return Some((node, answer)),
                Ok(Ok(Err(why))) => {
                    self.lost += usize::from(why.ends_with(DURING_CHECK));
                    self.refusals.add(node, why);
                }
                Err(DirectError::Unsupported) => self.strangers += 1,
                _ => self.lost += 1,
            }
        }
    }

    /// Waits for no answer after this time.
    pub fn within(mut self, time: Duration) -> Round<'a> {
        self.deadline = self.deadline.min(self.begun + time);
        self
    }

    pub fn unanswered(&self) -> usize {
        self.pending.len()
    }

    /// What f+1 learners gave as their reason for no answer.
    pub fn refusal(&self) -> Option<String> {
        if self.is_no_chain() {
            return Some(
                "the nodes run no ABCI application; a chain needs a cluster that was made with --state-machine abci"
                    .to_owned(),
            );
        }
        Some(self.refusals.agreed(self.quorum, Some)?.0.clone())
    }

    pub fn is_no_chain(&self) -> bool {
        self.strangers >= self.quorum
    }
}
