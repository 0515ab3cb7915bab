//! The requests about the retention and about named consumers, and their answers.
//!
//! ```text
//! request    TAG | RetentionRequest      a request of kind `Admin`, in postcard's format
//! question   MARK | request              a read without an order
//! ```
//!
//! The position of a variant is its number on the wire. If a retention has an age and a size, a
//! `State` has only the age, and the size follows the answer.

use serde::{Deserialize, Serialize};
use twostep_protocol::__private::Rule;

use super::setting::{AdminSignature, Retention, RetentionChange, RetentionSetting};
use crate::execution::producers::wire::Place;
use crate::serialization::prefixed;

/// No request of an admin or a producer begins with this byte.
const TAG: u8 = b'r';
/// A question that begins with these bytes is not for the state machine.
const MARK: &[u8] = b"\0twostep/retention\0";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionRequest {
    /// Only an admin may send it.
    Set {
        change: RetentionChange,
        signatures: Vec<AdminSignature>,
    },
    /// The sender's consumer needs everything after this place. A digest is a text like a name.
    Commit {
        name: String,
        place: Place,
        digest: Option<String>,
    },
    /// Only an admin may name another client.
    Delete(ConsumerId),
    /// A read.
    Show,
    /// A read: what `Show` would answer right after a change to this setting.
    Preview(RetentionSetting),
    /// A read of some consumers above this one. The answer is empty only if there are none.
    List { after: ConsumerId },
    /// A commit that may move the consumer backwards. From protocol version 5 on.
    Rewind { name: String, place: Place },
    /// A deletion without a grace period. It also ends that of an earlier one. From version 5 on.
    Release(ConsumerId),
}

/// The replicas of one application are neighbours in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConsumerId {
    pub name: String,
    pub client: [u8; 16],
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionAnswer {
    Done,
    Deleted { existed: bool },
    State(RetentionState),
    Consumers(Vec<ConsumerState>),
    Refused(RetentionRefusal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionState {
    /// None if each node follows its own options.
    pub setting: Option<RetentionSetting>,
    pub changes: u64,
    /// The newest decree that has expired, or 0. Nodes may have deleted later ones before the setting.
    pub expired: u64,
    /// The agreed time of that decree. Nanoseconds.
    pub expired_time: u64,
    /// No later decree has an operation.
    pub newest_operation: u64,
    /// What the operations after `expired` count, without those from before protocol version 4.
    pub kept_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerState {
    pub id: ConsumerId,
    pub place: Place,
    /// The newest digest that it has reported.
    pub report: Option<Report>,
    /// From its place to the newest operation.
    pub lag_decrees: u64,
    /// About the agreed time of the next decree with an operation. None if there is none. Nanoseconds.
    pub waiting_since: Option<u64>,
    /// What the cluster keeps for it beyond the retention, rounded up to the next mark.
    pub held_bytes: u64,
    /// Whether an operation that it needs has expired.
    pub is_overrun: bool,
    pub is_diverged: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub place: Place,
    pub digest: String,
}

/// Why a request has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionRefusal {
    Malformed,
    /// The client is no admin, or may not read the order.
    Forbidden,
    TooFewSignatures,
    /// Another change came first.
    Number {
        next: u64,
    },
    /// The place is before the consumer's last one.
    Behind {
        last: Place,
    },
    Beyond {
        newest: u64,
    },
    Gone {
        expired: u64,
    },
    TooManyNames,
    TooOften,
}

impl RetentionRequest {
    pub fn to_bytes(&self) -> Vec<u8> {
        prefixed(&[TAG], self)
    }

    pub fn parse(bytes: &[u8]) -> Option<RetentionRequest> {
        let (request, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[TAG])?).ok()?;
        rest.is_empty().then_some(request)
    }

    /// Learners treat other requests as programs do that cannot parse them.
    pub fn is_known_in(&self, version: u32) -> bool {
        match self {
            RetentionRequest::Set { change, .. } => change.setting.retention.is_known_in(version),
            RetentionRequest::Preview(setting) => setting.retention.is_known_in(version),
            RetentionRequest::Rewind { .. } | RetentionRequest::Release(_) => {
                Rule::Members.holds_in(version)
            }
            _ => true,
        }
    }

    pub fn to_question(&self) -> Vec<u8> {
        [MARK, &self.to_bytes()].concat()
    }

    pub fn parse_question(question: &[u8]) -> Option<RetentionRequest> {
        RetentionRequest::parse(question.strip_prefix(MARK)?)
    }
}

impl RetentionAnswer {
    /// Replaces the content of `out`. Leaves out the last consumers of a list that exceeds `bytes_max`.
    pub(crate) fn write(mut self, bytes_max: usize, out: &mut Vec<u8>) {
        let size = self.retention_mut().and_then(Retention::take_size);
        loop {
            out.clear();
            postcard::to_extend(&self, out).expect("memory takes any answer");
            if let Some(size) = size {
                postcard::to_extend(&size, out).expect("memory takes any number");
            }
            match &mut self {
                RetentionAnswer::Consumers(all) if out.len() > bytes_max && all.len() > 1 => {
                    all.truncate(all.len() / 2);
                }
                _ => return,
            }
        }
    }

    pub fn parse(bytes: &[u8]) -> Option<RetentionAnswer> {
        let (mut answer, rest) = postcard::take_from_bytes::<RetentionAnswer>(bytes).ok()?;
        if let Some(retention) = answer.retention_mut() {
            retention.add_size(postcard::from_bytes(rest).ok());
        }
        Some(answer)
    }

    fn retention_mut(&mut self) -> Option<&mut Retention> {
        match self {
            RetentionAnswer::State(state) => Some(&mut state.setting.as_mut()?.retention),
            _ => None,
        }
    }
}
