//! The flags of `bench` for a load on many keys, and the fill before it.

use anyhow::{Result, bail};
use clap::{ArgGroup, Args, value_parser};
use twostep_bench::keys::KEYS_MAX;
use twostep_bench::{KeySpace, LoadConfig, Sample};
use twostep_engine::node::tunables::{Durability, NodeOptions, StateMachineKind};

use super::load::LoadFlags;
use crate::numbers::grouped;

const STANDARD_KEYS: u64 = 1_000_000;
const STANDARD_OP_BYTES: usize = 512;

#[derive(Args)]
#[command(group(
    ArgGroup::new("many_keys")
        .args(["keys", "standard"])
        .multiple(true)
        .conflicts_with_all(["baseline", "laggard", "history", "misbehave"])
))]
pub struct KeyFlags {
    /// Write randomly to N keys instead of incrementing one counter per session. The keys have 16
    /// bytes, start with `bench/`, and are filled before the measurement
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=KEYS_MAX))]
    keys: Option<u64>,
    /// With --keys or --standard: the percentage of calls that are fresh (linearizable) reads
    /// [default: 0]
    #[arg(long, value_name = "PERCENT", requires = "many_keys", value_parser = per_cent)]
    reads: Option<u8>,
    /// Run the standard load on a new cluster:
    /// `--durability sync --signed --keys 1000000 --op-bytes 512`. Each node needs about 1 GB of
    /// memory, and more than that on disk
    #[arg(long, conflicts_with_all = ["cluster", "op_bytes"])]
    standard: bool,
}

impl KeyFlags {
    pub fn space(&self) -> Option<KeySpace> {
        Some(KeySpace {
            keys: self.keys.or(self.standard.then_some(STANDARD_KEYS))?,
            reads_per_cent: self.reads.unwrap_or(0),
        })
    }

    /// The default of a new cluster.
    pub fn durability(&self) -> Durability {
        if self.standard {
            Durability::Sync
        } else {
            Durability::Memory
        }
    }

    /// Refuses a new cluster that does not fit the load.
    pub fn check(&self, options: &NodeOptions) -> Result<()> {
        if self.standard && options.durability != Durability::Sync {
            bail!("--standard needs --durability sync; for other loads, use --keys");
        }
        if self.space().is_some() && options.state_machine != StateMachineKind::KeyValue {
            bail!("--keys and --standard need the key-value store; leave --state-machine out");
        }
        Ok(())
    }

    /// The flags of the load, with what `--standard` sets.
    pub fn load(&self, flags: &LoadFlags) -> LoadFlags {
        let mut flags = flags.clone();
        if self.standard {
            (flags.signed, flags.op_bytes) = (true, STANDARD_OP_BYTES);
        }
        flags
    }
}

fn per_cent(text: &str) -> Result<u8, String> {
    match text.strip_suffix('%').unwrap_or(text).parse() {
        Ok(share @ 0..=100) => Ok(share),
        _ => Err("expected 0 to 100".to_owned()),
    }
}

pub fn summary_line(space: KeySpace) -> String {
    let reads = match space.reads_per_cent {
        0 => "",
        _ => "; they need no decree, but count in the figures per decree",
    };
    format!("keys: {}{reads}", in_words(space))
}

pub fn in_words(space: KeySpace) -> String {
    let (keys, reads) = (grouped(space.keys), space.reads_per_cent);
    format!("{keys}, with {reads} % fresh reads")
}

/// Puts each key, and tells its progress once a second. Returns how many seconds that took.
pub fn fill(config: LoadConfig, space: KeySpace, tell: impl Fn(String)) -> Result<f64> {
    let (keys, stop, mut filled) = (grouped(space.keys), config.stop.clone(), 0);
    let progress = |sample: &Sample| {
        filled += sample.operations;
        tell(format!("filled {} of {keys} keys", grouped(filled)));
    };
    let report = twostep_bench::fill(config, space, progress)?;
    if let Some(why) = report.first_error {
        bail!("cannot fill {keys} keys: {why}");
    }
    if report.operations < space.keys {
        let why = if stop.is_set() {
            "interrupted"
        } else {
            "the cluster does not answer"
        };
        bail!(
            "filled {} of {keys} keys: {why}",
            grouped(report.operations)
        );
    }
    Ok(report.seconds)
}
