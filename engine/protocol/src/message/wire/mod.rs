//! Encodes and decodes messages, within bounds and without copying more than bodies.
//!
//! A message is a tag byte and its fields in order. Numbers are little endian and of fixed width. A
//! digest has 32 bytes, a signature 64, a client 16, a node 2. Parts of variable length begin with
//! their length or count. Each message has exactly one encoding. The packet around it holds the
//! version of the wire format, the cluster and the MAC.
//!
//! | tag | message | fields |
//! |---|---|---|
//! | 1 | `Submit` | retry u8 · *bundle* |
//! | 2 | `Propose` | regency u64 · decree u64 · value · *body* |
//! | 3 | `Accepted` | regency u64 · decree u64 · value |
//! | 4 | `Ack` | learned u64 · time u64 |
//! | 5 | `Checkpoint` | decree u64 · chain · ending · results · learner u16 · signature |
//! | 6 | `Certificate` | certificate |
//! | 7 | `Status` | regency u64 · flags u8 (1 plan held, 2 abstaining, 4 restarted, 8 journal stuck, 16 diverged, 32 went back) · voted u64 · low u64 · learned u64 · changes u64 · time u64 · clock u64 · wake u64 |
//! | 8 | `Pull` | first u64 · count u32 |
//! | 9 | `Pulled` | first u64 · count u32 · value … |
//! | 10 | `Fetch` | decree u64 · value |
//! | 11 | `Fetched` | decree u64 · value · *body* |
//! | 12 | `Replies` | regency u64 · *entries* |
//! | 13 | `Busy` | regency u64 · retry after u32: milliseconds, or `TOO_EARLY` |
//! | 14 | `RegencyVote` | regency vote |
//! | 15 | `Proof` | proof |
//! | 16 | `Gather` | regency u64 · proof |
//! | 17 | `Report` | signed report |
//! | 18 | `NewRegency` | regency u64 · proof · voucher |
//! | 19 | `Denied` | proof |
//! | 20 | `AskSettled` | executed u64 · names |
//! | 21 | `Settled` | names |
//! | 22 | `NackAuth` | regency u64 · decree u64 · client · bundle digest |
//! | 23 | `AckAuth` | regency u64 · decree u64 · bundle digest |
//! | 24 | `WantSignature` | regency u64 · bundle digest |
//! | 25 | `BundleSignature` | client · bundle digest · signature |
//! | 26 | `AskPromises` | |
//! | 27 | `Promises` | regency u64 · proof · voted u64 · count u16 · regency vote … (ascending by signer) · has low u8 · certificate if so |
//! | 28 | `RepliesDigest` | regency u64 · digest |
//! | 29 | `Found` | regency u64 · *entries* |
//! | 30 | `SeenVotes` | regency u64 · decree u64 |
//! | 32 | `Snapshot` | snapshot · learner u16 · signature |
//! | 33 | `SnapshotCertificate` | snapshot certificate |
//! | 34 | `AskSnapshot` | above u64 |
//! | 35 | `FetchChunk` | decree u64 · place u32 |
//! | 36 | `Chunk` | decree u64 · place u32 · *chunk* |
//! | 37 | `ProposeShard` | regency u64 · decree u64 · value · body length u32 · count u16 · digest … · *shard* |
//! | 38 | `Shard` | regency u64 · decree u64 · *shard* |
//! | 41, 42 | `Ping`, `Pong` | number u64 |
//! | 43 | `HandOver` | signer u16 · from u64 · to u64 · signature |
//! | 44 | `Grant` | regency u64 · bytes u32 |
//! | 45 | `Relay` | client · bundle digest |
//! | 46 | `AskRelay` | client · bundle digest |
//! | 47 | `Propose` with a seal | regency u64 · decree u64 · value · seal · *body* |
//! | 48 | `Endorse` | signer u16 · regency u64 · plan digest · signature |
//! | 49 | `Endorsed` | endorsed plan |
//! | 50 | `ProposeShard` with a seal | regency u64 · decree u64 · value · seal · body length u32 · count u16 · digest … · *shard* |
//! | 51 | `Dispute` | voucher |
//! | 52 | `Verdict` | verdict |
//! | 53 | `NewRegency` with verdicts | regency u64 · proof · voucher · count u16 · verdict … (ascending by signer) |
//! | 54 | `Tentative` | regency u64 · decree u64 · value · *entries* |
//! | 55 | `AskProposal` | decree u64 · holds body u8 |
//! | 60 | `AskClients` | |
//! | 61 | `Clients` | *list of clients* |
//! | 62 | `Birth` | epoch u32 · certificate · *successor* |
//! | 63 | `AskBirths` | |
//! | 64 | `Query` | number u64 · floor u64 · fresh u8 · *question* |
//! | 65 | `Answer` | number u64 · decree u64 · flags u8 (1 has a reply, 2 newest) · *reply* if 1 |
//! | 66 | `AskFrontier` | number u64 |
//! | 67 | `Frontier` | number u64 · decree u64 |
//! | 68, 69 | `AskLease`, `Lease` | regency u64 · time u64 |
//!
//! | part | fields |
//! |---|---|
//! | *slanted* | length u32 · bytes |
//! | ending | end u64 · digest of the next epoch |
//! | certificate | decree u64 · chain · ending · count u16 · checkpoint signature … (ascending by learner) |
//! | checkpoint signature | learner u16 · results · signature |
//! | snapshot | decree u64 · chain · results · root |
//! | snapshot certificate | snapshot · count u16 · (learner u16 · signature) … (ascending by learner) |
//! | regency vote | signer u16 · regency u64 · signature |
//! | proof | count u16 · regency vote … (ascending by signer) |
//! | signed report | signer u16 · report · signature |
//! | voucher | count u16 · signed report … (ascending by signer) |
//! | verdict | signer u16 · voucher digest · count u32 · (decree u64 · value) … (ascending) · signature |
//! | report | regency u64 · flags u8 (1 low, 2 plan, 4 seals) · certificate if 1 · endorsed plan if 2 · count u32 · reported vote … (ascending by decree) |
//! | reported vote | decree u64 · psn u64 · value · seal if 4 |
//! | seal | four tags of 16 bytes, by place of the acceptor |
//! | endorsed plan | regency u64 · low u64 · count u32 · (decree u64 · value) … (ascending) · count u16 · (signer u16 · signature) … (ascending) |
//! | names | client · count u32 · (session decree u64 · session index u32 · seq u64) … |
//! | reply entry | outcome and flags u8 · session if 8 · seq v if 16 · decree v if 32 · payload by outcome |
//! | session | decree v · index v |
//!
//! Outcomes: 0 executed (length v · reply), 1 executed (digest of the reply), 2 opened (session), 3
//! stale, 4 too far, 5 seq reused, 6 session lapsed, 7 executed but the reply is gone. An entry
//! leaves out the session, seq and decree that follow from the entry before: the same session, the
//! next seq, the same decree. The first entry follows on no session, seq 0 and decree 0. A number
//! *v* travels in groups of seven bits, lowest first, with the top bit set in all groups but the
//! last.
//!
//! "Ascending" is strict, so no node counts twice. The decoder checks every count against the
//! [`Bounds`] and the remaining bytes before it allocates memory. Bundles, values and reply entries
//! borrow the receive buffer; bodies are copied into the pool. [`crate::message::batch`] checks
//! bundles and bodies, the roles check signatures, and reply entries are checked while they are
//! read.

