//! Blocks, and what a gateway may ask about them by a read.

use prost::Message;
use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};
use tendermint_proto::google::protobuf::Timestamp;
use tendermint_proto::v0_38::abci::{ExecTxResult, ResponseFinalizeBlock};

use super::consensus::{Consensus, Updates, Validator, sha256, validators_hash};
use super::proposal::{Making, Origin, Proposal};

const NS_PER_S: u64 = 1_000_000_000;

pub type TxHash = [u8; 32];
/// Names a transaction in the mempools: its hash, and the nonce of its [`Origin`].
pub type TxKey = (TxHash, u64);

/// See [`Block::outcome`].
pub type Outcome = [u8; 32];

pub fn tx_hash(tx: &[u8]) -> TxHash {
    sha256(tx)
}

/// As CometBFT writes hashes.
pub fn hex(bytes: impl AsRef<[u8]>) -> String {
    let mut digits = vec![0; 2 * bytes.as_ref().len()];
    hex::encode_to_slice(bytes, &mut digits).expect("each byte has two digits");
    digits.make_ascii_uppercase();
    String::from_utf8(digits).expect("digits are text")
}

pub fn key_of(tx: &[u8], origin: Option<&Origin>) -> TxKey {
    let hash = origin.and_then(Origin::original);
    (
        hash.unwrap_or_else(|| tx_hash(tx)),
        origin.map_or(0, |origin| origin.nonce),
    )
}

/// Since 1970. An earlier time is 0.
pub fn nanoseconds(time: &Timestamp) -> u64 {
    let seconds = u64::try_from(time.seconds).ok();
    seconds.map_or(0, |seconds| {
        seconds.min(u64::MAX / NS_PER_S - 1) * NS_PER_S + u64::from(time.nanos.cast_unsigned())
    })
}

/// The result of a transaction that the application does not get.
pub fn own_result(log: &str) -> ExecTxResult {
    ExecTxResult {
        code: 1,
        codespace: "twostep".to_owned(),
        log: log.to_owned(),
        ..ExecTxResult::default()
    }
}

/// Equal at all correct learners.
#[derive(Clone, PartialEq, Message)]
pub struct Header {
    #[prost(int64, tag = "1")]
    pub height: i64,
    #[prost(uint64, tag = "2")]
    pub decree: u64,
    /// That of the proposal, or else the agreed time. Nanoseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub time: u64,
    /// Of the block before with its results, the time and the transactions.
    #[prost(bytes = "bytes", tag = "4")]
    pub hash: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub last_hash: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub last_app_hash: Bytes,
    /// After this block. Empty if the application gives none.
    #[prost(bytes = "bytes", tag = "7")]
    pub app_hash: Bytes,
    /// Whether the block is skipped: the application gets it without its transactions.
    #[prost(bool, tag = "8")]
    pub is_fatal: bool,
    /// None in a chain that began in protocol version 1.
    #[prost(message, optional, tag = "9")]
    pub consensus: Option<Consensus>,
    #[prost(message, optional, tag = "10")]
    pub updates: Option<Updates>,
    /// Whether it came as a proposal.
    #[prost(bool, tag = "11")]
    pub is_proposed: bool,
    /// None unless a node made the block, as in protocol version 3.
    #[prost(message, optional, tag = "12")]
    pub making: Option<Making>,
    /// Whether the block lacks its results. It is the last one of a snapshot.
    #[prost(bool, tag = "13")]
    pub is_pending: bool,
    /// The height of a large block whose transactions the followers still lack, or 0.
    #[prost(int64, tag = "14")]
    pub owed_height: i64,
}

/// Equal at all correct learners.
#[derive(Clone, PartialEq, Message)]
pub struct Block {
    #[prost(message, required, tag = "1")]
    pub header: Header,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub txs: Vec<Bytes>,
    /// One for each transaction, without logs and events: ABCI lets those differ.
    #[prost(message, repeated, tag = "3")]
    pub results: Vec<ExecTxResult>,
    /// One for each transaction, or none.
    #[prost(message, repeated, tag = "4")]
    pub origins: Vec<Origin>,
}

