//! The state machine that turns operations into blocks.

use std::cell::{OnceCell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::TxResult;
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

use super::block::{Block, Header, own_result};
use super::driver::{Driver, Learner};
use super::error::AbciError;
use super::executing::{commit_now, execute_block};
use super::image::{self, Image, NoImage};
use super::index::Index;
use super::locks::lock;
use super::options::AbciOptions;
use super::proposal::{Proposal, Signers, TAKEN, is_proposal};
use super::reads::Reads;
use super::shared::Shared;
use super::store::BlockStore;
use super::unfinished::UnfinishedBlock;
use super::{envelope, responder};

/// Beside the block store.
const INDEX_FILE: &str = "index.redb";
const UNFINISHED_FILE: &str = "unfinished-block";

/// What followers get in place of an invocation.
type Substitutes = Vec<(usize, Option<Vec<u8>>)>;

/// An operation is a transaction, and its reply a `TxResult` of ABCI. Nodes or gateways send whole
/// blocks, and a chain with `genesis.json` takes only those. Execution waits while the application is away,
/// so give the node at least two lanes.
pub struct AbciMachine {
    shared: Arc<Learner>,
    /// Whether the protocol version has proposals.
    has_proposals: bool,
    reads: Reads,
    substitutes: Substitutes,
    /// How many of the owed transactions the followers have got in deliveries.
    delivered: usize,
    /// Of each image that a restart may begin with: the decree of its last block, and its first height.
    images: RefCell<VecDeque<(Decree, i64)>>,
    trouble: OnceCell<StateTrouble>,
}

impl AbciMachine {
    /// Opens the block store. It connects to the application once the node runs.
    ///
    /// # Errors
    /// If the store cannot be opened.
    pub fn open(options: AbciOptions, stall: Stall) -> Result<AbciMachine, StateTrouble> {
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
        let shared = Shared::new(options, stall, (store, unfinished));
        Ok(AbciMachine {
            shared: Arc::new(Learner {
                shared,
                driver: Mutex::default(),
            }),
            has_proposals: false,
            reads: Reads::new(),
            substitutes: Vec::new(),
            delivered: 0,
            images: RefCell::default(),
            trouble: OnceCell::new(),
        })
    }

    /// Returns false for a proposal of another height, which has lost against a rival.
    fn execute_proposal(&self, proposal: &Proposal, decree: Decree) -> Result<bool, AbciError> {
        let shared = &self.shared;
        let is_next = proposal.height == shared.latest().height + 1
            || proposal.genesis != shared.options.genesis.consensus.genesis;
        if is_next {
            let make = |last: &_| Block::proposed(last, proposal.clone(), decree.0);
            execute_block(shared, make, &proposal.genesis)?;
        }
        Ok(is_next)
    }

    /// The block of a gateway, in protocol version 2.
    fn execute_signed(&self, signers: &Signers, one: &mut Invocation<'_>) -> Result<(), AbciError> {
        if let Some(proposal) = signers.open(one.operation)
            && self.execute_proposal(&proposal, one.context.decree)?
        {
            one.reply.extend(TAKEN);
        }
        Ok(())
    }

    /// The block or the delivery of a node, in the invocations of one call. Followers get only
    /// transactions of the chain.
    fn execute_envelope(
        &mut self,
        signers: &Signers,
        call: &[Invocation<'_>],
    ) -> Result<Substitutes, AbciError> {
        let operations = Vec::from_iter(call.iter().map(|one| one.operation));
        if signers.has_deliveries() && operations[0] == envelope::DELIVERY {
            let (owed, places) = (self.undelivered()?, call.len() - 1);
            self.delivered += owed.len().min(places);
            return Ok(filled(places, owed));
        }
        if let Some(proposal) = envelope::open(signers, &operations) {
            let usual = proposal.making.as_ref().filter(|one| !one.is_large);
            let (owed, places) = (
                self.undelivered()?,
                usual.map_or(0, |one| one.owed as usize),
            );
            if owed.len() <= places && self.execute_proposal(&proposal, call[0].context.decree)? {
                self.delivered = 0;
                return Ok(filled(places, owed));
            }
        }
        Ok(hidden(call))
    }

    /// The transactions that followers still lack.
    fn undelivered(&self) -> Result<Vec<Bytes>, AbciError> {
        if self.shared.latest().owed_height > 0 {
            commit_now(&self.shared)?;
        }
        Ok(self.shared.owed()?.split_off(self.delivered))
    }

    /// Transactions that come straight from clients are one block.
    fn execute_transactions(&self, all: &mut [Invocation<'_>]) -> Result<(), AbciError> {
        let shared = &self.shared;
        let (height, results) = if shared.options.genesis.has_file() {
            let refusal = own_result(
                "not executed: this chain takes transactions only through the RPC of a gateway",
            );
            (0, vec![refusal; all.len()])
        } else {
            let Context { decree, time, .. } = all[0].context;
            let txs = Vec::from_iter(all.iter().map(|one| Bytes::copy_from_slice(one.operation)));
            let make = |last: &Header| {
                let least = if self.has_proposals { last.time + 1 } else { 0 };
                Block::after(last, decree.0, time.0.max(least), txs.clone())
            };
            let results = execute_block(shared, make, &[])?;
            (shared.latest().height, results)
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

    fn image(&self) -> Result<Image, AbciError> {
        let shared = &self.shared;
        commit_now(shared)?;
        let (Shared { options, store, .. }, latest) = (&shared.shared, shared.latest());
        let height = latest.snapshot_height();
        if options.takes_snapshots && !latest.is_genesis() {
            // If this fails, the image may differ from that of the other learners.
            let saved = Driver::of(shared)
                .with_application(|application, _| application.save_snapshot(height, store));
            shared.health.restate(&shared.stall);
            self.noting_trouble(saved);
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
        Ok(Image::new(store.read()?, &latest, self.delivered)?)
    }

    fn prune(&self, certified: Decree) -> Result<(), AbciError> {
        let (mut images, shared) = (self.images.borrow_mut(), &self.shared);
        let old = images.partition_point(|(decree, _)| *decree <= certified);
        let Some((_, earliest)) = images.drain(..old).next_back() else {
            return Ok(());
        };
        // The next image needs all blocks since the present snapshot of the application.
        let height = shared.latest().snapshot_height();
        let earliest = earliest.min(shared.store.read()?.earliest(height)?);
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
        let signers = self.shared.signers().filter(|_| self.has_proposals);
        let makers = signers.as_deref().filter(|one| one.has_makers());
        let call =
            |one: &Invocation<'_>| (one.context.client, one.context.session, one.context.seq);
        // Each block is a group, and so is each run of other operations.
        let mut groups: Vec<(bool, usize)> = Vec::new();
        for same in invocations.chunk_by(|one, next| makers.is_some() && call(one) == call(next)) {
            let is_of_node = makers.and_then(|all| all.member_of(same[0].context.client));
            let is_block =
                signers.is_some() && is_proposal(same[0].operation) || is_of_node.is_some();
            match groups.last_mut() {
                Some((false, count)) if !is_block => *count += same.len(),
                _ => groups.push((is_block, same.len())),
            }
        }
        let mut first = 0;
        for (is_block, count) in groups {
            let group = &mut invocations[first..first + count];
            let is_refused = makers.is_some() && self.shared.options.genesis.has_file();
            let done = match (signers.as_deref().filter(|_| is_block), makers) {
                (Some(signers), Some(_)) => self.execute_envelope(signers, group),
                (Some(signers), None) => self
                    .execute_signed(signers, &mut group[0])
                    .map(|()| Vec::new()),
                (None, _) => self.execute_transactions(group).map(|()| {
                    if is_refused {
                        hidden(group)
                    } else {
                        Vec::new()
                    }
                }),
            };
            let substitutes = self.noting_trouble(done)?.into_iter();
            self.substitutes
                .extend(substitutes.map(|(place, bytes)| (first + place, bytes)));
            first += count;
        }
        // The core compares only what a quorum has certified, so other results can be mended.
        let latest = self.shared.latest();
        let hash = latest.making.as_ref().and(latest.hash[..].try_into().ok());
        Some(Digest(hash.unwrap_or_else(|| latest.digest())))
    }

    fn take_substitutes(&mut self) -> Substitutes {
        std::mem::take(&mut self.substitutes)
    }

    fn makes_blocks(&self) -> bool {
        true
    }

    fn takes_only_blocks(&self) -> bool {
        self.shared.options.genesis.has_file()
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
        self.shared.new_epoch.notify_one();
    }

    fn responder(&mut self) -> Option<Arc<dyn Responder>> {
        let options = &self.shared.options;
        let path = options.store.with_file_name(INDEX_FILE);
        let index = Index::open(&path, options.syncs).inspect_err(|why| {
            self.trouble.get_or_init(|| StateTrouble {
                kind: TroubleKind::Failing,
                what: format!(
                    "cannot use {} (without this file, the node rebuilds it)",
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
            self.noting_trouble(self.reads.answer(&self.shared, question))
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
        self.noting_trouble(commit_now(&self.shared));
        let (shared, mut driver) = (&self.shared, Driver::of(&self.shared));
        // The next connection checks the application against the new blocks.
        driver.disconnect();
        let restored =
            self.noting_trouble(image::restore(&shared.store, chunks).map_err(AbciError::Store));
        let (mut latest, delivered) =
            restored.ok_or_else(|| io::Error::other("the block store has failed"))??;
        self.images.take();
        self.delivered = delivered;
        if latest.header.is_genesis() {
            latest.header = shared.options.genesis.header();
        }
        self.noting_trouble(
            driver
                .recall(latest.header.height)
                .map_err(AbciError::Store),
        );
        driver.take_stored(&latest);
        Ok(())
    }

    fn trouble(&self) -> Option<StateTrouble> {
        self.trouble.get().cloned()
    }
}

impl Drop for AbciMachine {
    fn drop(&mut self) {
        self.shared.end_maker.notify_one();
        // Without its Commit the application would need a restart.
        let _ = commit_now(&self.shared);
    }
}

fn hidden(invocations: &[Invocation<'_>]) -> Substitutes {
    (0..invocations.len()).map(|place| (place, None)).collect()
}

/// Hides the first operation of a call, and puts transactions into the places after it. Hides the spare places.
fn filled(places: usize, txs: Vec<Bytes>) -> Substitutes {
    let txs = txs.into_iter().map(|tx| Some(tx.into()));
    let all = [None].into_iter().chain(txs).chain(std::iter::repeat(None));
    (0..=places).zip(all).collect()
}
