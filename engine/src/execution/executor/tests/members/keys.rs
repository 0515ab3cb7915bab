//! A client gets new keys, and the old ones can do nothing.

use std::collections::BTreeSet;

use super::super::quotas::scene::{Learner, OPERATION, OTHER, WRITER, client_id, lapsed};
use super::super::*;
use super::scene::{ACME, BOLT, DONE, refused};
use crate::execution::cluster_request::{ClusterRefusal, ClusterRequest};
use crate::execution::edits::{Edit, NewKeys};
use crate::message::part::{Append, AppendFate, AppendReply};

const SECOND: u8 = 70;
const THIRD: u8 = 71;

fn append(session: SessionId, seq: u64, bytes: &[u8]) -> Request<'_> {
    Request {
        kind: RequestKind::Part,
        ..call(session, seq, bytes)
    }
}

fn with_key(key: u8) -> Vec<u8> {
    let (key, operation) = (Some([key; 16]), &OPERATION);
    Append { key, operation }.to_bytes()
}

/// The clients that followers report for the operations of the last decree.
fn followed(learner: &Learner) -> Vec<ClientId> {
    let mut clients = Vec::new();
    let recent = learner.executor.stream().lock();
    let (decree, _) = recent.get(learner.executor.executed().0).unwrap();
    decree.operations(|_, client, _| clients.push(client));
    clients
}

#[test]
fn a_client_keeps_its_id_its_keys_of_appends_and_its_quota() {
    let mut learner = Learner::with_members();
    learner.executor.keep_stream(1 << 20);
    learner.set_quota(Some(1000));
    learner.append(WRITER, Some([1; 16])).unwrap();
    assert_eq!(learner.rekey(ACME, WRITER, SECOND), DONE);

    let correction = learner.try_open(SECOND, SECOND);
    assert_eq!(correction, Ok(client_id(WRITER).0.to_vec()));
    let session = learner.session(SECOND, WRITER);
    let mut fate = |seq, key| {
        let bundle = learner.marked(SECOND, WRITER, append(session, seq, &with_key(key)));
        AppendReply::parse(&learner.order(&[bundle]).unwrap())
            .unwrap()
            .fate
    };
    assert_ne!(fate(1, 1), AppendFate::Appended);
    assert_eq!(fate(2, 2), AppendFate::Appended);
    assert_eq!(followed(&learner), [client_id(WRITER)]);
    assert_eq!(learner.room(), Some(800));
    let (receiver, _) = learner.executor.replies.groups().next().unwrap();
    assert_eq!(receiver, client_id(SECOND));
}

#[test]
fn late_bundles_of_replaced_keys_run_in_no_session() {
    let mut learner = Learner::with_members();
    learner.executor.keep_stream(1 << 20);
    let first = learner.session(WRITER, WRITER);
    assert_eq!(learner.rekey(ACME, WRITER, SECOND), DONE);
    let second = learner.session(SECOND, WRITER);
    assert_eq!(learner.rekey(ACME, WRITER, THIRD), DONE);
    let present = learner.session(THIRD, WRITER);
    let bytes = with_key(1);
    for (keys, client) in [
        (WRITER, WRITER),
        (SECOND, WRITER),
        (SECOND, SECOND),
        (WRITER, OTHER),
    ] {
        assert_eq!(learner.try_open(keys, client), lapsed());
        for session in [first, second, present] {
            for kind in [
                RequestKind::Part,
                RequestKind::Operation,
                RequestKind::Admin,
            ] {
                let late = learner.marked(
                    keys,
                    client,
                    Request {
                        kind,
                        ..call(session, 1, &bytes)
                    },
                );
                assert_eq!(learner.order(&[late]), Err("Stale".to_owned()));
                assert_eq!(followed(&learner), []);
            }
        }
    }
    let own = learner.marked(THIRD, WRITER, append(present, 1, &bytes));
    learner
        .order(&[own])
        .expect("the thief has not even closed it");
    let usage = learner.executor.stream().usage();
    let charged = BTreeSet::from_iter(usage.usages_after(ClientId([0; 16])).map(|it| it.client));
    assert_eq!(charged, [ACME, WRITER].map(|it| client_id(it).0).into());
}

#[test]
fn a_client_cannot_name_another_one() {
    let mut learner = Learner::with_members();
    learner.executor.keep_stream(1 << 20);
    let victims = learner.session(WRITER, WRITER);
    let own = learner.session(OTHER, OTHER);
    let bytes = with_key(1);
    for session in [victims, own] {
        let forged = learner.marked(OTHER, WRITER, append(session, 1, &bytes));
        learner.order(std::slice::from_ref(&forged)).unwrap_err();
        assert_eq!(followed(&learner), []);
        assert!(
            learner.executor.lookup(&forged).is_some(),
            "no proposer waits for it"
        );
    }
    let honest = learner.marked(WRITER, WRITER, append(victims, 1, &bytes));
    learner.order(&[honest]).unwrap();
}

#[test]
fn before_version_5_a_mark_is_an_ordinary_request() {
    let mut learner = Learner::with(4, KeyValue::new());
    learner.executor.keep_stream(1 << 20);
    let session = learner.session(WRITER, WRITER);
    let marked = learner.marked(OTHER, WRITER, append(session, 1, &with_key(1)));
    learner.order(&[marked]).unwrap();
    assert_eq!(followed(&learner), [client_id(WRITER)]);
}

#[test]
fn an_admin_alone_needs_its_own_client_and_free_keys_with_a_proof() {
    let mut learner = Learner::with_members();
    let unproved = NewKeys {
        proof: None,
        ..learner.keys_for(WRITER, SECOND)
    };
    for (admin, client, new, why) in [
        (
            BOLT,
            WRITER,
            learner.keys_for(WRITER, SECOND),
            ClusterRefusal::NotOwner,
        ),
        (
            WRITER,
            WRITER,
            learner.keys_for(WRITER, SECOND),
            ClusterRefusal::NotAdmin,
        ),
        (
            ACME,
            ACME,
            learner.keys_for(ACME, SECOND),
            ClusterRefusal::NodeOrAdmin,
        ),
        (
            ACME,
            WRITER,
            learner.keys_for(WRITER, OTHER),
            ClusterRefusal::KeysTaken,
        ),
        (
            ACME,
            WRITER,
            learner.keys_for(WRITER, 0),
            ClusterRefusal::KeysTaken,
        ),
        (
            ACME,
            WRITER,
            learner.keys_for(OTHER, SECOND),
            ClusterRefusal::KeysUnproved,
        ),
        (ACME, WRITER, unproved.clone(), ClusterRefusal::KeysUnproved),
    ] {
        assert_eq!(learner.rekey_with(admin, client, new), refused(why));
    }
    let client = client_id(WRITER);
    assert_eq!(
        learner.change(vec![Edit::Rekey {
            client,
            new: unproved
        }]),
        DONE
    );
    assert_eq!(
        learner.rekey(ACME, WRITER, WRITER),
        refused(ClusterRefusal::KeysTaken)
    );

    let (number, new) = (1, learner.keys_for(WRITER, 72));
    let late = ClusterRequest::Rekey {
        number,
        client,
        new,
    }
    .to_bytes();
    assert_eq!(learner.rekey(ACME, WRITER, THIRD), DONE);
    assert_eq!(
        learner.request(ACME, &late),
        refused(ClusterRefusal::Number { next: 2 })
    );
}
