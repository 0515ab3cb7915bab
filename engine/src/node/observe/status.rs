//! The status of a node: the answer to `status` on its control socket, in JSON.

#![allow(missing_docs, reason = "the names of the fields say it")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::machine::signature_counts::SignatureCounts;
use crate::message::Status;
use crate::protocol::{Readiness, RoleQuorum};
use crate::types::NodeId;

/// The present status of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub node: u16,
    /// The cluster's id.
    pub cluster: String,
    /// The digest of the node's list of clients. Nodes with different lists can stall the order.
    pub clients_digest: String,
    /// How often the nodes, their keys, f or the mode have changed.
    #[serde(default)]
    pub epoch: u32,
    /// The fault model, `lean`, `fab` or `crash`.
    pub mode: String,
    /// The number of faulty nodes that the cluster tolerates.
    pub f: usize,
    pub roles: String,
    /// Whether the node proposes, and so can lead.
    #[serde(default)]
    pub may_lead: bool,
    pub version: String,
    /// The protocol version of the epoch. 0 if the program is too old to say it.
    #[serde(default)]
    pub protocol_version: u32,
    pub pid: u32,
    pub listen: String,
    /// The network driver, and why the node uses it.
    pub driver: String,
    pub uptime_s: f64,
    /// CPU seconds of the process, user and system.
    pub cpu_s: f64,
    /// Resident memory of the process. 0 if the system does not report it.
    pub resident_bytes: u64,
    /// The node's lies. `None` for a node that cannot lie.
    pub misbehaviour: Option<Misbehaviour>,
    /// The signatures that the node made, by kind. Under steady load only the checkpoints grow.
    pub signatures_made: SignatureCounts,
    /// The signatures that the node checked, valid or not.
    pub signatures_checked: SignatureCounts,
    /// Whether the cluster orders, as this node sees it: enough nodes of each role take part.
    #[serde(default)]
    pub orders: bool,
    /// How many nodes of each role take part.
    #[serde(default)]
    pub quorums: Vec<QuorumStatus>,
    /// Whether the cluster orders, and this node executes what it orders.
    pub ready: bool,
    /// The nodes that do not take part, this one included, and why.
    pub missing: Vec<MissingNode>,
    /// Why the node neither votes nor proposes: `lost disk` or `old journal`. `None` if it does.
    pub abstaining: Option<String>,
    /// When the node will take part again. `None` if it does, or if too few others have answered
    /// its question yet.
    #[serde(default)]
    pub abstains_until: Option<AbstainsUntil>,
    /// The nodes that report a lost disk or an old journal, this one included. If there are more
    /// than f, they cannot come back.
    #[serde(default)]
    pub without_disks: Vec<u16>,
    pub regency: u64,
    pub leader: u16,
    /// The decree of the newest certified checkpoint.
    pub low: u64,
    /// The node has learned all decrees up to this one.
    pub learned: u64,
    /// The highest executed decree.
    pub executed: u64,
    /// The operations that this process has executed, with those from its journal.
    #[serde(default)]
    pub operations: u64,
    /// The agreed time of the last executed decree. Seconds since 1970.
    #[serde(default)]
    pub agreed_time_s: f64,
    /// An executed decree, and the digest of all replies up to it. Unlike `digests`, this costs nothing.
    #[serde(default)]
    pub results: Option<(u64, String)>,
    /// The decree of the newest certified snapshot that the node holds.
    #[serde(default)]
    pub snapshot: u64,
    /// The oldest decree that it serves to followers.
    #[serde(default)]
    pub oldest_decree: Option<u64>,
    /// The last regencies, ascending.
    #[serde(default)]
    pub regencies: Vec<RegencyStatus>,
    /// What the node has seen other nodes do.
    #[serde(default)]
    pub lies_seen: Vec<LieStatus>,
    /// Whether links are encrypted.
    #[serde(default)]
    pub encryption: bool,
    /// The highest decree that the node proposed as leader.
    pub proposed: u64,
    /// Bundles that wait at the node as leader.
    pub waiting: usize,
    /// The decree at which the node's results differed from the others'. It stopped executing
    /// there.
    pub diverged: Option<u64>,
    /// Whether the node is new, or missed a change of the nodes, and still fetches the state.
    #[serde(default)]
    pub lacks_state: bool,
    /// The digests of a learner at one decree. `None` if the node does not learn, or the request
    /// did not ask for them.
    pub digests: Option<Digests>,
    /// How far the node's clock is ahead of what the cluster takes for the time. Milliseconds. `None`
    /// while the node knows too few other clocks.
    #[serde(default)]
    pub clock_offset_ms: Option<i64>,
    /// What the node's wall clock shows. Seconds since 1970.
    #[serde(default)]
    pub clock_s: Option<f64>,
    /// How wrong a clock may be. Milliseconds.
    #[serde(default)]
    pub clock_error_max_ms: u64,
    /// The unit of the node's time-outs. Milliseconds.
    #[serde(default)]
    pub t0_ms: f64,
    /// The round trip to the acceptors that the node needs as leader. Milliseconds.
    #[serde(default)]
    pub quorum_ms: Option<f64>,
    /// The median round trip to the clients that the node answered last. Milliseconds.
    #[serde(default)]
    pub clients_ms: Option<f64>,
    /// The other nodes, as this one sees them.
    pub peers: Vec<PeerStatus>,
    pub client_links: usize,
    /// What this node refused, by reason: connections (names begin with `link.`) and messages.
    pub refusals: BTreeMap<String, u64>,
    /// How often peers refused this node, by reason.
    pub refused_by_peers: BTreeMap<String, u64>,
    /// Counters of the network and the protocol, by name.
    pub counters: BTreeMap<String, u64>,
    /// `sync` if the node writes a journal, or `memory`.
    #[serde(default)]
    pub durability: String,
    /// Where the key-value store keeps its state: `memory` or `disk`.
    #[serde(default)]
    pub state: String,
    /// The journal. `None` with durability `memory`.
    #[serde(default)]
    pub journal: Option<JournalStatus>,
    /// The times of the stages `receive`, `check`, `batch`, `quorum`, `sync`, `execute` and
    /// `reply`, if the node has them.
    pub stages: BTreeMap<String, StageStatus>,
}

