//! Whether `twostep status` succeeds.
//!
//! A node that was asked can fail the command by what it says of itself, or by its silence: nothing tells
//! a false confession from a true one. What it says of others counts only if more nodes say so than may lie.

use super::growing_lag::GrowingLag;
use super::orders::{differing_states, in_one_line, tolerated_faults};
use super::space::SpaceStatus;
use super::status::NodeStatus;
use super::storage::StorageStatus;
use super::watchdog::Work;

/// Whether the cluster orders, and all `asked` nodes have answered and are sound.
pub fn are_all_sound(known: &[&NodeStatus], asked: usize) -> bool {
    troubled(known, asked) == 0 && differing_states(known).is_none() && in_one_line(known, asked).0
}

/// The same, except for up to f nodes, which must be a minority of those that were asked.
pub fn is_quorum_sound(known: &[&NodeStatus], asked: usize) -> bool {
    let tolerated = tolerated_faults(known).min(asked.saturating_sub(1) / 2);
    troubled(known, asked) <= tolerated && in_one_line(known, asked).0
}

fn troubled(known: &[&NodeStatus], asked: usize) -> usize {
    let is_troubled = |node: &NodeStatus| {
        let storage = StorageStatus::of(node).unwrap_or_default();
        node.diverged.is_some()
            || node.stall().is_some()
            || GrowingLag::of(node).is_some()
            || SpaceStatus::of(node).is_some_and(|it| it.is_gate_shut)
            || Work::ALL.iter().any(|work| work.stalled_seconds(node) > 0)
            || storage.is_repairing()
            // One node speaks for those that were not asked.
            || known.len() == 1 && storage.repairing_peers > node.liars_max() as u64
    };
    asked.saturating_sub(known.iter().filter(|node| !is_troubled(node)).count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::observe::overview::Overview;
    use crate::node::observe::testing::sound;

    type Lie = fn(&mut NodeStatus);

    fn set(status: &mut NodeStatus, counter: &str, value: u64) {
        status.counters.insert(counter.to_owned(), value);
    }

    /// Both verdicts and the text, if these of four nodes say something.
    fn judge(speakers: &[usize], say: impl Fn(&mut NodeStatus)) -> ([bool; 2], String) {
        let mut nodes = [0, 1, 2, 3].map(|node| NodeStatus {
            agreed_time_s: 1.0,
            ..sound(node, 1)
        });
        for node in speakers {
            say(&mut nodes[*node]);
        }
        let known = nodes.each_ref();
        (
            [are_all_sound(&known, 4), is_quorum_sound(&known, 4)],
            Overview::of(&known, 4).lines().concat(),
        )
    }

    #[test]
    fn what_one_node_says_of_the_cluster_fails_nothing() {
        let lies: [Lie; 7] = [
            |it| (it.orders, it.f) = (false, usize::MAX),
            |it| (it.orders, it.f, it.epoch) = (false, 0, u32::MAX),
            |it| it.quorums[0].serving = 0,
            |it| it.peers.iter_mut().for_each(|peer| peer.up = false),
            |it| set(it, "storage.repairing_peers", 3),
            |it| set(it, "unlinked_gateways.0.ab", 1),
            |it| (it.agreed_time_s, it.clock_s, it.clock_offset_ms) = (1e9, Some(1.0), Some(0)),
        ];
        for lie in lies {
            for liar in 0..4 {
                let (verdicts, text) = judge(&[liar], lie);
                assert!(verdicts == [true; 2] && !text.contains("AHEAD"), "{text}");
            }
        }
    }

    #[test]
    fn one_confession_names_its_node_and_fails_no_quorum() {
        let confessions: [Lie; 7] = [
            |it| set(it, GrowingLag::COUNTER, 1),
            |it| it.diverged = Some(1),
            |it| set(it, "storage.lacking", 1),
            |it| set(it, "storage.damaged_files", 1),
            |it| set(it, "storage.unsaved", 1),
            |it| {
                it.counters.extend(
                    SpaceStatus {
                        is_gate_shut: true,
                        ..SpaceStatus::default()
                    }
                    .counters(),
                );
            },
            |it| {
                (it.quorums[1].serving, it.quorums[1].needed) = (99, 99);
                *it = it.clone().with_stall(Some("HALTED".to_owned()));
            },
        ];
        let check = |confess: &dyn Fn(&mut NodeStatus)| {
            let (verdicts, text) = judge(&[3], confess);
            assert!(
                verdicts == [false, true] && text.contains("Node 3 "),
                "{text}"
            );
            assert_eq!(judge(&[2, 3], confess).0, [false; 2], "{text}");
        };
        for confess in confessions {
            check(&confess);
        }
        for work in Work::ALL {
            check(&|it| set(it, &work.counter(), 60));
        }
        assert_eq!(
            judge(&[3], |it| it.digests.as_mut().unwrap().state.clear()).0,
            [false, true]
        );
        let nodes = [0, 1, 2].map(|node| sound(node, 1));
        let known = nodes.each_ref();
        assert!(
            is_quorum_sound(&known, 4)
                && !are_all_sound(&known, 4)
                && !is_quorum_sound(&known[1..], 4)
        );
    }

    #[test]
    fn one_peer_that_claims_a_repair_does_not_fail_the_status_of_another() {
        let succeeds = |mode: &str, peers| {
            let mut status = NodeStatus {
                mode: mode.to_owned(),
                ..sound(0, 1)
            };
            set(&mut status, "storage.repairing_peers", peers);
            assert_eq!(Overview::of(&[&status], 1).findings.len(), 1);
            are_all_sound(&[&status], 1)
        };
        assert!(succeeds("lean", 1) && !succeeds("lean", 2) && !succeeds("crash", 1));
    }
}
