//! Admins change the list of clients by requests in the order.

use std::sync::Arc;

use super::*;
use crate::clients::{Admins, ClientDirectory, ClientEntry};
use crate::configuration::testing::identity;
use crate::configuration::{Origin, Successor};
use crate::message::admin::{
    AdminReply, AdminRequest, Change, ChangeRefused, NumberedChange, SignedChange,
};
use crate::message::{EpochDecision, ReplyEntries};
use crate::types::NodeId;

/// Two of the three admins have to sign.
const ADMINS: [u8; 3] = [50, 51, 52];
const CLIENT: u8 = 60;

fn client_id(seed: u8) -> ClientId {
    identity(seed).public().client_id()
}

/// An executor with sessions of the first admin and of the client.
struct Cluster {
    configuration: Configuration,
    executor: Executor<KeyValue>,
    seq: u64,
}

impl Cluster {
    fn new() -> Cluster {
        Cluster::of_version(1)
    }

    fn of_version(version: u32) -> Cluster {
        let clients = ClientDirectory::new([ClientEntry::new(identity(CLIENT).public())]);
        let admins = Admins {
            identities: ADMINS.map(|seed| identity(seed).public()).to_vec(),
            needed: 2,
        };
        let configuration = small().with_clients(clients, admins).unwrap();
        let configuration = configuration.with_version(version);
        let mut executor = Executor::new(&configuration, KeyValue::new());
        let opens = [
            (client_id(ADMINS[0]), &[open(1)][..]),
            (client_id(CLIENT), &[open(2)]),
        ];
        executor.execute(Decree(1), &batch(&configuration, &opens));
        Cluster {
            configuration,
            executor,
            seq: 0,
        }
    }

    fn execute(&mut self, client: u8, request: Request<'_>) -> Vec<u8> {
        let decree = self.executor.executed().next();
        let batch = batch(&self.configuration, &[(client_id(client), &[request])]);
        let executed = self.executor.execute(decree, &batch);
        executed.replies.bytes().to_vec()
    }

    /// Sends a request as the first admin, and returns the reply.
    fn administer(&mut self, request: &AdminRequest) -> AdminReply {
        self.seq += 1;
        let bytes = request.to_bytes();
        let request = Request {
            kind: RequestKind::Admin,
            session: id(1, 0),
            seq: Seq(self.seq),
            operation: &bytes,
        };
        let replies = self.execute(ADMINS[0], request);
        let entry = ReplyEntries::new(&replies).iter().next();
        match entry.expect("one reply").unwrap().outcome {
            Outcome::Executed(bytes) => AdminReply::parse(bytes).unwrap(),
            other => panic!("expected a reply, found {other:?}"),
        }
    }

    fn change(&mut self, number: u64, change: &Change, signers: &[u8]) -> AdminReply {
        let change = change.clone();
        let numbered = NumberedChange { number, change };
        let scope = self.configuration.scope();
        let sign = |seed: &u8| numbered.sign(&scope, &identity(*seed));
        let signatures = signers.iter().map(sign).collect();
        self.administer(&AdminRequest::Change(SignedChange {
            numbered,
            signatures,
        }))
    }
}

fn refused(why: ChangeRefused) -> AdminReply {
    AdminReply::Refused(why)
}

#[test]
fn a_change_needs_enough_admins_and_the_next_number() {
    let mut cluster = Cluster::new();
    let add = Change::SetClient(Box::new(ClientEntry::new(identity(61).public())));
    let too_few = refused(ChangeRefused::Signatures { needed: 2 });
    assert_eq!(cluster.change(1, &add, &[50]), too_few);
    assert_eq!(cluster.change(1, &add, &[50, 50]), too_few);
    let forged = refused(ChangeRefused::BadSignature);
    assert_eq!(cluster.change(1, &add, &[50, CLIENT]), forged);
    let next = |next| refused(ChangeRefused::Number { next });
    assert_eq!(cluster.change(2, &add, &[50, 51]), next(1));
    assert_eq!(
        cluster.change(1, &add, &[52, 51]),
        AdminReply::Done { changes: 1 }
    );
    assert_eq!(cluster.change(1, &add, &[52, 51]), next(2));
    assert!(cluster.executor.clients().get(client_id(61)).is_some());
}

#[test]
fn in_mode_lean_a_client_that_a_liar_made_up_gets_no_session() {
    let configuration = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
    let mut executor = Executor::new(&configuration, KeyValue::new());
    let executed = executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &[open(1)])]));
    assert_eq!(
        lines(executed.replies),
        [line(OPENING, 1, 1, "SessionLapsed")]
    );
}

