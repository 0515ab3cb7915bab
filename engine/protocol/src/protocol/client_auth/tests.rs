//! What a node sends, checks and votes for when it or others cannot verify a bundle.

use twostep_crypto::{Identity, MacKey, Scope};

use super::*;
use crate::machine::Input;
use crate::message::batch::{Batch, BundleClaim};
use crate::protocol::testing::{
    Effect, TestNode, batch, bundle, client, identity, request, six, tag_keys,
};

const D: Decree = Decree(1);

/// What the node sent, by kind, with the receivers; and what it refused.
type Reaction = (Vec<(&'static str, To)>, Vec<Refusal>);

struct World {
    node: TestNode<Vec<(&'static str, To)>>,
    scope: Scope,
    keys: Vec<MacKey>,
}

/// Node `me` of six. The last two only accept.
fn world(me: u8) -> World {
    let scope = six(Admission::Mac).scope();
    let node = TestNode::one_of_six(me, Admission::Mac, |sent: &mut Vec<_>, effect| {
        let Effect::Send(to, message) = effect else {
            return;
        };
        let kind = match message {
            Message::NackAuth { .. } => "NackAuth",
            Message::AckAuth { .. } => "AckAuth",
            Message::Accepted { .. } => "Accepted",
            Message::WantSignature { .. } => "WantSignature",
            Message::BundleSignature { .. } => "BundleSignature",
            _ => return,
        };
        sent.push((kind, to));
    });
    World {
        node,
        keys: tag_keys(&scope),
        scope,
    }
}

fn client_id() -> ClientId {
    client().public().client_id()
}

fn nodes(ids: &[u16]) -> To {
    To::Nodes(ids.iter().map(|id| NodeId(*id)).collect())
}

fn sends(kind: &'static str, to: &[u16]) -> Reaction {
    (vec![(kind, nodes(to))], vec![])
}

fn refuses(why: Refusal) -> Reaction {
    (vec![], vec![why])
}

fn nothing() -> Reaction {
    (vec![], vec![])
}

impl World {
    /// A bundle of one request, in which the tags of these nodes are wrong.
    fn bundle(&self, seq: u64, spoilt: &[usize]) -> Bundle {
        let mut keys = self.keys.clone();
        for node in spoilt {
            keys[*node] = MacKey::from_bytes([0; 32]);
        }
        bundle(&self.scope, client_id(), [request(seq)], |writer| {
            writer.finish_mac(&self.scope, &keys);
        })
    }

    fn batch(&self, bundles: &[Bundle]) -> Batch {
        batch(&self.scope, bundles)
    }

    fn signature(&self, bundle: &Bundle, signer: &Identity) -> Message<'static> {
        let party = Party::Client(client_id());
        let claim = BundleClaim(bundle.digest());
        let signed = signer.signing().sign(&self.scope, party, claim);
        Message::BundleSignature {
            client: client_id(),
            bundle: bundle.digest(),
            signature: signed.signed().signature,
        }
    }

    fn on(&mut self, from: u16, message: Message<'_>) -> Reaction {
        self.node.receive(from, message);
        self.node.take_notes()
    }

    /// Takes a message of the client, and ends the turn.
    fn on_client(&mut self, message: Message<'_>) -> Reaction {
        let from = Party::Client(client_id());
        self.node.step(Input::Message { from, message });
        self.node.step(Input::Tick);
        self.node.take_notes()
    }

    fn submit(&mut self, bundle: &Bundle) -> Reaction {
        self.on_client(Message::Submit {
            retry: false,
            bundle: bundle.bytes(),
        })
    }

    fn checked(&self) -> u64 {
        self.node.replica.report().checked.bundles
    }
}

fn proposal(batch: &Batch) -> Proposal {
    Proposal::new(Regency(0), D, batch.clone())
}

fn propose(batch: &Batch) -> Message<'static> {
    proposal(batch).message()
}

fn vote(batch: &Batch) -> Message<'static> {
    proposal(batch).vote().message()
}

fn nack(client: ClientId, bundle: &Bundle) -> Message<'static> {
    let nack = Nack {
        regency: Regency(0),
        decree: D,
        client,
        bundle: bundle.digest(),
    };
    nack.message()
}

fn ack(bundle: &Bundle) -> Message<'static> {
    Message::AckAuth {
        regency: Regency(0),
        decree: D,
        bundle: bundle.digest(),
    }
}

#[test]
fn an_acceptor_that_cannot_verify_a_bundle_votes_once_f_plus_one_others_did() {
    let mut world = world(5);
    let batch = world.batch(&[world.bundle(1, &[5])]);
    let nacks = sends("NackAuth", &[0, 1, 2, 3, 4]);
    let first = (nacks.0.clone(), vec![Refusal::Unauthentic]);
    assert_eq!(world.on(0, propose(&batch)), first);
    assert_eq!(world.on(0, propose(&batch)), nacks, "no second check");
    assert_eq!(world.on(1, vote(&batch)), nothing());
    assert_eq!(world.on(1, vote(&batch)), nothing(), "the same acceptor");
    let other = world.batch(&[world.bundle(2, &[])]);
    assert_eq!(world.on(2, vote(&other)), refuses(Refusal::Unasked));
    let votes = sends("Accepted", &[0, 1, 2, 3]);
    assert_eq!(world.on(3, vote(&batch)), votes);
    assert_eq!(world.on(4, vote(&batch)), nothing(), "late, but no fault");
}

