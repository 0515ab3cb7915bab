//! The requests of gateways about their lease and their groups, and the answers.
//!
//! ```text
//! request    TAG | GroupRequest      a request of kind `Admin`, in postcard's format
//! question   MARK | request          a read without an order
//! ```
//!
//! The position of a variant is its number on the wire.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::execution::producers::wire::Place;
use crate::serialization::prefixed;

/// No other request of the kind `Admin` begins with this byte.
const TAG: u8 = b'g';
/// A question that begins with these bytes is not for the state machine.
const MARK: &[u8] = b"\0twostep/groups\0";

/// How long a renewal registers a gateway.
pub const LEASE: Duration = Duration::from_secs(10);
/// The longest metadata of a commit.
pub const METADATA_BYTES_MAX: usize = 4096;
/// A name of the DNS, a colon and a port.
pub const ADDRESS_BYTES_MAX: usize = 253 + 1 + 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRequest {
    Renew(Gateway),
    Leave(Gateway),
    Change {
        ticket: Ticket,
        name: String,
        action: Action,
    },
    /// A read.
    ShowTerm,
    /// A read.
    Show {
        name: String,
    },
    /// A read of some groups above this name. The answer is empty only if there are none.
    List {
        after: String,
    },
}

/// One process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateway {
    pub address: String,
    /// By its own clock, in nanoseconds since 1970.
    pub started: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    pub term: u64,
    /// It begins above 0.
    pub counter: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The group needs everything after the place. None stands for the beginning of the order, even if that is gone.
    Commit(Option<Place>, Position),
    Fence,
    Delete,
}

/// What a commit stores. The cluster does not interpret it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub offset: i64,
    pub metadata: String,
    /// Empty if the group has never had members.
    pub protocol_type: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupAnswer {
    Refused(GroupRefusal),
    /// Whether the group, or the gateway, existed before.
    Done {
        existed: bool,
    },
    Lease(LeaseState),
    Term(u64),
    Position(Option<Position>),
    /// Each with its protocol type.
    Names(Vec<(String, String)>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseState {
    pub term: u64,
    pub holder: String,
    /// When the holder's registration lapses, from the time of the renewal.
    pub left_ns: u64,
    /// The addresses of all gateways, ascending.
    pub gateways: Vec<String>,
}

/// Why a request has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRefusal {
    Malformed,
    /// The client may not read the order.
    Forbidden,
    /// A process that has started later has the address.
    Replaced,
    TooManyGateways,
    Deposed,
    /// A named consumer that is no group has the name.
    NameTaken,
    Outdated,
    TooOften,
    TooManyGroups,
    /// The place of the commit has expired.
    Expired,
}

impl GroupRequest {
    pub fn to_bytes(&self) -> Vec<u8> {
        prefixed(&[TAG], self)
    }

    pub fn parse(bytes: &[u8]) -> Option<GroupRequest> {
        let (request, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[TAG])?).ok()?;
        rest.is_empty().then_some(request)
    }

    pub fn to_question(&self) -> Vec<u8> {
        [MARK, &self.to_bytes()].concat()
    }

    pub fn parse_question(question: &[u8]) -> Option<GroupRequest> {
        GroupRequest::parse(question.strip_prefix(MARK)?)
    }
}

impl GroupAnswer {
    /// Replaces the content of `out`. Leaves out the last names of a list that exceeds `bytes_max`.
    pub(crate) fn write(mut self, bytes_max: usize, out: &mut Vec<u8>) {
        loop {
            out.clear();
            postcard::to_extend(&self, out).expect("memory takes any answer");
            match &mut self {
                GroupAnswer::Names(all) if out.len() > bytes_max && all.len() > 1 => {
                    all.truncate(all.len() / 2);
                }
                _ => return,
            }
        }
    }

    /// Ignores further bytes, so that a later version can add to an answer.
    pub fn parse(bytes: &[u8]) -> Option<GroupAnswer> {
        postcard::from_bytes(bytes).ok()
    }
}
