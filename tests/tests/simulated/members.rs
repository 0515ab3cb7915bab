//! Members on a calm LAN: new keys, thieves, a hostile member and deletions under load
//! (`engine/docs/members.md`). The oracles are in `tests/sim/src/world/members/`.

use twostep_engine::quorum::FaultModel;
use twostep_sim::__private::{Flaw, MembersPlan, ScenarioInLayout, draw_mixed, judge_guarantees};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::checkers::Violation;
use twostep_sim::reached::Reached;
use twostep_sim::scenario::{Fault, FaultKind, Mix};
use twostep_sim::world::World;

use crate::lan::{MODELS, SECOND, WITH_LIARS, lan};

pub const PLAN: MembersPlan = MembersPlan {
    signatures: 2,
    hostile_requests: 10,
    flaw: None,
};

pub fn calm(model: FaultModel, plan: MembersPlan) -> ScenarioInLayout {
    let mut scenario = lan(model, 4, 1);
    (scenario.scale, scenario.links.rate) = (None, None);
    scenario.execution_max_ns = 500_000;
    scenario.clients.put_per_mille = 0;
    let limits = &mut scenario.limits;
    (
        limits.window,
        limits.checkpoint_every,
        limits.snapshot_every,
    ) = (32, 16, 64);
    let mut drawn = ScenarioInLayout::by_topology(scenario);
    drawn.resources.members = Some(plan);
    drawn
}

/// Runs until all these situations are reached, comes to rest, and judges the history.
fn run(
    drawn: ScenarioInLayout,
    liars: Vec<ByzantineNode>,
    wanted: &[&str],
) -> Result<Reached, Violation> {
    let nodes = ByzantineNodes::new(liars, 1);
    let mut world = drawn.world(1, &nodes);
    let has_all = |world: &World<'_>| wanted.iter().all(|it| world.reached.times(it) > 0);
    let is_reached = world.run(SECOND * 2, has_all)?;
    assert!(is_reached, "{wanted:?}: {:?}", world.situations());
    world.set_clients_busy(false);
    world.run(SECOND * 3, |_| false)?;
    // A retention by age makes decrees in an idle cluster, too.
    let is_at_rest = |world: &World<'_>| {
        let mut learners = world.correct_learners().iter();
        world.unresolved() == 0 && learners.all(|it| world.executed_by(it) == world.decrees())
    };
    assert!(world.run(SECOND, is_at_rest)?);
    judge_guarantees(&mut world)?;
    world.judge_calls()?;
    assert!(world.reached.times("history judged") > 0);
    Ok(world.situations())
}

#[test]
fn new_keys_thieves_and_deletions_change_no_leader() {
    for model in MODELS {
        let wanted = [
            "keys replaced by one member",
            "keys replaced by a signed change",
            "append under new keys",
            "request of replaced keys ordered",
            "call in another's name ordered",
            "grace began",
            "consumer rewound",
        ];
        let reached = run(calm(model, PLAN), Vec::new(), &wanted).unwrap();
        assert_eq!(reached.times("regency changed"), 0, "{model}");
    }
}

#[test]
fn a_leader_orders_stolen_bundles_in_the_owners_new_session() {
    for model in WITH_LIARS {
        let mut drawn = calm(model, PLAN);
        // The liar holds a bundle for some T0.
        drawn.scenario.tuning.t0 = SECOND / 50;
        let liar = ByzantineNode::new(0, &["late-orderer"]);
        let reached = run(drawn, vec![liar], &["thief named the owner's session"]).unwrap();
        assert!(reached.times("stolen bundle held by a leader") > 0);
    }
}

#[test]
fn a_member_at_its_full_rate_voids_no_change_and_is_expelled() {
    let plan = MembersPlan {
        hostile_requests: 100,
        ..PLAN
    };
    let mut drawn = calm(FaultModel::Lean, plan);
    let what = FaultKind::Renew;
    drawn.scenario.faults.push(Fault { at: 600, what });
    let wanted = [
        "member at its full rate",
        "signed change overtaken by a rotation",
        "member left with an epoch",
    ];
    let reached = run(drawn, Vec::new(), &wanted).unwrap();
    assert_eq!(reached.times("regency changed"), 0);
}

#[test]
fn the_oracles_find_wrong_rules() {
    for (flaw, finding) in [
        (Flaw::UncheckedMark, "of replaced keys"),
        (Flaw::OneCounter, "answers a signed change with"),
    ] {
        let flaw = Some(flaw);
        let drawn = calm(FaultModel::Crash, MembersPlan { flaw, ..PLAN });
        let found = run(drawn, Vec::new(), &["nothing"]).unwrap_err();
        assert!(found.what.contains(finding), "{found}");
    }
}

#[test]
fn a_good_share_of_mixed_seeds_has_members() {
    let drawn = (0..400).map(|seed| draw_mixed(&Mix::default(), seed));
    let count = drawn.filter(|it| it.resources.members.is_some()).count();
    assert!((60..140).contains(&count), "{count}");
}
