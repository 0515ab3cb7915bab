//! The requests about the cluster itself from protocol version 5 on, and their answers.
//!
//! ```text
//! request    TAG | ClusterRequest      a request of kind `Admin`, in postcard's format
//! question   MARK | request            a read without an order
//! ```
//!
//! Followers and proofs of all releases ignore the kind `Admin`, and could not read a new kind.
//!
//! The position of a variant is its number on the wire. So a new request, edit, answer or refusal is
//! a new variant at the end. If it comes with a later protocol version, learners must answer it with
//! `Malformed` before that version, as programs that cannot parse it do.

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Signable};

use super::edits::{Edit, NewKeys};
use super::history::Entry;
use super::members::{ClientName, Member};
use super::retention::setting::AdminSignature;
use super::settings::AgreedSettings;
use super::usage::ClientUsage;
use crate::serialization::prefixed;
use crate::types::ClientId;

/// No earlier request of the kind `Admin` begins with this byte.
const TAG: u8 = b'c';
/// A question that begins with these bytes is not for the state machine.
const MARK: &[u8] = b"\0twostep/cluster\0";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRequest {
    /// Only an admin may send it.
    Change {
        change: ClusterChange,
        signatures: Vec<AdminSignature>,
    },
    /// A read about the sender. Busy learners would not agree on a number.
    IsQuotaFull,
    /// A read of some clients above this one, for admins. The answer is empty only if there are none.
    ListUsage { after: [u8; 16] },
    /// A read.
    ShowSettings,
    /// An admin alone gives a client of its own member new keys.
    Rekey {
        /// One more than the changes that the member has made alone.
        number: u64,
        client: ClientId,
        new: NewKeys,
    },
    /// A read of some members whose names are above this one. The answer is empty only if there are none.
    ListMembers { after: String },
    /// A read of some clients above this one that have a name or new keys. The answer is empty only
    /// if there are none.
    ListNames { after: ClientId },
    /// The same for the entries of the history above this position.
    ListHistory { after: u64 },
}

/// What admins sign. Learners make all edits, in this order, or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterChange {
    /// One more than the signed changes of the clients and the nodes so far.
    pub number: u64,
    /// Learners refuse it after this agreed time. Seconds since 1970.
    pub expires: u64,
    pub edits: Vec<Edit>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterAnswer {
    Refused(ClusterRefusal),
    Done,
    IsQuotaFull(bool),
    Usage(Vec<ClientUsage>),
    Settings(AgreedSettings),
    Members(Vec<(String, Member)>),
    Names(Vec<ClientName>),
    History(Vec<Entry>),
}

/// Why a request has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRefusal {
    /// This protocol version has no such request.
    Malformed,
    NotAdmin,
    TooFewSignatures,
    /// Another change came first.
    Number {
        next: u64,
    },
    /// The list has room for this many clients.
    Full {
        max: u64,
    },
    UnknownClient,
    /// The client is a learner of an ABCI chain, and must be able to order its blocks.
    Learner,
    Expired,
    BadName,
    /// Another member has the name, or another client of the member has the label.
    NameTaken,
    TooManyMembers,
    UnknownMember,
    UnknownNode,
    /// Nodes and admins change their keys with the epoch.
    NodeOrAdmin,
    /// A client, a node or an admin has the keys, or had them lately.
    KeysTaken,
    KeysUnproved,
    /// The sender's member does not own the client.
    NotOwner,
    /// The member has made too many changes alone.
    TooOften,
    /// The expelled member would keep a node or an admin.
    StillServes,
    /// Another change of the nodes waits.
    EpochWaits,
    /// The nodes cannot run the next epoch, or too few learners stay.
    BadEpoch,
    /// The sender may not read the order.
    Withheld,
    /// The rest of the list of clients is reserved for signed changes.
    HalfFull,
    /// The state machine runs in another process, as an ABCI application does, and takes no compression.
    ExternalMachine,
}

impl Signable for ClusterChange {
    const CONTEXT: Context = Context::Change;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // No earlier change of the clients has the number 0, and the retention has another tag.
        out.extend_from_slice(&0_u64.to_le_bytes());
        out.push(TAG);
        postcard::to_extend(self, out).expect("memory takes any change");
    }
}

impl ClusterRequest {
    pub fn to_bytes(&self) -> Vec<u8> {
        prefixed(&[TAG], self)
    }

    pub fn to_question(&self) -> Vec<u8> {
        [MARK, &self.to_bytes()].concat()
    }

    /// Whether these bytes are meant as such a request, even if they are malformed.
    pub fn is_meant_by(bytes: &[u8]) -> bool {
        bytes.first() == Some(&TAG)
    }

    /// The request within a question. None if the question is for somebody else.
    pub(crate) fn bytes_in(question: &[u8]) -> Option<&[u8]> {
        question.strip_prefix(MARK)
    }

    pub fn parse(bytes: &[u8]) -> Option<ClusterRequest> {
        let (request, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[TAG])?).ok()?;
        rest.is_empty().then_some(request)
    }
}

impl ClusterAnswer {
    /// Replaces the content of `out`. Leaves out the end of a list that exceeds `bytes_max`.
    pub(crate) fn write(mut self, bytes_max: usize, out: &mut Vec<u8>) {
        loop {
            out.clear();
            postcard::to_extend(&self, out).expect("memory takes any answer");
            let is_shorter = out.len() > bytes_max
                && match &mut self {
                    ClusterAnswer::Usage(all) => halve(all),
                    ClusterAnswer::Members(all) => halve(all),
                    ClusterAnswer::Names(all) => halve(all),
                    ClusterAnswer::History(all) => {
                        halve(all) || all.first_mut().is_some_and(Entry::shorten)
                    }
                    _ => false,
                };
            if !is_shorter {
                return;
            }
        }
    }

    /// Ignores further bytes, so that a later version can add to an answer.
    pub fn parse(bytes: &[u8]) -> Option<ClusterAnswer> {
        postcard::from_bytes(bytes).ok()
    }
}

/// Keeps at least one item. Returns whether it has removed any.
fn halve<T>(all: &mut Vec<T>) -> bool {
    let before = all.len();
    all.truncate(before.div_ceil(2));
    all.len() < before
}
