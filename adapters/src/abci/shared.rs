//! What the execution loop, the maker and the threads of the responder share.

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use prost::bytes::Bytes;
use tokio::sync::Notify;
use twostep_crypto::{Identity, NodeId};
use twostep_engine::node::Stall;
use twostep_engine::types::Decree;

use super::block::{Block, Header, Outcome};
use super::checker::Checker;
use super::desk::Desk;
use super::health::Health;
use super::locks::{FairMutex, lock};
use super::mempool::Mempool;
use super::options::AbciOptions;
use super::proposal::Signers;
use super::store::BlockStore;
use super::turns::Turns;
use super::unfinished::UnfinishedBlock;

/// The pause before a block that only shows the app hash. That is the default `timeout_commit` of CometBFT.
pub const EMPTY_AFTER: Duration = Duration::from_secs(1);

/// The driver's lock comes first, then that of `checker`. Nobody holds another one while it waits.
pub struct Shared {
    pub options: AbciOptions,
    pub stall: Stall,
    pub health: Health,
    pub store: BlockStore,
    /// None without `genesis.json`: such an application keeps nothing of a block before Commit.
    pub unfinished: Option<UnfinishedBlock>,
    /// Of the last executed block. After a restart the store is ahead of it. Only the driver changes it.
    latest: Mutex<(Arc<Header>, Outcome)>,
    /// What the connected application has committed. Negative while that is unknown.
    pub application_height: AtomicI64,
    pub signers: Mutex<Option<Arc<Signers>>>,
    pub identity: Mutex<Option<Arc<Identity>>>,
    pub desk: Desk,
    pub checker: FairMutex<Checker>,
    pub mempool: Mutex<Mempool>,
    pub turns: Mutex<Turns>,
    /// A block may be due, or has come.
    pub wake_maker: Notify,
    pub new_epoch: Notify,
    pub end_maker: Notify,
}

impl Shared {
    pub fn new(
        mut options: AbciOptions,
        stall: Stall,
        (store, unfinished): (BlockStore, Option<UnfinishedBlock>),
    ) -> Shared {
        let desk = Desk::new(options.genesis.header());
        Shared {
            latest: Mutex::new((desk.served().header, Outcome::default())),
            desk,
            identity: Mutex::new(options.identity.take()),
            options,
            stall,
            health: Health::default(),
            store,
            unfinished,
            application_height: AtomicI64::new(-1),
            signers: Mutex::default(),
            checker: FairMutex::default(),
            mempool: Mutex::default(),
            turns: Mutex::new(Turns::new(Instant::now())),
            wake_maker: Notify::new(),
            new_epoch: Notify::new(),
            end_maker: Notify::new(),
        }
    }

    pub fn latest(&self) -> Arc<Header> {
        Arc::clone(&lock(&self.latest).0)
    }

    pub fn set_latest(&self, block: &Block) {
        let outcome = (!block.header.is_genesis()).then(|| block.outcome());
        let outcome = outcome.unwrap_or_default();
        *lock(&self.latest) = (Arc::new(block.header.clone()), outcome);
    }

    /// The outcome of the latest block. Zeros before the first one.
    pub fn outcome(&self) -> Outcome {
        lock(&self.latest).1
    }

    /// Lets clients and the maker know the latest block, unless they do.
    pub fn serve_latest(&self) {
        let ((header, outcome), before) = (lock(&self.latest).clone(), self.desk.served());
        if header.is_pending || Arc::ptr_eq(&header, &before.header) {
            return;
        }
        let me = self.me().map(|me| me.0);
        let learners = self
            .signers()
            .map_or(0, |all| all.configuration.learners().len());
        lock(&self.turns).on_block(&header, (me, learners), Instant::now());
        self.desk.serve(header, outcome);
        self.health.set_divergence(&self.stall, None);
        self.wake_maker.notify_one();
    }

    /// The transactions of the last large block, until a node makes the next block. The store must have the latest block.
    pub fn owed(&self) -> Result<Vec<Bytes>, redb::Error> {
        Ok(match self.latest().owed_height {
            0 => Vec::new(),
            height => self.store.read()?.block(height)?.unwrap_or_default().txs,
        })
    }

    pub fn is_skipped(&self, header: &Header) -> bool {
        let (height, decree) = (header.height.cast_unsigned(), Decree(header.decree));
        self.stall.is_skipped(height, decree)
    }

    pub fn signers(&self) -> Option<Arc<Signers>> {
        lock(&self.signers).clone()
    }

    pub fn has_makers(&self) -> bool {
        self.signers().is_some_and(|signers| signers.has_makers())
    }

    /// None unless this is a learner of the present epoch.
    pub fn me(&self) -> Option<(NodeId, Arc<Identity>)> {
        let identity = lock(&self.identity).clone()?;
        Some((self.signers()?.node_of(&identity)?, identity))
    }

    pub fn waits_since(&self) -> Option<Instant> {
        lock(&self.mempool).waits_since()
    }

    /// When a block is due even without transactions. CometBFT makes the first one, and one that shows
    /// each new app hash. After its start the Cosmos SDK refuses transactions until its first Commit.
    pub fn empty_block_at(&self) -> Option<Instant> {
        let served = self.desk.served();
        let header = &served.header;
        let is_wanted = lock(&self.turns).wanted > header.height;
        if header.is_genesis() || header.owed_height > 0 || is_wanted || self.health.is_cold.get() {
            return Some(served.since);
        }
        (header.app_hash != header.last_app_hash).then_some(served.since + EMPTY_AFTER)
    }
}
