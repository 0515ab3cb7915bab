//! Why bytes are not a message.

use thiserror::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    #[error("no message has the tag {0}")]
    Tag(u8),
    #[error("the bytes end in the middle of {0}")]
    Truncated(&'static str),
    #[error("{0} bytes follow the message")]
    Trailing(usize),
    #[error("{what}: {found} is above the limit of {limit}")]
    Limit {
        what: &'static str,
        found: u64,
        limit: u64,
    },
    #[error("{found} is not a valid {what}")]
    Case { what: &'static str, found: u8 },
    #[error("{0} are not strictly ascending")]
    Order(&'static str),
}

pub(super) trait LengthError {
    /// The bytes end in the middle of `what`.
    fn truncated(what: &'static str) -> Self;
    /// This many bytes follow the last part.
    fn trailing(bytes: usize) -> Self;
}

impl LengthError for WireError {
    fn truncated(what: &'static str) -> WireError {
        WireError::Truncated(what)
    }

    fn trailing(bytes: usize) -> WireError {
        WireError::Trailing(bytes)
    }
}
