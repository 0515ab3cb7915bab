//! `twostep bench`: puts load on a cluster and measures it.

mod payload_flags;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::builder::ArgPredicate;
use clap::{Args, value_parser};
use serde_json::{Value, json};
use twostep_bench::__private::{FollowerReport, run_in_stages};
use twostep_bench::config::StopFlag;
use twostep_bench::{LoadConfig, LoadReport, Sample};
use twostep_engine::client::host::OutgoingHook;
use twostep_engine::configuration::Limits;
use twostep_engine::node::tunables::{Durability, StateMachineKind};
use twostep_engine::node::{ClientFolder, NodeOptions};
use twostep_engine::quorum::FaultModel;
use twostep_sim::byzantine::live;

use self::payload_flags::PayloadFlags;
use super::cluster::{LocalCluster, LocalClusterConfig};
use super::cluster_flags::LocalClusterFlags;
use super::compare::{Comparison, ComparisonConfig};
use super::drivers::Drivers;
use super::followed;
use super::growth::{self, GrowthConfig};
use super::identities::{self, IDENTITIES_MAX};
use super::key_flags::{KeyFlags, fill, in_words, summary_line};
use super::laggard;
use super::load::{LoadDefaults, LoadFlags, Rate, report_lines, sample_line, share_of};
use super::measure::{Cost, NodeSums};
use super::pages;
use super::stages::Stages;
use super::sweep::Sweep;
use crate::arguments::duration;
use crate::exit_code;
use crate::interrupt::Interrupt;
use crate::numbers::{grouped, grouped_rate, rounded};
use crate::old_names::with_old_names;

const LOAD_DEFAULTS: LoadDefaults = LoadDefaults {
    clients: 32,
    pipeline: 32,
    drain: Duration::from_secs(10),
};
/// The default of `--for`.
const LOAD_FOR: Duration = Duration::from_secs(10);
/// The default of `--for` with `--baseline`: enough for thousands of operations, and short enough
/// that both sides meet the machine in the same state.
const SLICE: Duration = Duration::from_secs(1);
/// The default of `--for` with `--laggard` and `--growth`.
const AROUND: Duration = Duration::from_secs(5);
/// The default of `--for` with `--sweep`.
const EACH_RATE: Duration = Duration::from_secs(2);
/// With `--sweep`, no call waits for a session below the peak.
const SWEEP_DEFAULTS: (u32, usize) = (128, 64);
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(120);

#[derive(Args)]
#[command(mut_arg("op_bytes", |arg| arg.default_value_if("order", "true", "512")
    .default_value_if("producers", ArgPredicate::IsPresent, "512")))]
