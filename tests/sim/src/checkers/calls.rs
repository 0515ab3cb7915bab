//! Judges calls and their replies. Nothing else is known here, so the same judge works for
//! simulated and real clusters.
//!
//! | check | in one sentence | where |
//! |---|---|---|
//! | linearizable | each key gave the replies of one that executes the calls one by one, each between its start and its reply | [`search`] |
//! | order of decrees | the decrees in the replies give such an order | [`layers`] |
//! | order of time | a call that starts after a reply is in no lower decree | [`decrees`] |
//! | one reply | each number of a session has one operation, one decree and one reply, even if it was retried | [`merged`] |
//! | stale reads | a client sees its own writes, no state older than one it has seen, and no invented one | [`stale`] |
//! | lost, duplicates | how many increments of counters are gone, and how many had an effect without a call | [`counters`] |
//!
//! Keys are independent, so each is searched alone. All are absent at first. Calls that were
//! rejected or never sent have no place in the order, so an effect of them is a violation.
//!
//! *Cost*: sorts, and for each key a search that is linear in practice. *Memory*: a few words per
//! call, and that of [`search`].

pub mod counters;
pub mod decrees;
pub mod layers;
pub mod merged;
mod pending;
pub mod register;
pub mod search;
pub mod stale;

use std::collections::BTreeMap;

use serde::Serialize;
use twostep_engine::client::call_history::{Call, End};
use twostep_engine::types::Seq;

use self::merged::Effect;
use self::pending::Step;
use self::register::{Interner, Reply};
use self::search::{LongestOrder, SearchResult};

/// A judgement describes this many violations, and counts all.
pub const TOLD_MAX: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Judgement {
    pub calls: u64,
    pub committed: u64,
    pub unknown: u64,
    pub rejected: u64,
    /// Calls that were never sent.
    pub busy: u64,
    /// Reads that nobody ordered.
    pub reads: u64,
    pub keys: usize,
    /// Whether every key is known to be linearizable.
    pub linearizable: bool,
    /// Keys for which the search reached its bound.
    pub undecided: usize,
    /// Acknowledged increments that are gone.
    pub lost: u64,
    /// Increments that had an effect without a call.
    pub duplicates: u64,
    pub violations: u64,
    /// The first violations, in words.
    pub told: Vec<String>,
}

impl Judgement {
    /// Whether nothing is wrong or undecided.
    pub fn is_clean(&self) -> bool {
        self.linearizable && self.undecided == 0 && self.violations == 0
    }

    fn violated(&mut self, what: String) {
        self.violations += 1;
        if self.told.len() < TOLD_MAX {
            self.told.push(what);
        }
    }
}

/// Judges the calls of all clients of a cluster whose key-value store was empty.
pub fn judge(calls: &[Call]) -> Judgement {
    let mut judgement = Judgement {
        calls: calls.len() as u64,
        linearizable: true,
        ..Judgement::default()
    };
    for call in calls {
        *match call.end {
            End::Committed { .. } => &mut judgement.committed,
            End::Unknown => &mut judgement.unknown,
            End::Rejected(_) => &mut judgement.rejected,
            End::Busy => &mut judgement.busy,
            End::Read { .. } => &mut judgement.reads,
        } += 1;
    }
    let (effects, contradictions) = merged::merge(calls);
    let disorder = decrees::disorder(&effects);
    let disordered = !disorder.is_empty();
    let outdated = stale::outdated(calls);
    for what in contradictions.into_iter().chain(disorder).chain(outdated) {
        judgement.violated(what);
    }
    let mut interner = Interner::default();
    let by_key = by_key(&effects, &mut interner, &mut judgement);
    judgement.keys = by_key.len();
    for (key, steps) in &by_key {
        judge_key(key, steps, &interner, &effects, disordered, &mut judgement);
    }
    judgement
}

