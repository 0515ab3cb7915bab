//! What the operations of `bench --producers` contain.
//!
//! The load draws them from a pool that it generates before the clock starts. The seed is fixed, so
//! each run and each system gets the same operations.

mod events;

use self::events::Events;

/// Each operation of a pool begins with this many zeros. The load overwrites them for its checks.
pub(crate) const STAMP_BYTES: usize = 24;
/// 128 times the window of LZ4, and 32 times the largest batch of a default cluster. So no batch
/// holds an operation twice.
const POOL_BYTES: usize = 8 << 20;
const SEED: u64 = 0x7477_6f73_7465_7021;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payload {
    Zeros,
    /// Bytes that no compression shrinks.
    Random,
    /// The events of a web shop. In batches, LZ4 shrinks those of 512 bytes to between 0.35 and 0.5.
    Json,
}

impl Payload {
    /// The operations of its pool, one after the other. Each has `op_bytes`, and at least its stamp.
    pub fn generate(self, op_bytes: usize) -> Vec<u8> {
        let op_bytes = op_bytes.max(STAMP_BYTES);
        let count = match self {
            Payload::Zeros => 1,
            Payload::Random | Payload::Json => POOL_BYTES.div_ceil(op_bytes),
        };
        let mut pool = vec![0; count * op_bytes];
        let bodies = pool.chunks_mut(op_bytes).map(|one| &mut one[STAMP_BYTES..]);
        let mut random = Random(SEED);
        match self {
            Payload::Zeros => {}
            Payload::Random => bodies.for_each(|body| random.fill(body)),
            Payload::Json => {
                let mut events = Events::new(random);
                bodies.for_each(|body| events.fill(body));
            }
        }
        pool
    }
}

/// Hands out the operations of a payload in a circle.
pub(crate) struct Pool {
    bytes: Vec<u8>,
    op_bytes: usize,
    next_at: usize,
}

impl Pool {
    pub fn new(payload: Payload, op_bytes: usize) -> Pool {
        assert!(op_bytes >= STAMP_BYTES, "an operation holds its stamp");
        Pool {
            bytes: payload.generate(op_bytes),
            op_bytes,
            next_at: 0,
        }
    }

    pub fn next_operation(&mut self) -> &mut [u8] {
        let at = self.next_at;
        self.next_at = (at + self.op_bytes) % self.bytes.len();
        &mut self.bytes[at..at + self.op_bytes]
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn word(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let word = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ word >> 31
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.word() % bound
    }

    /// Prefers the first choices, as real traffic does.
    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        let count = choices.len() as u64;
        let place = self.below(count).min(self.below(count));
        choices[usize::try_from(place).expect("it is below a length")]
    }

    fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.word().to_le_bytes()[..chunk.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use twostep_engine::__private::records::{Content, encode_content};

    use super::*;

    /// The length of each call over that of its operations. Stamps differ as in a load.
    fn ratios(payload: Payload, batch_bytes: usize) -> Vec<f64> {
        let mut pool = payload.generate(512);
        for (operation, sequence) in pool.chunks_mut(512).zip(0_u64..) {
            let stamp = [SEED, sequence * 2_531, sequence << 16].map(u64::to_le_bytes);
            operation[..STAMP_BYTES].copy_from_slice(stamp.as_flattened());
        }
        let ratio = |batch: &[u8]| {
            let operations = Vec::from_iter(batch.chunks(512));
            let call = encode_content(None, None, &Content::of_operations(&operations), true);
            call.len() as f64 / batch.len() as f64
        };
        pool.chunks(batch_bytes).map(ratio).collect()
    }

    #[test]
    fn lz4_shrinks_each_batch_of_events_to_between_35_and_50_per_cent() {
        for batch_bytes in [16 << 10, 64 << 10, 256 << 10] {
            for ratio in ratios(Payload::Json, batch_bytes) {
                assert!((0.35..=0.5).contains(&ratio), "{ratio} of {batch_bytes}");
            }
        }
    }

    #[test]
    fn random_bytes_stay_plain() {
        let ratios = ratios(Payload::Random, 256 << 10);
        assert!(ratios.iter().all(|ratio| *ratio > 1.0), "{ratios:?}");
    }

    #[test]
    fn events_of_any_length_are_json() {
        let mut events = Events::new(Random(SEED));
        for length in (2..1_200).chain([200_000]) {
            let mut event = vec![0; length];
            events.fill(&mut event);
            let parsed = serde_json::from_slice::<serde_json::Value>(&event);
            let text = String::from_utf8_lossy(&event);
            assert!(parsed.is_ok_and(|it| it.is_object()), "{text}");
        }
    }

    #[test]
    fn a_pool_repeats_only_as_a_whole_and_is_the_same_in_each_run() {
        let mut pool = Pool::new(Payload::Json, 512);
        let count = POOL_BYTES / 512;
        let drawn = Vec::from_iter((0..=count).map(|_| pool.next_operation().to_vec()));
        assert_eq!(HashSet::<_>::from_iter(&drawn).len(), count);
        assert_eq!(drawn[0], drawn[count]);
        assert!(drawn[..count].concat() == Payload::Json.generate(512));
    }
}
