//! A `twostep` command or an example that a user runs.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process_group};
use twostep_bench::__private::{Process, end_all};

use crate::lab::process::{own_command, spawn};

const CHECK_EVERY: Duration = Duration::from_millis(20);
/// How long it may take to end after its input has ended.
const ENDS_WITHIN: Duration = Duration::from_secs(3);

/// Ends the process when it is dropped.
pub struct Program {
    child: Option<Process>,
    /// Its input and both outputs. Unlike a pipe, a socket has time-outs.
    stream: BufReader<UnixStream>,
    /// The beginning of a line whose end has not come yet.
    partial_line: Vec<u8>,
    has_closed_output: bool,
}

impl Program {
    /// Runs `twostep COMMAND --cluster FOLDER ARGUMENTS`.
    pub fn start(command: &str, folder: &Path, arguments: &[&str]) -> Result<Program> {
        let mut line = own_command()?;
        line.args([command, "--cluster"])
            .arg(folder)
            .args(arguments);
        Program::spawn(line, None)
    }

    /// With a `log`, the standard error goes there, and cannot break into a long line of the output.
    pub fn spawn(mut command: Command, log: Option<File>) -> Result<Program> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(CHECK_EVERY))?;
        let theirs = OwnedFd::from(theirs);
        command
            .stdin(theirs.try_clone()?)
            .stdout(theirs.try_clone()?)
            .stderr(log.map_or(theirs, OwnedFd::from));
        let name = format!("`{}`", command.get_program().display());
        let child = spawn(&mut command, &name)?;
        Ok(Program {
            child: Some(child),
            stream: BufReader::new(ours),
            partial_line: Vec::new(),
            has_closed_output: false,
        })
    }

    /// Its next line. None at the end of its output, after `within`, or if the caller `gives_up`.
    pub fn line(&mut self, within: Duration, gives_up: impl Fn() -> bool) -> Option<String> {
        let began = Instant::now();
        let waits = |kind| matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut);
        while began.elapsed() < within && !gives_up() {
            match self.stream.read_until(b'\n', &mut self.partial_line) {
                Err(error) if waits(error.kind()) => {}
                _ => {
                    let line = std::mem::take(&mut self.partial_line);
                    self.has_closed_output = !line.ends_with(b"\n");
                    return Some(String::from_utf8_lossy(line.strip_suffix(b"\n")?).into_owned());
                }
            }
        }
        None
    }

    /// Ends its input, and collects its lines until its output ends, `within` has passed, or the caller `gives_up`.
    pub fn remaining_lines(
        &mut self,
        within: Duration,
        gives_up: impl Fn() -> bool,
    ) -> Vec<String> {
        let _ = self.stream.get_ref().shutdown(Shutdown::Write);
        let began = Instant::now();
        std::iter::from_fn(|| self.line(within.saturating_sub(began.elapsed()), &gives_up))
            .collect()
    }

    /// Whether a read has reached the end of its output.
    pub fn has_closed_output(&self) -> bool {
        self.has_closed_output
    }

    /// Its exit status as a shell reports it. If its output has not ended, it is killed and has none.
    pub fn exit_status_or_kill(mut self) -> Option<i32> {
        let mut child = self.child.take()?;
        let until = Instant::now() + ENDS_WITHIN;
        while self.has_closed_output && Instant::now() < until {
            if let Some(status) = child.ended().ok()? {
                return status.code().or(status.signal().map(|signal| 128 + signal));
            }
            std::thread::sleep(CHECK_EVERY);
        }
        None
    }

    /// Terminates it together with its children.
    pub fn terminate_group(self) {
        let leader = self.child.as_ref().map(Process::id);
        if let Some(group) = leader.and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, Signal::TERM);
        }
    }

    pub fn send(&mut self, line: &str) -> io::Result<()> {
        writeln!(self.stream.get_ref(), "{line}")
    }

    pub fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            child.signal(signal);
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.stream.get_ref().shutdown(Shutdown::Both);
        end_all(self.child.take(), ENDS_WITHIN);
    }
}
