//! The messages between nodes and clients.
//!
//! | message | from | to | authenticated by | repeated |
//! |---|---|---|---|---|
//! | `Submit` | client; proposer, for a signed retry | leader; for a retry, all proposers and learners | authenticator in the bundle | by the client; by a proposer for each `AskRelay` |
//! | `Relay` | proposer that holds a client's retry | proposers | link MAC | to the leader, every T0 while it waits for the execution |
//! | `AskRelay` | proposer that lacks the retry | the node that sent `Relay` | link MAC | for the next `Relay` |
//! | `Propose` | leader(r) | acceptors, learners | link MAC; the value is the body's digest | when acknowledgements are late, at the latest every T0/4, until n_l − f of them arrived |
//! | `ProposeShard` | leader(r) whose links are full | acceptors, learners | link MAC; the value is the body's digest | never: the leader repeats the whole `Propose` |
//! | `Shard` | acceptor | acceptors, learners | link MAC; the root or its digest in `ProposeShard` | never |
//! | `Grant` | leader(r) | client | link MAC | once in a round trip, for the next bundle |
//! | `Accepted` | acceptor | learners | link MAC | every T0/4 to each learner, until its `Ack` or low ≥ d |
//! | `Replies`, `RepliesDigest` | learner | client | link MAC | never: learners answer a retry with `Found` |
//! | `Found` | learner | client | link MAC | when the client retries |
//! | `Tentative` | acceptor, in modes `lean` and `fab` | client | link MAC; n − f equal votes count | never: `Replies` follow |
//! | `Ack` | learner | leader; acceptors, proposers | link MAC | to the leader after each turn that learned something, to all others within T0/8; every `Status` includes it |
//! | `Checkpoint` | learner | all | signature (mode `crash`: link MAC) | every T0/4 until a certificate ≥ c |
//! | `Certificate` | any node | a node that is behind | the signatures inside | when a `Status` shows a lower low |
//! | `Status` | node | all; client | link MAC | at each interval of half a second, idle or not; to a client for each new link and each retry |
//! | `Ping` | node | all; some clients | link MAC | with each `Status` to all; with replies, at most four times per interval |
//! | `Pong` | node, client | the node that sent the `Ping` | link MAC | for every `Ping`, at once |
//! | `Pull`, `Fetch` | learner | learners, any node | link MAC | while a gap stays open too long, at the latest every T0/4 |
//! | `Pulled`, `Fetched` | learner, any node | the node that asked | link MAC; the body's digest | when asked |
//! | `AskSettled` | proposer that does not learn | learners | link MAC | every T0/4 while it waits for requests |
//! | `Settled` | learner | the node that asked | link MAC; f+1 equal answers count | when asked |
//! | `Busy` | node | client | link MAC | for every bundle that finds no room, every first try at a node that does not lead, and every bundle whose least time is too far ahead |
//! | `RegencyVote` | proposer | proposers | signature | until the proposer has entered the regency |
//! | `HandOver` | leader(r), then proposers that follow it | proposers | signature (mode `crash`: link MAC) | by the leader until r ends |
//! | `Proof` | any node | all | the signatures inside | when a `Status` shows a lower regency |
//! | `Gather` | leader(r) | acceptors | the proof inside | until n − f reports arrived |
//! | `Report` | acceptor | leader(r) | signature | for each `Gather` |
//! | `NewRegency` | leader(r) | acceptors | the signatures inside | until the `Status` of the acceptor shows the plan |
//! | `Endorse` | acceptor, in mode `lean` | acceptors | signature | until the `Status` of an acceptor shows the plan |
//! | `Endorsed` | acceptor, in mode `lean` | acceptor that lacks the plan | the signatures inside | for each `Status` without the plan |
//! | `AskProposal` | acceptor that lacks a bound proposal, in mode `lean`; proposer that knows of an open vote | leader | link MAC | after T0/4 in which none came; at each interval |
//! | `Dispute` | leader(r), in mode `lean` | the acceptor that can settle it | the signatures inside | while the verdict is missing, every T0 |
//! | `Verdict` | acceptor, in mode `lean` | leader(r) | signature | for each `Dispute` |
//! | `Denied` | acceptor | proposer | the proof inside | for every outdated message, at most four times per interval |
//! | `NackAuth` | acceptor | acceptors, proposers | link MAC | when the proposal comes again |
//! | `AckAuth` | acceptor | acceptor that cannot verify the bundle | link MAC | for every `NackAuth` |
//! | `WantSignature` | leader(r) | client | link MAC | for every `NackAuth`, at most once per T0/4; for every tagged bundle of a client that must sign |
//! | `BundleSignature` | client, then the leader | leader; acceptors, proposers | the signature inside | for each `WantSignature` or `NackAuth` |
//! | `AskPromises` | node that lost its disk | all | link MAC | every T0/4 until enough nodes answered |
//! | `Promises` | node with its disk | the node that asked | the signatures inside; mode `crash`: link MAC | when asked |
//! | `SeenVotes` | learner | the node that voted | link MAC; f+1 answers count (mode `crash`: one) | for each `Status` of a node that has restarted, or that shows fewer votes |
//! | `AskClients` | node that does not execute | learners | link MAC | for each `Status` with more changes |
//! | `Clients` | learner | the node that asked | link MAC; f+1 equal answers count (mode `crash`: one) | when asked |
//! | `Birth` | any node | all, clients | the signatures inside | for every message of an older epoch |
//! | `AskBirths` | client | nodes of a newer epoch | link MAC | for a message of that epoch |
//! | `Snapshot` | learner | learners | signature (mode `crash`: link MAC) | every T0/4 until a snapshot ≥ s is certified |
//! | `SnapshotCertificate` | learner | learner that is behind | the signatures inside | for every `AskSnapshot`, every `Pull` below the log, and every message that shows an older one, at most once per T0/4 |
//! | `AskSnapshot` | learner that diverged, or receives a snapshot | learners | link MAC | every T0 until the snapshot is installed |
//! | `FetchChunk` | learner | learner that holds the chunk | link MAC | to a faster learner, or after T0 |
//! | `Chunk` | learner | the node that asked | link MAC; its digest, under the signed root | when asked |
//! | `Query` | client | learners (mode `crash`: one) | link MAC; f+1 equal answers count | never: the client has the question ordered |
//! | `Answer` | learner | client | link MAC | when asked |
//! | `AskFrontier` | client | acceptors that get no `Query` | link MAC | never |
//! | `Frontier` | acceptor | client | link MAC | for each `AskFrontier`, and each `Query` for the newest state |
//! | `AskLease` | leader(r), in mode `crash` | acceptors | link MAC | every L/4 while clients read the newest state |
//! | `Lease` | acceptor, in mode `crash` | leader(r) | link MAC | for each `AskLease` |
//!
//! The leader change uses the messages from `RegencyVote` to `Denied` (protocol.md sections 3 and
//! 4). The next four concern bundles that some acceptors cannot verify (section 5.1). The five from
//! `Snapshot` on transfer the state (section 5.4), and the last six are for reads (section 12).

