//! A node as a whole program: flags, log, operations port, signals, systemd, and joining a cluster.
//! `twostep node` is this with the state machines of twostep.

#![expect(clippy::disallowed_methods, reason = "this is the real process")]

mod flags;
mod log;
mod signals;

use std::env;
use std::error::Error;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, CommandFactory, FromArgMatches, Parser};
use tracing::info;

use self::flags::LaterFlags;
pub use self::flags::Tunables;
pub use self::log::start_log;
use self::log::{Log, LogFilter};
use self::signals::{EarlySignals, Reload};
use super::{Newcomer, Node, NodeBuilder, NodeConfig, NodeError, NodeOptions, Program};
use crate::execution::kind::MachineKind;
use crate::execution::state_machine::StateMachine;

/// The exit status if another process has the node's address. The parent may choose another
/// address.
pub const EXIT_ADDRESS_IN_USE: u8 = 98;

/// The options that mean nothing to another state machine.
const OF_BUILT_IN_MACHINES: [&str; 5] = [
    "state_machine",
    "abci",
    "abci_snapshots",
    "state",
    "state_cache_bytes",
];

/// How long a node may take to end after its parent did.
const ORPHAN_ENDS_WITHIN: Duration = Duration::from_secs(3);

/// The flags of `twostep node`, for a command line of your own with `clap`.
#[derive(Args, Default)]
#[group(skip)]
pub struct NodeArgs {
    /// The node's config.toml. The node keeps its keys and data in the same directory, unless the
    /// file sets `data_dir`
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Declare that this node has never run. Use it only with `--durability memory`, and only for
    /// the first start. Without this flag, such a node assumes that it has lost earlier votes, and
    /// starts without voting
    #[arg(long)]
    first_start: bool,
    /// Exit when standard input closes. Use it to stop the node together with its parent process
    #[arg(long)]
    exit_with_parent: bool,
    #[command(flatten)]
    tunables: Tunables,
    #[command(flatten)]
    later: LaterFlags,
}

/// Run one node of a cluster
#[derive(Parser)]
#[command(no_binary_name = true, max_term_width = 110)]
struct Command {
    #[command(flatten)]
    node: NodeArgs,
}

impl Node {
    /// Runs `state_machine` in the node of `twostep node` until a signal ends it. `flags` are those of
    /// that command, without the name of the program: at least `--config FILE`.
    ///
    /// It takes the signals and the `tracing` log of the process, so call it once, from `main`. If the program has
    /// its own subscriber, that gets the log. Errors go to standard error.
    pub fn main(
        flags: impl IntoIterator<Item: Into<OsString> + Clone>,
        state_machine: impl StateMachine + 'static,
    ) -> ExitCode {
        let program = env::args_os().next().map(PathBuf::from).unwrap_or_default();
        let name = program.file_name().unwrap_or_default().to_string_lossy();
        let command = Command::command().bin_name(name);
        let hide = |command: clap::Command, key| command.mut_arg(key, |flag| flag.hide(true));
        let flags = OF_BUILT_IN_MACHINES
            .into_iter()
            .fold(command, hide)
            .get_matches_from(flags);
        let flags = Command::from_arg_matches(&flags).unwrap_or_else(|error| error.exit());
        flags.node.run(state_machine)
    }
}

impl NodeArgs {
    /// The node of this file, without flags.
    pub fn of(config: PathBuf) -> NodeArgs {
        NodeArgs {
            config,
            ..NodeArgs::default()
        }
    }

    /// As [`Node::main`], with flags that are already parsed.
    pub fn run(&self, mut state_machine: impl StateMachine + 'static) -> ExitCode {
        let program = Program::Embeds(MachineKind::of(&mut state_machine));
        self.run_as(program, state_machine.release(), |node| {
            Ok(node.build(state_machine)?)
        })
    }

    /// As [`run`](Self::run), for a state machine that needs the node's folder or options: `build` makes
    /// the node. `release` is the [`StateMachine::release`] that it will have.
    pub fn run_with(
        &self,
        release: u32,
        build: impl FnOnce(NodeBuilder) -> Result<Node, Box<dyn Error + Send + Sync>>,
    ) -> ExitCode {
        self.run_as(Program::Unknown, release, build)
    }

