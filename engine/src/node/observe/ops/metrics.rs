//! The status of a node in the text format of Prometheus. Each table has one line per metric.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge, Histogram};
use prometheus_client::registry::Registry;

use crate::execution::usage::ClientUsage;
use crate::node::observe::appends::{HINDRANCE, hindrance};
use crate::node::observe::chain_progress::ChainProgress;
use crate::node::observe::consumers::{ConsumersStatus, NamedConsumer};
use crate::node::observe::gateway_links::{UNLINKED, unlinked_gateways};
use crate::node::observe::growing_lag::GrowingLag;
use crate::node::observe::memory::MemoryStatus;
use crate::node::observe::peer_reports::PeerReports;
use crate::node::observe::safe_to_stop::why_unsafe_to_stop;
use crate::node::observe::space::SpaceStatus;
use crate::node::observe::status::{JournalStatus, NodeStatus, PeerStatus, QuorumStatus};
use crate::node::observe::storage::StorageStatus;
use crate::node::observe::usage::UsageStatus;
use crate::node::observe::vote_ahead::VoteAhead;
use crate::node::observe::watchdog::{STALLED, Work};
use crate::types::ClientId;

/// Type, name, help text, and value. The library appends `_total` to counters.
type Metric<T> = (
    MetricType,
    &'static str,
    &'static str,
    fn(&T) -> Option<f64>,
);

#[rustfmt::skip]
const OF_NODE: &[Metric<NodeStatus>] = &[
    (Gauge, "orders", "Whether a quorum takes part and decides, in this node's view.", |s| flag(s.orders)),
    (Gauge, "can_append", "Whether appends succeed, in this node's view. They also need disk space, learners that keep up, and a chain that makes blocks.", |s| flag(hindrance(s).is_none())),
    (Gauge, "ready", "Whether the cluster orders and this node participates.", |s| flag(s.why_not_serving().is_none())),
    (Gauge, "safe_to_stop", "Whether quorum, appends and replication survive without this node.", |s| flag(why_unsafe_to_stop(s, None).is_none())),
    (Gauge, "leads", "Whether this node leads.", |s| flag(s.leader == s.node)),
    (Gauge, "leader", "The leader's node number.", |s| Some(s.leader.into())),
    (Gauge, "regency", "Increases with each leader change.", |s| count(s.regency)),
    (Gauge, "epoch", "Increases with each reconfiguration.", |s| Some(s.epoch.into())),
    (Gauge, "tolerated_faults", "How many faulty nodes the cluster tolerates: f.", |s| Some(s.f as f64)),
    (Gauge, "proposed_decree", "The highest decree that this node proposed as leader.", |s| count(s.proposed)),
    (Gauge, "learned_decree", "The highest decree learned without a gap.", |s| count(s.learned)),
    (Gauge, "executed_decree", "The highest executed decree.", |s| count(s.executed)),
    (Gauge, "checkpoint_decree", "The decree of the newest certified checkpoint.", |s| count(s.low)),
    (Gauge, "snapshot_decree", "The decree of the newest certified snapshot.", |s| count(s.snapshot)),
    (Gauge, "oldest_decree", "The oldest decree that the node keeps. Its operations may have expired.", |s| count(s.oldest_decree?)),
    (Counter, "operations", "Operations that this process has executed.", |s| count(s.operations)),
    (Gauge, "waiting_bundles", "Groups of requests queued at the leader.", |s| Some(s.waiting as f64)),
    (Gauge, "client_links", "Client connections.", |s| Some(s.client_links as f64)),
    (Gauge, "growing_lag_decrees", "How far this node lags if its lag keeps growing, or 0.", |s| count(GrowingLag::of(s).map_or(0, |lag| lag.decrees))),
    (Gauge, "diverged", "Whether this node's results differ from the cluster's.", |s| flag(s.diverged.is_some())),
    (Gauge, "lacks_state", "Whether the node is new and still fetches the state.", |s| flag(s.lacks_state)),
    (Gauge, "lost_disk", "Whether the node abstains because it has no journal.", |s| flag(s.abstaining.as_deref() == Some("lost disk"))),
    (Gauge, "old_journal", "Whether the node abstains because its journal is an old copy.", |s| flag(s.abstaining.as_deref() == Some("old journal"))),
    (Gauge, "agreed_time_seconds", "The agreed time of the last executed decree, since 1970.", |s| Some(s.agreed_time_s)),
    (Gauge, "clock_offset_seconds", "How far this node's clock is ahead of the others.", |s| seconds(s.clock_offset_ms? as f64)),
    (Gauge, "clock_error_max_seconds", "The tolerated clock error.", |s| seconds(s.clock_error_max_ms as f64)),
    (Gauge, "vote_ahead_seconds", "If this node voted for a future timestamp, how long peers may still reject that timestamp.", |s| count(VoteAhead::of(s).map_or(0, |vote| vote.seconds))),
    (Gauge, "timeout_unit_seconds", "The base of the node's adaptive timeouts.", |s| seconds(s.t0_ms)),
    (Gauge, "quorum_round_trip_seconds", "The round trip to a quorum of acceptors.", |s| seconds(s.quorum_ms?)),
    (Gauge, "client_round_trip_seconds", "The median round trip to recent clients.", |s| seconds(s.clients_ms?)),
    (Counter, "signatures_made", "Signatures that the node made.", |s| count(s.signatures_made.total())),
    (Counter, "signatures_checked", "Signatures that the node checked.", |s| count(s.signatures_checked.total())),
    (Gauge, "uptime_seconds", "The time since the node started.", |s| Some(s.uptime_s)),
    (Counter, "cpu_seconds", "CPU time of the process.", |s| Some(s.cpu_s)),
    (Gauge, "resident_memory_bytes", "Resident memory of the process.", |s| count(s.resident_bytes)),
    (Gauge, "memory_budget_bytes", "The memory limit for buffers, caches and queues.", |s| count(MemoryStatus::budget_of(s)?)),
];

