//! Leases, groups and ids under load (`engine/docs/groups.md`). The oracle is `tests/sim/src/judge/fencing.rs`.

use twostep_sim::__private::{add_gateways_for_kafka, judge_guarantees};
use twostep_sim::byzantine::nodes::ByzantineNodes;
use twostep_sim::world::World;

use crate::lan::{MODELS, SECOND};
use crate::members::{PLAN, calm};

#[test]
fn late_requests_of_gateways_change_nothing() {
    let wanted = [
        "group changed",
        "ticket of a deposed coordinator",
        "outdated ticket",
        "join of a fenced epoch",
    ];
    for model in MODELS {
        let nodes = ByzantineNodes::new(Vec::new(), 1);
        let mut world = calm(model, PLAN).world(1, &nodes);
        add_gateways_for_kafka(&mut world);
        let has_all = |world: &World<'_>| wanted.iter().all(|it| world.reached.times(it) > 0);
        let is_reached = world.run(SECOND * 5, has_all).unwrap();
        assert!(is_reached, "{model}: {:?}", world.situations());
        world.set_clients_busy(false);
        world.run(SECOND * 3, |_| false).unwrap();
        judge_guarantees(&mut world).unwrap();
    }
}
