//! Reads blocks from the learners. Keeps a few of them, and an index of recent transactions.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;
use tendermint_proto::v0_38::abci::ResponseFinalizeBlock;
use tokio::sync::{Mutex, OnceCell};
use twostep_engine::client::SessionPool;
use twostep_engine::client::{Freshness, ReadError};

use super::request::RpcError;
use crate::abci::block::{Block, ChainStatus, Question, RecordKind};

/// How often subscribers look for a new block.
pub const POLL_EVERY: Duration = Duration::from_millis(50);
/// The logs of the applications may differ for ever.
const RESPONSE_ATTEMPTS: u32 = 4;
const CACHED_BLOCKS_MAX: usize = 16;
/// The index reaches no further back than this many blocks, and this many transactions.
const INDEXED_BLOCKS_MAX: i64 = 10_000;
const INDEXED_TXS_MAX: usize = 500_000;

pub type TxHash = [u8; 32];

pub fn tx_hash(tx: &[u8]) -> TxHash {
    let hash = digest(&SHA256, tx);
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// A block with the logs and events of its results, if f+1 learners have them alike.
pub struct FullBlock {
    pub block: Block,
    /// It has one result for each transaction.
    pub response: ResponseFinalizeBlock,
}

type CacheEntry = Arc<OnceCell<Arc<FullBlock>>>;

pub struct Chain {
    pub sessions: Arc<SessionPool>,
    cache: Mutex<VecDeque<(i64, CacheEntry)>>,
    polled: Mutex<Option<(Instant, i64)>>,
    index: Mutex<TxIndex>,
}

#[derive(Default)]
struct TxIndex {
    height: i64,
    /// The height and the index. A transaction that was sent twice has its first place.
    places: HashMap<TxHash, (i64, usize)>,
    oldest_first: VecDeque<TxHash>,
}

impl Chain {
    pub fn new(sessions: Arc<SessionPool>) -> Chain {
        Chain {
            sessions,
            cache: Mutex::default(),
            polled: Mutex::default(),
            index: Mutex::default(),
        }
    }

    /// None if the learners give no f+1 equal answers, within `attempts` and before the gateway's deadline.
    pub async fn try_ask(
        &self,
        question: Question<'_>,
        freshness: Freshness,
        mut attempts: u32,
    ) -> Result<Option<Vec<u8>>, RpcError> {
        let question = postcard::to_stdvec(&question).map_err(RpcError::internal)?;
        let (deadline, mut pause) = (self.sessions.deadline(), Duration::from_millis(1));
        loop {
            attempts -= 1;
            match self
                .sessions
                .client()
                .try_read(question.clone(), freshness)
                .await
            {
                Ok(Some(answer)) => return Ok(Some(answer.reply)),
                Ok(None) if attempts == 0 || Instant::now() + pause > deadline => return Ok(None),
                Ok(None) => tokio::time::sleep(pause).await,
                // The question may have crashed them, so it is not repeated.
                Err(ReadError::NoAnswer) => {
                    return Err(RpcError::internal(
                        "the applications give no answer: they are down or busy, or it exceeds reply_bytes_max",
                    ));
                }
                Err(error) => return Err(RpcError::internal(error)),
            }
            pause += pause / 2;
        }
    }

    /// Asks the newest state.
    pub async fn ask<T: Message + Default>(&self, question: Question<'_>) -> Result<T, RpcError> {
        decode(
            &self
                .try_ask(question, Freshness::Fresh, u32::MAX)
                .await?
                .ok_or_else(no_agreement)?,
        )
    }

    pub async fn status(&self) -> Result<ChainStatus, RpcError> {
        self.ask(Question::Status).await
    }

    /// A recent height. All subscribers share one question for it.
    pub async fn polled_height(&self) -> Result<i64, RpcError> {
        let mut polled = self.polled.lock().await;
        if let Some((at, height)) = *polled
            && at.elapsed() < POLL_EVERY
        {
            return Ok(height);
        }
        let height = self.status().await?.latest.height;
        *polled = Some((Instant::now(), height));
        Ok(height)
    }

    /// The gateway must have seen this height.
    pub async fn block(&self, height: i64) -> Result<Arc<FullBlock>, RpcError> {
        let mut cache = self.cache.lock().await;
        let known = cache.iter().find(|(cached, _)| *cached == height);
        let entry = known
            .map(|(_, entry)| Arc::clone(entry))
            .unwrap_or_else(|| {
                cache.truncate(CACHED_BLOCKS_MAX - 1);
                cache.push_front((height, CacheEntry::default()));
                Arc::clone(&cache[0].1)
            });
        drop(cache);
        entry.get_or_try_init(|| self.fetch(height)).await.cloned()
    }

    async fn fetch(&self, height: i64) -> Result<Arc<FullBlock>, RpcError> {
        let block: Block = self.record(RecordKind::Block, height, u32::MAX).await?;
        if block.header.height != height {
            return Err(RpcError::internal(format!(
                "height {height} is not available"
            )));
        }
        let response = self
            .record(RecordKind::Response, height, RESPONSE_ATTEMPTS)
            .await;
        let mut response: ResponseFinalizeBlock = response.unwrap_or_default();
        let missing = block.results.iter().skip(response.tx_results.len());
        response.tx_results.extend(missing.cloned());
        // Each page had its own f+1 learners, so pages of different logs may have been joined.
        for (full, certain) in response.tx_results.iter_mut().zip(&block.results) {
            (full.code, full.data) = (certain.code, certain.data.clone());
        }
        response.app_hash = block.header.app_hash.clone();
        Ok(Arc::new(FullBlock { block, response }))
    }

    async fn record<T: Message + Default>(
        &self,
        kind: RecordKind,
        height: i64,
        attempts: u32,
    ) -> Result<T, RpcError> {
        let limit = self
            .sessions
            .client()
            .cluster()
            .configuration
            .limits()
            .reply_bytes_max;
        let (length, mut bytes) = (u16::try_from(limit).unwrap_or(u16::MAX), Vec::new());
        loop {
            let question = Question::Record {
                kind,
                height,
                offset: bytes.len(),
                length,
            };
            let page = self
                .try_ask(question, Freshness::Stale, attempts)
                .await?
                .ok_or_else(no_agreement)?;
            bytes.extend_from_slice(&page);
            if page.len() < length.into() {
                return decode(&bytes);
            }
        }
    }

    /// The height and the index of a transaction. The index grows only when somebody asks.
    pub async fn find(&self, hash: &TxHash) -> Result<Option<(i64, usize)>, RpcError> {
        let latest = self.status().await?.latest.height;
        let mut index = self.index.lock().await;
        index.height = index.height.max(latest - INDEXED_BLOCKS_MAX);
        while index.height < latest && !index.places.contains_key(hash) {
            let block = self
                .record(RecordKind::Block, index.height + 1, u32::MAX)
                .await?;
            index.push(&block);
        }
        Ok(index.places.get(hash).copied())
    }
}

impl TxIndex {
    fn push(&mut self, block: &Block) {
        self.height += 1;
        for (place, tx) in block.txs.iter().enumerate() {
            self.places.entry(tx_hash(tx)).or_insert_with_key(|hash| {
                self.oldest_first.push_back(*hash);
                (self.height, place)
            });
        }
        let excess = self.oldest_first.len().saturating_sub(INDEXED_TXS_MAX);
        for hash in self.oldest_first.drain(..excess) {
            self.places.remove(&hash);
        }
    }
}

pub fn decode<T: Message + Default>(bytes: &[u8]) -> Result<T, RpcError> {
    T::decode(bytes).map_err(|_| {
        RpcError::internal("cannot read the answer; do the nodes run with --state-machine abci?")
    })
}

fn no_agreement() -> RpcError {
    RpcError::internal(
        "no f+1 equal answers in time; check `twostep status`, and that the answer is quick and deterministic",
    )
}
