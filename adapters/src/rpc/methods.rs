//! The methods that have one answer.

use std::net::SocketAddr;
use std::sync::Arc;

use hex::encode_upper as hex;
use prost::Message;
use serde_json::{Value, json};
use tendermint_proto::v0_38::abci::{ExecTxResult, RequestQuery, TxResult};
use tokio::sync::Semaphore;
use tracing::warn;
use twostep_engine::client::Freshness;
use twostep_engine::configuration::Configuration;

use super::chain::{Chain, FullBlock, decode, tx_hash};
use super::render;
use super::request::{Encoding, Params, Request, RpcError, response};
use crate::abci::block::Question;
use crate::abci::genesis::Genesis;
use twostep_engine::client::SessionPool;

/// The memory for transactions whose senders do not wait for them, and what each costs beside its bytes.
const PENDING_BYTES_MAX: usize = 64 << 20;
/// The kind of a question and the length of its transaction.
const QUESTION_HEADER_BYTES: usize = 6;
const PENDING_TX_BYTES: usize = 4096;

pub struct Server {
    pub chain: Chain,
    pub genesis: Genesis,
    address: String,
    pending: Arc<Semaphore>,
}

impl Server {
    pub fn new(
        sessions: Arc<SessionPool>,
        first_epoch: &Configuration,
        address: SocketAddr,
    ) -> Server {
        Server {
            chain: Chain::new(sessions),
            genesis: Genesis::of(first_epoch),
            address: format!("tcp://{address}"),
            pending: Arc::new(Semaphore::new(PENDING_BYTES_MAX)),
        }
    }

    pub async fn respond(&self, request: &Request) -> Value {
        response(
            &request.id,
            self.call(&request.method, &request.params).await,
        )
    }

    pub async fn call(&self, method: &str, params: &Params) -> Result<Value, RpcError> {
        let chain = &self.chain;
        let tx = || match params.bytes(0, "tx", Encoding::Base64)? {
            tx if tx.is_empty() => Err(RpcError::Params(
                "tx: expected at least one byte".to_owned(),
            )),
            tx => Ok(tx),
        };
        match method {
            "health" => chain.status().await.map(|_| json!({})),
            "status" => Ok(render::status(
                &chain.status().await?,
                &self.genesis,
                &self.address,
            )),
            "abci_info" => Ok(render::info(&chain.ask(Question::Info).await?)),
            "abci_query" => {
                let query = RequestQuery {
                    path: params.get(0, "path")?,
                    data: params.bytes(1, "data", Encoding::Hex)?.into(),
                    height: params.get(2, "height")?,
                    prove: params.get(3, "prove")?,
                };
                Ok(render::query(
                    &chain.ask(Question::Query(&query.encode_to_vec())).await?,
                ))
            }
            "broadcast_tx_async" | "broadcast_tx_sync" => self.broadcast(tx()?).await,
            "broadcast_tx_commit" => self.commit(&tx()?).await,
            "block" => Ok(render::block(
                &self.block(params).await?.block,
                &self.genesis,
            )),
            "block_results" => {
                let full = self.block(params).await?;
                let mut results =
                    render::finalized(&full.response, "txs_results", "finalize_block_events");
                results["height"] = full.block.header.height.to_string().into();
                Ok(results)
            }
            "tx" => self.tx(&params.bytes(0, "hash", Encoding::Base64)?).await,
            _ => Err(RpcError::Method(method.to_owned())),
        }
    }

    /// Whether it is too large for CheckTx, since a question cannot go in parts.
    fn is_large(&self, tx: &[u8]) -> bool {
        tx.len() + QUESTION_HEADER_BYTES > self.chain.sessions.client().request_bytes_max()
    }

