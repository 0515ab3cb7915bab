//! What the execution loop and the threads of the responder share.

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use twostep_crypto::Identity;
use twostep_engine::node::Stall;

use super::block::Header;
use super::options::AbciOptions;
use super::proposal::Signers;
use super::store::BlockStore;
use super::unfinished::UnfinishedBlock;

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub struct Shared {
    pub options: AbciOptions,
    pub stall: Stall,
    pub store: BlockStore,
    /// None without `genesis.json`: such an application keeps nothing of a block before Commit.
    pub unfinished: Option<UnfinishedBlock>,
    /// Of the last executed block. After a restart the store is ahead of it. Only the driver changes it.
    pub latest: Mutex<Arc<Header>>,
    pub advanced: Condvar,
    /// What the connected application has committed. Negative while that is unknown.
    pub application_height: AtomicI64,
    pub signers: Mutex<Option<Arc<Signers>>>,
    pub identity: Mutex<Option<Arc<Identity>>>,
}

impl Shared {
    pub fn latest(&self) -> Arc<Header> {
        Arc::clone(&lock(&self.latest))
    }

    pub fn signers(&self) -> Option<Arc<Signers>> {
        lock(&self.signers).clone()
    }

    /// Whether the learner has this height, after at most this time.
    pub fn reaches(&self, height: i64, within: Duration) -> bool {
        let waited = self
            .advanced
            .wait_timeout_while(lock(&self.latest), within, |latest| latest.height < height);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }
}
