//! Builds the status of a node from the reports of its loops.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use twostep_net::__private::used_bytes;
use twostep_net::{Counters, PeerState};
use twostep_protocol::__private::growing_lag;

use super::execution::ExecutionReport;
use super::hosted::HostedMachine;
use super::peer_watch::linked_for;
use super::replica_host::Host;
use crate::message::Status;
use crate::node::links::report::LinksReport;
use crate::node::observe::appends;
use crate::node::observe::growing_lag::GrowingLag;
use crate::node::observe::memory::MemoryStatus;
use crate::node::observe::status::{
    AbstainsUntil, Digests, JournalStatus, NodeStatus, PeerStatus, QuorumStatus, missing, trouble,
};
use crate::node::observe::storage::StorageStatus;
use crate::node::observe::vote_ahead::VoteAhead;
use crate::node::roles_in_words;
use crate::platform;
use crate::types::{Digest, NodeId, Party, Time};

/// By this time after the start of a peer, gateways have dialled it, and their reports have
/// expired.
const REDIALLED_WITHIN: Duration = Duration::from_secs(10);

/// A node, and its last `Status` with the time of arrival.
type HeardStatus = (NodeId, Option<(Status, Time)>);

impl Host {
    pub(super) fn status(
        &self,
        now: Instant,
        links: LinksReport,
        execution: &ExecutionReport,
    ) -> Result<NodeStatus, String> {
        let uptime = now.saturating_duration_since(self.started);
        let recorder = self.outbox.recorder.as_ref();
        let figures = recorder.map(|recorder| (recorder, recorder.stats()));
        let instant = now;
        let now = self.time(now);
        let replica = self.replica()?;
        let who = &self.identification;
        let report = replica.report();
        let readiness = replica.readiness(now);
        let configuration = &who.cluster.configuration;
        let roles = configuration
            .member(who.node)
            .map(|member| member.roles)
            .unwrap_or_default();
        let executed = execution.executed;
        let results = execution.results.unwrap_or(Digest::ZERO);
        let state = execution.state.filter(|_| roles.learner);
        let digests = state.map(|state| Digests {
            decree: executed.0,
            chain: (report.learned == executed).then(|| report.chain.to_string()),
            results: results.to_string(),
            state: state.whole.to_string(),
            application: state.machine.to_string(),
        });
        let peer_reports = self.peer_reports(&links.peers, &report, &readiness, instant);
        let running = linked_for(REDIALLED_WITHIN, &links.peers, instant).minus(readiness.missing);
        let mut peers = self.peers(links.peers.into_iter(), now, &report.peers);
        for (peer, round_trip) in peers.iter_mut().zip(&report.round_trips) {
            peer.round_trip_ms = round_trip.map(in_ms);
        }
        let counters = links.counters;
        let storage = self.outbox.order.storage();
        let mut refusals: BTreeMap<String, u64> = counters
            .refusals()
            .map(|(name, count)| (format!("link.{name}"), count))
            .collect();
        refusals.extend(
            self.outbox
                .refusals
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count)),
        );
        let refused_us = twostep_net::Refusal::ALL
            .iter()
            .map(|&why| (why.name().to_owned(), counters.refused_us(why)));
        let refused_us_estimate =
            u64::try_from(self.refused.estimate().as_micros()).unwrap_or(u64::MAX);
        // A node that entered this epoch without a state counts as diverged until it gets a
        // snapshot.
        let diverged = report.diverged;
        let lacks_state = diverged == Some(configuration.base());
        let consumers =
            (roles.learner && diverged.is_none()).then(|| self.outbox.order.consumers().counters());
        let usage = consumers
            .as_ref()
            .map(|_| self.outbox.order.usage().counters());
        Ok(NodeStatus {
            node: who.node.0,
            cluster: configuration.cluster().to_string(),
            clients_digest: replica.clients().digest(&configuration.scope()).to_string(),
            epoch: configuration.epoch().0,
            mode: configuration.model().to_string(),
            f: configuration.f(),
            roles: roles_in_words(roles),
            may_lead: roles.proposer,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protocol_version: configuration.version(),
            pid: std::process::id(),
            listen: who.listen.to_string(),
            driver: links.driver,
            uptime_s: uptime.as_secs_f64(),
            cpu_s: cpu_seconds(),
            resident_bytes: resident_bytes(),
            misbehaviour: match &self.machine {
                HostedMachine::Real(machine) => machine.misbehaviour(),
                HostedMachine::Simulated(_) => None,
            },
            signatures_made: report.made,
            signatures_checked: report.checked,
            orders: readiness.orders(),
            quorums: readiness.quorums.iter().map(QuorumStatus::of).collect(),
            ready: readiness.is_ready(),
            missing: missing(&peers, &readiness, who.node),
            abstaining: report.abstaining.then(|| {
                let old = readiness.own.went_back;
                if old { "old journal" } else { "lost disk" }.to_owned()
            }),
            abstains_until: report.abstains_until.map(|floor| AbstainsUntil {
                regency: floor.regency.0,
                low: floor.decree.0,
            }),
            without_disks: report.without_disks.iter().map(|node| node.0).collect(),
            regency: report.regency.0,
            leader: report.leader.0,
            low: report.low.0,
            learned: report.learned.0,
            executed: report.executed.0,
            operations: execution.operations,
            agreed_time_s: Duration::from_nanos(execution.time.0).as_secs_f64(),
            results: (roles.learner && diverged.is_none())
                .then(|| (executed.0, results.to_string())),
            snapshot: report.snapshot.0,
            oldest_decree: self.outbox.order.oldest(),
            regencies: self.outbox.timeline.regencies.clone().into(),
            lies_seen: self.outbox.timeline.lies.values().cloned().collect(),
            encryption: who.cluster.carrier.encryption,
            proposed: report.proposed.0,
            waiting: report.waiting,
            diverged: diverged.filter(|_| !lacks_state).map(|decree| decree.0),
            lacks_state,
            digests,
            clock_offset_ms: report
                .clock_offset
                .map(|ns| i64::try_from(ns / 1_000_000).unwrap_or(i64::MAX)),
            clock_s: (self.wall_clock.shows(now))
                .map(|shown| Duration::from_nanos(shown.0).as_secs_f64()),
            clock_error_max_ms: configuration.limits().clock_error_max_us / 1000,
            t0_ms: in_ms(report.t0),
            quorum_ms: report.to_quorum.map(in_ms),
            clients_ms: report.to_clients.map(in_ms),
            peers,
            client_links: links.client_links,
            refusals,
            refused_by_peers: refused_us.filter(|(_, count)| *count > 0).collect(),
            counters: self
                .outbox
                .counts
                .named()
                .chain(named(&counters))
                .chain(self.vote_ahead(now).map(VoteAhead::counter))
                .chain([appends::counter(self.hindrance(&readiness))])
                .chain(growing_lag(replica, now).map(GrowingLag::counter))
                .chain(
                    self.chain()
                        .into_iter()
                        .flat_map(|(chain, _)| chain.counters()),
                )
                .chain(self.memory().counters())
                .chain(storage.into_iter().flat_map(StorageStatus::counters))
                .chain([
                    ("refused.messages", self.outbox.refused),
                    ("refused.cpu_us", refused_us_estimate),
                ])
                .map(|(name, count)| (name.to_owned(), count))
                .chain(self.outbox.order.space_status().counters())
                .chain(peer_reports.counters())
                .chain(self.outbox.order.watchdog.counters(platform::now()))
                .chain(
                    self.outbox
                        .order
                        .gateway_links
                        .counters(running, platform::now()),
                )
                .chain(links.lanes)
                .chain(consumers.into_iter().flatten())
                .chain(usage.into_iter().flatten())
                .chain(self.outbox.order.owners_of_nodes().counters())
                .collect(),
            durability: if figures.is_some() { "sync" } else { "memory" }.to_owned(),
            state: who.state.to_string(),
            journal: figures.as_ref().map(|(recorder, figures)| JournalStatus {
                state: format!("{:?}", recorder.state()).to_lowercase(),
                error: figures.error.clone(),
                bytes: figures.bytes,
                segments: figures.segments,
                low_space: recorder.low_space() || storage.is_some_and(|it| it.is_low_on_space()),
                durable: recorder.durable().0,
                records: figures.records,
                written_bytes: figures.written_bytes,
            }),
            stages: self
                .outbox
                .stages
                .summaries(figures.as_ref().map(|(_, figures)| &figures.syncs)),
        }
        .with_stall(self.stall_reason()))
    }

    fn memory(&self) -> MemoryStatus {
        MemoryStatus {
            budget: self.resources.memory.bytes,
            used_buffers: used_bytes(&self.pool),
            free_buffers: self.pool.free_bytes(),
            history: self.outbox.order.history_bytes(),
            unsaved_notes: self.outbox.order.unsaved_bytes(),
        }
    }

    /// The other nodes, as this one sees them.
    pub(super) fn peers(
        &self,
        links: impl Iterator<Item = PeerState>,
        now: Time,
        heard: &[HeardStatus],
    ) -> Vec<PeerStatus> {
        let links: BTreeMap<Party, PeerState> = links.map(|peer| (peer.party, peer)).collect();
        let of = |(node, heard): &HeardStatus| {
            let link = links.get(&Party::Node(*node));
            let up = link.is_some_and(|peer| peer.link.is_some());
            let why = || link.and_then(|peer| peer.last_error.clone());
            let why = || why().unwrap_or_else(|| "it has not connected yet".to_owned());
            let ms = |at: Time| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX);
            let member = self.identification.cluster.configuration.member(*node);
            PeerStatus {
                node: node.0,
                address: self.identification.cluster.addresses[usize::from(node.0)].to_string(),
                roles: roles_in_words(member.map(|member| member.roles).unwrap_or_default()),
                up,
                links_lost: link.map_or(0, |peer| peer.links_lost),
                messages_dropped: link.map_or(0, |peer| peer.messages_dropped),
                why: (!up).then(why),
                round_trip_ms: None,
                heard_ms_ago: heard.map(|(_, at)| ms(at)),
                low: heard.map(|(status, _)| status.low.0),
                learned: heard.map(|(status, _)| status.learned.0),
                trouble: heard.and_then(|(status, _)| trouble(&status).map(str::to_owned)),
            }
        };
        heard.iter().map(of).collect()
    }
}