mod auth_failures;
mod bounds;
mod full_links;
mod plans;
mod prefix;
mod proofs;
mod reads;
mod relays;
mod replies;
mod snapshots;
mod status;
mod tags;
mod vouchers;

use std::ops::Range;

use twostep_net::pool::{Body, Pool};

pub use crate::message::WireError;
pub use bounds::Bounds;
pub use prefix::{
    carries_requests, is_newer, is_retry, proposed_decree, short, shows_birth, shows_signatures,
    split_epoch, write_epoch,
};
pub use proofs::write_report;
pub use replies::{ReplyWriter, reply_bytes_max, write_replies};
pub use snapshots::{read_snapshot_certificate, write_snapshot_certificate};
pub use vouchers::voucher_digest;

use crate::message::batch;
use crate::message::reader::{Reader, length};
use crate::message::{
    Message, NAME_BYTES, NAMES_MAX, ReplyEntries, RequestNames, SeenVotes, TENTATIVE_BYTES_MAX,
    Values,
};
use crate::types::{Decree, Regency, Timestamp, Value};
use tags::{
    ACCEPTED, ACK, ASK_BIRTHS, ASK_CLIENTS, ASK_PROMISES, ASK_PROPOSAL, ASK_RELAY, ASK_SETTLED,
    BIRTH, BUNDLE_SIGNATURE, BUSY, CERTIFICATE, CHECKPOINT, CHUNK, CLIENTS, DENIED, DISPUTE,
    ENDORSE, ENDORSED, FETCH, FETCHED, FOUND, GATHER, GRANT, HAND_OVER, JUDGED_NEW_REGENCY, LEASE,
    NACK_AUTH, NEW_REGENCY, PING, PONG, PROMISES, PROOF, PROPOSE, PROPOSE_SHARD, PULL, PULLED,
    QUERY, RELAY, REPLIES, REPLIES_DIGEST, REPORT, SEALED_PROPOSE, SEALED_PROPOSE_SHARD,
    SEEN_VOTES, SETTLED, SHARD, SNAPSHOT, STATUS, SUBMIT, TENTATIVE, VERDICT, VOTE,
};

