//! The direct questions of a gateway to each learner, and their answers, in postcard's format.

use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::proposal::Acceptance;

pub const READ_ONLY: &str = "the gateway's client may only read";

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
    /// Asks for the next block, with this time. [`Prepared`].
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
}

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
    postcard::to_stdvec(value).expect("memory takes any message")
}
