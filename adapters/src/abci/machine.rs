//! The state machine that drives an application, and what it does when the application fails.
//!
//! A learner never gives a block up by itself: another learner's application may take it. It waits
//! for an application that takes the block, or for the ordered decision of admins to skip it.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{RequestQuery, ResponseFinalizeBlock, TxResult};
use tracing::{debug, info, warn};
use twostep_engine::execution::state_machine::{
    ChunkSource, Context, Invocation, SnapshotReader, StateMachine, StateTrouble, TroubleKind,
    Unsupported,
};
use twostep_engine::node::tunables::Durability;
use twostep_engine::node::{NodeConfig, Stall};
use twostep_engine::types::{Decree, Digest};

use super::application::Application;
use super::block::{Block, ChainStatus, Header, Question, RecordKind};
use super::connection::{Address, POLL_EVERY};
use super::error::{AbciError, OptionsError};
use super::genesis::Genesis;
use super::image::{self, Image, NoImage};
use super::store::{BLOCKS, BlockStore, HALTED, RESPONSES};

/// In the node's folder.
const STORE_FILE: &str = "blocks.redb";
const APP_STATE_FILE: &str = "app_state.json";
/// Questions may take half of the time, and this much more. Then they get no answer, so that decrees go on.
const QUESTIONS_BURST: Duration = Duration::from_secs(4);

/// What a node knows about its application.
#[derive(Debug)]
pub struct AbciOptions {
    url: String,
    address: Address,
    genesis: Genesis,
    app_state: Bytes,
    store: PathBuf,
    syncs: bool,
    takes_snapshots: bool,
}

impl AbciOptions {
    /// Reads the option `abci`, and the file `app_state.json` if the node's folder has one.
    ///
    /// # Errors
    /// [`OptionsError`].
    pub fn of(config: &NodeConfig) -> Result<AbciOptions, OptionsError> {
        let path = config.folder.join(APP_STATE_FILE);
        let app_state = match fs::read(&path) {
            Ok(bytes) => bytes.into(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Bytes::from_static(b"{}"),
            Err(error) => return Err(OptionsError::AppState(path, error)),
        };
        Ok(AbciOptions {
            url: config.options.abci.clone(),
            address: config.options.abci.parse()?,
            genesis: Genesis::of(&config.first_epoch().configuration),
            app_state,
            store: config.folder.join(STORE_FILE),
            takes_snapshots: config.options.abci_snapshots,
            syncs: config.options.durability == Durability::Sync,
        })
    }

    fn store_trouble(&self, error: &redb::Error) -> StateTrouble {
        StateTrouble {
            kind: match error {
                redb::Error::Io(error) if error.kind() == io::ErrorKind::StorageFull => {
                    TroubleKind::Full
                }
                _ => TroubleKind::Failing,
            },
            what: format!(
                "cannot use {} (if it is damaged, delete it and the data of the application)",
                self.store.display()
            ),
            why: error.to_string(),
        }
    }
}

/// An operation is a transaction, and its reply a `TxResult` of ABCI. Execution waits while the
/// application is away, so give the node at least two lanes.
pub struct AbciMachine {
    options: AbciOptions,
    stall: Stall,
    store: BlockStore,
    /// Of the last executed block. After a restart the store is ahead of it.
    latest: Header,
    application: RefCell<Option<Application>>,
    /// One that failed in a block, and why. It gets no request until it has restarted.
    failed: RefCell<Option<(Application, String)>>,
    /// When the questions so far will have taken half of the time.
    questions_paid_at: Cell<Instant>,
    /// Of each image that a restart may begin with: the decree of its last block, and its first height.
    images: RefCell<VecDeque<(Decree, i64)>>,
    trouble: OnceCell<StateTrouble>,
}

impl AbciMachine {
    /// Opens the block store. The first block or question connects to the application.
    ///
    /// # Errors
    /// If the store cannot be opened.
    pub fn open(options: AbciOptions, stall: Stall) -> Result<AbciMachine, StateTrouble> {
        let store = BlockStore::open(&options.store, options.syncs)
            .map_err(|error| options.store_trouble(&error))?;
        let halted = store.read().and_then(|store| store.halted_at());
        if let Some(decree) = halted.map_err(|error| options.store_trouble(&error))? {
            stall.halted_at(Decree(decree));
        }
        Ok(AbciMachine {
            options,
            stall,
            store,
            latest: Header::default(),
            application: RefCell::default(),
            failed: RefCell::default(),
            questions_paid_at: Cell::new(Instant::now()),
            images: RefCell::default(),
            trouble: OnceCell::new(),
        })
    }

