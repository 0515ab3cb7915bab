//! The methods that send a transaction.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::bytes::Bytes;
use serde_json::{Value, json};
use tendermint_proto::v0_38::abci::{ExecTxResult, TxResult};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout_at;
use tracing::warn;
use twostep_engine::client::Freshness;

use super::blocks::{BlockMaker, Demand};
use super::chain::Chain;
use super::learners::decode;
use super::render;
use super::request::RpcError;
use super::submitting::{self, Submission};
use super::waiters::Waiters;
use crate::abci::block::{Question, hex, tx_hash};
use crate::abci::mempool::TX_BYTES_MAX;

/// The memory for transactions under way, and what each costs beside its bytes.
const PENDING_BYTES_MAX: usize = 64 << 20;
const PENDING_TX_BYTES: usize = 4096;
/// The kind of a read's question and the length of its transaction.
const QUESTION_HEADER_BYTES: usize = 6;

pub struct Broadcaster {
    chain: Arc<Chain>,
    submissions: mpsc::UnboundedSender<Submission>,
    waiters: Arc<Waiters>,
    pending: Arc<Semaphore>,
    nonce: AtomicU64,
}

impl Broadcaster {
    /// Starts its tasks, which end with the runtime.
    pub fn start(chain: &Arc<Chain>, empty_every: Option<Duration>) -> Broadcaster {
        let (demand, waiters) = (Arc::<Demand>::default(), Arc::<Waiters>::default());
        let (submissions, waiting) = mpsc::unbounded_channel();
        tokio::spawn(submitting::run(
            Arc::clone(chain),
            Arc::clone(&demand),
            waiting,
        ));
        tokio::spawn(Arc::clone(&waiters).run(Arc::clone(chain), Arc::clone(&demand)));
        tokio::spawn(
            BlockMaker {
                chain: Arc::clone(chain),
                demand,
                empty_every,
            }
            .run(),
        );
        Broadcaster {
            chain: Arc::clone(chain),
            submissions,
            waiters,
            pending: Arc::new(Semaphore::new(PENDING_BYTES_MAX)),
            nonce: AtomicU64::new(RandomState::new().hash_one(0)),
        }
    }

    /// Answers after CheckTx.
    pub async fn sync(&self, tx: Bytes) -> Result<Value, RpcError> {
        let (room, hash) = (self.room(&tx)?, hex(tx_hash(&tx)));
        let checked = if self.chain.is_first_version() {
            if self.exceeds_a_read(&tx) {
                return Err(RpcError::internal(
                    "CheckTx takes at most request_bytes_max; send this with broadcast_tx_commit",
                ));
            }
            let checked = Box::pin(self.check_by_read(&tx)).await?;
            if checked.code == 0 {
                let (sessions, hash) = (Arc::clone(&self.chain.sessions), hash.clone());
                tokio::spawn(async move {
                    if let Err(error) = sessions.call(&tx).await {
                        warn!("transaction {hash}: {error}");
                    }
                    drop(room);
                });
            }
            checked
        } else {
            self.submit(self.nonce().await?, tx).await?
        };
        Ok(
            json!({"code": checked.code, "data": hex(&checked.data), "log": checked.log, "codespace": checked.codespace, "hash": hash}),
        )
    }

    /// Answers after Commit.
    pub async fn commit(&self, tx: Bytes) -> Result<Value, RpcError> {
        let (_room, hash, deadline) = (
            self.room(&tx)?,
            tx_hash(&tx),
            self.chain.sessions.deadline(),
        );
        let is_too_large = tx.len() > TX_BYTES_MAX && !self.chain.has_file().await?;
        let (checked, (height, result)) = if self.chain.is_first_version() || is_too_large {
            self.call(&tx).await?
        } else {
            let nonce = self.nonce().await?;
            let mut waiter = self.waiters.add((hash, nonce), &self.chain);
            let checked = self.submit(nonce, tx).await?;
            let executed = match checked.code {
                0 => timeout_at(deadline.into(), &mut waiter.executed)
                    .await
                    .ok()
                    .and_then(Result::ok),
                _ => Some(Default::default()),
            };
            let late =
                "timed out waiting for tx to be included in a block; it may still be executed";
            (checked, executed.ok_or_else(|| RpcError::internal(late))?)
        };
        Ok(json!({
            "check_tx": render::result(&checked),
            "tx_result": render::result(&result),
            "hash": hex(hash),
            "height": height.to_string(),
        }))
    }

