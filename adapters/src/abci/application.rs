//! The four connections to an application, and how it catches up with the block store.

use std::time::Duration;

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::response_apply_snapshot_chunk::Result as ChunkResult;
use tendermint_proto::v0_38::abci::response_offer_snapshot::Result as OfferResult;
use tendermint_proto::v0_38::abci::response_process_proposal::ProposalStatus;
use tendermint_proto::v0_38::abci::{
    RequestApplySnapshotChunk, RequestCommit, RequestInfo, RequestListSnapshots,
    RequestLoadSnapshotChunk, RequestOfferSnapshot, RequestPrepareProposal, RequestProcessProposal,
    RequestQuery, ResponseInfo, ResponseInitChain, ResponseQuery, Snapshot, request, response,
};
use tracing::{info, warn};
use twostep_engine::node::Stall;

use super::block::Block;
use super::connection::{Address, Connection, decode};
use super::error::AbciError;
use super::genesis::{BLOCK_VERSION, COMETBFT_VERSION, P2P_VERSION};
use super::locks::lock;
use super::response::Finalized;
use super::shared::Shared;
use super::store::{BLOCKS, BlockStore, DESCRIPTION, REPLACED, Reader, SNAPSHOT};
use super::{requests, unfinished};

/// Sends a request, and expects the response of the same name.
macro_rules! call {
    ($connection:expr, $method:ident, $request:expr) => {
        match $connection.exchange(request::Value::$method($request))? {
            response::Value::$method(response) => response,
            _ => {
                return Err(AbciError::Nonsense(format!(
                    "it answers {} with something else",
                    stringify!($method)
                )))
            }
        }
    };
}

/// Decrees wait behind a question. Blocks and snapshots have no time-out: the application would
/// get the request again while it still works on the first copy.
pub const QUESTION_PATIENCE: Duration = Duration::from_secs(10);
/// How often the application may ask for the same chunk of a snapshot.
const CHUNK_ATTEMPTS: usize = 5;

/// After any error, drop it and connect again. If it [is in a block](Self::is_in_block), wait for
/// its restart first.
pub struct Application {
    consensus: Connection,
    /// Until the checker gets it.
    pub mempool: Option<Connection>,
    query: Connection,
    snapshot: Connection,
    stall: Stall,
    /// The last block that it has committed, or the height before the first one.
    pub height: i64,
    /// Its answer to InitChain, if it got that on these connections.
    pub begun: Option<ResponseInitChain>,
    /// Differs from start to start. Empty if the node cannot tell.
    pub process: String,
    /// Whether it has had InitChain, or a snapshot.
    has_state: bool,
    /// Whether it may hold changes of a block that it has not committed.
    pub is_in_block: bool,
}

impl Application {
    /// Connects, and checks that the state of the application belongs to the store.
    pub fn connect(shared: &Shared) -> Result<Application, AbciError> {
        let (address, stall, store) = (&shared.options.address, &shared.stall, &shared.store);
        let open = |patience| Connection::open(address, stall, patience);
        let mut application = Application {
            query: open(QUESTION_PATIENCE)?,
            snapshot: open(Duration::MAX)?,
            mempool: Some(open(if shared.options.genesis.has_file() {
                Duration::MAX
            } else {
                QUESTION_PATIENCE
            })?),
            consensus: open(Duration::MAX)?,
            stall: stall.clone(),
            height: shared.options.genesis.init_chain.initial_height - 1,
            begun: None,
            process: String::new(),
            has_state: false,
            is_in_block: false,
        };
        if shared.unfinished.is_some() {
            application.process = match address {
                Address::Tcp(_) => unfinished::listener(application.query.local_port, ""),
                Address::Unix(path) => unfinished::listener(None, path),
            };
        }
        application.read_height(&store.read()?)?;
        if let Some(replaced) = store.read()?.first_key(REPLACED)? {
            if replaced <= application.height {
                return Err(AbciError::diverged(replaced));
            }
            let writer = store.write()?;
            writer.clear(REPLACED)?;
            writer.commit()?;
        }
        Ok(application)
    }

    /// False if it has ended since the last request.
    pub fn is_connected(&self) -> bool {
        self.consensus.is_open()
    }

    /// False once its process has ended. An error in a block closes only the consensus connection.
    pub fn is_running(&self) -> bool {
        self.query.is_open()
    }

