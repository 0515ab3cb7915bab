//! A production executor with two admins, a client that gets new keys, and a hostile client.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, LazyLock};

use twostep_crypto::Identity;
use twostep_engine::__private::members::{NewKeys, Owner, name_client};
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterChange, ClusterRequest, Edit};
use twostep_engine::__private::retention::AdminSignature;
use twostep_engine::clients::{Admins, ClientDirectory, ClientEntry};
use twostep_engine::configuration::{Configuration, Limits};
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::null::Null;
use twostep_engine::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine,
};
use twostep_engine::message::Outcome;
use twostep_engine::message::batch::{Batch, Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{ClientId, Digest, Seq, SessionId, Timestamp};
use twostep_net::pool::{Body, Pool};
use twostep_sim::topology::{Topology, client_identity, configuration};

/// The owner's keys of each generation have the numbers up to this one. Its id is that of keys 0.
pub const ROTATIONS: usize = 2;
pub const OWNER: usize = 0;
pub const HOSTILE: usize = 3;
/// The admin of the owner's member, and that of the other one. One signature suffices.
pub const OWN_ADMIN: usize = 4;
pub const OTHER_ADMIN: usize = 5;
pub const MEMBER: &str = "member";

pub fn id(keys: usize) -> ClientId {
    client_identity(keys).public().client_id()
}

pub fn cluster(model: FaultModel) -> Configuration {
    let public = |keys| client_identity(keys).public();
    let clients = ClientDirectory::new([OWNER, HOSTILE].map(|it| ClientEntry::new(public(it))));
    let admins = Admins {
        identities: vec![public(OWN_ADMIN), public(OTHER_ADMIN)],
        needed: 1,
    };
    let cluster = configuration(model, 1, Topology::Shared, Limits::default()).unwrap();
    cluster.with_clients(clients, admins).unwrap()
}

pub static LEAN: LazyLock<Configuration> = LazyLock::new(|| cluster(FaultModel::Lean));

/// A bundle of one request. It has a mark if `marked` is not `header`.
pub fn bundle(
    cluster: &Configuration,
    (header, marked): (ClientId, ClientId),
    signer: Option<&Identity>,
    request: &Request<'_>,
) -> Bundle {
    let (mut writer, scope) = (BundleWriter::new(marked), cluster.scope());
    name_client(&mut writer, header);
    assert!(writer.push(request));
    let bytes = match signer {
        Some(signer) => writer.finish_signed_in(cluster.model(), &scope, signer, &[]),
        None => writer.finish_bare(&scope),
    };
    Bundle::parse(Body::from_vec(bytes.to_vec()), &scope, cluster.limits()).unwrap()
}

/// Notes for whom it has run each operation.
#[derive(Default)]
pub struct Callers(Vec<ClientId>);

impl StateMachine for Callers {
    fn execute(&mut self, context: &Context, _: &[u8], _: &mut Vec<u8>) {
        self.0.push(context.client);
    }

    fn digest(&self) -> Digest {
        Digest::ZERO
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Null)
    }

    fn restore(&mut self, _: &mut dyn ChunkSource) -> io::Result<()> {
        unreachable!("a scene has no snapshots")
    }
}

pub struct Scene {
    pub executor: Executor<Callers>,
    seq: u64,
}

impl Scene {
    /// The first signed change has named the owner's member.
    pub fn new() -> Scene {
        twostep_crypto::remember_signatures();
        let mut scene = Scene {
            executor: Executor::new(&LEAN, Callers::default()),
            seq: 0,
        };
        scene.executor.keep_stream(1 << 16);
        let assign = |keys| Edit::AssignClient {
            client: id(keys),
            owner: Owner {
                member: MEMBER.to_owned(),
                label: None,
            },
        };
        let name = MEMBER.to_owned();
        let edits = vec![Edit::AddMember { name }, assign(OWNER), assign(OWN_ADMIN)];
        assert!(scene.change(1, edits));
        scene
    }

