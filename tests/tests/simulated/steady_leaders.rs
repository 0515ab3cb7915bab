//! Neither a client nor a burst deposes a correct leader, and lasting load does so only at first (protocol.md section 4).

use std::time::Duration;

use twostep_engine::message::Message;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId, NodeSet, Value};
use twostep_net::pool::Body;
use twostep_sim::factory::Honest;
use twostep_sim::network::End;
use twostep_sim::scenario::Scenario;
use twostep_sim::world::World;

use crate::lan::{MBIT, MODELS, MS, SECOND, T0, lan, pass, rogue};

fn with_links(mut scenario: Scenario, delay_us: u64, mbit: u64) -> Scenario {
    let links = &mut scenario.links;
    (links.delay_min_ns, links.delay_max_ns) = (delay_us * 1000, delay_us * 1000);
    links.rate = Some(mbit * MBIT);
    scenario
}

fn idle(scenario: Scenario) -> World<'static> {
    let mut world = World::new(scenario, 1, &Honest, false);
    world.set_clients_busy(false);
    pass(&mut world, SECOND);
    world
}

#[test]
fn a_retry_that_becomes_stale_deposes_nobody() {
    for model in MODELS {
        let mut world = idle(lan(model, 1, 1));
        let mut client = rogue(&mut world);
        let before = world.decrees();
        for _ in 0..3 {
            client.overtake_retry(&mut world);
            pass(&mut world, SECOND * 3);
        }
        assert_eq!(world.regency_changes(), 0, "{model}");
        assert_eq!(
            world.decrees(),
            before.plus(3),
            "{model}: no retry is ordered"
        );
    }
}

/// The client fills its queue at the leader, and shows each node as many other retries as it tracks.
#[test]
#[ignore = "slow"]
fn other_retries_at_each_node_depose_nobody() {
    let mut changes = Vec::new();
    for (delay_us, mbit) in [(250, 1000), (250, 100), (10_000, 20), (40_000, 1000)] {
        let mut world = idle(with_links(lan(FaultModel::Lean, 1, 1), delay_us, mbit));
        let mut sessions = [(); 5].map(|()| rogue(&mut world));
        for _ in 0..200 {
            sessions[4].send(&mut world, NodeSet::one(NodeId(0)), false, (1, 16 << 10));
        }
        for (node, session) in (0..4).map(NodeId).zip(&mut sessions) {
            for _ in 0..64 {
                session.send(&mut world, NodeSet::one(node), true, (1, 15 << 10));
            }
        }
        pass(&mut world, SECOND * 20);
        changes.push(world.regency_changes());
    }
    assert_eq!(changes, [0; 4]);
}

/// Each node queues this many bodies of 256 KiB for all others, which discard them.
fn fill_links(world: &mut World<'_>, bodies: usize) {
    let nodes = world.configuration().nodes();
    let padding = Message::Fetched {
        decree: Decree::NONE,
        value: Value(Digest([0; 32])),
        body: Body::from_vec(vec![0; 256 << 10]),
    };
    for node in nodes.iter().flat_map(|node| vec![node; bodies]) {
        world.forge(node, nodes.minus(NodeSet::one(node)), &padding);
    }
}

#[test]
fn a_past_queue_excuses_no_dead_leader() {
    let mut world = idle(with_links(lan(FaultModel::Lean, 1, 1), 250, 200));
    for _ in 0..3 {
        fill_links(&mut world, 20);
        pass(&mut world, MS * 400);
    }
    pass(&mut world, SECOND * 2);
    world.stop(NodeId(0)).expect("clean");
    world.ask(0, 1);
    assert_eq!(
        world.run(T0 * 3, |world| world.regency_changes() > 0),
        Ok(true)
    );
}

/// During the first ones, the leader looks like a dead one.
#[test]
fn later_large_calls_on_slow_links_leave_once_and_depose_nobody() {
    const BYTES: usize = 200 << 10;
    for model in MODELS {
        let mut world = World::new(with_links(lan(model, 4, 64), 250, 4), 1, &Honest, false);
        let mut client = rogue(&mut world);
        let nodes = world.configuration().nodes();
        world.set_clients_busy(false);
        client.send(&mut world, nodes, true, (1, BYTES));
        for call in 0..10 {
            pass(&mut world, SECOND * 5);
            let leader = world.leader();
            let sent = world.sent_bytes(End::Node(leader));
            let changes = world.regency_changes();
            client.send(&mut world, NodeSet::one(leader), false, (1, BYTES));
            world.ask(0, 20);
            pass(&mut world, SECOND * 5);
            let copies = (world.sent_bytes(End::Node(leader)) - sent) / BYTES as u64;
            let is_quiet = world.regency_changes() == changes;
            assert!(
                call < 2 || is_quiet && (1..=nodes.len() as u64).contains(&copies),
                "{model}, call {call}: {copies} copies"
            );
        }
    }
}

fn lasts_ten_minutes(scenario: Scenario, slower_than: Duration) {
    let model = scenario.model;
    let open = scenario.clients.count * scenario.clients.sessions * scenario.clients.pipeline;
    let mut world = World::new(scenario, 1, &Honest, false);
    let mut changes = 0;
    let mut last_change = 0;
    // In mode `crash` each proposer that suspects enters a regency of its own, and only the highest leads.
    for step in 0..60_000 {
        let before = world.regency_changes();
        pass(&mut world, MS * 10);
        let new = world.regency_changes() - before;
        changes += if model == FaultModel::Crash {
            new.min(1)
        } else {
            new
        };
        last_change = if new > 0 { step } else { last_change };
    }
    let calls = world.committed;
    let mean = SECOND * 600 * u32::try_from(open).unwrap() / u32::try_from(calls).unwrap();
    println!("{model}: {calls} calls of {mean:?} each, {changes} changes");
    // The first leaders have measured nothing yet. Then f+1 others must show that they are no better.
    assert!(changes <= 8 && mean > slower_than);
    // If waits are seldom long, each of these leaders needs minutes for its twelve late periods. The last one stays.
    let before = world.regency_changes();
    pass(
        &mut world,
        (SECOND * 200).saturating_sub(MS * 10 * (60_000 - last_change)),
    );
    assert_eq!(world.regency_changes(), before);
}

#[test]
#[ignore = "slow"]
fn ten_minutes_of_overload_change_the_leader_only_at_first() {
    for model in MODELS {
        let mut scenario = lan(model, 8, 32);
        scenario.scale.as_mut().unwrap().costs.kib = 2_000_000;
        lasts_ten_minutes(scenario, SECOND);
    }
}

#[test]
#[ignore = "slow"]
fn ten_minutes_of_full_slow_links_change_the_leader_only_at_first() {
    let near = MODELS.map(|model| (model, 4, 250));
    for (model, clients, delay_us) in near.into_iter().chain([(FaultModel::Lean, 16, 10_000)]) {
        lasts_ten_minutes(with_links(lan(model, clients, 64), delay_us, 2), SECOND);
    }
}

#[test]
#[ignore = "slow"]
fn ten_minutes_of_slow_disks_change_the_leader_only_at_first() {
    for model in MODELS {
        let mut scenario = lan(model, 4, 4);
        scenario.scale = None;
        (scenario.syncs.delay_min_ns, scenario.syncs.delay_max_ns) = (100_000_000, 600_000_000);
        lasts_ten_minutes(scenario, MS * 300);
    }
}