    pub(crate) fn run_as(
        &self,
        program: Program,
        release: u32,
        build: impl FnOnce(NodeBuilder) -> Result<Node, Box<dyn Error + Send + Sync>>,
    ) -> ExitCode {
        let mut is_address_in_use = false;
        let build = |mut builder: NodeBuilder| {
            builder.kind = program.kind(&builder.config().options);
            build(builder).map_err(|error| {
                let of_node = error.downcast_ref::<NodeError>();
                is_address_in_use = of_node.is_some_and(NodeError::is_address_in_use);
                anyhow::Error::from_boxed(error)
            })
        };
        let Err(error) = self.start(program, release, Box::new(build)) else {
            return ExitCode::SUCCESS;
        };
        if is_address_in_use {
            let _ = writeln!(io::stderr(), "twostep: {error}");
            return ExitCode::from(EXIT_ADDRESS_IN_USE);
        }
        let _ = writeln!(io::stderr(), "twostep: {}", explained(&error));
        ExitCode::FAILURE
    }

    fn start(
        &self,
        program: Program,
        release: u32,
        build: Box<dyn FnOnce(NodeBuilder) -> Result<Node> + '_>,
    ) -> Result<()> {
        let overrides = [self.tunables.overrides()?, self.later.0.clone()].concat();
        let signals = EarlySignals::take()?;
        let mut started = None;
        if let Some(mut newcomer) = Newcomer::load(&self.config, &overrides)? {
            newcomer.program = program;
            let (log, _) = started.insert(start_reporting(newcomer.folder(), newcomer.options())?);
            let joined = self.join(newcomer, release);
            Log::flush(log);
            joined?;
        }
        let config = NodeConfig::load(&self.config, &overrides)?;
        let (log, filter) =
            started.map_or_else(|| start_reporting(&config.folder, &config.options), Ok)?;
        let reload = Reload {
            path: self.config.clone(),
            overrides,
            running: config.options.clone(),
            later: config.later,
            filter,
        };
        let folder = config.folder.clone();
        let ended = build(Node::builder(config).first_start(self.first_start)).and_then(|node| {
            signals::serve(signals, folder, reload, node.stopper())?;
            self.serve(node)
        });
        Log::flush(&log);
        ended
    }

    /// Waits until this node is a member.
    fn join(&self, newcomer: Newcomer, release: u32) -> Result<()> {
        if self.exit_with_parent {
            thread::Builder::new().name("parent".to_owned()).spawn(|| {
                wait_for_end_of_input();
                std::process::exit(1);
            })?;
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        Ok(runtime.block_on(newcomer.join(release))?)
    }

    fn serve(&self, node: Node) -> Result<()> {
        if self.exit_with_parent {
            let stopper = node.stopper();
            thread::Builder::new()
                .name("parent".to_owned())
                .spawn(move || {
                    wait_for_end_of_input();
                    info!("the parent process is gone: ending");
                    stopper.stop();
                    // No parent is left to end a loop that hangs.
                    thread::sleep(ORPHAN_ENDS_WITHIN);
                    std::process::exit(1);
                })?;
        }
        Ok(node.run()?)
    }
}

/// An error with its causes. Many errors quote their cause, which is then not repeated.
pub fn explained(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Starts the log and the operations port.
fn start_reporting(folder: &Path, options: &NodeOptions) -> Result<(Log, LogFilter)> {
    let log = start_log(&options.log_filter)?;
    if let Some(address) = options.ops {
        #[cfg(feature = "ops")]
        {
            let address = super::observe::ops::serve_node(address, folder.to_owned())
                .map_err(|error| error.context("--ops"))?;
            info!("the operations port is http://{address}");
        }
        #[cfg(not(feature = "ops"))]
        anyhow::bail!(
            "{}: ops = {address} needs a program that was built with the feature `ops`",
            folder.display()
        );
    }
    Ok(log)
}

/// Ignores the input before its end. An error is an end, too.
pub fn wait_for_end_of_input() {
    let mut bytes = [0; 256];
    let mut input = io::stdin().lock();
    loop {
        match input.read(&mut bytes) {
            Ok(0) => return,
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return,
            _ => {}
        }
    }
}
