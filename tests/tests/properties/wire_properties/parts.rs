//! Messages of every kind, drawn at random.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::subsequence;
use twostep_crypto::{Party, Signature, Signed};
use twostep_engine::message::{
    Birth, BoundPlan, Certificate, CheckpointSignature, EndorsedPlan, Endorsement, HandOver,
    Message, NAME_BYTES, NewRegency, Promises, ProofOfLeadership, RegencyVote, ReplyEntries,
    Report, ReportedVote, RequestNames, Seal, SeenVotes, SignedCheckpoint, SignedSnapshot,
    Snapshot, SnapshotCertificate, SnapshotSignature, Status, Values, Verdict,
};
use twostep_engine::protocol::regency_change::waiting_requests::TRACKED_MAX;
use twostep_engine::types::{
    ClientId, Decree, Digest, Epoch, NodeId, Regency, Time, Timestamp, Value,
};
use twostep_net::pool::Body;
use twostep_sim::testing::{self, regency_vote, reported_vote};

use crate::wire_properties::replies::{entries_of, reply};
use crate::wire_properties::{BOUNDS, KINDS};

/// What any message can be made of.
#[derive(Clone, Debug)]
pub struct Parts {
    regency: Regency,
    decree: Decree,
    value: Value,
    number: u32,
    flags: (bool, bool),
    client: ClientId,
    bytes: Vec<u8>,
    values: Vec<u8>,
    replies: Vec<u8>,
    names: Vec<u8>,
    signed_checkpoint: SignedCheckpoint,
    certificate: Certificate,
    vote: Signed<RegencyVote>,
    proof: ProofOfLeadership,
    report: Signed<Report>,
    voucher: Vec<Signed<Report>>,
}