/// Appends the encoded `message` to `out`, also if [`decode`] would refuse it. Panics if a part is
/// too long for its length field, or a client signed a vote or report.
pub fn encode(message: &Message<'_>, out: &mut Vec<u8>) {
    let rest = encode_head(message, out);
    out.extend_from_slice(rest);
}

/// Encodes all of `message` but the bundle or body at its end, and returns that, so that it need
/// not be copied.
#[must_use]
pub fn encode_head<'m>(message: &'m Message<'_>, out: &mut Vec<u8>) -> &'m [u8] {
    let rest: &[u8] = match message {
        Message::Submit { bundle, .. } => bundle,
        Message::Propose { body, .. } | Message::Fetched { body, .. } => body,
        Message::Chunk { bytes, .. } => bytes,
        Message::ProposeShard { shard, .. } | Message::Shard { shard, .. } => shard,
        Message::Clients { list } => list,
        _ => &[],
    };
    match message {
        Message::Submit { retry, .. } => {
            out.extend([SUBMIT, u8::from(*retry)]);
            out.extend_from_slice(&length(rest.len()).to_le_bytes());
        }
        Message::Propose {
            regency,
            decree,
            value,
            seal,
            ..
        } => {
            let tag = seal.map_or(PROPOSE, |_| SEALED_PROPOSE);
            write_vote(tag, *regency, *decree, *value, out);
            out.extend(seal.iter().flat_map(|seal| seal.0));
            out.extend_from_slice(&length(rest.len()).to_le_bytes());
        }
        Message::Accepted {
            regency,
            decree,
            value,
        } => write_vote(ACCEPTED, *regency, *decree, *value, out),
        Message::Ack { learned, time } => {
            out.push(ACK);
            out.extend_from_slice(&learned.0.to_le_bytes());
            out.extend_from_slice(&time.0.to_le_bytes());
        }
        Message::Checkpoint(claim) => {
            out.push(CHECKPOINT);
            proofs::write_claim(claim, out);
        }
        Message::Certificate(certificate) => {
            out.push(CERTIFICATE);
            proofs::write_certificate(certificate, out);
        }
        Message::Status(status) => status::write(status, out),
        Message::Ping { number } => write_number(PING, *number, out),
        Message::Pong { number } => write_number(PONG, *number, out),
        Message::Pull { first, count } => {
            out.push(PULL);
            out.extend_from_slice(&first.0.to_le_bytes());
            out.extend_from_slice(&count.to_le_bytes());
        }
        Message::Pulled { first, values } => {
            out.push(PULLED);
            out.extend_from_slice(&first.0.to_le_bytes());
            out.extend_from_slice(&length(values.len()).to_le_bytes());
            out.extend_from_slice(values.bytes());
        }
        Message::Fetch { decree, value } => write_fetch(FETCH, *decree, *value, out),
        Message::Fetched { decree, value, .. } => {
            write_fetch(FETCHED, *decree, *value, out);
            out.extend_from_slice(&length(rest.len()).to_le_bytes());
        }
        Message::Replies { regency, entries } => write_entries(REPLIES, *regency, *entries, out),
        Message::RepliesDigest { regency, digest } => {
            out.push(REPLIES_DIGEST);
            out.extend_from_slice(&regency.0.to_le_bytes());
            out.extend_from_slice(&digest.0);
        }
        Message::Found { regency, entries } => write_entries(FOUND, *regency, *entries, out),
        Message::Tentative {
            regency,
            decree,
            value,
            entries,
        } => {
            write_vote(TENTATIVE, *regency, *decree, *value, out);
            out.extend_from_slice(&length(entries.bytes().len()).to_le_bytes());
            out.extend_from_slice(entries.bytes());
        }
        Message::Busy {
            regency,
            retry_after_ms,
        } => {
            out.push(BUSY);
            out.extend_from_slice(&regency.0.to_le_bytes());
            out.extend_from_slice(&retry_after_ms.to_le_bytes());
        }
        Message::RegencyVote(vote) => {
            out.push(VOTE);
            proofs::write_regency_vote(vote, out);
        }
        Message::HandOver(signed) => {
            out.push(HAND_OVER);
            proofs::write_hand_over(signed, out);
        }
        Message::Proof(proof) => {
            out.push(PROOF);
            proofs::write_proof(proof, out);
        }
        Message::Gather { regency, proof } => {
            out.push(GATHER);
            out.extend_from_slice(&regency.0.to_le_bytes());
            proofs::write_proof(proof, out);
        }
        Message::Report(report) => {
            out.push(REPORT);
            proofs::write_signed_report(report, out);
        }
        Message::NewRegency(new) => {
            let judged = !new.verdicts.is_empty();
            out.push(if judged {
                JUDGED_NEW_REGENCY
            } else {
                NEW_REGENCY
            });
            vouchers::write_new_regency(new, out);
        }
        Message::Denied(proof) => {
            out.push(DENIED);
            proofs::write_proof(proof, out);
        }
        Message::AskSettled { executed, names } => {
            out.push(ASK_SETTLED);
            out.extend_from_slice(&executed.0.to_le_bytes());
            write_names(*names, out);
        }
        Message::Settled { names } => {
            out.push(SETTLED);
            write_names(*names, out);
        }
        Message::AskPromises => out.push(ASK_PROMISES),
        Message::AskClients => out.push(ASK_CLIENTS),
        Message::AskBirths => out.push(ASK_BIRTHS),
        Message::Birth(birth) => {
            out.push(BIRTH);
            proofs::write_birth(birth, out);
        }
        Message::Clients { .. } => {
            out.push(CLIENTS);
            out.extend_from_slice(&length(rest.len()).to_le_bytes());
        }
        Message::SeenVotes(seen) => {
            out.push(SEEN_VOTES);
            out.extend_from_slice(&seen.regency.0.to_le_bytes());
            out.extend_from_slice(&seen.decree.0.to_le_bytes());
        }
        Message::Promises(promises) => {
            out.push(PROMISES);
            proofs::write_promises(promises, out);
        }
        Message::NackAuth { .. }
        | Message::AckAuth { .. }
        | Message::WantSignature { .. }
        | Message::BundleSignature { .. } => auth_failures::write(message, out),
        Message::Relay { client, bundle } => relays::write(RELAY, *client, *bundle, out),
        Message::AskRelay { client, bundle } => relays::write(ASK_RELAY, *client, *bundle, out),
        Message::Snapshot(_)
        | Message::SnapshotCertificate(_)
        | Message::AskSnapshot { .. }
        | Message::FetchChunk { .. }
        | Message::Chunk { .. } => snapshots::write(message, out),
        Message::ProposeShard { .. } | Message::Shard { .. } | Message::Grant { .. } => {
            full_links::write(message, out);
        }
        Message::Endorse(_) | Message::Endorsed(_) | Message::AskProposal { .. } => {
            plans::write(message, out);
        }
        Message::Dispute(_) | Message::Verdict(_) => vouchers::write(message, out),
        Message::Query { .. }
        | Message::Answer { .. }
        | Message::AskFrontier { .. }
        | Message::Frontier { .. }
        | Message::AskLease { .. }
        | Message::Lease { .. } => reads::write(message, out),
    }
    rest
}

