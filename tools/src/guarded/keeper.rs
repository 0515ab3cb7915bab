//! The process between the holder of a lock and its command. It ends the command's whole tree if
//! the holder dies, even by SIGKILL.
//!
//! ```text
//! holder ──► keeper ──┬─► sh        leads the process group of the command
//!                     └─► command ──► …
//! ```
//!
//! If the keeper dies, the holder ends the tree. If both die at once, `sh` still kills the group.
//!
//! At a terminal the command stays in the group of the holder, because only one group can have the
//! terminal. Then `sh` kills just the command's first process.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, io, thread};

use anyhow::{Context, Result};
use clap::Args;
use rustix::process::{Pid, Signal, WaitOptions, getpgid, getppid, kill_process_group, wait};

use super::process_tree::ProcessTree;
use crate::interrupt::ending_signals;

const LOOK_EVERY: Duration = Duration::from_millis(5);
/// When its input ends, kills the process that it names, and its own group.
const GROUP_LEADER: &str = "trap '' HUP INT TERM TTIN TTOU; read id; read _; kill -KILL $id 0";

#[derive(Args)]
pub struct KeeperArgs {
    /// The id of the process that holds the lock
    holder: i32,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// The command line of a keeper that runs `command` for this process.
pub fn of(command: &[OsString]) -> io::Result<Command> {
    // This link also works if an upgrade has replaced the file during the wait for the lock.
    let own = Some(PathBuf::from("/proc/self/exe")).filter(|own| own.exists());
    let mut keeper = Command::new(own.map_or_else(env::current_exe, Ok)?);
    keeper.arg0("twostep").arg("lock-keeper");
    keeper.arg(std::process::id().to_string()).arg("--");
    keeper.args(command).process_group(0);
    Ok(keeper)
}

/// Runs the command until it or the holder ends. Passes a request to end on as SIGTERM.
pub fn run(args: &KeeperArgs) -> Result<ExitCode> {
    let is_asked = Arc::new(AtomicBool::new(false));
    for signal in ending_signals() {
        signal_hook::flag::register(signal, Arc::clone(&is_asked))?;
    }
    let (program, arguments) = args.command.split_first().expect("clap demands one");
    // Declared first, so that the tree kills it before its input ends.
    let leader;
    let tree = ProcessTree::begin()?;
    leader = Command::new("sh")
        .args(["-c", GROUP_LEADER])
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .context("cannot run sh")?;
    let group = Pid::from_child(&leader);
    let has_terminal = File::open("/dev/tty").is_ok();
    let joined = if has_terminal {
        getpgid(Pid::from_raw(args.holder))?
    } else {
        group
    };
    let command = Command::new(program)
        .args(arguments)
        .process_group(joined.as_raw_pid())
        .spawn();
    let command = match command {
        Ok(command) => command,
        Err(error) => {
            print_notice!("twostep: cannot run {}: {error}", program.display());
            // As a shell ends.
            return Ok(ExitCode::from(if error.kind() == io::ErrorKind::NotFound {
                127
            } else {
                126
            }));
        }
    };
    if let Some(mut input) = leader.stdin.as_ref().filter(|_| has_terminal) {
        writeln!(input, "{}", command.id())?;
    }
    while getppid().map(Pid::as_raw_pid) == Some(args.holder) {
        if is_asked.swap(false, Ordering::SeqCst) {
            // The group may be empty.
            let _ = kill_process_group(group, Signal::TERM);
            tree.signal_outside(group, Signal::TERM);
        }
        // Orphans of the command end here, too.
        match wait(WaitOptions::NOHANG)? {
            Some((ended, status)) if ended == Pid::from_child(&command) => {
                return Ok(shell_status(ExitStatus::from_raw(status.as_raw())).into());
            }
            Some(_) => {}
            None => thread::sleep(LOOK_EVERY),
        }
    }
    Ok(ExitCode::FAILURE)
}

/// The exit status as a shell gives it.
pub fn shell_status(status: ExitStatus) -> u8 {
    let code = status.code().unwrap_or(128 + status.signal().unwrap_or(0));
    u8::try_from(code).unwrap_or(1)
}