#[rustfmt::skip]
const OF_JOURNAL: &[Metric<JournalStatus>] = &[
    (Gauge, "journal_writable", "Whether the journal accepts writes.", |j| flag(j.state == "ok" || j.state == "slow")),
    (Gauge, "journal_slow", "Whether syncs are slow.", |j| flag(j.state == "slow")),
    (Gauge, "journal_low_space", "Whether the disk or the quota is almost full.", |j| flag(j.low_space)),
    (Gauge, "journal_size_bytes", "The journal's total size.", |j| count(j.bytes)),
    (Gauge, "journal_segments", "Journal files.", |j| count(j.segments)),
    (Counter, "journal_records", "Records that became durable.", |j| count(j.records)),
    (Counter, "journal_written_bytes", "Bytes written to the journal.", |j| count(j.written_bytes)),
];

#[rustfmt::skip]
const OF_STORAGE: &[Metric<StorageStatus>] = &[
    (Gauge, "order_copies", "The lowest replication factor of any retained decree.", |s| count(s.copies?)),
    (Gauge, "order_lacking_decrees", "Decrees that this node must still fetch.", |s| count(s.lacking)),
    (Gauge, "order_lost_decrees", "Decrees with too few copies to repair.", |s| count(s.lost)),
    (Gauge, "order_writable", "Whether the node can save the order.", |s| flag(!s.is_unsaved)),
    (Counter, "order_repaired_decrees", "Decrees that the repair has fetched.", |s| count(s.repaired)),
    (Counter, "order_repaired_bytes", "Bytes that the repair has fetched.", |s| count(s.repaired_bytes)),
    (Gauge, "order_repair_seconds", "Estimated time until the repair ends. Absent unless it advances.", |s| count(s.repair_seconds?)),
    (Gauge, "damaged_files", "Corrupt files that await repair.", |s| count(s.damaged_files)),
    (Counter, "scrub_damage_found", "Corrupt files that the scrub has found.", |s| count(s.damage_found)),
    (Counter, "scrub_read_bytes", "Bytes that the scrub has checked.", |s| count(s.scrubbed_bytes)),
    (Gauge, "scrub_late_seconds", "By how much a pass of the scrub exceeds its period, or 0.", |s| count(s.scrub_late_seconds.unwrap_or(0))),
    (Gauge, "disk_size_bytes", "The size of the node's disk.", |s| count(s.disk_bytes?)),
    (Gauge, "disk_free_bytes", "The free space of the node's disk.", |s| count(s.free_bytes)),
    (Gauge, "disk_reserve_bytes", "The free space that the journal and the next snapshot need.", |s| count(s.reserve_bytes)),
];

#[rustfmt::skip]
const OF_SPACE: &[Metric<SpaceStatus>] = &[
    (Gauge, "disk_lasts_seconds", "Estimated time until the disk is full. Absent unless it is filling.", |s| count(s.lasts_seconds?)),
    (Gauge, "disk_reserve_file_bytes", "Space reserved for committing a shorter retention when the disk is full.", |s| count(s.reserve_file_bytes)),
    (Gauge, "gate_shut", "Whether the node refuses operations because disks are full.", |s| flag(s.is_gate_shut)),
    (Counter, "order_wasted_bytes", "Bytes of ordered requests that were not executed as operations, such as duplicates. \
         Counted only if a retention is set.", |s| count(s.wasted_bytes)),
    (Gauge, "rationed_clients", "Clients throttled for requests that execute nothing.", |s| Some(s.rationed.len() as f64)),
    (Counter, "wasteful_leaders", "How often the node has suspected a leader for wasting space.", |s| count(s.wasteful_leaders)),
];

