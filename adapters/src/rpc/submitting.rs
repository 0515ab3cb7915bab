//! Brings transactions to the mempools of all learners, many in one question.

use std::sync::Arc;
use std::time::Duration;

use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::ExecTxResult;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::blocks::Demand;
use super::chain::Chain;
use super::learners::unpack;
use super::request::RpcError;
use super::verdicts::Verdicts;
use crate::abci::direct::{Topic, Verdict};
use crate::abci::round::Round;

/// A question ends with the transaction that passes one of these bounds.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_TXS: usize = 2048;
const BATCHES_MAX: usize = 4;
/// While the answers of n − f learners decide nothing, the others get at least this long.
const GRACE: Duration = Duration::from_secs(2);

pub struct Submission {
    pub nonce: u64,
    pub tx: Bytes,
    /// `ResponseCheckTx` has the same fields as `ExecTxResult`.
    pub answer: oneshot::Sender<Result<ExecTxResult, RpcError>>,
}

pub async fn run(
    chain: Arc<Chain>,
    demand: Arc<Demand>,
    mut waiting: mpsc::UnboundedReceiver<Submission>,
) {
    let room = Arc::new(Semaphore::new(BATCHES_MAX));
    while let Ok(permit) = Arc::clone(&room).acquire_owned().await
        && let Some(first) = waiting.recv().await
    {
        // The requests that came with it get their turn first.
        tokio::task::yield_now().await;
        let (mut bytes, mut batch) = (first.tx.len(), vec![first]);
        while bytes < BATCH_BYTES
            && batch.len() < BATCH_TXS
            && let Ok(next) = waiting.try_recv()
        {
            bytes += next.tx.len();
            batch.push(next);
        }
        let (chain, demand) = (Arc::clone(&chain), Arc::clone(&demand));
        tokio::spawn(async move {
            // The question for a block follows this one on each link, unless this one goes in pieces.
            demand.submitted.notify_one();
            demand.submitting.send_modify(|count| *count += 1);
            submit(&chain, batch, permit).await;
            demand.submitting.send_modify(|count| *count -= 1);
            if bytes > BATCH_BYTES {
                demand.submitted.notify_one();
            }
        });
    }
}

/// Asks once, because CheckTx changes the application.
async fn submit(chain: &Chain, batch: Vec<Submission>, permit: OwnedSemaphorePermit) {
    let mut permit = Some(permit);
    let txs = batch
        .iter()
        .map(|one| (one.nonce, one.tx.clone()))
        .collect();
    let mut round = Round::new(&chain.sessions, &chain.ask(Topic::Submit(txs)));
    round.grace = GRACE;
    let (count, quorum) = (batch.len(), round.quorum);
    let mut open: Vec<_> = batch
        .into_iter()
        .map(|one| one.answer)
        .enumerate()
        .collect();
    let mut verdicts = Vec::from_iter((0..count).map(|_| Verdicts::new(quorum)));
    while !open.is_empty()
        && let Some((node, answer)) = round.next().await
    {
        // A refusal waits for the last learners, and the next batch need not.
        permit.take_if(|_| round.mostly_answered_at.is_some());
        let told = unpack::<Vec<Verdict>>(&answer).ok();
        for (all, verdict) in verdicts
            .iter_mut()
            .zip(told.filter(|all| all.len() == count).unwrap_or_default())
        {
            all.add(node, verdict);
        }
        for (place, sender) in std::mem::take(&mut open) {
            match verdicts[place].early_answer(round.unanswered()) {
                Some(outcome) => drop(sender.send(outcome)),
                None => open.push((place, sender)),
            }
        }
    }
    let (silent, refusal) = (round.unanswered() + round.lost, round.refusal());
    for (place, sender) in open {
        let _ = sender.send(verdicts[place].last_answer(silent, refusal.as_deref()));
    }
}
