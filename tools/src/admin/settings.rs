//! The `KEY=VALUE` arguments of `cluster set`.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use serde_json::json;
use twostep_engine::__private::retention::Retention;
use twostep_engine::configuration::{Configuration, Limits, Successor};
use twostep_engine::node::file::unknown_key;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::Timestamp;

use super::agreed::{self, Agreed};
use crate::arguments::{Mode, snapshot_bytes};

/// The keys that are no limits.
const KEYS: &[&str] = &[
    "f",
    "mode",
    "version",
    "release",
    "time",
    "skip_block",
    "retention",
    "consumer_hold",
    agreed::REPAIR_RATE,
    agreed::COMPRESSION,
    agreed::OPERATION_LIMIT,
];

/// The limits that can only grow.
const GROWING: &[&str] = &["request_bytes_max", "reply_bytes_max", "body_bytes_max"];

/// For example `f=2`, `mode=fab` or `window=512`.
#[derive(Clone)]
pub enum Setting {
    Faults(usize),
    Mode(FaultModel),
    Version(u32),
    Release(u32),
    Limit(String, u64),
    /// Sets the agreed time back to the clock of this machine.
    Time,
    /// The height of a block that halts an ABCI application. It stands alone, and ends no epoch.
    SkipBlock(u64),
    /// These two stand apart from the others, and end no epoch.
    Retention(Retention),
    ConsumerHold(u64),
    /// These stand apart from the others too, and end no epoch.
    Agreed(Agreed),
}

impl FromStr for Setting {
    type Err = String;
    fn from_str(text: &str) -> Result<Setting, String> {
        let form = "expected KEY=VALUE, such as f=2, mode=fab or window=512";
        let (key, value) = text.split_once('=').ok_or(form)?;
        let no_number = |error| format!("expected {key}=NUMBER: {error}");
        let limits = by_name(&Limits::default());
        Ok(match key {
            "f" => Setting::Faults(value.parse().map_err(no_number)?),
            "version" => Setting::Version(value.parse().map_err(no_number)?),
            "release" => Setting::Release(value.parse().map_err(no_number)?),
            "skip_block" => Setting::SkipBlock(value.parse().map_err(no_number)?),
            "retention" => Setting::Retention(value.parse()?),
            "consumer_hold" => Setting::ConsumerHold(twostep_engine::node::units::size(value)?),
            agreed::REPAIR_RATE => Setting::Agreed(Agreed::RepairRate(value.parse()?)),
            agreed::OPERATION_LIMIT => Setting::Agreed(Agreed::OperationLimit(value.parse()?)),
            agreed::COMPRESSION => match value {
                "on" | "off" => Setting::Agreed(Agreed::Compression(value == "on")),
                _ => return Err("expected compression=on or compression=off".to_owned()),
            },
            "time" if value == "now" => Setting::Time,
            "time" => return Err("expected time=now: the clock of this machine".to_owned()),
            "mode" => {
                let known = "expected mode=fab, mode=lean or mode=crash";
                Setting::Mode(Mode::from_str(value, false).map_err(|_| known)?.into())
            }
            "snapshot_every_bytes" => Setting::Limit(key.to_owned(), snapshot_bytes(value)?),
            _ if limits.contains_key(key) && key.contains("bytes") => {
                Setting::Limit(key.to_owned(), twostep_engine::node::units::size(value)?)
            }
            _ if limits.contains_key(key) => {
                Setting::Limit(key.to_owned(), value.parse().map_err(no_number)?)
            }
            _ => {
                let mut known = KEYS.to_vec();
                known.extend(limits.keys().map(String::as_str));
                return Err(unknown_key(key, &known));
            }
        })
    }
}

impl Setting {
    pub fn agreed(&self) -> Option<Agreed> {
        match self {
            Setting::Agreed(setting) => Some(*setting),
            _ => None,
        }
    }