pub mod admin;
pub mod batch;
mod birth;
mod checkpoint;
mod ending;
mod error;
mod names;
pub mod part;
mod reader;
pub mod record;
mod regency;
mod replies;
mod seal;
pub mod skip;
mod snapshots;
pub mod wire;

/// Empty: releases had this path, without any public name in it.
#[doc(hidden)]
pub mod encoder {}

use twostep_crypto::{Signature, Signed};
use twostep_net::pool::Body;

pub use birth::{Birth, DroppedEnd, EpochDecision, NextEpoch};
pub use checkpoint::{Certificate, Checkpoint, CheckpointSignature, SignedCheckpoint};
pub use ending::Ending;
pub use error::WireError;
pub use names::{NAME_BYTES, NAMES_MAX, RequestNames};
pub use regency::{
    BoundPlan, EndorsedPlan, Endorsement, HandOver, NewRegency, Promises, ProofOfLeadership,
    RegencyVote, Report, ReportedVote, SeenVotes, Verdict,
};
pub use replies::{Outcome, Reply, ReplyEntries, TENTATIVE_BYTES_MAX, reply_digest};
pub use seal::{SEAL_BYTES, Seal};
pub use snapshots::{SignedSnapshot, Snapshot, SnapshotCertificate, SnapshotSignature};

use crate::types::{ClientId, Decree, Digest, Regency, Time, Timestamp, Value};

/// In [`Message::Busy`]: the least time of the bundle is too far ahead, so waiting does not help.
pub const TOO_EARLY: u32 = 1 << 31;

