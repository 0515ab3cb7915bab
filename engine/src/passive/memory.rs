//! What a store must offer to be an agent.

use std::io;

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