    /// Whether the cluster has this value.
    pub fn holds(&self, now: &Configuration) -> bool {
        match self {
            Setting::Faults(f) => now.f() == *f,
            Setting::Mode(mode) => now.model() == *mode,
            Setting::Version(version) => now.version() == *version,
            Setting::Release(release) => now.release() == *release,
            Setting::Limit(name, value) => by_name(now.limits()).get(name) == Some(value),
            Setting::Time
            | Setting::SkipBlock(_)
            | Setting::Retention(_)
            | Setting::Agreed(_)
            | Setting::ConsumerHold(_) => false,
        }
    }

    /// The name and the present value, if this asks for less than a setting that can only grow. Scripts
    /// that raised it once do that when a later release has a higher default.
    pub fn is_outgrown(&self, now: &Configuration) -> Option<(&str, u64)> {
        let (name, wanted, present) = match self {
            Setting::Version(version @ 1..) => ("version", (*version).into(), now.version().into()),
            Setting::Limit(name, value) if GROWING.contains(&&**name) => {
                (&**name, *value, by_name(now.limits())[name])
            }
            _ => return None,
        };
        (wanted < present).then_some((name, present))
    }

    pub fn apply(&self, now: &Configuration, next: &mut Successor) -> Result<()> {
        match self {
            Setting::Faults(f) => next.f = *f,
            Setting::Mode(mode) => next.model = *mode,
            Setting::Version(version) => next.version = Some(*version),
            Setting::Release(release) => next.release = Some(*release),
            // The encoding of the successor says it.
            Setting::Time => {}
            Setting::SkipBlock(_) => bail!("give skip_block a command of its own"),
            Setting::Agreed(setting) => bail!("give {} a command of its own", setting.key()),
            Setting::Retention(_) | Setting::ConsumerHold(_) => {
                bail!("give the retention a command of its own")
            }
            Setting::Limit(name, value) => {
                let mut limits = by_name(next.limits.as_ref().unwrap_or(now.limits()));
                limits.insert(name.clone(), *value);
                let limits = serde_json::from_value(json!(limits));
                let limits: Limits = limits.with_context(|| format!("choose a smaller {name}"))?;
                let needs_room = matches!(&**name, "request_bytes_max" | "reply_bytes_max");
                next.limits = Some(if needs_room {
                    limits.with_room()
                } else {
                    limits
                });
            }
        }
        Ok(())
    }
}

pub fn wall_clock() -> Timestamp {
    Timestamp::NONE + UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Prints the version, the release, and the limits that differ from their defaults.
pub fn show(now: &Configuration) {
    print_line!("  version = {}", now.version());
    print_line!("  release = {}", now.release());
    for (name, _, value) in differences(&Limits::default(), now.limits()) {
        print_line!("  {name} = {value}");
    }
}

/// Says which settings a change alters.
pub fn explain(now: &Configuration, after: &Configuration) {
    for (name, before, then) in [
        ("version", now.version(), after.version()),
        ("release", now.release(), after.release()),
    ] {
        if before != then {
            print_notice!("  {name} changes from {before} to {then}: older programs cannot return");
        }
    }
    if let Some(time) = after.time_set_back() {
        let ago = i128::from(wall_clock().0) - i128::from(time.0);
        print_notice!(
            "  the agreed time is set back to what this machine's clock showed {} s ago, and then \
             advances with the nodes' clocks. Clients of release 0.1.0 cannot follow",
            ago / 1_000_000_000
        );
    }
    let (before, then) = (now.admission(), after.admission());
    if before != then {
        print_notice!("  admission changes from {before:?} to {then:?}");
    }
    for (name, before, then) in differences(now.limits(), after.limits()) {
        print_notice!("  {name} changes from {before} to {then}");
    }
}

fn differences(one: &Limits, other: &Limits) -> impl Iterator<Item = (String, String, String)> {
    let pairs = by_name(one).into_iter().zip(by_name(other).into_values());
    pairs.filter_map(|((name, one), other)| {
        let [one, other] = [one, other].map(|value| match (name.as_str(), value) {
            ("snapshot_every_bytes", Limits::BY_STATE) => "auto".to_owned(),
            _ => value.to_string(),
        });
        (one != other).then_some((name, one, other))
    })
}

/// The limits by their names in the cluster file.
fn by_name(limits: &Limits) -> BTreeMap<String, u64> {
    serde_json::from_value(json!(limits)).expect("each limit is a number")
}