    /// Returns whether the change has taken effect.
    pub fn change(&mut self, number: u64, edits: Vec<Edit>) -> bool {
        let change = ClusterChange {
            number,
            expires: u64::MAX,
            edits,
        };
        let admin = client_identity(OTHER_ADMIN);
        let signatures = vec![AdminSignature::new(
            change.clone(),
            &LEAN.shared_scope(),
            &admin,
        )];
        let request = ClusterRequest::Change { change, signatures };
        ClusterAnswer::parse(&self.administer(OTHER_ADMIN, &request.to_bytes()))
            == Some(ClusterAnswer::Done)
    }

    /// The member alone gives the owner the keys with this number. Returns whether it has them now.
    pub fn rotate(&mut self, keys: usize) -> bool {
        let request = ClusterRequest::Rekey {
            number: keys as u64,
            client: id(OWNER),
            new: NewKeys::proved(&client_identity(keys), id(OWNER), &LEAN.shared_scope()),
        };
        ClusterAnswer::parse(&self.administer(OWN_ADMIN, &request.to_bytes()))
            == Some(ClusterAnswer::Done)
    }

    pub fn administer(&mut self, admin: usize, request: &[u8]) -> Vec<u8> {
        let names = (id(admin), id(admin));
        let session = self.open(names).expect("an admin gets a session");
        self.order(names, RequestKind::Admin, session, request)
    }

    /// Returns the session, if the table has a new one. `names` are those in the header and the mark.
    pub fn open(&mut self, names: (ClientId, ClientId)) -> Option<SessionId> {
        let (before, recent) = (self.executor.sessions().len(), self.executor.executed());
        self.order(names, RequestKind::Open, SessionId::opening(recent), &[]);
        (self.executor.sessions().len() > before).then(|| SessionId {
            decree: recent.next(),
            index: u32::from(names.0 != names.1),
        })
    }

    /// Returns the client for which the call has run, and the one that a follower reports.
    pub fn call(
        &mut self,
        names: (ClientId, ClientId),
        session: SessionId,
    ) -> (Option<ClientId>, Option<ClientId>) {
        self.order(names, RequestKind::Operation, session, b"call");
        let (decree, mut reported) = (self.executor.executed().0, None);
        let executed =
            (self.executor.stream().lock().since(decree)).and_then(|mut all| all.next().cloned());
        (executed.expect("it keeps its newest decree"))
            .operations(|_, client, _| reported = Some(client));
        (self.executor.machine_mut().0.pop(), reported)
    }

    /// Each request has a decree of its own. Learners check no authenticator, so it has none.
    pub fn order(
        &mut self,
        names: (ClientId, ClientId),
        kind: RequestKind,
        session: SessionId,
        operation: &[u8],
    ) -> Vec<u8> {
        self.seq += 1;
        let request = Request {
            kind,
            session,
            seq: Seq(self.seq),
            operation,
        };
        let waiting = &mut VecDeque::from([bundle(&LEAN, names, None, &request)]);
        let batch = Batch::assemble(
            Timestamp::NONE,
            &Pool::new(0),
            &LEAN.scope(),
            waiting,
            1 << 20,
        );
        let decree = self.executor.executed().next();
        let groups = self.executor.execute(decree, &batch).replies.groups();
        let mut replies = groups.flat_map(|(_, entries)| entries.iter().flatten());
        match replies.next().map(|reply| reply.outcome) {
            Some(Outcome::Executed(reply)) => reply.to_vec(),
            _ => Vec::new(),
        }
    }

    /// Whether the session would take another call of this client.
    pub fn is_open(&self, client: usize, session: SessionId) -> bool {
        let next = Seq(self.seq + 1);
        !self.executor.sessions().settled(id(client), session, next)
    }

    pub fn list(&self) -> Arc<ClientDirectory> {
        Arc::new(self.executor.clients().clone())
    }
}
