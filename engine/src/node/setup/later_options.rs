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
        help: "Memory budget for the node's buffers, caches and queues, excluding its state. 0 means 1 GiB or half of the container's limit, whichever is less. Set it if memory is scarce: at least 128MiB, and the same on all nodes",
        range: memory_budget::BYTES_MIN as u64..=1 << 44,
        field: |options| &mut options.memory_bytes,
    },
    LaterTunable {
        key: "scrub_period_s",
        unit: "SECONDS",
        help: "How often the background scrub checks each file for corruption. 0 scales the period with the size of the data, from 5 seconds for 1 MiB to one day for 132 MiB. Set it to limit how long corruption can go unnoticed",
        range: 0..=366 * 86_400,
        field: |options| &mut options.scrub.period_s,
    },
    LaterTunable {
        key: "scrub_bytes_per_s",
        unit: "BYTES",
        help: "Maximum bytes per second that the scrub reads. With the default value, the scrub reads faster if its period needs that. Set another value to protect a slow disk",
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
