//! The properties that must hold after every step. The checkers judge them from what nodes send,
//! store and deliver, and from what clients submit and receive. They never ask the engine for a
//! quorum or a verdict.
//!
//! | property | in one sentence | where |
//! |---|---|---|
//! | agreement | every decree has one outcome, at all learners | [`order`], [`consensus`] |
//! | order | learners deliver 1, 2, 3 … | [`order`] |
//! | validity | a client submitted every request that is delivered in its name | [`order`] |
//! | exactly once | an operation has one effect, and its reply tells that effect | [`history`] |
//! | appends | a reply says whether its append is a repeat, and has the first answer | `appends` |
//! | linearizable | the replies are those of one store that executes the calls one by one, each between its start and its reply | [`calls`] |
//! | store | keys and leases end at their deadlines, for each operation and question | [`store`] |
//! | chosen | every delivered value has a learn quorum of durable votes | [`statements`] |
//! | durability | a node sends only what rests on durable records | [`statements`] |
//! | agreed time | it is the same everywhere, rises, and is at most D ahead of correct clocks | `world/clocks.rs` |
//! | ending | checkpoints and births name the end that follows from the order | [`endings`] |
//! | I3′ | no vote while another value is choosable in a lower regency | [`anchor`] |

pub mod anchor;
pub(crate) mod appends;
pub mod calls;
pub mod consensus;
pub mod endings;
pub mod history;
pub mod images;
pub mod order;
mod parts;
pub mod statements;
pub mod store;

use std::fmt;

use twostep_engine::types::Time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// Two learners delivered different batches as one decree.
    Agreement,
    /// A learner skipped or repeated a decree.
    Order,
    /// A learner delivered a request that no client submitted.
    Validity,
    /// An operation had more or less than one effect, or its client got another result.
    ExactlyOnce,
    /// No order of the calls explains their replies and times.
    Linearizability,
    /// A learner delivered a value without enough durable votes.
    Chosen,
    /// A node sent something before the records behind it were durable, or after it lost them.
    Durability,
    /// A correct node made two different statements where it may make one.
    OneValue,
    /// A vote while another value was choosable in a lower regency.
    Anchoring,
    /// Learners executed the same decrees and differ in results or state.
    Divergence,
    /// Learners disagree on the time of a decree, or it does not follow the correct clocks.
    AgreedTime,
    /// A checkpoint or birth names another end of the epoch than the order does.
    Ending,
    /// A node sent bytes that are no message, or never rests.
    Conduct,
}

/// A property that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub property: Property,
    /// The virtual time at which a checker found it.
    pub at: Time,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {} ns: {}", self.property, self.at.0, self.what)
    }
}

/// A violation without its time, which the world adds.
pub type Finding = (Property, String);

pub(crate) fn found<T>(property: Property, what: String) -> Result<T, Finding> {
    Err((property, what))
}
