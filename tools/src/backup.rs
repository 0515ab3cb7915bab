//! `twostep backup` and `twostep restore`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use twostep_engine::client::Session;
use twostep_engine::configuration::Limits;
use twostep_engine::message::admin::{AdminReply, AdminRequest};
use twostep_engine::node::NodeConfig;
use twostep_engine::node::backup::{BACKUP_FOLDER, Backup, BackupError};
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::testnet::{create, node_folder};
use twostep_engine::node::tunables::StateMachineKind;
use twostep_engine::types::Decree;

use crate::arguments::duration;
use crate::connection::Connection;
use crate::testnet::TestnetArgs;

#[derive(Args)]
pub struct BackupArgs {
    /// The folder of the backup. Without --dir, this command checks an existing one
    backup: PathBuf,
    /// The folder of a node that executes, running or not. With --cluster and an admin's folder, the
    /// cluster first makes a new snapshot. Otherwise the backup has the last one, which may be old
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// How long to wait for the new snapshot. Raise it for a very large state
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    wait: Duration,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub struct RestoreArgs {
    /// The folder that `twostep backup` wrote
    backup: PathBuf,
    #[command(flatten)]
    cluster: TestnetArgs,
}

pub fn backup(args: &BackupArgs) -> Result<ExitCode> {
    if let Some(dir) = &args.dir {
        ensure!(
            !args.backup.exists(),
            "{}: exists already; choose a new folder",
            args.backup.display()
        );
        let backup = if args.connection.is_given() {
            fresh(dir, args)?
        } else {
            print_notice!(
                "This backup lacks what was ordered after the last snapshot. For a new snapshot, add --cluster with an admin's folder."
            );
            Backup::of_node(load(dir)?)?
        };
        backup.write(&args.backup)?;
    }
    verify(&args.backup)?;
    Ok(ExitCode::SUCCESS)
}

fn load(dir: &Path) -> Result<NodeConfig> {
    let config = NodeConfig::load(&dir.join(CONFIG_FILE), &[])?;
    ensure!(
        config.options.state_machine != StateMachineKind::Abci,
        BackupError::External
    );
    let learners = config.cluster.configuration.learners();
    ensure!(
        learners.contains(config.node),
        "{}: this node has no state; choose a learner",
        dir.display()
    );
    Ok(config)
}

/// A backup with everything that was acknowledged before now.
fn fresh(dir: &Path, args: &BackupArgs) -> Result<Backup> {
    let configuration = load(dir)?.cluster.configuration;
    ensure!(
        configuration.shared_scope().cluster()
            == args.connection.configuration()?.shared_scope().cluster(),
        "--dir and --cluster belong to different clusters"
    );
    let decree = args
        .connection
        .with_session(async |_, session| order_snapshot(session, configuration.limits()).await)?;
    print_notice!("waiting for the snapshot after decree {decree}");
    let until = Instant::now() + args.wait;
    while Instant::now() < until {
        match Backup::of_node(load(dir)?) {
            Ok(backup) if backup.snapshot().decree >= decree => return Ok(backup),
            Ok(_) | Err(BackupError::NoSnapshot(_)) => {
                std::thread::sleep(Duration::from_millis(100))
            }
            Err(error) => return Err(error.into()),
        }
    }
    bail!(
        "the node did not get that snapshot in time; check it with `twostep status`, or raise --wait"
    )
}

/// Returns the decree of the snapshot.
async fn order_snapshot(session: &Session, limits: &Limits) -> Result<Decree> {
    let AdminReply::Ordered(Decree(ordered)) = session.administer(&AdminRequest::Snapshot).await?
    else {
        bail!("the cluster made no snapshot; do the nodes have the version of this command?");
    };
    let due = ordered.next_multiple_of(limits.checkpoint_every);
    // An idle cluster would not get there. Each of these requests takes a decree.
    for _ in ordered..due {
        session.administer(&AdminRequest::ShowNext).await?;
    }
    Ok(Decree(due))
}

/// Reads all of a backup and says what it is. Returns it, opened again.
pub fn verify(folder: &Path) -> Result<Backup> {
    let (bytes, backup) = (Backup::open(folder)?.verify()?, Backup::open(folder)?);
    let configuration = &backup.cluster().configuration;
    print_line!(
        "{}: verified, {bytes} bytes after decree {} in epoch {} of cluster {}",
        folder.display(),
        backup.snapshot().decree,
        configuration.epoch(),
        configuration.shared_scope().cluster()
    );
    Ok(backup)
}

pub fn restore(args: &RestoreArgs) -> Result<ExitCode> {
    let mut plan = args.cluster.plan()?;
    plan.begin_with(&verify(&args.backup)?);
    let configuration = create(&args.cluster.dir, &plan).context("no cluster was made")?;
    for node in configuration.learners().iter() {
        let copy = node_folder(&args.cluster.dir, node).join(BACKUP_FOLDER);
        Backup::open(&args.backup)?.write(&copy)?;
    }
    print_notice!("This is a new cluster with new keys. Give its client folders to your programs.");
    args.cluster.print_next_steps(&plan, &configuration);
    Ok(ExitCode::SUCCESS)
}
