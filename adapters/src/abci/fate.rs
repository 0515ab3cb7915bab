//! Asks the learners what became of a block.

use prost::Message;
use twostep_engine::client::{Client, Freshness, ReadError};

use super::block::{Header, Question, RecordKind};

/// What f+1 learners say about a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockFate {
    /// The application got its transactions.
    Executed,
    /// The application got it without its transactions.
    Skipped,
    /// They execute, and have no block of this height.
    Missing,
}

/// None if the learners give no f+1 equal answers in time, as when they wait for their applications.
///
/// # Errors
/// [`ReadError`].
///
/// # Cancel safety
/// A drop changes nothing. The next call starts over.
pub async fn block_fate(client: &Client, height: u64) -> Result<Option<BlockFate>, ReadError> {
    let limit = client.cluster().configuration.limits().reply_bytes_max;
    let question = Question::Record {
        kind: RecordKind::Block,
        height: height.try_into().unwrap_or(i64::MAX),
        offset: 0,
        length: limit.try_into().unwrap_or(u16::MAX),
    };
    let question = postcard::to_vec(&question).map_err(|_| ReadError::NoAnswer)?;
    let answer = client.try_read(question, Freshness::Fresh).await?;
    Ok(answer.map(|answer| {
        // A block begins with the tag of its header.
        match answer.reply.get(1..).map(Header::decode_length_delimited) {
            Some(Ok(header)) if header.is_fatal => BlockFate::Skipped,
            Some(Ok(_)) => BlockFate::Executed,
            _ => BlockFate::Missing,
        }
    }))
}