#[test]
fn nothing_of_a_revoked_client_is_executed() {
    let mut cluster = Cluster::new();
    let revoke = Change::RevokeClient(client_id(CLIENT));
    assert_eq!(
        cluster.change(1, &revoke, &[50, 51]),
        AdminReply::Done { changes: 1 }
    );
    let state = cluster.executor.machine().digest();
    let outcome = |replies: &[u8]| {
        let entry = ReplyEntries::new(replies).iter().next();
        let lapsed = Outcome::SessionLapsed;
        assert_eq!(entry.expect("one reply").unwrap().outcome, lapsed);
    };
    let mut put = Vec::new();
    let operation = Operation::Put {
        key: b"k",
        value: b"v",
    };
    operation.encode(&mut put);
    outcome(&cluster.execute(CLIENT, call(id(1, 1), 1, &put)));
    outcome(&cluster.execute(CLIENT, open(9)));
    assert_eq!(cluster.executor.machine().digest(), state);
    let admin = Change::RevokeClient(client_id(ADMINS[1]));
    assert_eq!(
        cluster.change(2, &admin, &[50, 51]),
        refused(ChangeRefused::Admin)
    );
}

/// A leader with an old list may propose a client that is neither listed nor among those revoked
/// last.
#[test]
fn after_a_change_only_listed_clients_get_a_session() {
    for (version, opens) in [(2, true), (3, false)] {
        let mut cluster = Cluster::of_version(version);
        cluster.change(1, &Change::RevokeClient(client_id(CLIENT)), &[50, 51]);
        let replies = cluster.execute(61, open(9));
        let entry = ReplyEntries::new(&replies).iter().next().unwrap().unwrap();
        assert_eq!(entry.outcome != Outcome::SessionLapsed, opens);
    }
}

#[test]
fn an_operation_that_a_reader_sent_is_never_executed() {
    let mut cluster = Cluster::new();
    let state = cluster.executor.machine().digest();
    let mut put = Vec::new();
    let key = b"k";
    let value = b"v";
    Operation::Put { key, value }.encode(&mut put);
    for (number, read_only) in [(1, true), (2, false)] {
        let entry = ClientEntry {
            read_only,
            ..ClientEntry::new(identity(CLIENT).public())
        };
        cluster.change(number, &Change::SetClient(Box::new(entry)), &[50, 51]);
        let operations = [(client_id(CLIENT), &[call(id(1, 1), 1, &put)][..])];
        let next = cluster.executor.executed().next();
        cluster
            .executor
            .execute_tentatively(next, &batch(&cluster.configuration, &operations));
        cluster.execute(CLIENT, call(id(1, 1), 1, &put));
        assert_eq!(cluster.executor.machine().digest(), state);
    }
}

#[test]
fn a_client_that_is_not_an_admin_changes_nothing() {
    let mut cluster = Cluster::new();
    let list = AdminRequest::ListClients {
        after: ClientId([0; 16]),
    }
    .to_bytes();
    let request = Request {
        kind: RequestKind::Admin,
        session: id(1, 1),
        seq: Seq(1),
        operation: &list,
    };
    let replies = cluster.execute(CLIENT, request);
    let mut expected = Vec::new();
    refused(ChangeRefused::NotAdmin).write(&mut expected);
    let entry = ReplyEntries::new(&replies).iter().next().unwrap().unwrap();
    assert_eq!(entry.outcome, Outcome::Executed(&expected));
}

#[test]
fn a_snapshot_has_the_clients() {
    let mut cluster = Cluster::new();
    cluster.change(1, &Change::RevokeClient(client_id(CLIENT)), &[50, 51]);
    let decree = cluster.executor.executed();
    let results = cluster.executor.results();
    let clients = cluster.executor.clients().clone();
    let sessions = cluster.executor.sessions().image();
    let state = cluster.executor.machine().snapshot();
    let registry = cluster.executor.registry.to_bytes();
    let at = (decree, Timestamp::NONE);
    let image = Image::new(at, 100, registry, sessions, state);
    let mut other = Executor::new(&cluster.configuration, KeyValue::new());
    let verifier = RequestVerifier::new(&cluster.configuration, NodeId(0), Arc::new(identity(0)));
    let verifier = Arc::new(verifier.unwrap());
    other.inform(Arc::clone(&verifier));
    let snapshot = Snapshot {
        decree,
        chain: Digest::ZERO,
        results,
        root: Digest::ZERO,
    };
    other.install(&snapshot, &mut Chunks(image)).unwrap();
    assert_eq!(*other.clients(), clients);
    assert_eq!(*verifier.directory(), clients);
    assert_eq!(other.state_digest(), cluster.executor.state_digest());
}

