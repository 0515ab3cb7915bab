//! The real leaders of passive agents, on simulated stores. `PASSIVE_SEEDS` sets the number of histories.

mod world;

use std::cell::{Cell, RefCell};

use twostep_engine::passive::{AgentState, Clock, Leader, Leased, Memory, PassiveError, Versioned};
use twostep_engine::types::Time;

use self::world::{MS, Mutant, Store, Task, World};

const LEADERS: u8 = 3;

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("PASSIVE_SEEDS").map_or(200, |seeds| seeds.parse().unwrap())
}

fn require(world: &World, holds: bool, what: &str) {
    world.0.borrow_mut().check(holds.then_some(()).ok_or(what));
}

/// Leaders append and read while up to f stores lose all that they hold. Returns the length of the
/// log, or the first violation.
fn history<M: Memory>(world: &World, memory: impl Fn(u8, Store) -> M) -> Result<u64, String> {
    let newest = Cell::new(0);
    let saw = |least: u64, (number, entry): (u64, Vec<u8>)| {
        require(
            world,
            number >= least,
            "a call missed an entry that an earlier call knew",
        );
        newest.set(newest.get().max(number));
        let mut state = world.0.borrow_mut();
        let decision = state
            .decisions
            .entry(format!("logs/log/{number:020}"))
            .or_default();
        let judged = decision.outcome((number > 0).then_some(entry));
        state.check(judged);
    };
    let lead = async |name: u8| {
        let memories = world.stores().into_iter().map(|store| memory(name, store));
        let leader = Leader::new(memories.collect(), world.clone()).unwrap();
        for call in 0..4 {
            let (mut log, before) = (leader.log("log").unwrap(), newest.get());
            if world.random().is_multiple_of(3) {
                drop(log.last().await.map(|last| saw(before, last)));
            } else if let Ok(number) = log.append(&[name, call]).await {
                saw(before + 1, (number, vec![name, call]));
            }
        }
    };
    let mut tasks: Vec<Task<'_>> = (0..LEADERS).map(|name| Box::pin(lead(name)) as _).collect();
    tasks.push(Box::pin(async {
        for place in (1..=world.stores().len() / 2).filter(|_| world.random().is_multiple_of(3)) {
            let pause = world.0.borrow_mut().random.times(MS, 0, 2000);
            world.sleep(pause).await;
            world.0.borrow_mut().stores[place].clear();
        }
    }));
    world.run(tasks);

    world.0.borrow_mut().loss_per_mille = 0;
    world.run(vec![Box::pin(async {
        let (leader, mut entries) = (
            Leader::new(world.stores(), world.clone()).unwrap(),
            Vec::new(),
        );
        let mut log = leader.log("log").unwrap();
        let last = log
            .append(b"last")
            .await
            .expect("a lone leader gets through");
        saw(newest.get() + 1, (last, b"last".to_vec()));
        for number in 1..last {
            let entry = log.get(number).await.unwrap().unwrap_or_default();
            require(
                world,
                entry.len() == 2 && !entries.contains(&entry),
                "an entry is missing, or there twice",
            );
            entries.push(entry.clone());
            saw(0, (number, entry));
        }
    })]);
    world
        .0
        .borrow_mut()
        .violation
        .take()
        .map_or(Ok(newest.get()), Err)
}

fn with_conditions(seed: u64, mutant: Option<Mutant>) -> Result<u64, String> {
    history(&World::new(seed, mutant), |_, store| store)
}

/// The leaders get the lease in turns.
fn under_leases(seed: u64, mutant: Option<Mutant>) -> Result<u64, String> {
    const TURN_NS: u64 = 500_000_000;
    let world = &World::new(seed, mutant);
    history(world, |name, store| {
        Leased::new(store, world.clone(), move || {
            let turn = world.now().0 / TURN_NS;
            let has_it =
                turn % u64::from(LEADERS) == u64::from(name) || mutant == Some(Mutant::NoLease);
            Time(if has_it { (turn + 1) * TURN_NS } else { 0 })
        })
    })
}

fn all_hold(run: fn(u64, Option<Mutant>) -> Result<u64, String>) {
    let entries: u64 = seeds()
        .map(|seed| run(seed, None).unwrap_or_else(|what| panic!("seed {seed}: {what}")))
        .sum();
    println!("{} histories, {entries} entries, no violation", seeds().end);
    assert!(entries > 2 * seeds().end, "the histories are almost empty");
}

#[test]
fn the_log_is_linearizable_with_conditional_writes() {
    all_hold(with_conditions);
}

#[test]
fn the_log_is_linearizable_with_plain_writes_under_leases() {
    all_hold(under_leases);
}

#[test]
fn each_mutant_is_found() {
    use Mutant::{LateWrite, NoCondition, NoLease, QueryKeepsNext, SmallMajority};
    for mutant in [
        NoCondition,
        QueryKeepsNext,
        SmallMajority,
        LateWrite,
        NoLease,
    ] {
        let run = if matches!(mutant, LateWrite | NoLease) {
            under_leases
        } else {
            with_conditions
        };
        let found = (0..20_000).find_map(|seed| Some((seed, run(seed, Some(mutant)).err()?)));
        println!(
            "{mutant:?}: {:?}",
            found.unwrap_or_else(|| panic!("{mutant:?} survived"))
        );
    }
}

#[test]
fn a_lock_has_one_holder_at_a_time_also_if_holders_die() {
    for seed in seeds().step_by(5) {
        let (world, held) = (World::new(seed, None), RefCell::new(Vec::new()));
        let contend = async || -> Result<(), PassiveError> {
            let leader = Leader::new(world.stores(), world.clone())?;
            let mut lock = leader.lock("lock", 2000 * MS).await?;
            let since = world.now();
            world.sleep(500 * MS).await;
            drop(lock.renew().await);
            let dies = world.random().is_multiple_of(2);
            let until = if dies {
                lock.valid_until()
            } else {
                lock.valid_until().min(world.now())
            };
            held.borrow_mut().push((lock.fence(), since, until));
            if dies { Ok(()) } else { lock.release().await }
        };
        world.run(
            (0..LEADERS)
                .map(|_| Box::pin(async { while contend().await.is_err() {} }) as _)
                .collect(),
        );
        let mut held = held.take();
        held.sort();
        assert!(
            held.is_sorted_by(|one, next| one.0 < next.0 && one.2 <= next.1),
            "seed {seed}: {held:?}"
        );
    }
}

#[test]
fn a_write_to_a_store_that_was_emptied_after_the_read_does_not_count() {
    struct Emptied(World, Store, usize);
    impl Memory for Emptied {
        async fn read(&self, key: &str) -> std::io::Result<Option<Versioned>> {
            self.1.read(key).await
        }

        async fn swap(
            &self,
            key: &str,
            _: Option<String>,
            bytes: Vec<u8>,
        ) -> std::io::Result<bool> {
            let is_command = AgentState::parse(&bytes).unwrap().last.is_some();
            if is_command {
                self.0.0.borrow_mut().stores[self.2].clear();
            }
            Ok(is_command || self.1.swap(key, None, bytes).await?)
        }
    }
    let world = World::new(0, None);
    world.0.borrow_mut().loss_per_mille = 0;
    let stores = world
        .stores()
        .into_iter()
        .enumerate()
        .map(|(place, store)| Emptied(world.clone(), store, place));
    let leader = Leader::new(stores.collect(), world.clone()).unwrap();
    world.run(vec![Box::pin(async {
        assert!(leader.decide("key", Some(b"value")).await.is_err());
    })]);
}
