//! Nodes that take too much or too little into the next epoch.

use std::cell::RefCell;
use std::sync::Arc;

use twostep_engine::machine::{Input, Machine, Record};
use twostep_engine::protocol::{DiskHistory, RestoreError, Setup};
use twostep_engine::quorum::FaultModel::{Crash, Fab};
use twostep_engine::types::{NodeId, NodeSet};
use twostep_sim::checkers::Property;
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::{Honest, NodeFactory, Restart, with_rules};
use twostep_sim::network::End;
use twostep_sim::rules::{RIGHT, RuleSet};
use twostep_sim::scenario::{Fault, FaultKind};
use twostep_sim::testing::{machines, stepped_by};
use twostep_sim::topology::client_identity;
use twostep_sim::world::{Intercept, World};

use crate::epochs::{T0, changing, finish, members, run_until, scenario};

/// The story is clean with correct nodes, and violates the property with these.
#[track_caller]
fn is_found(nodes: &dyn NodeFactory, property: Property, story: fn(&mut World<'_>)) {
    let run = |nodes| {
        let mut world = changing(scenario(Crash), &members(Fab), nodes);
        story(&mut world);
        finish(&mut world).map_err(|violation| violation.property)
    };
    assert_eq!(run(&Honest), Ok(()));
    assert_eq!(run(nodes), Err(property));
}

#[test]
fn the_learn_quorum_of_the_old_epoch_is_found() {
    let rules = RuleSet {
        learn: |_| 2,
        ..RIGHT
    };
    let nodes = machines(NodeSet::EMPTY, |setup| with_rules(setup, rules));
    is_found(&nodes, Property::Chosen, |_| {});
}

#[test]
fn a_learner_that_signs_without_the_end_is_found() {
    let nodes = machines(NodeSet::EMPTY, |setup| {
        let forgets = setup.me == NodeId(1);
        stepped_by(setup, move |replica, now, input, fx| {
            if !(forgets && matches!(input, Input::Epoch(_))) {
                replica.step(now, input, fx);
            }
        })
    });
    is_found(&nodes, Property::Ending, |_| {});
}

/// No snapshot repairs node 1 before the end, and without node 3 the certificates need it.
#[test]
fn a_diverged_learner_signs_the_end_that_others_name() {
    let mut scenario = scenario(Fab);
    scenario.limits.snapshot_every = 1000;
    let what = FaultKind::Corrupt { node: NodeId(1) };
    scenario.faults.push(Fault { at: 2, what });
    let mut world = World::new(scenario, 1, &Honest, false);
    run_until(&mut world, |world| world.committed > 12);
    world.stop(NodeId(3)).unwrap();
    world.reconfigure(&members(Fab));
    finish(&mut world).unwrap();
}

/// Two new nodes repeat that they are ready, and nobody hears the third one.
#[test]
fn a_ready_counts_once() {
    let mut world = changing(scenario(Crash), &members(Fab), &Honest);
    world.add_intercept(Intercept {
        from: vec![End::Client(3)],
        to: (0..3).map(NodeId).map(End::Node).collect(),
        kind: "Submit".to_owned(),
        times: u32::MAX,
        copies: 0,
    });
    assert_eq!(world.run(T0 * 10, |world| world.end().is_some()), Ok(false));
    world.clear_intercepts();
    finish(&mut world).unwrap();
}

/// A learner believes that it has promised nothing in its next epoch, even without its disk.
struct AlwaysBorn;

impl NodeFactory for AlwaysBorn {
    fn without_state(&self, mut setup: Setup) -> Box<dyn Machine> {
        setup.disk_history = DiskHistory::Fresh;
        Honest.without_state(setup)
    }
}

#[test]
fn a_node_that_is_born_without_its_journal_is_found() {
    is_found(&AlwaysBorn, Property::Durability, |world| {
        run_until(world, |world| !world.changes());
        world.restart(NodeId(1), DiskFate::AllLost, T0).unwrap();
        // Otherwise the learners would tell it of its votes in time.
        world.lose(&[0, 2, 3], 1, "SeenVotes", u32::MAX);
        // The story goes on until this cut ends.
        world.cut(NodeSet::EMPTY, NodeSet::EMPTY, T0 * 20);
    });
}

/// A node restarts with the journal that it had at its first restart.
#[derive(Default)]
struct OldJournal(RefCell<Option<Vec<Record>>>);

impl NodeFactory for OldJournal {
    fn restored(&self, mut restart: Restart<'_>) -> Result<Box<dyn Machine>, RestoreError> {
        restart.records = self.0.borrow_mut().get_or_insert(restart.records).clone();
        Honest.restored(restart)
    }
}

#[test]
fn votes_of_the_old_epoch_are_not_restored() {
    is_found(&OldJournal::default(), Property::Durability, |world| {
        run_until(world, |world| world.end() == Some(world.decrees()));
        world.restart(NodeId(1), DiskFate::Kept, T0 / 4).unwrap();
        run_until(world, |world| !world.has_faults());
        world.restart(NodeId(1), DiskFate::Kept, T0).unwrap();
    });
}

/// The list of node 3 has revoked the client, and the order has not.
#[test]
fn a_learner_goes_by_the_order_and_not_by_the_list_of_its_node() {
    let nodes = machines(NodeSet::EMPTY, |setup| {
        if setup.me == NodeId(3) {
            let mut list = (*setup.verifier.directory()).clone();
            assert!(list.revoke(client_identity(0).public().client_id()));
            list.count_change();
            setup.verifier.update(&Arc::new(list));
        }
        Honest.machine(setup)
    });
    let mut world = World::new(scenario(Fab), 1, &nodes, false);
    run_until(&mut world, |world| world.executed_by(NodeId(3)).0 > 5);
    finish(&mut world).unwrap();
}
