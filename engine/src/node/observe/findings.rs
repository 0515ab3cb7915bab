//! What is wrong with a cluster, and what to do about it.

#![allow(missing_docs, reason = "the names say it")]

use std::collections::BTreeSet;

use serde::Serialize;

use super::consumers::ConsumersStatus;
use super::gateway_links::unlinked_gateways;
use super::growing_lag::GrowingLag;
use super::orders::{differing_states, listed, tolerated_faults};
use super::peer_reports::PeerReports;
use super::space::{SpaceStatus, rough_time};
use super::status::NodeStatus;
use super::storage::StorageStatus;
use super::watchdog::Work;
use crate::node::observe::vote_ahead::VoteAhead;

#[derive(Debug, Serialize)]
pub struct Finding {
    pub what: String,
    pub advice: &'static str,
    /// A heading of the runbook.
    pub page: &'static str,
}

/// A heading of the runbook, and its advice in short.
struct Remedy(&'static str, &'static str);

const NODE_DOWN: Remedy = Remedy(
    "Node down",
    "Look at its log and start it again, or replace its machine.",
);
const NO_QUORUM: Remedy = Remedy(
    "More than f nodes down",
    "Bring the missing nodes back with their directories. Remove no files.",
);
const SPLIT: Remedy = Remedy(
    "Split network",
    "Run `twostep doctor --dir NODE-DIR` on both machines.",
);
const DISK_FULL: Remedy = Remedy(
    "Disk full",
    "Make room, or repair the disk. The node recovers by itself.",
);
const NO_SPACE: Remedy = Remedy(
    "All disks fill",
    "Let the consumers catch up, and shorten the retention. Or enlarge the disks.",
);
const WASTE: Remedy = Remedy("Wasteful client", "Repair that client, or revoke it.");
const DISK_LOST: Remedy = Remedy(
    "Disk lost",
    "Let it run: it rejoins by itself. Stop no other node until then.",
);
const OLD_COPY: Remedy = Remedy("Restored from a VM snapshot", DISK_LOST.1);
const DIVERGED: Remedy = Remedy(
    "Diverged",
    "Check that all nodes run the same program and state machine. Then restart this node, and run `twostep cluster snapshot`.",
);
const HALTED: Remedy = Remedy(
    "Halted at a block",
    "Read the log of its application. The node continues to vote.",
);
const APPLICATION_DIVERGED: Remedy = Remedy(
    "An ABCI application diverged",
    "Compare the releases of all applications first.",
);
const CLOCK: Remedy = Remedy(
    "Clock wrong",
    "Repair its time service. If its clock is right, run `twostep status --dir NODE-DIR` for all \
     nodes.",
);
const VOTE_AHEAD: Remedy = Remedy(
    "Clock wrong",
    "If the order stands still, bring the missing nodes back, or wait that long.",
);
const TIME_AHEAD: Remedy = Remedy(
    "Time ran ahead",
    "If the nodes' clocks are right, run `twostep cluster set time=now`.",
);
const LIES: Remedy = Remedy(
    "Key leaked",
    "It counts among the f faulty nodes. Treat its machine as broken into, and replace the node.",
);

