//! Members own clients, and the history says who has changed what.

mod grace;
mod keys;
mod scene;

use self::scene::{ACME, BOLT, DONE, assign, member, refused};
use super::quotas::scene::{ADMINS, Learner, OTHER, WRITER, client_id, cluster_with};
use super::*;
use crate::clients::{Admins, ClientEntry};
use crate::configuration::Successor;
use crate::configuration::testing::identity;
use crate::execution::cluster_request::{ClusterAnswer, ClusterRefusal, ClusterRequest};
use crate::execution::edits::Edit;
use crate::execution::history::OWN_MAX;
use crate::execution::members::{MEMBERS_MAX, REKEYS_MAX, REPLACED_MAX};
use crate::execution::retention::setting::Retention;
use crate::execution::retention::wire::{ConsumerId, RetentionRequest};
use crate::message::admin::Change;
use crate::types::NodeId;

fn expel(name: &str) -> Edit {
    Edit::Expel {
        member: name.to_owned(),
    }
}

fn is_listed(learner: &Learner, seed: u8) -> bool {
    learner
        .executor
        .registry
        .roster()
        .get(client_id(seed))
        .is_some()
}

/// The change that expels bolt, with the epoch in which only acme has an admin.
fn expulsion(learner: &Learner) -> Vec<Edit> {
    let now = &learner.configuration;
    let addresses = now.members().iter().map(|_| "host:1".to_owned()).collect();
    let mut next = Successor::of(now, addresses, NodeId(0));
    next.admins = Some(Admins {
        identities: vec![identity(ACME).public()],
        needed: 1,
    });
    let successor = String::from_utf8(next.to_bytes()).unwrap();
    vec![Edit::NextEpoch { successor }, expel("bolt")]
}

#[test]
fn names_are_visible_and_unique() {
    let mut learner = Learner::with_members();
    for (edit, why) in [
        (member("ac\u{202e}me"), ClusterRefusal::BadName),
        (member("ACME"), ClusterRefusal::NameTaken),
        (
            assign(ACME, "acme", Some("Gateway")),
            ClusterRefusal::NameTaken,
        ),
        (assign(ACME, "acme", Some("a\nb")), ClusterRefusal::BadName),
        (assign(OTHER, "cora", None), ClusterRefusal::UnknownMember),
        (assign(99, "acme", None), ClusterRefusal::UnknownClient),
    ] {
        assert_eq!(learner.change(vec![member("dune"), edit]), refused(why));
    }
    assert_eq!(learner.executor.registry.members().all().len(), 2);
    assert_eq!(learner.history().len(), 1);
}

#[test]
fn a_signed_change_expires() {
    let mut learner = Learner::new();
    let request = learner.signed(vec![member("acme")], &ADMINS);
    learner.seconds += 61;
    assert_eq!(
        learner.request(ACME, &request),
        refused(ClusterRefusal::Expired)
    );
}

#[test]
fn a_member_cannot_void_its_expulsion() {
    let mut learner = Learner::with_members();
    assert_eq!(
        learner.change(vec![expel("bolt")]),
        refused(ClusterRefusal::StillServes)
    );
    let request = learner.signed(expulsion(&learner), &ADMINS);
    assert_eq!(learner.rekey(BOLT, OTHER, 70), DONE);
    assert_eq!(learner.request(ACME, &request), DONE);
    assert!(!is_listed(&learner, OTHER) && is_listed(&learner, BOLT));
    assert_eq!(
        learner.rekey(BOLT, OTHER, 71),
        refused(ClusterRefusal::NotOwner)
    );

    let next = learner.executor.registry.planned_epoch().unwrap();
    learner.executor.enter(&next, None);
    assert!(!is_listed(&learner, BOLT));
    assert!(
        learner
            .executor
            .stream()
            .members()
            .all()
            .keys()
            .eq(["acme"])
    );
    let last = learner.history().pop().unwrap();
    assert!(
        last.contains("(bolt) leaves, signatures = 1; bolt is expelled"),
        "{last}"
    );
}

#[test]
fn a_withdrawn_expulsion_leaves_the_member_its_admin() {
    let mut learner = Learner::with_members();
    assert_eq!(learner.change(expulsion(&learner)), DONE);
    learner.change_as_of_old(Change::Withdraw);
    assert!(!learner.executor.registry.members().all()["bolt"].is_leaving);
    assert!(is_listed(&learner, BOLT) && !is_listed(&learner, OTHER));
}

