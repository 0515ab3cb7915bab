//! A leader that proposes another batch to every node, for every decree of the window, and then
//! stops. No decree can be learned in its regency; one leader change heals the whole window at once
//! (protocol.md section 6, L9 and L10).

use std::cell::RefCell;
use std::rc::Rc;

use twostep_engine::machine::{Event, Input, Machine};
use twostep_engine::message::Message;
use twostep_engine::message::batch::{Batch, Malformed};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, Regency};
use twostep_net::pool::Body;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{
    UNIT, UNIT_NS, limits, machines, open_sessions, propose, session, signed_batch, stepped_by,
};
use twostep_sim::topology::Topology;
use twostep_sim::world::{Observation, Observed, World};

const LIAR: NodeId = NodeId(0);

/// Poisons the window and stops the leader. Returns how many message delays lie between the next
/// leader's proof of leadership and the moment when the learners know the whole window.
///
/// With `bound`, all acceptors but the next leader get the same value, the client's first request.
/// So it binds, and the next leader must fetch its body. Without `bound` nothing binds.
fn healed_after(window: u64, bound: bool) -> u64 {
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    scenario.limits = limits(window, window / 2, window / 2);
    // The call reaches the next leader before anybody suspects this one.
    scenario.clients.retry = scenario.tuning.t0 / 2;
    scenario.clients.retry_max = scenario.tuning.t0 / 2;
    let first_body: Rc<RefCell<Option<Body>>> = Rc::default();
    let cast = machines(NodeSet::one(LIAR), |setup| -> Box<dyn Machine> {
        let first = Rc::clone(&first_body);
        stepped_by(setup, move |replica, now, input, fx| {
            if let Input::Message {
                message: Message::Propose { body, .. },
                ..
            } = &input
            {
                first.borrow_mut().get_or_insert_with(|| body.clone());
            }
            replica.step(now, input, fx);
        })
    });
    let mut world = World::new(scenario, 1, &cast, false);
    open_sessions(&mut world);
    let first = world.decrees().next();
    assert_eq!(world.certified, Decree::NONE, "the window begins at 0");

    world.keep_observed();
    let configuration = world.configuration().clone();
    let batch = |copies| signed_batch(&configuration, session(1_000_000, 0), 1, copies);
    let batches: Vec<Batch> = (1..=5).map(batch).collect();
    let opened = first_body.take().expect("decree 1 was proposed");
    let (scope, limits) = (configuration.scope(), configuration.limits());
    let opened = Batch::parse::<Malformed>(opened, &scope, limits, |_, _| Ok(()));
    let opened = opened.expect("well-formed");
    for decree in first.0..=window {
        for (node, own) in (1..=5).zip(&batches) {
            let batch = if bound && node > 1 { &opened } else { own };
            let to = NodeSet::one(NodeId(node));
            world.forge(LIAR, to, &propose(0, decree, batch));
        }
    }
    let learned = world.run(UNIT * 10, |world| world.decrees() >= first);
    assert!(!learned.expect("clean"), "nothing is learned");
    let voted = world.take_observed();
    let votes = voted
        .iter()
        .filter(|seen| matches!(seen.what, Observation::Event(_, Event::Voted { .. })));
    let decrees = usize::try_from(window - first.0 + 1).expect("small");
    assert_eq!(votes.count(), 5 * decrees, "every acceptor voted");
    world.stop(LIAR).expect("clean");

    world.ask(0, 1);
    let committed = world.run(UNIT * 20_000, |world| world.committed == 1);
    assert!(committed.expect("clean"), "it goes on");
    measure(&world.take_observed(), Decree(window))
}

fn measure(observed: &[Observed], last: Decree) -> u64 {
    let (mut proved, mut learned) = (None, None);
    for Observed { at, what } in observed {
        match what {
            Observation::Event(node, Event::Regency { regency }) => {
                assert_eq!(*regency, Regency(1), "one leader change, no more");
                if *node == NodeId(1) {
                    proved.get_or_insert(*at);
                }
            }
            Observation::Event(_, Event::Learned { decree, .. }) if *decree <= last => {
                learned = learned.max(Some(*at));
            }
            _ => {}
        }
    }
    let end = learned.expect("the window was learned");
    (end.0 - proved.expect("the next one led").0) / UNIT_NS
}

#[test]
fn one_leader_change_heals_a_poisoned_window_in_four_message_delays() {
    for window in [8, 64, 256] {
        assert_eq!(healed_after(window, false), 4, "W = {window}");
    }
}

#[test]
fn bodies_that_must_be_fetched_take_two_more() {
    for window in [8, 64, 256] {
        assert_eq!(healed_after(window, true), 6, "W = {window}");
    }
}
