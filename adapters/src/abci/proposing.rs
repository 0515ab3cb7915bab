//! What a learner does before a block is ordered: CheckTx, PrepareProposal and ProcessProposal.

use std::time::{Instant, SystemTime};

use prost::Message;
use prost::bytes::Bytes;
use tendermint_proto::v0_38::abci::response_process_proposal::ProposalStatus;
use tendermint_proto::v0_38::abci::{CheckTxType, ResponseCheckTx};
use tracing::warn;

use super::application::Application;
use super::block::{Block, Header, tx_hash};
use super::consensus::{Consensus, tx_bytes};
use super::direct::{Prepared, Verdict};
use super::driver::{DriverState, set_consensus};
use super::error::AbciError;
use super::mempool::Admission;
use super::proposal::{Acceptance, Proposal};
use super::shared::{Shared, lock};
use super::{origins, requests};

/// What a proposal needs in a request beside its transactions.
const SIGNATURES_BYTES: usize = 4096;
/// How old the time of a block may be when a learner is asked about it. Nanoseconds.
const AGE_MAX: u64 = 30_000_000_000;

/// The outer error is a failure of the application, and the inner one a refusal.
type Outcome<T> = Result<Result<T, String>, AbciError>;

pub struct Proposer<'a> {
    pub shared: &'a Shared,
    pub application: &'a mut Application,
    pub state: &'a mut DriverState,
    /// When the question came.
    pub asked_at: SystemTime,
}