pub struct BenchArgs {
    /// Measure a running cluster through this client directory
    /// [default: start a cluster on this machine]
    #[arg(long, value_name = "DIR/client-K", conflicts_with_all = ["f", "mode", "learners", "tentative"])]
    cluster: Option<PathBuf>,
    /// With --cluster: keep the benchmark's keys in the store afterwards. They start with `bench/`
    #[arg(long, requires = "cluster")]
    keep_keys: bool,
    #[command(flatten)]
    new_cluster: LocalClusterFlags,
    /// How long to run the load. With --baseline, this is the duration of each measurement
    /// [default: 10s; 1s with --baseline]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
    /// Compare the cluster with processes that exchange the same messages but run no protocol. The
    /// two are measured alternately, with one operation at a time and under load. Use it to see the
    /// protocol's overhead on this machine
    #[arg(long, alias = "floor", conflicts_with_all = ["cluster", "misbehave", "rate"])]
    baseline: bool,
    /// With --baseline: how many times to repeat the measurements. Raise it on a busy machine
    #[arg(long, value_name = "N", default_value_t = 5, requires = "baseline")]
    rounds: usize,
    /// Kill a learner, restart it after it has missed operations, and measure how it catches up
    /// under load. --for sets how long to measure before and after (5s by default)
    #[arg(long, conflicts_with_all = ["cluster", "misbehave", "baseline", "history", "report"])]
    laggard: bool,
    /// With --laggard: how many operations the learner misses
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1_000_000,
        requires = "laggard"
    )]
    missed: u64,
    /// Measure how the cost grows with the state size and the number of keys, clients and nodes.
    /// This starts many clusters and takes several minutes. --for sets the duration of each load
    /// (5s by default)
    #[arg(long, conflicts_with_all = ["cluster", "misbehave", "baseline", "laggard", "history", "identities",
        "many_keys", "f", "learners", "clients", "pipeline", "rate", "op_bytes", "unchecked"])]
    growth: bool,
    /// With --growth: the largest state to measure, in the series 30 MB, 300 MB and so on. Each
    /// node needs five times that much disk space [default: 300]
    #[arg(long, value_name = "MB", requires = "growth",
        value_parser = value_parser!(u64).range(30..=30_000))]
    largest_state: Option<u64>,
    /// Measure peak throughput, then plot p50 and p99 latency at fixed rates from 5% to 120% of the
    /// peak. Use it to find the highest rate that meets your latency target. By default, each rate
    /// runs for 2s (--for) with 128 sessions of 64 calls
    #[arg(long, conflicts_with_all = ["misbehave", "baseline", "laggard", "growth", "history", "rate"])]
    sweep: bool,
    /// Measure appends end to end, from N named producers to a follower that checks their order and
    /// completeness. By default, nodes sync to disk and run no state machine, and the producers
    /// keep a total of 8,192 signed 512-byte appends in flight. To change the number in flight per
    /// producer, set --pipeline, which is multiplied by --clients. Each producer is a separate
    /// client: `--cluster DIR/client-K` uses the directories client-K and up
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=IDENTITIES_MAX),
        conflicts_with_all = ["misbehave", "baseline", "laggard", "growth", "history", "identities", "many_keys", "order"])]
    producers: Option<u16>,
    /// Measure plain calls end to end, from a client to a follower. By default, nodes sync to disk
    /// and run no state machine, and calls are signed and have 512 bytes. Plain calls have no
    /// idempotency key or producer; use --producers to measure appends
    #[arg(long, conflicts_with_all = ["misbehave", "baseline", "laggard", "growth", "sweep", "history", "identities",
        "many_keys"])]
    order: bool,
    /// Number of decrees between snapshots in the new cluster. Lower it to include several
    /// snapshots in a short run
    #[arg(long, value_name = "DECREES", conflicts_with = "cluster")]
    snapshot_every: Option<u64>,
    /// Print the report as JSON on the last line
    #[arg(long)]
    json: bool,
    /// Write the report to this file as a self-contained HTML page
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// Write every call and its outcome to this new file, for `twostep check`
    #[arg(long, value_name = "FILE", conflicts_with = "baseline")]
    history: Option<PathBuf>,
    /// Make the client Byzantine, to test a cluster. Pass an unknown name to list the strategies.
    /// The command succeeds regardless of what the client reports. With --cluster, the cluster must
    /// have been created with `testnet --allow-misbehaviour`
    #[arg(long, value_name = "STRATEGY")]
    misbehave: Option<String>,
    /// Run N separate clients, each with its own signing keys and connections. --clients and
    /// --pipeline then apply per client, and default to 1. `--cluster DIR/client-K` uses the
    /// directories client-K and up
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=IDENTITIES_MAX),
        conflicts_with_all = ["baseline", "laggard", "history", "misbehave"])]
    identities: Option<u16>,
    /// With --producers, --identities or --order: sign requests only if the cluster requires it. In
    /// modes fab and crash, clients then use only MACs
    #[arg(long, conflicts_with_all = ["signed", "standard", "growth"])]
    macs: bool,
    #[command(flatten)]
    payload: PayloadFlags,
    #[command(flatten)]
    load: LoadFlags,
    #[command(flatten)]
    keys: KeyFlags,
}

impl BenchArgs {
    /// How many separate clients make the load.
    fn client_count(&self) -> u16 {
        self.identities.or(self.producers).unwrap_or(1)
    }

