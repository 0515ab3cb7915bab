//! Believes what f+1 learners answer alike.

use std::time::Duration;

use prost::Message;
use prost::bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::time::sleep;
use twostep_engine::__private::EqualAnswers;
use twostep_engine::client::SessionPool;

use super::request::RpcError;
use crate::abci::direct::Ask;
use crate::abci::round::Round;

const AGAIN_AFTER: Duration = Duration::from_millis(10);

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
        "no f+1 equal answers in time; check `twostep status --dir NODE-DIR`, and that the answer \
         is quick and deterministic",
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