const ACCUSED: Remedy = Remedy(
    "Key leaked",
    "The accuser may be the liar. Stop neither until you have asked all nodes or examined both.",
);
const FEW_COPIES: Remedy = Remedy(
    "Too few copies",
    "Let the repair end. Replace, remove or wipe no other node until then.",
);
const ORDER_LOST: Remedy = Remedy(
    "Too few copies",
    "Bring back a node that has them, with its old directory.",
);
const CONSUMER_BEHIND: Remedy = Remedy(
    "Consumer behind",
    "`twostep consumers` names them. The nodes are not at fault.",
);
const CONSUMER_DIFFERS: Remedy = Remedy("Consumer diverged", CONSUMER_BEHIND.1);
const SLOW: Remedy = Remedy("Overload", "Look for other users of its disk.");
const FALLS_BEHIND: Remedy = Remedy(
    "Node falls behind",
    "Its link, disk or CPU is too slow for the load. Stop no other node until it has caught up.",
);
const ASK_IT: Remedy = Remedy(
    "First look",
    "Run `twostep status --dir NODE-DIR` for that node.",
);
const GATEWAY_LINK: Remedy = Remedy(
    "Gateway lacks a link",
    "The gateway's log says why. Repair the route or the firewall.",
);
const ORDER_STALLED: Remedy = Remedy(
    "Order stalled",
    "Follow the other findings first. Then read the logs of this node and of the leader.",
);
const UNWRITTEN: Remedy = Remedy(
    "Snapshots stalled",
    "Its journal and its memory grow. Correct the cause that its log names, and run `twostep cluster snapshot`.",
);
const UNCERTIFIED: Remedy = Remedy(
    UNWRITTEN.0,
    "Its journal and its memory grow. Check that equal states give equal snapshots: a HashMap does not.",
);
const CHAIN_STANDS: Remedy = Remedy(
    "The chain stands still",
    "Follow the other findings first. Then look for `no new block` in the logs of the learners.",
);
const UPKEEP_STALLED: Remedy = Remedy("Upkeep stalled", "Read its log, and check its disk.");
const SCRUB_LATE: Remedy = Remedy(
    "Scrub late",
    "Corruption stays unseen for longer. Raise `scrub_bytes_per_s` or `scrub_period_s`.",
);

impl Remedy {
    fn of(&self, what: String) -> Finding {
        Finding {
            what,
            advice: self.1,
            page: self.0,
        }
    }
}

/// The worst ones come first. `witness` speaks for the nodes that did not answer.
pub fn findings(known: &[&NodeStatus], witness: &NodeStatus, orders: bool) -> Vec<Finding> {
    let mut found = Vec::from_iter(differing_states(known).map(|what| DIVERGED.of(what)));
    let lacking = witness
        .quorums
        .iter()
        .filter(|role| !orders && role.serving < role.needed);
    let lacking: Vec<String> = lacking
        .map(|role| format!("{} of {} needed {}", role.serving, role.needed, role.role))
        .collect();
    if !lacking.is_empty() {
        found.push(NO_QUORUM.of(format!("No quorum: only {} take part.", lacking.join(", "))));
    }
    found.extend(lies(known));
    for peer in &witness.peers {
        let missing = witness
            .missing
            .iter()
            .find(|missing| missing.node == peer.node);
        let Some(why) = missing.map(|missing| &missing.why).or(peer.why.as_ref()) else {
            continue;
        };
        let (node, by) = (peer.node, witness.node);
        let answers = known.iter().any(|own| own.node == node);
        let is_heard = peer.up && peer.trouble.is_some();
        if !is_heard && answers {
            found.push(SPLIT.of(format!(
                "Node {node} runs, but node {by} does not hear it: {why}."
            )));
        } else if !is_heard {
            found.push(NODE_DOWN.of(format!(
                "Node {node} is down, or cut off. Node {by} reports: {why}."
            )));
        } else if !answers {
            found.push(ASK_IT.of(format!("Node {node} does not take part: {why}.")));
        }
    }
    found.extend(missing_links(known, witness));
    found.extend(space_troubles(known));
    let ahead_s = time_ahead_s(known);
    found.extend(ahead_s.map(|seconds| {
        TIME_AHEAD.of(format!(
            "THE AGREED TIME IS AHEAD of the nodes' clocks by {seconds:.0} s, so keys and leases run out late."
        ))
    }));
    for status in known {
        found.extend(own_troubles(status, ahead_s.is_some()));
        found.extend(storage_troubles(status));
        found.extend(stalls(status));
    }
    let others = StorageStatus::of(witness).map_or(0, |storage| storage.repairing_peers);
    if others > 0 && known.len() == 1 {
        let by = witness.node;
        let named = match PeerReports::of(witness).unwrap_or_default().repairing {
            nodes if nodes.is_empty() => String::new(),
            nodes => format!(" Nodes {} say so.", listed(&nodes)),
        };
        found.push(FEW_COPIES.of(format!(
            "Node {by} reports that {others} other nodes repair their files.{named}"
        )));
    }
    found.extend(consumer_troubles(known));
    found
}

