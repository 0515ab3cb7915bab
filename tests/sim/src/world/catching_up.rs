//! Judges guarantee 6 with its own figures: how fast a follower reads history, and what one faulty
//! learner costs it. The world is at rest, and the follower's links have one round trip and no losses.

use std::ops::Range;
use std::time::Duration;

use twostep_engine::__private::order::Asked;
use twostep_engine::order::reader::Reader;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet, Time};

use super::World;
use super::drip::{Amount, Drip};
use super::follower_links::{InFlight, NEVER, WINDOWS};
use crate::random::Random;

/// After its first round trips, a follower reads this many decrees or bytes in each one.
const DECREES_EACH: u64 = 1024;
const BYTES_EACH: u64 = 4 << 20;
const START_ROUND_TRIPS: u32 = 6;
/// A faulty learner multiplies the time by this factor, and adds these round trips.
const FACTOR: u32 = 2;
const EXTRA_ROUND_TRIPS: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Drips(Drip),
    IsSilent,
    HasNoLink,
}

#[derive(Clone, Debug)]
pub(super) struct Trial {
    pub decrees: Range<u64>,
    pub round_trip: Duration,
    pub window: usize,
    pub turn: usize,
    pub fault: Option<(NodeId, Fault)>,
}

impl World<'_> {
    /// The repair has been judged. Returns what is too slow.
    pub(crate) fn judge_catching_up(&mut self, seed: u64) -> Result<(), String> {
        let (random, live) = (&mut Random::fork(seed, "catching up"), self.live_learners());
        let first = live
            .iter()
            .map(|node| self.served_from(node))
            .fold(self.promised_from(), u64::max);
        let saved = live
            .iter()
            .filter_map(|node| Some(self.nodes[node].host.as_ref()?.order().saved()));
        let mut trial = Trial {
            decrees: first..saved.min().unwrap_or(0) + 1,
            round_trip: Duration::from_millis(random.between(40, 400)),
            window: *random.pick(&WINDOWS[..2]),
            turn: random.count(0, 9),
            fault: None,
        };
        if trial.decrees.is_empty() || self.trusts_a_liar() {
            return Ok(());
        }
        let (alone, bytes) = self.time_follower(&trial)?;
        let full = (trial.decrees.end - first).div_ceil(DECREES_EACH) + bytes / BYTES_EACH;
        let promised = trial.round_trip * (START_ROUND_TRIPS + u32::try_from(full).expect("few"));
        if trial.window == WINDOWS[0] && alone > promised {
            return Err(format!(
                "a follower takes {alone:?} for {bytes} bytes: {trial:?}"
            ));
        }
        trial.fault = self.draw_fault(random);
        let (beside, _) = self.time_follower(&trial)?;
        self.reached.note("follower timed beside a faulty learner");
        if beside > alone * FACTOR + trial.round_trip * EXTRA_ROUND_TRIPS {
            return Err(format!(
                "a follower takes {beside:?} in place of {alone:?}: {trial:?}"
            ));
        }
        Ok(())
    }

    /// A fault that keeps the world within f.
    fn draw_fault(&self, random: &mut Random) -> Option<(NodeId, Fault)> {
        let (all, live) = (self.configuration.learners(), self.live_learners());
        let faulty: NodeSet = all.minus(live);
        let nodes = if faulty.len() < self.configuration.f() {
            all
        } else {
            faulty
        };
        let mut drip = *random.pick(&Drip::all());
        if self.configuration.model() == FaultModel::Crash {
            (drip.amount, drip.shortens_surveys) = (Amount::All, false);
        }
        let fault = match random.below(8) {
            0 => Fault::IsSilent,
            1 => Fault::HasNoLink,
            _ => Fault::Drips(drip),
        };
        (!nodes.is_empty()).then(|| (*random.pick(&Vec::from_iter(nodes.iter())), fault))
    }

    /// Returns the time and the bytes. A correct learner lends its data to the faulty one.
    pub(super) fn time_follower(&self, trial: &Trial) -> Result<(Duration, u64), String> {
        let (live, round_trip) = (self.live_learners(), trial.round_trip);
        let answer = |node, question| {
            let holder = live
                .iter()
                .find(|one| *one == node)
                .or(live.iter().next())?;
            let (question, takes) = match trial.fault.filter(|it| it.0 == node).map(|it| it.1) {
                None => (question, round_trip),
                Some(Fault::HasNoLink) => return None,
                Some(Fault::IsSilent) => (question, NEVER),
                Some(Fault::Drips(drip)) => (
                    drip.shorten(question),
                    drip.time(Asked::Question(question), round_trip),
                ),
            };
            Some((self.ask_about_order(holder, question)?, takes))
        };
        let (mut reader, mut in_flight) = (
            Reader::new(trial.decrees.start, trial.turn),
            InFlight::default(),
        );
        let (mut links, mut bytes) = (in_flight.links(self.view(), answer), 0);
        while reader.next_decree() < trial.decrees.end {
            let read = links
                .read(&mut reader, trial.window, NEVER)
                .and_then(Result::ok);
            let Some(decrees) = read.filter(|decrees| !decrees.is_empty()) else {
                return Err(format!(
                    "a follower lacks decree {}: {trial:?}",
                    reader.next_decree()
                ));
            };
            bytes += decrees
                .iter()
                .map(|one| one.batch.body().len() as u64)
                .sum::<u64>();
        }
        Ok((in_flight.now.since(Time(0)), bytes))
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::configuration::Tuning;

    use super::super::drip::Delay;
    use super::*;
    use crate::disk::DiskFate;
    use crate::factory::Honest;
    use crate::scenario::Scenario;
    use crate::topology::Topology;

    const ABSENT: NodeId = NodeId(3);
    const LIAR: NodeId = NodeId(1);
    const MINUTE: Duration = Duration::from_secs(60);

    /// One node has missed these decrees, and the others have a snapshot.
    fn world_with(decrees: u64) -> World<'static> {
        twostep_crypto::remember_signatures();
        let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, 20_000_000);
        scenario.tuning = Tuning::default();
        (
            scenario.limits.snapshot_every,
            scenario.tuning.log_decrees_max,
        ) = (512, 512);
        (scenario.clients.count, scenario.clients.rest_max_ns) = (1, 0);
        let mut world = World::new(scenario, 1, &Honest, false);
        world.order_random = Some(Random::new(1));
        assert_eq!(world.run(MINUTE, |it| it.decrees().0 > 3), Ok(true));
        world.crash(ABSENT, DiskFate::Kept);
        assert_eq!(
            world.run(MINUTE * 60, |it| it.decrees().0 > decrees),
            Ok(true)
        );
        world.set_clients_busy(false);
        assert_eq!(world.run(MINUTE / 30, |_| false), Ok(false));
        world
    }

    /// From the first question of the repair to its end.
    fn repair(world: &mut World<'_>, drip: Drip) -> Duration {
        (world.drip, world.drippers) = (Some(drip), NodeSet::one(LIAR));
        world.start(ABSENT).unwrap();
        assert_eq!(
            world.run(MINUTE, |it| it.storage(ABSENT).lacking > 1000
                && !it.dripping.is_empty()),
            Ok(true)
        );
        let since = world.now;
        assert_eq!(
            world.run(MINUTE, |it| it.storage(ABSENT).lacking == 0),
            Ok(true)
        );
        world.now.since(since)
    }

    fn assert_twice_at_most(decrees: u64, drips: &[Drip]) {
        let mut world = world_with(decrees);
        let correct = Drip {
            amount: Amount::All,
            delay: Delay::Percent(100),
            shortens_surveys: false,
        };
        let alone = repair(&mut world, correct);
        for &drip in drips {
            let beside = repair(&mut world_with(decrees), drip);
            println!("a repair takes {beside:?} in place of {alone:?}: {drip:?}");
            assert!(beside <= alone * 2);
            let time = |fault| {
                let (round_trip, window) = (Duration::from_millis(80), WINDOWS[0]);
                let trial = |turn| Trial {
                    decrees: 1..decrees,
                    round_trip,
                    window,
                    turn,
                    fault,
                };
                (0..3)
                    .map(|turn| world.time_follower(&trial(turn)).unwrap().0)
                    .max()
                    .unwrap()
            };
            let (beside, alone) = (time(Some((LIAR, Fault::Drips(drip)))), time(None));
            println!("a follower takes {beside:?} in place of {alone:?}");
            assert!(beside <= alone * 2);
        }
    }

    #[test]
    fn a_learner_that_drips_holds_up_no_repair_and_no_follower() {
        let drip = Drip {
            amount: Amount::One,
            delay: Delay::Long,
            shortens_surveys: true,
        };
        assert_twice_at_most(2100, &[drip]);
    }

    #[test]
    #[ignore = "slow"]
    fn no_way_to_drip_doubles_their_time() {
        assert_twice_at_most(8192, &Drip::all());
    }
}