    /// The flags of the load, with what other flags set.
    fn load(&self) -> LoadFlags {
        let mut load = self.keys.load(&self.load);
        if self.identities.is_some() {
            load.signed = !self.macs;
            (load.clients, load.pipeline) = (load.clients.or(Some(1)), load.pipeline.or(Some(1)));
        } else if let Some(count) = self.producers {
            load.signed = !self.macs;
            load.clients = load.clients.or(Some(1));
            load.pipeline = load
                .pipeline
                .or(Some(followed::IN_FLIGHT / usize::from(count)));
        } else if self.order {
            load.signed = !self.macs;
        } else if self.sweep {
            load.clients = load.clients.or(Some(SWEEP_DEFAULTS.0));
            load.pipeline = load.pipeline.or(Some(SWEEP_DEFAULTS.1));
        }
        load
    }
}

/// Makes the load and prints its report; ends with status 0 if its checks found no fault.
pub fn run(args: &BenchArgs) -> Result<ExitCode> {
    if args.largest_state.is_some() && !args.growth {
        bail!("--largest-state needs --growth");
    }
    if args.sweep && args.duration == Some(Duration::ZERO) {
        bail!("--sweep cannot find the peak in no time; raise --for above 0");
    }
    args.payload.check(args.producers.is_some())?;
    if args.payload.save(args.load.op_bytes)? {
        return Ok(ExitCode::SUCCESS);
    }
    args.report
        .as_deref()
        .map(pages::check_folder)
        .transpose()?;
    let interrupt = Interrupt::install()?;
    if let Some(folder) = &args.cluster {
        let cluster = ClientFolder::load(folder)?.cluster;
        if let Some(strategy) = &args.misbehave
            && !cluster.misbehaviour
        {
            bail!(
                "--misbehave {strategy}: {} does not allow it; make a cluster for it with `twostep testnet \
                 --allow-misbehaviour`, or leave --cluster out",
                cluster.path.display()
            );
        }
        let mut own = json!({ "cluster": cluster.configuration.cluster() });
        let config = config(args, folder, true, &interrupt, &mut own);
        let about = [("cluster", folder.display().to_string())];
        let ended = config.and_then(|config| {
            if args.sweep {
                return sweep(args, folder, &config, &about, own);
            }
            let (report, samples, stages) = under_load(args, folder, config, &mut own)?;
            if let Some(file) = &args.report {
                let settings = settings(args, &report, &about);
                let page = pages::of_load(&settings, &report, (&samples, &stages), None);
                pages::write(&page, file)?;
            }
            conclude(args, &report, &merged(own, &stages.to_json()))
        });
        remove_keys(
            args,
            args.keys
                .space()
                .into_iter()
                .flat_map(twostep_bench::KeySpace::all),
        );
        return ended;
    }
    let mut defaults = NodeOptions {
        durability: args.keys.durability(),
        ..NodeOptions::default()
    };
    if args.order || args.producers.is_some() {
        (defaults.durability, defaults.state_machine) = (Durability::Sync, StateMachineKind::Null);
    }
    let mut new_cluster = args.new_cluster.config(defaults)?;
    args.keys.check(&new_cluster.options)?;
    if let Some(decrees) = args.snapshot_every {
        new_cluster.limits.snapshot_every = decrees;
    }
    new_cluster.clients = args.client_count().into();
    args.payload.apply(&mut new_cluster)?;
    if args.growth {
        let config = GrowthConfig {
            cluster: new_cluster,
            duration: args.duration.unwrap_or(AROUND),
            state_mb_max: args.largest_state.unwrap_or(300),
            interrupt: &interrupt,
            stop: StopFlag::default(),
            drivers: RefCell::default(),
        };
        stop_with(&interrupt, &config.stop)?;
        return growth::run(&config, args.json, args.report.as_deref());
    }
    if new_cluster.options.durability == Durability::Sync {
        new_cluster.limits.snapshot_every_bytes = Limits::BY_STATE;
    }
    new_cluster.misbehaviour = args.misbehave.is_some();
    let (mode, f) = (new_cluster.model, new_cluster.f);
    let nodes = mode.acceptors(f);
    let mut own = json!({ "mode": mode.to_string(), "f": f, "nodes": nodes });
    if args.baseline {
        if new_cluster.learners != mode.learners(f) {
            bail!("--learners: the baseline has the default number; leave it out");
        }
        return compare(args, new_cluster, &interrupt, own);
    }
    let checked = new_cluster.options.state_machine == StateMachineKind::KeyValue;
    let mut cluster = LocalCluster::start_ready(&new_cluster, &interrupt)?;
    let drivers = cluster.drivers();
    report_drivers(args, &drivers, &mut own);
    let about = cluster_settings(args, &drivers);
    let config = config(args, &cluster.client(0), checked, &interrupt, &mut own)?;
    if args.laggard {
        let catch_up = laggard::CatchUpConfig {
            missed: args.missed,
            around: args.duration.unwrap_or(AROUND),
            patience: CATCHES_UP_WITHIN,
            quiet: args.json,
        };
        let outcome = laggard::run(&catch_up, &mut cluster, config, &interrupt)?;
        own["laggard"] = outcome.to_json();
        print_lines(args, outcome.lines());
        print(args, &outcome.report, &own)?;
        return Ok(exit_code(outcome.is_clean()));
    }
    let folder = cluster.client(0);
    if args.sweep {
        return sweep(args, &folder, &config, &about, own);
    }
    let before = NodeSums::of_cluster(&mut cluster)?;
    let (report, samples, mut stages) = under_load(args, &folder, config, &mut own)?;
    let after = NodeSums::of_cluster(&mut cluster)?;
    let cost = Cost::new(&report, &before, &after);
    after.add_stages(&before, report.seconds, &mut stages);
    own = merged(merged(own, &cost.to_json()), &stages.to_json());
    let (messages, expected) = (
        cost.messages_per_decree,
        messages_of_a_decree(mode, f, args.new_cluster.learners()?),
    );
    own["snapshots"] = json!(after.snapshots - before.snapshots);
    own["messages_per_decree"] = json!(rounded(messages));
    own["expected_messages_per_decree"] = json!(expected);
    own["operations_per_decree"] = json!(rounded(cost.operations_per_decree));
    let summary = format!(
        "mode {mode}, f = {f}: {nodes} processes on this machine; {messages:.1} messages of the nodes per decree, \
         {expected} by the formula"
    );
    print_lines(args, std::iter::once(summary).chain(cost.lines()));
    if let Some(bytes) = after.journal_bytes_per_op(&before, report.operations) {
        own["journal_bytes_per_op"] = json!(rounded(bytes));
        let line = format!("each node wrote {bytes:.0} bytes per operation to its journal");
        print_lines(args, [line]);
    }
    print_lines(args, args.keys.space().map(summary_line));
    if let Some(file) = &args.report {
        let settings = settings(args, &report, &about);
        let page = pages::of_load(&settings, &report, (&samples, &stages), Some(&cost));
        pages::write(&page, file)?;
    }
    conclude(args, &report, &own)
}

