//! The chain as a gateway sees it: its height, its blocks and the application's answers.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{join, select};
use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{
    RequestQuery, ResponseFinalizeBlock, ResponseInfo, ResponseQuery,
};
use tokio::sync::{Mutex, OnceCell, Semaphore, watch};
use twostep_engine::__private::Rule;
use twostep_engine::__private::order::{await_change, newest_decree};
use twostep_engine::client::SessionPool;

use super::learners::{agree, decode, unpack};
use super::reads::Reads;
use super::request::RpcError;
use super::tips;
use crate::abci::block::{Block, ChainStatus, Header, Question, RecordKind, TxHash};
use crate::abci::direct::{Ask, Found, Search, Topic};

/// How often subscribers look for a new block, if the learners hold no questions.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Logs need not be deterministic, so f+1 learners may never agree. It gives up after this many attempts.
const RESPONSE_ATTEMPTS: u32 = 4;
/// A block that took longer was awaited, which may have used up these attempts.
const AWAITED_AFTER: Duration = Duration::from_secs(3);
const CACHED_BLOCKS_MAX: usize = 16;
/// The results of the newest block change if the applications are mended.
const CACHED_FOR: Duration = Duration::from_secs(5);
/// The questions under way for stored records, for the application, and for the height. A node takes 32 of a client.
const QUESTIONS_MAX: usize = 8;

/// A block with the logs and events of its results, if f+1 learners have them alike.
pub struct FullBlock {
    pub block: Block,
    /// It has one result for each transaction.
    pub response: ResponseFinalizeBlock,
}

type CacheEntry = Arc<OnceCell<Arc<FullBlock>>>;

pub struct Chain {
    pub sessions: Arc<SessionPool>,
    pub reads: Reads,
    /// The gateway knows that a correct learner has this height.
    pub height: watch::Sender<i64>,
    /// Whether the chain has a `genesis.json`.
    has_file: OnceCell<bool>,
    cache: Mutex<VecDeque<(i64, CacheEntry, Instant)>>,
    /// The subscriber that holds this asks for all.
    looking: Mutex<()>,
    records: Semaphore,
    queries: Semaphore,
    tips: Semaphore,
}

impl Chain {
    pub fn new(sessions: Arc<SessionPool>) -> Chain {
        Chain {
            reads: Reads::new(Arc::clone(&sessions)),
            sessions,
            height: watch::Sender::new(0),
            has_file: OnceCell::new(),
            cache: Mutex::default(),
            looking: Mutex::default(),
            records: Semaphore::new(QUESTIONS_MAX),
            queries: Semaphore::new(QUESTIONS_MAX),
            tips: Semaphore::new(QUESTIONS_MAX),
        }
    }

    /// Whether the learners have no mempools, and answer no direct questions.
    pub fn is_first_version(&self) -> bool {
        !Rule::AbciProposals.holds_in(self.sessions.client().configuration().version())
    }

    /// Whether the nodes make the blocks.
    pub fn has_makers(&self) -> bool {
        Rule::AbciMakers.holds_in(self.sessions.client().configuration().version())
    }

    pub fn saw(&self, height: i64) {
        self.height.send_if_modified(|known| {
            let is_higher = *known < height;
            *known = height.max(*known);
            is_higher
        });
    }

    /// Also whether the chain can go on. Before protocol version 3 the learners do not tell that.
    pub async fn status(&self) -> Result<(ChainStatus, bool), RpcError> {
        if self.has_makers() {
            let (floor, is_healthy) = self.tip(true).await?;
            let read = |bytes| Some((ChainStatus::decode(bytes).ok()?, ()));
            let agreed = self.agree_at(floor, Topic::Status, u32::MAX, read).await?;
            return Ok((agreed.0, is_healthy));
        }
        let status: ChainStatus = self.reads.ask(Question::Status).await?;
        self.saw(status.latest.height);
        Ok((status, true))
    }

