//! The baseline as processes: `twostep baseline-node`, which `bench --baseline` starts, and their
//! client.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_setaffinity};
use tempfile::TempDir;
use twostep_bench::__private::{Process, end_all, free_ports, log_to};
use twostep_bench::baseline::pattern::Pattern;
use twostep_bench::baseline::trace::Trace;
use twostep_bench::baseline::{BaselineClient, BaselineConfig, serve};
use twostep_bench::in_memory;
use twostep_bench::load::increment;
use twostep_engine::__private::options_of_node;
use twostep_engine::execution::null::Null;
use twostep_engine::node::program::wait_for_end_of_input;
use twostep_engine::types::NodeId;
use twostep_net::Transport;

use super::cluster::{LocalClusterConfig, PORTS};
use super::process::{own_command, spawn};
use crate::interrupt::Interrupt;

/// How often a start is repeated with other ports, if another process takes one meanwhile.
const PORT_TRIES: usize = 5;
/// Requests in the second recorded bundle. It shows how much each request adds to a message.
const MANY: usize = 33;
/// How long the processes may take to end before they are killed.
const END_WITHIN: Duration = Duration::from_millis(500);

#[derive(Args)]
pub struct BaselineNodeArgs {
    /// The file that describes the messages to exchange. `bench --baseline` writes it
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The number of this node
    #[arg(long, value_name = "N")]
    node: usize,
}

/// Exchanges messages until standard input ends.
pub fn run(args: &BaselineNodeArgs) -> Result<ExitCode> {
    let path = args.config.display();
    let config = fs::read(&args.config).with_context(|| format!("cannot read {path}"))?;
    let config: BaselineConfig =
        serde_json::from_slice(&config).with_context(|| format!("cannot parse {path}"))?;
    let nodes = config.addresses.len();
    if args.node >= nodes {
        bail!("--node {}: the baseline has {nodes} nodes", args.node);
    }
    thread::Builder::new().name("parent".to_owned()).spawn(|| {
        wait_for_end_of_input();
        std::process::exit(0);
    })?;
    serve(&config, args.node).with_context(|| format!("node {} of the baseline", args.node))?;
    Ok(ExitCode::SUCCESS)
}

/// The processes of the baseline, and their client.
pub struct BaselineCluster {
    pub client: BaselineClient,
    /// The messages of one operation.
    pub trace: Trace,
    _processes: Processes,
}

impl BaselineCluster {
    /// Records an operation of `operation_bytes`, and starts as many processes as the real cluster
    /// has, with the same driver, slots, waiting and cores.
    pub fn start(
        cluster: &LocalClusterConfig,
        operation_bytes: usize,
        interrupt: &Interrupt,
    ) -> Result<BaselineCluster> {
        let (model, f) = (cluster.model, cluster.f);
        let (options, carrier) = (&cluster.options, cluster.carrier);
        let operation = increment(b"bench/1000000.10", operation_bytes);
        let trace = Trace::record(model, f, || Null, &operation, 1);
        let many = Trace::record(model, f, || Null, &operation, MANY);
        let configuration = in_memory::configuration(model, f);
        let (in_flight, t0) = (options.in_flight, options.tuning().t0);
        let pattern = Pattern::new(&configuration, in_flight, t0, &trace, &many, MANY);
        let mut problem = None;
        for _ in 0..PORT_TRIES {
            let ports = free_ports(PORTS, trace.nodes, carrier.transport)?;
            let address = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let config = BaselineConfig {
                addresses: ports.map(address).collect(),
                trace: trace.clone(),
                pattern: pattern.clone(),
                driver: options.driver.to_string(),
                datagram_bytes: (carrier.transport == Transport::Udp).then_some(carrier.mtu),
                spin_us: u32::try_from(options.spin_us).unwrap_or(u32::MAX),
                busy_poll: options.busy_poll,
            };
            let processes = Processes::start(&config, interrupt)?;
            match BaselineClient::connect(config) {
                Ok(client) => {
                    processes.pin(cluster)?;
                    return Ok(BaselineCluster {
                        client,
                        trace,
                        _processes: processes,
                    });
                }
                Err(error) => problem = Some(processes.explain(error)),
            }
        }
        Err(problem.expect("there was at least one try")).context("the baseline did not start")
    }
}

struct Processes {
    children: Vec<Process>,
    interrupt: Interrupt,
    folder: TempDir,
}

impl Processes {
    fn start(config: &BaselineConfig, interrupt: &Interrupt) -> Result<Processes> {
        let folder = tempfile::Builder::new()
            .prefix("twostep-baseline-")
            .tempdir()
            .context("cannot make a temporary directory")?;
        interrupt.add_folder(folder.path());
        let mut processes = Processes {
            children: Vec::new(),
            interrupt: interrupt.clone(),
            folder,
        };
        let file = processes.folder.path().join("config.json");
        fs::write(&file, serde_json::to_vec(config)?)
            .context("cannot write the baseline's configuration")?;
        for node in 0..config.addresses.len() {
            let mut command = own_command()?;
            command.args(["baseline-node", "--node", &node.to_string(), "--config"]);
            command.arg(&file).stdin(Stdio::piped());
            log_to(&mut command, &processes.log(node)).context("cannot make a log")?;
            processes.children.push(spawn(
                &mut command,
                &format!("node {node} of the baseline"),
            )?);
        }
        Ok(processes)
    }

    /// Gives each loop the first core of the real node with its number. A loop is the main thread of
    /// its process.
    fn pin(&self, cluster: &LocalClusterConfig) -> Result<()> {
        for (node, child) in (0..=u16::MAX).map(NodeId).zip(&self.children) {
            let options = options_of_node(&cluster.options, node, cluster.carrier.transport);
            let Some(core) = options.pin.of(0) else { break };
            let mut cores = CpuSet::new();
            cores.set(core);
            let pid = Pid::from_raw(child.id().try_into()?).context("a process has a number")?;
            sched_setaffinity(Some(pid), &cores).with_context(|| {
                format!("cannot pin node {node} of the baseline to core {core}")
            })?;
        }
        Ok(())
    }

    fn log(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("log-{node}"))
    }

    /// `error`, with the logs of the nodes.
    fn explain(&self, error: std::io::Error) -> anyhow::Error {
        let nodes = 0..self.children.len();
        let logs: String = nodes
            .filter_map(|node| fs::read_to_string(self.log(node)).ok())
            .collect();
        match logs.trim() {
            "" => error.into(),
            logs => anyhow::Error::from(error).context(logs.to_owned()),
        }
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        let children = std::mem::take(&mut self.children);
        end_all(children, END_WITHIN);
        self.interrupt.delete_folder(self.folder.path());
    }
}
