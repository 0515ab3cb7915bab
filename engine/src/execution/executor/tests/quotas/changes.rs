//! Admins set quotas, and the table passes through snapshots, switches and restores.

use super::super::*;
use super::scene::{ADMINS, Learner, OTHER, WRITER, client_id, cluster_of, lapsed};
use crate::clients::ClientEntry;
use crate::configuration::testing::identity;
use crate::execution::cluster_request::{ClusterAnswer, ClusterRefusal, ClusterRequest};
use crate::execution::edits::Edit;
use crate::execution::retention::setting::Retention;
use crate::message::admin::{AdminReply, Change, ChangeRefused};

const NEW: u8 = 70;

fn new_client_with(client: ClientId, bytes: u64) -> Vec<Edit> {
    let quota = Edit::SetQuota {
        client,
        bytes: Some(bytes),
    };
    let entry = ClientEntry::new(identity(NEW).public());
    vec![Edit::set_client(&entry, true), quota]
}

#[test]
fn a_change_makes_all_its_edits_or_none() {
    let mut learner = Learner::new();
    let new = client_id(NEW);
    let good = learner.signed(new_client_with(new, 5), &ADMINS);
    let signed =
        |client, bytes, signers: &[u8]| learner.signed(new_client_with(client, bytes), signers);
    for (sender, request, why) in [
        (WRITER, good.clone(), ClusterRefusal::NotAdmin),
        (
            ADMINS[0],
            [&good[..], &[0]].concat(),
            ClusterRefusal::Malformed,
        ),
        (
            ADMINS[0],
            signed(new, 0, &ADMINS),
            ClusterRefusal::Malformed,
        ),
        (
            ADMINS[0],
            signed(ALICE, 5, &ADMINS),
            ClusterRefusal::UnknownClient,
        ),
        (
            ADMINS[0],
            signed(new, 5, &[ADMINS[0], ADMINS[0], WRITER]),
            ClusterRefusal::TooFewSignatures,
        ),
    ] {
        assert_eq!(
            learner.request(sender, &request),
            ClusterAnswer::Refused(why)
        );
        assert_eq!(learner.executor.clients().get(new), None);
        assert_eq!(learner.executor.quota_room(new), None);
    }
    assert_eq!(learner.request(ADMINS[0], &good), ClusterAnswer::Done);
    assert!(learner.executor.clients().get(new).is_some());
    assert_eq!(learner.executor.quota_room(new), Some(5));
    let used = ClusterAnswer::Refused(ClusterRefusal::Number { next: 2 });
    assert_eq!(learner.request(ADMINS[0], &good), used);
}

#[test]
fn other_rights_keep_a_quota_and_a_revocation_removes_it() {
    let mut learner = Learner::new();
    learner.set_quota(Some(150));
    learner.append(WRITER, None).unwrap();
    let add = Change::SetClient(Box::new(ClientEntry::new(identity(WRITER).public())));
    learner.change_as_of_old(add.clone());
    assert_eq!(learner.room(), Some(50));
    learner.change_as_of_old(Change::RevokeClient(client_id(WRITER)));
    learner.change_as_of_old(add);
    assert_eq!(learner.room(), None);
    assert_eq!(learner.usage().appended_bytes, 100);
}

#[test]
fn a_client_reads_only_whether_its_own_quota_is_full() {
    let mut learner = Learner::new();
    learner.set_quota(Some(100));
    learner.append(WRITER, None).unwrap();
    let mut ask = |seed, request: &ClusterRequest| {
        let answer = learner
            .executor
            .answer_query(client_id(seed), 1, &request.to_question());
        let Some(Input::Answered { reply, .. }) = answer else {
            panic!("{answer:?}")
        };
        ClusterAnswer::parse(reply.unwrap()).unwrap()
    };
    for (seed, is_full) in [(WRITER, true), (OTHER, false)] {
        assert_eq!(
            ask(seed, &ClusterRequest::IsQuotaFull),
            ClusterAnswer::IsQuotaFull(is_full)
        );
    }
    let list = ClusterRequest::ListUsage { after: [0; 16] };
    assert_eq!(
        ask(WRITER, &list),
        ClusterAnswer::Refused(ClusterRefusal::NotAdmin)
    );
    let listed = ask(ADMINS[0], &list);
    assert!(matches!(listed, ClusterAnswer::Usage(all) if all.contains(&learner.usage())));
}

#[test]
fn a_learner_from_a_snapshot_continues_like_the_others() {
    let mut first = Learner::new();
    first.set_retention(Retention::Seconds(10));
    first.set_quota(Some(500));
    for _ in 0..100 {
        let mut second = first.reloaded();
        for learner in [&mut first, &mut second] {
            let was_full = learner.room() == Some(0);
            assert_eq!(learner.append(WRITER, None) == lapsed(), was_full);
            learner.wait(1);
        }
        assert_eq!(first.executor.results(), second.executor.results());
        assert_eq!(first.image_bytes(), second.image_bytes());
    }
    assert!(
        (40..60).contains(&first.executor.operations()),
        "five in each retention"
    );
}

#[test]
fn version_4_only_shows_usage_and_the_switch_begins_at_zero() {
    let mut first = Learner::with(4, KeyValue::new());
    first.append(WRITER, None).unwrap();
    let request = first.signed(new_client_with(client_id(NEW), 5), &ADMINS);
    let reply = first.call(ADMINS[0], RequestKind::Admin, &request).unwrap();
    assert_eq!(
        AdminReply::parse(&reply),
        Ok(AdminReply::Refused(ChangeRefused::Malformed))
    );
    let mut second = first.reloaded();
    assert_eq!(
        [&first, &second].map(|it| it.usage().appended_bytes),
        [100, 0]
    );
    for learner in [&mut first, &mut second] {
        learner.configuration = cluster_of(5);
        learner.executor.enter(&learner.configuration, None);
        learner.set_quota(Some(100));
        learner.append(WRITER, None).unwrap();
        assert_eq!(learner.append(WRITER, None), lapsed());
    }
    assert_eq!(first.image_bytes(), second.image_bytes());
}

#[test]
fn a_restore_with_a_new_order_keeps_only_the_quotas_of_its_clients() {
    let mut old = Learner::new();
    old.set_quota(Some(100));
    old.append(WRITER, None).unwrap();
    let request = old.signed(new_client_with(client_id(NEW), 5), &ADMINS);
    old.request(ADMINS[0], &request);
    let mut new = Learner::new();
    new.executor.succeed(old.executor);
    assert_eq!(new.executor.quota_room(client_id(NEW)), None);
    new.append(WRITER, None).unwrap();
    assert_eq!(new.append(WRITER, None), lapsed());
}

#[test]
fn without_a_retention_the_accounts_of_forgotten_clients_go() {
    let mut learner = Learner::new();
    learner.append(WRITER, None).unwrap();
    learner.change_as_of_old(Change::RevokeClient(client_id(WRITER)));
    let charges = &mut crate::execution::usage::Charges::default();
    charges.add_other(ALICE, &[b""]);
    let mut table = learner.executor.stream().usage();
    table.on_decree(Decree(1024), charges, 0, learner.executor.registry.roster());
    let left = BTreeSet::from_iter(table.usages_after(ClientId([0; 16])).map(|it| it.client));
    assert_eq!(
        left,
        BTreeSet::from([WRITER, ADMINS[0]].map(|seed| client_id(seed).0))
    );
}
