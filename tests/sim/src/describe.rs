//! Messages, records and events as one line each, for transcripts.

use std::fmt::Write as _;

use twostep_engine::machine::{Event, Record};
use twostep_engine::message::{Message, Outcome, ReplyEntries};
use twostep_engine::types::{NodeId, NodeSet, Party, Regency, Value};

/// A message in one line. It begins with the name of the message.
pub fn message(message: &Message<'_>) -> String {
    match message {
        Message::Submit { retry, bundle } => {
            let again = if *retry { " again" } else { "" };
            format!("Submit{again} {} B", bundle.len())
        }
        Message::ProposeShard {
            regency,
            decree,
            value,
            body_bytes,
            shard,
            ..
        } => {
            let (value, length) = (short(*value), shard.len());
            format!("ProposeShard r{regency} d{decree} {value} ({length} of {body_bytes} B)")
        }
        Message::Shard {
            regency,
            decree,
            shard,
        } => format!("Shard r{regency} d{decree} ({} B)", shard.len()),
        Message::Propose {
            regency,
            decree,
            value,
            body,
            ..
        } => {
            let (value, length) = (short(*value), body.len());
            format!("Propose r{regency} d{decree} {value} ({length} B)")
        }
        Message::Accepted {
            regency,
            decree,
            value,
        } => format!("Accepted r{regency} d{decree} {}", short(*value)),
        Message::Ack { learned, .. } => format!("Ack {learned}"),
        Message::Ping { number } => format!("Ping {number}"),
        Message::Pong { number } => format!("Pong {number}"),
        Message::Checkpoint(signed) => {
            let decree = signed.checkpoint.decree;
            format!("Checkpoint {decree} of n{}", signed.learner.0)
        }
        Message::Certificate(certificate) => {
            let signers = certificate.signatures.iter().map(|voice| voice.learner.0);
            let signers: Vec<u16> = signers.collect();
            format!("Certificate {} by {signers:?}", certificate.decree)
        }
        Message::Status(status) => {
            let says = [
                (status.abstaining, " abstaining"),
                (status.journal_stuck, " journal stuck"),
                (status.diverged, " diverged"),
            ];
            let says = says.iter().filter(|(applies, _)| *applies);
            let says: String = says.map(|(_, says)| *says).collect();
            let (regency, low, learned) = (status.regency, status.low, status.learned);
            format!("Status r{regency} low {low} learned {learned}{says}")
        }
        Message::Pull { first, count } => format!("Pull {count} from d{first}"),
        Message::Pulled { first, values } => format!("Pulled {} from d{first}", values.len()),
        Message::Fetch { decree, value } => format!("Fetch d{decree} {}", short(*value)),
        Message::Fetched {
            decree,
            value,
            body,
        } => format!("Fetched d{decree} {} ({} B)", short(*value), body.len()),
        Message::Replies { regency, entries } => replies("Replies", *regency, *entries),
        Message::RepliesDigest { regency, digest } => {
            format!("RepliesDigest r{regency} {}", short(Value(*digest)))
        }
        Message::Found { regency, entries } => replies("Found", *regency, *entries),
        Message::Tentative {
            regency,
            value,
            entries,
            ..
        } => format!(
            "{} for {}",
            replies("Tentative", *regency, *entries),
            short(*value)
        ),
        Message::Busy {
            regency,
            retry_after_ms,
        } => format!("Busy r{regency}, again after {retry_after_ms} ms"),
        Message::RegencyVote(vote) => format!("RegencyVote r{}", vote.content.regency),
        Message::Proof(proof) => format!("Proof of {} votes", proof.votes.len()),
        Message::Gather { regency, .. } => format!("Gather r{regency}"),
        Message::Report(report) => format!(
            "Report r{} of {} votes",
            report.content.regency,
            report.content.votes.len()
        ),
        Message::Endorse(signed) => format!("Endorse r{}", signed.content.regency),
        Message::Dispute(voucher) => format!("Dispute with {} reports", voucher.len()),
        Message::Verdict(verdict) => format!(
            "Verdict: {} values are genuine",
            verdict.content.genuine.len()
        ),
        Message::Endorsed(plan) => format!(
            "Endorsed r{} binds {} decrees",
            plan.plan.regency,
            plan.plan.bound.len()
        ),
        Message::NewRegency(new) => format!(
            "NewRegency r{} with {} reports",
            new.regency,
            new.voucher.len()
        ),
        Message::HandOver(signed) => {
            format!(
                "HandOver r{} to r{}",
                signed.content.from, signed.content.to
            )
        }
        Message::Denied(proof) => format!("Denied by {} votes", proof.votes.len()),
        Message::AskSettled { names, .. } => format!("AskSettled {} requests", names.len()),
        Message::Settled { names } => format!("Settled {} requests", names.len()),
        Message::NackAuth {
            regency, decree, ..
        } => format!("NackAuth r{regency} d{decree}"),
        Message::AckAuth {
            regency, decree, ..
        } => format!("AckAuth r{regency} d{decree}"),
        Message::WantSignature { regency, .. } => format!("WantSignature r{regency}"),
        Message::BundleSignature { .. } => "BundleSignature".to_owned(),
        Message::Grant { regency, bytes } => format!("Grant r{regency} {bytes} B"),
        Message::Relay { .. } => "Relay".to_owned(),
        Message::AskRelay { .. } => "AskRelay".to_owned(),
        Message::Snapshot(signed) => format!("Snapshot d{}", signed.snapshot.decree),
        Message::SnapshotCertificate(certificate) => format!(
            "SnapshotCertificate d{} of {} signers",
            certificate.snapshot.decree,
            certificate.signatures.len()
        ),
        Message::AskProposal { decree, .. } => format!("AskProposal d{decree}"),
        Message::AskSnapshot { above } => format!("AskSnapshot above d{above}"),
        Message::FetchChunk { decree, place } => format!("FetchChunk d{decree} #{place}"),
        Message::Chunk {
            decree,
            place,
            bytes,
        } => format!("Chunk d{decree} #{place} of {} B", bytes.len()),
        Message::AskPromises => "AskPromises".to_owned(),
        Message::AskClients => "AskClients".to_owned(),
        Message::AskBirths => "AskBirths".to_owned(),
        Message::Birth(birth) => format!("Birth after d{}", birth.certificate.decree),
        Message::Clients { list } => format!("Clients ({} B)", list.len()),
        Message::SeenVotes(seen) => format!("SeenVotes r{} d{}", seen.regency, seen.decree),
        Message::Promises(promises) => format!(
            "Promises r{}, voted r{}, low {}",
            promises.regency,
            promises.voted,
            promises.low.as_ref().map_or(0, |low| low.decree.0)
        ),
        Message::Query { number: 0, .. } => "Claim".to_owned(),
        Message::Query {
            number,
            floor,
            fresh,
            ..
        } => {
            let newest = if *fresh { " of the newest state" } else { "" };
            format!("Query #{number} from d{floor}{newest}")
        }
        Message::Answer {
            number,
            decree,
            newest,
            ..
        } => {
            let newest = if *newest { ", the newest" } else { "" };
            format!("Answer #{number} at d{decree}{newest}")
        }
        Message::AskLease { regency, .. } => format!("AskLease r{regency}"),
        Message::Lease { regency, .. } => format!("Lease r{regency}"),
        Message::AskFrontier { number } => format!("AskFrontier #{number}"),
        Message::Frontier { number, decree } => format!("Frontier #{number} d{decree}"),
    }
}

