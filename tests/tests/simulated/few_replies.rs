//! On a LAN, f+1 learners reply to a decree with many clients (protocol.md section 5.2).

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_sim::factory::Honest;
use twostep_sim::network::End;
use twostep_sim::world::{Intercept, World};

use super::lan::{MS, SECOND, lan, pass};

const CLIENTS: usize = 40;

#[test]
fn a_learner_that_votes_but_never_replies_costs_no_more_retries_than_there_are_clients() {
    let scenario = lan(FaultModel::Lean, CLIENTS, 1);
    let retry = scenario.clients.retry;
    let mut world = World::new(scenario, 1, &Honest, false);
    pass(&mut world, MS * 300);
    for kind in ["Replies", "RepliesDigest", "Found"] {
        world.add_intercept(Intercept {
            from: vec![End::Node(NodeId(2))],
            to: (0..CLIENTS).map(End::Client).collect(),
            kind: kind.to_owned(),
            times: u32::MAX,
            copies: 0,
        });
    }
    world.keep_observed();
    pass(&mut world, SECOND);
    let times = world.take_times();
    let retried = times.iter().filter(|took| **took > retry / 4).count();
    assert!(
        (1..=CLIENTS).contains(&retried),
        "{retried} of {}",
        times.len()
    );
    assert!(times.len() > 20 * CLIENTS, "{}", times.len());
}
