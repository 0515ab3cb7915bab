//! A `twostep` command that a user runs.

use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal;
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
}

impl Program {
    /// Runs `twostep COMMAND --cluster FOLDER ARGUMENTS`.
    pub fn start(command: &str, folder: &Path, arguments: &[&str]) -> Result<Program> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(CHECK_EVERY))?;
        let theirs = OwnedFd::from(theirs);
        let mut line = own_command()?;
        line.args([command, "--cluster"])
            .arg(folder)
            .args(arguments)
            .stdin(theirs.try_clone()?)
            .stdout(theirs.try_clone()?)
            .stderr(theirs);
        let child = spawn(&mut line, &format!("`twostep {command}`"))?;
        Ok(Program {
            child: Some(child),
            stream: BufReader::new(ours),
        })
    }

    /// Its next line. None at the end of its output, after `within`, or if the caller `gives_up`.
    pub fn line(&mut self, within: Duration, gives_up: impl Fn() -> bool) -> Option<String> {
        let (began, mut line) = (Instant::now(), Vec::new());
        let waits = |kind| matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut);
        while began.elapsed() < within && !gives_up() {
            match self.stream.read_until(b'\n', &mut line) {
                Err(error) if waits(error.kind()) => {}
                _ => return Some(String::from_utf8_lossy(line.strip_suffix(b"\n")?).into_owned()),
            }
        }
        None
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
        let _ = self.stream.get_ref().shutdown(std::net::Shutdown::Both);
        end_all(self.child.take(), ENDS_WITHIN);
    }
}