/// The name of a message.
pub fn kind(message: &Message<'_>) -> String {
    let line = self::message(message);
    line.split(' ').next().unwrap_or_default().to_owned()
}

/// A set of nodes, as in `n0 n4-n9`.
pub fn nodes(nodes: NodeSet) -> String {
    let mut runs: Vec<(u16, u16)> = Vec::new();
    for NodeId(node) in nodes.iter() {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == node => *last = node,
            _ => runs.push((node, node)),
        }
    }
    let run = |(first, last): &(u16, u16)| match last - first {
        0 => format!("n{first}"),
        1 => format!("n{first} n{last}"),
        _ => format!("n{first}-n{last}"),
    };
    runs.iter().map(run).collect::<Vec<_>>().join(" ")
}

pub fn record(record: &Record) -> String {
    match record {
        Record::Proposal {
            regency,
            decree,
            batch,
        } => format!("Proposal r{regency} d{decree} {}", short(batch.value())),
        Record::Vote {
            regency,
            decree,
            batch,
            ..
        } => format!("Vote r{regency} d{decree} {}", short(batch.value())),
        Record::Learned { decree, batch } => format!("Learned d{decree} {}", short(batch.value())),
        Record::Low(certificate) => format!("Low {}", certificate.decree),
        Record::Promise { report, .. } => format!(
            "Promise r{} with {} votes",
            report.content.regency,
            report.content.votes.len()
        ),
        Record::Plan(plan) => format!("Plan r{}", plan.plan.regency),
        Record::NewRegency(shown) => format!("NewRegency r{}", shown.regency),
        Record::RegencyVote(vote) => format!("RegencyVote r{}", vote.content.regency),
        Record::Lead(regency) => format!("Lead r{regency}"),
        Record::Entered { regency, .. } => format!("Entered r{regency}"),
        Record::Rejoined { regency, .. } => format!("Rejoined r{regency}"),
        Record::WentBack => "WentBack".to_owned(),
        Record::SeenVotes(_) => "SeenVotes".to_owned(),
        Record::Checkpoint(claim) => format!("Checkpoint {}", claim.checkpoint.decree),
    }
}

