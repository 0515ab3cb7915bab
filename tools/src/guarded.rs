//! Runs a command only while a lock is held.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::pin::pin;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGTSTP};
use tokio::time::timeout;

/// `EX_TEMPFAIL` of sysexits.h.
const EXIT_LOST: u8 = 75;
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Leads the process group of the command, and kills it when its input ends. That also works if this
/// process is killed.
const KEEPER: &str = "trap '' HUP INT TERM TTIN TTOU; read _; kill -KILL 0";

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
        let status = if let [program, arguments @ ..] = command {
            let mut command = Command::new(program);
            self.run(
                command
                    .args(arguments)
                    .env("FENCING_NUMBER", fence.to_string()),
                lost,
            )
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

    /// The exit status as a shell gives it. None if the lock was lost.
    async fn run(
        &self,
        command: &mut Command,
        lost: impl Future<Output = ()>,
    ) -> Result<Option<u8>> {
        let mut lost = pin!(lost);
        let mut keeper = Command::new("sh")
            .args(["-c", KEEPER])
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let group = Pid::from_child(&keeper);
        let (mut child, mut status) = (None, None);
        while status.is_none() && timeout(LOOK_EVERY, &mut lost).await.is_err() {
            let Some(running) = &mut child else {
                child = Some(command.process_group(group.as_raw_pid()).spawn()?);
                continue;
            };
            if self.0.swap(false, Ordering::SeqCst) {
                kill_process_group(group, Signal::TERM)?;
            }
            status = running.try_wait()?;
        }
        kill_process_group(group, Signal::KILL)?;
        for process in child.iter_mut().chain([&mut keeper]) {
            // It may have left the group.
            process.kill()?;
            process.wait()?;
        }
        let code = status.map(|status| status.code().unwrap_or(128 + status.signal().unwrap_or(0)));
        Ok(code.map(|code| u8::try_from(code).unwrap_or(1)))
    }
}
