//! The `twostep` command. Each subcommand has a file.

#![deny(clippy::print_stdout, clippy::print_stderr)]
#![cfg_attr(
    not(feature = "lab"),
    allow(
        dead_code,
        reason = "the lab shares flags, keys and clean-up with other commands"
    )
)]

/// `println!` and `eprintln!` panic if the reader has ended or its disk is full. These go on. Output
/// that is lost makes the command fail at its end.
macro_rules! print_line {
    ($($text:tt)*) => {{
        use std::io::Write;
        $crate::printed(writeln!(std::io::stdout(), $($text)*));
    }};
}
macro_rules! print_notice {
    ($($text:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), $($text)*);
    }};
}

mod admin;
mod allocator;
mod append;
mod arguments;
mod backup;
mod check;
mod client;
mod connection;
mod consumers;
mod doctor;
mod exit;
mod fingerprint;
mod follow;
mod founding;
mod gateway;
mod guarded;
mod help;
mod interrupt;
mod join;
mod keygen;
#[cfg(feature = "lab")]
mod lab;
mod lead;
mod migrate;
mod mirror;
mod node;
mod numbers;
mod old_names;
mod output;
mod passive;
mod producers;
mod recipes;
mod restore;
mod safe_to_stop;
mod screen;
mod status;
mod testnet;
mod top;
mod version;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use twostep_engine::node::program::explained;

use crate::exit::Status;

/// A Byzantine fault-tolerant ordering service: a replicated log that commits in two message
/// delays.
#[derive(Parser)]
#[command(name = "twostep", version = version::line(), max_term_width = 110)]
struct Command {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Run a local cluster: with --order to develop against, otherwise under a test load
    #[cfg(feature = "lab")]
    Dev(lab::dev::DevArgs),
    /// Run one node of a cluster
    Node(node::NodeArgs),
    /// Create the directories, keys and configuration for all nodes and clients of a new cluster
    Testnet(testnet::NewTestnetArgs),
    /// Show the cluster's health, any problems, and how to fix them
    Status(status::StatusArgs),
    /// Check that stopping a node leaves a quorum and enough copies of the data
    SafeToStop(safe_to_stop::SafeToStopArgs),
    /// Show the cluster's status, and refresh it continuously
    Top(status::NodesFlags),
    /// Check a node's machine: resource limits, disk, clock, keys and connections to peers
    Doctor(doctor::DoctorArgs),
    /// Back up a node's order, state and votes, or verify a backup
    Backup(backup::BackupArgs),
    /// Create a new cluster from the order and state in one or more backups
    Restore(restore::RestoreArgs),
    /// Create a new cluster from a stopped cluster that uses storage format 2
    Migrate(migrate::MigrateArgs),
    /// Transfer leadership, for example before maintenance or to a node nearer to the clients
    Lead(lead::LeadArgs),
    /// Create a cluster file, or show and change a cluster's nodes, clients and settings
    Cluster(admin::ClusterArgs),
    /// Join a node or client to a new or running cluster
    Join(join::JoinArgs),
    /// Generate the keys for a new client, node or admin
    Keygen(keygen::KeygenArgs),
    /// Append to the order, follow it, or use the key-value store
    Client(client::ClientArgs),
    /// List this client's named producers, or delete one
    Producers(producers::ProducersArgs),
    /// List named consumers and their lag, commit a cursor, or delete a consumer
    Consumers(consumers::ConsumersArgs),
    #[command(flatten)]
    Recipe(recipes::Recipe),
    /// Keep a log and locks in three directories or S3 buckets, without running nodes
    Passive(passive::PassiveArgs),
    /// Serve a cluster to applications over HTTP or the Redis protocol
    Gateway(gateway::GatewayArgs),
    /// Run a read-only replica of the state machine outside the cluster
    Mirror(mirror::MirrorArgs),
    /// Measure a cluster's throughput and latency
    #[cfg(feature = "lab")]
    Bench(lab::bench::BenchArgs),
    /// Inject random faults into a local cluster, and check the replies that its clients get
    #[cfg(feature = "lab")]
    Chaos(Box<lab::chaos::ChaosArgs>),
    /// Verify a proof of the order, or check a recorded history for linearizability and
    /// exactly-once execution
    Check(check::CheckArgs),
    /// Run one process of the baseline; `bench --baseline` starts it
    #[command(hide = true)]
    #[cfg(feature = "lab")]
    BaselineNode(lab::baseline::BaselineNodeArgs),
    /// Run a lock's command, and kill its processes when the holder exits; `lock` starts it
    #[command(hide = true)]
    LockKeeper(guarded::keeper::KeeperArgs),
    /// Run the deterministic simulator, which injects faults and checks invariants after every step
    #[cfg(feature = "lab")]
    Sim(lab::sim::SimArgs),
    /// Print completions for a shell
    Completions { shell: clap_complete::Shell },
    /// Write the man pages to a directory
    Man { dir: PathBuf },
}

