//! Encodes checkpoints, certificates, proofs of leadership, reports and vouchers.

use twostep_crypto::{Context, Party, Signable, Signed};

use super::bounds::Bounds;
use super::plans::{read_endorsed, write_endorsed};
use super::status::{read_flags, set_flags};
use crate::message::reader::{Reader, count, length, read_ascending};
use crate::message::{
    Birth, Certificate, Checkpoint, CheckpointSignature, Ending, HandOver, Promises,
    ProofOfLeadership, RegencyVote, Report, ReportedVote, SignedCheckpoint, WireError,
};
use crate::types::{Decree, Epoch, NodeId, Regency, Value};

const SIGNATURE_BYTES: usize = 2 + 32 + 64;
const REGENCY_VOTE_BYTES: usize = 2 + 8 + 64;
const REPORTED_VOTE_BYTES: usize = 8 + 8 + 32;

/// Which parts a report has.
const LOW: u8 = 1;
const PLAN: u8 = 2;
const SEALS: u8 = 4;

/// Appends an encoded report. Acceptors sign these bytes.
pub fn write_report(report: &Report, out: &mut Vec<u8>) {
    let Report {
        regency,
        low,
        plan,
        votes,
    } = report;
    out.extend_from_slice(&regency.0.to_le_bytes());
    let sealed = votes.first().is_some_and(|vote| vote.seal.is_some());
    out.push(set_flags(&[
        (low.is_some(), LOW),
        (plan.is_some(), PLAN),
        (sealed, SEALS),
    ]));
    if let Some(low) = low {
        write_certificate(low, out);
    }
    if let Some(plan) = plan {
        write_endorsed(plan, out);
    }
    out.extend_from_slice(&length(votes.len()).to_le_bytes());
    for vote in votes {
        out.extend_from_slice(&vote.decree.0.to_le_bytes());
        out.extend_from_slice(&vote.psn.0.to_le_bytes());
        out.extend_from_slice(&vote.value.0.0);
        out.extend(vote.seal.iter().flat_map(|seal| seal.0));
    }
}

impl Signable for Report {
    const CONTEXT: Context = Context::Report;
    fn write_signable(&self, out: &mut Vec<u8>) {
        write_report(self, out);
    }
}

pub(super) fn write_claim(claim: &SignedCheckpoint, out: &mut Vec<u8>) {
    claim.checkpoint.write_signable(out);
    out.extend_from_slice(&claim.learner.0.to_le_bytes());
    out.extend_from_slice(&claim.signature.0);
}

pub(super) fn read_claim(reader: &mut Reader<'_>) -> Result<SignedCheckpoint, WireError> {
    Ok(SignedCheckpoint {
        checkpoint: Checkpoint {
            decree: Decree(reader.u64("a checkpoint")?),
            chain: reader.digest("a checkpoint")?,
            ending: read_ending(reader, "a checkpoint")?,
            results: reader.digest("a checkpoint")?,
        },
        learner: reader.node("a checkpoint")?,
        signature: reader.signature("a checkpoint")?,
    })
}

pub(super) fn write_certificate(certificate: &Certificate, out: &mut Vec<u8>) {
    out.extend_from_slice(&certificate.decree.0.to_le_bytes());
    out.extend_from_slice(&certificate.chain.0);
    out.extend_from_slice(&certificate.ending.end.0.to_le_bytes());
    out.extend_from_slice(&certificate.ending.next.0);
    out.extend_from_slice(&count(certificate.signatures.len()).to_le_bytes());
    for voice in &certificate.signatures {
        out.extend_from_slice(&voice.learner.0.to_le_bytes());
        out.extend_from_slice(&voice.results.0);
        out.extend_from_slice(&voice.signature.0);
    }
}

pub(super) fn read_certificate(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<Certificate, WireError> {
    const WHAT: &str = "the signatures of a certificate";
    let decree = Decree(reader.u64("a certificate")?);
    let chain = reader.digest("a certificate")?;
    let ending = read_ending(reader, "a certificate")?;
    let count = reader.count_u16(WHAT, bounds.learners)?;
    let read = |reader: &mut Reader<'_>| {
        Ok(CheckpointSignature {
            learner: reader.node(WHAT)?,
            results: reader.digest(WHAT)?,
            signature: reader.signature(WHAT)?,
        })
    };
    let key = |signature: &CheckpointSignature| signature.learner;
    let signatures = read_ascending(reader, count, SIGNATURE_BYTES, WHAT, read, key)?;
    Ok(Certificate {
        decree,
        chain,
        ending,
        signatures,
    })
}

fn read_ending(reader: &mut Reader<'_>, what: &'static str) -> Result<Ending, WireError> {
    Ok(Ending {
        end: Decree(reader.u64(what)?),
        next: reader.digest(what)?,
    })
}

pub(super) fn write_birth(birth: &Birth, out: &mut Vec<u8>) {
    out.extend_from_slice(&birth.epoch.0.to_le_bytes());
    write_certificate(&birth.certificate, out);
    out.extend_from_slice(&length(birth.successor.len()).to_le_bytes());
    out.extend_from_slice(&birth.successor);
}

pub(super) fn read_birth(reader: &mut Reader<'_>, bounds: &Bounds) -> Result<Birth, WireError> {
    Ok(Birth {
        epoch: Epoch(reader.u32("an epoch")?),
        certificate: read_certificate(reader, bounds)?,
        successor: reader
            .sized("the next epoch", bounds.body_bytes_max)?
            .into(),
    })
}

fn write_low(low: Option<&Certificate>, out: &mut Vec<u8>) {
    out.push(u8::from(low.is_some()));
    if let Some(low) = low {
        write_certificate(low, out);
    }
}

