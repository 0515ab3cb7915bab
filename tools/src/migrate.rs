//! `twostep migrate`: a new cluster from the folders of one of format 2.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Args;
use twostep_engine::node::migration::migrate;

use crate::testnet::TestnetArgs;

#[derive(Args)]
pub struct MigrateArgs {
    /// The directory that contains the directories of the stopped nodes and their clients. The
    /// command only reads it
    #[arg(long, value_name = "OLD")]
    from: PathBuf,
    #[command(flatten)]
    cluster: TestnetArgs,
}

pub fn run(args: &MigrateArgs) -> Result<ExitCode> {
    let mut plan = args.cluster.plan()?;
    let mut warn = |what| print_notice!("WARNING: {what}");
    let made = migrate(&args.from, &args.cluster.dir, &mut plan, &mut warn);
    let made = made.context("no cluster was made")?;
    let snapshot = made.snapshot.map_or("no snapshot".to_owned(), |decree| {
        format!("the snapshot of decree {decree}")
    });
    print_line!(
        "{}: {snapshot}, and {} operations from the journals",
        args.from.display(),
        made.operations
    );
    print_notice!(
        "The nodes have new keys, the clients their old ones. Never start the old nodes again."
    );
    for public in &made.absent_clients {
        print_notice!(
            "The directory of client {public} was not there. Replace its cluster.toml by that of a \
             new node."
        );
    }
    args.cluster.print_next_steps(&plan, &made.configuration);
    Ok(ExitCode::SUCCESS)
}
