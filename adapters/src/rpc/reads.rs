//! Asks the learners by reads, which wait for their execution loops. In protocol version 2 these tell the
//! newest height. A cluster of protocol version 1 answers no direct questions, so there they tell all else, too.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use tokio::sync::Mutex;
use twostep_engine::client::{Freshness, ReadError, SessionPool};

use super::learners::{decode, no_agreement};
use super::request::RpcError;
use crate::abci::block::{Block, Question, RecordKind, TxHash, tx_hash};

/// The index reaches no further back than this many blocks, and this many transactions.
const INDEXED_BLOCKS_MAX: i64 = 10_000;
const INDEXED_TXS_MAX: usize = 500_000;

pub struct Reads {
    sessions: Arc<SessionPool>,
    index: Mutex<TxIndex>,
}

#[derive(Default)]
struct TxIndex {
    height: i64,
    /// Whether it succeeded, its height and its index: the greatest of these, if it was sent twice.
    places: HashMap<TxHash, (bool, i64, usize)>,
    oldest_first: VecDeque<TxHash>,
}

impl Reads {
    pub fn new(sessions: Arc<SessionPool>) -> Reads {
        Reads {
            sessions,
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
        let question = postcard::to_vec(&question).map_err(RpcError::internal)?;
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

    pub async fn record<T: Message + Default>(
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
    pub async fn find(&self, hash: &TxHash, latest: i64) -> Result<Option<(i64, usize)>, RpcError> {
        let mut index = self.index.lock().await;
        index.height = index.height.max(latest - INDEXED_BLOCKS_MAX);
        while index.height < latest {
            let block = self
                .record(RecordKind::Block, index.height + 1, u32::MAX)
                .await?;
            index.push(&block);
        }
        Ok(index.places.get(hash).map(|one| (one.1, one.2)))
    }
}

impl TxIndex {
    fn push(&mut self, block: &Block) {
        self.height += 1;
        for (place, (tx, result)) in block.txs.iter().zip(&block.results).enumerate() {
            let new = (result.code == 0, self.height, place);
            let known = self.places.entry(tx_hash(tx)).or_insert_with_key(|hash| {
                self.oldest_first.push_back(*hash);
                new
            });
            *known = new.max(*known);
        }
        let excess = self.oldest_first.len().saturating_sub(INDEXED_TXS_MAX);
        for hash in self.oldest_first.drain(..excess) {
            self.places.remove(&hash);
        }
    }
}
