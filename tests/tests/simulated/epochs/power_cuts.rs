//! The power fails after each record around a birth.

use twostep_engine::quorum::FaultModel::{self, Crash, Fab, Lean};
use twostep_engine::types::NodeId;
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;
use twostep_sim::membership::Membership;

use crate::epochs::{T0, changing, finish, members, replaced, run_until, scenario};

#[test]
#[ignore = "in .ci/run"]
fn the_power_of_one_node_may_fail_at_each_record() {
    cut_at_each_record(Lean, &replaced(Lean), &[0]);
    cut_at_each_record(Crash, &members(Lean), &[1]);
}

#[test]
fn the_power_of_all_nodes_may_fail_at_each_record() {
    cut_at_each_record(Crash, &replaced(Crash), &[0, 1, 2, 3]);
    cut_at_each_record(Fab, &members(Crash), &[1, 0, 2, 3, 4, 5]);
}

/// One run for each write of the first victim, up to its twelfth record in the next epoch.
fn cut_at_each_record(model: FaultModel, next: &Membership, victims: &[u16]) {
    twostep_crypto::remember_signatures();
    let (watched, mut last) = (NodeId(victims[0]), Some((0, 0)));
    while last < Some((1, 12)) {
        let mut world = changing(scenario(model), next, &Honest);
        run_until(&mut world, |world| world.journal_of(watched) > last);
        last = world.journal_of(watched);
        println!("mode {model}: the power fails at {last:?}");
        for node in victims {
            world.restart(NodeId(*node), DiskFate::Torn, T0).unwrap();
        }
        finish(&mut world).unwrap();
    }
}
