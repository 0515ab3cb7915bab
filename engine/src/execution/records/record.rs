//! A record as programs send and get it.

use crate::types::{ClientId, Decree, Timestamp};

/// An operation with a key and headers. State machines get only its value.
///
/// ```
/// use twostep_engine::Record;
///
/// let paid = Record::new("pay bob 10").with_key("bob").with_header("trace", "7f3a");
/// let deleted = Record::null().with_key("bob");
/// assert_eq!((paid.operation(), deleted.operation()), (&b"pay bob 10"[..], &b""[..]));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// It means nothing to the cluster, and is no idempotency key.
    pub key: Option<Vec<u8>>,
    /// None is a null value.
    pub value: Option<Vec<u8>>,
    /// Names and values. They keep their order, and a name may repeat.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// A record that the cluster has executed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OrderedRecord {
    /// The decree that ordered it.
    pub decree: Decree,
    /// Its place in that decree. [`Client::cursor`](crate::Client::cursor) makes a cursor of both.
    pub index: u32,
    /// None if it was ordered before protocol version 5.
    pub offset: Option<u64>,
    /// The client that sent it.
    pub client: ClientId,
    /// The agreed time of the decree.
    pub time: Timestamp,
    /// A plain operation is a record without a key and headers.
    pub record: Record,
}

impl Record {
    /// A record without a key and headers.
    pub fn new(value: impl Into<Vec<u8>>) -> Record {
        Record {
            value: Some(value.into()),
            ..Record::null()
        }
    }

    /// The same with a null value.
    pub fn null() -> Record {
        Record {
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Vec<u8>>) -> Record {
        self.key = Some(key.into());
        self
    }

    /// Adds a header after the others.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<Vec<u8>>) -> Record {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    /// What state machines get. A null value is an empty operation.
    pub fn operation(&self) -> &[u8] {
        self.value.as_deref().unwrap_or_default()
    }
}
