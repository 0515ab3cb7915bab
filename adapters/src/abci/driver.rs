//! The one user of the application's connections for consensus and snapshots. It connects, commits,
//! and knows when the application needs a restart.

use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};

use prost::bytes::Bytes;
use twostep_engine::__private::Rule;

use super::application::Application;
use super::block::{Block, Header, Outcome, TxKey};
use super::consensus::Consensus;
use super::error::AbciError;
use super::locks::lock;
use super::mempool::COMMITTED_MAX;
use super::shared::Shared;

#[derive(Default)]
pub struct DriverState {
    application: Option<Application>,
    /// One that holds a part of a block, and why. It gets no request until it has restarted.
    failed: Option<(Application, String)>,
    /// The latest block and its whole response, from FinalizeBlock until the store has it.
    pub finalized: Option<(Block, Bytes)>,
    /// The hash of the last block in ProcessProposal since the last Commit, and whether it was accepted.
    pub processed: Option<(Bytes, bool)>,
    /// Whether there was another one before it.
    pub had_rival: bool,
    /// Whether the application takes PrepareProposal, and ProcessProposal. None until it has got one.
    pub takes_proposals: [Option<bool>; 2],
    has_been_used: bool,
    /// The application needs the blocks from this height on.
    pub retain_height: i64,
}

/// All state of one learner. Who holds the lock of `driver` may use the application.
pub struct Learner {
    pub shared: Shared,
    pub driver: Mutex<DriverState>,
}

impl Deref for Learner {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Learner {
    /// Uses the application between two blocks, beside the execution loop. Log and status say why that fails.
    pub fn drive<T>(
        &self,
        work: impl FnOnce(&mut Application, &mut DriverState) -> Result<T, AbciError>,
    ) -> Result<T, String> {
        self.reporting(|driver| driver.with_application(work))
    }

    /// Notices an application that has ended or is back. It is not the first to send InitChain: a new node
    /// must leave its application empty, for a snapshot.
    pub fn look(&self) {
        let _ = self.reporting(|driver| {
            if self.me().is_none() {
                return driver.commit();
            }
            if !self.latest().is_genesis() || driver.state.has_been_used {
                return driver.with_application(|_, _| Ok(()));
            }
            driver.state.application = Some(driver.connected()?);
            Ok(())
        });
    }

