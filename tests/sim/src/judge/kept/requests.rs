//! The executed requests about the retention and about named consumers, each with its answer.

use super::Setting;
use crate::judge::Place;

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Set {
        setting: Setting,
        number: u64,
        /// Whether enough admins have signed this setting and this number.
        is_signed: bool,
        is_done: bool,
    },
    Show {
        setting: Option<Setting>,
        /// The newest decree with an expired operation.
        expired: u64,
    },
    Commit {
        consumer: ConsumerName,
        place: Place,
        digest: Option<String>,
        answer: CommitAnswer,
    },
    Delete {
        consumer: ConsumerName,
        /// Whether the consumer's own client or an admin has sent it.
        is_allowed: bool,
        /// None if it was refused.
        existed: Option<bool>,
    },
    /// All consumers, ascending.
    List(Vec<Listed>),
    Revoke {
        client: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConsumerName {
    pub name: String,
    pub client: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitAnswer {
    Done,
    Behind { last: Place },
    Beyond,
    Gone,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Listed {
    pub consumer: ConsumerName,
    pub place: Place,
    /// Its newest digest.
    pub report: Option<Report>,
    pub lag_decrees: u64,
    pub is_overrun: bool,
    pub is_diverged: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub place: Place,
    pub digest: String,
}
