//! A replica does the same with prechecked messages as with plain ones.

use super::together::{check_together, collecting};
use super::*;
use crate::configuration::Admission;
use crate::machine::Input;
use crate::message::wire::{Bounds, decode, encode};
use crate::protocol::testing::{
    Effect, TestNode, batch, bundle, client, identity, request, six, tag_keys,
};
use crate::protocol::vote::Proposal;
use crate::types::{Digest, Value};

/// One replica that gets plain messages, and one that gets what a loop has checked for it.
struct Twins {
    plain: TestNode<Vec<String>>,
    checked: TestNode<Vec<String>>,
    precheck: Precheck,
    bounds: Bounds,
}

impl Twins {
    fn new(me: u8) -> Twins {
        let node = || {
            TestNode::one_of_six(me, Admission::Mac, |words: &mut Vec<_>, effect| {
                words.push(match effect {
                    Effect::Send(to, message) => format!("{to:?} {message:?}"),
                    Effect::Other(effect) => format!("{effect:?}"),
                });
            })
        };
        let checked = node();
        Twins {
            precheck: checked.replica.precheck(),
            bounds: Bounds::of(&six(Admission::Mac)),
            plain: node(),
            checked,
        }
    }

    /// Gives both the message and a tick. Returns what both did, and whether the loop checked it.
    fn receive(&mut self, from: Party, message: &Message<'_>) -> (Vec<String>, bool) {
        let mut bytes = Vec::new();
        encode(message, &mut bytes);
        let pool = Pool::default();
        let read = || decode(&bytes, &pool, &self.bounds).expect("a message");
        let plain = |message| Input::Message { from, message };
        self.plain.step(plain(read()));
        let node = &mut self.checked;
        let found = self.precheck.check(node.replica.horizon(), from, &read());
        let was_checked = found.is_some();
        if let Some(found) = found {
            found.with_plain(|sender, plain| assert_eq!((sender, plain), (from, read())));
            node.replica
                .take_prechecked(node.now, found, &mut node.recorder);
            node.store();
        } else {
            node.step(plain(read()));
        }
        for node in [&mut self.plain, &mut self.checked] {
            node.step(Input::Tick);
            node.now.0 += 1_000_000;
        }
        let (words, _) = self.plain.take_notes();
        assert_eq!(words, self.checked.take_notes().0);
        let signatures = |node: &TestNode<_>| node.replica.report().checked.bundles;
        assert!(signatures(&self.checked) >= signatures(&self.plain));
        (words, was_checked)
    }

    /// As [`Twins::receive`]; what they did must name this.
    fn expect(&mut self, from: Party, message: &Message<'_>, checked: bool, name: &str) {
        let (words, was_checked) = self.receive(from, message);
        assert_eq!(was_checked, checked, "{words:?}");
        let named = words.iter().any(|word| word.contains(name));
        assert!(named, "{name}: {words:?}");
    }
}

/// A bundle with tags or a signature. `spoilt`: how many bytes before its end one is wrong.
fn some_bundle(seq: u64, signed: bool, spoilt: Option<usize>) -> Bundle {
    let scope = six(Admission::Mac).scope();
    let id = client().public().client_id();
    let good = bundle(&scope, id, [request(seq)], |writer| {
        if signed {
            writer.finish_signed(&scope, client().signing());
        } else {
            writer.finish_mac(&scope, &tag_keys(&scope));
        }
    });
    let mut bytes = good.bytes().to_vec();
    if let Some(place) = spoilt.map(|back| bytes.len() - back) {
        bytes[place] ^= 1;
    }
    let limits = crate::configuration::Limits::default();
    Bundle::parse(Pool::default().copy(&bytes), &scope, &limits).expect("well-formed")
}

fn submit(bundle: &[u8], retry: bool) -> Message<'_> {
    Message::Submit { retry, bundle }
}

