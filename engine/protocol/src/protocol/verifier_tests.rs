//! Which bundles a node takes, by mode and admission.

use twostep_net::pool::Body;

use super::*;
use crate::clients::Admins;
use crate::configuration::Limits;
use crate::message::batch::writer::name_client;
use crate::message::batch::{Bundle, BundleWriter};
use crate::protocol::testing::{batch, bundle, client, cluster, identity, request, six, tag_keys};

struct World {
    scope: Scope,
    verifiers: Vec<RequestVerifier>,
}

fn world(admission: Admission) -> World {
    let configuration = six(admission);
    let verifier = |node: u8| {
        let (me, keys) = (NodeId(u16::from(node)), Arc::new(identity(node)));
        RequestVerifier::new(&configuration, me, keys).unwrap()
    };
    World {
        scope: configuration.scope(),
        verifiers: (0..6).map(verifier).collect(),
    }
}

impl World {
    fn bundle(&self, finish: impl FnOnce(&mut BundleWriter)) -> Bundle {
        let client = client().public().client_id();
        bundle(&self.scope, client, [request(1)], finish)
    }

    fn signed_by(&self, signer: &Identity) -> Bundle {
        self.bundle(|writer| {
            writer.finish_signed(&self.scope, signer.signing());
        })
    }

    fn bare(&self) -> Bundle {
        self.bundle(|writer| {
            writer.finish_bare(&self.scope);
        })
    }

    /// A bundle with `count` tags, one of which may be wrong. After the sixth they repeat.
    fn tagged(&self, count: usize, spoilt: Option<usize>) -> Bundle {
        let keys = tag_keys(&self.scope).into_iter().cycle();
        let mut keys: Vec<MacKey> = keys.take(count).collect();
        if let Some(node) = spoilt {
            keys[node] = MacKey::from_bytes([0; 32]);
        }
        self.bundle(|writer| {
            writer.finish_mac(&self.scope, &keys);
        })
    }

    /// By node, whether it takes the bundle. A refusal must be about the authenticator.
    fn takes(&self, bundle: &Bundle) -> [bool; 6] {
        let takes = |node: usize| {
            let result = self.verifiers[node].check(&bundle.view(), &bundle.digest());
            assert!(matches!(result, Ok(()) | Err(Refusal::Unauthentic)));
            result.is_ok()
        };
        [0, 1, 2, 3, 4, 5].map(takes)
    }
}

#[test]
fn every_voting_node_checks_its_own_tag() {
    let world = world(Admission::Mac);
    assert_eq!(world.takes(&world.tagged(6, None)), [true; 6]);
    let only_node_5_can_tell = [true, true, true, true, true, false];
    assert_eq!(world.takes(&world.tagged(6, Some(5))), only_node_5_can_tell);
}

/// The leader may have proposed its requests before it learned of that.
#[test]
fn acceptors_still_verify_what_a_revoked_client_sent() {
    let world = world(Admission::Mac);
    let (bundle, id) = (world.tagged(6, None), client().public().client_id());
    let mut clients = (*world.verifiers[0].directory()).clone();
    assert!(clients.revoke(id));
    clients.count_change();
    let clients = Arc::new(clients);
    for verifier in &world.verifiers {
        assert_eq!(verifier.admit(id), Ok(()));
        verifier.update(&clients);
        assert_eq!(verifier.admit(id), Err(Refusal::UnknownClient));
    }
    assert_eq!(world.takes(&bundle), [true; 6]);
}

#[test]
fn in_mode_crash_acceptors_take_a_client_that_they_have_forgotten() {
    for (version, expected) in [(2, Err(Refusal::UnknownClient)), (3, Ok(()))] {
        let first = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default());
        let first = first.with_version(version);
        let (scope, id) = (first.scope(), identity(98).public().client_id());
        let verifier = RequestVerifier::new(&first, NodeId(0), Arc::new(identity(0))).unwrap();
        let bare = bundle(&scope, id, [request(1)], |writer| {
            writer.finish_bare(&scope);
        });
        assert_eq!(verifier.check(&bare.view(), &bare.digest()), expected);
        assert_eq!(verifier.admit(id), Err(Refusal::UnknownClient));
    }
}

#[test]
fn an_epoch_begins_with_the_revoked_clients_of_the_last_one() {
    let (first, id) = (six(Admission::Mac), client().public().client_id());
    let mut clients = (**first.clients()).clone();
    assert!(clients.revoke(id));
    let next = first.with_clients(clients, Admins::default()).unwrap();
    let verifier = RequestVerifier::new(&next, NodeId(0), Arc::new(identity(0))).unwrap();
    assert!(verifier.knows(id));
    assert_eq!(verifier.admit(id), Err(Refusal::UnknownClient));
}

