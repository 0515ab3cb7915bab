//! A hostile client and a replaying leader add only a stated amount to the order (gate.md, "Usage").
//! The tests count the bytes of the decrees themselves.

use std::time::Duration;

use twostep_engine::__private::order::Allowances;
use twostep_engine::__private::record_marks;
use twostep_engine::client::call_history::End;
use twostep_engine::message::Message;
use twostep_engine::message::batch::Bundle;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{ClientId, NodeId, NodeSet, Time};
use twostep_net::pool::Body;
use twostep_sim::__private::ScenarioInLayout;
use twostep_sim::__private::waste::{
    Junk, Restriction, Waster, agree_on_retention, kept_order, restrict, send,
};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::topology::client_identity;
use twostep_sim::world::World;

use crate::lan::{MS, SECOND, T0, lan, pass};

const NEIGHBOUR: usize = 0;
/// The hostile client, or the victim of a liar. It signs its bundles.
const CLIENT: usize = 2;
const ALLOWANCES: Allowances = Allowances {
    burst_bytes: 32 << 10,
    writer_bytes: 64 << 10,
    control_bytes_per_s: 32 << 10,
    refused_bytes_per_s: 8 << 10,
    replayed_bytes_per_s: 4 << 10,
};
const BODY_BYTES_MAX: u32 = 16 << 10;
const LEADERS_ALLOWANCE: u64 =
    2 * (ALLOWANCES.burst_bytes + ALLOWANCES.writer_bytes) + BODY_BYTES_MAX as u64;
const JUNK_BYTES: usize = 4 << 10;
const DECREE_BYTES: u64 = 256;
/// A call that needs no retry takes less.
const PROMPT: Duration = Duration::from_millis(50);