impl Parts {
    pub fn message(&self, kind: usize) -> Message<'_> {
        let Parts {
            regency,
            decree,
            value,
            number,
            ..
        } = *self;
        let body = || Body::from_vec(self.bytes.clone());
        let names = RequestNames::new(ClientId([7; 16]), &self.names).expect("made of names");
        match kind {
            0 => Message::Submit {
                retry: self.flags.0,
                bundle: &self.bytes,
            },
            1 => Message::Propose {
                regency,
                decree,
                value,
                seal: self.flags.1.then_some(Seal(self.vote.signature.0)),
                body: body(),
            },
            2 => Message::Accepted {
                regency,
                decree,
                value,
            },
            3 => Message::Ack {
                learned: decree,
                time: Timestamp(regency.0),
            },
            4 => Message::Checkpoint(self.signed_checkpoint),
            5 => Message::Certificate(self.certificate.clone()),
            6 => Message::Status(Status {
                regency,
                plan_held: self.flags.0,
                abstaining: self.flags.1,
                restarted: self.flags.0,
                voted: Decree(regency.0),
                journal_stuck: number & 1 != 0,
                diverged: number & 2 != 0,
                went_back: number & 4 != 0,
                low: decree,
                learned: self.signed_checkpoint.checkpoint.decree,
                changes: decree.0,
                time: Timestamp(number.into()),
                clock: Timestamp(regency.0),
                wake: Timestamp(decree.0),
            }),
            7 => Message::Pull {
                first: decree,
                count: number % 9,
            },
            8 => Message::Pulled {
                first: decree,
                values: Values::new(&self.values).expect("made of values"),
            },
            9 => Message::Fetch { decree, value },
            10 => Message::Fetched {
                decree,
                value,
                body: body(),
            },
            11 => Message::Replies {
                regency,
                entries: ReplyEntries::new(&self.replies),
            },
            12 => Message::Busy {
                regency,
                retry_after_ms: number,
            },
            13 => Message::RegencyVote(self.vote.clone()),
            14 => Message::Proof(self.proof.clone()),
            15 => Message::Gather {
                regency,
                proof: self.proof.clone(),
            },
            16 => Message::Report(Box::new(self.report.clone())),
            17 => Message::NewRegency(Box::new(NewRegency {
                regency,
                proof: self.proof.clone(),
                voucher: self.voucher.clone(),
                verdicts: self.flags.0.then(|| self.verdict()).into_iter().collect(),
            })),
            18 => Message::Denied(self.proof.clone()),
            19 => Message::AskSettled {
                executed: decree,
                names,
            },
            20 => Message::Settled { names },
            21 => Message::NackAuth {
                regency,
                decree,
                client: self.client,
                bundle: value.0,
            },
            22 => Message::AckAuth {
                regency,
                decree,
                bundle: value.0,
            },
            23 => Message::WantSignature {
                regency,
                bundle: value.0,
            },
            24 => Message::BundleSignature {
                client: self.client,
                bundle: value.0,
                signature: self.signed_checkpoint.signature,
            },
            25 => Message::Snapshot(SignedSnapshot {
                snapshot: self.snapshot(),
                learner: self.signed_checkpoint.learner,
                signature: self.signed_checkpoint.signature,
            }),
            26 => {
                let signature = |voice: &CheckpointSignature| SnapshotSignature {
                    learner: voice.learner,
                    signature: voice.signature,
                };
                Message::SnapshotCertificate(SnapshotCertificate {
                    snapshot: self.snapshot(),
                    signatures: self.certificate.signatures.iter().map(signature).collect(),
                })
            }
            27 => Message::AskSnapshot { above: decree },
            28 => Message::FetchChunk {
                decree,
                place: number,
            },
            29 => Message::Chunk {
                decree,
                place: number,
                bytes: body(),
            },
            30 => Message::AskPromises,
            31 => Message::Promises(Box::new(Promises {
                regency,
                proof: self.proof.clone(),
                voted: Regency(decree.0),
                support: self.proof.votes.clone(),
                low: self.flags.0.then(|| self.certificate.clone()),
            })),
            32 => Message::RepliesDigest {
                regency,
                digest: value.0,
            },
            33 => Message::Found {
                regency,
                entries: ReplyEntries::new(&self.replies),
            },
            34 => Message::SeenVotes(SeenVotes { regency, decree }),
            35 => Message::ProposeShard {
                regency,
                decree,
                value,
                seal: self.flags.1.then_some(Seal(self.vote.signature.0)),
                body_bytes: number,
                digests: vec![value.0; usize::from(self.flags.0) * 2],
                shard: &self.bytes,
            },
            36 => Message::Shard {
                regency,
                decree,
                shard: &self.bytes,
            },
            37 => Message::Ping { number: decree.0 },
            38 => Message::Pong { number: decree.0 },
            39 => Message::HandOver(Signed {
                signer: self.vote.signer,
                content: HandOver {
                    from: regency,
                    to: Regency(decree.0),
                },
                signature: self.vote.signature,
            }),
            40 => Message::Relay {
                client: self.client,
                bundle: value.0,
            },
            41 => Message::AskRelay {
                client: self.client,
                bundle: value.0,
            },
            42 => Message::Grant {
                regency,
                bytes: number,
            },
            43 => Message::Endorse(Signed {
                signer: self.vote.signer,
                content: Endorsement {
                    regency,
                    plan: value.0,
                },
                signature: self.vote.signature,
            }),
            44 => {
                let bound = self.report.content.votes.iter();
                let bound = bound.map(|vote| (vote.decree, vote.value));
                let votes = &self.proof.votes;
                Message::Endorsed(Box::new(endorsed(regency, bound.collect(), votes)))
            }
            45 => Message::Dispute(self.voucher.clone()),
            46 => Message::Verdict(self.verdict()),
            47 => Message::Tentative {
                regency,
                decree,
                value,
                entries: ReplyEntries::new(&self.replies),
            },
            48 => Message::AskClients,
            49 => Message::Clients { list: &self.bytes },
            50 => Message::AskBirths,
            51 => Message::Birth(Box::new(Birth {
                epoch: Epoch(7),
                certificate: self.certificate.clone(),
                successor: Arc::from(&self.bytes[..]),
            })),
            52 => Message::Query {
                number: regency.0,
                floor: decree,
                fresh: self.flags.0,
                question: &self.bytes,
            },
            53 => Message::Answer {
                number: regency.0,
                decree,
                newest: self.flags.1,
                reply: self.flags.0.then_some(&self.client.0),
            },
            54 => Message::AskFrontier { number: regency.0 },
            55 => Message::Frontier {
                number: regency.0,
                decree,
            },
            56 => Message::AskLease {
                regency,
                at: Time(decree.0),
            },
            57 => Message::Lease {
                regency,
                at: Time(decree.0),
            },
            58 => Message::AskProposal {
                decree,
                holds_body: self.flags.0,
            },
            _ => unreachable!("there are {KINDS} kinds"),
        }
    }
}

impl Parts {
    fn verdict(&self) -> Signed<Verdict> {
        let genuine = self.report.content.votes.iter();
        Signed {
            signer: self.vote.signer,
            content: Verdict {
                voucher: self.value.0,
                genuine: genuine.map(|vote| (vote.decree, vote.value)).collect(),
            },
            signature: self.vote.signature,
        }
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            decree: self.decree,
            chain: self.value.0,
            results: self.signed_checkpoint.checkpoint.results,
            root: self.signed_checkpoint.checkpoint.chain,
        }
    }
}

pub fn parts() -> impl Strategy<Value = Parts> {
    let plain = (
        number(),
        number(),
        digest(),
        any::<u32>(),
        any::<(bool, bool)>(),
        any::<[u8; 16]>(),
    );
    let bytes = (
        vec(any::<u8>(), 0..296),
        vec(digest(), 0..=8),
        vec(reply(), 0..6),
        vec(any::<[u8; NAME_BYTES]>(), 0..=TRACKED_MAX),
    );
    let shown = (
        signed_checkpoint(),
        certificate(),
        regency_votes(nodes(1)),
        proof(),
        signed_reports(1),
        signed_reports(6),
    );
    (plain, bytes, shown).prop_map(|(plain, bytes, shown)| Parts {
        regency: Regency(plain.0),
        decree: Decree(plain.1),
        value: Value(plain.2),
        number: plain.3,
        flags: plain.4,
        client: ClientId(plain.5),
        bytes: bytes.0,
        values: bytes.1.iter().flat_map(|value| value.0).collect(),
        replies: entries_of(&bytes.2),
        names: bytes.3.iter().flat_map(|name| *name).collect(),
        signed_checkpoint: shown.0,
        certificate: shown.1,
        vote: shown.2.into_iter().next().expect("one vote"),
        proof: shown.3,
        report: shown.4.into_iter().next().expect("one report"),
        voucher: shown.5,
    })
}