fn in_ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// CPU seconds of this process, user and system.
pub fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::try_from(time).unwrap_or_default().as_secs_f64()
}

/// Resident memory of this process. 0 if the system does not report it.
#[expect(clippy::disallowed_methods, reason = "it measures the real process")]
pub(crate) fn resident_bytes() -> u64 {
    // Pages: size, resident, shared, …
    let pages = std::fs::read_to_string("/proc/self/statm").ok();
    let pages = pages.and_then(|text| text.split(' ').nth(1)?.parse::<u64>().ok());
    pages
        .unwrap_or(0)
        .saturating_mul(rustix::param::page_size() as u64)
}

fn named(counters: &Counters) -> impl Iterator<Item = (&'static str, u64)> + use<> {
    [
        ("net.turns", counters.turns),
        ("net.packets_in", counters.packets_in),
        ("net.packets_out", counters.packets_out),
        ("net.messages_in", counters.messages_in),
        ("net.messages_out", counters.messages_out),
        ("net.bytes_in", counters.bytes_in),
        ("net.bytes_out", counters.bytes_out),
        ("net.macs", counters.macs),
        ("net.reads", counters.syscalls.reads),
        ("net.writes", counters.syscalls.writes),
        ("net.polls", counters.syscalls.polls),
        ("net.dropped_full", counters.dropped_full),
        ("net.dropped_too_large", counters.dropped_too_large),
        ("net.strays", counters.strays),
        ("net.credit_timeouts", counters.credit_timeouts),
        ("net.links_up", counters.links_up),
        ("net.links_down", counters.links_down),
    ]
    .into_iter()
}
