//! What a store must offer to be an agent.

use std::io;
use std::time::Duration;

const CALL_WITHIN: Duration = Duration::from_secs(10);

/// The content of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// As they were written.
    pub bytes: Vec<u8>,
    /// Differs for different bytes of one key, as an ETag does.
    pub version: String,
}

/// A durable, linearizable map with a conditional write. Keys are relative paths.
///
/// Each call must end in bounded time. A write whose call failed or was dropped may still happen
/// later, if its condition holds then.
pub trait Memory {
    /// None if the key was never written.
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>>;

    /// Writes if the key has the `expected` version, or none. True says that it did so.
    async fn swap(&self, key: &str, expected: Option<String>, bytes: Vec<u8>) -> io::Result<bool>;
}

/// Gives one call of a [`Memory`] its deadline. It needs a tokio runtime with timers.
///
/// # Cancel safety
/// A drop also drops `call`.
pub async fn in_time<T>(call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| Err(no_answer(CALL_WITHIN));
    tokio::time::timeout(CALL_WITHIN, call)
        .await
        .unwrap_or_else(late)
}

pub(super) fn no_answer(within: Duration) -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        format!("no answer within {within:?}"),
    )
}
