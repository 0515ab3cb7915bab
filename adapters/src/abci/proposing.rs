//! PrepareProposal and ProcessProposal, which run before a block is ordered.

use std::time::{Instant, SystemTime};

use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::response_process_proposal::ProposalStatus;
use tracing::warn;
use twostep_engine::NodeId;

use super::application::Application;
use super::block::{Block, Header};
use super::consensus::tx_bytes;
use super::direct::Judgement;
use super::driver::{DriverState, last_outcome, next_consensus, set_consensus};
use super::envelope::{Approval, Room};
use super::error::AbciError;
use super::locks::lock;
use super::origins::{self, Claims};
use super::proposal::{Making, Proposal, Signers};
use super::requests;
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

    pub fn reap(&self) -> Result<Vec<Bytes>, AbciError> {
        self.shared.checker.lock().reap(&self.shared.mempool)
    }

    /// What the application makes of the first `count` of the reaped `txs`. `trim` may shorten that.
    ///
    /// What it leaves out must not hide what waits behind it. So if it takes none, it gets all `txs`. If it
    /// takes none of these, they go to the end of the mempool.
    pub fn choose(
        &mut self,
        empty: &Proposal,
        (txs, mut count): (&[Bytes], usize),
        trim: impl Fn(&mut Proposal),
    ) -> Result<Draft, AbciError> {
        loop {
            let mut proposal = Proposal {
                txs: txs[..count].to_vec(),
                ..empty.clone()
            };
            proposal.txs = self.prepare(&proposal)?;
            let taken = origins::name(&lock(&self.shared.mempool), &mut proposal, count);
            trim(&mut proposal);
            if taken > 0 || count == txs.len() {
                if taken == 0 {
                    let _checker = self.shared.checker.lock();
                    lock(&self.shared.mempool).defer(count);
                }
                return Ok(Draft {
                    proposal,
                    offered: count,
                    taken,
                });
            }
            count = txs.len();
        }
    }

    /// The block that this learner makes. The application gets at most `limit` transactions.
    pub fn make(
        &mut self,
        signers: &Signers,
        (me, next_maker): (NodeId, NodeId),
        limit: usize,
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
        let (room, mut txs) = (Room::of(signers, owed), self.reap()?);
        txs.truncate(limit.min(room.places()));
        if owed > 0 {
            txs.truncate(room.fitting(&txs));
        }
        let count = Some(room.fitting(&txs)).filter(|count| *count > 0);
        let offer = (&txs[..], count.unwrap_or(txs.len()));
        self.choose(&empty, offer, |one| room.trim(one)).map(Ok)
    }

    /// Judges the block of a maker, who may lie.
    pub fn approve(&mut self, proposal: &Proposal, maker: NodeId) -> Attempt<Judgement> {
        let shared = self.shared;
        let Some((signers, (me, identity))) = shared.signers().zip(shared.me()) else {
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
        let waits = (shared.waits_since(), Instant::now());
        let own = (me, learners.len());
        let mut turns = lock(&shared.turns);
        if !turns.permits(making, own, waits) {
            return Ok(Err("the learners wait for their turns".to_owned()));
        }
        turns.on_proposal(making, waits.1);
        drop(turns);
        if making.owed != self.owed()? || !Room::of(&signers, making.owed).takes(proposal) {
            return Ok(Ok(None));
        }
        let Some(vouches) = self.vouches(proposal)? else {
            return Ok(Ok(None));
        };
        let Some(hash) = self.process(proposal)? else {
            return Ok(Ok(None));
        };
        let approval = Approval::new(&signers, &identity, (&hash, vouches));
        lock(&shared.turns).seen = hash;
        Ok(Ok(approval))
    }

    /// Whether this learner knows that the proposer has forged nothing. None if the proposal is malformed
    /// or exceeds `max_gas`.
    pub fn vouches(&mut self, proposal: &Proposal) -> Result<Option<bool>, AbciError> {
        let has_genesis_file = self.shared.options.genesis.has_file();
        let gas_max = next_consensus(self.shared, self.application).gas_max();
        let claims = Claims::of(&lock(&self.shared.mempool), proposal, has_genesis_file);
        let Some(claims) = claims.filter(|claims| claims.gas <= gas_max) else {
            return Ok(None);
        };
        if claims.is_lacking || !claims.need_comparing() {
            return Ok(Some(!claims.is_lacking));
        }
        let own = self.prepare(&Proposal {
            txs: claims.held.clone(),
            origins: Vec::new(),
            ..proposal.clone()
        })?;
        Ok(Some(claims.agree_with(&own)))
    }

    /// The hash of the block, if the application accepts it. A block that it has just accepted does not go
    /// to it again.
    pub fn process(&mut self, proposal: &Proposal) -> Result<Option<Bytes>, AbciError> {
        let (genesis, block) = (&self.shared.options.genesis, self.block(proposal));
        let (hash, bytes) = (&block.header.hash, block.txs.iter().map(|tx| tx_bytes(tx)));
        if bytes.sum::<usize>() > genesis.consensus_of(&block.header).txs_bytes_max() {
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

    /// Drops the oldest transaction, because no block with it is accepted.
    pub fn drop_oldest(shared: &Shared, why: &str) {
        let (_checker, mut is_first) = (shared.checker.lock(), true);
        lock(&shared.mempool).retain_from(0, |entry| {
            if is_first {
                let hash = hex::encode_upper(entry.key.0);
                warn!("this node drops the transaction {hash}: {why}");
            }
            !std::mem::take(&mut is_first)
        });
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
    fn prepare(&mut self, offer: &Proposal) -> Result<Vec<Bytes>, AbciError> {
        let genesis = &self.shared.options.genesis;
        if self.state.takes_proposals[0] == Some(false) {
            return Ok(offer.txs.clone());
        }
        let request = requests::prepare_proposal(genesis, &self.block(offer));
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
