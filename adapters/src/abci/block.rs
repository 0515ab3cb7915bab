//! Blocks, and what a gateway may ask about them. A decree with new operations is one block.

use prost::Message;
use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};
use tendermint_proto::google::protobuf::Timestamp;
use tendermint_proto::v0_38::abci::{ExecTxResult, ResponseFinalizeBlock};

/// The code of all transactions in a block that is skipped. Its codespace is `twostep`.
const CODE_FATAL: u32 = 1;

/// Equal at all correct learners.
#[derive(Clone, PartialEq, Message)]
pub struct Header {
    #[prost(int64, tag = "1")]
    pub height: i64,
    #[prost(uint64, tag = "2")]
    pub decree: u64,
    /// The agreed time. Nanoseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub time: u64,
    /// Of the header before, the time and the transactions.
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
}

impl Header {
    pub fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.encode_to_vec()).into()
    }

    pub fn timestamp(&self) -> Timestamp {
        const NS_PER_S: u64 = 1_000_000_000;
        Timestamp {
            seconds: (self.time / NS_PER_S).cast_signed(),
            nanos: (self.time % NS_PER_S) as i32,
        }
    }
}

impl Block {
    /// The next block, still without results.
    pub fn after(last: &Header, decree: u64, time: u64, txs: Vec<Bytes>) -> Block {
        let header = Header {
            height: last.height + 1,
            decree,
            time,
            last_hash: last.hash.clone(),
            last_app_hash: last.app_hash.clone(),
            ..Header::default()
        };
        let mut block = Block {
            header,
            txs,
            results: Vec::new(),
        };
        block.header.hash = Bytes::copy_from_slice(
            blake3::keyed_hash(&last.digest(), &block.encode_to_vec()).as_bytes(),
        );
        block
    }

    /// Takes what is deterministic in a response. A missing result means success.
    pub fn set_results(&mut self, response: &ResponseFinalizeBlock) {
        let deterministic = |result: &ExecTxResult| ExecTxResult {
            code: result.code,
            data: result.data.clone(),
            gas_wanted: result.gas_wanted,
            gas_used: result.gas_used,
            ..ExecTxResult::default()
        };
        let mut missing = ExecTxResult::default();
        if self.header.is_fatal {
            (missing.code, missing.codespace) = (CODE_FATAL, "twostep".to_owned());
            missing.log =
                "not executed: a transaction of this block crashes the application".to_owned();
        }
        self.results = response.tx_results.iter().map(deterministic).collect();
        self.results.resize(self.txs.len(), missing);
        self.header.app_hash = Bytes::copy_from_slice(&response.app_hash);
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
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum RecordKind {
    Block,
    /// The application's whole `ResponseFinalizeBlock`.
    Response,
}

#[derive(Clone, PartialEq, Message)]
pub struct ChainStatus {
    /// The oldest block that every learner has.
    #[prost(message, required, tag = "1")]
    pub earliest: Header,
    #[prost(message, required, tag = "2")]
    pub latest: Header,
}
