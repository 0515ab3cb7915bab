//! Judges a [`History`] of what users saw by the sentences of docs/guarantees.md.
//!
//! The judge uses only the standard library, so it cannot share a mistake with the engine. It
//! reports only what a history proves: a part of the order that nobody read may hold anything.
//!
//! ```text
//! streams ─► order ─► + the places in answers ─► + the call behind each operation ─► RULES
//!           order.rs        acknowledged.rs                  origins.rs
//! ```
//!
//! A new guarantee is a variant of [`Guarantee`], a function in `RULES`, and a falsified history
//! in `tests/`. `kept/` judges retention while a run lasts, and `fencing.rs` leases, groups and ids.

mod acknowledged;
mod answer;
pub(crate) mod fencing;
mod history;
pub(crate) mod kept;
mod keys;
mod order;
mod origins;
mod producers;
mod records;
mod sequence;
#[cfg(test)]
mod tests;

use std::fmt;

pub use self::answer::{Answer, Scope};
pub use self::history::{
    Attributes, Call, Entry, History, KeyLifetime, Lookup, Moment, NameAnswer, NameCall,
    NameRequest, Offset, Packing, Place, Receipt, Restore, Sequenced, Stream, Verdict,
};
use self::order::Order;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Guarantee {
    /// All consumers get the same operations at the same places, with no gap and none twice.
    OneOrder,
    /// Each operation comes from a call of its client.
    NoInvention,
    /// The operations of a batch have consecutive places, all or none. An input that a tool splits
    /// into batches leaves a prefix.
    WholeBatches,
    /// A call follows all that was acknowledged or read before it began.
    RealTime,
    /// An acknowledged operation is in each stream that covers its place.
    Acknowledged,
    /// A negative answer holds for good.
    Never,
    /// A call without a key appends once. So does a key, unless a call outlasts its lifetime.
    Once,
    /// The order holds a prefix of what each holder of a name sent, from the `next` of its open on.
    Prefix,
    /// A generation never repeats, and appends nothing after a later open, delete or restore.
    Fenced,
    /// An answer about a name fits a state that the name had during the call.
    TrueVerdict,
    /// An operation stays for its retention, and for its named consumers. Only admins shorten that.
    Kept,
    /// Offsets count the operations without a gap. After a restore, none names another operation.
    Offsets,
    /// Followers get the keys, headers and null values that were sent.
    Attributes,
}

/// A guarantee that a history breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Breach {
    pub guarantee: Guarantee,
    pub what: String,
}

/// What a clean history had. An empty history is clean, too, so feeders check these numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub appended: usize,
    pub never: usize,
    /// Includes the calls with a partial answer.
    pub unknown: usize,
    /// The operations whose places are known.
    pub operations: usize,
    /// How often a key appended again after its lifetime.
    pub keys_appended_again: usize,
}

type Rule = fn(&Order<'_>) -> Result<(), Breach>;

const RULES: [Rule; 11] = [
    acknowledged::are_in_the_order,
    acknowledged::are_in_current_streams,
    origins::calls_append_once,
    sequence::batches_are_whole,
    sequence::inputs_leave_prefixes,
    sequence::follows_real_time,
    keys::append_once,
    keys::were_taken,
    producers::leave_prefixes,
    records::offsets_are_dense,
    records::attributes_are_as_sent,
];

/// Returns the first breach that it finds.
pub fn judge(history: &History) -> Result<Tally, Breach> {
    let of_calls = history.calls.iter().map(|call| call.cluster);
    let of_names = history.name_calls.iter().map(|call| call.cluster);
    let mut clusters = of_calls
        .chain(of_names)
        .chain(history.streams.iter().map(|stream| stream.cluster));
    assert!(
        clusters.all(|cluster| cluster <= history.restores.len()),
        "the history lists the restore of each cluster"
    );
    let mut tally = Tally::default();
    for cluster in 0..=history.restores.len() {
        let mut order = Order::of_streams(history, cluster)?;
        acknowledged::add(&mut order)?;
        origins::add(&mut order)?;
        RULES.iter().try_for_each(|rule| rule(&order))?;
        let places = order.operations.keys();
        tally.operations += places.filter(|one| order.decider(**one) == cluster).count();
        tally.keys_appended_again += keys::repeats(&order).len();
    }
    for call in &history.calls {
        match call.answer {
            Answer::Appended => tally.appended += 1,
            Answer::Never(_) | Answer::KeyTaken => tally.never += 1,
            Answer::Partial | Answer::Unknown => tally.unknown += 1,
        }
    }
    Ok(tally)
}

/// Judges only the streams and the offsets, for a history without its calls.
pub(crate) fn judge_offsets(history: &History) -> Result<(), Breach> {
    (0..=history.restores.len())
        .try_for_each(|cluster| records::offsets_are_dense(&Order::of_streams(history, cluster)?))
}

impl Guarantee {
    fn broken<T>(self, what: String) -> Result<T, Breach> {
        let guarantee = self;
        Err(Breach { guarantee, what })
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Breach { guarantee, what } = self;
        write!(f, "the guarantee {guarantee:?} is broken: {what}")
    }
}

impl std::error::Error for Breach {}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} operations in the order; answers: {} appended, {} never, {} unknown",
            self.operations, self.appended, self.never, self.unknown
        )
    }
}
