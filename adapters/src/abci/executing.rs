//! Gives an ordered block to the application, on the execution loop.
//!
//! A learner never gives a block up by itself: another learner's application may take it. It waits
//! for an application that takes the block, or for the ordered decision of admins to skip it.

use std::thread;
use std::time::Instant;

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::ExecTxResult;
use tracing::warn;

use super::application::Application;
use super::block::{Block, Header};
use super::connection::POLL_EVERY;
use super::driver::{Driver, Learner, last_outcome, set_consensus, why_it_waits};
use super::error::AbciError;
use super::locks::lock;
use super::response::Finalized;
use super::shared::Shared;
use super::store::HALTED;

/// Executes the block that `make` puts after the latest one, and returns its results. Waits for the
/// application without a time limit. `genesis` is that of the learners who signed the block.
///
/// Another thread stores and commits a proposed block.
pub fn execute_block(
    shared: &Learner,
    make: impl Fn(&Header) -> Block,
    genesis: &[u8],
) -> Result<Vec<ExecTxResult>, AbciError> {
    let (mut is_noted, mut has_failed) = (false, false);
    let header = make(&shared.latest()).header;
    loop {
        let mut driver = Driver::of(shared);
        let attempt = check_genesis(shared, genesis)
            .and_then(|()| attempt(&mut driver, (&header, &make), &mut has_failed));
        let error = match attempt {
            Ok(results) => {
                shared.health.is_halted.set(false);
                let is_open = driver.state.finalized.is_some();
                if is_open {
                    shared.health.set_failure(&shared.stall, None);
                }
                drop(driver);
                if is_open && !(header.is_proposed && shared.desk.wake_committer()) {
                    commit_now(shared)?;
                }
                return Ok(results);
            }
            Err(error @ AbciError::Store(_)) => return Err(error),
            Err(error) => error,
        };
        shared.health.is_halted.set(true);
        drop(driver);
        if !std::mem::replace(&mut is_noted, true) {
            note_halt(shared, &header)?;
        }
        if shared.stall.is_interrupted() {
            return Err(AbciError::Interrupted);
        }
        let height = header.height;
        let waits = why_it_waits(shared, height, &error);
        let reason = if shared.is_skipped(&header) {
            format!("{waits}. Admins have decided to skip its transactions")
        } else if has_failed {
            format!(
                "HALTED: {waits}. If no program can take the block, admins skip it: twostep \
                 cluster set skip_block={height} --cluster ADMIN-DIR"
            )
        } else {
            waits
        };
        shared.health.set_failure(&shared.stall, Some(reason));
        thread::sleep(POLL_EVERY);
    }
}

/// Makes sure that the store has the latest block. An application that fails at Commit gets it again later.
pub fn commit_now(shared: &Learner) -> Result<(), AbciError> {
    match Driver::of(shared).commit() {
        Err(error @ AbciError::Store(_)) => Err(error),
        _ => Ok(()),
    }
}

fn check_genesis(shared: &Shared, theirs: &[u8]) -> Result<(), AbciError> {
    let own = &shared.options.genesis.consensus.genesis;
    Err(AbciError::OtherGenesis(match own {
        _ if own == theirs => return Ok(()),
        _ if own.is_empty() => {
            "the directory of this node lacks their genesis.json; copy it there, and restart the \
             node"
        }
        _ if theirs.is_empty() => {
            "they have no genesis.json; remove that of this node, and restart the node"
        }
        _ => {
            "they have another genesis.json; copy it into the directory of this node, and restart \
             the node"
        }
    }))
}

fn attempt(
    driver: &mut Driver<'_>,
    (header, make): (&Header, &impl Fn(&Header) -> Block),
    has_failed: &mut bool,
) -> Result<Vec<ExecTxResult>, AbciError> {
    let shared = driver.shared;
    if let Some(stored) = shared.store.read()?.block(header.height)?
        && stored.header.hash == header.hash
    {
        driver.commit()?;
        driver.take_stored(&stored);
        return Ok(stored.results);
    }
    driver.with_application(|application, state| {
        // The latest block may have got its results just now.
        let mut block = make(&shared.latest());
        if let Some(making) = &block.header.making
            && making.last_outcome != last_outcome(shared, application)[..]
        {
            // The connection stays, so that the node sees the application end.
            return Ok(Err(AbciError::diverged(header.height - 1)));
        }
        let response = finalize(shared, application, &mut block);
        *has_failed |= response.is_err() && application.is_in_block;
        let (response, results) = (response?, block.results.clone());
        shared.set_latest(&block);
        state.finalized = Some((block, response));
        Ok(Ok(results))
    })?
}

/// Lets the next start of the node go on without this block.
fn note_halt(shared: &Shared, header: &Header) -> Result<(), redb::Error> {
    let writer = shared.store.write()?;
    writer.clear(HALTED)?;
    writer.put(HALTED, header.height, &header.decree.encode_to_vec())?;
    writer.commit()
}

fn finalize(
    shared: &Shared,
    application: &mut Application,
    block: &mut Block,
) -> Result<Bytes, AbciError> {
    let (height, genesis) = (block.header.height, &shared.options.genesis);
    if application.height >= height {
        return Err(AbciError::ahead(application.height));
    }
    block.header.is_fatal = shared.is_skipped(&block.header);
    set_consensus(shared, application, &mut block.header);
    let mut mempool = lock(&shared.mempool);
    mempool.finalizing = mempool.keys_of(block.passed_txs(), &block.origins);
    drop(mempool);
    let begun = Instant::now();
    let Finalized {
        results: response,
        whole,
    } = application.finalize(shared, block)?;
    lock(&shared.turns).executing_time = begun.elapsed();
    block.set_results(&response);
    if block.header.is_fatal {
        warn!("block {height} is executed without its transactions, as admins have decided");
    }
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
    let params = response.consensus_param_updates.as_ref();
    let abci = params.and_then(|params| params.abci);
    if abci.is_some_and(|abci| abci.vote_extensions_enable_height == height + 1) {
        warn!("the application expects vote extensions after block {height}, and gets none");
    }
    Ok(whole)
}
