//! What can be wrong with the bytes of a bundle or batch.

use thiserror::Error;

use crate::message::error::LengthError;
use crate::message::reader;

pub(super) type Reader<'a> = reader::Reader<'a, Malformed>;

/// Why bytes are not a bundle or batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Malformed {
    #[error("the bytes end in the middle of a {0}")]
    Truncated(&'static str),
    #[error("{0} bytes follow the last request or bundle")]
    Trailing(usize),
    #[error("{found} is not a valid kind of {what}")]
    Kind { what: &'static str, found: u8 },
    #[error("{what} of {found} is above the limit of {limit}")]
    Limit {
        what: &'static str,
        found: usize,
        limit: usize,
    },
    #[error("a bundle holds no request")]
    Empty,
    #[error("an Open must be signed, name a decree in place of a session and carry no operation")]
    Open,
    #[error("a request to close a session carries an operation")]
    Close,
}

impl LengthError for Malformed {
    fn truncated(what: &'static str) -> Malformed {
        Malformed::Truncated(what)
    }

    fn trailing(bytes: usize) -> Malformed {
        Malformed::Trailing(bytes)
    }
}

impl Malformed {
    pub(super) fn above(what: &'static str, found: usize, limit: usize) -> Result<(), Malformed> {
        if found > limit {
            return Err(Malformed::Limit { what, found, limit });
        }
        Ok(())
    }
}