#[rustfmt::skip]
const OF_CHAIN: &[Metric<ChainProgress>] = &[
    (Gauge, "chain_height", "The newest block that the ABCI application has committed.", |c| count(c.height)),
    (Gauge, "mempool_transactions", "Transactions in the mempool.", |c| count(c.mempool_txs)),
    (Gauge, "mempool_bytes", "The size of the transactions in the mempool.", |c| count(c.mempool_bytes)),
];

#[rustfmt::skip]
const OF_PEER: &[Metric<PeerStatus>] = &[
    (Gauge, "peer_up", "Whether a peer is connected.", |p| flag(p.up)),
    (Gauge, "peer_silence_seconds", "The time since a peer's last status.", |p| seconds(p.heard_ms_ago? as f64)),
    (Gauge, "peer_round_trip_seconds", "The shortest recent round trip to a peer.", |p| seconds(p.round_trip_ms?)),
    (Gauge, "peer_learned_decree", "The learned decree that a peer reports.", |p| count(p.learned?)),
    (Counter, "peer_lost_links", "Broken connections to a peer.", |p| count(p.links_lost)),
    (Counter, "peer_dropped_messages", "Messages dropped because a send buffer was full.", |p| count(p.messages_dropped)),
];

#[rustfmt::skip]
const OF_CONSUMERS: &[Metric<ConsumersStatus>] = &[
    (Gauge, "consumers", "Named consumers.", |c| count(c.count)),
    (Gauge, "consumers_at_risk", "Consumers that use at least half of consumer_hold.", |c| count(c.at_risk)),
    (Gauge, "consumers_overrun", "Consumers whose cursor the retention has passed.", |c| count(c.overrun)),
    (Gauge, "consumers_diverged", "Consumers whose digest differs from that of their peers.", |c| count(c.diverged)),
    (Gauge, "consumer_hold_bytes", "The setting consumer_hold, which limits each consumer's held bytes.", |c| count(c.setting?.consumer_hold)),
];

#[rustfmt::skip]
const OF_CONSUMER: &[Metric<NamedConsumer>] = &[
    (Gauge, "consumer_lag_decrees", "Decrees from a consumer's cursor to the newest operation.", |c| count(c.lag_decrees)),
    (Gauge, "consumer_lag_operations", "About how many operations follow a consumer's cursor.", |c| count(c.lag_operations?)),
    (Gauge, "consumer_lag_seconds", "The approximate age of a consumer's next operation.", |c| count(c.lag_seconds)),
    (Gauge, "consumer_held_bytes", "Bytes kept for a consumer beyond the retention.", |c| count(c.held_bytes)),
    (Gauge, "consumer_overrun", "Whether the retention has passed a consumer's cursor.", |c| count(c.overrun)),
    (Gauge, "consumer_diverged", "Whether a consumer's digest differs from that of its peers.", |c| count(c.diverged)),
];

#[rustfmt::skip]
const OF_USAGE: &[Metric<UsageStatus>] = &[
    (Gauge, "clients_near_quota", "Clients that have used at least 90 % of their quota.", |u| count(u.near_quota)),
    (Gauge, "clients_at_quota", "Clients whose appends are refused because their quota is full.", |u| count(u.at_quota)),
];

#[rustfmt::skip]
const OF_CLIENT: &[Metric<ClientUsage>] = &[
    (Gauge, "client_appended_bytes", "Bytes that a client has appended within the retention.", |c| count(c.appended_bytes)),
    (Gauge, "client_other_bytes", "Bytes of a client's ordered requests that appended nothing, within the retention.", |c| count(c.other_bytes)),
    (Gauge, "client_quota_bytes", "A client's quota, if it has one.", |c| count(c.quota_bytes?)),
];

#[rustfmt::skip]
const OF_ROLE: &[Metric<QuorumStatus>] = &[
    (Gauge, "member_nodes", "Nodes with a role.", |role| Some(role.members as f64)),
    (Gauge, "serving_nodes", "Participating nodes with a role.", |role| Some(role.serving as f64)),
    (Gauge, "needed_nodes", "The quorum of a role.", |role| Some(role.needed as f64)),
];

