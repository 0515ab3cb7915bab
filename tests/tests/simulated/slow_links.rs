//! Service on links that the load fills (protocol.md section 3, *In flight*).

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_engine::client::call_history::End;
use twostep_engine::configuration::Tuning;
use twostep_engine::machine::Event;
use twostep_engine::message::batch::request_bytes;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;
use twostep_sim::network::LinkProfile;
use twostep_sim::scenario::Scenario;
use twostep_sim::topology::Topology;
use twostep_sim::workload;
use twostep_sim::world::{Observation, Observed, World};

const MBIT: u64 = 1_000_000 / 8;
const CLIENTS: usize = 4;

/// Clients that keep this many calls in flight, on links with a delay and a rate.
fn scenario(delay: Duration, rate: u64, calls: usize) -> Scenario {
    scenario_in(FaultModel::Fab, delay, rate, calls)
}

fn scenario_in(model: FaultModel, delay: Duration, rate: u64, calls: usize) -> Scenario {
    let unit = u64::try_from(delay.as_nanos()).expect("short");
    let mut scenario = Scenario::unit(model, 1, Topology::Shared, unit);
    scenario.links = LinkProfile {
        rate: Some(rate),
        ..scenario.links
    };
    scenario.tuning = Tuning::default();
    scenario.clients.retry = Duration::from_millis(200);
    scenario.clients.retry_max = Duration::from_secs(2);
    scenario.clients.deadline = Duration::from_secs(30);
    scenario.clients.count = CLIENTS;
    scenario.clients.pipeline = 64;
    scenario.clients.sessions = calls.div_ceil(CLIENTS * 64);
    scenario
}

/// Operations per second, once the load has settled.
fn throughput(scenario: Scenario) -> u64 {
    let (served, changes) = throughput_after(3, scenario);
    assert_eq!(changes, 0, "a full link is no crime");
    served
}

/// The same after this many seconds, and the changes of the leader.
fn throughput_after(settling: u64, scenario: Scenario) -> (u64, u64) {
    let mut world = World::new(scenario, 1, &Honest, false);
    let mut run = |seconds| {
        let lasting = Duration::from_secs(seconds);
        world.run(lasting, |_| false).expect("clean");
        world.committed
    };
    let before = run(settling);
    let seconds = 5;
    let committed = run(seconds) - before;
    (committed / seconds, world.regency_changes())
}

/// The leader sends each operation to five others, so its uplink is the limit.
#[test]
fn full_links_carry_what_they_can_however_many_calls_wait() {
    fill_links(&[40], &[1000], &[4096]);
}

#[test]
#[ignore = "slow"]
fn full_links_carry_what_they_can_however_many_calls_wait_at_length() {
    fill_links(&[10, 40], &[0, 1000], &[4096, 16_384]);
}

fn fill_links(delays: &[u64], per_mille: &[u64], waiting: &[usize]) {
    let increment = workload::increment(0).len();
    // The simulator puts values of 0 to 2047 bytes.
    let put = workload::put(0, 1024).len();
    for delay in delays.iter().copied().map(Duration::from_millis) {
        for &per_mille in per_mille {
            let bytes = if per_mille == 0 { increment } else { put };
            for &calls in waiting {
                let rate = 20 * MBIT;
                let mut scenario = scenario(delay, rate, calls);
                scenario.clients.put_per_mille = per_mille;
                let most = rate / (5 * request_bytes(bytes) as u64);
                let served = throughput(scenario);
                let case = format!("{delay:?}, {bytes} bytes, {calls} calls");
                assert!(served * 10 >= most * 7, "{case}: {served} of {most}");
            }
        }
    }
}

/// When the links of the leader are full, other acceptors pass shards on. So it sends 1.25 copies of a
/// body, and not five.
#[test]
#[ignore = "slow"]
fn shards_take_the_load_off_the_links_of_the_leader() {
    let put = workload::put(0, 1024).len();
    for delay in [10, 40].map(Duration::from_millis) {
        let rate = 20 * MBIT;
        let mut scenario = scenario(delay, rate, 4096);
        scenario.clients.put_per_mille = 1000;
        let leader_alone = rate / (5 * request_bytes(put) as u64);
        let served = throughput(scenario);
        assert!(
            served > leader_alone * 3,
            "{delay:?}: {served}, {leader_alone}"
        );
    }
}

