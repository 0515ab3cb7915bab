//! The simulator's only source of chance: xoshiro256**, seeded by SplitMix64 as its authors advise.
//!
//! It reads neither a clock nor the operating system, so a seed gives the same run on every
//! machine. Each part of a world has its own stream ([`Random::fork`]). An additional draw in one
//! part then leaves the other parts as they were, and a failing seed keeps failing while somebody
//! debugs it.

use std::time::Duration;

use twostep_crypto::SplitMix;

#[derive(Clone, Debug)]
pub struct Random {
    state: [u64; 4],
}

impl Random {
    pub fn new(seed: u64) -> Random {
        let mut words = SplitMix(seed);
        let state = std::array::from_fn(|_| words.next_u64());
        Random { state }
    }

    /// The stream of one part of a world. The name is part of what a seed means: another name gives
    /// other runs.
    pub fn fork(seed: u64, part: &str) -> Random {
        let name = part.bytes().fold(0u64, |name, byte| {
            name.wrapping_mul(257).wrapping_add(u64::from(byte))
        });
        Random::new(seed ^ name.rotate_left(17))
    }

    pub fn word(&mut self) -> u64 {
        let [a, b, c, d] = self.state;
        let result = b.wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        let mut next = [a, b, c ^ a, d ^ b];
        next[1] ^= next[2];
        next[0] ^= next[3];
        next[2] ^= b << 17;
        next[3] = next[3].rotate_left(45);
        self.state = next;
        result
    }

    /// A number below `bound`. The multiplication has a bias below 2^-32 for the small bounds used
    /// here.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "no number is below 0");
        let wide = u128::from(self.word()) * u128::from(bound);
        u64::try_from(wide >> 64).expect("the product of two words, shifted by a word")
    }

    /// A number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "an empty range has no number");
        low + self.below(high - low + 1)
    }

    /// The same for a small count.
    pub fn count(&mut self, low: usize, high: usize) -> usize {
        usize::try_from(self.between(low as u64, high as u64)).expect("at most `high`")
    }

    /// `low` to `high` times `unit`.
    pub fn times(&mut self, unit: Duration, low: u64, high: u64) -> Duration {
        unit * u32::try_from(self.between(low, high)).expect("a small factor")
    }

    /// True in `per_mille` of 1000 cases.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        per_mille > 0 && self.below(1000) < per_mille
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }

    /// Removes `count` of `items`, or all if there are fewer, in random order.
    pub fn draw<T>(&mut self, items: &mut Vec<T>, count: usize) -> Vec<T> {
        let count = count.min(items.len());
        (0..count)
            .map(|_| items.remove(self.index(items.len())))
            .collect()
    }

    fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).expect("below a length")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_generator_matches_the_reference_implementation() {
        // The reference implementation gives these numbers first from the state 1, 2, 3, 4.
        let mut random = Random {
            state: [1, 2, 3, 4],
        };
        let first: Vec<u64> = (0..4).map(|_| random.word()).collect();
        assert_eq!(first, [11520, 0, 1_509_978_240, 1_215_971_899_390_074_240]);
    }

    #[test]
    fn between_draws_each_number_of_its_range() {
        let mut random = Random::new(7);
        let mut seen = [false; 5];
        for _ in 0..200 {
            let number = random.between(10, 14);
            assert!((10..=14).contains(&number));
            seen[usize::try_from(number - 10).unwrap()] = true;
        }
        assert_eq!(seen, [true; 5]);
        assert!(!random.chance(0));
        assert!(random.chance(1000));
    }

    #[test]
    fn each_part_has_its_own_stream() {
        let mut network = Random::fork(1, "network");
        let mut disk = Random::fork(1, "disk");
        assert_ne!(network.word(), disk.word());
        assert_eq!(
            Random::fork(1, "network").word(),
            Random::fork(1, "network").word()
        );
    }
}
