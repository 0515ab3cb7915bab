//! `twostep backup`: makes a backup, or checks one.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use clap::Args;
use twostep_engine::__private::salvage::{
    Portion, Progress, Source, capture, capture_without_snapshot,
};
use twostep_engine::__private::{BackedUpOrder, backup_after, backup_telling};
use twostep_engine::client::{Client, Session};
use twostep_engine::message::admin::{AdminReply, AdminRequest};
use twostep_engine::node::NodeConfig;
use twostep_engine::node::backup::{Backup, BackupError};
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::tunables::StateMachineKind;
use twostep_engine::types::Decree;

use crate::arguments::duration;
use crate::exit::{Failure, Status};

#[derive(Args)]
pub struct BackupArgs {
    /// The backup directory to create. Without --dir, the command verifies an existing backup
    backup: PathBuf,
    /// The directory of the node to back up, which may be running. The backup contains the node's
    /// retained order, newest snapshot and votes, but no private keys
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Wait for the snapshot at this decree, as printed by `twostep cluster snapshot`. The backup
    /// then omits the votes, and the decrees after its snapshot
    #[arg(long, value_name = "N", requires = "dir")]
    decree: Option<u64>,
    /// Hard-link the order files of this earlier backup, and copy only newer ones. The command
    /// does not read the linked files, so verify a backup from time to time. Both backups must be on the same file system
    #[arg(long, value_name = "DIR", requires = "dir")]
    previous: Option<PathBuf>,
    /// Copy only the recent decrees and votes. Use it to salvage a node that is not a learner, or
    /// whose snapshot or order files are corrupt
    #[arg(long, requires = "dir", conflicts_with_all = ["decree", "previous"])]
    without_snapshot: bool,
    /// With --decree: how long to wait for the snapshot. Raise it for a very large state
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    wait: Duration,
}

pub fn backup(args: &BackupArgs) -> Result<ExitCode> {
    let Some(dir) = &args.dir else {
        let source = check_whole(&args.backup, None)?;
        check_gaps(&source)?;
        describe(&source);
        return Ok(ExitCode::SUCCESS);
    };
    write(args, dir)?;
    let checked = check_whole(&args.backup, args.previous.as_deref());
    let source = if args.decree.is_some() {
        let whole = checked.and_then(|source| check_gaps(&source).map(|()| source));
        whole.map_err(|error| {
            let backup = crate::output::quoted(&args.backup);
            anyhow!("{error:#}\nThe directory {backup} stays, because `restore --partial` can use its intact parts")
        })?
    } else {
        // A salvage needs the votes of a node with a gap, so only corruption is an error. Nobody must
        // take that for a backup.
        checked.inspect_err(|_| drop(std::fs::remove_dir_all(&args.backup)))?
    };
    describe(&source);
    Ok(ExitCode::SUCCESS)
}

/// Earlier releases made backups with gaps, and accepted them.
fn check_gaps(source: &Source) -> Result<()> {
    if let Some(gap) = source.gaps().first().filter(|_| source.has_manifest) {
        bail!(
            "{}: the order lacks decrees {} to {}, as that of its node did; back up another node, or wait for the repair",
            source.folder.display(),
            gap.start,
            gap.end - 1
        );
    }
    Ok(())
}

fn write(args: &BackupArgs, dir: &Path) -> Result<()> {
    let (previous, tell) = (args.previous.as_deref(), progress("copying"));
    previous.map(check_folder).transpose()?;
    ensure!(
        !args.backup.exists(),
        "{}: exists already; choose a new directory",
        args.backup.display()
    );
    let config = load(dir)?;
    let is_learner = config
        .cluster
        .configuration
        .learners()
        .contains(config.node);
    ensure!(
        is_learner || args.without_snapshot,
        "{}: this node has no state; choose a learner, or salvage its votes with --without-snapshot",
        dir.display()
    );
    let Some(decree) = args.decree else {
        let warnings = if args.without_snapshot {
            capture_without_snapshot(&config, &args.backup)?
        } else {
            capture(&config, &args.backup, previous, tell)?
        };
        for warning in warnings {
            print_notice!(
                "{warning}. The backup may lack the newest decrees and votes of this node."
            );
        }
        return Ok(());
    };
    let mut backup = wait_for(dir, Decree(decree), args.wait)?;
    if let Some(previous) = previous {
        backup = backup_after(backup, previous)?;
    }
    Ok(backup_telling(backup, tell).write(&args.backup)?)
}

