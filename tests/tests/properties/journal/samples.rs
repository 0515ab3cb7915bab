//! A small journal with a record of every kind.

use std::sync::Arc;

use twostep_crypto::{Identity, MacKey, Signature, Signed};
use twostep_engine::configuration::{Admission, Configuration, Limits, Member};
use twostep_engine::disk::folder::Folder;
use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::appender::Appender;
use twostep_engine::journal::record::ReadContext;
use twostep_engine::journal::{Journal, JournalError, JournalLayout};
use twostep_engine::message::batch::{Batch, BundleWriter, Malformed};
use twostep_engine::message::record::Record;
use twostep_engine::message::{
    Certificate, NewRegency, ProofOfLeadership, Report, SeenVotes, SignedCheckpoint,
};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{ClientId, Decree, Digest, NodeId, Regency};
use twostep_net::pool::{Body, Pool};
use twostep_sim::testing::{
    self, checkpoint, checkpoint_signature, operation, regency_vote, reported_vote, session,
    unproven,
};
use twostep_sim::topology::{Topology, roles};

/// Segments of a test: small, so that every byte can be damaged in turn. Bytes.
pub const SEGMENT_BYTES: u64 = 24 << 10;

pub fn configuration() -> Configuration {
    let roles = roles(FaultModel::Fab, 1, Topology::Shared).into_iter();
    let members = roles.zip(0..).map(|(roles, seed)| Member {
        roles,
        public: Identity::from_seed([seed; 32]).public(),
    });
    let limits = Limits {
        window: 8,
        checkpoint_every: 4,
        snapshot_every: 16,
        body_bytes_max: 4096,
        request_bytes_max: 512,
        reply_bytes_max: 512,
        decree_reply_bytes_max: 4096,
        ..Limits::default()
    };
    let (members, admission) = (members.collect(), Admission::Mac);
    let configuration = Configuration::new(FaultModel::Fab, 1, members, limits, admission, [0; 16]);
    configuration.expect("consistent")
}

pub fn shape() -> JournalLayout {
    let mut shape = JournalLayout::of(&configuration(), NodeId(2));
    shape.first_segment_bytes = SEGMENT_BYTES;
    shape.segment_bytes_max = SEGMENT_BYTES;
    shape
}

pub fn reading() -> ReadContext {
    ReadContext::new(&configuration(), Pool::default())
}

/// A batch of one bundle with one operation.
pub fn batch(number: u64, bytes: &[u8]) -> Batch {
    let configuration = configuration();
    let (scope, limits) = (configuration.scope(), configuration.limits());
    let mut writer = BundleWriter::new(ClientId([7; 16]));
    assert!(writer.push(&operation(session(1, 0), number, bytes)));
    let keys = [1; 6].map(|byte| MacKey::from_bytes([byte; 32]));
    let mut body = [&[0; 8][..], &1_u32.to_le_bytes()].concat();
    body.extend_from_slice(writer.finish_mac(&scope, &keys));
    let batch = Batch::parse::<Malformed>(Body::from_vec(body), &scope, limits, |_, _| Ok(()));
    batch.expect("a well-formed body")
}

pub fn signed<T>(node: u16, content: T) -> Signed<T> {
    unproven(node, content, 7)
}

pub fn certificate(decree: u64) -> Certificate {
    let signature = |learner| checkpoint_signature(learner, Digest([2; 32]), 9);
    testing::certificate(decree, Digest([1; 32]), (0..3).map(signature))
}

pub fn vote(regency: u64, decree: u64, batch: &Batch) -> Record {
    Record::Vote {
        regency: Regency(regency),
        decree: Decree(decree),
        seal: None,
        batch: batch.clone(),
    }
}