/// Adds to `gaps` the parts of the encoded `message` that the link's MAC need not cover, because
/// the receiver checks them against other bytes of the message: the contents of bundles in a body,
/// covered by the value, and the content of a new bundle, covered by its tags or signature. The
/// MAC always covers authenticators, so that nobody blames a client for a damaged one. `head` is the
/// length of what [`encode_head`] appended. Contents shorter than `bytes_min` are not left out.
pub fn gaps(message: &Message<'_>, head: usize, bytes_min: usize, gaps: &mut Vec<Range<usize>>) {
    let mut leave_out = |content: Range<usize>| {
        if content.len() >= bytes_min {
            gaps.push(head + content.start..head + content.end);
        }
    };
    match message {
        Message::Submit {
            retry: false,
            bundle,
            ..
        } => batch::authenticated_content(bundle)
            .into_iter()
            .for_each(leave_out),
        Message::Propose { body, .. } | Message::Fetched { body, .. } => {
            batch::contents(body, &mut leave_out);
        }
        _ => {}
    }
}

/// Decodes exactly one message. Small parts borrow `bytes`. Bodies are copied into memory of
/// `pool`. Never panics, and allocates no more than `bounds` and a small multiple of the length
/// allow.
pub fn decode<'a>(bytes: &'a [u8], pool: &Pool, bounds: &Bounds) -> Result<Message<'a>, WireError> {
    let mut reader = Reader::new(bytes);
    let message = read_message(&mut reader, pool, bounds)?;
    reader.end()?;
    Ok(message)
}