/// Its report is that of the peak.
fn sweep(
    args: &BenchArgs,
    folder: &Path,
    config: &LoadConfig,
    about: &[(&str, String)],
    own: Value,
) -> Result<ExitCode> {
    let load = |rate: Option<u64>| {
        let mut config = config.clone();
        // Each client makes at least one call a second.
        let rate = rate.map(|rate| rate.max(args.client_count().into()));
        (config.rate, config.duration) = (rate, Some(args.duration.unwrap_or(EACH_RATE)));
        let load = (!config.stop.is_set()).then(|| make_calls(args, folder, config, None, |_| {}));
        Ok(load.transpose()?.map(|(report, _)| report))
    };
    let sweep = Sweep::run(load, |line| print_lines(args, [line]))?;
    if let Some(file) = &args.report {
        let mut settings = settings(args, &sweep.peak, about);
        settings.retain(|(name, _)| *name != "load");
        pages::write(&sweep.page(&settings), file)?;
    }
    if args.json {
        print(args, &sweep.peak, &merged(own, &sweep.to_json()))?;
    }
    Ok(exit_code(sweep.peak.is_clean() && sweep.is_clean()))
}

/// Prints for people, not for programs.
fn print_lines(args: &BenchArgs, lines: impl IntoIterator<Item = String>) {
    if !args.json {
        lines.into_iter().for_each(|line| print_line!("{line}"));
    }
}

