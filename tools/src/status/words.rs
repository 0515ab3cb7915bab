//! The status of one node, as text.

use std::collections::BTreeMap;

use twostep_engine::__private::{SpaceStatus, StorageStatus};
use twostep_engine::node::status::NodeStatus;

/// The lines of a node, without the last line break.
pub fn in_words(status: &NodeStatus) -> String {
    let abstaining = status.abstaining.as_ref();
    let heading = format!(
        "node {} ({}): {}{}",
        status.node,
        status.roles,
        if status.ready { "ready" } else { "not ready" },
        abstaining.map_or(String::new(), |why| format!(
            ", abstaining: {why}{}",
            until(status)
        )),
    );
    let lines = [
        vec![heading],
        progress(status),
        vec![distances(status)],
        work(status),
        journal(status),
        speed(status),
        state(status),
    ];
    lines.concat().join("\n  ")
}

/// How long a node abstains, in words.
fn until(status: &NodeStatus) -> String {
    if status.without_disks.len() > status.f {
        return "; it cannot come back by itself".to_owned();
    }
    match status.abstains_until {
        Some(until) => format!(
            " until decree {} is certified, in regency {} or above",
            until.low, until.regency
        ),
        None => "; it asks the other nodes for what they remember".to_owned(),
    }
}

fn progress(status: &NodeStatus) -> Vec<String> {
    vec![
        format!(
            "epoch id {}  mode {}  f {}  listens on {}  driver {}",
            status.cluster.get(..8).unwrap_or(&status.cluster),
            status.mode,
            status.f,
            status.listen,
            status.driver
        ),
        format!(
            "regency {} (node {} leads)  low {}  learned {}  executed {}  up {:.0} s  cpu {:.1} s  {} MiB  clients {}",
            status.regency,
            status.leader,
            status.low,
            status.learned,
            status.executed,
            status.uptime_s,
            status.cpu_s,
            status.resident_bytes >> 20,
            status.client_links
        ),
    ]
}

/// How far away the others are.
fn distances(status: &NodeStatus) -> String {
    let ms = |ms: Option<f64>| ms.map_or_else(|| "?".to_owned(), |ms| format!("{ms:.1}"));
    let peers = status.peers.iter();
    let peers = peers.map(|peer| format!("node {} {}", peer.node, ms(peer.round_trip_ms)));
    format!(
        "round trips in ms: quorum {}  clients {}  {}  (time-outs count in {:.0} ms)",
        ms(status.quorum_ms),
        ms(status.clients_ms),
        peers.collect::<Vec<_>>().join("  "),
        status.t0_ms
    )
}

/// What the node spent on signatures, refused messages and links.
fn work(status: &NodeStatus) -> Vec<String> {
    let counted = |name: &str| status.counters.get(name).copied().unwrap_or(0);
    vec![
        format!(
            "signatures made {} ({} at checkpoints), checked {} ({})  refused {} messages in {} ms of CPU time",
            status.signatures_made.total(),
            status.signatures_made.checkpoints,
            status.signatures_checked.total(),
            status.signatures_checked.checkpoints,
            counted("refused.messages"),
            counted("refused.cpu_us") / 1000
        ),
        format!(
            "links (authenticated, {}encrypted): {} system calls, {} packets out with {} messages, {} tags, {} MiB in, {} MiB out",
            if status.encryption { "" } else { "not " },
            counted("net.reads") + counted("net.writes") + counted("net.polls"),
            counted("net.packets_out"),
            counted("net.messages_out"),
            counted("net.macs"),
            counted("net.bytes_in") >> 20,
            counted("net.bytes_out") >> 20,
        ),
    ]
}

fn journal(status: &NodeStatus) -> Vec<String> {
    let line = status.journal.as_ref().map(|journal| {
        let trouble = journal.error.as_deref().filter(|_| journal.state != "ok");
        format!(
            "journal {}: {} records durable, {} MiB written, {} MiB in {} files{}{}",
            journal.state,
            journal.records,
            journal.written_bytes >> 20,
            journal.bytes >> 20,
            journal.segments,
            if journal.low_space {
                "; THE DISK IS ALMOST FULL"
            } else {
                ""
            },
            trouble.map_or(String::new(), |why| format!("; {why}")),
        )
    });
    line.into_iter().collect()
}

