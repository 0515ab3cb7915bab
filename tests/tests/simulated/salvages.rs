//! Disasters in mixed worlds.

use twostep_sim::__private::salvage_beside_a_liar;
use twostep_sim::factory::Honest;
use twostep_sim::world::World;

use crate::lan::{SECOND, WITH_LIARS, lan};
use crate::producers::is_clean_and_reaches;

#[test]
fn votes_restore_an_answer_and_a_producer_continues() {
    is_clean_and_reaches(
        70_000_011,
        &[
            "answer salvaged from votes",
            "producer continued after a salvage",
        ],
    );
}

/// The disasters come right after an answer, so the newest decrees are only votes.
#[test]
fn no_lie_in_one_backup_forges_or_displaces_an_operation() {
    for model in WITH_LIARS {
        let mut scenario = lan(model, 2, 2);
        scenario.scale = None;
        let mut world = World::new(scenario, 1, &Honest, false);
        for calls in [10, 30, 50] {
            assert_eq!(world.run(SECOND, |it| it.committed >= calls), Ok(true));
            assert_eq!(salvage_beside_a_liar(&mut world, calls), Ok(()), "{model}");
        }
        let [named, outvoted] =
            ["lying backup named", "lying backup outvoted"].map(|it| world.reached.times(it));
        assert!(
            named > 0 && outvoted > 0 && named + outvoted == 18,
            "{model}: {named}, {outvoted}"
        );
    }
}