#[test]
fn acceptors_attest_single_bundles_for_each_other() {
    let mut world = world(5);
    let (bad, good) = (world.bundle(1, &[5]), world.bundle(2, &[4]));
    let batch = world.batch(&[bad.clone(), good.clone()]);
    world.on(0, propose(&batch));
    let attests = sends("AckAuth", &[4]);
    assert_eq!(world.on(4, nack(client_id(), &good)), attests);
    assert_eq!(world.on(4, nack(client_id(), &bad)), nothing());
    assert_eq!(world.on(1, ack(&bad)), nothing());
    let stranger = world.bundle(3, &[]);
    assert_eq!(world.on(2, ack(&stranger)), nothing());
    assert_eq!(world.on(4, ack(&bad)), sends("Accepted", &[0, 1, 2, 3]));
    let attests_by_vote = sends("Accepted", &[4]);
    assert_eq!(world.on(4, nack(client_id(), &good)), attests_by_vote);
}

#[test]
fn a_node_checks_only_signatures_that_it_needs_and_one_of_each_liar() {
    let mut world = world(5);
    let bundle = world.bundle(1, &[5]);
    let batch = world.batch(std::slice::from_ref(&bundle));
    let signed = world.signature(&bundle, &client());
    let forged = world.signature(&bundle, &identity(98));
    assert_eq!(world.on(0, signed.clone()), nothing(), "not needed yet");
    world.on(0, propose(&batch));
    let unneeded = world.signature(&world.bundle(2, &[]), &client());
    assert_eq!(world.on(0, unneeded), nothing());
    assert_eq!(world.checked(), 0);
    assert_eq!(world.on(4, forged.clone()), refuses(Refusal::BadSignature));
    for _ in 0..100 {
        assert_eq!(world.on(4, forged.clone()), nothing(), "not even checked");
    }
    assert_eq!(world.checked(), 1);
    assert_eq!(world.on(0, signed), sends("Accepted", &[0, 1, 2, 3]));
    assert_eq!(world.checked(), 2);
}

#[test]
fn a_leader_asks_for_the_signature_that_f_plus_one_acceptors_need() {
    let mut world = world(0);
    let (bundle, later) = (world.bundle(1, &[3, 4, 5]), world.bundle(2, &[]));
    world.submit(&bundle);
    let attests = sends("Accepted", &[5]);
    assert_eq!(world.on(5, nack(client_id(), &bundle)), attests, "f lie");
    let asks = ("WantSignature", To::Client(client_id()));
    let asked = world.on(4, nack(client_id(), &bundle));
    assert_eq!(asked, (vec![asks, ("Accepted", nodes(&[4]))], vec![]));
    let again = world.on(4, nack(client_id(), &bundle));
    assert_eq!(again.0.len(), 1, "it does not ask again at once: {again:?}");
    // From now on the leader refuses the client's tags.
    let refused = (vec![asks], vec![Refusal::MustSign]);
    assert_eq!(world.submit(&later), refused);
    let forged = world.signature(&bundle, &identity(98));
    let bad = refuses(Refusal::BadSignature);
    assert_eq!(world.on_client(forged.clone()), bad);
    assert_eq!(world.on_client(forged), nothing());
    assert_eq!(world.checked(), 1);
}

#[test]
fn a_leader_sends_the_signature_to_all_and_again_to_those_that_need_it_later() {
    let mut world = world(0);
    let bundle = world.bundle(1, &[3, 4, 5]);
    world.submit(&bundle);
    for node in [4, 5] {
        world.on(node, nack(client_id(), &bundle));
    }
    let signed = world.signature(&bundle, &client());
    let told = sends("BundleSignature", &[1, 2, 3, 4, 5]);
    assert_eq!(world.on_client(signed.clone()), told);
    assert_eq!(world.on_client(signed), nothing(), "one is enough");
    let (sent, _) = world.on(3, nack(client_id(), &bundle));
    let three = nodes(&[3]);
    assert_eq!(sent, [("BundleSignature", three), ("Accepted", three)]);
}

#[test]
fn failures_count_only_from_acceptors_and_for_known_clients_and_proposed_bundles() {
    let mut world = world(0);
    let bundle = world.bundle(1, &[]);
    world.submit(&bundle);
    let stranger = identity(97).public().client_id();
    let unproposed = world.bundle(9, &[]);
    for unknown in [nack(stranger, &bundle), nack(client_id(), &unproposed)] {
        for node in 1..6 {
            let (sent, _) = world.on(node, unknown.clone());
            assert!(sent.iter().all(|(kind, _)| *kind == "Accepted"), "{sent:?}");
        }
    }
    let outsider = world.on(9, nack(client_id(), &bundle));
    assert_eq!(outsider, refuses(Refusal::Role));
}