fn check_folder(backup: &Path) -> Result<()> {
    let is_missing = matches!(backup.try_exists(), Ok(false));
    ensure!(!is_missing, "{}: there is no such backup", backup.display());
    Ok(())
}

pub fn progress(doing: &'static str) -> Progress {
    Progress::to(move |portion, percent| match portion {
        Portion::State => print_notice!("{doing}: {percent} %"),
        Portion::Order => print_notice!("{doing} the order: {percent} %"),
    })
}

fn load(dir: &Path) -> Result<NodeConfig> {
    let config = NodeConfig::load(&dir.join(CONFIG_FILE), &[])?;
    ensure!(
        config.options.state_machine != StateMachineKind::Abci,
        BackupError::External
    );
    Ok(config)
}

fn wait_for(dir: &Path, decree: Decree, patience: Duration) -> Result<Backup> {
    let until = Instant::now() + patience;
    let mut notice_at = Some(Instant::now() + Duration::from_secs(2));
    loop {
        match Backup::of_node(load(dir)?) {
            Ok(backup) if backup.snapshot().decree >= decree => return Ok(backup),
            Ok(_) | Err(BackupError::NoSnapshot(_)) => {}
            Err(error) => return Err(error.into()),
        }
        if notice_at.take_if(|at| Instant::now() > *at).is_some() {
            let seconds = patience.as_secs();
            print_notice!("waiting up to {seconds} s for the node's snapshot of decree {decree}");
        }
        ensure!(
            Instant::now() < until,
            "the node did not get that snapshot in time; check it with `twostep status --dir {}`, then ask for another snapshot or raise --wait",
            crate::output::quoted(dir)
        );
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Returns the decree of the snapshot, which the learners may still be writing.
pub async fn make_snapshot(client: &Client, session: &Session) -> Result<u64> {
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
    Ok(due)
}

/// Reads all of a backup, which may be damaged.
pub fn check(folder: &Path) -> Result<Source> {
    check_folder(folder)?;
    Ok(Source::check(folder, &progress("checking"))?)
}

/// Any damage is an error. It does not read what the backup shares with `previous`.
fn check_whole(folder: &Path, previous: Option<&Path>) -> Result<Source> {
    check_folder(folder)?;
    let source = Source::check_after(folder, previous, &progress("checking"))?;
    ensure!(source.faults.is_empty(), "{}", faults_in_words(&source));
    Ok(source)
}

pub fn faults_in_words(source: &Source) -> String {
    Vec::from_iter(source.faults.iter().map(ToString::to_string)).join("\n")
}

/// Says what a backup without damage has.
pub fn describe(source: &Source) {
    let configuration = &source.cluster().configuration;
    print_line!(
        "{}: verified, {} bytes after decree {} in epoch {} of cluster {}",
        source.folder.display(),
        source.state_bytes,
        source.start().decree,
        configuration.epoch(),
        configuration.shared_scope().cluster()
    );
    let decided = source.decided();
    match source.order.as_ref().filter(|it| !it.decrees.is_empty()) {
        Some(order) => describe_order(order),
        None if decided.is_empty() => print_notice!("It does not have the order."),
        None => {}
    }
    if !decided.is_empty() {
        print_notice!(
            "Its tail has the decided decrees {} to {}.",
            decided.start,
            decided.end - 1
        );
    }
    if let votes @ 1.. = source.open_votes() {
        print_notice!("For {votes} more decrees it has only the vote of its node.");
    }
    for gap in source.gaps() {
        let (first, last) = (gap.start, gap.end - 1);
        print_notice!(
            "IT LACKS DECREES {first} TO {last}, as its node did. Back up another node, or wait for the repair."
        );
    }
}

fn describe_order(order: &BackedUpOrder) {
    let (first, last) = (order.decrees.start, order.decrees.end - 1);
    if let unread @ 1.. = order.unread {
        return print_notice!(
            "It has the order from decree {first} to {last}. Only the new part was read: {} bytes. It shares {unread} decrees with the earlier backup; to verify those too, run `twostep backup` on it without --dir.",
            order.bytes
        );
    }
    print_notice!(
        "It has the order from decree {first} to {last}: {} bytes.",
        order.bytes
    );
    if order.linked_from > first {
        let last = order.linked_from - 1;
        print_notice!(
            "Up to decree {last}, certificates cover the order only in part, and checksums the rest."
        );
    }
}