/// A message. The table in this module's documentation says who sends it, and when. Small parts
/// borrow the receive buffer; bodies are counted handles to pooled memory.
#[derive(Clone, Debug, PartialEq)]
pub enum Message<'a> {
    Submit {
        /// The client got no answer in time. Learners that executed the bundle answer it.
        retry: bool,
        /// Not yet checked.
        bundle: &'a [u8],
    },
    Propose {
        regency: Regency,
        decree: Decree,
        value: Value,
        /// Mode `lean` with f = 1: the leader's tags of regency, decree and value.
        seal: Option<Seal>,
        /// Not yet checked. In mode `lean` a new leader leaves it out if most acceptors hold it.
        body: Body,
    },
    /// A proposal with one shard in place of the body ([`crate::protocol::dispersal`]).
    ProposeShard {
        regency: Regency,
        decree: Decree,
        value: Value,
        /// Mode `lean`: as in `Propose`.
        seal: Option<Seal>,
        body_bytes: u32,
        /// The Merkle root of the shards. In protocol version 1, the digests of all, by place.
        digests: Vec<Digest>,
        /// That of the receiver, behind its path if there is a root. Empty if it is no acceptor.
        shard: &'a [u8],
    },
    /// An acceptor passes on the shard that the leader gave it.
    Shard {
        regency: Regency,
        decree: Decree,
        shard: &'a [u8],
    },
    Accepted {
        regency: Regency,
        decree: Decree,
        value: Value,
    },
    /// A learner has all decrees up to this one, with their bodies.
    Ack {
        learned: Decree,
        /// The latest time of all batches up to there.
        time: Timestamp,
    },
    /// A learner executed up to a multiple of K.
    Checkpoint(SignedCheckpoint),
    Certificate(Certificate),
    Status(Status),
    /// Measures the round trip to the receiver ([`crate::protocol`]). The answer has the same number.
    Ping {
        number: u64,
    },
    Pong {
        number: u64,
    },
    /// A learner asks for decided values.
    Pull {
        /// The first decree that it lacks.
        first: Decree,
        count: u32,
    },
    /// The values of consecutive decrees.
    Pulled {
        first: Decree,
        values: Values<'a>,
    },
    Fetch {
        decree: Decree,
        value: Value,
    },
    Fetched {
        decree: Decree,
        value: Value,
        /// Not yet checked.
        body: Body,
    },
    /// A proposer asks which of a client's requests it can forget (`Executed?` of protocol.md
    /// section 4).
    AskSettled {
        /// Only learners that have executed this decree may answer.
        executed: Decree,
        names: RequestNames<'a>,
    },
    /// Those of the requests that were executed, or never will be.
    Settled {
        names: RequestNames<'a>,
    },
    /// The replies of one decree to one client. Correct learners send equal ones.
    Replies {
        /// The regency of the learner. f+1 of them tell a client who leads.
        regency: Regency,
        entries: ReplyEntries<'a>,
    },
    /// The digest of the same replies. Only `full_replies` learners send them in full.
    RepliesDigest {
        regency: Regency,
        /// The [`ReplyEntries::digest`].
        digest: Digest,
    },
    /// The replies to retried requests that the learner knows. Learners may know different ones.
    Found {
        regency: Regency,
        entries: ReplyEntries<'a>,
    },
    /// A vote with the replies that one client gets if the vote decides
    /// ([`crate::protocol::ordering::tentative`]). From protocol version 3 on, `value` also names the
    /// values before it.
    Tentative {
        regency: Regency,
        decree: Decree,
        value: Value,
        entries: ReplyEntries<'a>,
    },
    /// How much a client may have in flight, so that all clients together just fill the links. `u32::MAX`
    /// lifts the grant.
    Grant {
        regency: Regency,
        /// It may always have one bundle in flight.
        bytes: u32,
    },
    /// A proposer holds a client's signed retry.
    Relay {
        client: ClientId,
        bundle: Digest,
    },
    /// A proposer lacks a retry that the receiver holds.
    AskRelay {
        client: ClientId,
        bundle: Digest,
    },
    /// The leader has no room for a bundle, or the node does not lead.
    Busy {
        regency: Regency,
        /// When the client should try again. Milliseconds, or [`TOO_EARLY`].
        retry_after_ms: u32,
    },
    RegencyVote(Signed<RegencyVote>),
    HandOver(Signed<HandOver>),
    Proof(ProofOfLeadership),
    Gather {
        regency: Regency,
        proof: ProofOfLeadership,
    },
    Report(Box<Signed<Report>>),
    NewRegency(Box<NewRegency>),
    /// An acceptor has seen what the leader of a regency is bound to.
    Endorse(Signed<Endorsement>),
    /// What f+1 acceptors endorsed.
    Endorsed(Box<EndorsedPlan>),
    /// An acceptor lacks the proposal for a decree that the plan of its regency binds. Or a proposer
    /// knows of an open vote for the decree.
    AskProposal {
        decree: Decree,
        holds_body: bool,
    },
    /// A new leader asks which of the values that its voucher disputes are genuine.
    Dispute(Vec<Signed<Report>>),
    Verdict(Signed<Verdict>),
    /// An acceptor is in a higher regency.
    Denied(ProofOfLeadership),
    /// An acceptor does not vote for a proposal, because it cannot verify one of its bundles.
    NackAuth {
        regency: Regency,
        decree: Decree,
        /// The client that the bundle names.
        client: ClientId,
        /// The digest of the bundle, as in the next three messages.
        bundle: Digest,
    },
    /// An acceptor verified this bundle of a proposal, although it cannot verify others.
    AckAuth {
        regency: Regency,
        decree: Decree,
        bundle: Digest,
    },
    /// A client must sign a bundle that it sent with tags.
    WantSignature {
        regency: Regency,
        bundle: Digest,
    },
    /// A client's signature of a bundle ([`batch::BundleClaim`]). Every node can verify it.
    BundleSignature {
        client: ClientId,
        bundle: Digest,
        /// Not yet checked.
        signature: Signature,
    },
    Snapshot(SignedSnapshot),
    SnapshotCertificate(SnapshotCertificate),
    /// A learner looks for a snapshot of a later decree than this one.
    AskSnapshot {
        above: Decree,
    },
    /// A learner asks for a piece of a certified snapshot.
    FetchChunk {
        decree: Decree,
        /// 0 for the manifest, i + 1 for chunk i.
        place: u32,
    },
    Chunk {
        decree: Decree,
        place: u32,
        /// Not yet checked.
        bytes: Body,
    },
    /// A node lost its disk, and asks what it may have promised
    /// ([`crate::protocol::lost_disk`]).
    AskPromises,
    Promises(Box<Promises>),
    /// Up to where the receiver has voted, as far as a learner has seen
    /// ([`crate::protocol::restart::witness`]).
    SeenVotes(SeenVotes),
    /// A node that does not execute asks a learner for its list of clients.
    AskClients,
    Clients {
        /// An encoded [`ClientDirectory`](crate::clients::ClientDirectory), not yet checked.
        list: &'a [u8],
    },
    /// The epoch has ended.
    Birth(Box<Birth>),
    /// A client saw a message of a newer epoch.
    AskBirths,
    /// A client reads without an order ([`crate::protocol::reads`]).
    Query {
        /// The client's name for the read, as in the next three messages.
        number: u64,
        /// The state must have this decree.
        floor: Decree,
        /// The client wants the newest state.
        fresh: bool,
        question: &'a [u8],
    },
    Answer {
        number: u64,
        /// The newest decree of the state.
        decree: Decree,
        /// Mode `crash`: the leader held its lease, so no other state is newer.
        newest: bool,
        /// None if the state machine has no answer, or too long a one.
        reply: Option<&'a [u8]>,
    },
    AskFrontier {
        number: u64,
    },
    /// The highest decree for which an acceptor ever voted.
    Frontier {
        number: u64,
        decree: Decree,
    },
    /// The leader wants to answer reads alone for a while.
    AskLease {
        regency: Regency,
        /// The leader's time.
        at: Time,
    },
    /// An acceptor enters no higher regency for a while.
    Lease {
        regency: Regency,
        /// As the leader asked.
        at: Time,
    },
}