fn liars(all: &[(u16, &[&'static str])]) -> ByzantineNodes {
    let liars = all
        .iter()
        .map(|(node, lies)| ByzantineNode::new(*node, lies));
    ByzantineNodes::new(liars.collect(), 1)
}

fn cluster(nodes: &ByzantineNodes) -> World<'_> {
    cluster_with(nodes, T0 * 2)
}

/// Nodes measure a T0 of half of `t0`.
fn cluster_with(nodes: &ByzantineNodes, t0: Duration) -> World<'_> {
    let mut scenario = lan(FaultModel::Lean, 3, 8);
    scenario.tuning.t0 = t0;
    scenario.scale = None;
    scenario.execution_max_ns = 200_000;
    // A world with a spare node has an admin.
    scenario.spares = 1;
    scenario.limits.body_bytes_max = BODY_BYTES_MAX;
    scenario.limits.request_bytes_max = BODY_BYTES_MAX / 2;
    let mut drawn = ScenarioInLayout::by_topology(scenario);
    drawn.resources.allowances = Some(ALLOWANCES);
    let mut world = drawn.world(1, nodes);
    agree_on_retention(&mut world);
    pass(&mut world, SECOND);
    world
}

fn id(place: usize) -> ClientId {
    client_identity(place).public().client_id()
}

/// What the bundles of [`CLIENT`] take in the order.
#[derive(Debug, Default)]
struct Cost {
    /// Of the bundles from which followers get nothing.
    wasted: u64,
    /// Of the others, with 1 KiB more for each.
    earned: u64,
}

fn cost_after(world: &World<'_>, decrees: usize) -> Cost {
    let mut cost = Cost::default();
    for decree in &kept_order(world)[decrees..] {
        let mut streamed = Vec::new();
        decree.operations(|index, _, _| streamed.push(index as usize));
        let mut first = 0;
        for bundle in decree.batch.bundles() {
            let indexes = first..first + bundle.count;
            first = indexes.end;
            let bytes =
                bundle.encoded().len() as u64 + DECREE_BYTES / u64::from(decree.batch.len());
            match streamed.iter().any(|index| indexes.contains(index)) {
                _ if bundle.client != id(CLIENT) => {}
                true => cost.earned += bytes + 1024,
                false => cost.wasted += bytes,
            }
        }
    }
    cost
}

fn old_bundles(world: &World<'_>) -> Vec<Bundle> {
    let cluster = world.configuration();
    let all = kept_order(world).iter().flat_map(|one| one.batch.bundles());
    let own = all.filter(|bundle| bundle.client == id(CLIENT));
    let bytes = own.map(|bundle| Body::from_vec(bundle.encoded().to_vec()));
    let parse = |bytes| Bundle::parse(bytes, &cluster.scope(), cluster.limits());
    bytes.map(|it| parse(it).expect("it was ordered")).collect()
}

/// Makes an append, and runs `meanwhile` each millisecond until it has succeeded. Returns how long it took.
#[track_caller]
fn append(
    world: &mut World<'_>,
    place: usize,
    mut meanwhile: impl FnMut(&mut World<'_>),
) -> Duration {
    let (before, began) = (world.committed, world.now);
    world.ask(place, 1);
    while world.committed == before {
        assert!(world.now < began + SECOND * 10, "c{place} gets no answer");
        meanwhile(world);
        pass(world, MS);
    }
    let calls = world.calls_of(place);
    assert!(
        calls
            .iter()
            .all(|it| matches!(it.end, End::Committed { .. }))
    );
    world.now.since(began)
}

fn forgiven(rate: u64, since: Time, world: &World<'_>) -> u64 {
    rate * (world.now.0 - since.0) / 1_000_000_000
}

/// To whom the hostile client shows its bundles.
#[derive(Clone, Copy, Debug)]
enum Route {
    Leader,
    /// As a fresh bundle, which that node forwards.
    AnotherProposer,
    RetryToAll,
    /// Each proposer gets other retries, and the leader none.
    RetryToEachOther,
}

const ROUTES: [Route; 4] = [
    Route::Leader,
    Route::AnotherProposer,
    Route::RetryToAll,
    Route::RetryToEachOther,
];

/// The client offers 1 MB per second, for as long as several changes of the leader would take.
fn flood(restriction: Option<Restriction>, kinds: &[Junk], routes: &[Route]) {
    let nodes = liars(&[]);
    let mut world = cluster(&nodes);
    let mut waster = Waster::open(&mut world, CLIENT, JUNK_BYTES);
    if let Some(restriction) = restriction {
        restrict(&mut world, CLIENT, restriction);
    }
    let (decrees, began) = (kept_order(&world).len(), world.now);
    let mut ticks = 0;
    let mut waste = |world: &mut World<'_>| {
        ticks += 1;
        let sent = ticks / 4;
        let other = NodeSet::one(NodeId([1, 2, 3][sent / kinds.len() / routes.len() % 3]));
        let (to, retry) = match routes[sent / kinds.len() % routes.len()] {
            Route::Leader => (NodeSet::one(world.leader()), false),
            Route::AnotherProposer => (other, false),
            Route::RetryToAll => (world.configuration().nodes(), true),
            Route::RetryToEachOther => (other, true),
        };
        if ticks % 4 == 0 {
            waster.send(world, (kinds[sent % kinds.len()], JUNK_BYTES), to, retry);
        }
    };
    let scene = format!("{restriction:?}, {kinds:?}, {routes:?}");
    while world.now < began + T0 * 16 {
        for _ in 0..400 {
            waste(&mut world);
            pass(&mut world, MS);
        }
        let took = append(&mut world, NEIGHBOUR, &mut waste);
        assert!(took < PROMPT, "{scene}: the neighbour waits {took:?}");
        if restriction.is_none() {
            let took = append(&mut world, CLIENT, &mut waste);
            assert!(took < T0 * 8, "{scene}: its own append waits {took:?}");
        }
    }
    assert_eq!(world.regency_changes(), 0, "{scene}");
    let cost = cost_after(&world, decrees);
    let limit = ALLOWANCES.burst_bytes + restriction.map_or(ALLOWANCES.writer_bytes, |_| 0);
    let row = |rate| limit + forgiven(rate, began, &world) + cost.earned;
    // A number that another bundle has taken makes a replay of any request.
    let mut most = row(ALLOWANCES.replayed_bytes_per_s);
    // A client without room is refused whatever its sequence.
    if kinds.contains(&Junk::Refused) || kinds.contains(&Junk::Gap) && restriction.is_some() {
        most += row(ALLOWANCES.refused_bytes_per_s);
    }
    if kinds.contains(&Junk::Control) {
        most += row(ALLOWANCES.control_bytes_per_s);
    }
    assert!(cost.wasted >= limit, "{scene}: {cost:?} is no flood");
    assert!(cost.wasted <= most, "{scene}: {cost:?} exceeds {most}");
}

const RESTRICTIONS: [Option<Restriction>; 3] = [
    None,
    Some(Restriction::ReadOnly),
    Some(Restriction::Quota(1)),
];

#[test]
fn a_flood_of_each_kind_wastes_only_its_limit_and_its_rate() {
    for junk in [Junk::Refused, Junk::Gap, Junk::Replay, Junk::Control] {
        for restriction in RESTRICTIONS {
            let ((), marks) = record_marks(|| flood(restriction, &[junk], &[Route::Leader]));
            assert!(marks.times("gate.headroom_used_up") > 0);
        }
    }
}

#[test]
fn a_flood_through_other_proposers_deposes_no_leader() {
    for route in &ROUTES[1..] {
        for junk in [Junk::Refused, Junk::Gap] {
            flood(None, &[junk], &[*route]);
        }
    }
}

#[test]
fn a_flood_of_all_kinds_on_all_routes_stays_within_the_three_limits() {
    for restriction in RESTRICTIONS {
        let kinds = [Junk::Refused, Junk::Gap, Junk::Replay, Junk::Control];
        let ((), marks) = record_marks(|| flood(restriction, &kinds, &ROUTES));
        assert!(marks.times("gate.retry_not_timed") > 0);
    }
}

/// Returns the largest bundle of some appends of [`CLIENT`].
fn bundle_to_replay(world: &mut World<'_>) -> Bundle {
    world.ask(CLIENT, 8);
    pass(world, T0);
    let largest = old_bundles(world).into_iter().max_by_key(Bundle::len);
    largest.expect("the client has appended")
}

fn replay(world: &mut World<'_>, bundle: &Bundle) {
    send(world, CLIENT, bundle, NodeSet::one(NodeId(0)), false);
}

#[test]
fn a_replaying_leader_falls_within_its_allowance_and_its_victim_is_free() {
    let nodes = liars(&[(0, &[])]);
    let mut world = cluster(&nodes);
    let bundle = bundle_to_replay(&mut world);
    let (decrees, began) = (kept_order(&world).len(), world.now);
    while world.regency_changes() == 0 {
        assert!(world.now < began + SECOND, "the leader stays");
        replay(&mut world, &bundle);
        pass(&mut world, MS * 2);
    }
    pass(&mut world, T0);
    let wasted = cost_after(&world, decrees).wasted;
    let allowed = LEADERS_ALLOWANCE + forgiven(ALLOWANCES.replayed_bytes_per_s, began, &world);
    // One decree crosses the allowance, and one more is in flight meanwhile.
    let most = allowed + 2 * u64::from(BODY_BYTES_MAX);
    assert!((LEADERS_ALLOWANCE..most).contains(&wasted), "{wasted}");
    append(&mut world, CLIENT, |_| ());
    let ((), marks) = record_marks(|| {
        for _ in 0..20 {
            assert!(append(&mut world, CLIENT, |_| ()) < PROMPT);
        }
    });
    assert_eq!(marks.times("gate.headroom_used_up"), 0);
    assert_eq!(world.regency_changes(), 1);
}

/// Each append lowers the client's room, and with that its limit.
#[test]
fn appends_under_a_quota_do_not_renew_the_allowance_of_a_replaying_leader() {
    let nodes = liars(&[(0, &[])]);
    let mut world = cluster(&nodes);
    restrict(&mut world, CLIENT, Restriction::Quota(60 << 10));
    let bundle = bundle_to_replay(&mut world);
    let (decrees, began) = (kept_order(&world).len(), world.now);
    while world.regency_changes() == 0 {
        let Cost { wasted, earned } = cost_after(&world, decrees);
        let allowed = LEADERS_ALLOWANCE + forgiven(ALLOWANCES.replayed_bytes_per_s, began, &world);
        let most = allowed + 2 * earned + 2 * u64::from(BODY_BYTES_MAX);
        assert!(wasted < most, "{wasted} bytes, and the leader stays");
        for _ in 0..(24_usize << 10).div_ceil(bundle.len()) {
            replay(&mut world, &bundle);
            pass(&mut world, MS * 2);
        }
        append(&mut world, CLIENT, |_| ());
    }
}

#[test]
fn a_leader_that_replays_just_below_its_allowance_cannot_censor() {
    let nodes = liars(&[(0, &["replaying-censor"])]);
    let mut world = cluster(&nodes);
    let bundle = bundle_to_replay(&mut world);
    let (decrees, began) = (kept_order(&world).len(), world.now);
    let top_up = |world: &mut World<'_>| {
        let allowed = LEADERS_ALLOWANCE + forgiven(ALLOWANCES.replayed_bytes_per_s, began, world);
        let has_room = cost_after(world, decrees).wasted + 2 * u64::from(BODY_BYTES_MAX) < allowed;
        if has_room && world.regency_changes() == 0 && (world.now.0 / 1_000_000).is_multiple_of(4) {
            replay(world, &bundle);
        }
    };
    for _ in 0..1000 {
        top_up(&mut world);
        pass(&mut world, MS);
    }
    assert_eq!(world.regency_changes(), 0);
    let limit = ALLOWANCES.burst_bytes + ALLOWANCES.writer_bytes;
    assert!(cost_after(&world, decrees).wasted > limit * 3 / 2);
    // Rule 3 adds T0 for each of the four proposers and for the client, to a retry and a usual change.
    let took = append(&mut world, CLIENT, top_up);
    assert!((T0..T0 * (5 + 5)).contains(&took), "{took:?}");
    assert_eq!(world.regency_changes(), 1);
}