/// Small numbers, any numbers, and those at the end, where sums overflow.
pub fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..300u64, any::<u64>(), Just(u64::MAX)]
}

pub fn digest() -> impl Strategy<Value = Digest> {
    any::<[u8; 32]>().prop_map(Digest)
}

fn signature() -> impl Strategy<Value = Signature> {
    any::<[[u8; 32]; 2]>().prop_map(|halves| {
        let mut bytes = [0; 64];
        bytes.copy_from_slice(halves.as_flattened());
        Signature(bytes)
    })
}

/// Up to `max` distinct nodes in ascending order, exactly one if `max` is 1.
fn nodes(max: usize) -> BoxedStrategy<Vec<NodeId>> {
    let all: Vec<NodeId> = (0..12).chain([u16::MAX]).map(NodeId).collect();
    if max == 1 {
        subsequence(all, 1).boxed()
    } else {
        subsequence(all, 0..=max).boxed()
    }
}

/// Attaches a party and a signature to each drawn content.
fn signed<T: std::fmt::Debug>(
    signers: BoxedStrategy<Vec<NodeId>>,
    contents: impl Strategy<Value = Vec<(T, Signature)>>,
) -> impl Strategy<Value = Vec<Signed<T>>> {
    (signers, contents).prop_map(|(signers, contents)| {
        let signed = |(signer, (content, signature))| Signed {
            signer: Party::Node(signer),
            content,
            signature,
        };
        signers.into_iter().zip(contents).map(signed).collect()
    })
}

fn signed_checkpoint() -> impl Strategy<Value = SignedCheckpoint> {
    (number(), digest(), digest(), any::<u16>(), signature()).prop_map(
        |(decree, chain, results, learner, signature)| SignedCheckpoint {
            checkpoint: testing::checkpoint(decree, chain, results),
            learner: NodeId(learner),
            signature,
        },
    )
}

fn certificate() -> impl Strategy<Value = Certificate> {
    let signatures = vec((digest(), signature()), BOUNDS.learners);
    (number(), digest(), nodes(BOUNDS.learners), signatures).prop_map(
        |(decree, chain, learners, signatures)| {
            let signature = |(learner, (results, signature))| CheckpointSignature {
                learner,
                results,
                signature,
            };
            let signatures = learners.into_iter().zip(signatures).map(signature);
            testing::certificate(decree, chain, signatures)
        },
    )
}

fn regency_votes(
    signers: BoxedStrategy<Vec<NodeId>>,
) -> impl Strategy<Value = Vec<Signed<RegencyVote>>> {
    let vote = number().prop_map(regency_vote);
    signed(signers, vec((vote, signature()), BOUNDS.proposers))
}

fn proof() -> impl Strategy<Value = ProofOfLeadership> {
    regency_votes(nodes(BOUNDS.proposers)).prop_map(|votes| ProofOfLeadership { votes })
}

/// A plan with this content, endorsed by those who voted.
fn endorsed(
    regency: Regency,
    bound: Vec<(Decree, Value)>,
    votes: &[Signed<RegencyVote>],
) -> EndorsedPlan {
    let low = Decree(regency.0 / 2);
    let endorsement = |vote: &Signed<RegencyVote>| {
        let signer = vote.signer.node().expect("a node");
        (signer, vote.signature)
    };
    EndorsedPlan {
        plan: BoundPlan {
            regency,
            low,
            bound,
        },
        endorsements: votes.iter().map(endorsement).collect(),
    }
}

fn report() -> impl Strategy<Value = Report> {
    let decrees = subsequence((1..=16u64).chain([u64::MAX]).collect::<Vec<_>>(), 0..=8);
    let low = proptest::option::of(certificate());
    let voted = vec((number(), digest()), 8);
    let sealed = (proptest::option::of(signature()), any::<bool>(), proof());
    (number(), low, decrees, voted, sealed).prop_map(|(regency, low, decrees, voted, sealed)| {
        let (seal, planned, proof) = sealed;
        let vote = |(decree, (psn, value))| ReportedVote {
            seal: seal.map(|seal| Seal(seal.0)),
            ..reported_vote(decree, psn, value)
        };
        let votes: Vec<ReportedVote> = decrees.into_iter().zip(voted).map(vote).collect();
        let bound = || votes.iter().map(|vote| (vote.decree, vote.value)).collect();
        let plan = planned.then(|| endorsed(Regency(regency), bound(), &proof.votes));
        Report {
            regency: Regency(regency),
            low,
            plan: plan.map(Box::new),
            votes,
        }
    })
}

fn signed_reports(max: usize) -> impl Strategy<Value = Vec<Signed<Report>>> {
    signed(nodes(max), vec((report(), signature()), max))
}