/// The cluster of the tests with node 2 replaced by a new one.
fn successor(cluster: &Cluster, new: u8) -> Change {
    let now = &cluster.configuration;
    let addresses = now.members().iter().map(|_| "127.0.0.1:1".to_owned());
    let mut next = Successor::of(now, addresses.collect(), NodeId(0));
    next.replace(NodeId(2), identity(new).public(), "127.0.0.1:2".to_owned());
    Change::NextEpoch(next.to_bytes())
}

/// What the executor says about the epoch after a change or a request of a new node.
fn decision(cluster: &mut Cluster, client: u8, request: &AdminRequest) -> Option<EpochDecision> {
    cluster.seq += 1;
    let bytes = request.to_bytes();
    let request = Request {
        kind: RequestKind::Admin,
        session: id(cluster.seq, 0),
        seq: Seq(1),
        operation: &bytes,
    };
    let decree = cluster.executor.executed().next();
    let open = batch(&cluster.configuration, &[(client_id(client), &[open(7)])]);
    cluster.executor.execute(decree, &open);
    let request = Request {
        session: id(decree.0, 0),
        ..request
    };
    let batch = batch(&cluster.configuration, &[(client_id(client), &[request])]);
    cluster.executor.execute(decree.next(), &batch).epoch
}

#[test]
fn learners_refuse_limits_that_the_cluster_cannot_take_over() {
    let edits: [fn(&mut Limits); 6] = [
        |limits| limits.request_bytes_max -= 1,
        |limits| limits.reply_bytes_max -= 1,
        |limits| limits.body_bytes_max -= 1,
        |limits| limits.body_bytes_max = 8 << 20,
        |limits| limits.session_decrees = 1,
        |limits| limits.clock_error_max_us = u64::MAX,
    ];
    let mut cluster = Cluster::new();
    let now = cluster.configuration.clone();
    for edit in edits {
        let mut next = Successor::of(&now, vec![String::new(); 3], NodeId(0));
        edit(next.limits.insert(*now.limits()));
        let reply = cluster.change(1, &Change::NextEpoch(next.to_bytes()), &[50, 51]);
        assert_eq!(reply, refused(ChangeRefused::Unsafe), "{next:?}");
    }
}

#[test]
fn enough_nodes_that_know_the_state_stay() {
    let mut cluster = Cluster::new();
    let Change::NextEpoch(one) = successor(&cluster, 70) else {
        unreachable!("it names the next epoch");
    };
    let mut two = Successor::parse(&one).unwrap();
    two.replace(NodeId(1), identity(71).public(), "127.0.0.1:3".to_owned());
    let two = Change::NextEpoch(two.to_bytes());
    let learners = refused(ChangeRefused::Learners { needed: 2 });
    assert_eq!(cluster.change(1, &two, &[50, 51]), learners);
}

#[test]
fn an_epoch_ends_once_its_new_node_is_ready() {
    let mut cluster = Cluster::new();
    let change = successor(&cluster, 70);
    assert_eq!(
        cluster.change(1, &change, &[50, 51]),
        AdminReply::Done { changes: 1 }
    );
    // Another client cannot report the new node as ready.
    assert_eq!(decision(&mut cluster, CLIENT, &AdminRequest::Ready), None);
    let decided = decision(&mut cluster, 70, &AdminRequest::Ready);
    let Some(EpochDecision::Ends(next)) = decided else {
        panic!("the epoch does not end: {decided:?}");
    };
    let limits = cluster.configuration.limits();
    assert_eq!(next.since, cluster.executor.executed());
    assert!(next.ending.end >= next.since.plus(limits.window));
    assert!(next.ending.end.0.is_multiple_of(limits.checkpoint_every));
    let withdraw = cluster.change(2, &Change::Withdraw, &[50, 51]);
    assert_eq!(withdraw, AdminReply::Done { changes: 2 });
    // A restarted learner signs its older checkpoints with the end that they had.
    let withdrawn = crate::message::DroppedEnd {
        ending: next.ending,
        decrees: next.since..cluster.executor.executed(),
    };
    let revised = EpochDecision::Revised {
        dropped: vec![withdrawn],
        next: None,
    };
    assert_eq!(cluster.executor.epoch_decision(), revised);
    let nothing = cluster.change(3, &Change::Withdraw, &[50, 51]);
    assert_eq!(nothing, refused(ChangeRefused::NothingToWithdraw));
}