#[test]
fn a_signed_change_follows_a_client_to_its_new_keys() {
    let mut learner = Learner::with_members();
    assert_eq!(learner.rekey(BOLT, OTHER, 70), DONE);
    assert_eq!(learner.rekey(BOLT, OTHER, 71), DONE);
    for old in [OTHER, 70] {
        let entry = ClientEntry {
            read_only: true,
            ..ClientEntry::new(identity(old).public())
        };
        learner.change_as_of_old(Change::SetClient(Box::new(entry)));
        assert!(learner.executor.clients().get(client_id(old)).is_none());
        assert!(learner.executor.clients().is_read_only(client_id(71)));
    }
    learner.change_as_of_old(Change::RevokeClient(client_id(70)));
    assert!(!is_listed(&learner, OTHER));
}

#[test]
fn a_member_alone_cannot_fill_the_list_of_clients() {
    let limits = Limits {
        body_bytes_max: 4096,
        request_bytes_max: 1024,
        ..Limits::default()
    };
    let mut learner = Learner::of(cluster_with(5, limits), KeyValue::new()).name_members();
    let mut answers = (70..130).map(|keys| learner.rekey(BOLT, OTHER, keys));
    assert_eq!(
        answers.find(|it| *it != DONE),
        Some(refused(ClusterRefusal::HalfFull))
    );
    let newcomer = Edit::set_client(&ClientEntry::new(identity(200).public()), true);
    let (client, new) = (client_id(OTHER), learner.keys_for(OTHER, 201));
    assert_eq!(
        learner.change(vec![newcomer, Edit::Rekey { client, new }]),
        DONE
    );
}

#[test]
fn a_member_that_rotates_often_displaces_only_its_own_keys_and_escapes_no_change() {
    let mut learner = Learner::with_members();
    assert_eq!(learner.rekey(ACME, WRITER, 69), DONE);
    assert_eq!(learner.rekey(BOLT, OTHER, 70), DONE);
    let entry = ClientEntry {
        read_only: true,
        ..ClientEntry::new(identity(70).public())
    };
    let mut restriction = Edit::set_client(&entry, true);
    if let Edit::SetClient(rights) = &mut restriction {
        rights.client = Some(client_id(OTHER));
    }
    for keys in (71..).take(REPLACED_MAX + 2) {
        learner.seconds += 2;
        assert_eq!(learner.rekey(BOLT, OTHER, keys), DONE);
    }
    let list = learner.executor.registry.clients();
    assert_eq!(list.revoked().count(), REPLACED_MAX + 1);
    assert!(list.has_revoked(client_id(WRITER)) && !list.has_revoked(client_id(70)));

    assert_eq!(learner.change(vec![restriction]), DONE);
    let roster = learner.executor.registry.roster();
    assert!(roster.is_read_only(client_id(OTHER)) && roster.get(client_id(70)).is_none());
}

#[test]
fn refused_rotations_count_against_the_rate() {
    let mut learner = Learner::with_members();
    for _ in 0..REKEYS_MAX {
        let answer = learner.rekey(BOLT, OTHER, WRITER);
        assert_eq!(answer, refused(ClusterRefusal::KeysTaken));
    }
    let answer = learner.reloaded().rekey(BOLT, OTHER, 70);
    assert_eq!(answer, refused(ClusterRefusal::TooOften));
}

#[test]
fn former_members_and_admins_without_one_do_not_share_room_in_the_history() {
    let mut learner = Learner::with_members();
    assert_eq!(learner.rekey(BOLT, OTHER, 70), DONE);
    let mut history = learner.executor.stream().history();
    let mut entry = (**history.after(0).last().unwrap()).clone();
    entry.signers[0].owner = None;
    for _ in 0..2 * OWN_MAX {
        history.push(entry.clone(), &crate::execution::members::Members::NONE);
    }
    assert_eq!(history.after(0).count(), 2 + OWN_MAX);
}

#[test]
fn an_entry_that_exceeds_a_reply_loses_its_last_items() {
    let learner = Learner::with_members();
    let entry = (**learner.executor.stream().history().after(0).last().unwrap()).clone();
    let mut reply = Vec::new();
    ClusterAnswer::History(vec![entry]).write(100, &mut reply);
    let Some(ClusterAnswer::History(page)) = ClusterAnswer::parse(&reply) else {
        panic!("no page");
    };
    assert!(reply.len() <= 100);
    assert_eq!(page[0].items.len() as u64 + page[0].omitted, 6);
}