fn speed(status: &NodeStatus) -> Vec<String> {
    let misses = off_the_fast_path(&status.counters);
    let mut lines = counts("off the fast path", misses);
    lines.extend(status.stages.iter().map(|(name, stage)| {
        format!(
            "stage {name:<8} p50 {:>8}  p99 {:>8}  p99.9 {:>8}  longest {:>8}  of {}",
            in_time(stage.p50_ns),
            in_time(stage.p99_ns),
            in_time(stage.p999_ns),
            in_time(stage.max_ns),
            stage.count,
        )
    }));
    lines
}

fn state(status: &NodeStatus) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(digests) = &status.digests {
        let short = |digest: &str| digest.get(..16).unwrap_or(digest).to_owned();
        let chain = digests.chain.as_deref().map_or("-".to_owned(), short);
        lines.push(format!(
            "at decree {}: order {chain}  results {}  state {}  application {}",
            digests.decree,
            short(&digests.results),
            short(&digests.state),
            short(&digests.application)
        ));
    }
    if let Some(oldest) = status.oldest_decree {
        lines.push(format!("keeps the order from decree {oldest} on"));
    }
    lines.extend(StorageStatus::of(status).map(|it| {
        format!(
            "repair: lacks {} decrees, has fetched {} ({} MiB)  scrub: read {} MiB, found {} damaged files  disk: {} MiB free",
            it.lacking, it.repaired, it.repaired_bytes >> 20, it.scrubbed_bytes >> 20, it.damage_found, it.free_bytes >> 20
        )
    }));
    let space = SpaceStatus::of(status).filter(|_| status.journal.is_some());
    lines.extend(space.map(|it| format!("the disk {}", it.forecast_in_words())));
    if status.lacks_state {
        lines.push("fetches the state: it is new, or missed a membership change".to_owned());
    }
    if let Some(lying) = &status.misbehaviour
        && let Some(strategy) = &lying.strategy
    {
        lines.push(format!(
            "LIES as it was ordered to: {strategy}, {} times",
            lying.lies
        ));
    }
    let missing = status.missing.iter();
    lines.extend(missing.map(|missing| format!("missing node {}: {}", missing.node, missing.why)));
    for (title, refusals) in [
        ("refused", &status.refusals),
        ("refused by peers", &status.refused_by_peers),
    ] {
        let refusals = refusals.iter().map(|(name, count)| (name.as_str(), *count));
        lines.extend(counts(title, refusals));
    }
    lines
}

/// A line with all counts, if there are any.
fn counts<'a>(title: &str, counts: impl Iterator<Item = (&'a str, u64)>) -> Vec<String> {
    let counts: Vec<String> = counts
        .map(|(name, count)| format!("{name} {count}"))
        .collect();
    if counts.is_empty() {
        return Vec::new();
    }
    vec![format!("{title}: {}", counts.join(", "))]
}

/// The counters of retransmissions, and of decrees that were not learned from votes on first
/// proposals.
fn off_the_fast_path(counters: &BTreeMap<String, u64>) -> impl Iterator<Item = (&str, u64)> {
    let reasons = counters.iter().filter_map(|(name, count)| {
        let reason = name.strip_prefix("retransmitted.").or(match name.as_str() {
            "decrees.by_pull" => Some("pulled"),
            "proposals.doubted" => Some("doubted"),
            "regencies" => Some("regencies"),
            _ => None,
        });
        reason.map(|reason| (reason, *count))
    });
    reasons.filter(|(_, count)| *count > 0)
}

fn in_time(nanos: u64) -> String {
    match nanos {
        0..1_000 => format!("{nanos} ns"),
        1_000..10_000_000 => format!("{} µs", nanos / 1_000),
        _ => format!("{} ms", nanos / 1_000_000),
    }
}
