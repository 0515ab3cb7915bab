//! Seeded runs of the maker's rules, with dead, slow and lying makers.

mod world;

use std::time::Duration;

use self::world::{Fault, Speeds, TICK, World};
use crate::abci::proposal::tests::signers;

const SEEDS: u64 = 200;
const S: Duration = Duration::from_secs(1);
const QUICK: Speeds = Speeds {
    prepare: TICK,
    process: TICK,
    order: TICK,
};

struct Dice(blake3::OutputReader);

impl Dice {
    fn below(&mut self, end: u8) -> u8 {
        let mut byte = [0];
        self.0.fill(&mut byte);
        byte[0] % end
    }

    /// Half of the times are short, and the others up to 6 s.
    fn time(&mut self) -> Duration {
        TICK * u32::from(1 + self.below(2) * self.below(120))
    }
}

/// `check` gets a chain with some blocks, and the time that one block takes.
fn for_each_seed(check: impl Fn(&mut World<'_>, &mut Dice, Duration) -> Result<(), String>) {
    let (signers, mut failures) = (signers(0), Vec::new());
    for seed in 0..SEEDS {
        let mut dice = Dice(
            blake3::Hasher::new()
                .update(&seed.to_le_bytes())
                .finalize_xof(),
        );
        let speeds = Speeds {
            prepare: dice.time(),
            process: dice.time(),
            order: dice.time(),
        };
        let mut world = World::new(&signers, speeds);
        // Each learner adapts with its first attempt, which may outlast its height.
        for _ in 0..5 + dice.below(4) {
            world.commit(0..4);
        }
        let block = speeds.prepare + speeds.process + speeds.order + 4 * TICK;
        if let Err(why) = check(&mut world, &mut dice, block) {
            failures.push(format!("seed {seed}, {speeds:?}: {why}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn within(took: Duration, bound: Duration) -> Result<(), String> {
    (took <= bound)
        .then_some(())
        .ok_or_else(|| format!("{took:?} exceeds {bound:?}"))
}

#[test]
fn slow_applications_get_no_rivals_once_the_wait_has_adapted() {
    for_each_seed(|world, _, _| {
        let before = world.rivals();
        for _ in 0..20 {
            world.commit(0..4);
        }
        match world.rivals() - before {
            0 => Ok(()),
            rivals => Err(format!("{rivals} rivals")),
        }
    });
}

#[test]
fn a_dead_maker_costs_less_than_a_second_however_slow_the_applications_are() {
    for_each_seed(|world, _, block| {
        world.fail(world.named(), Fault::Dead);
        (0..5).try_for_each(|_| within(world.commit(0..4), block + S))
    });
}

#[test]
fn the_wait_shrinks_again_with_quick_blocks() {
    for_each_seed(|world, _, _| {
        world.speeds = QUICK;
        for _ in 0..25 {
            world.commit(0..4);
        }
        world.fail(world.named(), Fault::Idle);
        within(world.commit(0..4), 4 * S)
    });
}

#[test]
fn no_maker_keeps_out_a_transaction_that_one_correct_learner_holds() {
    for_each_seed(|world, dice, block| {
        let faults = [
            Fault::Dead,
            Fault::Idle,
            Fault::Slow,
            Fault::Teasing,
            Fault::Censoring {
                pause: dice.time(),
                next: dice.below(4).into(),
            },
        ];
        let (faulty, fault) = (world.named(), faults[usize::from(dice.below(5))]);
        world.fail(faulty, fault);
        // Two blocks for each learner may pass before a wish is overdue. Then the turn goes round the ring.
        let bound = 5 * S + 16 * (2 * S + 3 * block);
        (0..8).try_for_each(|_| {
            let (first, count) = (dice.below(3), 1 + dice.below(3));
            let holders = (0..count).map(|k| (faulty + 1 + usize::from((first + k) % 3)) % 4);
            within(world.commit(holders), bound)
                .map_err(|why| format!("{fault:?}, {count} holders: {why}"))
        })
    });
}

#[test]
fn a_wish_that_only_some_learners_hear_holds_no_block_up() {
    let signers = signers(0);
    for (liar, hearers) in (0..4).flat_map(|liar| (0..16).map(move |bits| (liar, bits))) {
        let mut world = World::new(&signers, QUICK);
        world.commit(0..4);
        world.fail(liar, Fault::Whispering(hearers));
        let slowest = (0..100).map(|_| world.commit(0..4)).max().unwrap();
        assert!(
            slowest <= S,
            "liar {liar}, hearers {hearers:b}: {slowest:?}"
        );
    }
}