/// Begins the reason why a node is missing in its own status.
const WAITS: &str = "its state machine waits: ";
pub(super) const CHAIN_STANDS: &str = "its chain stands still, although a block is due";

impl NodeStatus {
    /// A node whose state machine waits for another process is not ready, whatever its peers think.
    pub(crate) fn with_stall(mut self, reason: Option<String>) -> NodeStatus {
        if let Some(reason) = reason {
            let (node, why) = (self.node, format!("{WAITS}{reason}"));
            self.missing.retain(|missing| missing.node != node);
            self.missing.push(MissingNode { node, why });
            self.ready = false;
        }
        self
    }

    /// How many nodes may lie.
    pub(crate) fn liars_max(&self) -> usize {
        if self.mode == "crash" { 0 } else { self.f }
    }

    /// Why the state machine of this node waits, if it does.
    pub fn stall(&self) -> Option<&str> {
        let own = self.missing.iter().find(|one| one.node == self.node);
        own?.why.strip_prefix(WAITS)
    }

    /// Why the cluster does not order, or this node does not do its part. This asks more than `ready`:
    /// the node must also vote. So a rolling restart may go on if there is no reason.
    pub fn why_not_serving(&self) -> Option<String> {
        let lacking = self.quorums.iter().find(|role| role.serving < role.needed);
        let cluster = (!self.orders).then(|| match lacking {
            Some(QuorumStatus {
                role,
                serving,
                needed,
                members,
            }) => format!("no quorum: {serving} of {members} {role} take part, {needed} needed"),
            None => "requests wait, although enough nodes take part".to_owned(),
        });
        let own = self
            .missing
            .iter()
            .find(|missing| missing.node == self.node);
        let chain = || self.chain_stands().then(|| CHAIN_STANDS.to_owned());
        let own = own.map(|own| own.why.clone()).or_else(chain);
        cluster
            .into_iter()
            .chain(own)
            .reduce(|cluster, own| format!("{cluster}; {own}"))
    }

    pub(super) fn chain_stands(&self) -> bool {
        self.counters.get("stalled_seconds.blocks") > Some(&0)
    }
}

/// The present status of a journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalStatus {
    /// `ok`, `slow`, `full` or `failed`. A sync that takes some seconds counts as failed.
    pub state: String,
    pub error: Option<String>,
    /// The size of all its files.
    pub bytes: u64,
    /// Without those that it will recycle.
    pub segments: u64,
    /// Whether the disk or the quota is almost full.
    pub low_space: bool,
    /// The number of the last durable record, counted from the start of the process.
    pub durable: u64,
    pub records: u64,
    pub written_bytes: u64,
}

/// When the node entered a regency.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RegencyStatus {
    pub uptime_s: f64,
    pub epoch: u32,
    pub regency: u64,
    pub leader: u16,
}

/// One kind of lie of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LieStatus {
    pub node: u16,
    pub how: String,
    pub count: u64,
}

