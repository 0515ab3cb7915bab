//! `twostep chaos`: real processes under load, faults drawn from a seed, and a verdict on all
//! replies.
//!
//! ```text
//! READY ─► load ─► ┌ faults ─► heal ─► each worker reads its counter ┐ ─► drain ─► read ─► judge
//!                  └──────────────── round after round ──────────────┘
//! ```
//!
//! The seed decides the faults of each round, so `--seed` repeats them; it does not decide which
//! message a fault hits. At most f nodes are ever faulty, always the same ones: they lie, their disks
//! fail or go back in time, or they are still missing when the run demands progress. All other nodes
//! may be killed, cut off or slowed down until they are healed. Faults of logs stay: nodes must serve
//! with them. Snapshots are frequent and logs are short, so a node that was away for a second needs a
//! transfer. Every wait has a bound. [`generator`] draws the faults, [`run`](mod@run) injects them.
//!
//! Beside the load, [`users`] run gateways, commands and locks, and append to the order and read it.
//! Between some rounds all of them rest for an [`idle`] spell.

mod generator;
mod idle;
mod run;
mod users;
mod verdict;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, anyhow, bail};
use clap::Args;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::tunables::{Durability, StartFaults, StateMachineKind, Tunable};
use twostep_engine::quorum::FaultModel;
use twostep_sim::random::Random;

use self::generator::FaultKind;
use self::run::ChaosRun;
use self::users::{Users, examples_directory};
use super::cluster::{LocalCluster, LocalClusterConfig};
use super::cluster_flags::LocalClusterFlags;
use crate::arguments::duration;
use crate::exit_code;
use crate::interrupt::Interrupt;
use crate::old_names::with_old_names;
use crate::screen::Screen;

/// Half of the default: nodes on one machine are close to each other.
const T0_MS: u64 = 250;
/// The default of `--disk-fault`.
const DISK_FAULT: &str = "lose-unsynced";
/// Decrees between two snapshots: some seconds of the load.
const SNAPSHOT_EVERY: u64 = 1024;
/// Decrees that learners keep for others: less than a second of the load beyond the window.
const LOG_DECREES: usize = 512;
/// Small enough that a run fills, prunes and removes segments of the journal. Bytes.
const SEGMENT_BYTES: u64 = 2 << 20;
/// How many of 1000 runs have small journals.
const SMALL_JOURNALS_PER_MILLE: u64 = 300;
/// The quota of a small journal: some seconds of the load. Bytes.
const SMALL_QUOTA_BYTES: u64 = 8 << 20;
/// The largest body with small journals, which need room for many of them. Bytes.
const SMALL_BODY_BYTES: u32 = 64 << 10;
/// The default of `--for`.
const LASTS: Duration = Duration::from_secs(60);
/// The most calls of a run: the judge keeps the whole history in memory.
const CALLS_MAX: u64 = 5_000_000;
/// The default of `--idle-every`. Rounds.
const IDLE_EVERY: u64 = 5;
/// The longest time of one round, if `--rounds` ends the run.
const ROUND_TIME_MAX: Duration = Duration::from_secs(90);

#[derive(Args)]
pub struct ChaosArgs {
    /// How long to inject faults, such as 5m [default: 60s, or as long as --rounds takes]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
    /// The random seed. Pass the seed of an earlier run to repeat its faults [default: a new seed]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Stop after this many rounds of faults
    #[arg(long, value_name = "N")]
    rounds: Option<u64>,
    /// Inject only these kinds of faults [default: all]
    #[arg(long, value_enum, value_name = "KIND", value_delimiter = ',')]
    only: Vec<FaultKind>,
    /// Disk faults that apply to all nodes for the whole run. `lose-unsynced` discards unsynced
    /// writes when a process exits, like a power failure. To test the checker itself, add
    /// `ignored-syncs` or `told-early`: they break durability, so the run should report a violation
    /// [default: lose-unsynced]
    #[arg(long, value_name = "NAMES")]
    disk_fault: Option<String>,
    #[command(flatten)]
    cluster: LocalClusterFlags,
    /// Calls per second
    #[arg(long, value_name = "R", default_value_t = 1000)]
    rate: u64,
    /// Number of concurrent sessions
    #[arg(long, value_name = "N", default_value_t = 12)]
    clients: u32,
    /// Number of keys that the sessions share. Lower it for more contention, which exposes more
    /// ordering bugs
    #[arg(long, value_name = "N", default_value_t = 6)]
    keys: u64,
    /// Write the history of calls to this new file, for `twostep check`
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Write the history of gateways, commands and locks to this new file, as lines of JSON
    #[arg(long, value_name = "FILE")]
    users_history: Option<PathBuf>,
    /// Also run and check the producers and replicas in this directory, such as examples/order.
    /// They need Python and Go
    #[arg(long, value_name = "DIR", value_parser = examples_directory)]
    examples: Option<PathBuf>,
    /// Pause all clients after every N rounds. 0 disables the pauses [default: 5, or 0 with --only]
    #[arg(long, value_name = "N")]
    idle_every: Option<u64>,
    /// If the run fails, keep the cluster's directory with its logs, journals and histories
    #[arg(long)]
    keep: bool,
    /// Print the verdict as JSON on the last line
    #[arg(long)]
    json: bool,
}

