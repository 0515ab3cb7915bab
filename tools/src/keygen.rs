//! `twostep keygen`: the keys of a new client or node. The private ones never leave its machine.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Args;
use twostep_crypto::ClientId;
use twostep_engine::__private::members::NewKeys;
use twostep_engine::node::config::{CONFIG_FILE, config_text};
use twostep_engine::node::program::Tunables;
use twostep_engine::node::{ClientFolder, NodeOptions};

use crate::admin::OfferedKeys;
use crate::output::quoted;

#[derive(Args)]
pub struct KeygenArgs {
    /// The directory to create for the new client, node or admin
    dir: PathBuf,
    /// The cluster file of a running cluster, copied from any node or client. If you omit it, run
    /// `twostep join` next
    #[arg(long, value_name = "FILE")]
    cluster: Option<PathBuf>,
    /// Create a node directory instead of a client directory
    #[arg(long)]
    node: bool,
    /// Create a directory for an admin: a client that may sign changes to the cluster
    #[arg(long, conflicts_with = "node")]
    admin: bool,
    /// Create new keys for the existing client with this id, and print them with a proof for
    /// `twostep cluster clients rekey`
    #[arg(long = "for", value_name = "CLIENT", requires = "cluster", conflicts_with_all = ["node", "admin"])]
    client: Option<ClientId>,
    #[command(flatten)]
    tunables: Tunables,
}

/// Writes the folder, and prints the public keys.
pub fn run(args: &KeygenArgs) -> Result<ExitCode> {
    let dir = quoted(&args.dir);
    // A wrong option must leave no keys behind.
    let options = args
        .node
        .then(|| args.tunables.apply_to_all(NodeOptions::default()))
        .transpose()?;
    if let Some((client, known)) = args.client.zip(args.cluster.as_ref()) {
        let folder = ClientFolder::create(&args.dir, known)?;
        let scope = folder.cluster.configuration.shared_scope();
        let keys = OfferedKeys(NewKeys::proved(&folder.identity, client, &scope));
        print_line!("{keys}");
        print_notice!(
            "{dir} has new keys for client {client}. An admin replaces the old ones:\n  twostep cluster clients rekey {client} {keys} --cluster DIR/admin-0"
        );
        return Ok(ExitCode::SUCCESS);
    }
    let public = match &args.cluster {
        Some(known) => ClientFolder::create(&args.dir, known)?.identity.public(),
        None => ClientFolder::create_keys(&args.dir)?.public(),
    };
    print_line!("{public}");
    let config = args.dir.join(CONFIG_FILE);
    if let Some(options) = options {
        fs::write(&config, config_text(None, &options))
            .with_context(|| format!("cannot write into {dir}"))?;
    }
    let config = quoted(&config);
    match (&args.cluster, args.node) {
        (None, _) => print_notice!(
            "These are the public keys. For a new cluster, `twostep cluster new` needs them. With the file that it writes:\n  twostep join {dir} --cluster cluster.toml\nFor a cluster that runs, an admin needs them. With the address of any node:\n  twostep join {dir} --from ADDRESS"
        ),
        (Some(_), true) => print_notice!(
            "Start the node. It waits until an admin adds it:\n  twostep node --config {config}\n  twostep cluster add ADDRESS,{public} --cluster DIR/admin-0\nor lets it take the place of node N:\n  twostep cluster replace N ADDRESS,{public} --cluster DIR/admin-0"
        ),
        (Some(_), false) if args.admin => print_notice!(
            "The current admins add this one:\n  twostep cluster admins --add {public} --cluster \
             DIR/admin-0"
        ),
        (Some(_), false) => print_notice!(
            "client {} has its keys in {dir}. An admin adds it:\n  twostep cluster clients add \
             {public} --cluster DIR/admin-0",
            public.client_id()
        ),
    }
    Ok(ExitCode::SUCCESS)
}
