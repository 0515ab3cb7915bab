//! Nodes sign and verify for leader changes and checkpoints only. Under steady load no other count
//! of signatures grows, also after a leader change (protocol.md section 3).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use twostep_engine::machine::signature_counts::SignatureCounts;
use twostep_engine::machine::{Effects, Input, Machine};
use twostep_engine::protocol::Replica;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, Time};
use twostep_sim::factory::replica;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT_NS, limits, machines, open_sessions};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

const K: u64 = 8;

/// A replica that the test can look into while the world steps it.
struct Shared(Rc<RefCell<Replica>>);

impl Machine for Shared {
    fn step(&mut self, now: Time, input: Input<'_>, fx: &mut dyn Effects) {
        self.0.borrow_mut().step(now, input, fx);
    }

    fn deadline(&self) -> Option<Time> {
        self.0.borrow().deadline()
    }
}

fn without_checkpoints(signatures: SignatureCounts) -> SignatureCounts {
    SignatureCounts {
        checkpoints: 0,
        ..signatures
    }
}

fn call(world: &mut World<'_>, calls: u64) {
    let goal = world.committed + calls;
    world.ask(0, calls);
    let done = |world: &World<'_>| world.committed == goal;
    assert!(world.run(Duration::MAX, done).expect("clean"));
    let quiet = world.scenario.tuning.t0 * 4;
    world.run(quiet, |_| false).expect("clean");
}

#[test]
fn steady_load_makes_and_checks_signatures_of_checkpoints_only() {
    let replicas: RefCell<Vec<Rc<RefCell<Replica>>>> = RefCell::default();
    let cast = machines(NodeSet::EMPTY, |setup| {
        let replica = Rc::new(RefCell::new(replica(setup)));
        replicas.borrow_mut().push(Rc::clone(&replica));
        Box::new(Shared(replica))
    });
    // What each node but the first leader signed and verified.
    let signatures = || -> Vec<(SignatureCounts, SignatureCounts)> {
        let replicas = replicas.borrow();
        let reports = replicas[1..].iter().map(|node| node.borrow().report());
        reports
            .map(|report| (report.made, report.checked))
            .collect()
    };
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    // Snapshots have a cost of their own, which this test does not measure.
    scenario.limits = limits(2 * K, K, 1024 * K);
    // The call reaches the next leader before anybody suspects this one.
    scenario.clients.retry = scenario.tuning.t0 / 2;
    scenario.clients.retry_max = scenario.tuning.t0 / 2;
    let mut world = World::new(scenario, 1, &cast, false);
    open_sessions(&mut world);
    let none = SignatureCounts::default();
    let open = SignatureCounts { bundles: 1, ..none };
    for (made, checked) in signatures() {
        assert_eq!((made, checked), (none, open), "only an Open is signed");
    }

    world.stop(NodeId(0)).expect("clean");
    call(&mut world, 1);
    let after_change = signatures();
    for (node, (made, checked)) in (1..).map(NodeId).zip(&after_change) {
        let proposes = node < NodeId(4);
        assert_eq!(made.votes, u64::from(proposes), "{node:?}: {made:?}");
        assert_eq!(made.reports, 1, "{node:?}: {made:?}");
        let leads = node == NodeId(1);
        let reports = if leads { 5 } else { 0 };
        assert_eq!(checked.reports, reports, "{node:?}: {checked:?}");
        let vouchers = if leads { 0 } else { 5 };
        assert_eq!(checked.vouchers, vouchers, "{node:?}: {checked:?}");
        assert_eq!(checked.votes > 0, proposes, "{node:?}: {checked:?}");
        assert!(leads || checked.proofs >= 3, "{node:?}: {checked:?}");
        // The call was retried, signed: proposers check it when it comes, acceptors before they
        // vote.
        assert!(checked.bundles > open.bundles, "{node:?}: {checked:?}");
    }

    let (first, low) = (world.decrees(), world.certified);
    call(&mut world, 10 * K);
    let checkpoints = (world.certified.0 - low.0) / K;
    assert_eq!(world.decrees(), Decree(first.0 + 10 * K));
    assert_eq!(checkpoints, 10);
    for (node, (before, after)) in (1..)
        .map(NodeId)
        .zip(after_change.into_iter().zip(signatures()))
    {
        let rest = |(made, checked)| (without_checkpoints(made), without_checkpoints(checked));
        assert_eq!(rest(before), rest(after), "{node:?}");
        let (made, checked) = (
            after.0.checkpoints - before.0.checkpoints,
            after.1.checkpoints - before.1.checkpoints,
        );
        let learns = u64::from(node < NodeId(4));
        assert_eq!(made, checkpoints * learns, "{node:?}");
        // Three learners are up, and all three make a certificate.
        assert_eq!(checked, checkpoints * 3, "{node:?}");
    }
}