/// The messages that the nodes send for one decree without retransmissions (protocol.md section 3):
/// the proposal to every other node, the vote of each acceptor to every other learner, the
/// acknowledgement of each other learner to the leader, and the replies. Under load one
/// acknowledgement stands for several decrees. Checkpoints, `Status` and acknowledgements to all
/// nodes come on top.
fn messages_of_a_decree(mode: FaultModel, f: usize, learners: usize) -> usize {
    let nodes = mode.acceptors(f);
    let proposals = nodes - 1;
    let votes = nodes * learners - learners;
    let acknowledgements = learners - 1;
    proposals + votes + acknowledgements + learners
}

fn report_drivers(args: &BenchArgs, drivers: &Drivers, own: &mut Value) {
    own["driver"] = json!(drivers.names());
    print_lines(args, [drivers.line()]);
}

fn cluster_settings(args: &BenchArgs, drivers: &Drivers) -> Vec<(&'static str, String)> {
    let (mode, f) = (args.new_cluster.model(), args.new_cluster.f);
    let processes = format!("{} processes on this machine", mode.acceptors(f));
    vec![
        ("mode", format!("{mode}, f = {f}")),
        ("cluster", processes),
        ("driver", drivers.in_words()),
    ]
}

/// What a reader needs to repeat the measurement.
fn settings<'a>(
    args: &BenchArgs,
    report: &LoadReport,
    cluster: &[(&'a str, String)],
) -> Vec<(&'a str, String)> {
    let rate = report.rate.map_or_else(
        || "closed loop".to_owned(),
        |rate| format!("{} calls due per second", grouped(rate)),
    );
    let cores = thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let command: Vec<String> = std::env::args().skip(1).collect();
    let (sessions, pipeline) = (report.sessions, report.pipeline);
    let identities = args.client_count();
    let clients = format!("{identities}, with {sessions} sessions in all of {pipeline} calls each");
    let signed = args.load().signed;
    let bundles = if signed { "signed" } else { "tagged" };
    let mut all = cluster.to_vec();
    all.extend(args.keys.space().map(|space| ("keys", in_words(space))));
    all.extend([
        ("clients", clients),
        ("load", rate),
        ("bytes of an operation", grouped(report.op_bytes as u64)),
        ("bundles", bundles.to_owned()),
        ("cores", cores.to_string()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("command", format!("twostep {}", command.join(" "))),
    ]);
    all
}

fn merged(mut fields: Value, more: &Value) -> Value {
    if let (Some(fields), Some(more)) = (fields.as_object_mut(), more.as_object()) {
        fields.extend(more.clone());
    }
    fields
}

fn compare(
    args: &BenchArgs,
    cluster: LocalClusterConfig,
    interrupt: &Interrupt,
    mut own: Value,
) -> Result<ExitCode> {
    if args.rounds == 0 {
        bail!("--rounds 0: expected at least one");
    }
    let driver = cluster.options.driver;
    let config = ComparisonConfig {
        cluster,
        rounds: args.rounds,
        slice: args.duration.unwrap_or(SLICE),
        quiet: args.json,
    };
    let stop = StopFlag::default();
    stop_with(interrupt, &stop)?;
    let load = |cluster: &LocalCluster| {
        let (folder, slice) = (cluster.client(0), Some(config.slice));
        let mut load = args.load.config(&folder, slice, &stop, LOAD_DEFAULTS)?;
        load.tuning.driver = driver;
        Ok(load)
    };
    let comparison = Comparison::run(&config, load, interrupt)?;
    report_drivers(args, &comparison.drivers, &mut own);
    print_lines(args, comparison.lines());
    if let Some(file) = &args.report {
        let mut about = cluster_settings(args, &comparison.drivers);
        let (rounds, ms) = (config.rounds, config.slice.as_millis());
        about.push(("rounds", format!("{rounds} with measurements of {ms} ms")));
        let settings = settings(args, &comparison.report, &about);
        pages::write(&pages::of_comparison(&settings, &comparison), file)?;
    }
    let fields = merged(own, &comparison.to_json());
    print(args, &comparison.report, &fields)?;
    Ok(exit_code(comparison.clean && comparison.report.is_clean()))
}

fn report_lies(args: &BenchArgs, lies: u64, own: &mut Value) {
    if let Some(strategy) = &args.misbehave {
        own["misbehaved"] = json!({ "strategy": strategy, "lies": lies });
        let lies = grouped(lies);
        print_lines(args, [format!("this client lied {lies} times: {strategy}")]);
    }
}

/// The load that the flags ask for. First it fills the keys, and measures the peak if the rate is a
/// share of it.
fn config(
    args: &BenchArgs,
    folder: &Path,
    checked: bool,
    interrupt: &Interrupt,
    fields: &mut Value,
) -> Result<LoadConfig> {
    let stop = StopFlag::default();
    let duration = args.duration.unwrap_or(LOAD_FOR);
    let load = args.load();
    let mut config = load.config(folder, Some(duration), &stop, LOAD_DEFAULTS)?;
    config.checked &= checked && !args.order;
    config.history.clone_from(&args.history);
    let tunables = &args.new_cluster.tunables;
    config.tuning.driver = tunables.apply_to_all(NodeOptions::default())?.driver;
    stop_with(interrupt, &stop)?;
    if let Some(space) = args.keys.space() {
        let seconds = fill(config.clone(), space, |line| print_lines(args, [line]))?;
        fields["keys"] = json!(space.keys);
        fields["reads_per_cent"] = json!(space.reads_per_cent);
        fields["fill_seconds"] = json!(rounded(seconds));
    }
    if let Some(count) = args.identities {
        fields["identities"] = json!(count);
    }
    if let Some(count) = args.producers {
        fields["producers"] = json!(count);
        args.payload.add_to(fields);
    }
    if let Some(Rate::OfPeak(percent)) = load.rate {
        let mut peak = load.peak(folder, &stop, LOAD_DEFAULTS)?;
        peak.checked = config.checked;
        peak.tuning = config.tuning;
        let (peak, _) = make_calls(args, folder, peak, None, |_| {})?;
        let rate = grouped_rate(peak.ops_per_s);
        print_lines(args, [format!("the peak: {rate} ops/s in a closed loop")]);
        fields["peak_ops_per_s"] = json!(rounded(peak.ops_per_s));
        config.rate = Some(share_of(&peak, percent));
    }
    Ok(config)
}

/// Adds to `fields` how often the client lied, or what the follower got.
fn under_load(
    args: &BenchArgs,
    folder: &Path,
    config: LoadConfig,
    fields: &mut Value,
) -> Result<(LoadReport, Vec<Sample>, Stages)> {
    let mut samples = Vec::new();
    let each = |sample: &Sample| {
        samples.push(*sample);
        print_lines(args, [sample_line(sample)]);
    };
    if args.order || args.producers.is_some() {
        let (report, stages, follower) = to_follower(args, folder, &config, &mut { each })?;
        print_lines(args, [followed::line(&follower)]);
        fields["follower"] = serde_json::to_value(follower)?;
        return Ok((report, samples, stages));
    }
    let lies = Arc::new(AtomicU64::new(0));
    let strategy = args.misbehave.as_deref();
    let hook =
        strategy.map(|strategy| live::client_hook(strategy, &config.setup, Arc::clone(&lies)));
    let hook = hook
        .transpose()
        .map_err(|why| anyhow!("--misbehave: {why}"))?;
    let (report, stages) = make_calls(args, folder, config, hook, each)?;
    report_lies(args, lies.load(Ordering::Relaxed), fields);
    Ok((report, samples, stages))
}

fn to_follower(
    args: &BenchArgs,
    folder: &Path,
    config: &LoadConfig,
    each: &mut dyn FnMut(&Sample),
) -> Result<(LoadReport, Stages, FollowerReport)> {
    followed::run(config, folder, args.producers, args.payload.payload(), each)
}

fn make_calls(
    args: &BenchArgs,
    folder: &Path,
    config: LoadConfig,
    hook: Option<Box<dyn OutgoingHook>>,
    mut each: impl FnMut(&Sample),
) -> Result<(LoadReport, Stages)> {
    if args.producers.is_some() {
        let (report, stages, _) = to_follower(args, folder, &config, &mut each)?;
        return Ok((report, stages));
    }
    let configs = match args.identities {
        Some(count) => identities::configs(&config, folder, "--identities", count)?,
        None => vec![config],
    };
    let (report, stages) = run_in_stages(configs, hook, args.keys.space(), &mut each)?;
    remove_keys(args, report.counter_keys.iter().cloned());
    // Reads count for the latency, but have no stages.
    let has_reads = args.keys.space().is_some_and(|it| it.reads_per_cent > 0);
    Ok((
        report,
        if has_reads {
            Stages::default()
        } else {
            Stages::of_client(stages)
        },
    ))
}

/// Only a cluster of the user outlasts the command.
fn remove_keys(args: &BenchArgs, keys: impl Iterator<Item = Vec<u8>>) {
    let mut keys = keys.peekable();
    let Some(folder) = args
        .cluster
        .clone()
        .filter(|_| !args.keep_keys && keys.peek().is_some())
    else {
        return;
    };
    let name = crate::output::quoted(&folder);
    let connection = crate::connection::Connection::of(folder, LOAD_DEFAULTS.drain);
    if let Err(error) = connection.with_store(async |store| Ok(store.delete_all(keys).await?)) {
        print_notice!(
            "twostep: keys may be left; `twostep client del --prefix bench/ --cluster {name}` removes them: {error}"
        );
    }
}

/// Stops the load on an interrupt. The thread ends with the process.
fn stop_with(interrupt: &Interrupt, stop: &StopFlag) -> Result<()> {
    let (interrupt, stop) = (interrupt.clone(), stop.clone());
    thread::Builder::new()
        .name("interrupt".to_owned())
        .spawn(move || {
            while !interrupt.is_raised() {
                thread::sleep(Duration::from_millis(50));
            }
            stop.stop();
        })?;
    Ok(())
}

fn print(args: &BenchArgs, report: &LoadReport, more: &Value) -> Result<()> {
    if args.json {
        print_line!(
            "{}",
            with_old_names(merged(serde_json::to_value(report)?, more))
        );
    }
    print_lines(args, report_lines(report));
    Ok(())
}

/// Prints a report that alone decides the exit status.
fn conclude(args: &BenchArgs, report: &LoadReport, more: &Value) -> Result<ExitCode> {
    print(args, report, more)?;
    Ok(exit_code(report.is_clean() || args.misbehave.is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use twostep_bench::baseline::trace::{MessageKind, Trace};
    use twostep_engine::execution::null::Null;

    #[test]
    fn real_replicas_send_as_many_messages_as_the_formula_says() {
        for (mode, f) in [
            (FaultModel::Fab, 1),
            (FaultModel::Fab, 2),
            (FaultModel::Lean, 1),
            (FaultModel::Crash, 1),
        ] {
            let trace = Trace::record(mode, f, || Null, &[7; 64], 1);
            let by_nodes = trace.messages_count() - trace.messages(MessageKind::Submit).count();
            assert_eq!(
                messages_of_a_decree(mode, f, mode.learners(f)),
                by_nodes,
                "mode {mode}, f = {f}"
            );
        }
    }
}
