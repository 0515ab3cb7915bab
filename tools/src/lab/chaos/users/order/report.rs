//! Counts what the judge of the guarantees was given.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use twostep_sim::__private::judge::{Answer, Call};

use crate::numbers::grouped;

/// The field `order` of `chaos --json`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct OrderReport {
    /// Calls by route, command or example.
    pub calls: BTreeMap<String, u64>,
    /// Calls by what their answer said.
    pub appended: u64,
    pub never: u64,
    pub unknown: u64,
    /// Calls with the key or the sequence, and the bytes, of an earlier call.
    pub repeats: u64,
    /// By consumer: how many of the producers' operations it got.
    pub consumed: BTreeMap<String, u64>,
    /// How often a consumer continued at its cursor.
    pub resumptions: u64,
    /// How often a consumer was told that retention had removed its next decree.
    pub overruns: u64,
    pub gateway_restarts: u64,
    /// How often two copies of an example replica ran on one file.
    pub doubled_replicas: u64,
    /// Whether the judge found no breach of the guarantees.
    pub guarantees_hold: bool,
}

impl OrderReport {
    pub(super) fn count_call(&mut self, way: &str, call: &Call) {
        *self.calls.entry(way.to_owned()).or_default() += 1;
        match call.answer {
            Answer::Appended => self.appended += 1,
            Answer::Never(_) | Answer::KeyTaken => self.never += 1,
            Answer::Partial | Answer::Unknown => self.unknown += 1,
        }
    }
}

impl fmt::Display for OrderReport {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "the order: {} calls appended, {} never, {} unknown; {} repeats, {} restarts of gateways; \
             {} consumers got {} operations, with {} resumptions and {} overruns; the guarantees {}",
            grouped(self.appended),
            grouped(self.never),
            grouped(self.unknown),
            grouped(self.repeats),
            self.gateway_restarts,
            self.consumed.len(),
            grouped(self.consumed.values().sum::<u64>()),
            self.resumptions,
            self.overruns,
            if self.guarantees_hold {
                "hold"
            } else {
                "DO NOT HOLD"
            }
        )
    }
}