/// One record of every kind and some more; bodies are shared as in a running node.
pub fn records() -> Vec<Record> {
    let regency = Regency(5);
    let own_vote = |node| signed(node, regency_vote(5));
    let proof = ProofOfLeadership {
        votes: (0..3).map(own_vote).collect(),
    };
    let report = |node| {
        let report = Report {
            regency,
            low: Some(certificate(8)),
            plan: None,
            votes: vec![reported_vote(10, 2, Digest([4; 32]))],
        };
        signed(node, report)
    };
    let checkpoint = SignedCheckpoint {
        checkpoint: checkpoint(12, Digest([1; 32]), Digest([2; 32])),
        learner: NodeId(2),
        signature: Signature([8; 64]),
    };
    let (one, two) = (batch(1, b"first operation"), batch(2, b"second"));
    let proposal = |decree, batch: &Batch| Record::Proposal {
        regency,
        decree: Decree(decree),
        batch: batch.clone(),
    };
    let learned = |decree, batch: &Batch| Record::Learned {
        decree: Decree(decree),
        batch: batch.clone(),
    };
    vec![
        Record::RegencyVote(own_vote(2)),
        Record::Promise {
            proof: proof.clone(),
            report: Box::new(report(2)),
        },
        Record::Entered {
            regency,
            proof: proof.clone(),
        },
        Record::NewRegency(Box::new(NewRegency {
            regency,
            proof: proof.clone(),
            voucher: (0..5).map(report).collect(),
            verdicts: Vec::new(),
        })),
        Record::Lead(regency),
        proposal(9, &one),
        vote(5, 9, &one),
        learned(9, &one),
        vote(5, 10, &two),
        Record::Low(certificate(8)),
        vote(6, 10, &one),
        learned(10, &two),
        Record::Checkpoint(checkpoint),
        Record::Rejoined { regency, proof },
        Record::SeenVotes(vec![SeenVotes {
            regency,
            decree: Decree(9),
        }]),
        Record::WentBack,
    ]
}

/// What a journal needs of a folder.
pub fn files(folder: &Arc<MemoryFolder>) -> Arc<dyn Folder> {
    Arc::<MemoryFolder>::clone(folder)
}

pub fn open(folder: &Arc<MemoryFolder>) -> Result<Option<Journal>, JournalError> {
    Journal::open(files(folder), shape())
}

pub fn read(folder: &Arc<MemoryFolder>) -> Result<Vec<Record>, JournalError> {
    let journal = open(folder)?.expect("there is a journal");
    journal.records(reading()).collect()
}

pub fn create(folder: &Arc<MemoryFolder>) -> Appender {
    let journal = Journal::create(files(folder), shape(), true);
    journal.expect("a new folder").into_appender().0
}

/// A journal whose first segment has the file of an older one. Wherever the records end, an old
/// entry follows.
pub fn create_recycled(folder: &Arc<MemoryFolder>) -> Appender {
    let appender = create(folder);
    let end = end(&appender);
    let older = MemoryFolder::new();
    let mut full = create(&older);
    let records = records();
    let mut again = records.iter().cycle();
    while again
        .next()
        .is_some_and(|record| full.append(record).is_ok())
    {}
    full.commit().unwrap();
    let file = "segment-0000000001";
    older.damage(file, |old| {
        folder.damage(file, |bytes| bytes[end..].copy_from_slice(&old[end..]));
    });
    appender
}

/// The journal of a node that begins, with a new file and with a recycled one.
pub const BEGINNINGS: [fn(&Arc<MemoryFolder>) -> Appender; 2] = [create, create_recycled];

/// Where the entries of the newest segment end.
pub fn end(appender: &Appender) -> usize {
    appender.kept().last().expect("one is active").end
}

/// Removes the parity behind the entries that end here, so that no start can repair them.
pub fn remove_parity(segment: &mut [u8], end: usize) {
    segment[end.next_multiple_of(4096)..][..2 * 4096].fill(0);
}

/// Stores records as one group, durable when this returns.
pub fn store(appender: &mut Appender, records: &[Record]) {
    for record in records {
        if appender.append(record).is_err() {
            appender.commit().unwrap();
            let next = appender.make_next().unwrap();
            appender.begin_segment(next);
            appender.append(record).unwrap();
        }
    }
    appender.commit().unwrap();
}
