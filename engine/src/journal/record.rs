//! Encodes and decodes the payloads of records.
//!
//! | kind | record | payload |
//! |---|---|---|
//! | 1 | `Lead` | regency u64 |
//! | 2 | `Proposal` | decree u64 · value · here u8 · regency u64 · body if here |
//! | 3 | `Vote` | decree u64 · value · here u8 · regency u64 · body if here |
//! | 4 | `Learned` | decree u64 · value · here u8 · body if here |
//! | 5 | `Promise` | length u32 · *proof* · *report* |
//! | 6 | `Entered` | regency u64 · *proof* |
//! | 7 | `NewRegency` | *new regency* |
//! | 8 | `RegencyVote` | *vote* |
//! | 9 | `Low` | *certificate* |
//! | 10 | `Checkpoint` | *checkpoint* |
//! | 11 | `Rejoined` | regency u64 · *proof* |
//! | 12 | `WentBack` | |
//! | 13 | `SeenVotes` | count u8 · (regency u64 · decree u64) … by node id |
//! | 14 | `Vote` with a seal | decree u64 · value · here u8 · regency u64 · seal · body if here |
//! | 15 | `Plan` | *endorsed plan* |
//!
//! *Slanted* parts are messages, encoded as on the wire ([`crate::message::wire`]). If `here` is 0,
//! an earlier record with the same decree and value holds the body ([`super::bodies`]).
//!
//! There are many records of kinds 2 to 4 and 14, and old ones are pruned by decree. Of all other kinds
//! only the newest record counts; these are called single ([`super::preamble`]).

use thiserror::Error;
use twostep_crypto::Scope;
use twostep_net::pool::Pool;

use crate::configuration::{Configuration, Limits};
use crate::message::batch::{Batch, Malformed};
use crate::message::record::Record;
use crate::message::wire::{self, Bounds};
use crate::message::{Message, ProofOfLeadership, Seal, SeenVotes, WireError};
use crate::types::{Decree, Digest, Regency, Value};

const LEAD: u8 = 1;
const PROPOSAL: u8 = 2;
const VOTE: u8 = 3;
pub(super) const LEARNED: u8 = 4;
const PROMISE: u8 = 5;
const ENTERED: u8 = 6;
const NEW_REGENCY: u8 = 7;
const REGENCY_VOTE: u8 = 8;
pub(super) const LOW: u8 = 9;
const CHECKPOINT: u8 = 10;
const REJOINED: u8 = 11;
const WENT_BACK: u8 = 12;
pub(super) const SEEN_VOTES: u8 = 13;
const SEALED_VOTE: u8 = 14;
const PLAN: u8 = 15;
pub(super) const KINDS: std::ops::RangeInclusive<u8> = LEAD..=PLAN;

const HEAD_BYTES: usize = 8 + 32 + 1;

/// Why the payload of an intact entry is no record: a bug, or another program wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    #[error("no record has the kind {0}")]
    Kind(u8),
    #[error("the record of kind {0} has another layout")]
    Layout(u8),
    #[error("it holds a malformed message: {0}")]
    Wire(#[from] WireError),
    #[error("its body is malformed: {0}")]
    Malformed(#[from] Malformed),
    #[error("its body does not hash to its value")]
    WrongBody,
    #[error("no earlier record holds its body")]
    NoBody,
}

/// The beginning of a record with a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub decree: Decree,
    pub value: Value,
    /// Whether the body is in the record.
    pub here: bool,
}

/// What is needed to decode the records of a cluster.
#[derive(Clone, Debug)]
pub struct ReadContext {
    scope: Scope,
    limits: Limits,
    bounds: Bounds,
    pool: Pool,
}

impl ReadContext {
    pub fn new(configuration: &Configuration, pool: Pool) -> ReadContext {
        ReadContext {
            scope: configuration.scope(),
            limits: *configuration.limits(),
            bounds: Bounds::of(configuration),
            pool,
        }
    }
}

pub fn kind(record: &Record) -> u8 {
    match record {
        Record::Lead(_) => LEAD,
        Record::Proposal { .. } => PROPOSAL,
        Record::Vote { seal: None, .. } => VOTE,
        Record::Vote { .. } => SEALED_VOTE,
        Record::Plan(_) => PLAN,
        Record::Learned { .. } => LEARNED,
        Record::Promise { .. } => PROMISE,
        Record::Entered { .. } => ENTERED,
        Record::NewRegency(_) => NEW_REGENCY,
        Record::RegencyVote(_) => REGENCY_VOTE,
        Record::Low(_) => LOW,
        Record::Checkpoint(_) => CHECKPOINT,
        Record::Rejoined { .. } => REJOINED,
        Record::WentBack => WENT_BACK,
        Record::SeenVotes(_) => SEEN_VOTES,
    }
}

/// Whether only the newest record of this kind counts.
pub fn is_single(kind: u8) -> bool {
    !matches!(kind, PROPOSAL | VOTE | SEALED_VOTE | LEARNED)
}

