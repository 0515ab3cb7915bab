//! Nodes that restart with their disks, one by one or all at once, nodes that lose their disks and
//! rejoin, and leaders that hand their place over.
//!
//! A node with its disk does not count among the f, so any number of them may restart at any time;
//! the cluster only makes no progress while too many are down. At most f nodes at a time lose their
//! disks.

use std::time::Duration;

use twostep_engine::machine::JournalState;
use twostep_engine::types::NodeId;

use super::{Fault, FaultKind, OPERATIONS_MIN, Scenario, is_restart};
use crate::disk::DiskFate;
use crate::random::Random;
use crate::topology::node_id;

/// What a crash leaves of a disk that is not lost.
const FATES: [DiskFate; 3] = [DiskFate::Kept, DiskFate::TailLost, DiskFate::Torn];

/// Adds faults of correct nodes to a scenario.
pub(super) fn add(scenario: &mut Scenario, nodes: usize, random: &mut Random) {
    let t0 = scenario.tuning.t0;
    let any_node = |random: &mut Random| node_id(random.count(0, nodes - 1));
    let byzantine = scenario.byzantine_nodes.clone();
    let is_correct = |node: NodeId| byzantine.iter().all(|one| one.node != node);
    let faults = &mut scenario.faults;
    if random.chance(500) {
        for _ in 0..random.between(1, 6) {
            let node = any_node(random);
            let what = restart(node, t0, random);
            let at = random.below(OPERATIONS_MIN);
            faults.extend(is_correct(node).then_some(Fault { at, what }));
        }
    }
    if random.chance(300) {
        for _ in 0..random.between(1, 3) {
            let what = FaultKind::Blackout {
                fate: *random.pick(&FATES),
                after: pause(random, t0),
            };
            let at = random.below(OPERATIONS_MIN);
            faults.push(Fault { at, what });
        }
    }
    if random.chance(250) {
        for _ in 0..random.between(1, 4) {
            let node = any_node(random);
            let states = [JournalState::Slow, JournalState::Full, JournalState::Failed];
            let what = FaultKind::Journal {
                node,
                state: *random.pick(&states),
                lasting: random.times(t0, 1, 15),
            };
            let at = random.below(OPERATIONS_MIN);
            faults.extend(is_correct(node).then_some(Fault { at, what }));
        }
    }
    let all_come_back = faults.iter().all(|fault| match fault.what {
        FaultKind::Crash { .. } => is_restart(fault),
        FaultKind::Corrupt { .. } | FaultKind::Loss { .. } => false,
        _ => true,
    });
    if all_come_back && byzantine.len() < scenario.f && random.chance(600) {
        for _ in 0..random.between(1, 3) {
            let node = any_node(random);
            let after = pause(random, t0);
            let at = random.below(OPERATIONS_MIN);
            let what = FaultKind::Loss { node, after };
            faults.extend(is_correct(node).then_some(Fault { at, what }));
        }
    }
    if random.chance(300) {
        for _ in 0..random.between(1, 4) {
            let to = any_node(random);
            let at = random.below(OPERATIONS_MIN);
            let what = FaultKind::HandOver { to };
            faults.push(Fault { at, what });
        }
    }
    faults.sort_by_key(|fault| fault.at);
}

/// A node stops, and restarts with its disk.
pub(super) fn restart(node: NodeId, t0: Duration, random: &mut Random) -> FaultKind {
    FaultKind::Crash {
        node,
        fate: *random.pick(&FATES),
        rejoin_after: Some(pause(random, t0)),
    }
}

/// How long a node is down: often too short for others to notice.
fn pause(random: &mut Random, t0: Duration) -> Duration {
    if random.chance(400) {
        t0 / 50
    } else {
        random.times(t0, 0, 12)
    }
}