/// The steps of each key. Bytes that are no operation have no effect, and must get an error as
/// reply.
fn by_key<'a>(
    effects: &[Effect<'a>],
    interner: &mut Interner,
    judgement: &mut Judgement,
) -> BTreeMap<&'a [u8], Vec<Step>> {
    let mut by_key: BTreeMap<&[u8], Vec<Step>> = BTreeMap::new();
    for (call, effect) in effects.iter().enumerate() {
        let reply = effect.reply.map(|reply| interner.parse_reply(reply));
        let (session, seq) = effect.name;
        match interner.parse_operation(effect.operation) {
            Some((key, op)) => by_key.entry(key).or_default().push(Step {
                invoked: effect.invoked,
                answered: effect.answered.unwrap_or(u64::MAX),
                op,
                reply,
                decree: effect.decree.map_or(u64::MAX, |decree| decree.0),
                call,
            }),
            None if reply.is_none_or(|reply| reply == Reply::Invalid) => {}
            None => judgement.violated(format!(
                "number {seq} of session {session} is not an operation and was answered \"{}\"",
                interner.reply_words(reply)
            )),
        }
    }
    by_key
}

fn judge_key(
    key: &[u8],
    steps: &[Step],
    interner: &Interner,
    effects: &[Effect<'_>],
    disordered: bool,
    judgement: &mut Judgement,
) {
    let name = String::from_utf8_lossy(key);
    let explain = |steps: &[Step], longest| unexplained(&name, steps, longest, interner, effects);
    let claimed = layers::search_by_decrees(interner, steps);
    if claimed != SearchResult::Linearizable {
        // Either no order explains the replies, or only another one than that of their decrees.
        let found = search::search(interner, steps);
        judgement.linearizable &= found == SearchResult::Linearizable;
        judgement.undecided += usize::from(found == SearchResult::Undecided);
        if let SearchResult::Violated(longest) = found {
            judgement.violated(explain(steps, longest));
        } else if !disordered {
            // Decrees that contradict the times were reported already. The decree in the answer to a
            // read may be newer than the state that it shows, so only ordered calls count here.
            let is_ordered = |step: &&Step| effects[step.call].name.1 != Seq(0);
            let ordered: Vec<Step> = steps.iter().filter(is_ordered).copied().collect();
            if let SearchResult::Violated(longest) = layers::search_by_decrees(interner, &ordered) {
                let what = explain(&ordered, longest);
                judgement.violated(format!("by the decrees in the replies: {what}"));
            }
        }
    }
    let Some(counted) = counters::count(steps) else {
        return;
    };
    judgement.lost += counted.lost;
    judgement.duplicates += counted.duplicates;
    for (what, count) in [
        ("acknowledged increments are gone", counted.lost),
        (
            "increments had an effect without a call",
            counted.duplicates,
        ),
    ] {
        if count > 0 {
            judgement.violated(format!("key \"{name:.80}\": {count} {what}"));
        }
    }
}

/// Describes a step that no order explains.
fn unexplained(
    key: &str,
    steps: &[Step],
    longest: LongestOrder,
    interner: &Interner,
    effects: &[Effect<'_>],
) -> String {
    let step = steps[longest.step];
    let effect = &effects[step.call];
    let (session, seq) = effect.name;
    let decree = effect
        .decree
        .map_or("unknown".to_owned(), |decree| decree.to_string());
    format!(
        "key \"{key:.80}\": {} (number {seq} of session {session}, decree {decree}, from {} to {} ns) was answered \"{}\"; no order of \
         the calls explains it, and after the longest one the key holds {}",
        interner.operation_words(step.op),
        step.invoked,
        step.answered,
        interner.reply_words(step.reply),
        interner.words(longest.held),
    )
}

#[cfg(test)]
pub(crate) mod testing {
    //! Helpers for the tests of this folder.

    use super::*;
    use twostep_engine::types::{Decree, Seq, SessionId};

    /// A call of session 1.0.
    pub fn call(invoked: u64, answered: Option<u64>, seq: u64, operation: &[u8], end: End) -> Call {
        Call {
            invoked,
            answered,
            session: SessionId {
                decree: Decree(1),
                index: 0,
            },
            seq: Seq(seq),
            operation: operation.to_vec(),
            end,
        }
    }

    pub fn committed(decree: u64, reply: &[u8]) -> End {
        End::Committed {
            decree: Decree(decree),
            reply: Some(reply.to_vec()),
        }
    }
}
