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
    /// A commit that may move backwards.
    Rewind {
        consumer: ConsumerName,
        place: Place,
        answer: CommitAnswer,
    },
    /// The commit of a group, which may name any place.
    Move {
        consumer: ConsumerName,
        place: Place,
    },
    Delete {
        consumer: ConsumerName,
        /// Whether its sender has that right.
        is_allowed: bool,
        /// Whether the place of the consumer must hold the order for the grace period.
        has_grace: bool,
        /// None if it was refused.
        existed: Option<bool>,
    },
    /// A deletion that also ends the grace.
    Release {
        consumer: ConsumerName,
        is_allowed: bool,
        existed: Option<bool>,
    },
    /// The same with the admins' signatures, for one consumer of a client or for all.
    ReleaseAll {
        client: String,
        name: Option<String>,
    },
    /// All consumers, ascending.
    List(Vec<Listed>),
    Revoke {
        client: String,
        has_grace: bool,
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
