//! The methods that have one answer.

use std::net::SocketAddr;
use std::sync::Arc;

use prost::Message;
use prost::bytes::Bytes;
use serde_json::{Value, json};
use tendermint_proto::v0_38::abci::{ExecTxResult, RequestQuery};
use tokio::sync::Semaphore;
use twostep_engine::__private::revocation;
use twostep_engine::client::SessionPool;
use twostep_engine::configuration::Configuration;

use super::RpcOptions;
use super::broadcast::Broadcaster;
use super::chain::Chain;
use super::history::History;
use super::learners::{decode, unpack};
use super::render;
use super::request::{Encoding, Params, Request, RpcError, response};
use crate::abci::direct::{Topic, Unconfirmed};
use crate::abci::genesis::Genesis;
use crate::chain_health::STANDS_STILL;

/// As in CometBFT.
const GENESIS_CHUNK_BYTES: usize = 16 << 20;
/// Answers may have megabytes, so only this many are fetched at a time: of the chain, and of the application.
const READS_MAX: usize = 32;

pub struct Server {
    pub chain: Arc<Chain>,
    /// For the blocks that name no validators.
    pub genesis: Genesis,
    broadcaster: Broadcaster,
    address: String,
    reads: Semaphore,
    queries: Semaphore,
}

impl Server {
    pub fn new(
        sessions: Arc<SessionPool>,
        first_epoch: &Configuration,
        address: SocketAddr,
        options: &RpcOptions,
    ) -> Server {
        let chain = Arc::new(Chain::new(sessions));
        Server {
            broadcaster: Broadcaster::start(&chain, options.empty_blocks),
            chain,
            genesis: Genesis::of(first_epoch, Bytes::new()),
            address: format!("tcp://{address}"),
            reads: Semaphore::new(READS_MAX),
            queries: Semaphore::new(READS_MAX),
        }
    }

    pub async fn respond(&self, request: &Request) -> Value {
        response(
            &request.id,
            self.call(&request.method, &request.params).await,
        )
    }

    /// The other methods have large futures, which each layer of the server would move.
    pub async fn call(&self, method: &str, params: &Params) -> Result<Value, RpcError> {
        let outcome = match method {
            "broadcast_tx_async" | "broadcast_tx_sync" => self.broadcaster.sync(tx(params)?).await,
            "broadcast_tx_commit" => Box::pin(self.broadcaster.commit(tx(params)?)).await,
            _ => Box::pin(self.read(method, params)).await,
        };
        outcome.map_err(
            |error| match (error, revocation(self.chain.sessions.client())) {
                (RpcError::Internal(why), Some(cause)) => {
                    RpcError::Internal(format!("{why}. {cause}"))
                }
                (error, _) => error,
            },
        )
    }

    async fn read(&self, method: &str, params: &Params) -> Result<Value, RpcError> {
        let chain = &self.chain;
        let _turn = match method {
            "health" | "status" | "check_tx" => None,
            "abci_query" | "abci_info" => Some(self.queries.acquire().await),
            _ => Some(self.reads.acquire().await),
        };
        match method {
            "check_tx" => Ok(render::result(&self.check(tx(params)?).await?)),
            "unconfirmed_txs" => self.unconfirmed(params.page_size(0, "limit")?).await,
            "num_unconfirmed_txs" => self.unconfirmed(0).await,
            "health" => match chain.tip(true).await? {
                (_, true) => Ok(json!({})),
                (_, false) => Err(RpcError::internal(STANDS_STILL)),
            },
            "status" => {
                let (status, is_healthy) = chain.status().await?;
                let mut status = render::status(&status, &self.genesis, &self.address);
                status["sync_info"]["catching_up"] = (!is_healthy).into();
                Ok(status)
            }
            "net_info" => Ok(
                json!({"listening": true, "listeners": [self.address], "n_peers": "0", "peers": []}),
            ),
            "genesis" => Ok(json!({"genesis": self.genesis_file().await?})),
            "genesis_chunked" => {
                let (file, chunk) = (
                    self.genesis_file().await?.to_string(),
                    params.get::<usize>(0, "chunk")?,
                );
                let mut chunks = file.as_bytes().chunks(GENESIS_CHUNK_BYTES);
                let total = chunks.len();
                let data = chunks.nth(chunk).ok_or_else(|| {
                    RpcError::Internal(format!("there are {total} chunks, {chunk} is invalid"))
                })?;
                Ok(
                    json!({"chunk": chunk.to_string(), "total": total.to_string(), "data": render::base64(data)}),
                )
            }
            "abci_info" => Ok(render::info(&chain.info().await?)),
            "abci_query" => {
                let query = RequestQuery {
                    path: params.get(0, "path")?,
                    data: params.bytes(1, "data", Encoding::Hex)?.into(),
                    height: params.get(2, "height")?,
                    prove: params.get(3, "prove")?,
                };
                Ok(render::query(&chain.query(&query).await?))
            }
            "consensus_state" | "dump_consensus_state" => Err(RpcError::internal(
                "twostep has no rounds of validators; `twostep status --dir NODE-DIR` shows its \
                 nodes",
            )),
            "broadcast_evidence" => Err(RpcError::internal(
                "twostep takes no evidence: validators sign nothing, and nobody is slashed",
            )),
            "subscribe" | "unsubscribe" | "unsubscribe_all" => Err(RpcError::internal(
                "subscriptions need a WebSocket, at /websocket",
            )),
            _ => {
                Box::pin(
                    History {
                        chain,
                        genesis: &self.genesis,
                        params,
                    }
                    .call(method),
                )
                .await
            }
        }
    }

    async fn genesis_file(&self) -> Result<Value, RpcError> {
        render::genesis(&decode(&self.chain.equal(Topic::Genesis).await?)?)
    }

    /// Asks once, because CheckTx may change the application.
    async fn check(&self, tx: Bytes) -> Result<ExecTxResult, RpcError> {
        if self.chain.is_first_version() {
            return self.broadcaster.check_by_read(&tx).await;
        }
        let read = |bytes| Some((ExecTxResult::decode(bytes).ok()?, ()));
        Ok(self.chain.agree(Topic::CheckTx(tx), 1, read).await?.0)
    }

    /// The mempools differ from moment to moment, so this gives what f+1 of them have at least.
    async fn unconfirmed(&self, limit: usize) -> Result<Value, RpcError> {
        let read = |bytes: Bytes| Some(((), unpack::<Unconfirmed>(&bytes).ok()?));
        let ((), all) = self
            .chain
            .agree(Topic::Unconfirmed(limit), u32::MAX, read)
            .await?;
        let common = all[0]
            .txs
            .iter()
            .take(limit)
            .filter(|tx| all.iter().all(|one| one.txs.contains(tx)));
        let txs: Vec<_> = common.map(render::base64).collect();
        let least = |figure: fn(&Unconfirmed) -> usize| {
            all.iter().map(figure).min().unwrap_or(0).to_string()
        };
        Ok(
            json!({"n_txs": if limit == 0 { least(|one| one.total) } else { txs.len().to_string() }, "total": least(|one| one.total), "total_bytes": least(|one| one.total_bytes), "txs": txs}),
        )
    }
}

fn tx(params: &Params) -> Result<Bytes, RpcError> {
    match params.bytes(0, "tx", Encoding::Base64)? {
        tx if tx.is_empty() => Err(RpcError::Params(
            "tx: expected at least one byte".to_owned(),
        )),
        tx => Ok(Bytes::from(tx)),
    }
}
