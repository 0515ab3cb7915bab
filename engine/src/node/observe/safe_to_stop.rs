//! Whether the stop of one node makes nothing worse, judged by that node's status. The cluster must keep its
//! quorum, its space for appends and its copies.
//!
//! A peer counts if it takes part, keeps up, has not lied, and has links to the other peers that count.
//! One end of each missing link is left out, so a peer's false report costs one node: no more than its
//! silence would.

use std::collections::{BTreeMap, BTreeSet};

use super::appends::hindrance;
use super::peer_reports::{PeerReports, UNHEARD_MAX};
use super::space::SpaceStatus;
use super::status::{NodeStatus, PeerStatus};
use super::storage::StorageStatus;
use crate::hindrance::Hindrance;

/// Whether [`why_unsafe_to_stop`] needs an earlier status, because the node runs a release before 0.4.0.
pub fn needs_earlier_status(status: &NodeStatus) -> bool {
    PeerReports::of(status).is_none()
}

/// None if the node may stop. `earlier` is its status of some seconds ago.
pub fn why_unsafe_to_stop(status: &NodeStatus, earlier: Option<&NodeStatus>) -> Option<String> {
    let reports = PeerReports::of(status).or_else(|| Some(inferred(status, earlier?)));
    let Some(reports) = reports.filter(|_| !status.quorums.is_empty()) else {
        return Some("the node does not say enough about its peers".to_owned());
    };
    if has_full_disk(status) {
        // It promises nothing, so no quorum counts on it. Its disk may need the stop to grow.
        return lost_copies(status, &reports);
    }
    lost_quorum(status, &reports)
        .or_else(|| status.why_not_serving().filter(|_| !status.orders))
        .or_else(|| lost_appends(status))
        .or_else(|| lost_copies(status, &reports))
}

fn has_full_disk(status: &NodeStatus) -> bool {
    let journal = status.journal.as_ref();
    journal.is_some_and(|journal| journal.state == "full")
}

fn lost_appends(status: &NodeStatus) -> Option<String> {
    match hindrance(status) {
        // Appends have stopped already, and disks may need a stop to grow. A chain may need new
        // applications. In the other cases, the way out needs each node that takes part.
        Some(Hindrance::NoSpace | Hindrance::ChainStands) => None,
        Some(_) if status.missing.iter().any(|it| it.node == status.node) => None,
        Some(other) => Some(format!("the cluster cannot append: {}", other.in_words())),
        None => SpaceStatus::of(status)?.gate_needs_node.then(|| {
            "appends would stop, because too few of the other nodes have disk space; make room there first"
                .to_owned()
        }),
    }
}

/// What two statuses of an old node show.
fn inferred(status: &NodeStatus, earlier: &NodeStatus) -> PeerReports {
    let had_link = |peer: &&PeerStatus| {
        let mut before = earlier.peers.iter();
        before.any(|it| it.node == peer.node && it.up && it.links_lost == peer.links_lost)
    };
    let just_linked = status.peers.iter().filter(|peer| !had_link(peer));
    // Its count includes its own copy, and decrees that are lost for good.
    let storage = StorageStatus::of(status)
        .filter(|it| it.repairing_peers > 0 && status.roles.contains("learner"));
    PeerReports {
        settled_decree: earlier.learned,
        copies: storage.map(|it| it.copies.unwrap_or(0).saturating_sub(1)),
        just_linked: just_linked.map(|peer| peer.node).collect(),
        ..PeerReports::default()
    }
}

fn lost_quorum(status: &NodeStatus, reports: &PeerReports) -> Option<String> {
    if reports.unheard.len() >= UNHEARD_MAX {
        return Some("too many links between the other nodes are missing".to_owned());
    }
    let reason = |peer: &PeerStatus| Some((peer.node, why_uncounted(peer, status, reports)?));
    let mut uncounted: BTreeMap<u16, String> = status.peers.iter().filter_map(reason).collect();
    while let Some((node, other)) = worst_linked(&reports.unheard, &uncounted) {
        uncounted.insert(node, format!("its link to node {other} is missing"));
    }
    status.quorums.iter().find_map(|quorum| {
        let role = quorum
            .role
            .trim_start_matches("executing ")
            .trim_end_matches('s');
        let members = status.peers.iter().filter(|peer| peer.roles.contains(role));
        let reasons = Vec::from_iter(members.clone().filter_map(|peer| {
            Some(format!(
                "; node {}: {}",
                peer.node,
                uncounted.get(&peer.node)?
            ))
        }));
        let left = members.count() - reasons.len();
        (left < quorum.needed).then(|| {
            format!(
                "{left} of {} needed {} would be left{}",
                quorum.needed,
                quorum.role,
                reasons.concat()
            )
        })
    })
}

fn why_uncounted(peer: &PeerStatus, status: &NodeStatus, reports: &PeerReports) -> Option<String> {
    if let Some(missing) = status.missing.iter().find(|it| it.node == peer.node) {
        return Some(missing.why.clone());
    }
    let why = if !peer.up {
        "not connected"
    } else if status.lies_seen.iter().any(|lie| lie.node == peer.node) {
        "it has lied, so replace it first"
    } else if reports.just_linked.contains(&peer.node) {
        "it has only just connected"
    } else if reports.unready.contains(&peer.node) {
        "it lags, or its state machine waits"
    } else if peer.roles.contains("learner") && peer.learned < Some(reports.settled_decree) {
        "it lags"
    } else {
        return None;
    };
    Some(why.to_owned())
}