impl Header {
    pub fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.encode_to_vec()).into()
    }

    /// Whether it stands before the first block.
    pub fn is_genesis(&self) -> bool {
        self.hash.is_empty()
    }

    /// The newest height that the application's snapshot may have in an image. The blocks before that go.
    pub fn snapshot_height(&self) -> i64 {
        match self.owed_height {
            0 => self.certified_height(),
            owed => owed.min(self.certified_height()),
        }
    }

    /// The newest height whose results count as those of the chain, if this is the newest block. The
    /// results of a block that a node made count once the next block names them.
    pub fn certified_height(&self) -> i64 {
        self.height - i64::from(self.making.is_some())
    }

    pub fn consensus_after(&self) -> Option<Consensus> {
        let updates = self.updates.clone().unwrap_or_default();
        Some(self.consensus.as_ref()?.after(&updates))
    }

    pub fn timestamp(&self) -> Timestamp {
        Timestamp {
            seconds: (self.time / NS_PER_S).cast_signed(),
            nanos: (self.time % NS_PER_S) as i32,
        }
    }
}

impl Block {
    /// The next block, still without validators and results.
    pub fn after(last: &Header, decree: u64, time: u64, txs: Vec<Bytes>) -> Block {
        let header = Header {
            decree,
            time,
            ..Header::default()
        };
        Block {
            header,
            txs,
            ..Block::default()
        }
        .chained(last)
    }

    /// The same for a proposal. ProcessProposal gets its hash, so that does not cover the decree.
    pub fn proposed(last: &Header, proposal: Proposal, decree: u64) -> Block {
        let own_hash = proposal.making.is_some().then(|| proposal.hash());
        let Proposal {
            time,
            txs,
            origins,
            making,
            ..
        } = proposal;
        let header = Header {
            time,
            hash: own_hash.map(Bytes::from_owner).unwrap_or_default(),
            is_proposed: true,
            making,
            ..Header::default()
        };
        let mut block = Block {
            header,
            txs,
            origins,
            results: Vec::new(),
        }
        .chained(last);
        block.header.decree = decree;
        block
    }

    fn chained(mut self, last: &Header) -> Block {
        self.header.height = last.height + 1;
        (self.header.last_hash, self.header.last_app_hash) =
            (last.hash.clone(), last.app_hash.clone());
        self.header.owed_height = match &self.header.making {
            Some(making) => i64::from(making.is_large) * self.header.height,
            None => last.owed_height,
        };
        if self.header.making.is_none() {
            let hash = blake3::keyed_hash(&last.digest(), &self.encode_to_vec());
            self.header.hash = Bytes::copy_from_slice(hash.as_bytes());
        }
        self
    }

    fn original(&self, place: usize) -> Option<TxHash> {
        self.origins.get(place)?.original()
    }

    pub fn key(&self, place: usize) -> TxKey {
        key_of(&self.txs[place], self.origins.get(place))
    }

    /// Those that have passed a mempool. Operations that are no proposals have not.
    pub fn passed_txs(&self) -> &[Bytes] {
        if self.header.is_proposed {
            &self.txs
        } else {
            &[]
        }
    }

    /// A digest of the block's hash, and of all results that CometBFT compares: the app hash; the code,
    /// data and gas of each transaction; the next validators; the limits of a block; the app version.
    pub fn outcome(&self) -> Outcome {
        let mut hasher = blake3::Hasher::new_derive_key("twostep results of a block");
        let mut add = |bytes: &[u8]| {
            hasher.update(&(bytes.len() as u64).to_le_bytes());
            hasher.update(bytes);
        };
        add(&self.header.hash);
        add(&self.header.app_hash);
        let next = self.header.consensus_after().unwrap_or_default();
        add(&validators_hash(next.next_validators()));
        add(&next.params.block.unwrap_or_default().encode_to_vec());
        add(&next.params.version.unwrap_or_default().encode_to_vec());
        let mut results = Vec::new();
        for result in &self.results {
            deterministic(result)
                .encode_length_delimited(&mut results)
                .expect("a vector grows");
        }
        add(&results);
        hasher.finalize().into()
    }

    pub fn without_results(mut self) -> Block {
        self.results.clear();
        self.header.app_hash.clear();
        (self.header.updates, self.header.is_pending) = (None, true);
        self
    }

    /// The hashes under which clients find a transaction.
    pub fn tx_hashes(&self, place: usize) -> impl Iterator<Item = TxHash> + use<> {
        [tx_hash(&self.txs[place])]
            .into_iter()
            .chain(self.original(place))
    }