/// The counters of a status: a prefix of their names, then name, label and help text of the metric.
/// The first prefix that fits counts.
#[rustfmt::skip]
const OF_COUNTERS: &[[&str; 4]] = &[
    ["decrees.by_", "decrees", "path", "Learned decrees: from votes, or pulled from other learners."],
    ["snapshots.", "snapshots", "outcome", "Snapshots that were certified or installed."],
    ["disk.", "disk_events", "event", "Detections of an outdated journal, and rejoins after a lost disk."],
    ["retransmitted.", "retransmissions", "message", "Retransmitted messages."],
    ["net.bytes_", "network_bytes", "direction", "Bytes on all connections."],
    ["net.packets_", "network_packets", "direction", "Packets on all connections."],
    ["net.messages_", "network_messages", "direction", "Messages on all connections."],
    ["", "internal_events", "name", "Internal counters, whose names may change."],
];

/// Alerts watch these rise, so they must be there before the first one happens.
const WATCHED_REFUSALS: [&str; 2] = ["full", "link.two-processes"];

/// `status` is None if the node's loops do not answer.
pub fn text(status: Option<NodeStatus>) -> String {
    let mut registry = Registry::with_prefix("twostep");
    registry.register_collector(Box::new(Scrape(status)));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry).expect("a string takes all text");
    text
}

#[derive(Debug)]
struct Scrape(Option<NodeStatus>);

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = Output(encoder);
        let responsive: Metric<Scrape> = (
            Gauge,
            "responsive",
            "Whether the node's event loops respond.",
            |s| flag(s.0.is_some()),
        );
        out.table(&[responsive], self)?;
        let Some(status) = &self.0 else { return Ok(()) };
        out.info(status)?;
        out.table(OF_NODE, status)?;
        let parts = MemoryStatus::parts_of(status).map(|(part, bytes)| (part, count(bytes)));
        out.family(
            Gauge,
            [
                "memory_bytes",
                "part",
                "Memory used by buffers, caches and queues.",
            ],
            parts,
        )?;
        if let Some(journal) = &status.journal {
            out.table(OF_JOURNAL, journal)?;
        }
        if let Some(storage) = StorageStatus::of(status) {
            out.table(OF_STORAGE, &storage)?;
        }
        if let Some(chain) = ChainProgress::of(status) {
            out.table(OF_CHAIN, &chain)?;
        }
        if let Some(space) = SpaceStatus::of(status) {
            out.table(OF_SPACE, &space)?;
        }
        for &(kind, name, help, value) in OF_PEER {
            let values = status.peers.iter().map(|peer| (peer.node, value(peer)));
            out.family(kind, [name, "peer", help], values)?;
        }
        for &(kind, name, help, value) in OF_ROLE {
            let values = status.quorums.iter().map(|role| (&role.role, value(role)));
            out.family(kind, [name, "role", help], values)?;
        }
        if let Some(consumers) = ConsumersStatus::of(status) {
            out.table(OF_CONSUMERS, &consumers)?;
            for &(kind, name, help, value) in OF_CONSUMER {
                let values = consumers.named.iter().map(|one| (&one.id, value(one)));
                out.family(kind, [name, "consumer", help], values)?;
            }
        }
        if let Some(usage) = UsageStatus::of(status) {
            out.table(OF_USAGE, &usage)?;
            for &(kind, name, help, value) in OF_CLIENT {
                let values = usage
                    .named
                    .iter()
                    .map(|one| (ClientId(one.client), value(one)));
                out.family(kind, [name, "client", help], values)?;
            }
        }
        out.progress(status)?;
        out.counters(status)?;
        out.stages(status)
    }
}

struct Output<'a>(DescriptorEncoder<'a>);