/// The times of one stage since the node started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageStatus {
    pub count: u64,
    pub p50_ns: u64,
    pub p99_ns: u64,
    pub p999_ns: u64,
    pub max_ns: u64,
    /// Within 1 %.
    #[serde(default)]
    pub sum_ns: u64,
    /// Bucket i counts the times of up to 2^i µs that are in no earlier one. The last one takes the rest.
    #[serde(default)]
    pub buckets: Vec<u64>,
}

/// The lies of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Misbehaviour {
    /// The present strategy. `None` while the node is truthful.
    pub strategy: Option<String>,
    /// How often the node lied, or withheld a message, since it started.
    pub lies: u64,
}

/// When a node that lost its disk takes part again: both numbers must be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbstainsUntil {
    /// The regency that the node must reach.
    pub regency: u64,
    /// The decree that must be covered by a certified checkpoint.
    pub low: u64,
}

/// How many nodes of a role take part, and how many the order needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumStatus {
    /// `acceptors`, `proposers`, `learners` or `executing learners`.
    pub role: String,
    pub serving: usize,
    pub needed: usize,
    pub members: usize,
}

impl QuorumStatus {
    pub(crate) fn of(quorum: &RoleQuorum) -> QuorumStatus {
        QuorumStatus {
            role: quorum.role.to_owned(),
            serving: quorum.serving,
            needed: quorum.needed,
            members: quorum.members,
        }
    }
}

/// A node that does not take part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingNode {
    pub node: u16,
    /// The reason, as far as this node knows it.
    pub why: String,
}

/// Digests to compare learners. They are comparable only at equal decrees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The last decree that the digests cover.
    pub decree: u64,
    /// The digest of the order. `None` while the node has learned more than it has executed.
    pub chain: Option<String>,
    /// The digest of all replies.
    pub results: String,
    /// The digest of the session table and the state machine.
    pub state: String,
    /// The digest of the state machine alone. A cluster that is restored from a backup has the same one.
    #[serde(default)]
    pub application: String,
}

/// Another node, as this one sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub node: u16,
    pub address: String,
    #[serde(default)]
    pub roles: String,
    pub up: bool,
    /// How often the link has broken.
    #[serde(default)]
    pub links_lost: u64,
    /// The messages that found the link's send buffer full.
    #[serde(default)]
    pub messages_dropped: u64,
    /// Why the link is down. `None` while it is up.
    pub why: Option<String>,
    /// The shortest recent round trip. Milliseconds.
    #[serde(default)]
    pub round_trip_ms: Option<f64>,
    /// Milliseconds since its last `Status`.
    pub heard_ms_ago: Option<u64>,
    /// The newest certified checkpoint in that `Status`.
    pub low: Option<u64>,
    /// The highest learned decree in that `Status`.
    pub learned: Option<u64>,
    /// What that `Status` says keeps the node from taking part.
    #[serde(default)]
    pub trouble: Option<String>,
}

/// Why nodes do not take part, as far as node `me` knows.
pub(crate) fn missing(peers: &[PeerStatus], readiness: &Readiness, me: NodeId) -> Vec<MissingNode> {
    let why = |node: NodeId| match peers.iter().find(|peer| peer.node == node.0) {
        _ if node == me => trouble(&readiness.own).map_or_else(|| lag(readiness), str::to_owned),
        None => "unknown".to_owned(),
        Some(peer) if !peer.up => {
            let why = peer.why.as_deref().unwrap_or("no link");
            match why.contains(&peer.address) {
                true => format!("not connected: {why}"),
                false => format!("not connected to {}: {why}", peer.address),
            }
        }
        Some(peer) => match (&peer.trouble, peer.heard_ms_ago) {
            (Some(trouble), _) => trouble.clone(),
            (None, Some(ms)) => format!("connected, but silent for {ms} ms"),
            (None, None) => "connected, but silent so far".to_owned(),
        },
    };
    let nodes = readiness.missing.iter();
    let missing = nodes.map(|node| MissingNode {
        node: node.0,
        why: why(node),
    });
    missing.collect()
}

/// What a node says keeps it from taking part.
pub(crate) fn trouble(status: &Status) -> Option<&'static str> {
    if status.diverged {
        Some("diverged, or new: it lacks the state of the others, and fetches a snapshot")
    } else if status.went_back {
        Some("abstaining: its journal is an old copy")
    } else if status.abstaining {
        Some("abstaining: lost disk")
    } else if status.journal_stuck && status.restarted {
        // It may still ask the learners what they saw of it, or its disk may be full.
        Some("restarted, and cannot vote yet")
    } else if status.journal_stuck {
        Some("its journal takes no records: check its disk")
    } else {
        None
    }
}

/// Why a node that could take part is not ready.
fn lag(readiness: &Readiness) -> String {
    let decree = readiness.behind.unwrap_or_default();
    format!("it lags: it has not yet executed decree {decree}, which others have")
}
