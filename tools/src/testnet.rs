//! `twostep testnet`: makes the folders of a new cluster.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use twostep_engine::__private::consumers::fit_to_order;
use twostep_engine::__private::{Heritage, RoleLayout, create_in_layout};
use twostep_engine::configuration::{Admission, Configuration, Limits, PROTOCOL_VERSION};
use twostep_engine::node::program::Tunables;
use twostep_engine::node::testnet::TestnetPlan;
use twostep_engine::node::tunables::{Durability, NodeOptions, StateMachineKind};
use twostep_engine::quorum::FaultModel;

use crate::arguments::{CarrierFlags, LearnersFlag, Mode, TentativeFlag, snapshot_bytes};
use crate::exit::{Failure, Status};
use crate::founding::{self, CompressionFlag, KafkaFlag};

// `restore` and `migrate` share the flags of `cluster`. They lack `--order`, because they continue
// what the old cluster was.
#[derive(Args)]
pub struct NewTestnetArgs {
    /// Create a cluster that only orders operations and runs no state machine. Use it as a
    /// replicated log. The retention is seven days; change it with
    /// `twostep cluster set retention=…`
    #[arg(long)]
    order: bool,
    #[command(flatten)]
    compression: CompressionFlag,
    #[command(flatten)]
    kafka: KafkaFlag,
    /// In mode fab or crash: make learners and acceptors separate nodes, so that no acceptor runs the
    /// state machine. This is the architecture of "Fast Byzantine Paxos". Use it to run the
    /// acceptors on small machines. It turns --tentative off
    #[arg(long)]
    separate_learners: bool,
    #[command(flatten)]
    cluster: TestnetArgs,
}

#[derive(Args)]
pub struct TestnetArgs {
    /// How many faulty nodes the cluster tolerates. A higher value needs more nodes; see --mode
    #[arg(long, value_name = "N", default_value_t = 1)]
    f: usize,
    /// Where to create the directories node-K, client-K and admin-K
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The consensus protocol. It determines which faults the cluster tolerates, and how many nodes
    /// it needs
    #[arg(long, value_enum, default_value_t = Mode::Lean)]
    mode: Mode,
    #[command(flatten)]
    learners: LearnersFlag,
    /// Number of clients to create
    #[arg(long, value_name = "N", default_value_t = 1)]
    clients: usize,
    /// In mode lean: skip the signature checks of the first N clients to save CPU. A malicious
    /// trusted client can halt the cluster, but cannot make nodes disagree on the order
    #[arg(long, value_name = "N", default_value_t = 0)]
    trusted_clients: usize,
    /// Number of admins to create. Admins can change the cluster's nodes, clients and settings
    #[arg(long, value_name = "N", default_value_t = 1)]
    admins: usize,
    /// How many admins must sign a change
    #[arg(long, value_name = "N", default_value_t = 1)]
    admins_needed: usize,
    /// The host name or IP address of all nodes. To use several machines, edit the addresses in the
    /// cluster file
    #[arg(long, value_name = "HOST", default_value = "127.0.0.1")]
    host: String,
    /// The port of node 0; node K listens on this port plus K
    #[arg(long, value_name = "PORT", default_value_t = 27_100)]
    base_port: u16,
    /// How clients authenticate their requests [default: mac in mode fab, signed in
    /// mode lean, link in mode crash]
    #[arg(long, value_enum)]
    admission: Option<AdmissionFlag>,
    /// Maximum number of decrees after the newest certified checkpoint. Raise it on networks with
    /// long round trips
    #[arg(long, value_name = "DECREES", default_value_t = Limits::default().window)]
    window: u64,
    /// Number of decrees between checkpoints. It must be at most half of --window
    #[arg(long, value_name = "DECREES", default_value_t = Limits::default().checkpoint_every)]
    checkpoint_every: u64,
    /// Number of decrees between snapshots. It must be a multiple of --checkpoint-every. Lower it
    /// to replay fewer decrees after a restart
    #[arg(long, value_name = "DECREES", default_value_t = Limits::default().snapshot_every)]
    snapshot_every: u64,
    /// Also take a snapshot after this many bytes of requests. Journals grow to about three times
    /// this size. `auto` means 512 MiB, but delays each snapshot until the new requests are as
    /// large as the state. A journal quota replaces `auto` with a fixed size. For nodes without
    /// journals, set it below --log-bytes
    /// [default: auto; 536870912 with a non-default --snapshot-every, or without journals]
    #[arg(long, value_name = "BYTES|auto", value_parser = snapshot_bytes)]
    snapshot_every_bytes: Option<u64>,
    /// Allow `--misbehave` for this cluster's nodes and clients. Use it only for tests
    #[arg(long)]
    allow_misbehaviour: bool,
    #[command(flatten)]
    pub tentative: TentativeFlag,
    #[command(flatten)]
    carrier: CarrierFlags,
    #[command(flatten)]
    pub tunables: Tunables,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum AdmissionFlag {
    /// One MAC for each acceptor or proposer
    Mac,
    /// One signature for each batch of requests
    Signed,
    /// Only the connection is authenticated. Requires mode crash
    Link,
}

/// Makes the folders and prints the next steps.
pub fn run(args: &NewTestnetArgs) -> Result<ExitCode> {
    let cluster = &args.cluster;
    let layout = match args.separate_learners {
        true => RoleLayout::SeparateLearners,
        false => RoleLayout::Shared,
    };
    let mut plan = cluster.plan_in(layout)?;
    let mut heritage = Heritage::at_version(PROTOCOL_VERSION);
    if args.order {
        let chosen = Vec::from_iter(cluster.tunables.overrides()?.iter().map(|one| one.key));
        fit_to_order(&mut plan.options, &chosen).map_err(|why| Failure(Status::Usage, why))?;
        heritage.only_orders = true;
    }
    let machine = plan.options.state_machine;
    args.compression.apply(&mut heritage, machine)?;
    args.kafka.apply(&mut heritage, &mut plan)?;
    let made = create_in_layout(&cluster.dir, &plan, layout, &heritage);
    let configuration = made.context("no cluster was made")?;
    cluster.print_next_steps(&plan, &configuration);
    if args.order {
        let dir = crate::output::quoted(&cluster.dir);
        print_line!(
            "                  echo hello | twostep client append --cluster {dir}/client-0"
        );
        print_notice!(
            "The cluster keeps each operation for seven days. `twostep cluster set retention=…` changes that."
        );
    }
    founding::show(&configuration);
    Ok(ExitCode::SUCCESS)
}

impl TestnetArgs {
    pub fn plan(&self) -> Result<TestnetPlan> {
        self.plan_in(RoleLayout::Shared)
    }