/// Decodes a `Submit` or `Propose` in `bytes`, the end of `message`. Its body shares that buffer.
/// None for all other bytes.
pub fn decode_shared<'a>(message: &Body, bytes: &'a [u8], bounds: &Bounds) -> Option<Message<'a>> {
    let mut reader = Reader::new(bytes);
    let tag = reader.u8("the tag").ok()?;
    let share = |body: &[u8]| message.slice(message.len() - body.len()..);
    let decoded = read_requests(tag, &mut reader, bounds, share).ok()?;
    reader.end().ok().map(|()| decoded)
}

/// Reads a message that [carries requests](carries_requests). `keep` gives its body a buffer.
fn read_requests<'a>(
    tag: u8,
    reader: &mut Reader<'a>,
    bounds: &Bounds,
    keep: impl FnOnce(&[u8]) -> Body,
) -> Result<Message<'a>, WireError> {
    Ok(match tag {
        SUBMIT => Message::Submit {
            retry: reader.flag("Submit")?,
            bundle: reader.sized("a bundle", bounds.bundle_bytes_max)?,
        },
        SEALED_PROPOSE if !bounds.lean => return Err(WireError::Tag(tag)),
        PROPOSE | SEALED_PROPOSE => Message::Propose {
            regency: Regency(reader.u64("Propose")?),
            decree: Decree(reader.u64("Propose")?),
            value: Value(reader.digest("Propose")?),
            seal: (tag == SEALED_PROPOSE)
                .then(|| reader.seal("Propose"))
                .transpose()?,
            body: keep(reader.sized("a body", bounds.body_bytes_max)?),
        },
        _ => return Err(WireError::Tag(tag)),
    })
}

