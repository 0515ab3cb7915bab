//! The value of a batch does not cover its authenticators. So correct nodes may differ on them, and must
//! still agree on all else (lean.md, "Trusted clients"; protocol.md section 5.4).

use std::collections::VecDeque;
use std::time::Duration;

use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::machine::{Input, Machine, Question};
use twostep_engine::message::Message;
use twostep_engine::message::batch::{Batch, Bundle, BundleWriter};
use twostep_engine::protocol::Setup;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{ClientId, Decree, NodeId, NodeSet, Party, Timestamp};
use twostep_net::pool::{Body, Pool};
use twostep_sim::byzantine::bad_signature::with_bad_signature;
use twostep_sim::byzantine::clients::ByzantineClient;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{
    UNIT_NS, limits, machines, nodes, open_sessions, operation, session, stepped_by,
};
use twostep_sim::topology::{Topology, client_identity, configuration};
use twostep_sim::world::World;

const T0: Duration = Duration::from_millis(40);
/// The place of a client that the nodes trust.
const TRUSTED: usize = 1;

fn scenario(f: usize) -> Scenario {
    let mut scenario = Scenario::unit(FaultModel::Lean, f, Topology::Shared, UNIT_NS);
    scenario.tuning.t0 = T0;
    scenario.clients.count = 2;
    (scenario.clients.retry, scenario.clients.retry_max) = (T0 * 2, T0 * 4);
    scenario.clients.deadline = T0 * 10_000;
    scenario
}

/// Whether 40 more calls end, and all learners get their decrees.
fn serves(world: &mut World<'_>) -> bool {
    let enough = world.committed + 40;
    let served = world.run(T0 * 100, |world| world.committed >= enough);
    let (top, learners) = (world.decrees(), world.correct_learners());
    let all = |world: &World<'_>| learners.iter().all(|node| world.executed_by(node) >= top);
    served.expect("clean") && world.run(T0 * 10, all).expect("clean")
}

/// Correct nodes. When the trusted client sends `node` a bundle that is no Open, it has a bad signature and
/// good tags for the nodes that `good` returns, if any.
fn spoiling(
    setup: Setup,
    mut good: impl FnMut(NodeId, bool) -> Option<NodeSet> + 'static,
) -> Box<dyn Machine> {
    let (configuration, me) = (setup.configuration.clone(), setup.me);
    let (identity, scope) = (client_identity(TRUSTED), configuration.scope());
    let trusted = Party::Client(identity.public().client_id());
    stepped_by(setup, move |replica, now, input, fx| {
        let Input::Message {
            from,
            message: Message::Submit { retry, bundle },
        } = input
        else {
            return replica.step(now, input, fx);
        };
        let parsed = Bundle::parse(
            Body::from_vec(bundle.to_vec()),
            &scope,
            configuration.limits(),
        );
        let parsed = parsed.expect("clients make well-formed bundles");
        let opens = parsed.view().requests().any(|one| one.session.is_opening());
        let good = (from == trusted && !opens)
            .then(|| good(me, retry))
            .flatten();
        let spoilt =
            good.and_then(|good| with_bad_signature(&configuration, &identity, &parsed, good));
        let bundle = spoilt.as_deref().unwrap_or(bundle);
        let message = Message::Submit { retry, bundle };
        replica.step(now, Input::Message { from, message }, fx);
    })
}

/// With the leader's tag alone nobody else votes. With two tags half of the acceptors do. With three the decree
/// is decided, and the fourth learner needs its body.
#[test]
fn one_bad_signature_does_not_stop_the_order_whichever_tags_are_good() {
    for others in 0..8 {
        let good = nodes((0..4).filter(|node| *node == 0 || (others >> (node - 1)) & 1 == 1));
        let factory = machines(NodeSet::EMPTY, move |setup| {
            let mut good = Some(good);
            spoiling(setup, move |node, _| good.take_if(|_| node == NodeId(0)))
        });
        let mut world = World::new(scenario(1), 1, &factory, false);
        open_sessions(&mut world);
        world.set_clients_busy(true);
        assert!(serves(&mut world), "{good:?}");
        assert_eq!(world.regency_changes() > 0, good.len() < 3, "{good:?}");
        for node in (0..4).map(NodeId) {
            world.restart(node, DiskFate::Kept, T0).expect("clean");
        }
        assert!(serves(&mut world), "{good:?}, after a restart");
    }
}

#[test]
fn a_client_that_keeps_lying_does_not_depose_each_leader() {
    let factory = machines(NodeSet::EMPTY, |setup| {
        spoiling(setup, |node, retry| (!retry).then_some(NodeSet::one(node)))
    });
    let mut world = World::new(scenario(1), 1, &factory, false);
    open_sessions(&mut world);
    world.set_clients_busy(true);
    assert!((0..5).all(|_| serves(&mut world)));
    assert_eq!(world.regency_changes(), 1);
}

