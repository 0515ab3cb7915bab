//! Runs a command only while a lock is held.

pub mod keeper;
mod process_tree;

use std::cell::{Cell, RefCell};
use std::ffi::OsString;
use std::pin::pin;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_current_process_group, kill_process};
use signal_hook::consts::{SIGINT, SIGTSTP};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::time::timeout;

use self::process_tree::ProcessTree;
use crate::exit::Status;
use crate::interrupt::ending_signals;

const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The code of a signal that a terminal has sent to its whole foreground group.
const SI_KERNEL: i32 = 0x80;

/// Whether a signal has asked this process to end. Drop it after the lock is released.
pub struct Ending {
    signals: RefCell<SignalsInfo<WithRawSiginfo>>,
    /// Whether Ctrl-C was pressed, and has ended the command or the wait so far.
    is_interrupted: Cell<bool>,
}

impl Drop for Ending {
    /// A shell goes on with its script unless its child dies of the same Ctrl-C.
    fn drop(&mut self) {
        if self.is_interrupted.get() {
            let _ = signal_hook::low_level::emulate_default_handler(SIGINT);
        }
    }
}

impl Ending {
    pub fn install() -> Result<Ending> {
        let signals = SignalsInfo::new(ending_signals().chain([SIGTSTP]))?;
        Ok(Ending {
            signals: RefCell::new(signals),
            is_interrupted: Cell::new(false),
        })
    }

    /// Whether a signal other than Ctrl-C has come since the last call. A command gets Ctrl-C itself.
    fn is_asked(&self) -> bool {
        let mut is_asked = false;
        for signal in self.signals.borrow_mut().pending() {
            match (signal.si_signo, signal.si_code) {
                // Ctrl-Z would stop the renewals, but not all of the command. So it is taken back.
                (SIGTSTP, _) => drop(kill_current_process_group(Signal::CONT)),
                (SIGINT, SI_KERNEL) => self.is_interrupted.set(true),
                _ => is_asked = true,
            }
        }
        is_asked
    }

    /// None if a signal comes first.
    pub async fn or<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        while !self.is_asked() && !self.is_interrupted.get() {
            if let Ok(done) = timeout(LOOK_EVERY, &mut work).await {
                return Some(done);
            }
        }
        None
    }

    /// As [`or`](Self::or), but an earlier signal does not count, and any signal leaves `work` 2 s.
    pub async fn finish<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        if let Ok(done) = timeout(Duration::from_secs(2), &mut work).await {
            return Some(done);
        }
        let was_interrupted = self.is_interrupted.replace(false);
        let done = self.or(work).await;
        self.is_interrupted.update(|is| is || was_interrupted);
        done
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
        self.is_asked();
        self.is_interrupted
            .update(|is_pressed| is_pressed && status.map(i32::from) == Some(128 + SIGINT));
        if status.is_none() {
            print_notice!("twostep: the lock is lost, so another process may hold it now");
        }
        Ok(status.unwrap_or(Status::Lost as u8).into())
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
            if self.is_asked() {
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