    fn reporting<T>(
        &self,
        work: impl FnOnce(&mut Driver<'_>) -> Result<T, AbciError>,
    ) -> Result<T, String> {
        let (mut driver, next) = (Driver::of(self), self.latest().height + 1);
        if self.health.is_halted.get() {
            return Err(halted(next));
        }
        let done = work(&mut driver);
        let failure = done.as_ref().err();
        let failure = failure.map(|error| why_it_waits(self, next, error));
        self.health.set_failure(&self.stall, failure);
        done.map_err(|error| no_answer(&error))
    }
}

pub struct Driver<'a> {
    pub shared: &'a Shared,
    pub state: MutexGuard<'a, DriverState>,
}

impl<'a> Driver<'a> {
    pub fn of(shared: &'a Learner) -> Driver<'a> {
        Driver {
            shared,
            state: lock(&shared.driver),
        }
    }

    /// Brings the application to the latest block and uses it. A failure closes its connections.
    pub fn with_application<T>(
        &mut self,
        work: impl FnOnce(&mut Application, &mut DriverState) -> Result<T, AbciError>,
    ) -> Result<T, AbciError> {
        self.commit()?;
        self.state.has_been_used = true;
        let (shared, mut application) = (self.shared, self.connected()?);
        let done = application.catch_up(shared).and_then(|()| {
            if let Some(connection) = application.mempool.take() {
                let next = next_consensus(shared, &application);
                let has_committed = !shared.health.is_cold.get();
                shared
                    .checker
                    .lock()
                    .connect(connection, &next, has_committed);
            }
            shared
                .application_height
                .store(application.height, Ordering::Release);
            shared.serve_latest();
            work(&mut application, &mut self.state)
        });
        self.put_back(application, done.as_ref().err());
        done
    }

    /// Stores and commits the block that has had FinalizeBlock, if there is one. Once the store has it, it
    /// counts as executed.
    pub fn commit(&mut self) -> Result<(), AbciError> {
        let shared = self.shared;
        if let Some((block, response)) = &self.state.finalized {
            shared.store.keep(block, response)?;
        }
        let Some((block, _)) = self.state.finalized.take() else {
            return Ok(());
        };
        let mut application = self.state.application.take().expect("it has the block");
        let mut checker = shared.checker.lock();
        let committed = application.commit();
        let keys = std::mem::take(&mut lock(&shared.mempool).finalizing);
        note_transactions(shared, &block, keys);
        let processed = self.state.processed.take();
        let had_rival = std::mem::take(&mut self.state.had_rival)
            || processed.is_some_and(|(hash, _)| hash != block.header.hash);
        let next = next_consensus(shared, &application);
        checker.on_commit(&next, !block.txs.is_empty(), had_rival);
        drop(checker);
        shared.health.is_cold.set(false);
        shared
            .application_height
            .store(application.height, Ordering::Release);
        self.put_back(application, committed.as_ref().err());
        shared.serve_latest();
        self.state.retain_height = self.state.retain_height.max(committed?);
        Ok(())
    }

    fn put_back(&mut self, application: Application, error: Option<&AbciError>) {
        let Some(error) = error else {
            self.state.application = Some(application);
            return;
        };
        self.disconnect();
        // It would execute the block a second time, on top of the first.
        let why = match error {
            AbciError::Diverged(_) => error.to_string(),
            _ => format!(
                "it failed in a block ({error}); restart it, with a program that takes the block"
            ),
        };
        self.state.failed = application.is_in_block.then_some((application, why));
    }

    fn connected(&mut self) -> Result<Application, AbciError> {
        let shared = self.shared;
        let has_checks = !shared.health.has_lost_checks.set(false);
        let application = self.state.application.take();
        if let Some(application) = application.filter(|one| has_checks && one.is_connected()) {
            return Ok(application);
        }
        self.disconnect();
        let has_ended = self
            .state
            .failed
            .take_if(|(application, _)| !application.is_running())
            .is_some();
        if let Some((_, why)) = &self.state.failed {
            return Err(AbciError::NeedsRestart(why.clone()));
        }
        let application = Application::connect(shared);
        if let Some(unfinished) = &shared.unfinished {
            if has_ended
                || application
                    .as_ref()
                    .is_err_and(AbciError::is_refused_connection)
            {
                unfinished.clear().map_err(redb::Error::from)?;
            }
            if application
                .as_ref()
                .is_ok_and(|one| unfinished.is_held(one.height + 1, &one.process))
            {
                let why =
                    "it may still hold a block that this node sent before it ended; restart it";
                self.state.failed = Some((application?, why.to_owned()));
                return Err(AbciError::NeedsRestart(why.to_owned()));
            }
        }
        let application = application?;
        shared.health.is_cold.set(true);
        shared.health.is_connected.set(true);
        shared.wake_maker.notify_one();
        Ok(application)
    }

    pub fn disconnect(&mut self) {
        let shared = self.shared;
        (self.state.application, self.state.processed) = (None, None);
        shared.application_height.store(-1, Ordering::Release);
        if shared.health.is_connected.set(false) {
            shared.checker.lock().disconnect(&shared.mempool);
        }
    }

    /// Goes on after a block that the store has.
    pub fn take_stored(&mut self, block: &Block) {
        let checker = self.shared.checker.lock();
        note_stored(self.shared, block);
        drop(checker);
        self.shared.set_latest(block);
        self.shared.serve_latest();
    }

    /// After a snapshot: lets the mempool know the newest transactions below this height.
    pub fn recall(&mut self, height: i64) -> Result<(), redb::Error> {
        let (store, mut first, mut count) = (self.shared.store.read()?, height, 0);
        while count < COMMITTED_MAX
            && let Some(block) = store.block(first - 1)?
        {
            (first, count) = (first - 1, count + block.txs.len().max(1));
        }
        let _checker = self.shared.checker.lock();
        let initial = self.shared.options.genesis.init_chain.initial_height;
        lock(&self.shared.mempool).forget_up_to(if first > initial { first - 1 } else { 0 });
        for height in first..height {
            store
                .block(height)?
                .inspect(|block| note_stored(self.shared, block));
        }
        Ok(())
    }
}

fn note_stored(shared: &Shared, block: &Block) {
    let keys = lock(&shared.mempool).keys_of(block.passed_txs(), &block.origins);
    note_transactions(shared, block, keys);
}

/// The caller holds the checker.
fn note_transactions(shared: &Shared, block: &Block, keys: Vec<TxKey>) {
    let failures = block.results.iter().map(|result| result.code != 0);
    let txs = keys
        .into_iter()
        .zip(failures.chain(std::iter::repeat(false)));
    lock(&shared.mempool).on_block(block.header.height, txs);
}

pub fn why_it_waits(shared: &Shared, height: i64, error: &AbciError) -> String {
    match error {
        AbciError::OtherGenesis(_) => error.to_string(),
        _ => format!(
            "block {height} waits for the application at {}: {error}",
            shared.options.url
        ),
    }
}

pub fn no_answer(error: &AbciError) -> String {
    format!("the applications give no answer: {error}")
}

pub fn halted(height: i64) -> String {
    format!(
        "the applications give no answer: block {height} waits for them; see `twostep status --dir \
         NODE-DIR`"
    )
}

/// Gives a block the validators and parameters that follow from the one before, or from InitChain.
pub fn set_consensus(shared: &Shared, application: &Application, header: &mut Header) {
    let last = shared.latest();
    let is_first_version = shared
        .signers()
        .is_none_or(|one| !Rule::AbciGenesis.holds_in(one.configuration.version()));
    if !last.is_genesis() {
        header.consensus = last.consensus_after();
    } else if let Some(answer) = application.begun.as_ref().filter(|_| !is_first_version) {
        header.consensus = Some(shared.options.genesis.consensus.begun(answer));
        header.last_app_hash = answer.app_hash.clone();
    }
}

pub fn next_consensus(shared: &Shared, application: &Application) -> Consensus {
    let mut next = Header::default();
    set_consensus(shared, application, &mut next);
    let first = || shared.options.genesis.consensus.clone();
    next.consensus.unwrap_or_else(first)
}

/// What the next block must name: the outcome of the latest block, or of InitChain.
pub fn last_outcome(shared: &Shared, application: &Application) -> Outcome {
    if !shared.latest().is_genesis() {
        return shared.outcome();
    }
    let mut begun = Block::default();
    set_consensus(shared, application, &mut begun.header);
    begun.header.app_hash = begun.header.last_app_hash.clone();
    begun.outcome()
}
