//! A learner without a state signs the snapshot of others, if too few are left to certify it.

use std::sync::Arc;

use crate::configuration::{Admission, Configuration, Limits, Origin, Successor};
use crate::machine::Input;
use crate::message::{Message, Snapshot};
use crate::protocol::Replica;
use crate::protocol::testing::{Effect, TestNode, cluster, identity, setup};
use crate::quorum::FaultModel::{self, Crash, Lean};
use crate::snapshot::Certification;
use crate::types::{Decree, Digest, NodeId};

const WINDOW: u64 = 8;
/// The end of the first epoch.
const BASE: Decree = Decree(8);
const FIRST_SNAPSHOT: Decree = Decree(12);

#[test]
fn in_mode_crash_it_signs_what_the_last_holder_has_repeated_for_four_t0() {
    let mut learner = Stateless::new(first_epoch(Crash, 1), FIRST_SNAPSHOT);
    assert!(!learner.signs_within(3, &[(1, 1)]));
    assert!(learner.signs_within(2, &[(1, 1)]));
}

#[test]
fn it_signs_no_snapshot_above_its_journal() {
    let mut learner = Stateless::new(first_epoch(Crash, 1), FIRST_SNAPSHOT);
    learner.node.replica.protocols.ordering.execution.recorded = BASE;
    assert!(!learner.signs_within(8, &[(1, 1)]));
}

#[test]
fn it_takes_no_side_between_holders_that_differ() {
    let mut learner = Stateless::new(first_epoch(Crash, 2), FIRST_SNAPSHOT);
    assert!(!learner.signs_within(8, &[(1, 1), (2, 2)]));
}

/// A certificate needs three learners now. Of nodes 1 to 3, which brought the state, one may lie.
#[test]
fn after_f_rose_it_believes_two_of_those_that_brought_the_state() {
    let signs = |claims: &[(u8, u8)]| {
        Stateless::new(after_f_rose(), FIRST_SNAPSHOT).signs_within(8, claims)
    };
    assert!(signs(&[(1, 1), (2, 1)]));
    assert!(
        signs(&[(1, 1), (2, 1), (3, 2)]),
        "one liar cannot prevent it"
    );
    assert!(!signs(&[(1, 1)]), "it may be the liar");
    assert!(!signs(&[(1, 1), (6, 1)]), "a new node may lie as well");
}

#[test]
fn beside_liars_it_believes_others_only_at_the_beginning_of_a_later_epoch() {
    let claims = [(1, 1), (2, 1)];
    let mut first = Stateless::new(first_epoch(Lean, 2), FIRST_SNAPSHOT);
    assert!(!first.signs_within(8, &claims));
    let mut late = Stateless::new(after_f_rose(), FIRST_SNAPSHOT.plus(3 * WINDOW));
    assert!(!late.signs_within(8, &claims));
}

fn first_epoch(model: FaultModel, f: u8) -> Configuration {
    let limits = Limits {
        window: WINDOW,
        checkpoint_every: 4,
        snapshot_every: 4,
        ..Limits::default()
    };
    cluster(model, f, Admission::Signed, limits)
}

/// Four nodes in mode `lean` became nine, of which seven learn.
fn after_f_rose() -> Configuration {
    let before = first_epoch(Lean, 1);
    let addresses = Vec::from_iter((1..=9).map(|port| format!("127.0.0.1:{port}")));
    let successor = Successor::of(&first_epoch(Lean, 2), addresses, NodeId(0));
    let origin = Origin {
        decree: BASE,
        chain: Digest::ZERO,
    };
    let clients = Arc::clone(before.clients());
    before
        .succeed(&successor.to_bytes(), origin, clients)
        .unwrap()
}

/// Node 0. It notes whether it has sent a signed snapshot.
struct Stateless {
    node: TestNode<bool>,
    /// The decree of the snapshot that others sign.
    decree: Decree,
}

impl Stateless {
    /// Its journal reaches up to `decree`.
    fn new(configuration: Configuration, decree: Decree) -> Stateless {
        let mut replica = Replica::new(setup(&Arc::new(configuration), 0)).unwrap();
        let execution = &mut replica.protocols.ordering.execution;
        execution.diverged = Some(BASE);
        execution.recorded = decree;
        let node = TestNode::new(replica, |has_signed: &mut bool, effect| {
            *has_signed |= matches!(effect, Effect::Send(_, Message::Snapshot(_)));
        });
        Stateless { node, decree }
    }

    /// For this many T0, each of these learners repeats its snapshot, which has this root.
    fn signs_within(&mut self, t0s: u32, claims: &[(u8, u8)]) -> bool {
        let certification = Certification::new(&self.node.replica.member.configuration);
        let sign = |(learner, root): &(u8, u8)| {
            let snapshot = Snapshot {
                decree: self.decree,
                chain: Digest::ZERO,
                results: Digest::ZERO,
                root: Digest([*root; 32]),
            };
            let id = NodeId((*learner).into());
            certification.sign(snapshot, id, identity(*learner).signing())
        };
        let claims = Vec::from_iter(claims.iter().map(sign));
        for _ in 0..t0s {
            for signed in &claims {
                self.node
                    .receive(signed.learner.0, Message::Snapshot(*signed));
            }
            self.node.now = self.node.now + self.node.replica.member.t0();
        }
        self.node.step(Input::Tick);
        let (has_signed, refused) = self.node.take_notes();
        assert!(has_signed || refused.is_empty(), "{refused:?}");
        has_signed
    }
}