#[test]
fn a_new_client_is_known_at_once_and_an_older_list_changes_nothing() {
    let world = world(Admission::Mac);
    let (verifier, new) = (&world.verifiers[0], identity(98));
    let before = verifier.directory();
    let mut clients = (*before).clone();
    clients.set(ClientEntry::new(new.public()));
    clients.count_change();
    verifier.update(&Arc::new(clients));
    verifier.update(&before);
    let id = new.public().client_id();
    let signed = bundle(&world.scope, id, [request(1)], |writer| {
        writer.finish_signed(&world.scope, new.signing());
    });
    assert_eq!(verifier.check(&signed.view(), &signed.digest()), Ok(()));
}

#[test]
fn every_node_refuses_too_few_or_too_many_tags() {
    let world = world(Admission::Mac);
    for count in [0, 1, 5, 7, 12, 4095] {
        let takes = world.takes(&world.tagged(count, None));
        assert_eq!(takes, [false; 6], "{count} tags for 6 voting nodes");
    }
}

#[test]
fn every_node_takes_the_clients_signature_and_no_other() {
    for admission in [Admission::Mac, Admission::Signed] {
        let world = world(admission);
        assert_eq!(world.takes(&world.signed_by(&client())), [true; 6]);
        assert_eq!(world.takes(&world.signed_by(&identity(0))), [false; 6]);
    }
}

#[test]
fn a_bundle_needs_the_authenticator_that_the_cluster_demands() {
    let world = world(Admission::Mac);
    assert_eq!(world.takes(&world.bare()), [false; 6]);
    let signed_only = self::world(Admission::Signed);
    let tagged = signed_only.tagged(6, None);
    assert_eq!(signed_only.takes(&tagged), [false; 6]);
}

/// A lying client and a lying leader could make the others check a million signatures.
#[test]
fn in_mode_lean_a_batch_has_a_bounded_number_of_bundles() {
    let limits = Limits::default();
    let configuration = cluster(FaultModel::Lean, 1, Admission::Signed, limits);
    let (scope, client) = (configuration.scope(), client());
    let keys = Arc::new(identity(1));
    let verifier = RequestVerifier::new(&configuration, NodeId(1), keys).unwrap();
    let id = client.public().client_id();
    let bundle = bundle(&scope, id, [request(1)], |writer| {
        writer.finish_signed_in(FaultModel::Lean, &scope, &client, &[]);
    });
    let check = |count| {
        let mut batch = verifier.batch();
        (0..count).for_each(|_| batch.check(&bundle.view(), &bundle.digest()));
        batch.finish()
    };
    assert_eq!(check(BUNDLES_MAX), Ok(()));
    let refused = check(BUNDLES_MAX + 1);
    assert!(matches!(refused, Err(Refusal::Malformed(_))), "{refused:?}");
}

#[test]
fn a_bad_signature_among_good_ones_is_found() {
    let world = world(Admission::Mac);
    let (good, bad) = (world.signed_by(&client()), world.signed_by(&identity(0)));
    let mut batch = world.verifiers[0].batch();
    for bundle in [&good, &bad, &good] {
        batch.check(&bundle.view(), &bundle.digest());
    }
    assert_eq!(batch.finish(), Err(Refusal::Unauthentic));
}

const OWNER: u8 = 60;
const THIEF: u8 = 61;

/// Whether a node takes a bundle with this header, mark and signer: as a submission, and as a bound value.
fn takes(version: u32, [client, mark, signer]: [u8; 3]) -> [bool; 2] {
    let id = |seed| identity(seed).public().client_id();
    let clients = [OWNER, THIEF].map(|seed| ClientEntry::new(identity(seed).public()));
    let lean = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
    let lean = lean.with_clients(ClientDirectory::new(clients), Admins::default());
    let lean = lean.unwrap().with_version(version);
    let (scope, mut writer) = (lean.scope(), BundleWriter::new(id(mark)));
    name_client(&mut writer, id(client));
    assert!(writer.push(&request(1)));
    let bytes = writer.finish_signed_in(FaultModel::Lean, &scope, &identity(signer), &[]);
    let bundle = Bundle::parse(Body::from_vec(bytes.to_vec()), &scope, lean.limits()).unwrap();

    let verifier = RequestVerifier::new(&lean, NodeId(0), Arc::new(identity(0))).unwrap();
    let submitted = verifier.check_submitted(&bundle.view(), &bundle.digest());
    let mut bound = verifier.bound_batch();
    let digest = bundle.digest();
    batch(&scope, &[bundle])
        .bundles()
        .for_each(|view| bound.check(&view, &digest));
    [submitted.is_ok(), bound.finish().is_ok()]
}

#[test]
fn only_the_keys_in_its_mark_make_a_bundle() {
    assert_eq!(takes(5, [THIEF, OWNER, OWNER]), [true, true]);
    assert_eq!(takes(5, [THIEF, OWNER, THIEF]), [false, false]);
    assert_eq!(
        takes(5, [THIEF, 62, 62]),
        [false, true],
        "the node may not know them yet"
    );
}

#[test]
fn before_version_5_a_mark_proves_nothing() {
    assert_eq!(takes(4, [OWNER, THIEF, THIEF]), [false, false]);
}
