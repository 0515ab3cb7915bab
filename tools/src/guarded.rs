//! Runs a command only while a lock is held.

pub mod keeper;
mod process_tree;

use std::ffi::OsString;
use std::pin::pin;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGTSTP};
use tokio::time::timeout;

use self::process_tree::ProcessTree;

/// `EX_TEMPFAIL` of sysexits.h.
const EXIT_LOST: u8 = 75;
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Whether a signal has asked this process to end.
pub struct Ending(Arc<AtomicBool>);

impl Ending {
    pub fn install() -> Result<Ending> {
        let flag = Arc::default();
        for signal in [SIGHUP, SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&flag))?;
        }
        // Ctrl-Z would stop the renewals, but not the command.
        signal_hook::flag::register(SIGTSTP, Arc::default())?;
        Ok(Ending(flag))
    }

    /// None if a signal comes first.
    pub async fn or<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        while !self.0.load(Ordering::SeqCst) {
            if let Ok(done) = timeout(LOOK_EVERY, &mut work).await {
                return Some(done);
            }
        }
        None
    }

    /// Runs `command` until it ends or the lock is `lost`. Without a command, prints the fencing
    /// number and holds the lock until a signal comes.
    pub async fn guard(
        &self,
        command: &[OsString],
        fence: u64,
        lost: impl Future<Output = ()>,
    ) -> Result<ExitCode> {
        let status = if let [program, ..] = command {
            let mut keeper = keeper::of(command)?;
            self.run(keeper.env("FENCING_NUMBER", fence.to_string()), lost)
                .await
                .with_context(|| format!("cannot run {}", program.display()))?
        } else {
            print_line!("{fence}");
            self.or(lost).await.is_none().then_some(0)
        };
        if status.is_none() {
            print_notice!("twostep: the lock is lost, so another process may hold it now");
        }
        Ok(status.unwrap_or(EXIT_LOST).into())
    }

    /// The exit status as a shell gives it. None if the lock was lost. No process of the command
    /// is left afterwards.
    async fn run(
        &self,
        keeper: &mut Command,
        lost: impl Future<Output = ()>,
    ) -> Result<Option<u8>> {
        let mut lost = pin!(lost);
        let _tree = ProcessTree::begin()?;
        let (mut child, mut status) = (None, None);
        while status.is_none() && timeout(LOOK_EVERY, &mut lost).await.is_err() {
            let Some(running) = &mut child else {
                child = Some(keeper.spawn()?);
                continue;
            };
            if self.0.swap(false, Ordering::SeqCst) {
                kill_process(Pid::from_child(running), Signal::TERM)?;
            }
            status = running.try_wait()?;
        }
        if let Some(mut keeper) = child {
            keeper.kill()?;
            keeper.wait()?;
        }
        Ok(status.map(keeper::shell_status))
    }
}
