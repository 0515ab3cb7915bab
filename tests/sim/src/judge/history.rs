//! What users saw: their calls with the answers, and the streams that they read.
//!
//! Each [`Moment`] comes from one clock, that of the recorder. The judge tells operations apart by
//! their client and their bytes. So two calls of a client have the same bytes only if one repeats
//! the other, with the same key and, in a batch, the same operations. Calls under one name may
//! share bytes freely.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::answer::Answer;

#[derive(Clone, Debug, Default)]
pub struct History {
    pub calls: Vec<Call>,
    /// It must have each open and delete of the names that it or `calls` mentions.
    pub name_calls: Vec<NameCall>,
    pub streams: Vec<Stream>,
    pub key_lifetime: KeyLifetime,
    /// The decrees up to this one have a protocol version before 4.
    pub last_decree_before_version_4: u64,
    /// The first decree of protocol version 5 in cluster 0.
    pub first_decree_with_offsets: Option<u64>,
    /// Then only streams have offsets, and answers have none.
    pub has_external_state: bool,
    pub lookups: Vec<Lookup>,
    /// Restore `k` made cluster `k + 1` from a backup of cluster `k`.
    pub restores: Vec<Restore>,
    /// Clients that also make calls without keys that the history lacks. Streams must agree on
    /// these operations, too, but the judge cannot call them invented.
    pub unrecorded_clients: BTreeSet<String>,
}

/// Nanoseconds on the recorder's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

/// The place of an operation in the order. Not each index of a decree has an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub decree: u64,
    pub index: u32,
}

/// One HTTP request, one run of a command or one call in Rust. Each retry is a call of its own.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// Names the call in a verdict.
    pub name: String,
    /// How many restores preceded the cluster that it went to.
    pub cluster: usize,
    /// As streams name it.
    pub client: String,
    pub key: Option<Vec<u8>>,
    pub sequenced: Option<Sequenced>,
    pub operations: Vec<Vec<u8>>,
    /// Those of each operation. Empty if all are plain.
    pub attributes: Vec<Attributes>,
    pub packing: Packing,
    pub began: Moment,
    /// When it returned, or its process died. None while it is open.
    pub ended: Option<Moment>,
    pub answer: Answer,
    /// The places that the user was told, from the first operation on.
    pub receipts: Vec<Receipt>,
}

/// What a [`Call`] has in addition if it appends under a name.
#[derive(Clone, Debug, Default)]
pub struct Sequenced {
    pub producer: String,
    pub generation: String,
    /// The sequence of its first operation.
    pub sequence: u64,
    /// Empty without one.
    pub mark: Vec<u8>,
    /// None if the answer gave no reason, or did not tell a repeat from a new append.
    pub verdict: Option<Verdict>,
    /// The `next` in the answer.
    pub next: Option<u64>,
}

/// What an answer says beside *appended* or *never*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    New,
    Repeat,
    Fenced,
    Gap,
    Taken,
    Reused,
}

/// A call that opens, deletes or reads the name of a producer.
#[derive(Clone, Debug, Default)]
pub struct NameCall {
    /// Names the call in a verdict.
    pub name: String,
    /// How many restores preceded the cluster that it went to.
    pub cluster: usize,
    pub client: String,
    pub producer: String,
    pub request: NameRequest,
    pub began: Moment,
    /// When it returned, or the process that talks to the nodes died. None while it is open.
    pub ended: Option<Moment>,
    pub answer: NameAnswer,
    /// The mark that an open has returned. None before protocol version 5.
    pub mark: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameRequest {
    #[default]
    Open,
    Delete,
    /// A fresh read.
    Show,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum NameAnswer {
    /// An open has succeeded, or a read has found the name.
    Held {
        generation: String,
        next: u64,
        /// The place of its newest operation, if the answer has one.
        last: Option<Place>,
    },
    /// A read or a delete has not found the name.
    Absent,
    /// A delete has found the name, and removed it.
    Deleted,
    /// It changes nothing, now or later.
    Never,
    #[default]
    Unknown,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Packing {
    /// One operation, or one batch.
    #[default]
    Whole,
    /// The tool chooses the batches, as `twostep client append` does without a key.
    Split,
}

/// The next `count` operations of a call have consecutive places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub decree: u64,
    /// The index of the first one. The answer to a plain call in Rust names only the decree.
    pub index: Option<u32>,
    pub count: usize,
    /// That of the first one.
    pub offset: Offset,
}

/// What a user was told about the offset of an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Offset {
    /// The user has not asked.
    #[default]
    Untold,
    /// The operation has none.
    Absent,
    At(u64),
}

/// What a record has beside its operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    pub key: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub is_null: bool,
}