impl Proposer<'_> {
    /// `floor`: the gateway knew the blocks up to this height.
    pub fn submit(
        &mut self,
        txs: Vec<(u64, Bytes)>,
        floor: i64,
    ) -> Result<Vec<Verdict>, AbciError> {
        let (consensus, now) = (self.recheck()?, Instant::now());
        let (mempool, has_file) = (
            &mut self.state.mempool,
            self.shared.options.genesis.has_file(),
        );
        let (first, bytes_max) = (mempool.waiting().len(), consensus.txs_bytes_max());
        let admit = |(nonce, tx): (u64, Bytes)| {
            mempool.admit(
                (tx_hash(&tx), if has_file { 0 } else { nonce }),
                &tx,
                (bytes_max, floor),
                now,
            )
        };
        let admissions: Vec<_> = txs.into_iter().map(admit).collect();
        let mut checked = self.check(first, CheckTxType::New, &consensus)?.into_iter();
        let verdict = |admission| match admission {
            Admission::New => checked.next().expect("each new one was checked"),
            Admission::Overtaken => Ok(Bytes::new()),
            Admission::Refused(why) => Err(why),
        };
        Ok(admissions.into_iter().map(verdict).collect())
    }

    /// Repeats CheckTx after a Commit. Returns the parameters of the next block.
    pub fn recheck(&mut self) -> Result<Consensus, AbciError> {
        self.state.mempool.expire(Instant::now());
        let (genesis, mut next) = (&self.shared.options.genesis, Header::default());
        set_consensus(self.shared, self.application, &mut next);
        let consensus = next.consensus.unwrap_or_else(|| genesis.consensus.clone());
        if std::mem::take(&mut self.state.mempool.needs_recheck) {
            self.check(0, CheckTxType::Recheck, &consensus)?;
        }
        Ok(consensus)
    }

    /// Checks the transactions that wait from this place on, and drops those that fail.
    fn check(
        &mut self,
        first: usize,
        kind: CheckTxType,
        next: &Consensus,
    ) -> Result<Vec<Verdict>, AbciError> {
        let mempool = &mut self.state.mempool;
        let txs = mempool
            .waiting()
            .range(first..)
            .map(|entry| entry.tx.clone());
        let mut responses = self
            .application
            .check_all(self.shared, txs, kind)?
            .into_iter();
        let (mut verdicts, gas_max, bytes_max) = (Vec::new(), next.gas_max(), next.txs_bytes_max());
        mempool.retain_from(first, |entry| {
            let response: ResponseCheckTx = responses.next().expect("each has a response");
            entry.gas = response.gas_wanted.max(0);
            verdicts.push(match entry.gas {
                gas if response.code == 0 && gas > gas_max => Err(format!(
                    "gas wanted {gas} is greater than max gas {gas_max}"
                )),
                _ => Ok(response.encode_to_vec().into()),
            });
            response.code == 0 && entry.gas <= gas_max && tx_bytes(&entry.tx) <= bytes_max
        });
        Ok(verdicts)
    }

    /// Proposes the next block, and signs it.
    pub fn prepare(&mut self, time: u64, even_empty: bool) -> Outcome<Prepared> {
        let (shared, consensus) = (self.shared, self.recheck()?);
        let (last, genesis, mempool) = (
            shared.latest(),
            &shared.options.genesis,
            &self.state.mempool,
        );
        let idle = Prepared {
            height: last.height,
            proposal: None,
            leaves_some: false,
            takes_some: false,
        };
        let is_due = last.is_genesis() || even_empty || !mempool.waiting().is_empty();
        if !is_due || last.is_genesis() && time < last.time {
            return Ok(Ok(idle));
        }
        let limits = shared
            .signers()
            .map(|one| *one.configuration.limits())
            .unwrap_or_default();
        let request_bytes = (limits.request_bytes_max as usize).saturating_sub(SIGNATURES_BYTES);
        let limits = (consensus.txs_bytes_max(), consensus.gas_max());
        let (mut count, mut most) = (
            mempool.fitting(limits, request_bytes),
            mempool.fitting(limits, usize::MAX),
        );
        let empty = Proposal {
            genesis: genesis.consensus.genesis.clone(),
            height: last.height + 1,
            time: self.first_time(&last).unwrap_or(time.max(last.time + 1)),
            ..Proposal::default()
        };
        if let Err(why) = self.check_place(&empty) {
            return Ok(Err(why));
        }
        loop {
            let offered = self.state.mempool.waiting().range(..count);
            let mut proposal = Proposal {
                txs: offered.map(|entry| entry.tx.clone()).collect(),
                ..empty.clone()
            };
            proposal.txs = self.chosen(&proposal)?;
            let taken = origins::name(&mut self.state.mempool, &mut proposal, count);
            if taken == 0 && count < most {
                // What the application leaves out must not hide what waits behind it.
                count = most;
                continue;
            }
            let encoded = Bytes::from(proposal.encode_to_vec());
            match self.accept(proposal, &encoded, &consensus)? {
                Ok(acceptance) => {
                    let (proposal, takes_some) = (Some((encoded, acceptance)), taken > 0);
                    let leaves_some = taken < self.state.mempool.waiting().len();
                    return Ok(Ok(Prepared {
                        proposal,
                        leaves_some,
                        takes_some,
                        ..idle
                    }));
                }
                // Halving brings the transaction that spoils the block to the front.
                Err(_) if count > 1 => (count, most) = (count / 2, 0),
                Err(why) => {
                    if let Some(key) = self
                        .state
                        .mempool
                        .waiting()
                        .range(..count)
                        .next()
                        .map(|entry| entry.key)
                    {
                        warn!(
                            "this node drops the transaction {}: {why}",
                            hex::encode_upper(key.0)
                        );
                        self.state.mempool.retain_from(0, |entry| entry.key != key);
                    }
                    return Ok(Err(why));
                }
            }
        }
    }

    /// Signs the proposal of another learner, who may lie.
    pub fn process(&mut self, encoded: &Bytes) -> Outcome<Acceptance> {
        let consensus = self.recheck()?;
        let Ok(proposal) = Proposal::decode(encoded.clone()) else {
            return Ok(Err("the proposal is malformed".to_owned()));
        };
        let has_file = self.shared.options.genesis.has_file();
        match self
            .check_place(&proposal)
            .and_then(|()| Ok(origins::check(&self.state.mempool, &proposal, has_file)?))
        {
            Ok(gas) if gas <= consensus.gas_max() => self.accept(proposal, encoded, &consensus),
            Ok(_) => Ok(Err("the proposal exceeds max_gas".to_owned())),
            Err(why) => Ok(Err(why)),
        }
    }

    /// The first block has the time of `genesis.json`.
    fn first_time(&self, last: &Header) -> Option<u64> {
        (last.is_genesis() && self.shared.options.genesis.has_file()).then_some(last.time)
    }

    fn check_place(&self, proposal: &Proposal) -> Result<(), String> {
        let last = self.shared.latest();
        if proposal.genesis != self.shared.options.genesis.consensus.genesis {
            return Err("the nodes have different files genesis.json".to_owned());
        }
        if proposal.height != last.height + 1 || self.application.height != last.height {
            return Err("the learners are at another height".to_owned());
        }
        let since_1970 = self
            .asked_at
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let now = u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX);
        let limits = self
            .shared
            .signers()
            .map(|one| *one.configuration.limits())
            .unwrap_or_default();
        let (error, next) = (
            limits.clock_error_max_us.saturating_mul(2000),
            last.time + 1,
        );
        let times = match self.first_time(&last) {
            Some(time) => time..=time.min(now.saturating_add(error)),
            None => {
                now.saturating_sub(AGE_MAX.max(error)).max(next)
                    ..=now.saturating_add(error).max(next)
            }
        };
        let wrong = "the clock of the gateway differs from those of the nodes; set it";
        times
            .contains(&proposal.time)
            .then_some(())
            .ok_or_else(|| wrong.to_owned())
    }

    fn block(&self, proposal: Proposal) -> Block {
        let mut block = Block::proposed(&self.shared.latest(), proposal, 0);
        set_consensus(self.shared, self.application, &mut block.header);
        block
    }

    /// What the application makes of the offered transactions. One that was written for release 0.1.0
    /// has no `genesis.json`, and may fail at the request or answer nothing.
    fn chosen(&mut self, offer: &Proposal) -> Result<Vec<Bytes>, AbciError> {
        let genesis = &self.shared.options.genesis;
        if self.state.takes_proposals == Some(false) {
            return Ok(offer.txs.clone());
        }
        let request = requests::prepare_proposal(genesis, &self.block(offer.clone()));
        let chosen = self.application.prepare(request);
        if !*self
            .state
            .takes_proposals
            .get_or_insert(chosen.is_ok() || genesis.has_file())
        {
            warn!(
                "the application failed at its first PrepareProposal, so it gets no proposals until this node restarts"
            );
        }
        chosen.map(|txs| {
            if txs.is_empty() && !genesis.has_file() {
                offer.txs.clone()
            } else {
                txs
            }
        })
    }

    fn accept(
        &mut self,
        proposal: Proposal,
        encoded: &[u8],
        next: &Consensus,
    ) -> Outcome<Acceptance> {
        let (shared, genesis) = (self.shared, &self.shared.options.genesis);
        if proposal.txs.iter().map(|tx| tx_bytes(tx)).sum::<usize>() > next.txs_bytes_max() {
            return Ok(Err("the proposal exceeds max_tx_bytes".to_owned()));
        }
        if self.state.takes_proposals != Some(false) {
            let request = requests::process_proposal(genesis, &self.block(proposal));
            let status = self.application.process(request)?;
            if status == ProposalStatus::Reject
                || status == ProposalStatus::Unknown && genesis.has_file()
            {
                return Ok(Err("ProcessProposal rejects the block".to_owned()));
            }
        }
        let signer = shared.signers().zip(lock(&shared.identity).clone());
        let acceptance = signer.and_then(|(signers, identity)| signers.sign(&identity, encoded));
        Ok(acceptance.ok_or_else(|| "the node is no learner of its epoch".to_owned()))
    }
}
