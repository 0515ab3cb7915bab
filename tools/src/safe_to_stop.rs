//! `twostep safe-to-stop`: whether the cluster keeps its quorum, its appends and its copies without a node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::Args;
use twostep_engine::__private::{needs_earlier_status, why_unsafe_to_stop};
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::control;
use twostep_engine::node::folder::LOCK_FILE;

use crate::arguments::duration;

const PATIENCE: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(200);
/// The time between two statuses of an old node. Its peers report their progress meanwhile.
const COMPARED_AFTER: Duration = Duration::from_secs(2);

#[derive(Args)]
pub struct SafeToStopArgs {
    /// The directory of the running node that you want to stop
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// How long to wait until stopping is safe, such as 5m. Use it in a rolling restart
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
}

pub fn run(args: &SafeToStopArgs) -> Result<ExitCode> {
    ensure!(
        args.dir.join(CONFIG_FILE).exists() || args.dir.join(LOCK_FILE).exists(),
        "--dir {}: expected the directory of one node, with {CONFIG_FILE}",
        args.dir.display()
    );
    let until = Instant::now() + args.wait.unwrap_or_default();
    let mut has_told = false;
    while let Err(why) = check(&args.dir) {
        ensure!(Instant::now() < until, "NOT safe to stop: {why}");
        if !std::mem::replace(&mut has_told, true) {
            print_notice!("waiting: {why}");
        }
        sleep(ASK_EVERY);
    }
    print_line!("safe to stop");
    Ok(ExitCode::SUCCESS)
}

fn check(folder: &Path) -> Result<()> {
    let ask = || control::health(folder, PATIENCE).map(|(status, _)| status);
    let (mut status, mut earlier) = (ask()?, None);
    if needs_earlier_status(&status) {
        sleep(COMPARED_AFTER);
        earlier = Some(std::mem::replace(&mut status, ask()?));
    }
    match why_unsafe_to_stop(&status, earlier.as_ref()) {
        Some(why) => bail!(why),
        None => Ok(()),
    }
}
