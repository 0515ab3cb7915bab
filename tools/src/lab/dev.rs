//! `twostep dev`: a cluster of processes on this machine, with load, faults at a key press, and a
//! verdict.
//!
//! ```text
//! start ─► READY ─► load, a line each second ─► drain ─► learners rest ─► verdict ─► clean up
//!                     ▲
//!                     └── faults, by keys and at set times
//! ```
//!
//! With `--order` it is a server to develop against instead, which `server/` implements.

#[cfg(feature = "order")]
mod gateway;
#[cfg(feature = "ops")]
mod page;
mod run;
mod schedule;
#[cfg(all(feature = "order", feature = "ops"))]
mod server;
mod verdict;

use std::collections::VecDeque;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use twostep_engine::configuration::Limits;
use twostep_engine::configuration::Roles;
use twostep_engine::node::status::MissingNode;
use twostep_engine::node::tunables::Durability;
use twostep_engine::node::{NodeOptions, roles_in_words, testnet};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;

use self::run::DevRun;
use self::schedule::{Lie, TimedFault, kill_at, lie, reconfigure_at, schedule};
use super::cluster::{LocalCluster, NodeChange};
use super::cluster_flags::LocalClusterFlags;
use super::faults::{FaultAction, Target};
use super::load::{LoadDefaults, LoadFlags};
use crate::arguments::duration;
use crate::exit_code;
use crate::interrupt::Interrupt;
use crate::screen::Screen;

const KEYS: &str = "keys: k kill the leader   e the leader equivocates   a add a node
      n kill any node     l an acceptor votes twice  r replace a dead node
      p partition         h heal everything          f tolerate f = 2   q quit";

const LOAD_DEFAULTS: LoadDefaults = LoadDefaults {
    clients: 16,
    pipeline: 4,
    drain: Duration::from_secs(2),
};

#[derive(Args)]
pub struct DevArgs {
    /// Run a server to develop against: nodes that only order, an HTTP gateway and a web page,
    /// without load. It takes the flags that describe the cluster and the nodes, such as --mode and
    /// --pin, but none for load or faults
    #[arg(long, conflicts_with_all = flags_of_load_test())]
    order: bool,
    /// With --order: the gateway's HTTP port. Use 0 for any free port
    #[arg(long, value_name = "PORT", default_value_t = 26_657, requires = "order", conflicts_with_all = flags_of_load_test())]
    port: u16,
    /// With --order: also serve Kafka's clients, at this port [default: 9092]
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "9092", requires = "order", conflicts_with_all = flags_of_load_test())]
    kafka: Option<u16>,
    /// With --order: the address on which the gateway and the page listen. Use 0.0.0.0 in a container.
    /// Anyone who can reach it can append, and can kill nodes
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", requires = "order", conflicts_with_all = flags_of_load_test())]
    bind: std::net::IpAddr,
    /// With --kafka: the address at which Kafka's clients reach the gateway. Set it behind a port mapping,
    /// or for clients in other containers [default: that of --bind, and localhost in place of 0.0.0.0]
    #[arg(long, value_name = "HOST:PORT", requires = "kafka")]
    kafka_advertise: Option<String>,
    /// With --order: keep the cluster in this directory, and continue from it after a restart. The
    /// cluster keeps its mode, f and transport
    /// [default: a temporary directory]
    #[arg(long, value_name = "DIR", requires = "order", conflicts_with_all = flags_of_load_test())]
    dir: Option<std::path::PathBuf>,
    /// With --order: create the cluster with compression, so that producers and the gateway compress
    /// their batches
    #[arg(long, requires = "order", conflicts_with_all = flags_of_load_test())]
    compression: bool,
    // It stands before `cluster`, whose parser removes the values that both read.
    #[cfg(all(feature = "order", feature = "ops"))]
    #[command(flatten)]
    shape: server::Shape,
    #[command(flatten)]
    cluster: LocalClusterFlags,
    /// How long to run, such as 10s [default: until `q` or Ctrl-C]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
    /// Kill a node at this time, such as 3s=4. You can repeat this flag
    #[arg(long, value_name = "TIME=NODE", value_parser = kill_at)]
    kill_at: Vec<TimedFault>,
    /// Kill the leader at this time, such as 3s. You can repeat this flag
    #[arg(long, value_name = "TIME", value_parser = duration)]
    kill_leader_at: Vec<Duration>,
    /// Make a node lie. Without @NODE, `dev` selects a node with the role that the strategy needs. An
    /// unknown name lists all strategies. You can repeat this flag
    #[arg(long, value_name = "STRATEGY[@NODE]", value_parser = lie)]
    misbehave: Vec<Lie>,
    /// When the node begins to lie, such as 3s [default: when the load starts]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "misbehave")]
    misbehave_at: Option<Duration>,
    /// Cut all links between two halves of the nodes at this time, such as 3s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    partition_at: Option<Duration>,
    /// Restore all links, end all lies, and start a killed node at this time, such as 5s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    heal_at: Option<Duration>,
    /// Change the nodes at this time: add, remove, replace, rekey, f2 or crash-to-fab, such as 5s=replace. If the first
    /// change is remove, a spare node joins at the start. You can repeat this flag
    #[arg(long, value_name = "TIME=CHANGE", value_parser = reconfigure_at)]
    reconfigure_at: Vec<(Duration, NodeChange)>,
    /// The address of the live page. Anyone who can reach it can kill nodes [default: a free port on
    /// 127.0.0.1; with --order, --port minus 1]
    #[cfg(feature = "ops")]
    #[arg(long, value_name = "ADDR")]
    page: Option<std::net::SocketAddr>,
    /// Do not open the live page in a browser
    #[arg(long)]
    no_browser: bool,
    /// Print the verdict as JSON on the last line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    load: LoadFlags,
}

