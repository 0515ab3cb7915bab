//! Which bodies a new leader sends again (protocol.md section 3, "Leader").

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

/// Node 0 proposes one call and stops. No vote for it arrives, so no learner has acknowledged it.
/// Returns the first proposals of the next leader for it.
fn proposed_again(misses_it: Option<u16>) -> Vec<String> {
    let scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, 1_000_000);
    let mut world = World::new(scenario, 1, &Honest, true);
    let long = Duration::from_secs(30);
    world.set_clients_busy(false);
    assert_eq!(world.run(long, World::sessions_open), Ok(true));
    world
        .run(Duration::from_millis(20), |_| false)
        .expect("clean");
    let Decree(before) = world.decrees();
    for node in 0..4 {
        world.lose(&[0, 1, 2, 3], node, "Accepted", u32::MAX);
    }
    if let Some(node) = misses_it {
        world.lose(&[0], node, "Propose", u32::MAX);
    }
    world.ask(0, 1);
    world
        .run(Duration::from_millis(4), |_| false)
        .expect("clean");
    world.stop(NodeId(0)).expect("clean");
    assert_eq!(world.run(long, |it| it.regency_changes() > 0), Ok(true));
    world.clear_intercepts();
    assert_eq!(world.run(long, |it| it.unresolved() == 0), Ok(true));
    assert_eq!(world.regency_changes(), 1);
    let proposal = format!(": Propose r1 d{} ", before + 1);
    let lines = world.take_lines().into_iter().map(|line| line.text);
    lines
        .filter(|text| text.starts_with("n1 → ") && text.contains(&proposal))
        .collect()
}

fn gets_body(lines: &[String], node: &str) -> bool {
    let first = lines.iter().find(|text| text.contains(node));
    !first.expect("each acceptor gets it").ends_with("(0 B)")
}

#[test]
fn a_new_leader_sends_a_body_only_to_acceptors_that_have_not_reported_it() {
    let lines = proposed_again(None);
    assert!(
        !gets_body(&lines, "n2:") && !gets_body(&lines, "n3:"),
        "{lines:?}"
    );
    let lines = proposed_again(Some(3));
    assert!(
        !gets_body(&lines, "n2:") && gets_body(&lines, "n3:"),
        "{lines:?}"
    );
}
