//! A learner with two admins and two clients.

use twostep_crypto::Signable;

use super::super::appends::Chunks;
use super::super::*;
use crate::clients::{Admins, ClientDirectory, ClientEntry};
use crate::configuration::testing::identity;
use crate::execution::append_batch::requests_of;
use crate::execution::cluster_request::{ClusterAnswer, ClusterChange, ClusterRequest};
use crate::execution::edits::Edit;
use crate::execution::producers::wire::NamedAppend;
use crate::execution::retention::setting::{
    AdminSignature, Retention, RetentionChange, RetentionSetting,
};
use crate::execution::retention::wire::{RetentionAnswer, RetentionRequest};
use crate::execution::usage::ClientUsage;
use crate::message::admin::{AdminReply, AdminRequest, Change, NumberedChange, SignedChange};
use crate::message::part::Append;

/// The seeds of their identities. Both admins must sign.
pub const ADMINS: [u8; 2] = [50, 51];
pub const WRITER: u8 = 60;
pub const OTHER: u8 = 61;
/// An operation of this length counts 100 bytes.
pub const OPERATION: [u8; 84] = [0; 84];
const SECOND_NS: u64 = 1_000_000_000;

pub fn client_id(seed: u8) -> ClientId {
    identity(seed).public().client_id()
}

pub fn cluster_of(version: u32) -> Configuration {
    cluster_with(version, Limits::default())
}

pub fn cluster_with(version: u32, limits: Limits) -> Configuration {
    let entries = [WRITER, OTHER].map(|seed| ClientEntry::new(identity(seed).public()));
    let admins = Admins {
        identities: ADMINS.map(|seed| identity(seed).public()).to_vec(),
        needed: 2,
    };
    let listed = configuration(limits).with_clients(ClientDirectory::new(entries), admins);
    listed.unwrap().with_version(version)
}

pub struct Learner<S: StateMachine = KeyValue> {
    pub configuration: Configuration,
    pub executor: Executor<S>,
    pub seconds: u64,
    retention_changes: u64,
}

pub struct Caller {
    client: ClientId,
    session: SessionId,
    seq: u64,
}

/// How a request has ended: with a reply, or else with this outcome in words.
pub type Ended = Result<Vec<u8>, String>;

pub fn lapsed() -> Ended {
    Err("SessionLapsed".to_owned())
}

impl Learner {
    pub fn new() -> Learner {
        Learner::with(5, KeyValue::new())
    }

    /// Another learner that has installed a snapshot of this one.
    pub fn reloaded(&mut self) -> Learner {
        let mut copy = Learner::with(self.configuration.version(), KeyValue::new());
        copy.seconds = self.seconds;
        copy.retention_changes = self.retention_changes;
        let mut chunks = Chunks(self.executor.image_now());
        let decree = self.executor.executed();
        let results = self.executor.results();
        copy.executor
            .load(decree, results, &mut chunks, KeyValue::restore)
            .unwrap();
        copy
    }
}

impl<S: StateMachine> Learner<S> {
    pub fn with(version: u32, machine: S) -> Learner<S> {
        Learner::of(cluster_of(version), machine)
    }

    pub fn of(configuration: Configuration, machine: S) -> Learner<S> {
        Learner {
            executor: Executor::new(&configuration, machine),
            configuration,
            seconds: 1,
            retention_changes: 0,
        }
    }

    pub fn batch(&self, bundles: &[Bundle]) -> Batch {
        let time = Timestamp(self.seconds * SECOND_NS);
        let scope = self.configuration.scope();
        let mut waiting = VecDeque::from(bundles.to_vec());
        Batch::assemble(time, &Pool::default(), &scope, &mut waiting, 1 << 20)
    }

    /// Orders a decree, and returns how its last request has ended.
    pub fn order(&mut self, bundles: &[Bundle]) -> Ended {
        let batch = self.batch(bundles);
        let executed = self
            .executor
            .execute(self.executor.executed().next(), &batch);
        let (_, entries) = executed.replies.groups().last().unwrap();
        match entries.iter().last().unwrap().unwrap().outcome {
            Outcome::Executed(reply) => Ok(reply.to_vec()),
            other => Err(format!("{other:?}")),
        }
    }

    pub fn open(&mut self, seed: u8) -> Caller {
        let client = client_id(seed);
        let decree = self.executor.executed().next().0;
        let request = Request {
            session: SessionId::opening(self.executor.executed()),
            ..open(decree)
        };
        let opened = self.order(&[bundle(&self.configuration, client, &[request])]);
        assert!(opened.unwrap_err().starts_with("Opened"));
        Caller {
            client,
            session: id(decree, 0),
            seq: 0,
        }
    }