    /// The newest height that any gateway has confirmed, and whether the chain can go on.
    pub async fn tip(&self, with_health: bool) -> Result<(i64, bool), RpcError> {
        if !self.has_makers() {
            return Ok((self.read_latest().await?.height, true));
        }
        let known = *self.height.borrow();
        let _permit = self.tips.acquire().await;
        let (height, is_healthy) = tips::newest(&self.sessions, with_health).await?;
        self.saw(height);
        Ok((height.max(known), is_healthy))
    }

    /// The header of that height.
    pub async fn latest(&self) -> Result<Header, RpcError> {
        if !self.has_makers() {
            return self.read_latest().await;
        }
        let read = |bytes| Some((ChainStatus::decode(bytes).ok()?.latest, ()));
        Ok(self.agree(Topic::Status, u32::MAX, read).await?.0)
    }

    async fn read_latest(&self) -> Result<Header, RpcError> {
        let question = if self.is_first_version() {
            Question::Status
        } else {
            Question::Tip
        };
        let latest = self.reads.ask::<ChainStatus>(question).await?.latest;
        self.saw(latest.height);
        Ok(latest)
    }

    /// The first call also learns the height.
    pub async fn has_file(&self) -> Result<bool, RpcError> {
        if let Some(known) = self.has_file.get() {
            return Ok(*known);
        }
        let ask = async || {
            Ok(Box::pin(self.latest())
                .await?
                .consensus
                .is_some_and(|one| !one.genesis.is_empty()))
        };
        Box::pin(self.has_file.get_or_try_init(ask)).await.copied()
    }

    /// A question for learners that have the known height.
    pub fn ask(&self, topic: Topic) -> Ask {
        Ask {
            floor: *self.height.borrow(),
            topic,
        }
    }

    /// Waits for a higher block than this one. All subscribers share one question for it.
    pub async fn wait_above(&self, height: i64) {
        let (client, mut known) = (self.sessions.client(), self.height.subscribe());
        let look = async {
            let _turn = self.looking.lock().await;
            // The task that follows the nodes' blocks tells each height.
            while !self.has_makers() {
                let since = newest_decree(client).await.ok();
                match since.zip(self.latest().await.ok()) {
                    Some((since, _)) if await_change(client, since).await => {}
                    _ => tokio::time::sleep(POLL_EVERY).await,
                }
            }
            std::future::pending::<()>().await;
        };
        let higher = async { drop(known.wait_for(|known| *known > height).await) };
        select(pin!(higher), pin!(look)).await;
    }

    /// Asks learners with the newest block. See [`agree`].
    pub async fn agree<K: PartialEq, R>(
        &self,
        topic: Topic,
        attempts: u32,
        read: impl Fn(Bytes) -> Option<(K, R)>,
    ) -> Result<(K, Vec<R>), RpcError> {
        if self.is_first_version() {
            return Err(RpcError::internal(
                "this method needs protocol version 2; see docs/upgrading.md",
            ));
        }
        let (floor, _) = self.tip(false).await?;
        self.agree_at(floor, topic, attempts, read).await
    }

    async fn agree_at<K: PartialEq, R>(
        &self,
        floor: i64,
        topic: Topic,
        attempts: u32,
        read: impl Fn(Bytes) -> Option<(K, R)>,
    ) -> Result<(K, Vec<R>), RpcError> {
        // An application may ask for records while it answers a query.
        let room = match topic {
            Topic::Info | Topic::Query(_) | Topic::CheckTx(_) => &self.queries,
            _ => &self.records,
        };
        let _permit = room.acquire().await;
        agree(&self.sessions, &Ask { floor, topic }, attempts, read).await
    }

    pub async fn equal(&self, topic: Topic) -> Result<Bytes, RpcError> {
        Ok(self
            .agree(topic, u32::MAX, |bytes| Some((bytes, ())))
            .await?
            .0)
    }

    pub async fn info(&self) -> Result<ResponseInfo, RpcError> {
        if self.is_first_version() {
            return self.reads.ask(Question::Info).await;
        }
        decode(&self.equal(Topic::Info).await?)
    }

