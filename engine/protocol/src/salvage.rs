//! What the votes of a few surviving acceptors say about one decree (protocol.md section 17).

use crate::quorum::{Quorums, Reported};
use crate::types::Value;

/// The values that may have been decided. None means that the decree was not decided, and several
/// mean that these votes cannot settle it.
///
/// `votes` has the newest vote of each correct survivor that has one. `witnesses` counts the
/// survivors that have forgotten no vote for this decree, whether they voted or not.
pub fn salvageable(quorums: &Quorums, witnesses: usize, votes: &[Reported]) -> Vec<Value> {
    // Anchoring: each correct vote above the regency of a decision has the decided value.
    let highest = votes.iter().map(|vote| vote.psn).max();
    let newest = || votes.iter().filter(|vote| Some(vote.psn) == highest);
    let mut values = Vec::from_iter(newest().map(|vote| vote.value));
    values.sort_unstable_by_key(|value| value.0.0);
    values.dedup();
    if values.len() > 1 {
        // Only this regency can have decided, and a decision misses at most f acceptors.
        let needed = witnesses.saturating_sub(quorums.acceptors - quorums.learn);
        values.retain(|value| newest().filter(|vote| vote.value == *value).count() >= needed);
    }
    values
}
