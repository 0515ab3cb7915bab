//! What the unit tests of the protocol share: clusters, bundles, and a replica that is observed.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::mem::take;
use std::sync::Arc;

use twostep_crypto::{Identity, MacKey, Scope, Signable, Verified, authenticator_key};
use twostep_net::pool::{Body, Pool};

use super::verifier::RequestVerifier;
use crate::configuration::testing::CLIENT;
pub(crate) use crate::configuration::testing::{cluster, identity};
use crate::configuration::{Admission, Configuration, Limits, Tuning};
use crate::machine::{Effects, Event, Input, Machine, Question, Record, Refusal, To};
use crate::message::Message;
use crate::message::batch::{Batch, Bundle, BundleWriter, Request, RequestKind};
use crate::protocol::{DiskHistory, Replica, Setup};
use crate::quorum::FaultModel;
use crate::types::{
    ClientId, ClusterId, Decree, Epoch, NodeId, Party, RecordSeq, Seq, SessionId, Time, Timestamp,
};

/// Node `node` signs.
pub(crate) fn sign<T: Signable>(scope: &Scope, node: u8, content: T) -> Verified<T> {
    let party = Party::Node(NodeId(u16::from(node)));
    identity(node).signing().sign(scope, party, content)
}

/// A scope for tests that need no cluster.
pub(crate) fn scope() -> Scope {
    Scope::new(ClusterId([0; 32]), Epoch(0))
}

pub(crate) fn six(admission: Admission) -> Configuration {
    cluster(FaultModel::Fab, 1, admission, Limits::default())
}

/// Node 0 does not learn.
pub(crate) fn three_learners() -> Configuration {
    let mut members = four_lean().members().to_vec();
    members[0].roles.learner = false;
    let (limits, admission) = (Limits::default(), Admission::Signed);
    Configuration::new(FaultModel::Lean, 1, members, limits, admission, [0; 16])
        .expect("2f+1 learners")
}

pub(crate) fn four_lean() -> Configuration {
    cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default())
}

/// The client that the nodes of [`setup`] know.
pub(crate) fn client() -> Identity {
    identity(CLIENT)
}

pub(crate) fn setup(configuration: &Arc<Configuration>, me: u8) -> Setup {
    let (node, keys) = (NodeId(u16::from(me)), Arc::new(identity(me)));
    let verifier = RequestVerifier::new(configuration, node, Arc::clone(&keys));
    Setup {
        configuration: Arc::clone(configuration),
        me: node,
        identity: keys,
        verifier: Arc::new(verifier.expect("no key is weak")),
        tuning: Tuning::default(),
        pool: Pool::default(),
        disk_history: DiskHistory::Fresh,
    }
}

/// What a replica does in a step.
#[derive(Clone, Copy)]
pub(crate) enum Effect<'a> {
    Send(To, &'a Message<'a>),
    /// Anything else, in words.
    Other(&'a dyn Debug),
}

/// Takes notes of effects: `note` adds what a test is about to `notes`.
pub(crate) struct Recorder<T> {
    note: fn(&mut T, Effect<'_>),
    pub notes: T,
    pub refused: Vec<Refusal>,
    pub journal: Vec<Record>,
    pub asked: Vec<Question>,
}

impl<T> Effects for Recorder<T> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        (self.note)(&mut self.notes, Effect::Send(to, message));
    }

    fn store(&mut self, seq: RecordSeq, record: &Record) {
        self.journal.push(record.clone());
        let number = self.journal.len() as u64;
        assert_eq!(seq, RecordSeq(number), "records are numbered from 1");
        (self.note)(&mut self.notes, Effect::Other(&(seq, record)));
    }

    fn deliver(&mut self, decree: Decree, batch: &Batch) {
        (self.note)(&mut self.notes, Effect::Other(&(decree, batch)));
    }

    fn ask(&mut self, question: Question) {
        (self.note)(&mut self.notes, Effect::Other(&question));
        self.asked.push(question);
    }

    fn observe(&mut self, event: Event) {
        if let Event::Refused { why, .. } = event {
            self.refused.push(why);
        }
        (self.note)(&mut self.notes, Effect::Other(&event));
    }
}