/// Both mistakes once left a cluster that nobody could change any more.
#[test]
fn no_mistake_of_an_admin_takes_the_cluster_from_all_of_them() {
    let mut cluster = Cluster::new();
    // A new node with the keys of the first admin, and then the change is taken back.
    let mistake = successor(&cluster, ADMINS[0]);
    let done = |changes| AdminReply::Done { changes };
    assert_eq!(cluster.change(1, &mistake, &[50, 51]), done(1));
    assert_eq!(cluster.change(2, &Change::Withdraw, &[50, 51]), done(2));
    let admin = client_id(ADMINS[0]);
    assert!(cluster.executor.clients().get(admin).is_some());

    let Change::NextEpoch(next) = successor(&cluster, 70) else {
        unreachable!("it names the next epoch");
    };
    let next = Successor::parse(&next).unwrap();
    for (seeds, needed) in [(&[50, 50][..], 2), (&[], 0), (&[50], 0)] {
        let admins = Admins {
            identities: seeds.iter().map(|seed| identity(*seed).public()).collect(),
            needed,
        };
        let next = Successor {
            admins: Some(admins),
            ..next.clone()
        };
        let change = Change::NextEpoch(next.to_bytes());
        let inconsistent = refused(ChangeRefused::Successor);
        assert_eq!(cluster.change(3, &change, &[50, 51]), inconsistent);
    }
}

#[test]
fn only_in_version_1_a_change_replaces_one_that_waits() {
    let done = |changes| AdminReply::Done { changes };
    for (version, reply, waits) in [(1, done(2), 71), (2, refused(ChangeRefused::Over), 70)] {
        let mut cluster = Cluster::of_version(version);
        let first = successor(&cluster, 70);
        let second = successor(&cluster, 71);
        assert_eq!(cluster.change(1, &first, &[50, 51]), done(1));
        assert_eq!(cluster.change(2, &second, &[50, 51]), reply);
        let decided = decision(&mut cluster, waits, &AdminRequest::Ready);
        assert!(matches!(decided, Some(EpochDecision::Ends(_))));
        let number = cluster.executor.clients().changes() + 1;
        assert_eq!(
            cluster.change(number, &Change::Withdraw, &[50, 51]),
            done(number)
        );
        assert_eq!(
            cluster.change(number + 1, &second, &[50, 51]),
            done(number + 1)
        );
    }
}

#[test]
fn from_version_2_on_a_revocation_may_be_repeated() {
    let done = AdminReply::Done { changes: 1 };
    let unknown = refused(ChangeRefused::UnknownClient);
    for (version, again) in [(1, &unknown), (2, &done)] {
        let mut cluster = Cluster::of_version(version);
        let revoke = |seed| Change::RevokeClient(client_id(seed));
        assert_eq!(cluster.change(1, &revoke(CLIENT), &[50, 51]), done);
        assert_eq!(cluster.change(2, &revoke(CLIENT), &[50, 51]), *again);
        assert_eq!(cluster.change(2, &revoke(99), &[50, 51]), unknown);
    }
}

#[test]
fn from_version_4_on_a_client_that_is_revoked_with_its_node_loses_its_sessions() {
    let withdraw = |cluster: &mut Cluster| {
        cluster.change(2, &Change::Withdraw, &[50, 51]);
    };
    let join_and_leave = |cluster: &mut Cluster| {
        let Change::NextEpoch(next) = successor(cluster, 70) else {
            unreachable!("it names the next epoch");
        };
        let first = &cluster.configuration;
        let origin = Origin {
            decree: cluster.executor.executed(),
            chain: Digest::ZERO,
        };
        let joined = first.succeed(&next, origin, Arc::clone(first.clients()));
        cluster.executor.enter(&joined.unwrap(), None);
        cluster.executor.enter(first, None);
    };
    for (version, executed) in [(3, 1), (4, 0)] {
        for revoke in [withdraw, join_and_leave] {
            let mut cluster = Cluster::of_version(version);
            cluster.change(1, &successor(&cluster, 70), &[50, 51]);
            cluster.execute(70, open(1));
            let session = id(cluster.executor.executed().0, 0);
            revoke(&mut cluster);
            assert!(cluster.executor.clients().has_revoked(client_id(70)));
            let before = cluster.executor.operations();
            cluster.execute(70, call(session, 1, b"late"));
            assert_eq!(cluster.executor.operations() - before, executed);
        }
    }
}
