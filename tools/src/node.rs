//! `twostep node`: runs one node until a signal ends it.

mod signals;

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use tracing::{info, warn};
#[cfg(feature = "abci")]
use twostep_adapters::abci::{AbciMachine, AbciOptions};
use twostep_engine::execution::key_value::{DiskKeyValue, KeyValue};
use twostep_engine::execution::null::Null;
use twostep_engine::node::tunables::{StateForm, StateMachineKind};
use twostep_engine::node::{Newcomer, Node, NodeConfig, NodeError, NodeOptions};
use twostep_sim::byzantine::live;

use self::signals::{EarlySignals, Reload};
use crate::arguments::Tunables;
use crate::log::{Log, LogFilter, start_log};

/// The exit status if another process has the node's address. The parent may choose another
/// address.
pub const EXIT_ADDRESS_IN_USE: u8 = 98;

/// How long a node may take to end after its parent did.
const ORPHAN_ENDS_WITHIN: Duration = Duration::from_secs(3);

#[derive(Args, Default)]
pub struct NodeArgs {
    /// The node's configuration file. Its folder also has the keys, the cluster file, a lock and
    /// the control socket
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Start a node that has never run. Use it only with durability memory, and only once: without
    /// this flag such a node assumes that it lost its disk, and only learns. A node with a journal
    /// does not need it
    #[arg(long)]
    first_start: bool,
    /// End when standard input ends. Use it to end the node together with the process that started
    /// it
    #[arg(long)]
    exit_with_parent: bool,
    /// Make the node lie, to test a cluster. An unknown name lists all strategies. The cluster must
    /// be made with `testnet --allow-misbehaviour`; its control sockets can also start and end lies
    /// while the nodes run
    #[arg(long, value_name = "STRATEGY")]
    misbehave: Option<String>,
    #[command(flatten)]
    tunables: Tunables,
}

impl NodeArgs {
    /// The node of this file, without flags.
    pub fn of(config: PathBuf) -> NodeArgs {
        NodeArgs {
            config,
            ..NodeArgs::default()
        }
    }
}

/// Runs the node until a signal or the end of its parent.
pub fn run(args: &NodeArgs) -> Result<ExitCode> {
    let overrides = args.tunables.overrides()?;
    let signals = EarlySignals::take()?;
    let mut started = None;
    if let Some(newcomer) = Newcomer::load(&args.config, &overrides)? {
        let (log, _) = started.insert(start_reporting(newcomer.folder(), newcomer.options())?);
        let joined = join(args, newcomer);
        log.flush();
        joined?;
    }
    let config = NodeConfig::load(&args.config, &overrides)?;
    if let Some(strategy) = &args.misbehave {
        check_misbehaviour(strategy, &config)?;
    }
    let (log, filter) =
        started.map_or_else(|| start_reporting(&config.folder, &config.options), Ok)?;
    let reload = Reload {
        path: args.config.clone(),
        overrides,
        running: config.options.clone(),
        filter,
    };
    let ended = serve(args, config, reload, signals);
    log.flush();
    ended
}

/// Starts the log and the operations port.
fn start_reporting(folder: &Path, options: &NodeOptions) -> Result<(Log, LogFilter)> {
    let log = start_log(&options.log_filter)?;
    if let Some(address) = options.ops {
        #[cfg(feature = "ops")]
        {
            let address = crate::ops::serve_node(address, folder.to_owned())
                .map_err(|error| error.context("--ops"))?;
            info!("the operations port is http://{address}");
        }
        #[cfg(not(feature = "ops"))]
        bail!(
            "{}: ops = {address} needs a twostep that was built with `--features ops`",
            folder.display()
        );
    }
    Ok(log)
}

/// Waits until this node is a member.
fn join(args: &NodeArgs, newcomer: Newcomer) -> Result<()> {
    if args.exit_with_parent {
        thread::Builder::new().name("parent".to_owned()).spawn(|| {
            wait_for_end_of_input();
            std::process::exit(1);
        })?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    // The state machines of this program have had only one release.
    let release = 0;
    Ok(runtime.block_on(newcomer.join(release))?)
}

fn serve(
    args: &NodeArgs,
    mut config: NodeConfig,
    reload: Reload,
    signals: EarlySignals,
) -> Result<ExitCode> {
    let allowed = config.cluster.misbehaviour;
    let (kind, form) = (config.options.state_machine, config.options.state);
    let hook = allowed.then(|| live::hook(&config, args.misbehave.as_deref()));
    if kind == StateMachineKind::Abci {
        // With one lane, the order would wait for the application.
        config.options.lanes = config.options.lanes.max(2);
    }
    let mut builder = Node::builder(config.clone()).first_start(args.first_start);
    if let Some(hook) = hook {
        builder = builder.machine(hook);
    }
    if let Some(strategy) = &args.misbehave {
        warn!("lying from the start: {strategy}");
    }
    let built = match (kind, form) {
        (StateMachineKind::KeyValue, StateForm::Memory) => builder.build(KeyValue::new()),
        (StateMachineKind::KeyValue, StateForm::Disk) => {
            builder.build_with(|place| DiskKeyValue::create(&*place.folder()?, place.cache_bytes))
        }
        #[cfg(feature = "abci")]
        (StateMachineKind::Abci, _) => {
            let options = AbciOptions::of(&config)?;
            builder.build_with(|place| AbciMachine::open(options, place.stall.clone()))
        }
        #[cfg(not(feature = "abci"))]
        (StateMachineKind::Abci, _) => {
            bail!("this twostep speaks no ABCI; build it with `--features abci`")
        }
        (StateMachineKind::Null, _) => builder.build(Null),
    };
    let node = match built {
        Ok(node) => node,
        Err(error) if error.is_address_in_use() => return Ok(address_in_use(&error)),
        Err(error) => return Err(error.into()),
    };
    signals::serve(signals, config.folder.clone(), reload, node.stopper())?;
    if args.exit_with_parent {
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
    node.run()?;
    Ok(ExitCode::SUCCESS)
}

fn check_misbehaviour(strategy: &str, config: &NodeConfig) -> Result<()> {
    let cluster = &config.cluster;
    if !cluster.misbehaviour {
        bail!(
            "--misbehave {strategy}: {} does not allow it; make a cluster for it with `twostep testnet \
             --allow-misbehaviour`, or let `twostep dev --misbehave {strategy}` do so",
            cluster.path.display()
        );
    }
    let member = cluster.configuration.member(config.node);
    let roles = member.map(|member| member.roles).unwrap_or_default();
    live::parse(strategy, &roles)
        .map(|_| ())
        .map_err(|why| anyhow!("--misbehave: {why}"))
}

fn address_in_use(error: &NodeError) -> ExitCode {
    print_notice!("twostep: {error}");
    ExitCode::from(EXIT_ADDRESS_IN_USE)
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
