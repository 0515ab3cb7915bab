//! The bytes of the protocol, pinned: every message, bundle and body, digest, signed content and
//! the cluster id.
//!
//! Nodes of two builds understand each other only if all of these are equal, and journals keep them
//! for years. To change them on purpose, raise `WIRE_VERSION`, write the new bytes, and review
//! the difference of the file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use twostep_crypto::{Context, Identity, MacKey, Party, Scope, Signable, Signature};
use twostep_engine::configuration::{Admission, Configuration, Limits, Member};
use twostep_engine::message::batch::{Batch, Bundle, BundleClaim, BundleWriter, Malformed};
use twostep_engine::message::wire::{Bounds, decode, encode, write_replies, write_report};
use twostep_engine::message::{
    Birth, BoundPlan, Certificate, Checkpoint, EndorsedPlan, Endorsement, HandOver, Message,
    NewRegency, Outcome, Promises, ProofOfLeadership, Reply, ReplyEntries, Report, RequestNames,
    Seal, SeenVotes, SignedCheckpoint, SignedSnapshot, Snapshot, SnapshotCertificate,
    SnapshotSignature, Status, Values, Verdict, WireError,
};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{
    ClientId, Decree, Digest, Epoch, NodeId, Regency, Seq, SessionId, Time, Timestamp, Value,
};
use twostep_net::pool::{Body, Pool};
use twostep_sim::describe;
use twostep_sim::testing::{
    self, check_pins, checkpoint, checkpoint_signature, empty_report, operation, regency_vote,
    reported_vote, session, unproven as signed,
};
use twostep_sim::topology::{Topology, roles};

#[test]
fn bytes_match_the_pinned_ones() {
    check_pins(
        "wire.txt",
        "the protocol, version 2",
        "WIRE_VERSION",
        &all_pins(),
    );
}

#[test]
fn pinned_messages_read_back() {
    let (replies, names) = (reply_bytes(), names());
    for message in messages(&replies, &names) {
        assert_eq!(read(&encoded(&message)), Ok(message));
    }
}

#[test]
fn every_message_is_pinned_and_no_other_tag_is_known() {
    let (replies, names) = (reply_bytes(), names());
    let messages = messages(&replies, &names);
    // A kind may have a second tag: that of its form in mode `lean`.
    let kinds = messages
        .iter()
        .map(|message| (encoded(message)[0], name(message)));
    let kinds: BTreeSet<(u8, String)> = kinds.collect();
    let tags: BTreeSet<u8> = kinds.iter().map(|(tag, _)| *tag).collect();
    assert_eq!(tags.len(), kinds.len(), "no two kinds share a tag");
    for tag in (0..=u8::MAX).filter(|tag| !tags.contains(tag)) {
        assert_eq!(read(&[tag; 64]), Err(WireError::Tag(tag)));
    }
}

fn encoded(message: &Message<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(message, &mut bytes);
    bytes
}

fn read(bytes: &[u8]) -> Result<Message<'_>, WireError> {
    let bounds = Bounds {
        lean: true,
        ..Bounds::of(&configuration())
    };
    decode(bytes, &Pool::default(), &bounds)
}