#[test]
fn a_retry_that_the_leader_cannot_verify_deposes_nobody() {
    let factory = machines(NodeSet::EMPTY, |setup| {
        spoiling(setup, |_, _| Some(nodes([1, 2, 3])))
    });
    let mut world = World::new(scenario(1), 1, &factory, false);
    open_sessions(&mut world);
    world.ask(TRUSTED, 1);
    assert_eq!(world.run(T0 * 40, |_| false), Ok(false));
    assert_eq!((world.committed, world.regency_changes()), (0, 0));
}

#[test]
fn with_two_faults_no_leader_proposes_a_bad_signature() {
    let mut scenario = scenario(2);
    let (client, strategy) = (TRUSTED, "bad-signature");
    scenario.byzantine_clients = vec![ByzantineClient { client, strategy }];
    let mut world = World::new(scenario, 1, &Honest, false);
    assert!(serves(&mut world));
    assert!(world.lies()[strategy].received > 0);
    assert_eq!(world.regency_changes(), 0);
}

#[test]
fn a_leader_that_pads_tags_does_not_keep_snapshots_from_being_certified() {
    let mut scenario = scenario(1);
    (scenario.limits.window, scenario.limits.checkpoint_every) = (8, 2);
    scenario.limits.snapshot_every_bytes = 16 << 10;
    scenario.byzantine_nodes = vec![ByzantineNode::new(0, &["tag-padder"])];
    let liars = ByzantineNodes::new(scenario.byzantine_nodes.clone(), 1);
    let mut world = World::new(scenario, 1, &liars, false);
    // A decree counts 200 bytes at least, so a snapshot is due after 82 at most.
    for _ in 0..5 {
        let (newest, due) = (world.snapshot, world.snapshot.plus(100));
        let done = |world: &World<'_>| world.snapshot > newest || world.decrees() > due;
        assert_eq!(world.run(T0 * 100, done), Ok(true));
        assert!(world.snapshot > newest, "no snapshot after {newest}");
    }
    assert_eq!(world.regency_changes(), 0);
}

/// Executes 1,000 decrees whose bundles have this many tags. Returns the decrees of the images, and the first
/// page of the stream.
fn images_and_page(configuration: &Configuration, tags: usize) -> (Vec<Decree>, Vec<u8>) {
    let (scope, client) = (configuration.scope(), ClientId([1; 16]));
    let mut writer = BundleWriter::new(client);
    assert!(writer.push(&operation(session(1, 0), 1, b"x")));
    let mut bytes = writer.finish_mac(&scope, &[]).to_vec();
    bytes[5..7].copy_from_slice(&u16::try_from(tags * 16).expect("few").to_le_bytes());
    bytes.resize(bytes.len() + tags * 16, 0);
    let bundle = Bundle::parse(Body::from_vec(bytes), &scope, configuration.limits());
    let bundles = &mut VecDeque::from([bundle.expect("well-formed")]);
    let batch = Batch::assemble(Timestamp(1), &Pool::default(), &scope, bundles, usize::MAX);
    let mut executor = Executor::new(configuration, KeyValue::new());
    executor.keep_stream(64 << 20);
    let imaged = |decree: &Decree| executor.execute(*decree, &batch).imaged;
    let images = (1..=1000).map(Decree).filter(imaged).collect();
    // From decree 1 at offset 0, until decree 1,000.
    let question = b"\0twostep/stream\0\x01\x00\xe8\x07".to_vec();
    let Some(Input::Answered {
        reply: Some(page), ..
    }) = executor.answer(&Question::Query {
        client,
        number: 1,
        question,
    })
    else {
        panic!("an executor answers for the stream");
    };
    (images, page.to_vec())
}

#[test]
fn only_in_version_1_do_images_and_pages_depend_on_tags() {
    let mut limits = limits(8, 2, 1 << 20);
    limits.snapshot_every_bytes = 16 << 10;
    let cluster = || configuration(FaultModel::Fab, 1, Topology::Shared, limits).expect("valid");
    let [old, new] = [1, 2].map(|version| cluster().with_version(version));
    let usual = images_and_page(&old, 6);
    assert!(!usual.0.is_empty());
    assert_eq!(images_and_page(&new, 6), usual);
    assert_eq!(images_and_page(&new, 40), usual);
    let padded = images_and_page(&old, 40);
    assert!(padded.0 != usual.0 && padded.1 != usual.1);
}