impl Message<'_> {
    /// The body at its end, if it has one.
    pub fn body(&self) -> Option<&Body> {
        match self {
            Message::Propose { body, .. } | Message::Fetched { body, .. } => Some(body),
            _ => None,
        }
    }

    /// The number of node signatures that the receiver may have to verify.
    pub fn signatures(&self) -> usize {
        let of = |report: &Signed<Report>| {
            let Report { low, plan, .. } = &report.content;
            let low = low.as_ref().map_or(0, |low| low.signatures.len());
            let plan = plan.as_ref().map_or(0, |plan| plan.endorsements.len());
            1 + low + plan
        };
        match self {
            Message::RegencyVote(_)
            | Message::HandOver(_)
            | Message::Endorse(_)
            | Message::Verdict(_)
            | Message::Checkpoint(_)
            | Message::Snapshot(_) => 1,
            Message::Certificate(certificate) => certificate.signatures.len(),
            Message::Birth(birth) => birth.certificate.signatures.len(),
            Message::SnapshotCertificate(certificate) => certificate.signatures.len(),
            Message::Proof(proof) | Message::Denied(proof) | Message::Gather { proof, .. } => {
                proof.votes.len()
            }
            Message::Promises(promises) => {
                let low = promises.low.as_ref().map_or(0, |low| low.signatures.len());
                promises.proof.votes.len() + promises.support.len() + low
            }
            Message::Report(report) => of(report),
            Message::Endorsed(plan) => plan.endorsements.len(),
            Message::Dispute(voucher) => voucher.iter().map(of).sum(),
            Message::NewRegency(shown) => {
                let voucher: usize = shown.voucher.iter().map(of).sum();
                shown.proof.votes.len() + voucher + shown.verdicts.len()
            }
            Message::Submit { .. }
            | Message::Propose { .. }
            | Message::ProposeShard { .. }
            | Message::Shard { .. }
            | Message::Accepted { .. }
            | Message::Ack { .. }
            | Message::Status(_)
            | Message::Ping { .. }
            | Message::Pong { .. }
            | Message::Pull { .. }
            | Message::Pulled { .. }
            | Message::Fetch { .. }
            | Message::Fetched { .. }
            | Message::NackAuth { .. }
            | Message::AckAuth { .. }
            | Message::WantSignature { .. }
            | Message::BundleSignature { .. }
            | Message::AskPromises
            | Message::SeenVotes(_)
            | Message::AskClients
            | Message::AskBirths
            | Message::Clients { .. }
            | Message::AskSettled { .. }
            | Message::Settled { .. }
            | Message::AskProposal { .. }
            | Message::AskSnapshot { .. }
            | Message::FetchChunk { .. }
            | Message::Chunk { .. }
            | Message::Replies { .. }
            | Message::RepliesDigest { .. }
            | Message::Found { .. }
            | Message::Tentative { .. }
            | Message::Grant { .. }
            | Message::Relay { .. }
            | Message::AskRelay { .. }
            | Message::Busy { .. }
            | Message::Query { .. }
            | Message::Answer { .. }
            | Message::AskFrontier { .. }
            | Message::Frontier { .. }
            | Message::AskLease { .. }
            | Message::Lease { .. } => 0,
        }
    }
}