    fn room(&self, tx: &[u8]) -> Result<OwnedSemaphorePermit, RpcError> {
        let cost = u32::try_from(tx.len() + PENDING_TX_BYTES).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.pending).try_acquire_many_owned(cost);
        room.map_err(|_| RpcError::internal("mempool is full"))
    }

    async fn nonce(&self) -> Result<u64, RpcError> {
        let unsent = |error: RpcError| {
            RpcError::Internal(format!("{}. The transaction was not sent", error.text()))
        };
        let has_file = self.chain.has_file().await.map_err(unsent)?;
        Ok(if has_file {
            0
        } else {
            self.nonce.fetch_add(1, Ordering::Relaxed)
        })
    }

    async fn submit(&self, nonce: u64, tx: Bytes) -> Result<ExecTxResult, RpcError> {
        if tx.len() > TX_BYTES_MAX {
            return Err(RpcError::Internal(format!(
                "Tx too large. Max size is {TX_BYTES_MAX}, but got {}",
                tx.len()
            )));
        }
        let (answer, answered) = oneshot::channel();
        // If the task has ended, the answer is dropped.
        let _ = self.submissions.send(Submission { nonce, tx, answer });
        answered.await.map_err(|_| in_doubt("the gateway ends"))?
    }

    fn exceeds_a_read(&self, tx: &[u8]) -> bool {
        tx.len() + QUESTION_HEADER_BYTES > self.chain.sessions.client().request_bytes_max()
    }

    /// Asks once, because CheckTx may change the application.
    pub async fn check_by_read(&self, tx: &[u8]) -> Result<ExecTxResult, RpcError> {
        let answer = self
            .chain
            .reads
            .try_ask(Question::CheckTx(tx), Freshness::Fresh, 1)
            .await?;
        decode(&answer.ok_or_else(|| {
            RpcError::internal(
                "too few nodes are reachable, or the applications give no answer to CheckTx in \
                 time, or no f+1 equal ones. The transaction was not sent; check `twostep status \
                 --dir NODE-DIR`, and send it again",
            )
        })?)
    }

    /// Orders a transaction as an operation, past the mempools.
    async fn call(&self, tx: &[u8]) -> Result<(ExecTxResult, (i64, ExecTxResult)), RpcError> {
        let checked = if self.exceeds_a_read(tx) {
            let log = "not checked: the transaction exceeds request_bytes_max".to_owned();
            ExecTxResult {
                log,
                ..ExecTxResult::default()
            }
        } else {
            self.check_by_read(tx).await?
        };
        if checked.code != 0 {
            return Ok((checked, Default::default()));
        }
        let done = self.chain.sessions.call(tx).await.map_err(in_doubt)?;
        let TxResult {
            height,
            index,
            result,
            ..
        } = decode(&done.reply).map_err(|error| in_doubt(error.text()))?;
        // The transaction is committed, with or without its log and events.
        let full = self.chain.block(height).await.ok();
        let result = full
            .and_then(|full| full.response.tx_results.get(index as usize).cloned())
            .or(result);
        let unknown = "the transaction has no result; do the nodes run with --state-machine abci?";
        Ok((checked, (height, result.ok_or_else(|| in_doubt(unknown))?)))
    }
}

/// An error after the transaction has left. Wallets look for these words.
fn in_doubt(why: impl std::fmt::Display) -> RpcError {
    RpcError::Internal(format!("{why}. The transaction may still be executed"))
}