    /// Brings the application to the latest block and uses it. A failure closes its connections.
    fn with_application<T>(
        &self,
        work: impl FnOnce(&mut Application) -> Result<T, AbciError>,
    ) -> Result<T, AbciError> {
        let AbciOptions {
            address,
            genesis,
            app_state,
            ..
        } = &self.options;
        let mut failed = self.failed.borrow_mut();
        failed.take_if(|(application, _)| !application.is_running());
        if let Some((_, why)) = &*failed {
            return Err(AbciError::NeedsRestart(why.clone()));
        }
        let mut application = match self.application.take().filter(Application::is_connected) {
            Some(application) => application,
            None => Application::connect(address, &self.stall, &self.store)?,
        };
        let done = application
            .catch_up(self.latest.height, &self.store, genesis, app_state)
            .and_then(|()| work(&mut application));
        match &done {
            Ok(_) => drop(self.application.replace(Some(application))),
            // It would execute the block a second time, on top of the first.
            Err(error) if application.is_in_block => {
                *failed = Some((application, error.to_string()));
            }
            Err(_) => {}
        }
        done
    }

    /// Gives the block its results. Waits for the application without a time limit.
    fn execute_block(&self, mut block: Block) -> Result<Block, AbciError> {
        let Header { height, decree, .. } = block.header;
        let (mut logged, mut has_failed) = (None, false);
        loop {
            if let Some(stored) = self.store.read()?.block(height)?
                && stored.header.hash == block.header.hash
            {
                return Ok(stored);
            }
            let attempt = self.with_application(|application| {
                block.header.is_fatal = self
                    .stall
                    .is_skipped(height.cast_unsigned(), Decree(decree));
                let tried = self.try_block(application, &mut block);
                has_failed |= tried.is_err() && application.is_in_block;
                tried
            });
            let error = match attempt {
                Ok(()) => break,
                Err(error @ AbciError::Store(_)) => return Err(error),
                Err(error) => error,
            };
            if logged.is_none() {
                self.note_halt(&block.header)?;
            }
            if self.stall.is_interrupted() {
                return Err(AbciError::Interrupted);
            }
            let reason = self.why_it_waits(&block.header, &error, has_failed);
            if logged.as_ref() != Some(&reason) {
                warn!("{reason}");
            }
            self.stall.replace(Some(reason.clone()));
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

    fn why_it_waits(&self, header: &Header, error: &AbciError, has_failed: bool) -> String {
        let (height, url) = (header.height, &self.options.url);
        let waits = format!("block {height} waits for the application at {url}: {error}");
        if self
            .stall
            .is_skipped(height.cast_unsigned(), Decree(header.decree))
        {
            format!("{waits}. Admins have decided to skip its transactions")
        } else if has_failed {
            format!(
                "HALTED: {waits}. If no program can take the block, admins skip it: twostep cluster set skip_block={height}"
            )
        } else {
            waits
        }
    }

    /// Lets the next start of the node go on without this block.
    fn note_halt(&self, header: &Header) -> Result<(), redb::Error> {
        let writer = self.store.write()?;
        writer.clear(HALTED)?;
        writer.put(HALTED, header.height, &header.decree.encode_to_vec())?;
        writer.commit()
    }

    fn try_block(&self, application: &mut Application, block: &mut Block) -> Result<(), AbciError> {
        let height = block.header.height;
        if application.height >= height {
            return Err(AbciError::OtherState(format!(
                "it is at height {}, but this node lacks these results",
                application.height
            )));
        }
        let response = application.finalize(&self.options.genesis, block)?;
        block.set_results(&response);
        self.keep(block, &response)?;
        for update in &response.validator_updates {
            warn!(
                "in block {height} the application proposes {}",
                self.options.genesis.proposal(update)
            );
        }
        application.commit()
    }

    fn keep(&self, block: &Block, response: &ResponseFinalizeBlock) -> Result<(), redb::Error> {
        let (writer, height) = (self.store.write()?, block.header.height);
        writer.put(BLOCKS, height, &block.encode_to_vec())?;
        writer.put(RESPONSES, height, &response.encode_to_vec())?;
        writer.commit()
    }

    fn answer(&self, question: Question<'_>) -> Result<Option<Vec<u8>>, AbciError> {
        let (store, latest) = (self.store.read()?, self.latest.height);
        match question {
            Question::Status => {
                let earliest = store
                    .block(store.earliest(latest)?.min(latest))?
                    .unwrap_or_default()
                    .header;
                Ok(Some(
                    ChainStatus {
                        earliest,
                        latest: self.latest.clone(),
                    }
                    .encode_to_vec(),
                ))
            }
            Question::Record {
                kind,
                height,
                offset,
                length,
            } => {
                let table = match kind {
                    RecordKind::Block => BLOCKS,
                    RecordKind::Response => RESPONSES,
                };
                let record = store.get(table, height)?.filter(|_| height <= latest);
                let rest = record
                    .as_ref()
                    .and_then(|record| record.value().get(offset..))
                    .unwrap_or_default();
                Ok(Some(rest[..rest.len().min(length.into())].to_vec()))
            }
            Question::Info => self.ask(Application::info),
            Question::CheckTx(tx) => self.ask(|application| application.check_tx(tx)),
            Question::Query(bytes) => match RequestQuery::decode(bytes) {
                Ok(request) => self.ask(|application| application.query(request)),
                Err(_) => Ok(None),
            },
        }
    }

    /// None while the application is ahead: its answer would not belong to this decree.
    fn ask<T: Message>(
        &self,
        ask: impl FnOnce(&mut Application) -> Result<T, AbciError>,
    ) -> Result<Option<Vec<u8>>, AbciError> {
        if self.questions_paid_at.get() > Instant::now() + QUESTIONS_BURST {
            return Ok(None);
        }
        self.with_application(|application| {
            let begun = Instant::now();
            let response = (application.height == self.latest.height).then(|| ask(application));
            self.questions_paid_at
                .update(|at| at.max(begun) + 2 * begun.elapsed());
            Ok(response
                .transpose()?
                .map(|response| response.encode_to_vec()))
        })
    }

    fn image(&self) -> Result<Image, AbciError> {
        let height = self.latest.height;
        if self.options.takes_snapshots {
            // If this fails, the image differs from that of the other learners, and this one installs theirs.
            self.finish_attempt(
                self.with_application(|application| application.save_snapshot(height, &self.store)),
            );
        }
        let earliest = self.store.read()?.earliest(height)?;
        if earliest == 1 && height > 1 {
            let bytes = fs::metadata(&self.options.store).map_or(0, |file| file.len());
            warn!(
                "the application offers no snapshot, so this node keeps all {height} blocks in {bytes} bytes. Each snapshot \
                 of the cluster copies them, and a new replica executes them all"
            );
        }
        let image = (Decree(self.latest.decree), earliest);
        self.images.borrow_mut().push_back(image);
        Ok(Image::new(self.store.read()?, height)?)
    }

    fn prune(&self, certified: Decree) -> Result<(), AbciError> {
        let mut images = self.images.borrow_mut();
        let old = images.partition_point(|(decree, _)| *decree <= certified);
        let Some((_, earliest)) = images.drain(..old).next_back() else {
            return Ok(());
        };
        // The next image needs all blocks since the present snapshot of the application.
        let earliest = earliest.min(self.store.read()?.earliest(self.latest.height)?);
        let writer = self.store.write()?;
        writer.remove_blocks(0..earliest)?;
        Ok(writer.commit()?)
    }

    /// Clears the reason in the status, and notes an error after which the node cannot go on.
    fn finish_attempt<T>(&self, outcome: Result<T, AbciError>) -> Option<T> {
        self.stall.replace(None);
        let trouble = match outcome {
            Ok(done) => return Some(done),
            Err(AbciError::Store(error)) => self.options.store_trouble(&error),
            Err(error @ AbciError::Interrupted) => StateTrouble {
                kind: TroubleKind::Interrupted,
                what: "the node waited for its application".to_owned(),
                why: error.to_string(),
            },
            Err(error) => {
                debug!("no answer from the application: {error}");
                return None;
            }
        };
        self.trouble.get_or_init(|| trouble);
        None
    }
}

impl StateMachine for AbciMachine {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        let mut only = [Invocation {
            context: *context,
            operation,
            reply: Vec::new(),
        }];
        self.execute_decree(&mut only);
        reply.append(&mut only[0].reply);
    }

    fn execute_decree(&mut self, invocations: &mut [Invocation<'_>]) -> Option<Digest> {
        let Context { decree, time, .. } = invocations.first()?.context;
        let txs = invocations
            .iter()
            .map(|one| Bytes::copy_from_slice(one.operation));
        let block = self.finish_attempt(self.execute_block(Block::after(
            &self.latest,
            decree.0,
            time.0,
            txs.collect(),
        )))?;
        for ((index, result), invocation) in (0..).zip(block.results).zip(invocations) {
            let reply = TxResult {
                height: block.header.height,
                index,
                tx: Bytes::new(),
                result: Some(result),
            };
            invocation.reply = reply.encode_to_vec();
        }
        self.latest = block.header;
        Some(self.digest())
    }

    fn is_external(&self) -> bool {
        true
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        let question = postcard::from_bytes(question).map_err(|_| Unsupported)?;
        reply.extend(
            self.finish_attempt(self.answer(question))
                .flatten()
                .ok_or(Unsupported)?,
        );
        Ok(())
    }

    fn digest(&self) -> Digest {
        Digest(self.latest.digest())
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        match self.finish_attempt(self.image()) {
            Some(image) => Box::new(image),
            None => Box::new(NoImage),
        }
    }

    fn forget_before(&mut self, decree: Decree) {
        self.finish_attempt(self.prune(decree));
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        // The next connection checks the application against the new blocks.
        self.application.take();
        self.images.take();
        let restored =
            self.finish_attempt(image::restore(&self.store, chunks).map_err(AbciError::Store));
        self.latest = restored.ok_or_else(|| io::Error::other("the block store has failed"))??;
        Ok(())
    }

    fn trouble(&self) -> Option<StateTrouble> {
        self.trouble.get().cloned()
    }
}