#[test]
fn a_member_alone_has_a_rate_and_its_own_room_in_the_history() {
    let mut learner = Learner::with_members();
    assert_eq!(learner.rekey(ACME, WRITER, 69), DONE);
    for keys in (70..).take(REKEYS_MAX as usize) {
        assert_eq!(learner.rekey(BOLT, OTHER, keys), DONE);
    }
    assert_eq!(
        learner.rekey(BOLT, OTHER, 200),
        refused(ClusterRefusal::TooOften)
    );
    assert_eq!(learner.rekey(ACME, WRITER, 201), DONE);
    learner.seconds += 60;
    assert_eq!(learner.rekey(BOLT, OTHER, 200), DONE);

    let last = Arc::clone(learner.executor.stream().history().after(0).last().unwrap());
    for _ in 0..2 * OWN_MAX {
        let members = learner.executor.registry.members();
        learner
            .executor
            .stream()
            .history()
            .push((*last).clone(), members);
    }
    let history = learner.history();
    assert_eq!(history.len(), 3 + OWN_MAX);
    assert!(history[..3].iter().all(|entry| entry.contains("(acme)")));
}

#[test]
fn the_history_names_the_signers_of_each_kind_of_change() {
    let mut learner = Learner::with_members();
    learner.set_retention(Retention::Seconds(360));
    learner.change_as_of_old(Change::RevokeClient(client_id(OTHER)));
    let history = learner.history();
    let is_signed = |entry: &String| {
        ["signed by", "(acme)", "(bolt)"]
            .iter()
            .all(|it| entry.contains(it))
    };
    assert!(history.iter().all(is_signed), "{history:?}");
    assert!(history[1].contains("the retention is 6 minutes"));
    assert!(history[2].ends_with(&format!("client {} (bolt) is revoked", client_id(OTHER))));
}

#[test]
fn snapshots_and_restores_keep_members_keys_and_history() {
    let mut learner = Learner::with_members();
    learner.commit(OTHER, "billing", 1);
    let id = ConsumerId {
        name: "billing".to_owned(),
        client: client_id(OTHER).0,
    };
    learner.ask(OTHER, &RetentionRequest::Delete(id));
    assert_eq!(learner.rekey(ACME, WRITER, 70), DONE);
    let mut copy = learner.reloaded();
    assert_eq!(copy.image_bytes(), learner.image_bytes());
    assert_eq!(copy.executor.stream().retention().graces.all().count(), 1);
    copy.session(70, WRITER);

    // Its file lists the replaced keys again.
    let mut restored = Learner::new();
    assert!(restored.executor.inherit_clients(&learner.executor));
    restored.executor.succeed(learner.executor);
    assert_eq!(restored.history(), copy.history());
    assert_eq!(
        restored.try_open(WRITER, WRITER),
        Err("SessionLapsed".to_owned())
    );
    restored.session(70, WRITER);
    assert_eq!(restored.rekey(ACME, WRITER, 71), DONE);
}

#[test]
fn a_revoked_client_keeps_its_name_without_its_rights_until_it_is_listed_again() {
    let mut learner = Learner::with_members();
    assert_eq!(learner.rekey(ACME, WRITER, 70), DONE);
    learner.change_as_of_old(Change::RevokeClient(client_id(WRITER)));
    assert_eq!(learner.change(expulsion(&learner)), DONE);
    let names = |learner: &Learner| {
        let members = learner.executor.registry.members();
        [WRITER, OTHER].map(|it| members.name(client_id(it)).map(ToString::to_string))
    };
    let mut learner = learner.reloaded();
    let both = ["acme/gateway", "bolt"].map(|it| Some(it.to_owned()));
    assert_eq!(names(&learner), both);
    assert_eq!(
        learner.rekey(ACME, WRITER, 71),
        refused(ClusterRefusal::NotOwner)
    );

    let again = Edit::set_client(&ClientEntry::new(identity(OTHER).public()), true);
    assert_eq!(learner.change(vec![again]), DONE);
    assert_eq!(names(&learner), [both[0].clone(), None]);
}

#[test]
fn small_replies_list_all_members_in_pages() {
    let limits = Limits {
        reply_bytes_max: 1024,
        ..Limits::default()
    };
    let mut learner = Learner::of(cluster_with(5, limits), KeyValue::new());
    let names = Vec::from_iter((0..MEMBERS_MAX).map(|number| format!("{number:064}")));
    let edits = names.iter().map(|name| member(name)).collect();
    assert_eq!(learner.change(edits), DONE);
    let mut listed: Vec<String> = Vec::new();
    while listed.len() < names.len() {
        let after = listed.last().cloned().unwrap_or_default();
        let answer = learner.request(ACME, &ClusterRequest::ListMembers { after }.to_bytes());
        let ClusterAnswer::Members(page) = answer else {
            panic!("{answer:?}");
        };
        assert!((1..=1024 / 64).contains(&page.len()), "{}", page.len());
        listed.extend(page.into_iter().map(|(name, _)| name));
    }
    assert_eq!(listed, names);
}
