//! A node that has reached the end of its epoch no longer knows the newest state.

use std::cell::RefCell;
use std::rc::Rc;

use twostep_engine::machine::{Effects, Input, Machine, To};
use twostep_engine::message::Message;
use twostep_engine::quorum::FaultModel::Crash;
use twostep_engine::types::{ClientId, Decree, NodeSet, Party};
use twostep_sim::pass_on;
use twostep_sim::testing::{machines, stepped_by};

use crate::epochs::{T0, changing, members, run_until, scenario};

#[test]
fn neither_a_frontier_nor_a_lease_outlives_the_epoch() {
    let answers = Rc::new(RefCell::new(Answers::default()));
    let nodes = machines(NodeSet::EMPTY, |setup| {
        let (answers, mut number) = (Rc::clone(&answers), 0);
        stepped_by(setup, move |replica, now, input, outer| {
            let answers = &mut *answers.borrow_mut();
            let fx = &mut Counting { outer, answers };
            let reads = matches!(input, Input::Message { .. });
            replica.step(now, input, fx);
            if reads {
                number += 1;
                replica.step(now, fresh_query(number), fx);
            }
        })
    });
    let mut scenario = scenario(Crash);
    scenario.tuning.read_lease = Some(T0 / 2);
    let mut world = changing(scenario, &members(Crash), &nodes);
    run_until(&mut world, |world| world.end() == Some(world.decrees()));
    // The nodes do not hear whether the next epoch has begun.
    (0..3).for_each(|node| world.lose(&[0, 1, 2], node, "Checkpoint", u32::MAX));
    world.run(T0 / 4, |_| false).unwrap();
    let before = answers.take();
    assert!(before.frontiers > 0 && before.newest > 0, "{before:?}");
    world.run(T0, |_| false).unwrap();
    let after = answers.take();
    assert!(after.others > 0);
    assert_eq!((after.frontiers, after.newest), (0, 0));
}

fn fresh_query(number: u64) -> Input<'static> {
    let message = Message::Query {
        number,
        floor: Decree::NONE,
        fresh: true,
        question: b"?",
    };
    let from = Party::Client(ClientId([7; 16]));
    Input::Message { from, message }
}

#[derive(Debug, Default)]
struct Answers {
    frontiers: usize,
    /// Those that the leader gave with its lease.
    newest: usize,
    others: usize,
}

struct Counting<'a> {
    outer: &'a mut dyn Effects,
    answers: &'a mut Answers,
}

impl Effects for Counting<'_> {
    pass_on!(store, deliver, ask, observe);

    fn send(&mut self, to: To, message: &Message<'_>) {
        match message {
            Message::Frontier { .. } => self.answers.frontiers += 1,
            Message::Answer { newest: true, .. } => self.answers.newest += 1,
            Message::Answer { .. } => self.answers.others += 1,
            _ => self.outer.send(to, message),
        }
    }
}