static OUTPUT_LOST: AtomicBool = AtomicBool::new(false);

/// Notes lost output. A reader that has ended wants no more, so that is no loss.
fn printed(outcome: io::Result<()>) {
    if let Err(error) = outcome
        && error.kind() != io::ErrorKind::BrokenPipe
        && !OUTPUT_LOST.swap(true, Ordering::Relaxed)
    {
        print_notice!("twostep: cannot write the output: {error}");
    }
}

fn main() -> ExitCode {
    let matches = help::arranged(Command::command()).get_matches();
    let what = Command::from_arg_matches(&matches)
        .unwrap_or_else(|error| error.exit())
        .what;
    let failure = match what {
        What::Client(_) | What::Recipe(recipes::Recipe::Elect { show: true, .. }) => {
            ExitCode::from(Status::Failed as u8)
        }
        _ => ExitCode::FAILURE,
    };
    allocator::return_free_memory_soon();
    match what {
        // The programs of users would inherit the restriction.
        What::Recipe(_) | What::LockKeeper(_) | What::Passive(_) => {}
        // Simulated time has no tail.
        #[cfg(feature = "lab")]
        What::Sim(_) => {}
        _ => allocator::restrict_huge_pages(),
    }
    let result = match what {
        #[cfg(feature = "lab")]
        What::Dev(args) => lab::dev::run(&args),
        What::Node(args) => Ok(node::run(&args)),
        What::Testnet(args) => testnet::run(&args),
        What::Status(args) => status::run(&args),
        What::SafeToStop(args) => safe_to_stop::run(&args),
        What::Top(nodes) => top::run(&nodes),
        What::Doctor(args) => doctor::run(&args),
        What::Backup(args) => backup::backup(&args),
        What::Restore(args) => restore::run(&args),
        What::Migrate(args) => migrate::run(&args),
        What::Lead(args) => lead::run(&args),
        What::Cluster(args) => admin::run(&args),
        What::Join(args) => join::run(&args),
        What::Keygen(args) => keygen::run(&args),
        What::Client(args) => client::run(&args),
        What::Producers(args) => producers::run(&args),
        What::Consumers(args) => consumers::run(&args),
        What::Recipe(recipe) => recipes::run(&recipe),
        What::Passive(args) => passive::run(&args),
        What::Gateway(args) => gateway::run(&args),
        #[cfg(feature = "lab")]
        What::Bench(args) => lab::bench::run(&args),
        #[cfg(feature = "lab")]
        What::Chaos(args) => lab::chaos::run(&args),
        What::Mirror(args) => mirror::run(&args),
        What::Check(args) => check::run(&args),
        #[cfg(feature = "lab")]
        What::BaselineNode(args) => lab::baseline::run(&args),
        What::LockKeeper(args) => guarded::keeper::run(&args),
        #[cfg(feature = "lab")]
        What::Sim(args) => lab::sim::run(&args),
        What::Completions { shell } => Ok(print_completions(shell)),
        What::Man { dir } => write_man_pages(&dir),
    };
    match result {
        Ok(_) if OUTPUT_LOST.load(Ordering::Relaxed) => failure,
        Ok(code) => code,
        Err(error) => {
            print_notice!("twostep: {}", explained(&error));
            Status::of(&error).map_or(failure, |status| ExitCode::from(status as u8))
        }
    }
}

fn print_completions(shell: clap_complete::Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Command::command(), "twostep", &mut script);
    print_line!("{}", String::from_utf8_lossy(&script));
    ExitCode::SUCCESS
}

fn write_man_pages(dir: &Path) -> Result<ExitCode> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Command::command(), dir))
        .with_context(|| format!("cannot write into {}", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}

/// The status of a command that checks something.
fn exit_code(clean: bool) -> ExitCode {
    if clean {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