#[test]
fn a_correct_leader_orders_no_old_bundle_that_a_liar_relays() {
    let nodes = liars(&[(3, &[])]);
    let mut world = cluster(&nodes);
    // So many requests exceed the leader's room to track them.
    world.ask(CLIENT, 1500);
    while world.committed < 1500 {
        pass(&mut world, T0);
    }
    let (old, decrees) = (old_bundles(&world), kept_order(&world).len());
    for retry in [true, false, true] {
        for bundle in &old {
            let bundle = bundle.bytes();
            let relayed = Message::Submit { retry, bundle };
            world.forge(NodeId(3), NodeSet::one(NodeId(0)), &relayed);
        }
        assert!(append(&mut world, CLIENT, |_| ()) < T0);
        pass(&mut world, SECOND * 2);
    }
    assert_eq!(cost_after(&world, decrees).wasted, 0);
    assert_eq!(world.regency_changes(), 0);
}

/// The leader then fills one decree in 80 ms, which is longer than the time-out.
#[test]
fn a_liar_that_uses_up_the_empty_decrees_deposes_no_leader_with_a_short_t0() {
    let nodes = liars(&[(3, &["vote-claimer"])]);
    let mut world = cluster_with(&nodes, MS * 20);
    world.set_clients_busy(false);
    pass(&mut world, SECOND * 2);
    let before = world.decrees();
    pass(&mut world, SECOND * 2);
    assert!((10..100).contains(&world.decrees().since(before)));
    assert_eq!(world.regency_changes(), 0);
}
