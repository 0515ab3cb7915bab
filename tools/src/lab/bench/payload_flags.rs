//! The flags of `bench --producers` that choose what operations contain, and whether they are
//! compressed.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use twostep_bench::__private::Payload;
use twostep_engine::node::tunables::StateMachineKind;

use crate::lab::cluster::LocalClusterConfig;

/// What `--save-payload` takes as `--op-bytes`: from a stamp alone to the size of the pool.
const SAVED_OP_BYTES: std::ops::RangeInclusive<usize> = 24..=8 << 20;

#[derive(Args)]
pub struct PayloadFlags {
    /// With --producers: what the operations contain. Choose the payload that resembles your data if
    /// the cluster compresses [default: zeros]
    #[arg(long, value_enum, requires = "producers")]
    payload: Option<PayloadName>,
    /// With --producers: create the cluster with compression. It needs `--payload json` or
    /// `--payload random`
    #[arg(long, requires = "producers", conflicts_with = "cluster")]
    compression: bool,
    /// With --producers: write the operations of --payload to this file, and exit. Use it to give
    /// another system the same load
    #[arg(long, value_name = "FILE", requires = "producers")]
    save_payload: Option<PathBuf>,
}

#[derive(Clone, Copy, Default, ValueEnum)]
enum PayloadName {
    /// Only zeros
    #[default]
    Zeros,
    /// Bytes that no compression shrinks
    Random,
    /// Events of a web shop. At 512 bytes, LZ4 shrinks their batches to about 0.4
    Json,
}

impl PayloadFlags {
    pub fn payload(&self) -> Payload {
        match self.payload.unwrap_or_default() {
            PayloadName::Zeros => Payload::Zeros,
            PayloadName::Random => Payload::Random,
            PayloadName::Json => Payload::Json,
        }
    }

    pub fn check(&self, has_producers: bool) -> Result<()> {
        // Clap does not demand `--producers` beside a flag that conflicts with it.
        let is_used = self.payload.is_some() || self.compression || self.save_payload.is_some();
        ensure!(
            has_producers || !is_used,
            "--payload, --compression and --save-payload need --producers"
        );
        ensure!(
            !self.compression || self.payload() != Payload::Zeros,
            "--compression: zeros shrink far more than real data; add `--payload json` or `--payload random`"
        );
        Ok(())
    }

    /// Fails if the new cluster cannot have compression.
    pub fn apply(&self, cluster: &mut LocalClusterConfig) -> Result<()> {
        ensure!(
            !self.compression || cluster.options.state_machine != StateMachineKind::Abci,
            "--compression: an ABCI application takes no compression; leave the flag out"
        );
        cluster.has_compression = self.compression;
        Ok(())
    }

    /// Returns false if there is no `--save-payload`.
    pub fn save(&self, op_bytes: usize) -> Result<bool> {
        let Some(file) = &self.save_payload else {
            return Ok(false);
        };
        let (least, most) = SAVED_OP_BYTES.into_inner();
        ensure!(
            SAVED_OP_BYTES.contains(&op_bytes),
            "--op-bytes {op_bytes}: expected {least} to {most} with --save-payload"
        );
        fs::write(file, self.payload().generate(op_bytes))
            .with_context(|| format!("--save-payload: cannot write {}", file.display()))?;
        Ok(true)
    }

    /// Adds the flags that were given to a report.
    pub fn add_to(&self, fields: &mut Value) {
        if let Some(name) = self.payload.and_then(|name| name.to_possible_value()) {
            fields["payload"] = json!(name.get_name());
        }
        if self.compression {
            fields["compression"] = json!(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_needs_producers_and_another_payload_than_zeros() {
        let flags = |payload| PayloadFlags {
            payload,
            compression: true,
            save_payload: None,
        };
        for zeros in [None, Some(PayloadName::Zeros)] {
            let why = flags(zeros).check(true).unwrap_err().to_string();
            assert!(why.contains("--payload json"), "{why}");
        }
        for payload in [PayloadName::Json, PayloadName::Random] {
            flags(Some(payload)).check(true).unwrap();
            flags(Some(payload)).check(false).unwrap_err();
        }
    }
}
