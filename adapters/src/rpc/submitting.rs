//! Brings transactions to the mempools of all learners, many in one question.

use std::sync::Arc;
use std::time::Duration;

use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::ExecTxResult;
use tokio::sync::{Semaphore, mpsc, oneshot};
use twostep_engine::__private::EqualAnswers;

use super::blocks::Demand;
use super::chain::Chain;
use super::learners::{decode, unpack};
use super::request::RpcError;
use crate::abci::direct::{READ_ONLY, Topic, Verdict};
use crate::abci::round::Round;

/// A question ends with the transaction that passes one of these bounds.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_TXS: usize = 2048;
const BATCHES_MAX: usize = 4;
/// While the answers of n − f learners contradict each other, the others get at least this long.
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
            submit(&chain, batch).await;
            demand.submitting.send_modify(|count| *count -= 1);
            if bytes > BATCH_BYTES {
                demand.submitted.notify_one();
            }
            drop(permit);
        });
    }
}

/// Asks once, because CheckTx changes the application.
async fn submit(chain: &Chain, batch: Vec<Submission>) {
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
    let mut verdicts = Vec::from_iter((0..count).map(|_| EqualAnswers::default()));
    while !open.is_empty()
        && let Some((node, answer)) = round.next().await
    {
        let told = unpack::<Vec<Verdict>>(&answer).ok();
        for (all, verdict) in verdicts
            .iter_mut()
            .zip(told.filter(|all| all.len() == count).unwrap_or_default())
        {
            all.add(node, verdict);
        }
        for (place, sender) in std::mem::take(&mut open) {
            match decided(&verdicts[place], quorum, round.unanswered()) {
                Some(outcome) => drop(sender.send(outcome)),
                None => open.push((place, sender)),
            }
        }
    }
    let has_file = chain.has_file().await.unwrap_or(true);
    let why = round.refusal().unwrap_or_else(|| {
        "the applications give no answer to CheckTx in time, or no f+1 equal ones".to_owned()
    });
    for (place, sender) in open {
        let verdicts = &verdicts[place];
        // Without `genesis.json` a block needs the transaction in f+1 mempools.
        let holders = round.unanswered() + verdicts.senders(accepts).len();
        let fate = if why == READ_ONLY {
            "Send the transaction to another gateway"
        } else if holders < if has_file { 1 } else { quorum } {
            "The transaction was not sent; check `twostep status --dir NODE-FOLDER`, and send it again"
        } else {
            "The transaction may still be executed; check `twostep status --dir NODE-FOLDER`"
        };
        if let Some(outcome) = decided(verdicts, quorum, 0) {
            let _ = sender.send(outcome);
            continue;
        }
        // Logs and gas may depend on the moment.
        let certain = verdicts.agreed(quorum, |one| {
            result(one).ok().map(|one| (one.code, one.codespace))
        });
        let certain = certain.map(|((code, codespace), _)| ExecTxResult {
            code,
            codespace,
            ..ExecTxResult::default()
        });
        let _ = sender.send(certain.ok_or_else(|| RpcError::Internal(format!("{why}. {fate}"))));
    }
}

/// The answer, once the `unanswered` learners cannot change it.
///
/// An acceptance outranks a refusal. A learner that was too busy for one transaction refuses the next
/// ones of its signer, and the others execute them all the same.
fn decided(
    verdicts: &EqualAnswers<Verdict>,
    quorum: usize,
    unanswered: usize,
) -> Option<Result<ExecTxResult, RpcError>> {
    if let Some((verdict, _)) = verdicts.agreed(quorum, |one| accepts(one).then_some(one)) {
        Some(result(verdict))
    } else if verdicts.senders(accepts).len() + unanswered < quorum {
        verdicts
            .agreed(quorum, Some)
            .map(|(verdict, _)| result(verdict))
    } else {
        (unanswered == 0).then(|| Ok(ExecTxResult::default()))
    }
}

fn accepts(verdict: &Verdict) -> bool {
    result(verdict).is_ok_and(|checked| checked.code == 0)
}

fn result(verdict: &Verdict) -> Result<ExecTxResult, RpcError> {
    decode(verdict.as_ref().map_err(RpcError::internal)?)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn learners_that_missed_a_transaction_do_not_outrun_those_that_accept_the_next() {
        let [yes, no] = [0, 32].map(|code| {
            Ok(ExecTxResult {
                code,
                ..ExecTxResult::default()
            }
            .encode_to_vec()
            .into())
        });
        let code = |verdicts: &[&Verdict]| {
            let senders = (0..).map(twostep_engine::NodeId);
            let all = senders.zip(verdicts.iter().copied().cloned()).collect();
            decided(&all, 2, 4 - verdicts.len()).map(|one| one.unwrap().code)
        };
        assert_eq!([code(&[&no, &no]), code(&[&no, &no, &yes])], [None, None]);
        assert_eq!(
            [code(&[&no, &no, &yes, &yes]), code(&[&yes, &yes])],
            [Some(0); 2]
        );
        assert_eq!(
            [code(&[&no, &no, &no]), code(&[&no, &no, &yes, &no])],
            [Some(32); 2]
        );
    }
}
