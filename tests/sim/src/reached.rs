//! Counts the situations that a run reaches. A clean sweep says nothing of what it never reached,
//! so `twostep sim` prints these sums.
//!
//! The world notes a situation in `World::reached`, a lying node in `Collusion::reached`, and a
//! client in `SimClient::reached`. Note it where it happens, not where a seed draws it.

use std::collections::BTreeMap;

use serde::Serialize;

/// How often each situation was reached in one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Reached(BTreeMap<&'static str, u64>);

/// How often a situation was reached in a range of seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Frequency {
    pub seeds: u64,
    pub times: u64,
}

impl Reached {
    pub fn note(&mut self, situation: &'static str) {
        self.note_times(situation, 1);
    }

    pub fn note_times(&mut self, situation: &'static str, times: u64) {
        if times > 0 {
            *self.0.entry(situation).or_default() += times;
        }
    }

    pub fn times(&self, situation: &str) -> u64 {
        self.0.get(situation).copied().unwrap_or(0)
    }

    /// Adds what another part of the same run has counted.
    pub fn merge(&mut self, other: &Reached) {
        for (situation, times) in &other.0 {
            self.note_times(situation, *times);
        }
    }

    /// Adds this run to the sums of a range.
    pub fn add_to(&self, sums: &mut BTreeMap<&'static str, Frequency>) {
        for (situation, times) in &self.0 {
            let sum = sums.entry(situation).or_default();
            sum.seeds += 1;
            sum.times += times;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_counts_once_however_often_its_parts_reach_a_situation() {
        let (mut world, mut liar) = (Reached::default(), Reached::default());
        world.note("shards");
        world.note_times("births", 0);
        liar.note_times("shards", 2);
        world.merge(&liar);
        let mut sums = BTreeMap::new();
        world.add_to(&mut sums);
        liar.add_to(&mut sums);
        let expected = Frequency { seeds: 2, times: 5 };
        assert_eq!(sums, BTreeMap::from([("shards", expected)]));
    }
}