impl ChaosArgs {
    /// The longest time of the run.
    fn lasts(&self) -> Duration {
        match (self.duration, self.rounds) {
            (Some(lasts), _) => lasts,
            (None, Some(rounds)) => {
                ROUND_TIME_MAX.saturating_mul(u32::try_from(rounds).unwrap_or(u32::MAX))
            }
            (None, None) => LASTS,
        }
    }

    /// Whether an idle spell follows this many rounds.
    fn rests_after(&self, rounds: u64) -> bool {
        let default = if self.only.is_empty() { IDLE_EVERY } else { 0 };
        rounds.is_multiple_of(self.idle_every.unwrap_or(default))
    }

    fn check(&self, options: &NodeOptions) -> Result<()> {
        if self.rounds == Some(0) || self.clients == 0 || self.clients > 1000 || self.keys == 0 {
            bail!(
                "--rounds, --clients and --keys: expected at least one, and at most 1000 clients"
            );
        }
        if self.examples.is_some() && !cfg!(feature = "order") {
            bail!("--examples: build twostep with `--features order`");
        }
        if self.keys > 10_000 {
            bail!("--keys {}: expected at most 10000", self.keys);
        }
        let seconds = self
            .duration
            .or(self.rounds.is_none().then_some(LASTS))
            .map_or(0, |lasts| lasts.as_secs());
        if self.rate == 0 || self.rate > 50_000 || self.rate.saturating_mul(seconds) > CALLS_MAX {
            bail!(
                "--rate {}: expected 1 to 50000 calls per second, and at most {CALLS_MAX} calls in all",
                self.rate
            );
        }
        if options.state_machine != StateMachineKind::KeyValue {
            bail!("--state-machine: chaos can only judge the history of the key-value store");
        }
        if options.durability == Durability::Memory && self.disk_fault.is_some() {
            bail!("--disk-fault: nodes with --durability memory have no disks");
        }
        if options.durability == Durability::Memory
            && let Some(kind) = self.only.iter().find(|kind| kind.needs_journals())
        {
            bail!(
                "--only {}: nodes without journals cannot all tolerate it; leave --durability \
                 memory out",
                kind.name()
            );
        }
        if self.cluster.model() == FaultModel::Crash
            && let Some(kind) = self.only.iter().find(|kind| kind.is_lie())
        {
            bail!(
                "--only {}: mode crash tolerates nodes that stop, not nodes or clients that lie",
                kind.name()
            );
        }
        Ok(())
    }
}

/// Injects faults and judges; ends with status 0 if the verdict is clean.
pub fn run(args: &ChaosArgs) -> Result<ExitCode> {
    let seed = args.seed.unwrap_or_else(fresh_seed);
    let config = config(args, seed)?;
    args.check(&config.options)?;
    let interrupt = Interrupt::install()?;
    let screen = Screen::open(false);
    screen.line(&format!("seed {seed}: repeat with --seed {seed}"));
    if config.options.journal_quota_bytes == SMALL_QUOTA_BYTES {
        screen.line("all journals are small in this run");
    }
    let disk_faults = config.options.disk_faults.0;
    let cluster = LocalCluster::start_ready(&config, &interrupt)?;
    let mut users = Users::start(cluster.client(2), seed, args.lasts(), &interrupt)?;
    if cfg!(feature = "order") {
        users.start_order(
            cluster.client(3),
            args.examples.as_deref(),
            seed,
            args.lasts(),
        )?;
    }
    let verdict =
        ChaosRun::new(args, seed, disk_faults, cluster, users, screen, interrupt).run()?;
    if args.json {
        print_line!("{}", with_old_names(serde_json::to_value(&verdict)?));
    } else {
        verdict
            .lines()
            .iter()
            .for_each(|line| print_line!("{line}"));
    }
    Ok(exit_code(verdict.is_clean()))
}

fn config(args: &ChaosArgs, seed: u64) -> Result<LocalClusterConfig> {
    let mut config = args.cluster.config(NodeOptions {
        t0_ms: T0_MS,
        faults: true,
        durability: Durability::Sync,
        log_decrees: LOG_DECREES,
        journal_segment_bytes: SEGMENT_BYTES,
        ..NodeOptions::default()
    })?;
    config.limits.snapshot_every = SNAPSHOT_EVERY;
    config.misbehaviour = config.model != FaultModel::Crash;
    // The first one makes the load, the second one misbehaves, the users of the store share the third
    // one, and those of the order the fourth.
    config.clients = 4;
    let options = &mut config.options;
    let no_faults = options.disk_faults == StartFaults::default();
    let default = (no_faults && options.durability == Durability::Sync).then_some(DISK_FAULT);
    if let Some(names) = args.disk_fault.as_deref().or(default) {
        let disk = Tunable::named("disk_faults").expect("it is in the table");
        (disk.set)(options, names).map_err(|what| anyhow!("--disk-fault: {what}"))?;
    }
    if args.only.is_empty()
        && options.durability == Durability::Sync
        && options.journal_quota_bytes == 0
        && Random::fork(seed, "small journals").chance(SMALL_JOURNALS_PER_MILLE)
    {
        options.journal_quota_bytes = SMALL_QUOTA_BYTES;
        config.limits.body_bytes_max = SMALL_BODY_BYTES;
        config.limits.request_bytes_max = SMALL_BODY_BYTES / 4;
    }
    Ok(config)
}

/// A new seed that is short enough to type.
fn fresh_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let nanos = now.map_or(0, |now| now.as_nanos());
    u64::try_from(nanos / 1000 % 1_000_000_000).expect("nine digits")
}