    fn read_height(&mut self, store: &Reader) -> Result<(), AbciError> {
        let info = self.info()?;
        let height = info.last_block_height;
        if height < 0 {
            return Err(AbciError::Nonsense(format!(
                "it reports the height {height}"
            )));
        }
        // Some applications give a hash only in Info, or only in FinalizeBlock.
        let (stored, own) = (
            store.block(height)?.unwrap_or_default().header.app_hash,
            info.last_block_app_hash,
        );
        if !stored.is_empty() && !own.is_empty() && stored != own {
            return Err(AbciError::OtherState(format!(
                "it has another app_hash than block {height}"
            )));
        }
        if height > 0 {
            (self.height, self.has_state) = (height, true);
        }
        Ok(())
    }

    /// Gives it what it lacks up to the latest block. Results that no quorum has certified are not compared,
    /// but replaced.
    pub fn catch_up(&mut self, shared: &Shared) -> Result<(), AbciError> {
        let latest = shared.latest();
        let height = latest.height;
        if self.has_state && self.height >= height {
            return if latest.is_pending {
                Err(AbciError::ahead(self.height))
            } else {
                Ok(())
            };
        }
        let store = shared.store.read()?;
        let lacks_blocks = store.block(self.height + 1)?.is_none();
        match store.snapshot(latest.certified_height())? {
            // CometBFT offers snapshots only to an empty application, so another one may refuse it.
            Some(snapshot) if !self.has_state || lacks_blocks => self.install(&snapshot, &store)?,
            None if !self.has_state => {
                self.begun = Some(self.init_chain(shared).map_err(|error| match error {
                    AbciError::Exception(why) => AbciError::RefusedGenesis(why),
                    other => other,
                })?);
            }
            _ => {}
        }
        self.has_state = true;
        for next in self.height + 1..=height {
            if self.stall.is_interrupted() {
                return Err(AbciError::Interrupted);
            }
            self.stall.replace(Some(format!(
                "the application catches up: block {next} of {height}"
            )));
            let mut block = stored_block(&store, next)?;
            let before = (!block.header.is_pending).then(|| block.outcome());
            let is_certified =
                next <= latest.certified_height() || store.get(BLOCKS, next + 1)?.is_some();
            block.header.is_fatal |= !is_certified && shared.is_skipped(&block.header);
            let response = self.finalize(shared, &block)?;
            block.set_results(&response.results);
            if before != Some(block.outcome()) {
                if is_certified && before.is_some() {
                    return Err(AbciError::Diverged(format!(
                        "it is not deterministic, or another release: the results after block {next} differ from the certified ones"
                    )));
                }
                if before.is_some() {
                    warn!("block {next} has other results than before; they replace the old ones");
                }
                shared.store.keep(&block, &response.whole)?;
                let keys = (0..block.passed_txs().len()).map(|place| block.key(place));
                let failures = block.results.iter().map(|result| result.code != 0);
                lock(&shared.mempool).on_revised(keys.zip(failures));
                if next == height {
                    shared.set_latest(&block);
                }
            }
            self.commit()?;
            shared.health.is_cold.set(false);
        }
        Ok(())
    }

    fn init_chain(&mut self, shared: &Shared) -> Result<ResponseInitChain, AbciError> {
        let genesis = &shared.options.genesis;
        let answer = call!(self.consensus, InitChain, genesis.init_chain.clone());
        if genesis.consensus.begun(&answer).validators.is_empty() {
            return Err(AbciError::NoValidator);
        }
        Ok(answer)
    }

    fn install(&mut self, snapshot: &Snapshot, store: &Reader) -> Result<(), AbciError> {
        let height = snapshot.height.cast_signed();
        let refused = |what: &str| {
            AbciError::OtherState(format!(
                "it did not take the snapshot of height {height}: {what}"
            ))
        };
        let offer = RequestOfferSnapshot {
            snapshot: Some(snapshot.clone()),
            app_hash: stored_block(store, height)?.header.app_hash,
        };
        let result = call!(self.snapshot, OfferSnapshot, offer).result();
        if result != OfferResult::Accept {
            return Err(refused(result.as_str_name()));
        }
        for index in 0..snapshot.chunks {
            let chunk = store
                .get(SNAPSHOT, index.into())?
                .map(|chunk| Bytes::copy_from_slice(chunk.value()));
            let apply = RequestApplySnapshotChunk {
                index,
                chunk: chunk.unwrap_or_default(),
                sender: "twostep".to_owned(),
            };
            let mut result = ChunkResult::Retry;
            for _ in 0..CHUNK_ATTEMPTS {
                if result == ChunkResult::Retry {
                    result = call!(self.snapshot, ApplySnapshotChunk, apply.clone()).result();
                }
            }
            if result != ChunkResult::Accept {
                return Err(refused(result.as_str_name()));
            }
        }
        self.read_height(store)?;
        if self.height != height {
            return Err(refused("it reports another height"));
        }
        info!("the application has installed the snapshot of height {height}");
        Ok(())
    }

