//! `twostep backup` and `twostep restore`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use twostep_engine::__private::{
    BackedUpOrder, Heritage, Rule, backup_after, create_at, inherit, verify_backup, without_order,
};
use twostep_engine::client::{Client, Session};
use twostep_engine::configuration::PROTOCOL_VERSION;
use twostep_engine::message::admin::{AdminReply, AdminRequest};
use twostep_engine::node::NodeConfig;
use twostep_engine::node::backup::{BACKUP_FOLDER, Backup, BackupError};
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::testnet::{TestnetPlan, node_folder};
use twostep_engine::node::tunables::StateMachineKind;
use twostep_engine::types::Decree;

use crate::arguments::{TentativeFlag, duration};
use crate::exit::{Failure, Status};
use crate::testnet::TestnetArgs;

#[derive(Args)]
pub struct BackupArgs {
    /// The folder of the backup. Without --dir, this command checks an existing one
    backup: PathBuf,
    /// The folder of a learner, running or not. The backup has its newest snapshot, and the order up to there
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Wait for the snapshot after this decree, which `twostep cluster snapshot` printed
    #[arg(long, value_name = "N", requires = "dir")]
    decree: Option<u64>,
    /// An earlier backup on the same file system. The new one shares its files of the order, and copies only what is newer
    #[arg(long, value_name = "DIR", requires = "dir")]
    previous: Option<PathBuf>,
    /// How long to wait for the snapshot. Raise it for a very large state
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    wait: Duration,
}

#[derive(Args)]
pub struct RestoreArgs {
    /// The folder that `twostep backup` wrote
    backup: PathBuf,
    /// Begin with the newest protocol version. Only then can a cluster continue the order of a backup of version 2
    #[arg(long)]
    upgrade: bool,
    #[command(flatten)]
    order: OrderFlag,
    #[command(flatten)]
    cluster: TestnetArgs,
}

#[derive(Args, Clone, Copy)]
pub struct OrderFlag {
    /// Take only the state of the backup, and count decrees from 1. Old cursors then get status 409. Use it
    /// if clients or gateways of release 0.2.0 must connect
    #[arg(long, requires = "backup")]
    new_order: bool,
}

pub fn backup(args: &BackupArgs) -> Result<ExitCode> {
    args.previous.as_deref().map(check_folder).transpose()?;
    if let Some(dir) = &args.dir {
        ensure!(
            !args.backup.exists(),
            "{}: exists already; choose a new folder",
            args.backup.display()
        );
        let backup = if let Some(decree) = args.decree {
            wait_for(dir, Decree(decree), args.wait)?
        } else {
            print_notice!(
                "This backup lacks what was ordered after the last snapshot. `twostep cluster snapshot` makes a new one."
            );
            Backup::of_node(load(dir)?)?
        };
        let backup = match &args.previous {
            Some(previous) => backup_after(backup, previous)?,
            None => backup,
        };
        telling(backup, "copying".to_owned()).write(&args.backup)?;
    }
    let verified = verify(&args.backup);
    if verified.is_err() && args.dir.is_some() {
        // Nobody must take it for a backup. The error says what is wrong.
        let _ = std::fs::remove_dir_all(&args.backup);
    }
    match (verified, &args.previous) {
        (Err(error), Some(previous)) => bail!(
            "{error:#}. The damage may be in {}: check that backup, or leave --previous out",
            previous.display()
        ),
        (verified, _) => verified?,
    };
    Ok(ExitCode::SUCCESS)
}

fn check_folder(backup: &Path) -> Result<()> {
    let is_missing = matches!(backup.try_exists(), Ok(false));
    ensure!(!is_missing, "{}: there is no such backup", backup.display());
    Ok(())
}