fn propose(decree: u64, bundles: &[&Bundle]) -> Message<'static> {
    let bundles: Vec<Bundle> = bundles.iter().copied().cloned().collect();
    let proposal = Proposal {
        regency: Regency(0),
        decree: Decree(decree),
        batch: batch(&six(Admission::Mac).scope(), &bundles),
        seal: None,
    };
    proposal.message()
}

#[test]
fn bundles_are_ordered_and_refused_alike() {
    let mut leader = Twins::new(0);
    let from = Party::Client(client().public().client_id());
    let stranger = Party::Client(identity(77).public().client_id());
    for signed in [false, true] {
        let seq = 10 * u64::from(signed);
        let good = some_bundle(seq, signed, None);
        let bad = some_bundle(seq + 1, signed, Some(if signed { 1 } else { 6 * 16 }));
        let good = good.bytes();
        leader.expect(from, &submit(good, false), true, "Proposed");
        leader.expect(from, &submit(bad.bytes(), false), true, "Unauthentic");
        let cut = &good[..good.len() - 1];
        leader.expect(from, &submit(cut, false), false, "Malformed");
        leader.expect(stranger, &submit(good, false), true, "ForeignBundle");
        leader.receive(from, &submit(good, true));
        leader.receive(from, &submit(good, true));
    }
    let mut follower = Twins::new(1);
    let bundle = some_bundle(20, false, None);
    for retry in [false, true] {
        follower.receive(from, &submit(bundle.bytes(), retry));
    }
}

#[test]
fn a_node_votes_and_refuses_proposals_alike() {
    let leader = Party::Node(NodeId(0));
    // A node that learns as well, and one that only accepts.
    for me in [1, 5] {
        let mut node = Twins::new(me);
        let tagged = some_bundle(1, false, None);
        let signed = some_bundle(2, true, None);
        let own_tag = (6 - usize::from(me)) * 16;
        let spoilt = some_bundle(3, false, Some(own_tag));
        let good = propose(1, &[&tagged, &signed]);
        node.expect(leader, &good, true, "Voted");
        let (words, checked) = node.receive(leader, &good);
        assert!(!checked, "once is enough: {words:?}");
        node.expect(leader, &propose(2, &[&spoilt]), true, "Unverified");
        let (words, checked) = node.receive(leader, &propose(2, &[&tagged]));
        assert!(!checked, "a second value for one decree: {words:?}");
        let far = propose(1 << 40, &[&signed]);
        node.expect(leader, &far, false, "OutsideWindow");
        let usurper = Party::Node(NodeId(2));
        node.expect(usurper, &propose(3, &[]), false, "NotLeader");
        let mut lie = propose(4, &[&signed]);
        if let Message::Propose { value, .. } = &mut lie {
            *value = Value(Digest::ZERO);
        }
        node.expect(leader, &lie, false, "WrongBody");
    }
}

#[test]
fn a_loop_checks_the_bundles_of_a_turn_together() {
    let leader = Twins::new(0);
    let (mut precheck, horizon) = (
        collecting(leader.precheck),
        leader.checked.replica.horizon(),
    );
    let from = Party::Client(client().public().client_id());
    let bundles = [None, Some(1), None].map(|spoilt| some_bundle(1, true, spoilt));
    let mut turn = bundles.map(|it| {
        precheck
            .check(horizon, from, &submit(it.bytes(), false))
            .unwrap()
    });
    let checked = || leader.checked.replica.report().checked.bundles;
    assert_eq!(checked(), 0);
    for _ in 0..2 {
        check_together(&precheck, horizon, &mut turn);
        assert_eq!(checked(), 3);
    }
    let results = turn.map(|it| match it.open() {
        Content::Submit { authentic, .. } => authentic.unwrap(),
        Content::Propose { .. } => unreachable!(),
    });
    assert_eq!(results, [Ok(()), Err(Refusal::Unauthentic), Ok(())]);
}