/// The flags that have no meaning with `--order`.
fn flags_of_load_test() -> Vec<clap::Id> {
    let own = [
        "kill_at",
        "kill_leader_at",
        "misbehave",
        "misbehave_at",
        "partition_at",
        "heal_at",
        "reconfigure_at",
        "json",
    ];
    let shared = LoadFlags::augment_args(clap::Command::new(""));
    let shared = shared.get_arguments().map(|flag| flag.get_id().clone());
    shared.chain(own.map(clap::Id::from)).collect()
}

impl DevArgs {
    /// Checks the flags against each other, and returns the faults that they ask for.
    fn schedule(&self) -> Result<VecDeque<TimedFault>> {
        let (model, f) = (self.cluster.model(), self.cluster.f);
        if model == FaultModel::Crash && !self.misbehave.is_empty() {
            bail!(
                "--misbehave: mode crash tolerates nodes that stop, not nodes that lie; leave \
                 --mode out"
            );
        }
        let (count, learners) = (testnet::nodes_of(model, f), self.cluster.learners()?);
        let role = |node| {
            let id = NodeId(u16::try_from(node).expect("at most 128 nodes"));
            (id, testnet::roles_of(model, f, learners, node))
        };
        let nodes: Vec<(NodeId, Roles)> = (0..count).map(role).collect();
        let mut faults = self.kill_at.clone();
        let mut add = |after: Duration, action| faults.push(TimedFault { after, action });
        for after in &self.kill_leader_at {
            add(*after, FaultAction::Kill(vec![Target::Leader]));
        }
        for lie in &self.misbehave {
            add(self.misbehave_at.unwrap_or_default(), lie.resolve(&nodes)?);
        }
        if let Some(after) = self.partition_at {
            add(after, FaultAction::Partition(Vec::new()));
        }
        if let Some(after) = self.heal_at {
            add(after, FaultAction::Heal);
        }
        for (after, change) in &self.reconfigure_at {
            // Which node it is about is known only then.
            add(*after, FaultAction::Change(*change, NodeId(0)));
        }
        // The cluster starts with no node to spare.
        if let Some((_, NodeChange::Remove)) =
            self.reconfigure_at.iter().min_by_key(|(after, _)| after)
        {
            add(
                Duration::ZERO,
                FaultAction::Change(NodeChange::Add, NodeId(0)),
            );
        }
        schedule(faults, count, f)
    }
}

pub fn run(args: &DevArgs) -> Result<ExitCode> {
    match args.order {
        #[cfg(all(feature = "order", feature = "ops"))]
        true => server::run(args).map(|()| ExitCode::SUCCESS),
        #[cfg(not(all(feature = "order", feature = "ops")))]
        true => bail!("--order: build twostep with `--features order,ops`"),
        false => load_test(args),
    }
}

