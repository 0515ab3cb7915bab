//! PrepareProposal and ProcessProposal, which run before a block is ordered.

use std::time::{Instant, SystemTime};

use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::response_process_proposal::ProposalStatus;
use tracing::warn;
use twostep_engine::NodeId;

use super::application::Application;
use super::block::{Block, Header, TxKey};
use super::consensus::tx_bytes;
use super::direct::Judgement;
use super::driver::{DriverState, last_outcome, next_consensus, set_consensus};
use super::envelope::Approval;
use super::error::AbciError;
use super::locks::lock;
use super::origins::{self, Claims};
use super::proposal::{Making, Proposal, Signers};
use super::requests;
use super::room::Room;
use super::shared::Shared;

/// How old the time of a block may be when a learner is asked about it. Nanoseconds.
const AGE_MAX: u64 = 30_000_000_000;

/// Why a learner refuses a block that names another outcome than its own.
pub const OTHER_RESULTS: &str = "the learners have other results";

/// The outer error is a failure of the application, and the inner one a refusal.
pub type Attempt<T> = Result<Result<T, String>, AbciError>;

/// A proposal of this learner.
pub struct Draft {
    pub proposal: Proposal,
    /// How many entries of the mempool the application got, and how many the proposal names.
    pub offered: usize,
    pub taken: usize,
    /// The first of the offered entries.
    pub oldest: Option<TxKey>,
    pub made_at: Instant,
}

pub struct Proposer<'a> {
    pub shared: &'a Shared,
    pub application: &'a mut Application,
    pub state: &'a mut DriverState,
    /// When the question came.
    pub asked_at: Instant,
}

/// Nanoseconds since 1970.
pub fn wall_time(at: Instant) -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let then = now.unwrap_or_default().saturating_sub(at.elapsed());
    u64::try_from(then.as_nanos()).unwrap_or(u64::MAX)
}