fn telling(backup: Backup, doing: String) -> Backup {
    backup.on_progress(move |read| print_notice!("{doing}: {read} %"))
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

fn wait_for(dir: &Path, decree: Decree, patience: Duration) -> Result<Backup> {
    let until = Instant::now() + patience;
    loop {
        match Backup::of_node(load(dir)?) {
            Ok(backup) if backup.snapshot().decree >= decree => return Ok(backup),
            Ok(_) | Err(BackupError::NoSnapshot(_)) => {}
            Err(error) => return Err(error.into()),
        }
        ensure!(
            Instant::now() < until,
            "the node did not get that snapshot in time; check it with `twostep status --dir {}`, then ask for another snapshot or raise --wait",
            crate::output::quoted(dir)
        );
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Lets the cluster make a snapshot, and prints its decree.
pub async fn order_snapshot(client: &Client, session: &Session) -> Result<ExitCode> {
    let AdminReply::Ordered(Decree(ordered)) = session.administer(&AdminRequest::Snapshot).await?
    else {
        bail!("the cluster made no snapshot; do the nodes have the version of this command?");
    };
    let due = ordered.next_multiple_of(client.cluster().configuration.limits().checkpoint_every);
    // An idle cluster would not get there. Each of these requests takes a decree.
    for _ in ordered..due {
        session
            .administer(&AdminRequest::ShowNext)
            .await
            .map_err(|error| {
                let what = format!("the snapshot is ordered, but may not be made yet: {error}");
                Failure(Status::Unknown, what)
            })?;
    }
    print_line!("{due}");
    Ok(ExitCode::SUCCESS)
}

/// Reads all of a backup and says what it is. Returns it, opened again.
pub fn verify(folder: &Path) -> Result<Backup> {
    check_folder(folder)?;
    let (bytes, order) = verify_backup(telling(Backup::open(folder)?, "checking".to_owned()))?;
    let backup = Backup::open(folder)?;
    let configuration = &backup.cluster().configuration;
    print_line!(
        "{}: verified, {bytes} bytes after decree {} in epoch {} of cluster {}",
        folder.display(),
        backup.snapshot().decree,
        configuration.epoch(),
        configuration.shared_scope().cluster()
    );
    tell_order(order);
    if let release @ 1.. = configuration.release() {
        print_notice!(
            "A restored cluster begins at release 0. Run `twostep cluster set release={release}` before its clients come."
        );
    }
    Ok(backup)
}

fn tell_order(order: Option<BackedUpOrder>) {
    let Some(order) = order.filter(|order| !order.decrees.is_empty()) else {
        return print_notice!("It does not have the order.");
    };
    let (first, last) = (order.decrees.start, order.decrees.end - 1);
    print_notice!(
        "It has the order from decree {first} to {last}: {} bytes.",
        order.bytes
    );
    for gap in &order.gaps {
        let (first, last) = (gap.start, gap.end - 1);
        print_notice!(
            "IT LACKS DECREES {first} TO {last}, as its node did. Back up another node, or wait for the repair."
        );
    }
    if order.linked_from > first {
        let last = order.linked_from - 1;
        print_notice!(
            "Up to decree {last}, certificates cover the order only in part, and checksums the rest."
        );
    }
}

/// Lets a new cluster begin with a backup. Without a `version` it has that of the old
/// cluster, so that the same programs can use it.
pub fn begin_with(
    plan: &mut TestnetPlan,
    backup: &Backup,
    version: Option<u32>,
    tentative: TentativeFlag,
    order: OrderFlag,
) -> Heritage {
    plan.begin_with(backup);
    let version = version.unwrap_or(backup.cluster().configuration.version());
    if !Rule::TentativeByDefault.holds_in(version) && !tentative.is_given() {
        plan.tentative &= backup.cluster().tentative;
    }
    if Rule::NamedProducers.holds_in(backup.cluster().configuration.version()) {
        print_notice!(
            "Producers must keep their old client folders: a new client lacks their names and idempotency keys, and would append their operations again. Add each with `twostep cluster clients add KEYS`, remove `epoch-*` from its folder, and give it the new cluster.toml."
        );
    }
    if order.new_order {
        return Heritage::at_version(version);
    }
    let heritage = Heritage::of(backup, version);
    if heritage.continues_order() {
        print_notice!(
            "The cluster continues the order of the backup, so its clients and gateways need release 0.3.0 or later. For those of 0.2.0, make it with --new-order."
        );
    } else if Heritage::of(backup, PROTOCOL_VERSION).continues_order() {
        print_notice!(
            "A cluster of protocol version {version} begins a new order. To continue that of the backup, make the cluster with `twostep restore --upgrade`, which makes all keys on one machine."
        );
    }
    heritage
}

pub fn restore(args: &RestoreArgs) -> Result<ExitCode> {
    let mut plan = args.cluster.plan()?;
    let backup = verify(&args.backup)?;
    let version = args.upgrade.then_some(PROTOCOL_VERSION);
    let heritage = begin_with(
        &mut plan,
        &backup,
        version,
        args.cluster.tentative,
        args.order,
    );
    let chosen = Vec::from_iter(args.cluster.tunables.overrides()?.iter().map(|one| one.key));
    inherit(&mut plan.options, backup, &chosen)
        .map_err(|why| anyhow!("{}: {why}", args.backup.display()))?;
    let made = create_at(&args.cluster.dir, &plan, &heritage);
    let configuration = made.context("no cluster was made")?;
    for node in configuration.learners().iter() {
        let copy = node_folder(&args.cluster.dir, node).join(BACKUP_FOLDER);
        let backup = Backup::open(&args.backup)?;
        let backup = if heritage.continues_order() {
            backup
        } else {
            without_order(backup)
        };
        telling(backup, format!("copying to node {node}")).write(&copy)?;
    }
    print_notice!(
        "This is a new cluster with new keys. Give its client folders to your programs, except to producers that keep their own."
    );
    args.cluster.print_next_steps(&plan, &configuration);
    Ok(ExitCode::SUCCESS)
}
