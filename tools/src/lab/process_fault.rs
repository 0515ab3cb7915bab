//! What is wrong around a node's process, from its start to its end. A node must bear it.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Write};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use twostep_bench::__private as launcher;
use twostep_engine::node::ClusterFile;
use twostep_engine::node::cluster::CLUSTER_FILE;
use twostep_engine::types::NodeId;

/// A host that no resolver finds (RFC 2606).
const MISSING_HOST: &str = "missing.invalid";
const LOCALHOST: &str = "127.0.0.1";
/// Pipes have room for whole pages.
const PAGE: [u8; 4096] = [b'\n'; 4096];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessFault {
    /// The reader of its log has ended.
    LogEnded,
    /// The reader of its log has paused, and the pipe is full.
    LogPaused,
    /// The disk of its log is full.
    LogFull,
    /// It may open only this many files.
    Descriptors(u64),
    /// It cannot resolve the host of this other node.
    MissingName(NodeId),
}

/// A command like `plain` for the node in `folder`, with this fault or without any. Keep the
/// reader of its log, if there is one, until the process has ended.
pub fn command(
    fault: Option<ProcessFault>,
    plain: Command,
    folder: &Path,
    log: &Path,
) -> Result<(Command, Option<PipeReader>)> {
    let (mut command, mut paused) = (plain, None);
    let mut missing = None;
    match fault {
        Some(ProcessFault::Descriptors(most)) => {
            let plain = std::mem::replace(&mut command, launcher::command("sh"));
            let script = format!("ulimit -n {most} && exec \"$0\" \"$@\"");
            command.arg("-c").arg(script).arg(plain.get_program());
        }
        Some(ProcessFault::MissingName(peer)) => missing = Some(peer),
        _ => {}
    }
    write_hosts(folder, missing).context("cannot change a node's cluster file")?;
    launcher::log_to(&mut command, log).context("cannot make a node's log")?;
    match fault {
        Some(ProcessFault::LogEnded) => command.stderr(io::pipe()?.1),
        Some(ProcessFault::LogPaused) => {
            let (reader, mut writer) = io::pipe()?;
            fill(&mut writer)?;
            paused = Some(reader);
            command.stderr(writer)
        }
        Some(ProcessFault::LogFull) => {
            command.stderr(File::options().write(true).open("/dev/full")?)
        }
        _ => &mut command,
    };
    Ok((command, paused))
}

/// Writes until the pipe has no room.
fn fill(pipe: &mut PipeWriter) -> io::Result<()> {
    let flags = fcntl_getfl(&*pipe)?;
    fcntl_setfl(&*pipe, flags | OFlags::NONBLOCK)?;
    loop {
        match pipe.write(&PAGE) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    // The process shares the flags, and its writes must wait.
    Ok(fcntl_setfl(&*pipe, flags)?)
}

/// Lets the node in `folder` find all nodes except for `missing`.
fn write_hosts(folder: &Path, missing: Option<NodeId>) -> Result<()> {
    let path = folder.join(CLUSTER_FILE);
    let mut cluster = ClusterFile::load(&path)?;
    for (address, node) in cluster.addresses.iter_mut().zip(0..) {
        let is_missing = missing == Some(NodeId(node));
        let host = if is_missing { MISSING_HOST } else { LOCALHOST };
        *address = format!("{host}:{}", address.port()).parse()?;
    }
    fs::write(path, cluster.text())?;
    Ok(())
}

impl fmt::Display for ProcessFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProcessFault::LogEnded => write!(f, "log without a reader"),
            ProcessFault::LogPaused => write!(f, "log with a paused reader"),
            ProcessFault::LogFull => write!(f, "log on a full disk"),
            ProcessFault::Descriptors(most) => write!(f, "at most {most} open files"),
            ProcessFault::MissingName(node) => write!(f, "no name of node {node}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_full_pipe_blocks_its_writer() {
        let (mut reader, mut writer) = io::pipe().unwrap();
        fill(&mut writer).unwrap();
        let flags = fcntl_getfl(&writer).unwrap();
        assert!(!flags.contains(OFlags::NONBLOCK));
        drop(writer);
        let mut filled = Vec::new();
        assert!(reader.read_to_end(&mut filled).unwrap() >= 4096);
    }
}