    /// Blocks go on meanwhile, so the same answer may come from different heights. The lowest counts.
    pub async fn query(&self, query: &RequestQuery) -> Result<ResponseQuery, RpcError> {
        if self.is_first_version() {
            return self
                .reads
                .ask(Question::Query(&query.encode_to_vec()))
                .await;
        }
        let known = *self.height.borrow();
        let read = |bytes| {
            let mut answer = ResponseQuery::decode(bytes).ok()?;
            let is_newest = query.height == 0 && !query.prove && answer.height >= known;
            let height = is_newest.then(|| std::mem::take(&mut answer.height));
            Some(((answer, is_newest), height))
        };
        let ((answer, _), heights) = self
            .agree(Topic::Query(query.encode_to_vec().into()), u32::MAX, read)
            .await?;
        Ok(ResponseQuery {
            height: heights.into_iter().flatten().min().unwrap_or(answer.height),
            ..answer
        })
    }

    pub async fn search(&self, search: Search) -> Result<Found, RpcError> {
        unpack(&self.equal(Topic::Search(search)).await?)
    }

    /// The newest success of a transaction, or else its newest failure. Or the place of a block.
    pub async fn find(
        &self,
        hash: &TxHash,
        of_blocks: bool,
    ) -> Result<Option<(i64, usize)>, RpcError> {
        if self.is_first_version() && !of_blocks {
            return self.reads.find(hash, self.latest().await?.height).await;
        }
        let query = format!(
            "{}.hash='{}'",
            if of_blocks { "block" } else { "tx" },
            hex::encode(hash)
        );
        let search = Search {
            query,
            of_blocks,
            is_descending: true,
            skip: 0,
            count: 1,
        };
        Ok(self.search(search).await?.places.pop())
    }

    /// A block that the learners lack yet is awaited for some seconds.
    pub async fn block(&self, height: i64) -> Result<Arc<FullBlock>, RpcError> {
        let mut cache = self.cache.lock().await;
        cache.retain(|(.., since)| since.elapsed() < CACHED_FOR);
        let known = cache.iter().find(|(cached, ..)| *cached == height);
        let entry = known
            .map(|(_, entry, _)| Arc::clone(entry))
            .unwrap_or_else(|| {
                cache.truncate(CACHED_BLOCKS_MAX - 1);
                cache.push_front((height, CacheEntry::default(), Instant::now()));
                Arc::clone(&cache[0].1)
            });
        drop(cache);
        entry.get_or_try_init(|| self.fetch(height)).await.cloned()
    }

    /// The same without logs and events, which are most of the bytes.
    pub async fn bare_block(&self, height: i64) -> Result<Block, RpcError> {
        let block: Block = self.record(RecordKind::Block, height, u32::MAX).await?;
        if block.header.height != height {
            return Err(RpcError::internal(format!(
                "height {height} is not available"
            )));
        }
        Ok(block)
    }

    async fn fetch(&self, height: i64) -> Result<Arc<FullBlock>, RpcError> {
        let response = || {
            self.record::<ResponseFinalizeBlock>(RecordKind::Response, height, RESPONSE_ATTEMPTS)
        };
        let begun = Instant::now();
        let (block, first) = join(self.bare_block(height), response()).await;
        let block = block?;
        let mut response = match first {
            Err(_) if begun.elapsed() > AWAITED_AFTER => response().await.unwrap_or_default(),
            first => first.unwrap_or_default(),
        };
        self.saw(height);
        let missing = block.results.iter().skip(response.tx_results.len());
        response.tx_results.extend(missing.cloned());
        // Each page of a read had its own f+1 learners, so pages of different logs may have been joined.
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
        if self.is_first_version() {
            return self.reads.record(kind, height, attempts).await;
        }
        let topic = match kind {
            RecordKind::Block => Topic::Block(height),
            RecordKind::Response => Topic::Response(height),
        };
        let read = |bytes| Some((bytes, ()));
        decode(&self.agree_at(height, topic, attempts, read).await?.0)
    }
}
