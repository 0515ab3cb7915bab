//! The state machine that turns operations into blocks.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::{RequestQuery, TxResult};
use tracing::{debug, warn};
use twostep_engine::__private::Rule;
use twostep_engine::__private::metadata;
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::responder::Responder;
use twostep_engine::execution::state_machine::{
    ChunkSource, Context, Invocation, SnapshotReader, StateMachine, StateTrouble, TroubleKind,
    Unsupported,
};
use twostep_engine::node::Stall;
use twostep_engine::types::{Decree, Digest};

use super::application::Application;
use super::block::{Block, ChainStatus, Question, RecordKind, own_result};
use super::driver::{Driver, Learner, execute_block};
use super::error::AbciError;
use super::image::{self, Image, NoImage};
use super::index::Index;
use super::options::AbciOptions;
use super::proposal::{Signers, TAKEN, is_proposal};
use super::responder;
use super::shared::{Shared, lock};
use super::store::{BLOCKS, BlockStore, RESPONSES};
use super::unfinished::UnfinishedBlock;

/// Beside the block store.
const INDEX_FILE: &str = "index.redb";
const UNFINISHED_FILE: &str = "unfinished-block";
/// Questions may take half of the time, and this much more. Then they get no answer, so that decrees go on.
const QUESTIONS_BURST: Duration = Duration::from_secs(4);

/// An operation is a transaction, and its reply a `TxResult` of ABCI. A gateway sends whole blocks,
/// and a chain with `genesis.json` takes only those. Execution waits while the application is away,
/// so give the node at least two lanes.
pub struct AbciMachine {
    shared: Arc<Learner>,
    /// Whether the protocol version has proposals.
    has_proposals: bool,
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
    pub fn open(mut options: AbciOptions, stall: Stall) -> Result<AbciMachine, StateTrouble> {
        let (genesis, path) = (&options.genesis, &options.store);
        let open = || {
            let store = BlockStore::open(path, options.syncs, genesis.init_chain.initial_height)?;
            let unfinished = genesis
                .has_file()
                .then(|| UnfinishedBlock::open(&path.with_file_name(UNFINISHED_FILE)));
            Ok((store.read()?.halted_at()?, store, unfinished.transpose()?))
        };
        let (halted, store, unfinished) = open().map_err(|error| options.store_trouble(&error))?;
        if let Some(decree) = halted {
            stall.halted_at(Decree(decree));
        }
        let shared = Shared {
            latest: Mutex::new(Arc::new(genesis.header())),
            identity: Mutex::new(options.identity.take()),
            options,
            stall,
            store,
            unfinished,
            advanced: Condvar::new(),
            application_height: AtomicI64::new(-1),
            signers: Mutex::default(),
        };
        Ok(AbciMachine {
            shared: Arc::new(Learner {
                shared,
                driver: Mutex::default(),
            }),
            has_proposals: false,
            questions_paid_at: Cell::new(Instant::now()),
            images: RefCell::default(),
            trouble: OnceCell::new(),
        })
    }

    /// A proposal for another height has lost against that of another gateway.
    fn execute_proposal(&self, one: &mut Invocation<'_>) -> Result<(), AbciError> {
        let (shared, last) = (&self.shared, self.shared.latest());
        let Some(proposal) = shared
            .signers()
            .and_then(|signers| signers.open(one.operation))
        else {
            return Ok(());
        };
        let genesis = proposal.genesis.clone();
        if proposal.height == last.height + 1 || genesis != shared.options.genesis.consensus.genesis
        {
            execute_block(
                shared,
                Block::proposed(&last, proposal, one.context.decree.0),
                &genesis,
            )?;
            one.reply.extend(TAKEN);
        }
        Ok(())
    }

