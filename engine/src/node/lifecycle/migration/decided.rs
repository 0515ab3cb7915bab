//! Which value each decree has. Learners did not sync before they replied, so a committed call may be
//! in votes alone. This selects as a new leader would (protocol.md section 3).
//!
//! | the journals have | the decree |
//! |---|---|
//! | a value that f+1 learners learned; in mode crash, one | has it |
//! | all votes of fewer than n − f acceptors | is unknown: too few folders |
//! | in mode crash, a vote | has the value of the highest regency |
//! | in mode fab, votes of k acceptors, and k − 2f of them for one value | has it: no other one can be chosen |
//! | anything else | is empty: no value was chosen |

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::folders::{OldFolders, witnesses};
use super::journal::{BodyPlace, Journal};
use crate::node::setup::format::Format2Node;
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest};

/// The bodies of the decrees above `base` that are not empty. The error says what is missing.
pub fn above(folders: &OldFolders, base: Decree) -> Result<Vec<(Decree, BodyPlace)>, String> {
    let cluster = &folders.cluster;
    let of_role = |role| -> Vec<&Journal> {
        let has_it = |node: u16| {
            cluster
                .nodes
                .get(usize::from(node))
                .is_some_and(|node| node.has(role))
        };
        let journals = folders.journals.iter().filter(|(node, _)| has_it(**node));
        journals.map(|(_, journal)| journal).collect()
    };
    let (acceptors, learners) = (of_role("acceptor"), of_role("learner"));
    let accepts = |node: &&Format2Node| node.has("acceptor");
    let all = cluster.nodes.iter().filter(accepts).count();
    let needed = all.saturating_sub(cluster.f);

    // The first decree of a gap stands for all of it, and the gap at the end for what is in no folder here.
    let named = folders
        .journals
        .values()
        .flat_map(|journal| journal.votes.keys().chain(journal.learned.keys()));
    let with_next = named.flat_map(|decree| [*decree, Decree(decree.0.saturating_add(1))]);
    let decrees: BTreeSet<Decree> = with_next
        .chain([base.next()])
        .filter(|decree| *decree > base)
        .collect();

    let mut bodies = Vec::new();
    for decree in decrees {
        let learned = learners
            .iter()
            .filter_map(|journal| journal.learned.get(&decree).copied());
        let mut value = most_named(learned, witnesses(cluster));
        if value.is_none() {
            let knowing = acceptors
                .iter()
                .filter(|journal| journal.has_all_votes(decree));
            let votes: Vec<_> = knowing
                .map(|journal| journal.votes.get(&decree).copied())
                .collect();
            if votes.len() < needed {
                return Err(format!(
                    "too few directories to be sure of decree {decree}: {} of the {all} acceptors \
                     know it, and {needed} are needed. Add the directories of the other nodes. If \
                     all are here, run the old cluster until its learners agree, and stop it again",
                    votes.len()
                ));
            }
            value = select(cluster.mode, cluster.f, &votes);
        }
        if let Some(value) = value {
            let body = folders
                .journals
                .values()
                .find_map(|journal| journal.bodies.get(&value));
            let body = body.ok_or_else(|| {
                format!(
                    "no journal has the body of decree {decree}; add the directories of the other \
                     nodes"
                )
            })?;
            bodies.push((decree, body.clone()));
        }
    }
    Ok(bodies)
}

/// The value that may have been chosen. `votes`: the newest one of each acceptor, with its regency.
fn select(mode: FaultModel, f: usize, votes: &[Option<(u64, Digest)>]) -> Option<Digest> {
    let cast = votes.iter().flatten();
    match mode {
        FaultModel::Crash => cast
            .max_by_key(|(regency, _)| *regency)
            .map(|(_, value)| *value),
        _ => most_named(
            cast.map(|(_, value)| *value),
            votes.len().saturating_sub(2 * f),
        ),
    }
}

fn most_named(values: impl Iterator<Item = Digest>, count_min: usize) -> Option<Digest> {
    let mut counts: BTreeMap<Digest, usize> = BTreeMap::new();
    for value in values {
        *counts.entry(value).or_default() += 1;
    }
    let most = counts.into_iter().min_by_key(|(_, count)| Reverse(*count));
    most.filter(|(_, count)| *count >= count_min)
        .map(|(value, _)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Digest = Digest([1; 32]);
    const B: Digest = Digest([2; 32]);

    #[test]
    fn a_chosen_value_outweighs_a_liar_and_a_lone_vote_counts_for_nothing() {
        let (a, b) = (Some((0, A)), Some((9, B)));
        assert_eq!(select(FaultModel::Fab, 1, &[b, b, a, a, a]), Some(A));
        assert_eq!(select(FaultModel::Fab, 1, &[b, b, a, a, a, a]), Some(A));
        assert_eq!(select(FaultModel::Fab, 1, &[b, b, None, None, None]), None);
        assert_eq!(select(FaultModel::Crash, 1, &[a, b, a]), Some(B));
        assert_eq!(select(FaultModel::Crash, 1, &[None, None]), None);
    }
}
