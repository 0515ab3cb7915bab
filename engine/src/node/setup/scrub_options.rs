//! The keys, variables and flags of the scrub. They have a table of their own, because programs
//! construct `NodeOptions` field by field, so it can get no more fields.

use std::ops::RangeInclusive;

use super::settings::Setting;
use super::units;
use crate::disk::scrub_budget::ScrubOptions;

pub(crate) struct ScrubTunable {
    pub key: &'static str,
    pub unit: &'static str,
    pub help: &'static str,
    range: RangeInclusive<u64>,
    field: fn(&mut ScrubOptions) -> &mut u64,
}

pub(crate) const SCRUB_TUNABLES: &[ScrubTunable] = &[
    ScrubTunable {
        key: "scrub_period_s",
        unit: "SECONDS",
        help: "How often the scrub reads each file. 0 follows the size of each store: from 5 seconds for 1 MiB to a day for 132 MiB. Set it to bound how long corruption stays unnoticed",
        range: 0..=366 * 86_400,
        field: |options| &mut options.period_s,
    },
    ScrubTunable {
        key: "scrub_bytes_per_s",
        unit: "BYTES",
        help: "Most bytes that the scrub reads in a second. Raise it if a pass takes longer than its period, and lower it on a slow disk",
        range: 64 << 10..=1 << 40,
        field: |options| &mut options.bytes_per_s,
    },
];

impl ScrubTunable {
    pub fn named(key: &str) -> Option<&'static ScrubTunable> {
        SCRUB_TUNABLES.iter().find(|tunable| tunable.key == key)
    }

    pub fn value(&self, mut options: ScrubOptions) -> u64 {
        *(self.field)(&mut options)
    }

    /// The error says what was expected.
    pub fn set(&self, options: &mut ScrubOptions, text: &str) -> Result<(), String> {
        let value = u64::read(&units::plain(text, self.unit)?)?;
        if !self.range.contains(&value) {
            let (least, most) = (self.range.start(), self.range.end());
            return Err(format!("expected {least} to {most}, found {value}"));
        }
        *(self.field)(options) = value;
        Ok(())
    }
}
