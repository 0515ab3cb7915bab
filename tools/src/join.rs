//! `twostep join`: takes a folder with keys into a cluster, a new one or one that runs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use twostep_crypto::{ClusterId, Identity};
use twostep_engine::__private::retention::only_orders;
use twostep_engine::__private::salvage::move_client;
use twostep_engine::configuration::Configuration;
use twostep_engine::node::cluster::{CLUSTER_FILE, IDENTITY_FILE};
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::{ClusterFile, RemoteCluster, testnet};
use twostep_net::Address;

use crate::admin::{Ownership, confirm, in_words, who_controls};
use crate::fingerprint::fingerprint;
use crate::founding;
use crate::node::{self, NodeArgs};
use crate::output::quoted;

#[derive(Args)]
#[command(group(ArgGroup::new("source").required(true).args(["cluster", "from"])))]
pub struct JoinArgs {
    /// The directory that `twostep keygen` created, or the directory of a client whose cluster was
    /// restored
    dir: PathBuf,
    /// Join a new cluster. Pass the cluster file that `twostep cluster new` or `twostep restore`
    /// wrote
    #[arg(long, value_name = "FILE")]
    cluster: Option<PathBuf>,
    /// Join a running cluster through the node at this address. If DIR is a node directory, the
    /// command also runs that node, which waits until an admin adds it
    #[arg(long, value_name = "ADDRESS")]
    from: Option<Address>,
    /// The expected fingerprint or cluster id, as printed by `twostep cluster show`. Without it, a
    /// first join asks you to confirm the fingerprint
    #[arg(long, value_name = "ID", conflicts_with = "cluster")]
    id: Option<ClusterId>,
    /// Accept the cluster id without confirmation. Use it only if you trust the network and the
    /// node at --from
    #[arg(long, conflicts_with = "cluster")]
    yes: bool,
}

pub fn run(args: &JoinArgs) -> Result<ExitCode> {
    match (&args.cluster, &args.from) {
        (Some(file), _) => join_new(&args.dir, file),
        (None, Some(address)) => join_running(args, address),
        (None, None) => unreachable!("clap demands one of them"),
    }
}

fn join_running(args: &JoinArgs, address: &Address) -> Result<ExitCode> {
    let remote = RemoteCluster::fetch(&args.dir, address)?;
    let now = remote.configuration();
    let id = now.shared_scope().cluster();
    print_line!("cluster {id}, epoch {}: {}", now.epoch(), in_words(now));
    show_control(&args.dir, now);
    let first = match remote.unproved_file() {
        Some(file) => fingerprint(file),
        None => fingerprint(&ClusterFile::load(&args.dir.join(CLUSTER_FILE))?),
    };
    if let Some(file) = remote.unproved_file().filter(|_| args.id != Some(first)) {
        print_notice!("fingerprint {first}");
        let encryption = if file.carrier.encryption { "on" } else { "off" };
        let (transport, tentative, lease) = (
            format!("{:?}", file.carrier.transport).to_lowercase(),
            file.tentative,
            file.read_lease,
        );
        print_notice!(
            "Ask an admin whether these are right, because the id does not cover them, and only the fingerprint does: transport = {transport}, encryption = {encryption}, tentative = {tentative}, read_lease = {lease}"
        );
    }
    match args.id {
        Some(wanted) if wanted != id && wanted != first => {
            bail!(
                "{address} belongs to another cluster than {wanted}, or has other settings; check the address"
            )
        }
        None if remote.unproved_file().is_some() && !args.yes => {
            print_notice!(
                "Compare this fingerprint with the one that `twostep cluster show` prints for an admin, or pass it with --id"
            );
            confirm()?;
        }
        _ => {}
    }
    remote.keep()?;
    let (dir, config) = (quoted(&args.dir), args.dir.join(CONFIG_FILE));
    if !config.exists() {
        print_notice!("{dir} knows the current nodes. Use it with --cluster {dir}");
        return Ok(ExitCode::SUCCESS);
    }
    print_notice!(
        "The node runs now. Next time start it with:\n  twostep node --config {}",
        quoted(&config)
    );
    Ok(node::run(&NodeArgs::of(config)))
}

/// Puts the cluster file into the folder. A node gets its journal.
fn join_new(dir: &Path, file: &Path) -> Result<ExitCode> {
    let cluster = ClusterFile::load(file)?;
    let old_files = move_client(dir, &cluster)?;
    let node = match old_files {
        Some(_) => None,
        None => testnet::join(dir, file)?,
    };
    let configuration = &cluster.configuration;
    print_line!(
        "cluster {}: {}",
        configuration.cluster(),
        in_words(configuration)
    );
    show_control(dir, configuration);
    founding::show(configuration);
    show_file(&cluster);
    let dir = quoted(dir);
    if let Some(old_files) = old_files {
        print_notice!(
            "{dir} belongs to the restored cluster now, with the same keys. Restart the programs that use it. The files of the old cluster are in {}",
            quoted(&old_files)
        );
        return Ok(ExitCode::SUCCESS);
    }
    match node {
        Some(node) => print_notice!(
            "this is node {node}, at {}. Start it:\n  twostep node --config {dir}/config.toml",
            cluster.addresses[usize::from(node.0)]
        ),
        // Only the backup knows what a restored cluster runs.
        None if cluster.backup.is_some() => print_notice!(
            "this is a client or an admin. Once the nodes run:\n  twostep cluster show --cluster {dir}"
        ),
        None if only_orders(configuration) => print_notice!(
            "this is a client or an admin. Once the nodes run:\n  echo hello | twostep client append --cluster {dir}"
        ),
        None => print_notice!(
            "this is a client or an admin. Once the nodes run:\n  twostep client put hello world --cluster {dir}"
        ),
    }
    Ok(ExitCode::SUCCESS)
}

/// Members have their names only once the cluster runs, so each must find its own admin here.
fn show_control(dir: &Path, epoch: &Configuration) {
    let own = Identity::load(&dir.join(IDENTITY_FILE)).ok();
    let own = own.map(|identity| identity.public().client_id());
    for line in who_controls(epoch, &Ownership::default(), own) {
        print_notice!("{line}");
    }
    if let Some(own) =
        own.filter(|own| epoch.clients().get(*own).is_some() && epoch.admins().get(*own).is_none())
    {
        print_notice!("This directory is client {own}.");
    }
}

fn show_file(cluster: &ClusterFile) {
    let (clients, admins) = (
        cluster.configuration.clients(),
        cluster.configuration.admins(),
    );
    let others = clients.len().saturating_sub(admins.identities.len());
    let links = if cluster.carrier.encryption {
        "encrypted"
    } else {
        "NOT encrypted"
    };
    let inherited = match cluster.backup {
        Some(_) => ", and so may those that the cluster keeps from its backup",
        None => "",
    };
    print_notice!(
        "Besides the admins, {others} clients may read and write{inherited}. Connections are {links}."
    );
    for (client, _) in clients.iter().filter(|(_, entry)| entry.trusted) {
        print_notice!("The nodes trust client {client}: if it lies, it can stop the order.");
    }
    if cluster.misbehaviour {
        print_notice!("Nodes may be started to lie, so this cluster is only for tests.");
    }
    print_notice!(
        "fingerprint {}\nCompare it with the other members. It covers the whole cluster file.",
        fingerprint(cluster)
    );
}