/// Runs the cluster under load, and succeeds if the verdict is clean.
fn load_test(args: &DevArgs) -> Result<ExitCode> {
    let mut config = args.cluster.config(NodeOptions {
        faults: true,
        durability: Durability::Memory,
        ..NodeOptions::default()
    })?;
    (config.clients, config.misbehaviour) = (3, true);
    config.limits.reply_bytes_max = Limits::of_new_cluster().reply_bytes_max;
    config.limits = config.limits.with_room();
    let schedule = args.schedule()?;
    let interrupt = Interrupt::install()?;
    let disk_faults = config.options.disk_faults.0;
    let mut screen = Screen::open(!args.json);
    screen.columns = 80;
    let began = Instant::now();
    let on_missing = |missing: &[MissingNode]| {
        for node in missing {
            screen.line(&format!("waiting for node {}: {}", node.node, node.why));
        }
    };
    let started = LocalCluster::start(&config, &interrupt).and_then(|mut cluster| {
        describe(&screen, &cluster);
        cluster.wait_ready(on_missing)?;
        Ok(cluster)
    });
    let cluster = match started {
        Err(_) if interrupt.is_raised() => return Ok(ExitCode::SUCCESS),
        started => started?,
    };
    let ready_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    #[cfg(feature = "order")]
    let gateway = gateway::Gateway::start(&cluster.client(2), ([127, 0, 0, 1], 0).into(), &[])?;
    let ready_at = Instant::now();
    screen.line(&format!(
        "READY after {ready_ms} ms: the cluster orders and executes"
    ));
    #[cfg(feature = "order")]
    gateway
        .commands_beside_load()?
        .iter()
        .for_each(|line| screen.whole_line(line));
    let client = crate::output::quoted(&cluster.client(1));
    screen.whole_line(&format!(
        "try: twostep client put hello world --cluster {client}"
    ));
    if screen.has_keys() {
        screen.line(KEYS);
    }
    #[cfg(feature = "ops")]
    let buttons = Some(page::open(
        args.page.unwrap_or(([127, 0, 0, 1], 0).into()),
        cluster.folder(),
        &screen,
        !args.no_browser,
    )?);
    #[cfg(not(feature = "ops"))]
    let buttons = None;
    let mut run = DevRun::new(
        args,
        cluster,
        screen,
        interrupt,
        disk_faults,
        schedule,
        ready_at,
    );
    run.buttons = buttons;
    let load = run.run();
    // The learners must come to rest.
    #[cfg(feature = "order")]
    drop(gateway);
    let Some(load) = load? else {
        return Ok(ExitCode::SUCCESS);
    };
    let verdict = run.judge(load, ready_ms)?;
    let lines = verdict.lines();
    lines.iter().for_each(|line| run.screen.line(line));
    if args.json {
        run.screen.whole_line(&serde_json::to_string(&verdict)?);
    }
    Ok(exit_code(verdict.clean))
}

fn describe(screen: &Screen, cluster: &LocalCluster) {
    let configuration = cluster.configuration();
    let (mode, f) = (configuration.model(), configuration.f());
    let nodes = configuration.members().len();
    screen.line(&format!(
        "a cluster of {nodes} processes in mode {mode} that tolerates f = {f} faulty nodes"
    ));
    let kept = if cluster.has_journals() {
        "with journals"
    } else {
        "memory only"
    };
    screen.line(&format!("key-value store, {kept}; {}", signatures(mode)));
    let folder = cluster.folder().display();
    screen.whole_line(&format!("folder {folder} (removed at the end)"));
    for (node, pid, address) in cluster.processes() {
        let member = configuration.member(node);
        let roles = roles_in_words(member.map(|member| member.roles).unwrap_or_default());
        screen.line(&format!("node {node}  {address}  process {pid}  {roles}"));
    }
}

/// What the common path of a mode checks.
fn signatures(mode: FaultModel) -> &'static str {
    match mode {
        FaultModel::Lean => "clients sign, unless trusted; votes have MACs",
        FaultModel::Fab => "requests and votes have only MACs",
        FaultModel::Crash => "nobody signs, and links have MACs",
    }
}
