//! The keys, variables and flags of the options that came after release 0.3.0. They have a table of
//! their own, because programs construct `NodeOptions` field by field, so it can get no more fields.

use std::ops::RangeInclusive;

use super::memory_budget;
use super::settings::Setting;
use super::units;
use crate::disk::scrub_budget::ScrubOptions;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LaterOptions {
    pub scrub: ScrubOptions,
    /// 0 lets the limit of the container decide.
    pub memory_bytes: u64,
}

pub(crate) struct LaterTunable {
    pub key: &'static str,
    pub unit: &'static str,
    pub help: &'static str,
    range: RangeInclusive<u64>,
    field: fn(&mut LaterOptions) -> &mut u64,
}

pub(crate) const LATER_TUNABLES: &[LaterTunable] = &[
    LaterTunable {
        key: "memory_bytes",
        unit: "BYTES",
        help: "Memory for all buffers, caches and queues of the node, without its state. 0 is 1 GiB, or half of the container's limit if that is less. If memory is short, set it to 128MiB or more, the same at all nodes",
        range: memory_budget::BYTES_MIN as u64..=1 << 44,
        field: |options| &mut options.memory_bytes,
    },
    LaterTunable {
        key: "scrub_period_s",
        unit: "SECONDS",
        help: "How often the scrub reads each file. 0 follows the size of each store: from 5 seconds for 1 MiB to a day for 132 MiB. Set it to bound how long corruption stays unnoticed",
        range: 0..=366 * 86_400,
        field: |options| &mut options.scrub.period_s,
    },
    LaterTunable {
        key: "scrub_bytes_per_s",
        unit: "BYTES",
        help: "Most bytes that the scrub reads in a second. Raise it if a pass takes longer than its period, and lower it on a slow disk",
        range: 64 << 10..=1 << 40,
        field: |options| &mut options.scrub.bytes_per_s,
    },
];

impl LaterTunable {
    pub fn named(key: &str) -> Option<&'static LaterTunable> {
        LATER_TUNABLES.iter().find(|tunable| tunable.key == key)
    }

    pub fn value(&self, mut options: LaterOptions) -> u64 {
        *(self.field)(&mut options)
    }

    /// The error says what was expected.
    pub fn set(&self, options: &mut LaterOptions, text: &str) -> Result<(), String> {
        let is_size = self.unit == "BYTES";
        let value = if is_size {
            units::size(text)?
        } else {
            u64::read(&units::plain(text, self.unit)?)?
        };
        if !self.range.contains(&value) && value != self.value(LaterOptions::default()) {
            let show = |value: &u64| {
                if is_size {
                    units::size_text(*value)
                } else {
                    value.to_string()
                }
            };
            let (least, most) = (show(self.range.start()), show(self.range.end()));
            return Err(format!("expected {least} to {most}, found {text}"));
        }
        *(self.field)(options) = value;
        Ok(())
    }
}