fn stalls(status: &NodeStatus) -> impl Iterator<Item = Finding> {
    Work::ALL.into_iter().filter_map(|work| {
        let remedy = match work {
            Work::Decrees | Work::Checkpoints => ORDER_STALLED,
            Work::SnapshotWrites => UNWRITTEN,
            Work::SnapshotCertificates => UNCERTIFIED,
            Work::Repair | Work::Retention | Work::Scrub => UPKEEP_STALLED,
            Work::Blocks => CHAIN_STANDS,
        };
        let (node, seconds) = (status.node, work.stalled_seconds(status));
        (seconds > 0).then(|| {
            remedy.of(format!(
                "Node {node} has STALLED for {seconds} s: {}.",
                work.symptom()
            ))
        })
    })
}

/// The links that gateways and nodes other than the witness lack.
fn missing_links(known: &[&NodeStatus], witness: &NodeStatus) -> Vec<Finding> {
    let is_heard = |node: u16| witness.missing.iter().all(|it| it.node != node);
    // A node that was asked speaks for itself.
    let mut unheard = BTreeSet::from_iter(PeerReports::of(witness).unwrap_or_default().unheard);
    unheard.retain(|(by, _)| known.iter().all(|own| own.node != *by));
    for status in known.iter().filter(|it| it.node != witness.node) {
        let is_missing = |node: u16| status.missing.iter().any(|it| it.node == node);
        let silent = status
            .peers
            .iter()
            .filter(|it| !it.up || is_missing(it.node) && it.trouble.is_none());
        unheard.extend(silent.map(|peer| (status.node, peer.node)));
    }
    unheard.retain(|(by, node)| is_heard(*by) && is_heard(*node));
    let of_nodes = unheard.into_iter().map(|(by, node)| {
        SPLIT.of(format!(
            "Node {node} runs, but node {by} says that it does not hear it."
        ))
    });
    let unlinked = BTreeSet::from_iter(known.iter().flat_map(|it| unlinked_gateways(it)));
    let of_gateways = unlinked.into_iter().map(|(node, client)| {
        GATEWAY_LINK.of(format!(
            "Node {node} runs, but a gateway of client {client} reports no link to it."
        ))
    });
    of_nodes.chain(of_gateways).collect()
}

fn consumer_troubles(known: &[&NodeStatus]) -> impl Iterator<Item = Finding> {
    let all = ConsumersStatus::median(known).unwrap_or_default();
    let troubles = [
        (all.overrun, CONSUMER_BEHIND, "that retention has overrun"),
        (
            all.at_risk,
            CONSUMER_BEHIND,
            "that need half of consumer_hold or more",
        ),
        (
            all.diverged,
            CONSUMER_DIFFERS,
            "whose digest differs from their peers'",
        ),
    ];
    let present = troubles.into_iter().filter(|(count, ..)| *count > 0);
    present.map(|(count, remedy, which)| remedy.of(format!("Consumers {which}: {count}.")))
}