/// The state of a node. The receiver answers with what the node lacks (protocol.md section 3,
/// "Retransmission").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub regency: Regency,
    /// Whether it holds the plan of that regency.
    pub plan_held: bool,
    /// Whether it lost its disk, and neither votes nor reports.
    pub abstaining: bool,
    /// Whether it counts as such because its journal is an old copy.
    pub went_back: bool,
    /// Whether it has restarted, and wants to know what the learners saw of its votes.
    pub restarted: bool,
    /// The highest decree that it voted for, or its low.
    pub voted: Decree,
    /// Whether its journal takes no records, so that it promises nothing new.
    pub journal_stuck: bool,
    /// Whether its results differ from those of the others, so that it executes nothing.
    pub diverged: bool,
    pub low: Decree,
    /// The highest decree up to which it learned everything, with the bodies.
    pub learned: Decree,
    /// How many changes of admins it knows.
    pub changes: u64,
    /// The latest time of all batches up to there.
    pub time: Timestamp,
    /// Its wall clock.
    pub clock: Timestamp,
    /// When its state machine wants a decree, or [`Timestamp::NONE`].
    pub wake: Timestamp,
}

/// The values of consecutive decrees, in the receive buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Values<'a>(&'a [u8]);

impl<'a> Values<'a> {
    /// Takes encoded values; none if the length is no multiple of 32.
    pub fn new(bytes: &'a [u8]) -> Option<Values<'a>> {
        bytes.len().is_multiple_of(32).then_some(Values(bytes))
    }

    pub fn len(&self) -> usize {
        self.0.len() / 32
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn bytes(&self) -> &'a [u8] {
        self.0
    }

    pub fn iter(&self) -> impl Iterator<Item = Value> + use<'a> {
        self.0
            .as_chunks::<32>()
            .0
            .iter()
            .map(|chunk| Value(Digest(*chunk)))
    }
}
