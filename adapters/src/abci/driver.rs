//! The one user of the application's connections for consensus, the mempool and snapshots. It
//! executes blocks, and knows what to do when the application fails.
//!
//! A learner never gives a block up by itself: another learner's application may take it. It waits
//! for an application that takes the block, or for the ordered decision of admins to skip it.

use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use prost::Message;
use tendermint_proto::v0_38::abci::ResponseFinalizeBlock;
use tracing::{info, warn};
use twostep_engine::__private::Rule;
use twostep_engine::types::Decree;

use super::application::Application;
use super::block::{Block, Header};
use super::connection::POLL_EVERY;
use super::error::AbciError;
use super::mempool::{COMMITTED_MAX, Mempool};
use super::shared::{Shared, lock};
use super::store::{BLOCKS, HALTED, RESPONSES};

#[derive(Default)]
pub struct DriverState {
    application: Option<Application>,
    /// One that holds a part of a block, and why. It gets no request until it has restarted.
    failed: Option<(Application, String)>,
    pub mempool: Mempool,
    /// Whether the execution loop waits for the application.
    pub is_halted: bool,
    /// Whether the application takes PrepareProposal. None until it has got one.
    pub takes_proposals: Option<bool>,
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
        let shared = self.shared;
        let mut application = self.connected().inspect_err(|_| self.disconnect())?;
        let done = application.catch_up(shared).and_then(|()| {
            shared
                .application_height
                .store(application.height, Ordering::Release);
            work(&mut application, &mut self.state)
        });
        match &done {
            Ok(_) => {
                shared
                    .application_height
                    .store(application.height, Ordering::Release);
                self.state.application = Some(application);
            }
            Err(error) => {
                self.disconnect();
                // It would execute the block a second time, on top of the first.
                let why = format!(
                    "it failed in a block ({error}); restart it, with a program that takes the block"
                );
                self.state.failed = application.is_in_block.then_some((application, why));
            }
        }
        done
    }

    fn connected(&mut self) -> Result<Application, AbciError> {
        let shared = self.shared;
        if let Some(application) = self
            .state
            .application
            .take()
            .filter(Application::is_connected)
        {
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
        application
    }

    /// The next application has not seen the transactions that wait.
    pub fn disconnect(&mut self) {
        self.state.application = None;
        self.state.mempool.clear();
        self.shared.application_height.store(-1, Ordering::Release);
    }

    pub fn set_latest(&mut self, header: Header) {
        *lock(&self.shared.latest) = Arc::new(header);
        self.shared.advanced.notify_all();
    }

    /// After a snapshot: lets the mempool know the newest transactions up to this height.
    pub fn recall(&mut self, height: i64) -> Result<(), redb::Error> {
        let (store, mut first, mut count) = (self.shared.store.read()?, height + 1, 0);
        while count < COMMITTED_MAX
            && let Some(block) = store.block(first - 1)?
        {
            (first, count) = (first - 1, count + block.txs.len().max(1));
        }
        for height in first..=height {
            store
                .block(height)?
                .inspect(|block| self.note_transactions(block));
        }
        Ok(())
    }

    fn note_transactions(&mut self, block: &Block) {
        let header = &block.header;
        // Operations that are no proposals have not passed a mempool.
        let keys = (0..block.txs.len())
            .filter(|_| header.is_proposed)
            .map(|place| block.key(place));
        self.state
            .mempool
            .on_block(header.height, keys, header.is_fatal);
    }

    fn on_executed(&mut self, block: &Block) {
        self.note_transactions(block);
        self.state.is_halted = false;
        self.set_latest(block.header.clone());
    }
}