/// Each client may always have a little in flight. All of it together must not fill the links. On the
/// slowest of these, a call takes longer than the first time-out of its client, and all clients retry.
#[test]
#[ignore = "slow"]
fn a_full_link_serves_many_clients() {
    for (delay, mbit) in [(10, 2), (10, 5), (40, 2), (40, 5), (40, 20)] {
        let mut scenario = scenario(Duration::from_millis(delay), mbit * MBIT, 0);
        scenario.clients.count = 50;
        scenario.clients.sessions = 1;
        scenario.clients.put_per_mille = 1000;
        let most = mbit * MBIT / (5 * request_bytes(workload::put(0, 1024).len()) as u64);
        // At 2 Mbit/s the relayed retries hold acknowledgements up for a second, so the first leaders look dead.
        let (settling, changes_max) = if mbit == 2 { (20, 3) } else { (3, 0) };
        let (served, changes) = throughput_after(settling, scenario);
        assert!(
            served * 10 >= most * 7 && changes <= changes_max,
            "{delay} ms, {mbit} Mbit/s: {served} of {most}, {changes} changes"
        );
    }
}

/// Half a second is too short for a leader this far away. Nodes measure what suits their network.
#[test]
fn long_routes_depose_no_leader() {
    for (mbit, delay, clients, sessions, per_mille) in [(2, 100, 4, 16, 1000), (20, 150, 50, 1, 0)]
    {
        let mut scenario = scenario(Duration::from_millis(delay), mbit * MBIT, 0);
        (scenario.clients.count, scenario.clients.sessions) = (clients, sessions);
        scenario.clients.put_per_mille = per_mille;
        assert!(throughput(scenario) > 0, "{mbit} Mbit/s, {delay} ms");
    }
}

/// The first call waits for the client's retry, then for the time-out, and then for a leader change.
#[test]
fn a_dead_leader_is_suspected_after_ten_round_trips() {
    for (ms, retry, timeout) in [(1, 200, 250), (40, 240, 800)] {
        let delay = Duration::from_millis(ms);
        let mut scenario = scenario(delay, 200 * MBIT, 4);
        scenario.clients.pipeline = 1;
        let mut world = World::new(scenario, 1, &Honest, false);
        world.run(Duration::from_secs(3), |_| false).expect("clean");
        world.stop(NodeId(0)).expect("clean");
        let stopped = world.now;
        // What was proposed is still decided.
        world.run(delay * 6, |_| false).expect("clean");
        let decrees = world.decrees();
        let served = |world: &World<'_>| world.decrees() > decrees;
        assert_eq!(world.run(Duration::from_secs(30), served), Ok(true));
        let took = world.now.since(stopped);
        assert!(
            took <= delay * 12 + Duration::from_millis(retry + timeout),
            "{took:?}"
        );
    }
}

/// Far more is called than the links carry. The calls wait for room, the links stay full, and their queues short.
#[test]
#[ignore = "slow"]
fn overload_keeps_the_throughput() {
    // Without shards the gain is 1 with six nodes, and 5/3 with four.
    let cases = [(FaultModel::Fab, 3), (FaultModel::Lean, 2)];
    let delays = [10, 40].map(Duration::from_millis);
    for ((model, gain), delay) in cases
        .into_iter()
        .flat_map(|case| delays.map(|delay| (case, delay)))
    {
        let rate = 20 * MBIT;
        let mut scenario = scenario_in(model, delay, rate, 16_384);
        scenario.clients.put_per_mille = 1000;
        let mut world = World::new(scenario, 1, &Honest, false);
        world.run(Duration::from_secs(4), |_| false).expect("clean");
        world.keep_observed();
        let before = world.committed;
        let lasting = Duration::from_secs(10);
        world.run(lasting, |_| false).expect("clean");
        assert_eq!(world.unknown(), 0);
        let leader_alone = rate / (5 * request_bytes(workload::put(0, 1024).len()) as u64);
        let served = (world.committed - before) / lasting.as_secs();
        assert!(
            served > leader_alone * gain,
            "{model}, {delay:?}: {served}, {leader_alone}"
        );
        assert_eq!(world.regency_changes(), 0);
        let times = times_from_proposal_to_answer(&mut world);
        let p99 = times[times.len() * 99 / 100];
        assert!(p99 < delay * 2 * 10, "{model}, {delay:?}: {p99:?}");
    }
}