/// How far the time of the cluster is ahead of its clocks, if f wrong clocks cannot explain that.
fn time_ahead_s(known: &[&NodeStatus]) -> Option<f64> {
    let (mut behind, mut ahead_of_all) = (Vec::new(), Vec::new());
    for status in known {
        let Some((clock_s, offset_ms)) = status.clock_s.zip(status.clock_offset_ms) else {
            continue;
        };
        // In mode lean the nodes keep the time that they chose, so all of their clocks look wrong.
        let chosen_s = clock_s - offset_ms as f64 / 1000.0;
        let allowed_s = 2.0 * status.clock_error_max_ms as f64 / 1000.0;
        let ahead_s = status.agreed_time_s.max(chosen_s) - clock_s;
        behind.extend((ahead_s > allowed_s).then_some(ahead_s));
        if status.agreed_time_s - chosen_s > allowed_s {
            ahead_of_all.push(status.agreed_time_s - chosen_s);
        }
    }
    let are_many = behind.len() > tolerated_faults(known);
    let least = behind.into_iter().reduce(f64::min);
    // Only learners know the agreed time. One of several may lie about it.
    let learners = known
        .iter()
        .filter(|status| status.agreed_time_s > 0.0)
        .count();
    let is_confirmed =
        ahead_of_all.len() > tolerated_faults(known) || ahead_of_all.len() >= learners;
    let ahead_of_all = ahead_of_all
        .into_iter()
        .reduce(f64::min)
        .filter(|_| is_confirmed);
    least.filter(|_| are_many).or(ahead_of_all)
}

/// The other nodes that have seen `node` lie, and whether a correct one is among them.
pub fn accusers(node: u16, known: &[&NodeStatus]) -> (Vec<u16>, bool) {
    let accuses = |status: &&&NodeStatus| {
        status.node != node && status.lies_seen.iter().any(|lie| lie.node == node)
    };
    let accusers: BTreeSet<u16> = known
        .iter()
        .filter(accuses)
        .map(|status| status.node)
        .collect();
    let is_sure = accusers.len() > tolerated_faults(known);
    (Vec::from_iter(accusers), is_sure)
}

fn lies(known: &[&NodeStatus]) -> impl Iterator<Item = Finding> {
    let seen = known.iter().flat_map(|status| &status.lies_seen);
    let seen: BTreeSet<_> = seen.map(|lie| (lie.node, &lie.how)).collect();
    seen.into_iter()
        .filter_map(|(node, how)| match accusers(node, known) {
            (by, _) if by.is_empty() => None,
            (by, true) => Some(LIES.of(format!(
                "Node {node} LIED: {how}. Nodes {} saw it.",
                listed(&by)
            ))),
            (by, false) => Some(ACCUSED.of(format!(
                "Node {node} is ACCUSED: {how}. Only node {} says so.",
                listed(&by)
            ))),
        })
}

fn space_troubles(known: &[&NodeStatus]) -> Vec<Finding> {
    let (mut found, mut named) = (Vec::new(), BTreeSet::new());
    for status in known {
        let (node, space) = (status.node, SpaceStatus::of(status).unwrap_or_default());
        if space.is_gate_shut {
            found.push(NO_SPACE.of(format!(
                "Node {node} TAKES NO OPERATIONS: too few disks have space."
            )));
        } else if space.is_filling(status.uptime_s) {
            found.push(NO_SPACE.of(format!(
                "The disk of node {node} {}.",
                space.forecast_in_words()
            )));
        }
        for client in space.rationed {
            if named.insert(client.clone()) {
                found.push(WASTE.of(format!("Node {node} rations client {client}: too many of its requests executed no operation.")));
            }
        }
    }
    found
}

fn storage_troubles(status: &NodeStatus) -> impl Iterator<Item = Finding> {
    let (node, storage) = (status.node, StorageStatus::of(status).unwrap_or_default());
    let StorageStatus {
        lacking,
        lost,
        last_lost,
        repaired,
        damaged_files,
        ..
    } = storage;
    let lost = (lost > 0).then(|| {
        ORDER_LOST.of(format!(
            "Node {node} finds {lost} DECREES LOST: too few learners have them. The last one is {last_lost}."
        ))
    });
    let lacking = (lacking > 0).then(|| {
        let end = storage.repair_seconds.map_or_else(String::new, |seconds| {
            format!(" The repair ends in about {}.", rough_time(seconds))
        });
        FEW_COPIES.of(format!(
            "Node {node} lacks {lacking} decrees of the order. It has repaired {repaired}.{end}"
        ))
    });
    let damaged = (damaged_files > 0).then(|| {
        FEW_COPIES.of(format!(
            "Node {node} repairs {damaged_files} damaged files. Its log names them."
        ))
    });
    let unsaved = storage
        .is_unsaved
        .then(|| DISK_FULL.of(format!("Node {node} cannot save the order.")));
    let late = storage.scrub_late_seconds.map(|seconds| {
        SCRUB_LATE.of(format!(
            "The scrub of node {node} is late: a pass takes {} longer than its period.",
            rough_time(seconds)
        ))
    });
    [lost, lacking, damaged, unsaved, late]
        .into_iter()
        .flatten()
}