    fn plan_in(&self, layout: RoleLayout) -> Result<TestnetPlan> {
        let mode = FaultModel::from(self.mode);
        if self.f == 0 || self.f > 25 {
            bail!("--f {}: expected 1 to 25", self.f);
        }
        if self.host.contains([',', ' ', '/']) {
            bail!(
                "--host {}: expected one host for all nodes; if they run on several machines, edit their addresses in \
             the cluster file afterwards",
                self.host
            );
        }
        let learners = self.learners.number(mode, self.f)?;
        let nodes = layout.nodes(mode, self.f, learners);
        let ports = (0..nodes).map(|node| self.base_port.checked_add(u16::try_from(node).ok()?));
        let Some(ports) = ports.collect::<Option<Vec<u16>>>() else {
            bail!(
                "--base-port {}: {nodes} nodes would need ports above 65535",
                self.base_port
            );
        };
        let options = self.tunables.apply_to_all(NodeOptions::default())?;
        Ok(TestnetPlan {
            mode,
            f: self.f,
            learners,
            admission: self.admission.map(|admission| match admission {
                AdmissionFlag::Mac => Admission::Mac,
                AdmissionFlag::Signed => Admission::Signed,
                AdmissionFlag::Link => Admission::Link,
            }),
            addresses: ports
                .iter()
                .map(|port| format!("{}:{port}", self.host).parse())
                .collect::<Result<_, _>>()
                .with_context(|| format!("--host {}", self.host))?,
            clients: self.clients,
            trusted_clients: self.trusted_clients,
            admins: (self.admins, self.admins_needed.min(self.admins.max(1))),
            limits: Limits {
                window: self.window,
                checkpoint_every: self.checkpoint_every,
                snapshot_every: self.snapshot_every,
                snapshot_every_bytes: self.snapshot_every_bytes(options.durability),
                ..Limits::of_new_cluster()
            },
            options,
            carrier: self.carrier.carrier()?,
            tentative: self.is_tentative(layout)?,
            misbehaviour: self.allow_misbehaviour,
            backup: None,
        })
    }

    fn is_tentative(&self, layout: RoleLayout) -> Result<bool> {
        let tentative = self.tentative.checked(self.mode.into(), self.f)?;
        let is_shared = layout == RoleLayout::Shared;
        if tentative && !is_shared && self.tentative.is_given() {
            bail!(
                "--tentative: a learner executes in advance only what it has voted for, and separate learners do not vote; leave out --tentative or --separate-learners"
            );
        }
        Ok(tentative && is_shared)
    }

    fn snapshot_every_bytes(&self, durability: Durability) -> u64 {
        let usual = Limits::default();
        let by_state =
            durability == Durability::Sync && self.snapshot_every == usual.snapshot_every;
        let default = if by_state {
            Limits::BY_STATE
        } else {
            usual.snapshot_every_bytes
        };
        self.snapshot_every_bytes.unwrap_or(default)
    }

    pub fn print_next_steps(&self, plan: &TestnetPlan, configuration: &Configuration) {
        let (mode, nodes) = (plan.mode, plan.addresses.len());
        let dir = crate::output::quoted(&self.dir);
        print_line!(
            "cluster {}: mode {mode}, f = {}, {nodes} nodes, {} clients in {dir}",
            configuration.cluster(),
            self.f,
            configuration.clients().iter().count() - self.admins
        );
        if configuration.acceptors().len() < nodes {
            let learners = plan.learners;
            print_line!(
                "nodes 0 to {} are the learners, nodes {learners} to {} the acceptors",
                learners - 1,
                nodes - 1
            );
        }
        let limits = configuration.limits();
        let wanted = plan.limits.snapshot_bytes_usual();
        if limits.window < self.window || limits.snapshot_bytes_usual() < wanted {
            print_line!(
                "for its journal quota: window {}, checkpoint_every {}, snapshot_every_bytes {}",
                limits.window,
                limits.checkpoint_every,
                limits.snapshot_every_bytes
            );
        }
        // Without a journal a node does not know that it has never run.
        let first = match plan.options.durability {
            Durability::Sync => "",
            Durability::Memory => " --first-start",
        };
        print_line!(
            "start one node:   twostep node --config {dir}/node-0/config.toml{first}     # 0 to {}",
            nodes - 1
        );
        print_line!(
            "all, in a shell:  (for node in {dir}/node-*; do twostep node --config \"$node/config.toml\"{first} & done; wait)"
        );
        print_line!("then:             twostep status --dir {dir}");
        if plan.options.state_machine == StateMachineKind::KeyValue {
            print_line!(
                "                  twostep client put hello world --cluster {dir}/client-0"
            );
            print_notice!(
                "These commands run the key-value store. For a state machine of your own, start your program in place of `twostep node`."
            );
        }
    }
}