pub fn event(event: &Event) -> String {
    match event {
        Event::Proposed {
            decree,
            value,
            bundles,
            ..
        } => format!("proposed d{decree} {} of {bundles} bundles", short(*value)),
        Event::Voted {
            regency,
            decree,
            value,
        } => format!("voted r{regency} d{decree} {}", short(*value)),
        Event::Learned {
            decree,
            value,
            path,
        } => format!("learned d{decree} {} by {path:?}", short(*value)),
        Event::Timeout { timeout } => format!("waits {timeout:?} for its leader"),
        Event::Low { decree } => format!("low {decree}"),
        Event::Regency { regency } => format!("entered r{regency}"),
        Event::WentBack { decree } => format!("has an old journal, with votes up to d{decree}"),
        Event::Rejoined { regency } => format!("takes part again in r{regency}"),
        Event::Suspected { regency } => format!("suspects, wants r{regency}"),
        Event::Refused { from, why } => {
            let from = match from {
                Party::Node(node) => format!("n{}", node.0),
                Party::Client(_) => "a client".to_owned(),
            };
            format!("refused {from}: {}", why.name())
        }
        Event::Unverified { regency, decree } => format!("doubts r{regency} d{decree}"),
        Event::OnSignatures { for_good, .. } => format!(
            "puts a client on signatures{}",
            if *for_good { " for good" } else { "" }
        ),
        Event::Retransmitted(what) => format!("retransmits {what:?}"),
        Event::Lied { node, lie } => format!("sees that n{} lies: {lie}", node.0),
        Event::Diverged { decree } => format!("diverged at {decree}"),
        Event::SnapshotCertified { decree } => format!("knows a certified snapshot of d{decree}"),
        Event::SnapshotFailed { decree } => format!("has no snapshot of d{decree}"),
        Event::TransferBegun { decree } => format!("receives the snapshot of d{decree}"),
        Event::Installed { decree } => format!("installed the snapshot of d{decree}"),
    }
}

/// The first eight digits of a value, which distinguish the values of one run.
pub fn short(value: Value) -> String {
    let [a, b, c, d, ..] = value.0.0;
    format!("v{a:02x}{b:02x}{c:02x}{d:02x}")
}

fn replies(name: &str, regency: Regency, entries: ReplyEntries<'_>) -> String {
    let mut line = format!("{name} r{regency}");
    for entry in entries.iter().flatten() {
        // Writing to a string cannot fail.
        let _ = write!(
            line,
            " [{} #{} d{} {}]",
            entry.session,
            entry.seq,
            entry.decree,
            outcome(&entry.outcome)
        );
    }
    line
}

fn outcome(outcome: &Outcome<'_>) -> String {
    match outcome {
        Outcome::Executed(reply) => format!("executed {} B", reply.len()),
        Outcome::ExecutedDigest(_) => "executed, digest".to_owned(),
        Outcome::Opened(session) => format!("opened {session}"),
        Outcome::Stale => "stale".to_owned(),
        Outcome::TooFar => "too far".to_owned(),
        Outcome::SeqReused => "seq reused".to_owned(),
        Outcome::SessionLapsed => "session lapsed".to_owned(),
        Outcome::ExecutedReplyGone => "executed, reply gone".to_owned(),
    }
}
