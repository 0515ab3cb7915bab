//! A client of the first epoch believes only what the keys of each epoch prove.

use twostep_crypto::Identity;
use twostep_net::{Idle, Sleeper};
use twostep_protocol::certificates::{CertificateVerifier, prove_birth};

use super::held_snapshot::HeldSnapshot;
use super::pages::{FIRST_BIRTH_PAGE, NODE_PAGE, NodePage, encode_birth};
use super::*;
use crate::configuration::testing::{cluster, identity};
use crate::configuration::{Admission, Limits, Renewal, Successor};
use crate::message::{
    Birth, Certificate, Checkpoint, CheckpointSignature, Ending, SignedCheckpoint,
};
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest};

const MODELS: [FaultModel; 3] = [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash];

fn first(model: FaultModel) -> Arc<Configuration> {
    Arc::new(cluster(
        model,
        1,
        Admission::cheapest(model),
        Limits::default(),
    ))
}

/// The keys of a node that renews them in each epoch.
fn keys(node: NodeId, epoch: u32) -> Identity {
    let first = identity(node.0.try_into().unwrap());
    (0..epoch).fold(first, |keys, _| keys.renewed())
}

/// The end of an epoch. All learners sign it, with the keys that `signer` gives them.
fn birth(now: &Configuration, signer: impl Fn(NodeId) -> Identity) -> Birth {
    let addresses = vec!["127.0.0.1:1".to_owned(); now.members().len()];
    let mut next = Successor::of(now, addresses, NodeId(0));
    let renewal = |node| Renewal::new(&now.scope(), node, &keys(node, now.epoch().0));
    next.renewals = now.nodes().iter().map(renewal).collect();
    let successor = next.to_bytes();
    let (decree, chain, results) = (Decree(now.base().0 + 512), Digest::ZERO, Digest::ZERO);
    let ending = Ending {
        end: decree,
        next: Successor::digest(&successor),
    };
    let checkpoint = Checkpoint {
        decree,
        chain,
        ending,
        results,
    };
    let verifier = CertificateVerifier::<SignedCheckpoint>::new(now, 1, 1);
    let sign = |learner| CheckpointSignature {
        learner,
        results,
        signature: verifier.sign(checkpoint, learner, signer(learner).signing()),
    };
    let signatures = now.learners().iter().map(sign).collect();
    Birth {
        epoch: now.epoch(),
        certificate: Certificate {
            decree,
            chain,
            ending,
            signatures,
        },
        successor: successor.into(),
    }
}

fn announcement(number: u64, address: Option<&str>) -> Announcement {
    let address = address.map(str::to_owned);
    Announcement {
        node: NodeId(1),
        number,
        address,
        version: 1,
        release: 0,
    }
}

/// Reads the pages of node 1, which says that it is in the epoch `present`.
fn read(known: &Arc<Configuration>, present: &Configuration, births: &[Birth]) -> io::Result<News> {
    let (epoch, node) = (present.epoch().0, NodeId(1));
    let own = announcement(1, None).sign(present, &keys(node, epoch));
    let page = NodePage {
        epoch,
        renewal: Renewal::new(&present.scope(), node, &keys(node, epoch)),
        announcements: vec![own],
        profile: None,
        snapshot: None,
    };
    News::read(known, |number| match number {
        NODE_PAGE => Ok(serde_json::to_vec(&page)?),
        _ => Ok(encode_birth(&births[(number - FIRST_BIRTH_PAGE) as usize])),
    })
}

#[test]
fn a_client_follows_three_epochs_and_no_thief_of_all_current_keys() {
    for model in MODELS {
        let (mut epochs, mut births) = (vec![first(model)], Vec::new());
        for epoch in 0..3 {
            let now = epochs.last().unwrap();
            births.push(birth(now, |node| keys(node, epoch)));
            epochs.push(Arc::new(prove_birth(now, births.last().unwrap()).unwrap()));
        }
        let news = read(&epochs[0], &epochs[3], &births).unwrap();
        assert_eq!(news.configuration.cluster(), epochs[3].cluster());
        assert_eq!(news.births, births);
        assert_eq!(news.announcement(NodeId(1)), Some(&announcement(1, None)));
        assert!(
            read(&epochs[3], &epochs[2], &births).is_err(),
            "it is behind"
        );
        for (place, epoch) in (0..3).enumerate() {
            // Node 0 is faulty, and has destroyed nothing.
            let stolen = |node: NodeId| keys(node, if node.0 == 0 { epoch } else { 3 });
            let mut forged = births.clone();
            forged[place] = birth(&epochs[place], stolen);
            assert!(read(&epochs[0], &epochs[3], &forged).is_err(), "{model}");
        }
    }
}

#[test]
fn the_newest_announcement_of_the_node_itself_says_where_it_is() {
    let now = first(FaultModel::Lean);
    let named = vec![(NodeId(1), "named:1".parse().unwrap())];
    let waker = Sleeper::new(Idle::default()).waker();
    let mut discovery = Discovery::new(&now, named, None, Transport::Tcp, waker);
    let long = format!("long:{}1", "0".repeat(1000));
    for (signer, number, address, expected) in [
        (1, 5, Some("new:1"), "new:1"),
        (1, 4, Some("older:1"), "new:1"),
        (2, 6, Some("forged:1"), "new:1"),
        (1, 6, Some(&*long), "new:1"),
        (1, 6, None, "named:1"),
    ] {
        discovery.on_announcement(announcement(number, address).sign(&now, &identity(signer)));
        assert_eq!(discovery.addresses()[0].1.to_string(), expected);
    }
}

#[test]
fn only_a_learner_itself_can_say_that_it_holds_a_snapshot_and_only_for_one_epoch() {
    let now = first(FaultModel::Fab);
    let next = prove_birth(&now, &birth(&now, |node| keys(node, 0))).unwrap();
    let [learner, other, acceptor] = [1, 2, 5].map(NodeId);
    let word = |node| HeldSnapshot::sign(&now, node, &keys(node, 0));
    assert!(word(learner).is_of(&now, learner));
    assert!(!word(learner).is_of(&now, other));
    assert!(!word(learner).is_of(&next, learner));
    assert!(!word(acceptor).is_of(&now, acceptor));
}
