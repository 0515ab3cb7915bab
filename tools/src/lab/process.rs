//! One node process of a local cluster.

use std::fs::{self, File};
use std::io::{PipeReader, Read, Seek, SeekFrom};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use twostep_bench::__private::{Process, command, run_node};
use twostep_engine::node::control::{self, Request};
use twostep_engine::node::status::NodeStatus;
use twostep_engine::types::NodeId;

use super::process_fault::{self, ProcessFault};

/// How long a node may take to answer a request.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How much of a log an error shows.
const LOG_TAIL_BYTES: u64 = 600;

/// A command that runs this program.
pub fn own_command() -> Result<Command> {
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    Ok(command(program))
}

/// Starts a process in a group of its own, which keeps Ctrl-C in the terminal away from it.
pub fn spawn(command: &mut Command, what: &str) -> Result<Process> {
    Process::spawn(command.process_group(0)).with_context(|| format!("cannot start {what}"))
}

pub struct LocalNode {
    pub id: NodeId,
    pub address: String,
    pub folder: PathBuf,
    pub child: Option<Process>,
    /// Whether it was started again without a journal, and still abstains.
    pub restarted: bool,
    /// CPU seconds of its earlier processes.
    pub cpu_before_s: f64,
    /// The lies it was ordered to tell. It counts among the faulty nodes even after it stops lying.
    pub misbehaved: Option<String>,
    pub last_status: Option<NodeStatus>,
    /// The fault of its last process.
    pub(super) fault: Option<ProcessFault>,
    /// The fault of its next process.
    pub next_fault: Option<ProcessFault>,
    /// Further flags of its processes.
    pub flags: Vec<String>,
    /// Open while the reader of its log pauses.
    paused_log: Option<PipeReader>,
}

impl LocalNode {
    pub fn new(id: NodeId, address: String, folder: PathBuf) -> LocalNode {
        LocalNode {
            id,
            address,
            folder,
            child: None,
            restarted: false,
            cpu_before_s: 0.0,
            misbehaved: None,
            last_status: None,
            fault: None,
            next_fault: None,
            flags: Vec::new(),
            paused_log: None,
        }
    }

    /// Starts its process; `first` says that it has never run.
    pub fn start(&mut self, first: bool) -> Result<()> {
        self.fault = self.next_fault.take();
        let (mut command, paused_log) =
            process_fault::command(self.fault, own_command()?, &self.folder, &self.log())?;
        self.paused_log = paused_log;
        run_node(&mut command, &self.folder)
            .arg("--exit-with-parent")
            .args(&self.flags)
            .args(first.then_some("--first-start"));
        self.child = Some(spawn(
            command.stdin(Stdio::piped()),
            &format!("node {}", self.id),
        )?);
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.folder.join("log")
    }

    /// Its status; none if it does not run or does not answer.
    pub fn query(&mut self, digests: bool) -> Option<NodeStatus> {
        self.child.as_ref()?;
        let status = control::status(&self.folder, digests, ANSWER_WITHIN).ok()?;
        self.restarted &= status.abstaining.is_some();
        self.last_status = Some(status.clone());
        Some(status)
    }

    /// Sends a request to its control socket.
    pub fn request(&self, request: &Request) -> Result<()> {
        let answer = control::ask(&self.folder, request, ANSWER_WITHIN);
        answer.with_context(|| format!("node {}", self.id))?;
        Ok(())
    }

    /// CPU seconds of all its processes, as of its last status.
    pub fn cpu_s(&self) -> f64 {
        self.cpu_before_s + self.last_status.as_ref().map_or(0.0, |last| last.cpu_s)
    }

    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else {
            return Ok(None);
        };
        let status = child.ended();
        status.with_context(|| format!("cannot get the state of node {}", self.id))
    }

    /// The error for a process that ended by itself, with the end of its log.
    pub fn death(&self, status: ExitStatus) -> anyhow::Error {
        let how = match (status.code(), status.signal()) {
            (Some(code), _) => format!("with status {code}"),
            (None, Some(signal)) => format!("by signal {signal}"),
            (None, None) => "for an unknown reason".to_owned(),
        };
        let tail = tail(&self.log()).unwrap_or_else(|error| format!("(no log: {error})"));
        anyhow!("node {} ended {how}. The end of its log:\n{tail}", self.id)
    }
}

pub fn tail(path: &Path) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = fs::metadata(path)?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).trim_end().to_owned())
}