/// The name of a message, such as `regency_vote`. A new message does not compile until it has a name.
/// Then it needs a pin, because no test accepts a tag without one.
fn name(message: &Message<'_>) -> String {
    let mut name = String::new();
    for letter in describe::kind(message).chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

fn all_pins() -> Vec<(String, Vec<u8>)> {
    let mut pins = Vec::new();
    let mut pin = |name: &str, bytes: &[u8]| pins.push((name.to_owned(), bytes.to_vec()));

    let configuration = configuration();
    let scope = configuration.scope();
    pin("cluster.fab", &configuration.cluster().0);
    let crash = configuration_of(FaultModel::Crash, Admission::Link);
    pin("cluster.crash", &crash.cluster().0);

    let lean = configuration_of(FaultModel::Lean, Admission::Signed);
    pin("cluster.lean", &lean.cluster().0);

    let [tagged, signed, bare, identified] = bundles(&scope);
    pin("bundle.identified", &identified);
    pin("bundle.mac", &tagged);
    pin("bundle.signed", &signed);
    pin("bundle.bare", &bare);
    let limits = configuration.limits();
    let parse = |bytes: &[u8]| {
        Bundle::parse(Body::from_vec(bytes.to_vec()), &scope, limits).expect("well-formed")
    };
    pin("bundle.digest", &parse(&tagged).digest().0);
    let mut waiting: VecDeque<Bundle> = [parse(&tagged), parse(&signed)].into();
    let batch = Batch::assemble(
        Timestamp::NONE,
        &Pool::default(),
        &scope,
        &mut waiting,
        1 << 20,
    );
    pin("batch.body", batch.body());
    pin("batch.value", &batch.value().0.0);
    let noop = Batch::noop(&scope);
    pin("noop.body", noop.body());
    pin("noop.value", &noop.value().0.0);

    fn signable(content: &impl Signable) -> Vec<u8> {
        let mut bytes = Vec::new();
        content.write_signable(&mut bytes);
        bytes
    }
    pin("signable.bundle", &signable(&BundleClaim(digest(1))));
    pin("signable.checkpoint", &signable(&newest_checkpoint()));
    pin("signable.snapshot", &signable(&snapshot()));
    pin("signable.vote", &signable(&regency_vote(7)));
    pin("signable.hand_over", &signable(&hand_over()));
    pin("signable.report", &signable(&report()));
    let mut bytes = Vec::new();
    write_report(&report(), &mut bytes);
    pin("report", &bytes);
    let (identity, signer) = (Identity::from_seed([1; 32]), Party::Node(NodeId(0)));
    let signed = identity.signing().sign(&scope, signer, newest_checkpoint());
    pin("signature.checkpoint", &signed.signed().signature.0);
    let signed = identity.signing().sign(&scope, signer, report());
    pin("signature.report", &signed.signed().signature.0);

    let (replies, names) = (reply_bytes(), names());
    let mut counts = BTreeMap::new();
    for message in messages(&replies, &names) {
        let name = name(&message);
        let count = counts.entry(name.clone()).or_insert(0);
        *count += 1;
        pin(&format!("message.{name}.{count}"), &encoded(&message));
    }
    pins
}

/// At least one message of each kind, with no two numbers alike: exchanged fields would show.
fn messages<'a>(replies: &'a [u8], names: &'a [u8]) -> Vec<Message<'a>> {
    let names = RequestNames::new(ClientId([0x33; 16]), names).expect("made of names");
    let (regency, decree, value) = (Regency(0x0102), Decree(0x0304_0506), Value(digest(0x40)));
    let body = Body::from_static(b"a body");
    let without_low = Report {
        low: None,
        ..report()
    };
    let voucher = vec![
        signed(0, report(), 0x71),
        signed(2, empty_report(9), 0x72),
        signed(5, without_low, 0x73),
    ];
    let status = Status::default();
    let snapshot_signature = |learner, mark| SnapshotSignature {
        learner: NodeId(learner),
        signature: Signature([mark; 64]),
    };
    vec![
        Message::Submit {
            retry: false,
            bundle: b"a bundle",
        },
        Message::Submit {
            retry: true,
            bundle: b"",
        },
        Message::ProposeShard {
            regency,
            decree,
            value,
            seal: None,
            body_bytes: 0x0102_0304,
            digests: vec![Digest([1; 32]), Digest([2; 32])],
            shard: b"a shard",
        },
        Message::Shard {
            regency,
            decree,
            shard: b"a shard",
        },
        Message::Propose {
            regency,
            decree,
            value,
            seal: None,
            body: body.clone(),
        },
        Message::Accepted {
            regency,
            decree,
            value,
        },
        Message::Ack {
            learned: decree,
            time: Timestamp(1 << 60),
        },
        Message::Checkpoint(SignedCheckpoint {
            checkpoint: newest_checkpoint(),
            learner: NodeId(3),
            signature: Signature([0x33; 64]),
        }),
        Message::Certificate(certificate()),
        Message::Status(Status {
            regency,
            low: Decree(128),
            learned: Decree(200),
            time: Timestamp(1 << 60),
            clock: Timestamp(1 << 61),
            wake: Timestamp(1 << 62),
            ..status
        }),
        Message::Status(Status {
            plan_held: true,
            ..status
        }),
        Message::Status(Status {
            abstaining: true,
            ..status
        }),
        Message::Status(Status {
            restarted: true,
            voted: Decree(201),
            ..status
        }),
        Message::Status(Status {
            journal_stuck: true,
            ..status
        }),
        Message::Status(Status {
            diverged: true,
            ..status
        }),
        Message::Status(Status {
            went_back: true,
            ..status
        }),
        Message::Status(Status {
            changes: 7,
            ..status
        }),
        Message::Pull {
            first: decree,
            count: 16,
        },
        Message::Pulled {
            first: decree,
            values: Values::new(&[0x42; 64]).expect("two values"),
        },
        Message::Fetch { decree, value },
        Message::Fetched {
            decree,
            value,
            body,
        },
        Message::Replies {
            regency,
            entries: ReplyEntries::new(replies),
        },
        Message::RepliesDigest {
            regency,
            digest: digest(0x60),
        },
        Message::Found {
            regency,
            entries: ReplyEntries::new(replies),
        },
        Message::Tentative {
            regency,
            decree,
            value,
            entries: ReplyEntries::new(replies),
        },
        Message::Busy {
            regency,
            retry_after_ms: 250,
        },
        Message::RegencyVote(signed(3, regency_vote(0x0708), 0x61)),
        Message::Proof(proof()),
        Message::Proof(ProofOfLeadership::default()),
        Message::Gather {
            regency,
            proof: proof(),
        },
        Message::Report(Box::new(signed(4, report(), 0x74))),
        Message::NewRegency(Box::new(NewRegency {
            regency,
            proof: proof(),
            voucher,
            verdicts: Vec::new(),
        })),
        Message::Denied(proof()),
        Message::AskSettled {
            executed: decree,
            names,
        },
        Message::Settled { names },
        Message::NackAuth {
            regency,
            decree,
            client: ClientId([0x81; 16]),
            bundle: digest(0x82),
        },
        Message::AckAuth {
            regency,
            decree,
            bundle: digest(0x83),
        },
        Message::WantSignature {
            regency,
            bundle: digest(0x84),
        },
        Message::BundleSignature {
            client: ClientId([0x85; 16]),
            bundle: digest(0x86),
            signature: Signature([0x87; 64]),
        },
        Message::Grant {
            regency,
            bytes: 0x0708,
        },
        Message::Relay {
            client: ClientId([0x8c; 16]),
            bundle: digest(0x8d),
        },
        Message::AskRelay {
            client: ClientId([0x8e; 16]),
            bundle: digest(0x8f),
        },
        Message::Snapshot(SignedSnapshot {
            snapshot: snapshot(),
            learner: NodeId(3),
            signature: Signature([0x88; 64]),
        }),
        Message::SnapshotCertificate(SnapshotCertificate {
            snapshot: snapshot(),
            signatures: vec![snapshot_signature(1, 0x89), snapshot_signature(2, 0x8a)],
        }),
        Message::AskSnapshot { above: decree },
        Message::FetchChunk {
            decree,
            place: 0x0708,
        },
        Message::Chunk {
            decree,
            place: 0x0708,
            bytes: Body::from_static(b"a chunk"),
        },
        Message::AskPromises,
        Message::AskClients,
        Message::AskBirths,
        Message::Birth(Box::new(Birth {
            epoch: Epoch(0x0102_0304),
            certificate: certificate(),
            successor: Arc::from(&b"a successor"[..]),
        })),
        Message::Clients { list: &[0x43; 3] },
        Message::Ping { number: 0x0708 },
        Message::Pong { number: 0x0708 },
        Message::HandOver(signed(3, hand_over(), 0x62)),
        Message::SeenVotes(SeenVotes { regency, decree }),
        Message::Promises(Box::new(Promises {
            regency,
            proof: proof(),
            voted: Regency(0x0102_0304_0506_070a),
            support: proof().votes,
            low: Some(certificate()),
        })),
        Message::Promises(Box::new(Promises {
            regency: Regency(0),
            proof: ProofOfLeadership::default(),
            voted: Regency(0),
            support: Vec::new(),
            low: None,
        })),
        Message::Query {
            number: 0x0708,
            floor: decree,
            fresh: true,
            question: b"a question",
        },
        Message::Answer {
            number: 0x0708,
            decree,
            newest: false,
            reply: Some(b"an answer"),
        },
        Message::Answer {
            number: 0x0708,
            decree,
            newest: true,
            reply: None,
        },
        Message::AskLease {
            regency,
            at: Time(0x0708),
        },
        Message::Lease {
            regency,
            at: Time(0x0708),
        },
        Message::AskFrontier { number: 0x0708 },
        Message::Frontier {
            number: 0x0708,
            decree,
        },
        // What mode `lean` adds.
        Message::Propose {
            regency,
            decree,
            value,
            seal: Some(Seal([0x93; 64])),
            body: Body::from_static(b"a body"),
        },
        Message::ProposeShard {
            regency,
            decree,
            value,
            seal: Some(Seal([0x94; 64])),
            body_bytes: 0x0102_0304,
            digests: vec![digest(0x95)],
            shard: b"a shard",
        },
        Message::Endorse(signed(
            2,
            Endorsement {
                regency,
                plan: digest(0x96),
            },
            0x97,
        )),
        Message::Endorsed(Box::new(endorsed())),
        Message::AskProposal {
            decree,
            holds_body: true,
        },
        Message::Report(Box::new(signed(4, sealed_report(), 0x98))),
        Message::Dispute(vec![signed(4, sealed_report(), 0x98)]),
        Message::Verdict(signed(3, verdict(), 0x9c)),
        Message::NewRegency(Box::new(NewRegency {
            regency,
            proof: proof(),
            voucher: vec![signed(4, sealed_report(), 0x98)],
            verdicts: vec![signed(3, verdict(), 0x9c)],
        })),
    ]
}

fn hand_over() -> HandOver {
    HandOver {
        from: Regency(0x0708),
        to: Regency(0x070a),
    }
}

fn snapshot() -> Snapshot {
    Snapshot {
        decree: Decree(0x0b0c),
        chain: digest(0x90),
        results: digest(0x91),
        root: digest(0x92),
    }
}

/// An Open and an operation.
fn names() -> Vec<u8> {
    let mut names = Vec::new();
    RequestNames::write(SessionId::NONE, Seq(0x0708), &mut names);
    RequestNames::write(session(0x0a0b, 0x0c0d), Seq(0x0e0f), &mut names);
    names
}

/// One entry of each outcome.
fn reply_bytes() -> Vec<u8> {
    let outcomes = [
        Outcome::Executed(b"a reply"),
        Outcome::ExecutedDigest(digest(0x50)),
        Outcome::Opened(session(77, 5)),
        Outcome::Stale,
        Outcome::TooFar,
        Outcome::SeqReused,
        Outcome::SessionLapsed,
        Outcome::ExecutedReplyGone,
    ];
    let reply = |session, seq, decree, outcome| Reply {
        session,
        seq: Seq(seq),
        decree: Decree(decree),
        outcome,
    };
    let entry = |(seq, outcome)| reply(session(0x11, 0x12), seq, 0x13, outcome);
    let mut replies: Vec<_> = (1..).zip(outcomes).map(entry).collect();
    // Far from the ones before in everything.
    let far = session(0x1234, u32::MAX);
    replies.push(reply(far, u64::MAX, 0x5678, Outcome::Executed(b"")));
    let mut bytes = Vec::new();
    write_replies(replies, &mut bytes);
    bytes
}

fn newest_checkpoint() -> Checkpoint {
    checkpoint(256, digest(0x10), digest(0x20))
}

fn certificate() -> Certificate {
    let signature = |(learner, mark)| checkpoint_signature(learner, digest(mark), mark);
    let signatures = [(0, 0x21), (1, 0x22), (3, 0x23)].map(signature);
    testing::certificate(128, digest(0x11), signatures)
}

fn report() -> Report {
    Report {
        regency: Regency(9),
        low: Some(certificate()),
        plan: None,
        votes: vec![
            reported_vote(129, 8, digest(0x31)),
            reported_vote(131, 7, digest(0x32)),
        ],
    }
}

fn endorsed() -> EndorsedPlan {
    EndorsedPlan {
        plan: BoundPlan {
            regency: Regency(8),
            low: Decree(128),
            bound: vec![(Decree(129), Value(digest(0x31)))],
        },
        endorsements: vec![
            (NodeId(1), Signature([0x99; 64])),
            (NodeId(2), Signature([0x9a; 64])),
        ],
    }
}

fn verdict() -> Verdict {
    Verdict {
        voucher: digest(0x9d),
        genuine: vec![(Decree(0x0e0f), Value(digest(0x9e)))],
    }
}

fn sealed_report() -> Report {
    let mut report = report();
    report.plan = Some(Box::new(endorsed()));
    for vote in &mut report.votes {
        (vote.psn, vote.seal) = (Regency(8), Some(Seal([0x9b; 64])));
    }
    report
}

fn proof() -> ProofOfLeadership {
    let vote = |(signer, regency, mark)| signed(signer, regency_vote(regency), mark);
    ProofOfLeadership {
        votes: [(0, 9, 0x62), (1, 10, 0x63), (3, 9, 0x64)].map(vote).into(),
    }
}

/// 32 bytes that count up from `mark`, so that a reversed or shifted digest shows.
fn digest(mark: u8) -> Digest {
    Digest(std::array::from_fn(|place| {
        mark.wrapping_add(u8::try_from(place).expect("32 places"))
    }))
}

/// A bundle of two operations: with tags, signed, with neither, and as trusted clients sign in mode
/// `lean`.
fn bundles(scope: &Scope) -> [Vec<u8>; 4] {
    let write = |finish: &dyn Fn(&mut BundleWriter) -> Vec<u8>| {
        let mut writer = BundleWriter::new(ClientId([0xc1; 16]));
        for (seq, bytes) in [(1, b"set a 1".as_slice()), (2, b"")] {
            assert!(writer.push(&operation(session(5, 2), seq, bytes)));
        }
        finish(&mut writer)
    };
    let keys = [0xa1, 0xa2].map(|byte| MacKey::from_bytes([byte; 32]));
    let client = Identity::from_seed([2; 32]);
    [
        write(&|writer| writer.finish_mac(scope, &keys).to_vec()),
        write(&|writer| writer.finish_signed(scope, client.signing()).to_vec()),
        write(&|writer| writer.finish_bare(scope).to_vec()),
        write(&|writer| {
            let signed = writer.finish_signed_in(FaultModel::Lean, scope, &client, &keys);
            signed.to_vec()
        }),
    ]
}

#[test]
fn all_forms_of_a_bundle_have_one_digest_and_one_value() {
    // So the signed form can replace the tagged one (protocol.md section 5.1).
    let scope = configuration().scope();
    let limits = Limits::default();
    let parsed = bundles(&scope)
        .map(|bytes| Bundle::parse(Body::from_vec(bytes), &scope, &limits).expect("well-formed"));
    let values = parsed.clone().map(|bundle| {
        let batch = Batch::assemble(
            Timestamp::NONE,
            &Pool::default(),
            &scope,
            &mut [bundle].into(),
            1 << 20,
        );
        let read = Batch::parse::<Malformed>(batch.body().clone(), &scope, &limits, |_, _| Ok(()))
            .expect("well-formed");
        assert_eq!(read.value(), batch.value());
        batch.value()
    });
    assert_eq!(parsed[0].digest(), parsed[1].digest());
    assert_eq!(parsed[0].digest(), parsed[2].digest());
    assert_eq!(parsed[0].digest(), parsed[3].digest());
    assert_eq!(values, [values[0]; 4]);
    let noop = scope.digest(Context::Value, b"");
    assert_ne!(values[0].0, noop, "a NOOP is another value");
}

fn configuration_of(model: FaultModel, admission: Admission) -> Configuration {
    let member = |(roles, seed)| Member {
        roles,
        public: Identity::from_seed([seed; 32]).public(),
    };
    let roles = roles(model, 1, Topology::Shared).into_iter();
    let members = roles.zip(1..).map(member).collect();
    let configuration =
        Configuration::new(model, 1, members, Limits::default(), admission, [9; 16]);
    configuration.expect("consistent")
}

fn configuration() -> Configuration {
    configuration_of(FaultModel::Fab, Admission::Mac)
}
