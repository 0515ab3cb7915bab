//! How soon clients are served: those whom leaders ignore, and all of them after a long partition
//! (protocol.md section 4).

use std::time::Duration;

use twostep_crypto::{MacKey, authenticator_key};
use twostep_engine::machine::Event;
use twostep_engine::message::Message;
use twostep_engine::message::batch::{BundleWriter, RequestKind};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, SessionId};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT, UNIT_NS, limits, nodes, open_sessions, operation, session};
use twostep_sim::topology::{Topology, client_identity};
use twostep_sim::world::{Observation, World};

const T0: Duration = Duration::from_millis(100);
const WINDOW: u64 = 16;
const CLIENTS: usize = 4;

fn scenario(f: usize, topology: Topology) -> Scenario {
    let mut scenario = Scenario::unit(FaultModel::Fab, f, topology, UNIT_NS);
    scenario.tuning.t0 = T0;
    scenario.limits = limits(WINDOW, WINDOW / 2, WINDOW / 2);
    scenario.clients.count = CLIENTS;
    scenario.clients.retry = T0;
    // One retry must be enough: later ones come too late.
    scenario.clients.retry_max = T0 * 1000;
    scenario
}

/// How long it takes until every client has its session if the first f leaders ignore the Opens of
/// half of them. With `others_call`, the other clients keep calling meanwhile.
fn ignored_for(f: usize, topology: Topology, others_call: bool) -> Duration {
    let ignored =
        |client: &usize| client_identity(*client).public().client_id().0[0].is_multiple_of(2);
    let count = (0..CLIENTS).filter(ignored).count();
    assert!((1..CLIENTS).contains(&count), "some, not all");
    let liar = |node| ByzantineNode::new(node, &["censoring-leader"]);
    let liars = u16::try_from(f).expect("few nodes");
    let liars = ByzantineNodes::new((0..liars).map(liar).collect(), 1);
    let mut world = World::new(scenario(f, topology), 1, &liars, false);
    world.set_clients_busy(others_call);
    let start = world.now;
    let open = world.run(T0 * 1000, World::sessions_open).expect("clean");
    assert!(open, "f = {f}: never served");
    world.now.since(start)
}

#[test]
fn an_ignored_client_is_served_within_one_retry_and_one_time_out_per_leader() {
    for f in [1, 2] {
        for topology in [Topology::Shared, Topology::Separate] {
            for others_call in [false, true] {
                let took = ignored_for(f, topology, others_call);
                let leaders = u32::try_from(f + 1).expect("few faults");
                let (retry, timeout) = (T0, T0);
                let bound = leaders * (retry + timeout + UNIT * 6);
                let case = format!("f = {f}, {topology:?}, others call: {others_call}");
                assert!(took > retry, "{case}: {took:?}, so nobody was ignored");
                assert!(took <= bound, "{case}: {took:?} is above {bound:?}");
            }
        }
    }
}

#[test]
fn time_outs_fall_back_after_a_long_partition() {
    let mut world = World::new(scenario(1, Topology::Shared), 1, &Honest, false);
    let open = world.run(Duration::MAX, World::sessions_open);
    assert!(open.expect("clean"));
    // Three proposers stay together and change leaders, but three acceptors are too few to follow
    // any.
    let lasting = T0 * 200;
    world.cut(nodes(0..3), nodes(3..6), lasting);
    world.cut(nodes(3..6), nodes(0..3), lasting);
    world.keep_observed();
    world.run(lasting, |_| false).expect("clean");
    let mut timeouts = [T0; 4];
    follow(&mut world, &mut timeouts);
    let longest = timeouts.iter().max().expect("four proposers");
    assert_eq!(*longest, T0 * 64, "Tmax is reached");

    let decrees = world.decrees();
    let served = |world: &World<'_>| world.decrees().since(decrees) >= 8 * WINDOW;
    let served = world.run(T0 * 1000, served).expect("clean");
    assert!(served, "the order goes on");
    follow(&mut world, &mut timeouts);
    assert_eq!(timeouts, [T0; 4], "T0 again, at every proposer");
}