/// Ascending.
fn times_from_proposal_to_answer(world: &mut World<'_>) -> Vec<Duration> {
    let (mut proposed, mut times) = (BTreeMap::new(), Vec::new());
    for Observed { at, what } in world.take_observed() {
        match what {
            Observation::Event(_, Event::Proposed { decree, .. }) => {
                proposed.insert(decree, at);
            }
            Observation::Committed { decree, .. } => {
                times.extend(proposed.get(&decree).map(|since| at.since(*since)));
            }
            Observation::Event(..) => {}
        }
    }
    times.sort_unstable();
    times
}

/// Nobody waits for the shards of an acceptor that is down, and those that return help again.
#[test]
#[ignore = "slow"]
fn dead_and_restarted_acceptors_delay_no_shards() {
    let mut scenario = scenario(Duration::from_millis(10), 20 * MBIT, 4096);
    scenario.clients.put_per_mille = 1000;
    let mut world = World::new(scenario, 1, &Honest, false);
    let run = |world: &mut World<'_>| {
        world.run(Duration::from_secs(3), |_| false).expect("clean");
        let before = world.committed;
        world.run(Duration::from_secs(3), |_| false).expect("clean");
        world.committed - before
    };
    let all = run(&mut world);
    let restarts = world.restart(NodeId(4), DiskFate::TailLost, Duration::from_millis(100));
    restarts.expect("clean");
    run(&mut world);
    world.stop(NodeId(5)).expect("clean");
    let others = run(&mut world);
    assert!(others * 10 > all * 9, "{others}, {all}");
}

/// A new leader is bound to what the old one proposed. It must not send bodies that others hold: on full
/// links that once took 20 seconds.
#[test]
fn a_dead_leader_is_replaced_although_links_are_full() {
    replace_leader(&[FaultModel::Lean], &[40]);
}

#[test]
#[ignore = "slow"]
fn a_dead_leader_is_replaced_although_links_are_full_at_length() {
    replace_leader(&[FaultModel::Fab, FaultModel::Lean], &[10, 40]);
}

fn replace_leader(models: &[FaultModel], delays: &[u64]) {
    for &model in models {
        for delay in delays.iter().copied().map(Duration::from_millis) {
            let mut scenario = scenario_in(model, delay, 20 * MBIT, 4096);
            scenario.clients.put_per_mille = 1000;
            let mut world = World::new(scenario, 1, &Honest, false);
            world.run(Duration::from_secs(4), |_| false).expect("clean");
            let before = world.committed;
            world.run(Duration::from_secs(1), |_| false).expect("clean");
            let each_second = world.committed - before;
            let leader = world.leader();
            world.stop(leader).expect("clean");
            let (stopped, committed) = (world.now, world.committed);
            let serves = |world: &World<'_>| world.committed - committed > each_second / 2;
            assert_eq!(world.run(Duration::from_secs(30), serves), Ok(true));
            let took = world.now.since(stopped);
            assert!(
                took < Duration::from_secs(5),
                "{model}, {delay:?}: {took:?}"
            );
        }
    }
}

/// With heavy losses the calls leave as retries, and without them in the order of their sessions.
#[test]
fn sessions_of_one_client_share_a_full_link() {
    for loss_per_mille in [0, 300] {
        let mut scenario = scenario(Duration::from_millis(10), 2 * MBIT, 0);
        scenario.links.loss_per_mille = loss_per_mille;
        (scenario.clients.count, scenario.clients.sessions) = (1, 3);
        scenario.clients.put_per_mille = 1000;
        scenario.clients.deadline = Duration::from_mins(60);
        let mut world = World::new(scenario, 1, &Honest, false);
        let done = world.run(Duration::from_mins(60), |world| world.committed >= 900);
        assert!(done.expect("clean"), "{} calls", world.committed);
        let calls = world.calls_of(0).iter();
        let committed = calls.filter(|call| matches!(call.end, End::Committed { .. }));
        let mut shares = BTreeMap::new();
        // The first calls of all sessions fit on the link.
        for call in committed.skip(300) {
            *shares.entry(call.session).or_insert(0) += 1;
        }
        let fair = shares.len() == 3 && shares.values().all(|calls| *calls >= 100);
        assert!(fair, "{loss_per_mille} of 1000 lost: {shares:?}");
    }
}