    /// The next request of a session.
    pub fn bundle(&self, caller: &mut Caller, kind: RequestKind, bytes: &[u8]) -> Bundle {
        caller.seq += 1;
        let whole = Request {
            kind,
            ..call(caller.session, caller.seq, bytes)
        };
        let requests = requests_of(&whole).or_else(|| NamedAppend::requests_of(&whole));
        bundle(
            &self.configuration,
            caller.client,
            &requests.unwrap_or(vec![whole]),
        )
    }

    /// The request that closes a session under the number of its last request.
    pub fn withdrawal(&self, caller: &mut Caller) -> Bundle {
        caller.seq -= 1;
        self.bundle(caller, RequestKind::Close, b"")
    }

    /// Orders one request in a new session.
    pub fn call(&mut self, seed: u8, kind: RequestKind, bytes: &[u8]) -> Ended {
        let mut caller = self.open(seed);
        let bundle = self.bundle(&mut caller, kind, bytes);
        self.order(&[bundle])
    }

    pub fn append(&mut self, seed: u8, key: Option<[u8; 16]>) -> Ended {
        let operation = &OPERATION;
        self.call(
            seed,
            RequestKind::Part,
            &Append { key, operation }.to_bytes(),
        )
    }

    /// Lets time pass, with a decree in each second.
    pub fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.seconds += 1;
            self.open(OTHER);
        }
    }

    fn sign(&self, change: &(impl Signable + Clone), signers: &[u8]) -> Vec<AdminSignature> {
        let scope = self.configuration.shared_scope();
        let sign = |seed: &u8| AdminSignature::new(change.clone(), &scope, &identity(*seed));
        signers.iter().map(sign).collect()
    }

    pub fn signed(&self, edits: Vec<Edit>, signers: &[u8]) -> Vec<u8> {
        let number = self.executor.registry.signed_changes() + 1;
        let expires = self.seconds + 60;
        let change = ClusterChange {
            number,
            expires,
            edits,
        };
        let signatures = self.sign(&change, signers);
        ClusterRequest::Change { change, signatures }.to_bytes()
    }

    /// A change that earlier releases can make, too.
    pub fn change_as_of_old(&mut self, change: Change) {
        let number = self.executor.registry.signed_changes() + 1;
        let numbered = NumberedChange { number, change };
        let scope = self.configuration.shared_scope();
        let signatures = ADMINS
            .map(|seed| numbered.sign(&scope, &identity(seed)))
            .to_vec();
        let request = AdminRequest::Change(SignedChange {
            numbered,
            signatures,
        });
        let reply = self.call(ADMINS[0], RequestKind::Admin, &request.to_bytes());
        assert_eq!(
            AdminReply::parse(&reply.unwrap()),
            Ok(AdminReply::Done { changes: number })
        );
    }

    pub fn request(&mut self, seed: u8, request: &[u8]) -> ClusterAnswer {
        ClusterAnswer::parse(&self.call(seed, RequestKind::Admin, request).unwrap()).unwrap()
    }

    pub fn set_quota(&mut self, bytes: Option<u64>) {
        let client = client_id(WRITER);
        let request = self.signed(vec![Edit::SetQuota { client, bytes }], &ADMINS);
        assert_eq!(self.request(ADMINS[0], &request), ClusterAnswer::Done);
    }

    pub fn set_retention(&mut self, retention: Retention) {
        self.retention_changes += 1;
        let change = RetentionChange {
            number: self.retention_changes,
            setting: RetentionSetting {
                retention,
                ..RetentionSetting::USUAL
            },
        };
        let signatures = self.sign(&change, &ADMINS);
        self.about_retention(ADMINS[0], &RetentionRequest::Set { change, signatures });
    }

    pub fn about_retention(&mut self, seed: u8, request: &RetentionRequest) {
        let reply = self.call(seed, RequestKind::Admin, &request.to_bytes());
        assert_eq!(
            RetentionAnswer::parse(&reply.unwrap()),
            Some(RetentionAnswer::Done)
        );
    }

    pub fn usage(&self) -> ClientUsage {
        let table = self.executor.stream().usage();
        let mut all = table.usages_after(ClientId([0; 16]));
        all.find(|one| one.client == client_id(WRITER).0)
            .unwrap_or_default()
    }

    pub fn room(&self) -> Option<u64> {
        self.executor.quota_room(client_id(WRITER))
    }

    pub fn image_bytes(&mut self) -> Vec<u8> {
        let mut chunks = Chunks(self.executor.image_now());
        let mut all = Vec::new();
        let mut chunk = Vec::new();
        while chunks.next(&mut chunk).unwrap() {
            all.append(&mut chunk);
        }
        all
    }
}
