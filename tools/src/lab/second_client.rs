//! Another client of a local cluster, in a process of its own. It lies or is greedy.

use std::path::Path;

use anyhow::{Context, Result};
use twostep_bench::__private::{Process, log_to};

use super::process::own_command;

/// It ends by itself after this time, if its parent cannot end it.
const LASTS: &str = "60s";

/// Starts `bench` with these flags for the client in `folder`.
pub fn start(folder: &Path, flags: &str) -> Result<Process> {
    let mut command = own_command()?;
    command.arg("bench").arg("--cluster").arg(folder);
    command.args(["--for", LASTS]).args(flags.split(' '));
    log_to(&mut command, &folder.join("log")).context("cannot make a client's log")?;
    // It does not end with its input, so it stays in the group of its parent.
    Process::spawn(&mut command).context("cannot start a client")
}