/// Gives the next block its results. Waits for the application without a time limit. `genesis` is
/// that of the learners who signed the block.
pub fn execute_block(
    shared: &Learner,
    mut block: Block,
    genesis: &[u8],
) -> Result<Block, AbciError> {
    let (height, own) = (
        block.header.height,
        &shared.options.genesis.consensus.genesis,
    );
    let (mut logged, mut has_failed) = (None, false);
    loop {
        let mut driver = Driver::of(shared);
        let attempt = if own != genesis {
            Err(AbciError::OtherGenesis(
                match (own.is_empty(), genesis.is_empty()) {
                    (true, _) => {
                        "the folder of this node lacks their genesis.json; copy it there, and restart the node"
                    }
                    (_, true) => {
                        "they have no genesis.json; remove that of this node, and restart the node"
                    }
                    _ => {
                        "they have another genesis.json; copy it into the folder of this node, and restart the node"
                    }
                },
            ))
        } else if let Some(stored) = shared.store.read()?.block(height)?
            && stored.header.hash == block.header.hash
        {
            driver.on_executed(&stored);
            return Ok(stored);
        } else {
            driver.with_application(|application, state| {
                block.header.is_fatal = is_skipped(shared, &block.header);
                let tried = try_block(shared, application, &mut block);
                has_failed |= tried.is_err() && application.is_in_block;
                tried.map(|retain_height| {
                    state.retain_height = state.retain_height.max(retain_height);
                })
            })
        };
        let error = match attempt {
            Ok(()) => break driver.on_executed(&block),
            Err(error @ AbciError::Store(_)) => return Err(error),
            Err(error) => error,
        };
        driver.state.is_halted = true;
        drop(driver);
        if logged.is_none() {
            note_halt(shared, &block.header)?;
        }
        if shared.stall.is_interrupted() {
            return Err(AbciError::Interrupted);
        }
        let waits = why_it_waits(shared, height, &error);
        let reason = if is_skipped(shared, &block.header) {
            format!("{waits}. Admins have decided to skip its transactions")
        } else if has_failed {
            format!(
                "HALTED: {waits}. If no program can take the block, admins skip it: twostep cluster set skip_block={height}"
            )
        } else {
            waits
        };
        if logged.as_ref() != Some(&reason) {
            warn!("{reason}");
        }
        shared.stall.replace(Some(reason.clone()));
        logged = Some(reason);
        thread::sleep(POLL_EVERY);
    }
    if block.header.is_fatal {
        warn!("block {height} goes without its transactions, as admins have decided");
    } else if logged.is_some() {
        info!("the application is back at block {height}");
    }
    Ok(block)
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

fn is_skipped(shared: &Shared, header: &Header) -> bool {
    shared
        .stall
        .is_skipped(header.height.cast_unsigned(), Decree(header.decree))
}

/// Lets the next start of the node go on without this block.
fn note_halt(shared: &Shared, header: &Header) -> Result<(), redb::Error> {
    let writer = shared.store.write()?;
    writer.clear(HALTED)?;
    writer.put(HALTED, header.height, &header.decree.encode_to_vec())?;
    writer.commit()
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

/// Returns the application's `retain_height`.
fn try_block(
    shared: &Shared,
    application: &mut Application,
    block: &mut Block,
) -> Result<i64, AbciError> {
    let (height, genesis) = (block.header.height, &shared.options.genesis);
    if application.height >= height {
        return Err(AbciError::OtherState(format!(
            "it is at height {}, but this node lacks these results",
            application.height
        )));
    }
    set_consensus(shared, application, &mut block.header);
    let response = application.finalize(shared, block)?;
    block.set_results(&response);
    keep(shared, block, &response)?;
    for update in response
        .validator_updates
        .iter()
        .filter(|_| !genesis.has_file())
    {
        warn!(
            "in block {height} the application proposes {}",
            genesis.proposal(update)
        );
    }
    let abci = response
        .consensus_param_updates
        .and_then(|params| params.abci);
    if abci.is_some_and(|abci| abci.vote_extensions_enable_height == height + 1) {
        warn!("the application expects vote extensions after block {height}, and gets none");
    }
    application.commit()
}

fn keep(
    shared: &Shared,
    block: &Block,
    response: &ResponseFinalizeBlock,
) -> Result<(), redb::Error> {
    let (writer, height) = (shared.store.write()?, block.header.height);
    writer.put(BLOCKS, height, &block.encode_to_vec())?;
    writer.put(RESPONSES, height, &response.encode_to_vec())?;
    writer.commit()
}