    /// Takes what is deterministic in a response. A missing result means success.
    pub fn set_results(&mut self, response: &ResponseFinalizeBlock) {
        let fatal =
            || own_result("not executed: a transaction of this block crashes the application");
        let missing = self.header.is_fatal.then(fatal).unwrap_or_default();
        let updates = Updates {
            validators: response
                .validator_updates
                .iter()
                .filter_map(Validator::of)
                .collect(),
            params: response.consensus_param_updates.clone(),
        };
        self.header.updates = self.header.consensus.is_some().then_some(updates);
        self.results = response.tx_results.iter().map(deterministic).collect();
        self.results.resize(self.txs.len(), missing);
        self.header.app_hash = Bytes::copy_from_slice(&response.app_hash);
        self.header.is_pending = false;
    }
}

fn deterministic(result: &ExecTxResult) -> ExecTxResult {
    ExecTxResult {
        code: result.code,
        data: result.data.clone(),
        gas_wanted: result.gas_wanted,
        gas_used: result.gas_used,
        ..ExecTxResult::default()
    }
}

/// An unordered read, in postcard's format. The answers are in that of protobuf.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Question<'a> {
    /// Answered with a [`ChainStatus`].
    Status,
    Info,
    CheckTx(&'a [u8]),
    /// An encoded `RequestQuery`.
    Query(&'a [u8]),
    /// At most `length` bytes of a stored record. No bytes if the store lacks it.
    Record {
        kind: RecordKind,
        height: i64,
        offset: usize,
        length: u16,
    },
    /// As `Status`, without the oldest block. From protocol version 2 on.
    Tip,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum RecordKind {
    Block,
    /// The application's whole `ResponseFinalizeBlock`.
    Response,
}

#[derive(Clone, PartialEq, Message)]
pub struct ChainStatus {
    /// The oldest block that the learner serves.
    #[prost(message, required, tag = "1")]
    pub earliest: Header,
    #[prost(message, required, tag = "2")]
    pub latest: Header,
}

#[cfg(test)]
mod tests {
    use tendermint_proto::v0_38::abci::Event;
    use tendermint_proto::v0_38::types::{BlockParams, ConsensusParams, EvidenceParams};

    use super::*;

    fn outcome(change: impl FnOnce(&mut ResponseFinalizeBlock)) -> Outcome {
        let update = |name| {
            let key = vec![name; 32].into();
            Validator { key, power: 1 }.to_update()
        };
        let mut response = ResponseFinalizeBlock {
            tx_results: vec![ExecTxResult::default()],
            validator_updates: vec![update(1), update(2)],
            ..ResponseFinalizeBlock::default()
        };
        change(&mut response);
        let mut block = Block::after(&Header::default(), 1, 1, vec!["tx".into()]);
        block.header.consensus = Some(Consensus::default());
        block.set_results(&response);
        block.outcome()
    }

    #[test]
    fn an_outcome_covers_what_cometbft_compares_and_nothing_else() {
        let params = |block, evidence| ConsensusParams {
            block,
            evidence,
            ..ConsensusParams::default()
        };
        let evidence = Some(EvidenceParams {
            max_bytes: 7,
            ..EvidenceParams::default()
        });
        let limits = Some(BlockParams {
            max_bytes: 7,
            max_gas: 7,
        });
        let usual = outcome(|_| {});
        let same = [
            outcome(|it| it.validator_updates.reverse()),
            outcome(|it| it.events.push(Event::default())),
            outcome(|it| it.tx_results[0].log.push('x')),
            outcome(|it| it.tx_results[0].codespace.push('x')),
            outcome(|it| it.consensus_param_updates = Some(params(None, evidence))),
        ];
        assert_eq!(same, [usual; 5]);
        let others = [
            outcome(|it| it.app_hash = "x".into()),
            outcome(|it| it.tx_results[0].code = 1),
            outcome(|it| it.tx_results[0].data = "x".into()),
            outcome(|it| it.tx_results[0].gas_used = 1),
            outcome(|it| it.tx_results[0].gas_wanted = 1),
            outcome(|it| it.validator_updates[0].power = 2),
            outcome(|it| it.consensus_param_updates = Some(params(limits, None))),
        ];
        assert!(!others.contains(&usual));
    }
}