impl Output<'_> {
    fn info(&mut self, status: &NodeStatus) -> fmt::Result {
        let (node, encryption) = (status.node.to_string(), status.encryption.to_string());
        let labels = [
            ("node", &node),
            ("version", &status.version),
            ("mode", &status.mode),
            ("roles", &status.roles),
            ("durability", &status.durability),
            ("encryption", &encryption),
        ];
        let mut metric = self.0.encode_descriptor(
            "node_info",
            "Always 1. The labels describe the node.",
            None,
            Gauge,
        )?;
        metric.encode_family(&labels)?.encode_gauge(&1)
    }

    fn table<T>(&mut self, metrics: &[Metric<T>], of: &T) -> fmt::Result {
        for &(kind, name, help, value) in metrics {
            sample(
                self.0.encode_descriptor(name, help, None, kind)?,
                kind,
                value(of),
            )?;
        }
        Ok(())
    }

    fn family(
        &mut self,
        kind: MetricType,
        [name, label, help]: [&str; 3],
        values: impl Iterator<Item = (impl ToString, Option<f64>)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, kind)?;
        for (of, value) in values {
            sample(
                metric.encode_family(&[(label, of.to_string())])?,
                kind,
                value,
            )?;
        }
        Ok(())
    }

    fn progress(&mut self, status: &NodeStatus) -> fmt::Result {
        let help = "How long pending work has been stalled, or 0.";
        let stalls = Work::ALL.map(|work| (work.name(), count(work.stalled_seconds(status))));
        self.family(Gauge, ["stalled_seconds", "work", help], stalls.into_iter())?;
        let help = "Gateways that cannot reach a peer although it runs, counted once per client.";
        let unlinked = status.peers.iter().map(|peer| {
            let reports = unlinked_gateways(status).filter(|(node, _)| *node == peer.node);
            (peer.node, Some(reports.count() as f64))
        });
        self.family(Gauge, ["peer_unlinked_gateways", "peer", help], unlinked)
    }

    fn counters(&mut self, status: &NodeStatus) -> fmt::Result {
        let mut left = Vec::from_iter(&status.counters);
        left.retain(|(name, _)| !name.starts_with(StorageStatus::PREFIX));
        left.retain(|(name, _)| !name.starts_with(ConsumersStatus::PREFIX));
        left.retain(|(name, _)| !name.starts_with(MemoryStatus::PREFIX));
        left.retain(|(name, _)| !name.starts_with(PeerReports::PREFIX));
        left.retain(|(name, _)| !name.starts_with(STALLED) && !name.starts_with(UNLINKED));
        left.retain(|(name, _)| *name != VoteAhead::COUNTER);
        left.retain(|(name, _)| *name != GrowingLag::COUNTER && *name != HINDRANCE);
        left.retain(|(name, _)| !ChainProgress::COUNTERS.contains(&name.as_str()));
        for &[prefix, name, label, help] in OF_COUNTERS {
            let taken = left.extract_if(.., |(name, _)| name.starts_with(prefix));
            self.family(
                Counter,
                [name, label, help],
                taken.map(|(name, value)| (&name[prefix.len()..], count(*value))),
            )?;
        }
        let mut refusals = status.refusals.clone();
        for reason in WATCHED_REFUSALS {
            refusals.entry(reason.to_owned()).or_default();
        }
        for (name, help, counts) in [
            (
                "refusals",
                "Connections and messages that this node refused.",
                &refusals,
            ),
            (
                "refusals_by_peers",
                "Connections of this node that peers refused.",
                &status.refused_by_peers,
            ),
        ] {
            self.family(
                Counter,
                [name, "reason", help],
                counts.iter().map(|(reason, value)| (reason, count(*value))),
            )?;
        }
        let lies = status.peers.iter().map(|peer| {
            let seen = status.lies_seen.iter().filter(|lie| lie.node == peer.node);
            (peer.node, count(seen.map(|lie| lie.count).sum()))
        });
        self.family(
            Counter,
            [
                "peer_lies",
                "peer",
                "Lies of a peer that this node has seen.",
            ],
            lies,
        )
    }

    fn stages(&mut self, status: &NodeStatus) -> fmt::Result {
        let help = "The latency of each stage of a request.";
        let mut metric =
            self.0
                .encode_descriptor("stage_duration_seconds", help, None, Histogram)?;
        for (name, stage) in &status.stages {
            let bounds = (0..).map(|power| 2_f64.powi(power) / 1e6);
            let mut buckets: Vec<_> = bounds.zip(stage.buckets.iter().copied()).collect();
            if let Some((bound, _)) = buckets.last_mut() {
                // The library writes this as +Inf.
                *bound = f64::MAX;
            }
            metric
                .encode_family(&[("stage", name)])?
                .encode_histogram::<NoLabelSet>(
                    stage.sum_ns as f64 / 1e9,
                    stage.count,
                    &buckets,
                    None,
                )?;
        }
        Ok(())
    }
}

fn sample(mut metric: MetricEncoder<'_>, kind: MetricType, value: Option<f64>) -> fmt::Result {
    match (kind, value) {
        (_, None) => Ok(()),
        (Counter, Some(value)) => metric.encode_counter::<NoLabelSet, _, f64>(&value, None),
        (_, Some(value)) => metric.encode_gauge(&value),
    }
}

fn flag(holds: bool) -> Option<f64> {
    Some(holds.into())
}

fn count(number: u64) -> Option<f64> {
    Some(number as f64)
}

fn seconds(ms: f64) -> Option<f64> {
    Some(ms / 1e3)
}