pub(super) fn is_checkpoint(kind: u8) -> bool {
    kind == CHECKPOINT
}

/// Whether the record need not be synced at once, because no message waits for it.
pub fn may_wait(kind: u8) -> bool {
    matches!(kind, LEARNED | SEEN_VOTES)
}

pub fn is_learned(kind: u8) -> bool {
    kind == LEARNED
}

/// The decree and the batch of a record that has a body.
pub fn batch(record: &Record) -> Option<(Decree, &Batch)> {
    match record {
        Record::Proposal { decree, batch, .. }
        | Record::Vote { decree, batch, .. }
        | Record::Learned { decree, batch } => Some((*decree, batch)),
        _ => None,
    }
}

/// Appends the payload of a record, with its body if `here`.
pub fn write(record: &Record, here: bool, out: &mut Vec<u8>) {
    let body = |decree: Decree,
                batch: &Batch,
                vote: Option<(Regency, Option<Seal>)>,
                out: &mut Vec<u8>| {
        out.extend_from_slice(&decree.0.to_le_bytes());
        out.extend_from_slice(&batch.value().0.0);
        out.push(u8::from(here));
        if let Some((regency, seal)) = vote {
            out.extend_from_slice(&regency.0.to_le_bytes());
            out.extend(seal.iter().flat_map(|seal| seal.0));
        }
        if here {
            out.extend_from_slice(batch.body());
        }
    };
    let proof = |proof: &ProofOfLeadership, out: &mut Vec<u8>| {
        wire::encode(&Message::Proof(proof.clone()), out);
    };
    match record {
        Record::Lead(regency) => out.extend_from_slice(&regency.0.to_le_bytes()),
        Record::Proposal {
            regency,
            decree,
            batch,
        } => body(*decree, batch, Some((*regency, None)), out),
        Record::Vote {
            regency,
            decree,
            seal,
            batch,
        } => body(*decree, batch, Some((*regency, *seal)), out),
        Record::Plan(plan) => wire::encode(&Message::Endorsed(plan.clone()), out),
        Record::Learned { decree, batch } => body(*decree, batch, None, out),
        Record::Promise { proof: of, report } => {
            let begin = out.len();
            out.extend_from_slice(&[0; 4]);
            proof(of, out);
            let length = u32::try_from(out.len() - begin - 4).expect("a proof is short");
            out[begin..begin + 4].copy_from_slice(&length.to_le_bytes());
            wire::encode(&Message::Report(report.clone()), out);
        }
        Record::Entered { regency, proof: of } | Record::Rejoined { regency, proof: of } => {
            out.extend_from_slice(&regency.0.to_le_bytes());
            proof(of, out);
        }
        Record::NewRegency(shown) => wire::encode(&Message::NewRegency(shown.clone()), out),
        Record::RegencyVote(vote) => wire::encode(&Message::RegencyVote(vote.clone()), out),
        Record::Low(certificate) => wire::encode(&Message::Certificate(certificate.clone()), out),
        Record::Checkpoint(claim) => wire::encode(&Message::Checkpoint(*claim), out),
        Record::WentBack => {}
        Record::SeenVotes(seen) => {
            out.push(u8::try_from(seen.len()).expect("one for each node"));
            for SeenVotes { regency, decree } in seen {
                out.extend_from_slice(&regency.0.to_le_bytes());
                out.extend_from_slice(&decree.0.to_le_bytes());
            }
        }
    }
}

/// Appends the payload of a learned decree.
pub(super) fn write_learned((decree, value): (Decree, Value), body: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&decree.0.to_le_bytes());
    out.extend_from_slice(&value.0.0);
    out.push(1);
    out.extend_from_slice(body);
}

/// Whether a record of this kind and length has a body.
pub(super) fn has_body(kind: u8, payload_bytes: usize) -> bool {
    let vote_bytes = match kind {
        LEARNED => 0,
        SEALED_VOTE => 8 + size_of::<Seal>(),
        _ => 8,
    };
    !is_single(kind) && payload_bytes > HEAD_BYTES + vote_bytes
}

/// The beginning of the payload; none for records without a body.
pub fn head(kind: u8, payload: &[u8]) -> Result<Option<Head>, RecordError> {
    if is_single(kind) {
        return Ok(None);
    }
    let layout = RecordError::Layout(kind);
    let (decree, rest) = payload.split_first_chunk().ok_or(layout)?;
    let (value, rest) = rest.split_first_chunk().ok_or(layout)?;
    let here = match rest.first() {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(layout),
    };
    Ok(Some(Head {
        decree: Decree(u64::from_le_bytes(*decree)),
        value: Value(Digest(*value)),
        here,
    }))
}

/// The body in the payload, with the beginning; none if the record does not hold its body.
pub fn body(kind: u8, payload: &[u8]) -> Option<(Head, &[u8])> {
    let head = head(kind, payload).ok()?.filter(|head| head.here)?;
    let rest = &payload[HEAD_BYTES..];
    let body = vote(kind, rest).ok()?.2;
    Some((head, body))
}