fn read_message<'a>(
    reader: &mut Reader<'a>,
    pool: &Pool,
    bounds: &Bounds,
) -> Result<Message<'a>, WireError> {
    Ok(match reader.u8("the tag")? {
        tag @ (SUBMIT | PROPOSE | SEALED_PROPOSE) => {
            read_requests(tag, reader, bounds, |body| pool.copy(body))?
        }
        tag @ ENDORSE..TENTATIVE if !bounds.lean => return Err(WireError::Tag(tag)),
        ACCEPTED => Message::Accepted {
            regency: Regency(reader.u64("Accepted")?),
            decree: Decree(reader.u64("Accepted")?),
            value: Value(reader.digest("Accepted")?),
        },
        ACK => Message::Ack {
            learned: Decree(reader.u64("Ack")?),
            time: Timestamp(reader.u64("Ack")?),
        },
        CHECKPOINT => Message::Checkpoint(proofs::read_claim(reader)?),
        CERTIFICATE => Message::Certificate(proofs::read_certificate(reader, bounds)?),
        STATUS => Message::Status(status::read(reader)?),
        PING => Message::Ping {
            number: reader.u64("Ping")?,
        },
        PONG => Message::Pong {
            number: reader.u64("Pong")?,
        },
        PULL => Message::Pull {
            first: Decree(reader.u64("Pull")?),
            count: reader.count_u32("the values of a Pull", bounds.window)?,
        },
        PULLED => {
            let first = Decree(reader.u64("Pulled")?);
            let count = reader.count_u32("the values of a Pulled", bounds.window)? as usize;
            let bytes = reader.bytes(count.saturating_mul(32), "the values of a Pulled")?;
            Message::Pulled {
                first,
                values: Values::new(bytes).expect("a multiple of 32"),
            }
        }
        FETCH => Message::Fetch {
            decree: Decree(reader.u64("Fetch")?),
            value: Value(reader.digest("Fetch")?),
        },
        FETCHED => Message::Fetched {
            decree: Decree(reader.u64("Fetched")?),
            value: Value(reader.digest("Fetched")?),
            body: pool.copy(reader.sized("a body", bounds.body_bytes_max)?),
        },
        REPLIES => Message::Replies {
            regency: Regency(reader.u64("Replies")?),
            entries: read_entries(reader)?,
        },
        REPLIES_DIGEST => Message::RepliesDigest {
            regency: Regency(reader.u64("RepliesDigest")?),
            digest: reader.digest("RepliesDigest")?,
        },
        FOUND => Message::Found {
            regency: Regency(reader.u64("Found")?),
            entries: read_entries(reader)?,
        },
        TENTATIVE => Message::Tentative {
            regency: Regency(reader.u64("Tentative")?),
            decree: Decree(reader.u64("Tentative")?),
            value: Value(reader.digest("Tentative")?),
            entries: ReplyEntries::new(reader.sized("reply entries", TENTATIVE_BYTES_MAX)?),
        },
        BUSY => Message::Busy {
            regency: Regency(reader.u64("Busy")?),
            retry_after_ms: reader.u32("Busy")?,
        },
        VOTE => Message::RegencyVote(proofs::read_regency_vote(reader)?),
        HAND_OVER => Message::HandOver(proofs::read_hand_over(reader)?),
        PROOF => Message::Proof(proofs::read_proof(reader, bounds)?),
        GATHER => Message::Gather {
            regency: Regency(reader.u64("Gather")?),
            proof: proofs::read_proof(reader, bounds)?,
        },
        REPORT => Message::Report(Box::new(proofs::read_signed_report(reader, bounds)?)),
        tag @ (NEW_REGENCY | JUDGED_NEW_REGENCY) => {
            let judged = tag == JUDGED_NEW_REGENCY;
            let new = vouchers::read_new_regency(reader, judged, bounds)?;
            Message::NewRegency(Box::new(new))
        }
        DENIED => Message::Denied(proofs::read_proof(reader, bounds)?),
        ASK_SETTLED => Message::AskSettled {
            executed: Decree(reader.u64("AskSettled")?),
            names: read_names(reader)?,
        },
        SETTLED => Message::Settled {
            names: read_names(reader)?,
        },
        ASK_PROMISES => Message::AskPromises,
        ASK_CLIENTS => Message::AskClients,
        ASK_BIRTHS => Message::AskBirths,
        BIRTH => Message::Birth(Box::new(proofs::read_birth(reader, bounds)?)),
        CLIENTS => Message::Clients {
            list: reader.sized("a list of clients", bounds.body_bytes_max)?,
        },
        SEEN_VOTES => Message::SeenVotes(SeenVotes {
            regency: Regency(reader.u64("SeenVotes")?),
            decree: Decree(reader.u64("SeenVotes")?),
        }),
        PROMISES => Message::Promises(Box::new(proofs::read_promises(reader, bounds)?)),
        tag @ NACK_AUTH..=BUNDLE_SIGNATURE => auth_failures::read(tag, reader)?,
        tag @ SNAPSHOT..=CHUNK => snapshots::read(tag, reader, pool, bounds)?,
        tag @ (PROPOSE_SHARD | SEALED_PROPOSE_SHARD | SHARD | GRANT) => {
            full_links::read(tag, reader, bounds)?
        }
        tag @ RELAY..=ASK_RELAY => relays::read(tag, reader)?,
        tag @ (ENDORSE | ENDORSED | ASK_PROPOSAL) => plans::read(tag, reader, bounds)?,
        tag @ (DISPUTE | VERDICT) => vouchers::read(tag, reader, bounds)?,
        tag @ QUERY..=LEASE => reads::read(tag, reader, bounds)?,
        tag => return Err(WireError::Tag(tag)),
    })
}

