//! The direct questions of gateways and makers to each learner, and their answers, in postcard's format.

use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::block::Outcome;
use super::envelope::Approval;
use super::proposal::Acceptance;

pub const READ_ONLY: &str = "the gateway's client may only read";
/// Ends the refusal of a learner whose application may have kept a transaction in its own mempool.
pub const DURING_CHECK: &str = " during CheckTx";

#[derive(Debug, Serialize, Deserialize)]
pub struct Ask {
    /// The learner answers once it has this height.
    pub floor: i64,
    pub topic: Topic,
}

/// An answer is `Result<Bytes, String>`. The bytes are as each topic says.
#[derive(Debug, Serialize, Deserialize)]
pub enum Topic {
    /// Transactions for the mempool, each with its nonce. A [`Verdict`] for each.
    Submit(Vec<(u64, Bytes)>),
    /// Asks for the next block, with this time. [`Prepared`], which has no proposal if nodes make the blocks.
    Prepare {
        time: u64,
        even_empty: bool,
    },
    /// An encoded proposal of another learner. An [`Acceptance`].
    Process(Bytes),
    /// The learner answers with [`Unconfirmed`]. The number limits its transactions.
    Unconfirmed(usize),
    /// `ResponseCheckTx`.
    CheckTx(Bytes),
    /// `ResponseInfo`.
    Info,
    /// An encoded `RequestQuery`. `ResponseQuery`.
    Query(Bytes),
    /// `RequestInitChain`.
    Genesis,
    /// [`Found`], up to the floor.
    Search(Search),
    /// The block of this height, and its `ResponseFinalizeBlock`.
    Block(i64),
    Response(i64),
    /// [`Tip`], and since release 0.4.0 whether the next block is long overdue.
    /// This topic and those below are of protocol version 3.
    Tip,
    /// `ChainStatus`, whose latest block is that of the floor.
    Status,
    /// The asker wants a block after this height. With `turn` it is a learner that wants to make one. [`Tip`].
    Want {
        height: i64,
        turn: bool,
    },
    /// The encoded proposal of a maker. [`Judgement`].
    Approve(Bytes),
}

/// The newest block that a learner's application has committed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Tip {
    pub height: i64,
    pub outcome: Outcome,
    /// Whether the application is connected, and no block is halted.
    pub is_up: bool,
    /// Whether the learner knows that no quorum has its outcome.
    pub has_diverged: bool,
}

/// None if the block is at fault.
pub type Judgement = Option<Approval>;

/// `ResponseCheckTx`, or why the application did not get the transaction.
pub type Verdict = Result<Bytes, String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Prepared {
    /// Of the learner's newest block.
    pub height: i64,
    /// None if no block is due.
    pub proposal: Option<(Bytes, Acceptance)>,
    /// Whether the proposal leaves transactions in the mempool, and whether it takes any.
    pub leaves_some: bool,
    pub takes_some: bool,
}

impl Prepared {
    pub fn idle(height: i64) -> Prepared {
        Prepared {
            height,
            proposal: None,
            leaves_some: false,
            takes_some: false,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Unconfirmed {
    pub total: usize,
    pub total_bytes: usize,
    pub txs: Vec<Bytes>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Search {
    pub query: String,
    pub of_blocks: bool,
    pub is_descending: bool,
    pub skip: usize,
    pub count: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Found {
    pub total: usize,
    /// Heights, and the places of transactions in their blocks.
    pub places: Vec<(i64, usize)>,
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("memory takes any message")
}