    /// Copies its newest snapshot up to this height into the store, if that is newer than the one there.
    pub fn save_snapshot(&mut self, height: i64, store: &BlockStore) -> Result<(), AbciError> {
        let known = store.read()?.earliest(height)?;
        let offered = call!(self.snapshot, ListSnapshots, RequestListSnapshots {}).snapshots;
        let newer = offered
            .into_iter()
            .filter(|one| (known + 1..=height).contains(&one.height.cast_signed()));
        let Some(newest) = newer.max_by_key(|one| (one.height, one.format)) else {
            return Ok(());
        };
        let writer = store.write()?;
        writer.clear(SNAPSHOT)?;
        writer.put(SNAPSHOT, DESCRIPTION, &newest.encode_to_vec())?;
        for chunk in 0..newest.chunks {
            let load = RequestLoadSnapshotChunk {
                height: newest.height,
                format: newest.format,
                chunk,
            };
            let bytes = call!(self.snapshot, LoadSnapshotChunk, load).chunk;
            if bytes.is_empty() || self.stall.is_interrupted() {
                // An empty chunk means that it has dropped the snapshot meanwhile.
                return Ok(());
            }
            writer.put(SNAPSHOT, chunk.into(), &bytes)?;
        }
        Ok(writer.commit()?)
    }

    pub fn finalize(&mut self, shared: &Shared, block: &Block) -> Result<Finalized, AbciError> {
        if self.consensus.has_delayed_end() {
            return Err(AbciError::Interrupted);
        }
        let request = requests::finalize_block(&shared.options.genesis, block);
        let sent = request.txs.len();
        if let Some(unfinished) = &shared.unfinished {
            unfinished
                .note(request.height, &self.process)
                .map_err(redb::Error::from)?;
        }
        self.is_in_block = true;
        let read = |response: Bytes| {
            let other = AbciError::Nonsense("it answers FinalizeBlock with something else".into());
            Finalized::of(&response).ok_or_else(|| decode(response).err().unwrap_or(other))
        };
        let requests = vec![request::Value::FinalizeBlock(request)];
        let mut response = self.consensus.exchange_with(requests, read)?.remove(0);
        // In protocol version 2 learners compare the updates as they come.
        if block.header.making.is_some() || shared.has_makers() && !block.header.is_proposed {
            response.sort_updates();
        }
        match response.results.tx_results.len() {
            found if found > sent => Err(AbciError::Nonsense(format!(
                "it gives {found} results for {sent} transactions"
            ))),
            _ => Ok(response),
        }
    }

    /// Returns its `retain_height`.
    pub fn commit(&mut self) -> Result<i64, AbciError> {
        let response = call!(self.consensus, Commit, RequestCommit {});
        (self.height, self.is_in_block) = (self.height + 1, false);
        Ok(response.retain_height)
    }

    pub fn prepare(&mut self, request: RequestPrepareProposal) -> Result<Vec<Bytes>, AbciError> {
        Ok(call!(self.consensus, PrepareProposal, request).txs)
    }

    pub fn process(
        &mut self,
        request: RequestProcessProposal,
    ) -> Result<ProposalStatus, AbciError> {
        Ok(call!(self.consensus, ProcessProposal, request).status())
    }

    pub fn info(&mut self) -> Result<ResponseInfo, AbciError> {
        Ok(call!(self.query, Info, info_request()))
    }

    pub fn query(&mut self, request: RequestQuery) -> Result<ResponseQuery, AbciError> {
        Ok(call!(self.query, Query, request))
    }
}

pub fn info_request() -> RequestInfo {
    RequestInfo {
        version: COMETBFT_VERSION.to_owned(),
        block_version: BLOCK_VERSION,
        p2p_version: P2P_VERSION,
        abci_version: "2.0.0".to_owned(),
    }
}

fn stored_block(store: &Reader, height: i64) -> Result<Block, AbciError> {
    let gone = || {
        AbciError::OtherState(format!(
            "it needs block {height}, and this node has only a later snapshot"
        ))
    };
    store.block(height)?.ok_or_else(gone)
}