/// What a node says about itself. If the `time_is_ahead`, a right clock seems to be behind.
fn own_troubles(status: &NodeStatus, time_is_ahead: bool) -> impl Iterator<Item = Finding> {
    let node = status.node;
    let diverged = status.diverged.map(|decree| {
        DIVERGED.of(format!("Node {node} DIVERGED at decree {decree}: its results differ from those of other learners."))
    });
    let abstains = status.abstaining.as_deref().map(|why| {
        let remedy = if why == "lost disk" {
            DISK_LOST
        } else {
            OLD_COPY
        };
        remedy.of(format!("Node {node} does not vote: {why}."))
    });
    let journal = status
        .journal
        .as_ref()
        .and_then(|journal| match journal.state.as_str() {
            "ok" => journal.low_space.then_some("almost full"),
            state => Some(state),
        });
    let journal = journal.map(|state| {
        let remedy = if state == "slow" { SLOW } else { DISK_FULL };
        remedy.of(format!("The journal of node {node} is {state}."))
    });
    let clock = status
        .clock_offset_ms
        .filter(|ms| ms.unsigned_abs() > status.clock_error_max_ms)
        .filter(|ms| *ms > 0 || !time_is_ahead);
    let clock = clock.map(|ms| CLOCK.of(format!("Node {node}: ITS CLOCK IS WRONG by {ms:+} ms.")));
    let vote = VoteAhead::of(status).map(|vote| VOTE_AHEAD.of(vote.in_words(node)));
    let stall = status.stall();
    let stall = stall.map(|why| {
        let has_diverged = why.contains("DIVERGED");
        let remedy = if has_diverged {
            APPLICATION_DIVERGED
        } else {
            HALTED
        };
        remedy.of(format!("Node {node} executes nothing: {why}."))
    });
    let lag = GrowingLag::of(status).map(|lag| FALLS_BEHIND.of(lag.in_words(node)));
    [diverged, stall, abstains, journal, clock, vote, lag]
        .into_iter()
        .flatten()
}

#[cfg(test)]
mod tests {
    use crate::node::observe::status::LieStatus;

    use super::*;
    use crate::node::observe::testing::learner;

    #[test]
    fn a_lag_that_grows_is_a_finding() {
        let mut status = learner(1, 9, "a");
        assert!(findings(&[&status], &status, true).is_empty());
        status.counters.insert(GrowingLag::COUNTER.to_owned(), 70);
        let found = findings(&[&status], &status, true).remove(0);
        assert_eq!(
            found.what,
            "Node 1 FALLS BEHIND: it lags by 70 decrees, and its lag keeps growing."
        );
        assert_eq!(found.page, "Node falls behind");
    }

    #[test]
    fn one_node_cannot_convict_another() {
        let [one, other] = [1, 2].map(|node| {
            let mut status = learner(node, 9, "a");
            status.lies_seen = vec![
                LieStatus {
                    node: 0,
                    how: "so".to_owned(),
                    count: 1
                };
                2
            ];
            status
        });
        let found = |known: &[&NodeStatus]| findings(known, &one, true).remove(0).what;
        assert_eq!(
            found(&[&one, &one]),
            "Node 0 is ACCUSED: so. Only node 1 says so."
        );
        assert_eq!(
            found(&[&one, &other]),
            "Node 0 LIED: so. Nodes 1, 2 saw it."
        );
    }
}
