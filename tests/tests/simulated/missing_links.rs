//! One missing link costs a call at most two message delays (guarantee 6).

use twostep_engine::message::Message;
use twostep_engine::message::batch::BundleWriter;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet};
use twostep_sim::__private::MissingLink;
use twostep_sim::factory::Honest;
use twostep_sim::network::LinkProfile;
use twostep_sim::testing::operation;
use twostep_sim::topology::client_identity;
use twostep_sim::world::World;

use crate::lan::{MODELS, MS, SECOND, lan, median_and_longest, pass};

/// A message takes 1 ms, and all else no time.
fn world(model: FaultModel, tentative: bool, calls: usize) -> World<'static> {
    let mut scenario = lan(model, 1, calls);
    (scenario.links, scenario.scale) = (LinkProfile::unit(1_000_000), None);
    scenario.tuning.tentative = tentative;
    let mut world = World::new(scenario, 1, &Honest, false);
    world.set_clients_busy(false);
    world.keep_observed();
    pass(&mut world, SECOND);
    world
}

fn longest_call(world: &mut World<'_>) -> std::time::Duration {
    for _ in 0..5 {
        world.ask(0, 1);
        pass(world, SECOND / 2);
    }
    assert_eq!(world.unresolved(), 0);
    median_and_longest(world).1
}

#[test]
fn each_missing_link_costs_at_most_two_delays_and_no_leader() {
    let modes = MODELS.map(|model| (model, false));
    for (model, tentative) in modes.into_iter().chain([(FaultModel::Lean, true)]) {
        let mut world = world(model, tentative, 1);
        let (usual, nodes) = (longest_call(&mut world), world.configuration().nodes());
        let mut links = Vec::from_iter(nodes.iter().map(MissingLink::OfClient));
        for one in nodes.iter() {
            for other in nodes.iter().filter(|other| *other != one) {
                links.push(MissingLink::OneWay(one, other));
                links.extend((one < other).then_some(MissingLink::Between(one, other)));
            }
        }
        for link in links {
            link.remove_from(&mut world);
            let took = longest_call(&mut world);
            assert!(took <= usual + MS * 2, "{model}, {link:?}: {took:?}");
            assert_eq!(world.regency_changes(), 0, "{model}, {link:?}");
            world.heal();
            pass(&mut world, SECOND);
        }
    }
}

#[test]
fn a_busy_client_keeps_most_of_its_rate_through_another_proposer() {
    let [direct, forwarded] = [3, 0].map(|node| {
        let mut world = world(FaultModel::Lean, false, 128);
        MissingLink::OfClient(NodeId(node)).remove_from(&mut world);
        // The small grant from before the first pings runs out.
        pass(&mut world, SECOND * 2);
        world.set_clients_busy(true);
        pass(&mut world, MS * 200);
        world.committed
    });
    assert!(forwarded * 3 >= direct * 2, "{forwarded} of {direct}");
}

#[test]
fn a_client_leaves_a_proposer_that_forwards_nothing() {
    let mut world = world(FaultModel::Lean, false, 1);
    MissingLink::OfClient(NodeId(0)).remove_from(&mut world);
    world.lose(&[1], 0, "Submit", u32::MAX);
    assert!(longest_call(&mut world) > MS * 200);
    assert_eq!(longest_call(&mut world), MS * 5);
}

#[test]
fn a_proposer_cannot_replay_a_bundle_as_a_forwarded_one() {
    let mut world = world(FaultModel::Lean, false, 1);
    longest_call(&mut world);
    let (call, client) = (world.calls_of(0)[4].clone(), client_identity(0));
    for (seq, decrees) in [(call.seq.0, 0), (call.seq.0 + 1, 1)] {
        let (before, scope) = (world.decrees(), world.configuration().scope());
        let mut writer = BundleWriter::new(client.public().client_id());
        assert!(writer.push(&operation(call.session, seq, &call.operation)));
        let (retry, bundle) = (
            false,
            writer.finish_signed_in(FaultModel::Lean, &scope, &client, &[]),
        );
        world.allow(bundle);
        for _ in 0..20 {
            world.forge(
                NodeId(3),
                NodeSet::one(NodeId(0)),
                &Message::Submit { retry, bundle },
            );
            pass(&mut world, MS / 2);
        }
        assert_eq!(world.decrees(), before.plus(decrees));
    }
}