/// The answer to the question which offset follows a cursor. In a restored cluster, the cursor must
/// be the end of the backup, or precede an operation of the backup, or be a later one.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// Names the lookup in a verdict.
    pub name: String,
    /// How many restores preceded the cluster that answered.
    pub cluster: usize,
    pub cursor: Place,
    pub offset: u64,
}

/// What a consumer got without a jump. It may span connections that resume at the last cursor.
#[derive(Clone, Debug, Default)]
pub struct Stream {
    /// Names the stream in a verdict.
    pub name: String,
    /// How many restores preceded the cluster that served it.
    pub cluster: usize,
    /// The first place that it asked for. With None it covers the order from its first entry on.
    pub from: Option<Place>,
    /// The last place that it says it has passed, if that is beyond its last entry.
    pub through: Option<Place>,
    /// It claims to reach all that was acknowledged before this moment.
    pub current_at: Option<Moment>,
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, Default)]
pub struct Entry {
    pub place: Place,
    pub client: String,
    /// The agreed time of its decree, if the consumer kept it. Without it, the recorder's clock
    /// measures the age of a key.
    pub time_ns: Option<u64>,
    pub operation: Vec<u8>,
    pub attributes: Attributes,
    pub offset: Offset,
    /// When the consumer got it, or any later moment.
    pub seen: Moment,
}

/// The lifetime of a key begins when its operation is appended, and ends at the first limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyLifetime {
    /// In agreed time.
    pub duration: Duration,
    /// The number of later keys under which its client appends.
    pub later_keys: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The last decree of the backup, or 0 if the new cluster counts from 1 again. The new cluster
    /// has lost all later decrees. If the backup has a version before 4, it has lost all keys, too.
    pub last_decree: u64,
}

impl Default for KeyLifetime {
    fn default() -> KeyLifetime {
        KeyLifetime {
            duration: Duration::from_hours(24),
            later_keys: 250_000,
        }
    }
}

impl Call {
    /// False if its answer says that it appends nothing.
    pub(super) fn may_append(&self) -> bool {
        !matches!(self.answer, Answer::Never(_) | Answer::KeyTaken)
    }

    pub(super) fn ended_before(&self, moment: Moment) -> bool {
        self.ended.is_some_and(|ended| ended < moment)
    }
}

impl NameCall {
    /// The generation in its answer.
    pub(super) fn generation(&self) -> Option<&str> {
        match &self.answer {
            NameAnswer::Held { generation, .. } => Some(generation),
            _ => None,
        }
    }

    pub(super) fn has_succeeded(&self) -> bool {
        !matches!(self.answer, NameAnswer::Never | NameAnswer::Unknown)
    }

    pub(super) fn end(&self) -> Moment {
        self.ended.unwrap_or(Moment::NEVER)
    }
}

impl From<Option<u64>> for Offset {
    fn from(told: Option<u64>) -> Offset {
        told.map_or(Offset::Absent, Offset::At)
    }
}

impl Moment {
    pub(super) const NEVER: Moment = Moment(u64::MAX);
}

impl Place {
    pub fn start_of(decree: u64) -> Place {
        Place { decree, index: 0 }
    }

    pub fn end_of(decree: u64) -> Place {
        let index = u32::MAX;
        Place { decree, index }
    }

    /// The cursor after which a stream begins at this place.
    #[must_use]
    pub fn previous(self) -> Place {
        match self.index.checked_sub(1) {
            Some(index) => Place { index, ..self },
            None => Place::end_of(self.decree.saturating_sub(1)),
        }
    }

    /// Where a stream begins that resumes at the cursor of this place.
    #[must_use]
    pub fn next(self) -> Place {
        match self.index.checked_add(1) {
            Some(index) => Place { index, ..self },
            None => Place::start_of(self.decree.saturating_add(1)),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.decree, self.index)
    }
}