fn read_low(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
    what: &'static str,
) -> Result<Option<Certificate>, WireError> {
    let has_low = reader.flag(what)?;
    has_low
        .then(|| read_certificate(reader, bounds))
        .transpose()
}
pub(super) fn write_regency_vote(vote: &Signed<RegencyVote>, out: &mut Vec<u8>) {
    out.extend_from_slice(&signer(vote).0.to_le_bytes());
    out.extend_from_slice(&vote.content.regency.0.to_le_bytes());
    out.extend_from_slice(&vote.signature.0);
}

pub(super) fn read_regency_vote(reader: &mut Reader<'_>) -> Result<Signed<RegencyVote>, WireError> {
    const WHAT: &str = "a vote for a regency";
    Ok(Signed {
        signer: Party::Node(reader.node(WHAT)?),
        content: RegencyVote {
            regency: Regency(reader.u64(WHAT)?),
        },
        signature: reader.signature(WHAT)?,
    })
}

pub(super) fn write_hand_over(signed: &Signed<HandOver>, out: &mut Vec<u8>) {
    out.extend_from_slice(&signer(signed).0.to_le_bytes());
    signed.content.write_signable(out);
    out.extend_from_slice(&signed.signature.0);
}

pub(super) fn read_hand_over(reader: &mut Reader<'_>) -> Result<Signed<HandOver>, WireError> {
    const WHAT: &str = "a hand-over";
    Ok(Signed {
        signer: Party::Node(reader.node(WHAT)?),
        content: HandOver {
            from: Regency(reader.u64(WHAT)?),
            to: Regency(reader.u64(WHAT)?),
        },
        signature: reader.signature(WHAT)?,
    })
}

pub(super) fn write_proof(proof: &ProofOfLeadership, out: &mut Vec<u8>) {
    write_votes(&proof.votes, out);
}

fn write_votes(votes: &[Signed<RegencyVote>], out: &mut Vec<u8>) {
    out.extend_from_slice(&count(votes.len()).to_le_bytes());
    for vote in votes {
        write_regency_vote(vote, out);
    }
}

pub(super) fn read_proof(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<ProofOfLeadership, WireError> {
    let votes = read_votes(reader, bounds, "the votes of a proof of leadership")?;
    Ok(ProofOfLeadership { votes })
}

fn read_votes(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
    what: &'static str,
) -> Result<Vec<Signed<RegencyVote>>, WireError> {
    let count = reader.count_u16(what, bounds.proposers)?;
    let (bytes_min, key) = (REGENCY_VOTE_BYTES, |vote: &Signed<RegencyVote>| vote.signer);
    read_ascending(reader, count, bytes_min, what, read_regency_vote, key)
}

pub(super) fn write_signed_report(report: &Signed<Report>, out: &mut Vec<u8>) {
    out.extend_from_slice(&signer(report).0.to_le_bytes());
    write_report(&report.content, out);
    out.extend_from_slice(&report.signature.0);
}

pub(super) fn read_signed_report(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<Signed<Report>, WireError> {
    Ok(Signed {
        signer: Party::Node(reader.node("a report")?),
        content: read_report(reader, bounds)?,
        signature: reader.signature("a report")?,
    })
}

fn read_report(reader: &mut Reader<'_>, bounds: &Bounds) -> Result<Report, WireError> {
    const WHAT: &str = "the votes of a report";
    let regency = Regency(reader.u64("a report")?);
    let last = if bounds.lean { SEALS } else { LOW };
    let flags = read_flags(reader, last, "a report")?;
    let (has_low, has_plan, sealed) = (flags & LOW != 0, flags & PLAN != 0, flags & SEALS != 0);
    let low = has_low.then(|| read_certificate(reader, bounds));
    let low = low.transpose()?;
    let plan = has_plan.then(|| read_endorsed(reader, bounds).map(Box::new));
    let plan = plan.transpose()?;
    let count = reader.count_u32(WHAT, bounds.window)? as usize;
    if sealed && count == 0 {
        let what = "set of flags for a report without votes";
        return Err(WireError::Case { what, found: flags });
    }
    let read = |reader: &mut Reader<'_>| {
        Ok(ReportedVote {
            decree: Decree(reader.u64(WHAT)?),
            psn: Regency(reader.u64(WHAT)?),
            value: Value(reader.digest(WHAT)?),
            seal: sealed.then(|| reader.seal(WHAT)).transpose()?,
        })
    };
    let key = |vote: &ReportedVote| vote.decree;
    let votes = read_ascending(reader, count, REPORTED_VOTE_BYTES, WHAT, read, key)?;
    Ok(Report {
        regency,
        low,
        plan,
        votes,
    })
}

pub(super) fn write_promises(promises: &Promises, out: &mut Vec<u8>) {
    out.extend_from_slice(&promises.regency.0.to_le_bytes());
    write_proof(&promises.proof, out);
    out.extend_from_slice(&promises.voted.0.to_le_bytes());
    write_votes(&promises.support, out);
    write_low(promises.low.as_ref(), out);
}

pub(super) fn read_promises(
    reader: &mut Reader<'_>,
    bounds: &Bounds,
) -> Result<Promises, WireError> {
    Ok(Promises {
        regency: Regency(reader.u64("Promises")?),
        proof: read_proof(reader, bounds)?,
        voted: Regency(reader.u64("Promises")?),
        support: read_votes(reader, bounds, "the votes of a Promises")?,
        low: read_low(reader, bounds, "Promises")?,
    })
}

fn signer<T>(signed: &Signed<T>) -> NodeId {
    signed
        .signer
        .node()
        .expect("votes and reports are signed by nodes")
}