/// Decodes a record. `earlier` finds a body that an earlier record holds. Allocates no more than
/// the bounds of the cluster allow.
pub fn read(
    kind: u8,
    payload: &[u8],
    reading: &ReadContext,
    earlier: impl FnOnce(Decree, Value) -> Option<Batch>,
) -> Result<Record, RecordError> {
    let layout = RecordError::Layout(kind);
    let message = |bytes| wire::decode(bytes, &reading.pool, &reading.bounds);
    if let Some(head) = head(kind, payload)? {
        return read_batch(kind, head, &payload[HEAD_BYTES..], reading, earlier);
    }
    Ok(match kind {
        LEAD => match regency(kind, payload)? {
            (regency, []) => Record::Lead(regency),
            _ => return Err(layout),
        },
        PROMISE => {
            let (length, rest) = payload.split_first_chunk().ok_or(layout)?;
            let length = u32::from_le_bytes(*length) as usize;
            let (proof, report) = rest.split_at_checked(length).ok_or(layout)?;
            match (message(proof)?, message(report)?) {
                (Message::Proof(proof), Message::Report(report)) => {
                    Record::Promise { proof, report }
                }
                _ => return Err(layout),
            }
        }
        ENTERED | REJOINED => {
            let (regency, rest) = regency(kind, payload)?;
            match message(rest)? {
                Message::Proof(proof) if kind == ENTERED => Record::Entered { regency, proof },
                Message::Proof(proof) => Record::Rejoined { regency, proof },
                _ => return Err(layout),
            }
        }
        NEW_REGENCY..=CHECKPOINT | PLAN => match (kind, message(payload)?) {
            (PLAN, Message::Endorsed(plan)) => Record::Plan(plan),
            (NEW_REGENCY, Message::NewRegency(shown)) => Record::NewRegency(shown),
            (REGENCY_VOTE, Message::RegencyVote(vote)) => Record::RegencyVote(vote),
            (LOW, Message::Certificate(certificate)) => Record::Low(certificate),
            (CHECKPOINT, Message::Checkpoint(claim)) => Record::Checkpoint(claim),
            _ => return Err(layout),
        },
        WENT_BACK if payload.is_empty() => Record::WentBack,
        WENT_BACK => return Err(layout),
        SEEN_VOTES => {
            let (count, seen) = payload.split_first().ok_or(layout)?;
            match seen.as_chunks::<16>() {
                (seen, []) if seen.len() == usize::from(*count) => {
                    Record::SeenVotes(seen.iter().map(seen_votes).collect())
                }
                _ => return Err(layout),
            }
        }
        kind => return Err(RecordError::Kind(kind)),
    })
}

fn seen_votes(bytes: &[u8; 16]) -> SeenVotes {
    let (regency, decree) = bytes.split_at(8);
    let number = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
    SeenVotes {
        regency: Regency(number(regency)),
        decree: Decree(number(decree)),
    }
}

fn read_batch(
    kind: u8,
    head: Head,
    rest: &[u8],
    reading: &ReadContext,
    earlier: impl FnOnce(Decree, Value) -> Option<Batch>,
) -> Result<Record, RecordError> {
    let (regency, seal, body) = vote(kind, rest)?;
    let Head {
        decree,
        value,
        here,
    } = head;
    let batch = if here {
        let ReadContext {
            scope,
            limits,
            pool,
            ..
        } = reading;
        let batch = Batch::parse(pool.copy(body), scope, limits, |_, _| {
            Ok::<(), Malformed>(())
        })?;
        if batch.value() != value {
            return Err(RecordError::WrongBody);
        }
        batch
    } else if body.is_empty() {
        earlier(decree, value).ok_or(RecordError::NoBody)?
    } else {
        return Err(RecordError::Layout(kind));
    };
    Ok(match kind {
        PROPOSAL => Record::Proposal {
            regency,
            decree,
            batch,
        },
        VOTE | SEALED_VOTE => Record::Vote {
            regency,
            decree,
            seal,
            batch,
        },
        _ => Record::Learned { decree, batch },
    })
}

/// The regency, if the record has one, the seal and the body.
fn vote(kind: u8, rest: &[u8]) -> Result<(Regency, Option<Seal>, &[u8]), RecordError> {
    if kind == LEARNED {
        return Ok((Regency(0), None, rest));
    }
    let (regency, rest) = regency(kind, rest)?;
    if kind != SEALED_VOTE {
        return Ok((regency, None, rest));
    }
    let (seal, rest) = rest.split_first_chunk().ok_or(RecordError::Layout(kind))?;
    Ok((regency, Some(Seal(*seal)), rest))
}

fn regency(kind: u8, payload: &[u8]) -> Result<(Regency, &[u8]), RecordError> {
    let layout = RecordError::Layout(kind);
    let (number, rest) = payload.split_first_chunk().ok_or(layout)?;
    Ok((Regency(u64::from_le_bytes(*number)), rest))
}