/// A replica whose journal stores each record at once.
pub(crate) struct TestNode<T> {
    pub replica: Replica,
    pub recorder: Recorder<T>,
    pub now: Time,
    stored: usize,
}

impl<T: Default> TestNode<T> {
    pub fn new(replica: Replica, note: fn(&mut T, Effect<'_>)) -> TestNode<T> {
        TestNode {
            replica,
            recorder: Recorder {
                note,
                notes: T::default(),
                refused: Vec::new(),
                journal: Vec::new(),
                asked: Vec::new(),
            },
            now: Time(1),
            stored: 0,
        }
    }

    /// Node `me` of [`six`].
    pub fn one_of_six(me: u8, admission: Admission, note: fn(&mut T, Effect<'_>)) -> TestNode<T> {
        let replica = Replica::new(setup(&Arc::new(six(admission)), me));
        TestNode::new(replica.expect("no key is weak"), note)
    }

    pub fn step(&mut self, input: Input<'_>) {
        self.replica.step(self.now, input, &mut self.recorder);
        self.store();
    }

    /// Tells the replica that all of its records are durable.
    pub fn store(&mut self) {
        while self.stored < self.recorder.journal.len() {
            self.stored = self.recorder.journal.len();
            let stored = Input::Stored(RecordSeq(self.stored as u64));
            self.replica.step(self.now, stored, &mut self.recorder);
        }
    }

    pub fn receive(&mut self, from: u16, message: Message<'_>) {
        let from = Party::Node(NodeId(from));
        self.step(Input::Message { from, message });
    }

    /// The notes since the last call, and what was refused.
    pub fn take_notes(&mut self) -> (T, Vec<Refusal>) {
        let recorder = &mut self.recorder;
        (take(&mut recorder.notes), take(&mut recorder.refused))
    }
}

/// An operation outside any session: nodes check and order it, and nobody executes it.
pub(crate) fn request(seq: u64) -> Request<'static> {
    Request {
        kind: RequestKind::Operation,
        session: SessionId::NONE,
        seq: Seq(seq),
        operation: b"",
    }
}

/// A bundle of these requests, which `finish` authenticates.
pub(crate) fn bundle(
    scope: &Scope,
    client: ClientId,
    requests: impl IntoIterator<Item = Request<'static>>,
    finish: impl FnOnce(&mut BundleWriter),
) -> Bundle {
    let mut writer = BundleWriter::new(client);
    for request in requests {
        assert!(writer.push(&request), "the bundle has room");
    }
    finish(&mut writer);
    let bytes = Body::from_vec(writer.bytes().to_vec());
    Bundle::parse(bytes, scope, &Limits::default()).expect("a well-formed bundle")
}

/// A bundle of these requests without an authenticator.
pub(crate) fn bare_bundle(
    client: ClientId,
    requests: impl IntoIterator<Item = Request<'static>>,
) -> Bundle {
    let scope = scope();
    bundle(&scope, client, requests, |writer| {
        writer.finish_bare(&scope);
    })
}

/// The keys with which [`client`] makes tags for six nodes.
pub(crate) fn tag_keys(scope: &Scope) -> Vec<MacKey> {
    tag_keys_for(6, scope)
}

pub(crate) fn tag_keys_for(nodes: u8, scope: &Scope) -> Vec<MacKey> {
    let client = client();
    let id = client.public().client_id();
    let key = |node: u8| {
        let (public, node) = (identity(node).public(), NodeId(u16::from(node)));
        authenticator_key(scope, &client, &public, id, node).expect("no key is weak")
    };
    (0..nodes).map(key).collect()
}

/// A batch of these bundles: a NOOP if there are none.
pub(crate) fn batch(scope: &Scope, bundles: &[Bundle]) -> Batch {
    if bundles.is_empty() {
        return Batch::noop(scope);
    }
    let mut waiting: VecDeque<Bundle> = bundles.to_vec().into();
    Batch::assemble(
        Timestamp::NONE,
        &Pool::default(),
        scope,
        &mut waiting,
        1 << 20,
    )
}