impl Proposer<'_> {
    /// The next block without transactions.
    pub fn empty(&self, time: u64) -> Proposal {
        let last = self.shared.latest();
        Proposal {
            genesis: self.shared.options.genesis.consensus.genesis.clone(),
            height: last.height + 1,
            time: self.first_time(&last).unwrap_or(time.max(last.time + 1)),
            ..Proposal::default()
        }
    }

    /// The first transactions of the mempool, within these bounds and those of a block.
    fn reap(&self, count_max: usize, bytes_max: usize) -> Result<Vec<Bytes>, AbciError> {
        let (txs, mut bytes) = (self.shared.checker.lock().reap(&self.shared.mempool)?, 0);
        let fits = |tx: &Bytes| {
            bytes += tx_bytes(tx);
            bytes <= bytes_max
        };
        Ok(txs.into_iter().take(count_max).take_while(fits).collect())
    }

    /// What the application makes of the mempool. The draft has exactly its answer.
    pub fn choose(
        &mut self,
        empty: &Proposal,
        count_max: usize,
        bytes_max: usize,
    ) -> Attempt<Draft> {
        let mut proposal = Proposal {
            txs: self.reap(count_max, bytes_max)?,
            ..empty.clone()
        };
        let offered = proposal.txs.len();
        let oldest = lock(&self.shared.mempool)
            .offered()
            .next()
            .map(|one| one.key);
        proposal.txs = self.prepare(&proposal, bytes_max)?;
        let bytes = txs_bytes(&proposal.txs);
        let allowed = next_consensus(self.shared, self.application).txs_bytes_max();
        if bytes > allowed {
            return Ok(Err(exceeds(bytes, allowed)));
        }
        Ok(Ok(Draft {
            taken: origins::name(&lock(&self.shared.mempool), &mut proposal),
            proposal,
            offered,
            oldest,
            made_at: self.asked_at,
        }))
    }

    /// The block that this learner makes. The application gets at most `limit` transactions.
    pub fn make(
        &mut self,
        signers: &Signers,
        (me, next_maker): (NodeId, NodeId),
        limit: Option<usize>,
    ) -> Attempt<Draft> {
        let owed = self.owed()?;
        let empty = Proposal {
            making: Some(Making {
                last_outcome: Bytes::from_owner(last_outcome(self.shared, self.application)),
                maker: me.0.into(),
                next_maker: next_maker.0.into(),
                is_large: false,
                owed,
            }),
            ..self.empty(wall_time(self.asked_at))
        };
        if let Err(why) = self.check_place(&empty) {
            return Ok(Err(why));
        }
        let room = Room::of(signers, owed);
        let (count_max, mut bytes_max) = (
            limit.unwrap_or(usize::MAX).min(room.txs_max()),
            room.txs_bytes_max(),
        );
        loop {
            let mut draft = match self.choose(&empty, count_max, bytes_max)? {
                Ok(draft) => draft,
                refusal => return Ok(refusal),
            };
            let proposal = &mut draft.proposal;
            proposal.making.get_or_insert_default().is_large = !room.fits(&proposal.txs);
            if room.takes(proposal) {
                return Ok(Ok(draft));
            }
            // Protocol version 3 bounds the number of transactions, which ABCI cannot tell the application.
            match txs_bytes(&proposal.txs) {
                bytes if (1..=bytes_max).contains(&bytes) => bytes_max = bytes / 2,
                bytes => return Ok(Err(exceeds(bytes, bytes_max))),
            }
        }
    }

    /// Judges the block of a maker, who may lie.
    pub fn approve(&mut self, proposal: &Proposal, maker: NodeId) -> Attempt<Judgement> {
        let shared = self.shared;
        let Some((signers, (_, identity))) = shared.signers().zip(shared.me()) else {
            return Ok(Err("the node is no learner of its epoch".to_owned()));
        };
        let making = proposal.making.as_ref();
        let learners = signers.configuration.learners();
        let is_sound = |making: &&Making| {
            let is_next = |one: NodeId| making.next_maker == u32::from(one.0);
            making.maker == u32::from(maker.0) && learners.iter().any(is_next)
        };
        let Some(making) = making.filter(is_sound) else {
            return Ok(Err("the proposal is malformed".to_owned()));
        };
        if let Err(why) = self.check_place(proposal) {
            return Ok(Err(why));
        }
        if making.last_outcome != last_outcome(shared, self.application)[..] {
            return Ok(Err(OTHER_RESULTS.to_owned()));
        }
        let (mut turns, now) = (lock(&shared.turns), Instant::now());
        if !turns.permits(making, learners.len(), now) {
            return Ok(Err("the learners wait for their turns".to_owned()));
        }
        turns.on_proposal(making, now);
        drop(turns);
        let judged = self.judge(proposal, &signers);
        lock(&shared.turns).on_judged(Instant::now());
        let Some((hash, vouches)) = judged? else {
            return Ok(Ok(None));
        };
        let approval = Approval::new(&signers, &identity, (&hash, vouches));
        lock(&shared.turns).seen = hash;
        Ok(Ok(approval))
    }

    /// The hash of a block that this learner approves, and whether it vouches for it.
    fn judge(
        &mut self,
        proposal: &Proposal,
        signers: &Signers,
    ) -> Result<Option<(Bytes, bool)>, AbciError> {
        let owed = self.owed()?;
        let room = Room::of(signers, owed);
        if proposal.making.as_ref().is_none_or(|one| one.owed != owed) || !room.takes(proposal) {
            return Ok(None);
        }
        let Some(vouches) = self.vouches(proposal, room.txs_bytes_max())? else {
            return Ok(None);
        };
        Ok(self.process(proposal)?.map(|hash| (hash, vouches)))
    }

    /// Whether this learner knows that the proposer has forged nothing. None if the proposal is malformed.
    pub fn vouches(
        &mut self,
        proposal: &Proposal,
        bytes_max: usize,
    ) -> Result<Option<bool>, AbciError> {
        let has_genesis_file = self.shared.options.genesis.has_file();
        let claims = Claims::of(&lock(&self.shared.mempool), proposal, has_genesis_file);
        let Some(claims) = claims else {
            return Ok(None);
        };
        if claims.is_lacking || claims.added.is_empty() {
            return Ok(Some(!claims.is_lacking));
        }
        let mut offer = Proposal {
            txs: claims.held.clone(),
            origins: Vec::new(),
            ..proposal.clone()
        };
        if claims.agree_with(&offer.txs, &self.prepare(&offer, bytes_max)?) {
            return Ok(Some(true));
        }
        // The application may have made the additions of entries that the proposal leaves out.
        offer.txs = self.reap(usize::MAX, bytes_max)?;
        let is_new = offer.txs != claims.held;
        Ok(Some(
            is_new && claims.agree_with(&offer.txs, &self.prepare(&offer, bytes_max)?),
        ))
    }

    /// The hash of the block, if the application accepts it. A block that it has just accepted does not go
    /// to it again.
    pub fn process(&mut self, proposal: &Proposal) -> Result<Option<Bytes>, AbciError> {
        let (genesis, block) = (&self.shared.options.genesis, self.block(proposal));
        let hash = &block.header.hash;
        if txs_bytes(&block.txs) > genesis.consensus_of(&block.header).txs_bytes_max() {
            return Ok(None);
        }
        let is_known = self.state.processed == Some((hash.clone(), true));
        if is_known || self.state.takes_proposals.contains(&Some(false)) {
            return Ok(Some(hash.clone()));
        }
        let request = requests::process_proposal(genesis, &block);
        let status = self.application.process(request);
        let is_accepted = match self.noting_failure((1, &block.txs), status)? {
            ProposalStatus::Accept => true,
            ProposalStatus::Unknown => !genesis.has_file(),
            ProposalStatus::Reject => false,
        };
        let before = self.state.processed.replace((hash.clone(), is_accepted));
        self.state.had_rival |= before.is_some_and(|(before, _)| before != hash);
        Ok(is_accepted.then(|| hash.clone()))
    }

    pub fn check_place(&self, proposal: &Proposal) -> Result<(), String> {
        let last = self.shared.latest();
        if proposal.genesis != self.shared.options.genesis.consensus.genesis {
            return Err("the nodes have different files genesis.json".to_owned());
        }
        if proposal.height != last.height + 1 || self.application.height != last.height {
            return Err("the learners are at another height".to_owned());
        }
        let signers = self.shared.signers();
        let limits = signers.map(|one| *one.configuration.limits());
        let error = limits.unwrap_or_default().clock_error_max_us;
        let (error, now, next) = (
            error.saturating_mul(2000),
            wall_time(self.asked_at),
            last.time + 1,
        );
        let times = match self.first_time(&last) {
            Some(time) => time..=time.min(now.saturating_add(error)),
            None => {
                now.saturating_sub(AGE_MAX.max(error)).max(next)
                    ..=now.saturating_add(error).max(next)
            }
        };
        let who = proposal.making.as_ref().map_or("gateway", |_| "maker");
        let wrong = || format!("the clock of the {who} differs from those of the nodes; set it");
        times
            .contains(&proposal.time)
            .then_some(())
            .ok_or_else(wrong)
    }

    /// The first block has the time of `genesis.json`.
    fn first_time(&self, last: &Header) -> Option<u64> {
        (last.is_genesis() && self.shared.options.genesis.has_file()).then_some(last.time)
    }

    fn owed(&self) -> Result<u32, AbciError> {
        let owed = self.shared.owed()?.len();
        Ok(owed.try_into().unwrap_or(u32::MAX))
    }

    fn block(&self, proposal: &Proposal) -> Block {
        let mut block = Block::proposed(&self.shared.latest(), proposal.clone(), 0);
        set_consensus(self.shared, self.application, &mut block.header);
        block
    }

    /// What the application makes of the offered transactions.
    fn prepare(&mut self, offer: &Proposal, bytes_max: usize) -> Result<Vec<Bytes>, AbciError> {
        let genesis = &self.shared.options.genesis;
        if self.state.takes_proposals[0] == Some(false) {
            return Ok(offer.txs.clone());
        }
        let request = requests::prepare_proposal(genesis, &self.block(offer), bytes_max);
        let chosen = self.application.prepare(request);
        let txs = self.noting_failure((0, &offer.txs), chosen)?;
        Ok(if txs.is_empty() && !genesis.has_file() {
            offer.txs.clone()
        } else {
            txs
        })
    }

    /// An application that was written for release 0.1.0 has no `genesis.json`, and may fail at both requests.
    fn noting_failure<T>(
        &mut self,
        (request, txs): (usize, &[Bytes]),
        answer: Result<T, AbciError>,
    ) -> Result<T, AbciError> {
        if answer.is_err() && !txs.is_empty() {
            self.shared
                .checker
                .lock()
                .on_failure(&self.shared.mempool, txs);
        }
        let takes = answer.is_ok() || self.shared.options.genesis.has_file();
        if !*self.state.takes_proposals[request].get_or_insert(takes) {
            let name = ["PrepareProposal", "ProcessProposal"][request];
            warn!(
                "the application failed at its first {name}, so it gets no more until this node restarts"
            );
        }
        answer
    }
}

fn txs_bytes(txs: &[Bytes]) -> usize {
    txs.iter().map(|tx| tx_bytes(tx)).sum()
}

fn exceeds(bytes: usize, bytes_max: usize) -> String {
    format!("PrepareProposal returns {bytes} bytes, although max_tx_bytes is {bytes_max}")
}
