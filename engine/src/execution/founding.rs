//! What the founders of a cluster have chosen for its first state. It stands in the second half of the
//! nonce, because earlier releases refuse a cluster file with a new key. So the cluster's id covers it.
//!
//! ```text
//! nonce   any [8] | time of a restore in 1/64 s, 40 bits | MARK, 20 bits | flags, 4 bits
//! ```

use std::time::Duration;

use twostep_protocol::__private::Rule;

use super::settings::AgreedSettings;
use crate::configuration::Configuration;

const MARK: u64 = 0xd_5e7a << 4;
const MARK_BITS: u64 = 0xf_ffff << 4;
const RESTORED: u64 = 1;
const COMPRESSION: u64 = 2;
const LIMITED_OPERATIONS: u64 = 4;
const TIME_SHIFT: u32 = 24;
const TICKS_PER_S: u32 = 64;
/// 2^24 offsets for each second: more than a cluster can give out.
const OFFSETS_PER_TICK: u64 = (1 << 24) / TICKS_PER_S as u64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Founding {
    /// When it was made from a backup, since 1970.
    pub restored_at: Option<Duration>,
    pub has_compression: bool,
    /// Whether `operation_bytes_max` begins at [`Founding::OPERATION_BYTES_MAX`].
    pub limits_operations: bool,
}

impl Founding {
    /// Each of Kafka's clients can read a record of this length.
    pub const OPERATION_BYTES_MAX: u64 = 8 << 20;
    /// The least `request_bytes_max` for those clients. A gateway never splits a batch, and default batches
    /// reach 1 MB or 50,000 records.
    pub const REQUEST_BYTES_FOR_KAFKA: u32 = 2 << 20;

    pub fn of(cluster: &Configuration) -> Founding {
        let word = last_word(cluster.nonce());
        let has = |flag| word & MARK_BITS == MARK && word & flag != 0;
        // Only a first epoch counts, so that no random nonce of an earlier release turns a setting on.
        let has_settings = cluster.epoch().0 == 0 && Rule::Records.holds_in(cluster.version());
        Founding {
            restored_at: has(RESTORED)
                .then(|| Duration::from_secs(word >> TIME_SHIFT) / TICKS_PER_S),
            has_compression: has_settings && has(COMPRESSION),
            limits_operations: has_settings && has(LIMITED_OPERATIONS),
        }
    }

    /// Adds the founders' choices to the default settings, or to those of a backup.
    pub fn apply(self, settings: &mut AgreedSettings) {
        settings.has_compression |= self.has_compression;
        if self.limits_operations {
            let before = settings.operation_bytes_max.unwrap_or(u64::MAX);
            settings.operation_bytes_max = Some(before.min(Founding::OPERATION_BYTES_MAX));
        }
    }

    /// Writes it into a random nonce. The default changes nothing.
    pub fn mark(self, mut nonce: [u8; 16]) -> [u8; 16] {
        if self != Founding::default() {
            let time = match self.restored_at {
                Some(_) => self.ticks() << TIME_SHIFT | RESTORED,
                None => last_word(nonce) >> TIME_SHIFT << TIME_SHIFT,
            };
            let settings = u64::from(self.has_compression) * COMPRESSION
                + u64::from(self.limits_operations) * LIMITED_OPERATIONS;
            let word = time | MARK | settings;
            nonce[8..].copy_from_slice(&word.to_be_bytes());
        }
        nonce
    }

    /// The least offset of the cluster's own operations.
    pub fn first_offset(self) -> u64 {
        self.ticks() * OFFSETS_PER_TICK
    }

    fn ticks(self) -> u64 {
        let ticks = self.restored_at.unwrap_or_default() * TICKS_PER_S;
        ticks.as_secs().min(u64::MAX >> TIME_SHIFT)
    }
}

fn last_word(nonce: [u8; 16]) -> u64 {
    u64::from_be_bytes(*nonce.last_chunk().expect("a nonce is longer"))
}