fn write_number(tag: u8, number: u64, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&number.to_le_bytes());
}

fn write_entries(tag: u8, regency: Regency, entries: ReplyEntries<'_>, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&regency.0.to_le_bytes());
    out.extend_from_slice(&length(entries.bytes().len()).to_le_bytes());
    out.extend_from_slice(entries.bytes());
}

/// The entries stay in the receive buffer, whose length bounds them.
fn read_entries<'a>(reader: &mut Reader<'a>) -> Result<ReplyEntries<'a>, WireError> {
    let bytes = reader.sized("reply entries", u32::MAX as usize)?;
    Ok(ReplyEntries::new(bytes))
}

fn write_vote(tag: u8, regency: Regency, decree: Decree, value: Value, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&regency.0.to_le_bytes());
    out.extend_from_slice(&decree.0.to_le_bytes());
    out.extend_from_slice(&value.0.0);
}

fn write_fetch(tag: u8, decree: Decree, value: Value, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&decree.0.to_le_bytes());
    out.extend_from_slice(&value.0.0);
}

fn write_names(names: RequestNames<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(&names.client.0);
    out.extend_from_slice(&length(names.len()).to_le_bytes());
    out.extend_from_slice(names.bytes());
}

fn read_names<'a>(reader: &mut Reader<'a>) -> Result<RequestNames<'a>, WireError> {
    const WHAT: &str = "the names of requests";
    let client = reader.client(WHAT)?;
    let count = reader.count_u32(WHAT, NAMES_MAX as u64)? as usize;
    let names = reader.bytes(count * NAME_BYTES, WHAT)?;
    Ok(RequestNames::new(client, names).expect("a multiple of a name's length"))
}