/// Updates the proposers' time-outs from what was observed.
fn follow(world: &mut World<'_>, timeouts: &mut [Duration; 4]) {
    for seen in world.take_observed() {
        if let Observation::Event(NodeId(node), Event::Timeout { timeout }) = seen.what {
            timeouts[usize::from(node)] = timeout;
        }
    }
    world.keep_observed();
}

/// A bundle that a lying proposer forwards as a client's retry.
#[derive(Clone, Copy, Debug)]
enum Junk {
    Replayed,
    /// Signed and new, but the leader does not get it.
    KeptFromTheLeader,
    /// With tags that only some nodes can verify.
    Tagged,
    /// Signed, for a session that cannot exist yet.
    OfNoSession,
}

#[test]
fn a_proposer_cannot_depose_the_leader_by_forwarding_junk() {
    let kinds = [
        Junk::Replayed,
        Junk::KeptFromTheLeader,
        Junk::Tagged,
        Junk::OfNoSession,
    ];
    for (topology, model) in [
        (Topology::Shared, FaultModel::Fab),
        (Topology::Separate, FaultModel::Fab),
        (Topology::Shared, FaultModel::Crash),
    ] {
        for junk in kinds {
            forward(junk, topology, model);
        }
    }
}

/// The last proposer forwards junk again and again while the client calls now and then: the leader
/// stays.
fn forward(junk: Junk, topology: Topology, model: FaultModel) {
    let mut scenario = scenario(1, topology);
    scenario.model = model;
    let mut world = World::new(scenario, 1, &Honest, false);
    open_sessions(&mut world);
    let proposers: NodeSet = world.configuration().proposers().iter().copied().collect();
    let liar = proposers.iter().last().expect("some proposer");
    let leader = NodeSet::one(NodeId(0));
    let others = proposers.minus(leader).minus(NodeSet::one(liar));
    for round in 0..20 {
        let to = match junk {
            Junk::Replayed if round == 0 => proposers,
            Junk::Tagged | Junk::OfNoSession => proposers,
            Junk::Replayed | Junk::KeptFromTheLeader => others,
        };
        let bundle = junk_bundle(&world, junk, round);
        world.allow(&bundle);
        let message = Message::Submit {
            retry: true,
            bundle: &bundle,
        };
        world.forge(liar, to, &message);
        let committed = world.committed;
        world.ask(0, 1);
        world.run(T0 * 3, |_| false).expect("clean");
        let case = format!("{junk:?}, {topology:?}, {model:?}, round {round}");
        assert_eq!(world.regency_changes(), 0, "{case}");
        assert_eq!(world.committed, committed + 1, "{case}");
    }
}

fn junk_bundle(world: &World<'_>, junk: Junk, round: u64) -> Vec<u8> {
    let (scope, client) = (world.configuration().scope(), client_identity(0));
    let (session, kind) = match junk {
        Junk::OfNoSession => (session(u64::MAX, 0), RequestKind::Operation),
        Junk::Tagged => (session(1, 0), RequestKind::Operation),
        Junk::Replayed | Junk::KeptFromTheLeader => {
            (SessionId::opening(Decree::NONE), RequestKind::Open)
        }
    };
    let nonce = match junk {
        Junk::Replayed => 7_777,
        _ => 8_888 + round,
    };
    let mut writer = BundleWriter::new(client.public().client_id());
    let mut request = operation(session, nonce, b"");
    request.kind = kind;
    assert!(writer.push(&request));
    let bytes = match (junk, world.scenario.model) {
        (_, FaultModel::Crash) => writer.finish_bare(&scope),
        (Junk::Tagged, _) => {
            // Only the leader can verify it.
            let leader = world.configuration().member(NodeId(0)).expect("a member");
            let id = client.public().client_id();
            let key = authenticator_key(&scope, &client, &leader.public, id, NodeId(0));
            let mut keys = vec![MacKey::from_bytes([0; 32]); world.configuration().voting().len()];
            keys[0] = key.expect("no key is weak");
            writer.finish_mac(&scope, &keys)
        }
        _ => writer.finish_signed(&scope, client.signing()),
    };
    bytes.to_vec()
}
