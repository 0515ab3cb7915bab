//! Clusters in the layout of `twostep testnet --separate-learners`.

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_sim::__private::{Layout, ScenarioInLayout, draw_mixed};
use twostep_sim::factory::Honest;
use twostep_sim::membership::Membership;
use twostep_sim::scenario::{Mix, Scenario};
use twostep_sim::testing::{UNIT_NS, open_sessions};
use twostep_sim::topology::Topology;

fn drawn_from(first: u64) -> impl Iterator<Item = (u64, ScenarioInLayout)> {
    let all = (first..first + 2000).map(|seed| (seed, draw_mixed(&Mix::default(), seed)));
    all.filter(|(_, drawn)| drawn.layout == Layout::SeparateLearners)
}

#[test]
fn mixed_seeds_change_such_clusters_under_faults() {
    twostep_crypto::remember_signatures();
    // Each search begins at a short seed that reaches it.
    for (model, few_learners, first) in [
        (FaultModel::Crash, false, 330),
        (FaultModel::Fab, false, 224),
        (FaultModel::Fab, true, 805),
    ] {
        let fits = |(_, ScenarioInLayout { scenario, .. }): &(u64, ScenarioInLayout)| {
            (scenario.model, scenario.f, scenario.few_learners) == (model, 1, few_learners)
                && scenario.spares > 0
        };
        let changes = |(seed, drawn): (u64, ScenarioInLayout)| {
            let report = drawn.run(seed);
            assert!(report.is_clean(), "{report:?}");
            report.reached.times("new nodes beside separate learners") > 0
        };
        assert!(
            drawn_from(first).filter(fits).take(8).any(changes),
            "{model}"
        );
    }
}

#[test]
fn some_seeds_have_f_liars_among_the_learners_and_f_among_the_acceptors() {
    let mut most = [0; 2];
    for (
        seed,
        ScenarioInLayout {
            scenario, layout, ..
        },
    ) in drawn_from(0)
    {
        let roles = layout.roles(&scenario);
        let liars = scenario.byzantine_nodes.iter();
        let liars = Vec::from_iter(liars.filter_map(|one| roles.get(usize::from(one.node.0))));
        let learners = liars.iter().filter(|roles| roles.learner).count();
        let acceptors = liars.iter().filter(|roles| roles.acceptor).count();
        let proposers = liars.iter().filter(|roles| roles.proposer).count();
        let widest = learners.max(acceptors).max(proposers);
        assert!(widest <= scenario.f, "seed {seed}");
        most[scenario.f - 1] = most[scenario.f - 1].max(learners.min(acceptors));
    }
    assert_eq!(most, [1, 2]);
}

/// Node 3 proposes and votes. It executes nothing, so it does not know that the epoch shall end.
#[test]
fn an_idle_cluster_changes_its_nodes_under_a_leader_that_does_not_learn() {
    const LEADER: NodeId = NodeId(3);
    for (seed, old) in [(1, 2), (2, 3), (3, 8)] {
        let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Separate, UNIT_NS);
        (scenario.few_learners, scenario.spares) = (true, 1);
        (scenario.limits.window, scenario.limits.checkpoint_every) = (8, 4);
        let (t0, layout) = (scenario.tuning.t0, Layout::SeparateLearners);
        let mut world = ScenarioInLayout::new(scenario, layout).world(seed, &Honest);
        open_sessions(&mut world);
        world.hand_over(LEADER).unwrap();
        assert_eq!(world.run(t0 * 4, |_| false), Ok(false));
        assert_eq!(world.leader(), LEADER);
        assert!(!world.configuration().learners().contains(LEADER));

        let mut next = Membership::of(world.configuration());
        let roles = std::mem::take(&mut next.roles[old]);
        next.roles.push(roles);
        let committed = world.committed;
        world.reconfigure(&next);
        let followed = world.run(t0 * 200, |world| !world.changes());
        assert_eq!(followed, Ok(true), "node {old}");
        assert_eq!(Membership::of(world.configuration()), next);
        assert_eq!(world.committed, committed, "no call has helped");

        world.ask(0, 1);
        let served = world.run(t0 * 20, |world| world.committed > committed);
        assert_eq!(served, Ok(true), "node {old}");
    }
}