/// The counted node that lacks the most links to counted nodes, and one of those.
fn worst_linked(unheard: &[(u16, u16)], uncounted: &BTreeMap<u16, String>) -> Option<(u16, u16)> {
    let mut lacking: BTreeMap<u16, BTreeSet<u16>> = BTreeMap::new();
    for (by, node) in unheard {
        if !uncounted.contains_key(by) && !uncounted.contains_key(node) {
            lacking.entry(*by).or_default().insert(*node);
            lacking.entry(*node).or_default().insert(*by);
        }
    }
    let (node, others) = lacking.iter().max_by_key(|(_, others)| others.len())?;
    Some((*node, *others.first()?))
}

fn lost_copies(status: &NodeStatus, reports: &PeerReports) -> Option<String> {
    let needed = status.liars_max() as u64 + 1;
    let copies = reports.copies.filter(|copies| *copies < needed)?;
    Some(format!(
        "some decrees would have {copies} of {needed} needed copies; let the other learners end their repair"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::observe::status::{LieStatus, MissingNode};
    use crate::node::observe::testing::sound;

    type Change = fn(&mut NodeStatus, &mut PeerReports);

    fn answer(f: u16, change: Change) -> Option<String> {
        let (mut status, mut reports) = (sound(0, f), PeerReports::default());
        (reports.settled_decree, reports.copies) = (9, Some(u64::from(f) + 1));
        change(&mut status, &mut reports);
        status.counters.extend(reports.counters());
        why_unsafe_to_stop(&status, None)
    }

    fn abstains(status: &mut NodeStatus, node: u16) {
        let why = "abstaining".to_owned();
        status.missing.push(MissingNode { node, why });
    }

    #[test]
    fn each_trouble_of_a_peer_costs_exactly_one_node() {
        let troubles: [(&str, Change); 8] = [
            ("not connected", |status, _| status.peers[2].up = false),
            ("abstaining", |status, _| abstains(status, 3)),
            ("it lags", |status, _| status.peers[2].learned = Some(8)),
            ("it lags, or", |_, reports| reports.unready = vec![3]),
            ("it has only just", |_, reports| {
                reports.just_linked = vec![3];
            }),
            ("its link to node 1", |_, reports| {
                reports.unheard = vec![(1, 3)];
            }),
            ("its link", |_, reports| {
                reports.unheard = [1, 2, 4, 5, 6, 7, 8].map(|node| (3, node)).into();
            }),
            ("it has lied", |status, _| {
                status.lies_seen.push(LieStatus {
                    node: 3,
                    how: String::new(),
                    count: 1,
                });
            }),
        ];
        for (words, trouble) in troubles {
            let why = answer(1, trouble).expect(words);
            assert!(
                why.starts_with(&format!(
                    "2 of 3 needed acceptors would be left; node 3: {words}"
                )),
                "{why}"
            );
            assert_eq!(answer(2, trouble), None, "{words}");
        }
        assert!(answer(2, |_, reports| reports.unheard = vec![(1, 2), (3, 4)]).is_some());
    }

    #[test]
    fn a_troubled_node_may_stop_unless_the_order_is_stalled_or_needs_its_copy() {
        assert_eq!(answer(1, |status, _| abstains(status, 0)), None);
        assert!(
            answer(1, |status, _| status.orders = false)
                .unwrap()
                .contains("requests wait")
        );
        assert!(
            answer(1, |_, reports| reports.copies = Some(1))
                .unwrap()
                .contains("1 of 2 needed copies")
        );
    }

    fn set_space(status: &mut NodeStatus, is_gate_shut: bool, gate_needs_node: bool) {
        let space = SpaceStatus {
            is_gate_shut,
            gate_needs_node,
            ..SpaceStatus::default()
        };
        status.counters.extend(space.counters());
    }

    #[test]
    fn a_stop_must_not_shut_the_gate_but_full_disks_may_stop_to_grow() {
        let why = answer(1, |status, _| set_space(status, false, true)).unwrap();
        assert!(why.starts_with("appends would stop"), "{why}");
        assert_eq!(answer(1, |status, _| set_space(status, true, false)), None);
        let all_are_full: Change = |status, _| {
            (0..4).for_each(|node| abstains(status, node));
            status.orders = false;
            status.journal.get_or_insert_default().state = "full".to_owned();
        };
        assert_eq!(answer(1, all_are_full), None);
        let holds_last_copies: Change = |status, reports| {
            status.journal.get_or_insert_default().state = "full".to_owned();
            reports.copies = Some(1);
        };
        assert!(answer(1, holds_last_copies).is_some());
    }

    #[test]
    fn an_old_node_is_judged_by_two_statuses() {
        let earlier = sound(0, 1);
        assert!(needs_earlier_status(&earlier) && why_unsafe_to_stop(&earlier, None).is_some());
        let may_stop = |change: fn(&mut NodeStatus)| {
            let mut status = earlier.clone();
            change(&mut status);
            why_unsafe_to_stop(&status, Some(&earlier)).is_none()
        };
        assert!(may_stop(|status| status.learned = 20));
        assert!(!may_stop(|status| status.peers[0].learned = Some(8)));
        assert!(!may_stop(|status| status.peers[0].links_lost = 1));
        assert!(!may_stop(|status| {
            status.counters.extend(
                ["storage.copies", "storage.repairing_peers"].map(|name| (name.to_owned(), 2)),
            );
        }));
    }
}
