//! Asks each learner directly, and believes what f+1 of them answer alike.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use prost::bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};
use twostep_engine::__private::EqualAnswers;
use twostep_engine::NodeId;
use twostep_engine::client::{DirectError, SessionPool};

use super::request::RpcError;
use crate::abci::direct::{Ask, encode};

/// Once n − f learners have answered, the others get as long again, and at least this.
const GRACE_MIN: Duration = Duration::from_millis(250);
const AGAIN_AFTER: Duration = Duration::from_millis(10);

type RawAnswer = (NodeId, Result<Vec<u8>, DirectError>);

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
}

impl<'a> Round<'a> {
    /// The question leaves when [`next`](Self::next) is first polled.
    pub fn new(sessions: &'a SessionPool, ask: &Ask) -> Round<'a> {
        let (client, question) = (sessions.client(), Arc::new(encode(ask)));
        let configuration = client.cluster().configuration;
        let ask = |node| -> BoxFuture<'a, RawAnswer> {
            let question = Arc::clone(&question);
            Box::pin(async move { (node, client.ask_directly(node, &question).await) })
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
        }
    }

    /// None once no further answer is worth waiting for.
    pub async fn next(&mut self) -> Option<(NodeId, Bytes)> {
        loop {
            let (node, raw) = timeout_at(self.deadline, self.pending.next())
                .await
                .ok()??;
            if self.pending.len() == self.f {
                self.deadline = self
                    .deadline
                    .min(Instant::now() + self.begun.elapsed().max(self.grace));
            }
            self.strangers += usize::from(raw == Err(DirectError::Unsupported));
            match raw.ok().and_then(|raw| postcard::from_bytes(&raw).ok()) {
                Some(Ok(answer)) => return Some((node, answer)),
                Some(Err(why)) => self.refusals.add(node, why),
                None => {}
            }
        }
    }

    pub fn unanswered(&self) -> usize {
        self.pending.len()
    }

    /// What f+1 learners gave as their reason for no answer.
    pub fn refusal(&self) -> Option<String> {
        if self.is_no_chain() {
            return Some(
                "the nodes run no ABCI application; start them with --state-machine abci"
                    .to_owned(),
            );
        }
        Some(self.refusals.agreed(self.quorum, Some)?.0.clone())
    }

    pub fn is_no_chain(&self) -> bool {
        self.strangers >= self.quorum
    }
}

/// Asks again while learners answer differently, at most `attempts` times. `read` gives what must be
/// equal in an answer, and the rest. Returns the rests of f+1 answers, too.
pub async fn agree<K: PartialEq, R>(
    sessions: &SessionPool,
    ask: &Ask,
    mut attempts: u32,
    read: impl Fn(Bytes) -> Option<(K, R)>,
) -> Result<(K, Vec<R>), RpcError> {
    let (deadline, mut pause) = (sessions.deadline(), AGAIN_AFTER);
    loop {
        let (mut round, mut answers) =
            (Round::new(sessions, ask), EqualAnswers::<(K, R)>::default());
        while let Some((node, answer)) = round.next().await {
            let Some(answer) = read(answer) else {
                continue;
            };
            answers.add(node, answer);
            if let Some((_, senders)) = answers.agreed(round.quorum, |(key, _)| Some(key)) {
                let (mut keys, rests): (Vec<K>, _) = answers.into_answers(senders).unzip();
                return Ok((keys.swap_remove(0), rests));
            }
        }
        if let Some(why) = round.refusal() {
            return Err(RpcError::Internal(why));
        }
        attempts -= 1;
        if attempts == 0 || std::time::Instant::now() + pause > deadline {
            return Err(no_agreement());
        }
        sleep(pause).await;
        pause += pause / 2;
    }
}

pub fn no_agreement() -> RpcError {
    RpcError::internal(
        "no f+1 equal answers in time; check `twostep status`, and that the answer is quick and deterministic",
    )
}

pub fn decode<T: Message + Default>(bytes: &[u8]) -> Result<T, RpcError> {
    T::decode(bytes).map_err(|_| unreadable())
}

pub fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RpcError> {
    postcard::from_bytes(bytes).map_err(|_| unreadable())
}

fn unreadable() -> RpcError {
    RpcError::internal("cannot read the answer; do the nodes run with --state-machine abci?")
}