    /// Asks once, because CheckTx may change the application. `ResponseCheckTx` has the same fields
    /// as `ExecTxResult`.
    async fn check(&self, tx: &[u8]) -> Result<ExecTxResult, RpcError> {
        if self.is_large(tx) {
            return Ok(ExecTxResult {
                log: "not checked: the transaction exceeds request_bytes_max".to_owned(),
                ..ExecTxResult::default()
            });
        }
        let answer = self
            .chain
            .try_ask(Question::CheckTx(tx), Freshness::Fresh, 1)
            .await?;
        decode(&answer.ok_or_else(|| {
            RpcError::internal(
                "the applications give no answer to CheckTx in time, or no f+1 equal ones. The transaction was not \
                 sent; check `twostep status`, and send it again",
            )
        })?)
    }

    async fn broadcast(&self, tx: Vec<u8>) -> Result<Value, RpcError> {
        if self.is_large(&tx) {
            return Err(RpcError::internal(
                "CheckTx takes at most request_bytes_max; send this with broadcast_tx_commit",
            ));
        }
        let cost = u32::try_from(tx.len() + PENDING_TX_BYTES).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.pending).try_acquire_many_owned(cost);
        let room = room.map_err(|_| RpcError::internal("mempool is full"))?;
        let (checked, hash) = (self.check(&tx).await?, hex(tx_hash(&tx)));
        let answer = json!({"code": checked.code, "data": hex(&checked.data), "log": checked.log, "codespace": checked.codespace, "hash": hash});
        if checked.code == 0 {
            let sessions = Arc::clone(&self.chain.sessions);
            tokio::spawn(async move {
                if let Err(error) = sessions.call(&tx).await {
                    warn!("transaction {hash}: {error}");
                }
                drop(room);
            });
        }
        Ok(answer)
    }

    async fn commit(&self, tx: &[u8]) -> Result<Value, RpcError> {
        let (checked, mut executed) = (self.check(tx).await?, TxResult::default());
        if checked.code == 0 {
            executed = decode(
                &self
                    .chain
                    .sessions
                    .call(tx)
                    .await
                    .map_err(RpcError::internal)?
                    .reply,
            )?;
            if executed.result.is_none() {
                return Err(RpcError::internal(
                    "the transaction has no result; do the nodes run with --state-machine abci?",
                ));
            }
            // The transaction is committed, with or without its log and events.
            if let Ok(full) = self.chain.block(executed.height).await
                && let Some(result) = full.response.tx_results.get(executed.index as usize)
            {
                executed.result = Some(result.clone());
            }
        }
        Ok(json!({
            "check_tx": render::result(&checked),
            "tx_result": render::result(&executed.result.unwrap_or_default()),
            "hash": hex(tx_hash(tx)),
            "height": executed.height.to_string(),
        }))
    }

    async fn block(&self, params: &Params) -> Result<Arc<FullBlock>, RpcError> {
        let latest = self.chain.status().await?.latest.height;
        match params.get(0, "height")? {
            0 if latest == 0 => Err(RpcError::internal(
                "there is no block before the first transaction",
            )),
            0 => self.chain.block(latest).await,
            height if height <= latest => self.chain.block(height).await,
            height => Err(RpcError::internal(format!(
                "height {height} must be less than or equal to the current blockchain height {latest}"
            ))),
        }
    }

    async fn tx(&self, hash: &[u8]) -> Result<Value, RpcError> {
        let hash = hash
            .try_into()
            .map_err(|_| RpcError::Params("hash: expected 32 bytes".to_owned()))?;
        let missing = || RpcError::internal(format!("tx ({}) not found", hex(hash)));
        let (height, index) = self.chain.find(hash).await?.ok_or_else(missing)?;
        let full = self.chain.block(height).await?;
        let (tx, result) = full
            .block
            .txs
            .get(index)
            .zip(full.response.tx_results.get(index))
            .ok_or_else(missing)?;
        Ok(
            json!({"hash": hex(hash), "height": height.to_string(), "index": index, "tx_result": render::result(result), "tx": render::base64(tx)}),
        )
    }
}