    /// Transactions that come straight from clients are one block.
    fn execute_transactions(&self, all: &mut [Invocation<'_>]) -> Result<(), AbciError> {
        let (shared, last) = (&self.shared, self.shared.latest());
        let (height, results) = if shared.options.genesis.has_file() {
            let refusal = own_result(
                "not executed: this chain takes transactions only through the RPC of a gateway",
            );
            (0, vec![refusal; all.len()])
        } else {
            let Context { decree, time, .. } = all[0].context;
            let time = if self.has_proposals {
                time.0.max(last.time + 1)
            } else {
                time.0
            };
            let txs = all.iter().map(|one| Bytes::copy_from_slice(one.operation));
            let block = execute_block(
                shared,
                Block::after(&last, decree.0, time, txs.collect()),
                &[],
            )?;
            (block.header.height, block.results)
        };
        for ((index, result), one) in (0..).zip(results).zip(all) {
            one.reply = TxResult {
                height,
                index,
                tx: Bytes::new(),
                result: Some(result),
            }
            .encode_to_vec();
        }
        Ok(())
    }

    fn answer(&self, question: Question<'_>) -> Result<Option<Vec<u8>>, AbciError> {
        let (store, latest) = (self.shared.store.read()?, self.shared.latest());
        match question {
            Question::Status => {
                let is_kept = self.shared.options.genesis.has_file();
                let first = store.first_key(BLOCKS)?.filter(|_| is_kept);
                let earliest = first.map_or_else(|| store.earliest(latest.height), Ok)?;
                let earliest = store
                    .block(earliest.min(latest.height))?
                    .unwrap_or_default()
                    .header;
                Ok(Some(
                    ChainStatus {
                        earliest,
                        latest: (*latest).clone(),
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
                let record = store
                    .get(table, height)?
                    .filter(|_| height <= latest.height);
                let rest = record
                    .as_ref()
                    .and_then(|record| record.value().get(offset..))
                    .unwrap_or_default();
                Ok(Some(rest[..rest.len().min(length.into())].to_vec()))
            }
            Question::Tip => {
                let tip = ChainStatus {
                    latest: (*latest).clone(),
                    ..ChainStatus::default()
                };
                Ok(Some(tip.encode_to_vec()))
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
            let response =
                (application.height == self.shared.latest().height).then(|| ask(application));
            self.questions_paid_at
                .update(|at| at.max(begun) + 2 * begun.elapsed());
            Ok(response
                .transpose()?
                .map(|response| response.encode_to_vec()))
        })
    }

    /// Clears the reason in the status afterwards.
    fn with_application<T>(
        &self,
        work: impl FnOnce(&mut Application) -> Result<T, AbciError>,
    ) -> Result<T, AbciError> {
        let done = Driver::of(&self.shared).with_application(|application, _| work(application));
        self.shared.stall.replace(None);
        done
    }

    fn image(&self) -> Result<Image, AbciError> {
        let (Shared { options, store, .. }, latest) = (&**self.shared, self.shared.latest());
        let height = latest.height;
        if options.takes_snapshots && !latest.is_genesis() {
            // If this fails, the image may differ from that of the other learners.
            self.noting_trouble(
                self.with_application(|application| application.save_snapshot(height, store)),
            );
        }
        let (earliest, first) = (
            store.read()?.earliest(height)?,
            options.genesis.init_chain.initial_height,
        );
        if earliest == first && height > first {
            let (count, bytes) = (
                height - first + 1,
                metadata(&options.store).map_or(0, |file| file.bytes),
            );
            warn!(
                "the application offers no snapshot, so this node keeps all {count} blocks in {bytes} bytes. Each snapshot \
                 of the cluster copies them, and a new replica executes them all"
            );
        }
        self.images
            .borrow_mut()
            .push_back((Decree(latest.decree), earliest));
        Ok(Image::new(store.read()?, height)?)
    }

    fn prune(&self, certified: Decree) -> Result<(), AbciError> {
        let (mut images, shared) = (self.images.borrow_mut(), &self.shared);
        let old = images.partition_point(|(decree, _)| *decree <= certified);
        let Some((_, earliest)) = images.drain(..old).next_back() else {
            return Ok(());
        };
        // The next image needs all blocks since the present snapshot of the application.
        let earliest = earliest.min(shared.store.read()?.earliest(shared.latest().height)?);
        let earliest = match lock(&shared.driver).retain_height {
            0 if !shared.options.genesis.has_file() => earliest,
            retain_height => earliest.min(retain_height),
        };
        let writer = shared.store.write()?;
        writer.remove_blocks(0..earliest)?;
        Ok(writer.commit()?)
    }

    /// Notes an error after which the node cannot go on.
    fn noting_trouble<T>(&self, outcome: Result<T, AbciError>) -> Option<T> {
        let trouble = match outcome {
            Ok(done) => return Some(done),
            Err(AbciError::Store(error)) => self.shared.options.store_trouble(&error),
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
        let is_block = |one: &Invocation<'_>| self.has_proposals && is_proposal(one.operation);
        for group in invocations.chunk_by_mut(|one, next| !is_block(one) && !is_block(next)) {
            let done = match group {
                [one] if is_block(one) => self.execute_proposal(one),
                all => self.execute_transactions(all),
            };
            self.shared.stall.replace(None);
            self.noting_trouble(done)?;
        }
        Some(self.digest())
    }

    fn is_external(&self) -> bool {
        true
    }

    fn enter_epoch(&mut self, configuration: &Configuration) {
        let (signers, mut identity) = (Signers::of(configuration), lock(&self.shared.identity));
        if let Some(renewed) = identity.as_ref().and_then(|own| signers.renewed(own)) {
            *identity = Some(renewed);
        }
        *lock(&self.shared.signers) = Some(Arc::new(signers));
        self.has_proposals = Rule::AbciProposals.holds_in(configuration.version());
    }

    fn responder(&mut self) -> Option<Arc<dyn Responder>> {
        let options = &self.shared.options;
        let path = options.store.with_file_name(INDEX_FILE);
        let index = Index::open(&path, options.syncs).inspect_err(|why| {
            self.trouble.get_or_init(|| StateTrouble {
                kind: TroubleKind::Failing,
                what: format!(
                    "cannot use {} (without this file, the node makes it anew)",
                    path.display()
                ),
                why: why.to_string(),
            });
        });
        let queues = index.and_then(|index| Ok(responder::start(&self.shared, index)?));
        Some(Arc::new(
            self.noting_trouble(queues.map_err(AbciError::Store))?,
        ))
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        let question = postcard::from_bytes(question).map_err(|_| Unsupported)?;
        reply.extend(
            self.noting_trouble(self.answer(question))
                .flatten()
                .ok_or(Unsupported)?,
        );
        Ok(())
    }

    fn digest(&self) -> Digest {
        Digest(self.shared.latest().digest())
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        match self.noting_trouble(self.image()) {
            Some(image) => Box::new(image),
            None => Box::new(NoImage),
        }
    }

    fn forget_before(&mut self, decree: Decree) {
        self.noting_trouble(self.prune(decree));
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        let (shared, mut driver) = (&self.shared, Driver::of(&self.shared));
        // The next connection checks the application against the new blocks.
        driver.disconnect();
        let restored =
            self.noting_trouble(image::restore(&shared.store, chunks).map_err(AbciError::Store));
        let latest = restored.ok_or_else(|| io::Error::other("the block store has failed"))??;
        self.images.take();
        if shared.options.genesis.has_file() {
            self.noting_trouble(driver.recall(latest.height).map_err(AbciError::Store));
        }
        driver.set_latest(if latest.is_genesis() {
            shared.options.genesis.header()
        } else {
            latest
        });
        Ok(())
    }

    fn trouble(&self) -> Option<StateTrouble> {
        self.trouble.get().cloned()
    }
}
